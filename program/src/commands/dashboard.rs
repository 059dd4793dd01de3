//! `keyway dashboard`: checks the settings, and runs the dashboard.

use config::{DashboardConfig, Loaded, Loader};
use slog::warn;

use super::import;
use crate::cli::settings;
use crate::cli::{DashboardArgs, DashboardCommand};
use crate::dashboard;
use crate::process::logging;
use crate::process::logging::Log;
use crate::process::output;
use crate::process::output::Failure;
use crate::process::security::Security;

/// Runs the dashboard until it is stopped.
pub(crate) fn run(args: &DashboardArgs) -> Result<(), Failure> {
    if let Some(DashboardCommand::Import(args)) = &args.command {
        return import::run(args);
    }
    if args.default_config {
        return Ok(output::print(config::default_file::<DashboardConfig>().as_bytes())?);
    }
    let Loaded { config, warnings, .. } = load(args)?;
    let security = Security::of_dashboard(&config).map_err(Failure::Settings)?;
    let Log { logger: log, level, file, _guard } =
        logging::start(config.log_file.as_deref(), config.log_level, config.log_format)?;
    for warning in &warnings {
        warn!(log, "configuration"; "problem" => %warning.text, "place" => %warning.origin);
    }
    if let Some(risk) = config.open_port() {
        warn!(log, "the dashboard is open"; "problem" => risk);
    }
    if args.ncpu.is_some() {
        warn!(log, "--ncpu is ignored: a dashboard needs one thread");
    }
    let security = security.start(config.audit_log_file.as_deref(), &log)?;
    Ok(dashboard::run(&config, security, args.pidfile.as_deref(), None, &log, level, file)?)
}

fn load(args: &DashboardArgs) -> Result<Loaded<DashboardConfig>, Failure> {
    let mut loader = Loader::<DashboardConfig>::new().reading_secrets(settings::read_secret);
    if let Some(path) = &args.config {
        loader.file(&path.display().to_string(), &settings::read(path)?);
    }
    loader.environment(settings::environment()?);
    for (flag, key, value) in args.given() {
        loader.flag(flag, key, value);
    }
    loader.finish().map_err(settings::refused)
}
