//! `keyway proxy`: checks settings and limits, and runs the proxy.

use std::path::Path;

use config::Loaded;
use slog::warn;

use crate::cli::{ProxyArgs, samaritan, settings};
use crate::hot_restart::Progress;
use crate::process::logging::Log;
use crate::process::notify::has_service_manager;
use crate::process::output::Failure;
use crate::process::security::Security;
use crate::process::{limits, logging};
use crate::proxy::auto_online::Source;
use crate::start::RefusedStart;
use crate::start::slots;
use crate::{proxy, samaritan_services};

/// The exit status of the old process after a reload. It is not 0, although nothing has failed.
///
/// Usually systemd ignores it, because the new process is the main process by then. But if the new
/// process crashes before systemd has read its id, this status counts as that of the service. With
/// `Restart=on-failure`, 0 would then leave the service stopped.
const STATUS_RELOADED: u8 = 75;

/// Runs the proxy until it is shut down.
pub(crate) fn run(args: &ProxyArgs) -> Result<(), Failure> {
    if let Some(path) = args.config.as_deref().or(args.samaritan.default_file())
        && (args.samaritan.is_chosen || samaritan_services::is_services_file(path))
    {
        return run_services(args, path);
    }
    if args.samaritan.data.is_some() || args.samaritan.service.is_some() {
        let text = "--data and --service are for a file of Samaritan: add --config samaritan.yaml";
        return Err(Failure::Usage(settings::usage_error(text)));
    }
    let Loaded { mut config, warnings, given } = settings::load(args)?;
    let mut slots = slots::load(args, &config)?;
    slots.share_tls(&mut config);
    let dashboard = Source::of(args, &config);
    let security = Security::of_proxy(&config).map_err(Failure::Settings)?;
    // The guard must be dropped last, so that all lines are written.
    let Log { logger: log, level, file, _guard } =
        logging::start(config.log_file.as_deref(), config.log_level, config.log_format)?;
    for warning in &warnings {
        warn!(log, "configuration"; "problem" => %warning.text, "place" => %warning.origin);
    }
    if let Some(argument) = args.password_argument() {
        warn!(log, "other users of this machine can read the password on the command line: use the \
            settings file or the environment instead (for servers: `servers`, KEYWAY_SERVERS)";
            "argument" => argument);
    }
    for notice in args.ignored() {
        warn!(log, "{}", notice);
    }
    let security = security.start(config.audit_log_file.as_deref(), &log)?;
    let workers = proxy::worker_count(&config);
    limits::fit_open_files(&mut config, workers, &log)?;
    limits::fit_memory(&mut config, &given, &log);
    status_of(proxy::run(config, (slots, security), dashboard, args.replace, log, level, file))
}

/// Runs the services of a file of Samaritan.
fn run_services(args: &ProxyArgs, path: &Path) -> Result<(), Failure> {
    let loaded = samaritan_services::load(args, path)?;
    let pidfile = match &args.settings.pidfile {
        Some(path) => Some(path.into()),
        None => args.samaritan.default_pidfile()?,
    };
    ended(&samaritan_services::run(loaded, pidfile, args.replace || samaritan::has_parent())?)
}

/// The exit status of a proxy.
pub(super) fn status_of(result: anyhow::Result<Progress>) -> Result<(), Failure> {
    // An operator has to change something, so service managers should not restart the proxy.
    let progress = result.map_err(|error| {
        if error.is::<RefusedStart>() { Failure::Settings(error) } else { Failure::Other(error) }
    })?;
    ended(&progress)
}

/// The exit status of a process that has ended without an error.
fn ended(progress: &Progress) -> Result<(), Failure> {
    if progress.is_reloaded() && has_service_manager() {
        Err(Failure::Status(STATUS_RELOADED))
    } else {
        Ok(())
    }
}
