//! `keyway serve`: loads the settings, and runs the proxy, or in the child process the dashboard.

use anyhow::{Context as _, anyhow};
use config::{Loaded, ServeConfig, ServeLoader, Served, StatePath};
use slog::warn;

use crate::cli::{ServeArgs, settings};
use crate::process::logging::Log;
use crate::process::output::{self, Failure};
use crate::process::security::Security;
use crate::process::{limits, logging, state_path};
use crate::serve::parent::Parent;
use crate::start::slots;
use crate::{dashboard, proxy, serve};

pub(crate) fn run(args: &ServeArgs) -> Result<(), Failure> {
    if args.default_config {
        return Ok(output::print(config::default_file::<ServeConfig>().as_bytes())?);
    }
    config::use_names_of_serve();
    let parent = Parent::of_process()?;
    let text = match &parent {
        Some(parent) => parent.brief.settings.clone(),
        None => args.config.as_deref().map(settings::read).transpose()?.unwrap_or_default(),
    };
    let Loaded { config: mut served, warnings, given } = load(args, &text)?;
    let config = &served.proxy;
    let Log { logger: log, level, file, _guard } =
        logging::start(config.log_file.as_deref(), config.log_level, config.log_format)?;
    if parent.is_some() {
        let config = &served.dashboard;
        let security =
            Security::of_dashboard(config)?.start(config.audit_log_file.as_deref(), &log)?;
        return Ok(dashboard::run(config, security, None, parent, &log, level, file)?);
    }
    for warning in &warnings {
        warn!(log, "configuration"; "problem" => %warning.text, "place" => %warning.origin);
    }
    for risk in super::check::risks_of_served(&served).map_err(Failure::Settings)? {
        warn!(log, "a port is open"; "problem" => risk);
    }
    let security = Security::of_proxy(config)?.start(config.audit_log_file.as_deref(), &log)?;
    let workers = proxy::worker_count(config);
    limits::fit_open_files(&mut served.proxy, workers, &log)?;
    limits::fit_memory(&mut served.proxy, &given, &log);
    super::proxy::status_of(serve::run(served, text, security, args.replace, &log, level, file))
}

fn load(args: &ServeArgs, text: &str) -> Result<Loaded<Served>, Failure> {
    let mut loader = ServeLoader::new(settings::read_secret);
    loader.file(&args.config.clone().unwrap_or_default().display().to_string(), text);
    loader.environment(&settings::environment()?);
    args.given().for_each(|(flag, key, value)| loader.flag(flag, key, value));
    if !args.servers.is_empty() {
        loader.servers(slots::urls(&args.servers)?);
    }
    let mut loaded = loader
        .finish()
        .inspect_err(settings::report_warnings)
        .map_err(|error| Failure::Settings(error.into()))?;
    let Served { proxy, dashboard } = &mut loaded.config;
    if proxy.servers.iter().any(|url| url.database != 0) {
        return Err(Failure::Settings(anyhow!(
            "remove the database from the URL of the server: clients choose it with SELECT"
        )));
    }
    if let (StatePath::Directory(path), StatePath::Auto) = (&proxy.state_dir, &dashboard.state_dir)
    {
        dashboard.state_dir = StatePath::Directory(path.join("product"));
    }
    // A proxy without given slots only saves them if its directory is configured, so the default
    // path is made explicit. The saved slots show that a store is lost, and can replace it.
    let place = state_path::place(proxy, |name| std::env::var_os(name));
    proxy.state_dir = StatePath::Directory(
        place
            .path()
            .context("find a directory for the state: set `state_dir` or $HOME")?
            .to_owned(),
    );
    Ok(loaded)
}
