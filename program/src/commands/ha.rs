//! `keyway ha`: replaces dead primaries of a product with an old dashboard.

use anyhow::Context as _;
use config::{DashboardConfig, Loader, Secret};
use dashboard::{HaSettings, OldDashboardClient, read_product_name, replace_dead_primaries};
use net::Credentials;
use slog::{info, warn};
use web::serve_liveness;

use crate::cli::HaArgs;
use crate::cli::settings;
use crate::process::limits;
use crate::process::logging;
use crate::process::logging::Log;
use crate::process::output::Failure;
use crate::proxy::sockets::bind;
use crate::proxy::{Signals, log_panics, start_process_tasks};

/// Runs until it is stopped.
pub(crate) fn run(args: &HaArgs) -> Result<(), Failure> {
    let Log { logger: log, file, _guard, .. } = start_log(args)?;
    log_panics(log.clone());
    if args.interval.is_some() {
        warn!(log, "the flag --interval has no effect: primaries are checked twice per second");
    }
    let given = Some(args.product_auth.as_str());
    let password = Secret::new(
        settings::given_or_from_file(given, "KEYWAY_PRODUCT_AUTH_FILE")?.unwrap_or_default(),
    );
    let dashboard = match &args.dashboard {
        Some(addr) => OldDashboardClient::Codis3(addr.to_string()),
        None => OldDashboardClient::Codis2(args.codis_config.to_string()),
    };
    let done: anyhow::Result<()> = crate::process::runtime::block_on(async {
        let mut signals = Signals::new()?;
        start_process_tasks(file, &log)?;
        let name = tokio::select! {
            name = read_product_name(&dashboard, &log) => name,
            _ = signals.next() => return Ok(()),
        };
        // Another name is only a warning: codis-ha ignores the flag, so existing command lines may
        // have any name.
        if args.product_name.as_ref().is_some_and(|expected| *expected != name) {
            warn!(log, "the dashboard has another product than --productName"; "product" => &name);
        }
        let settings = settings_of(args, dashboard, name, password);
        if let Some(listen) = &args.listen {
            let listener = bind("other processes", listen.as_str()).await?.into_std()?;
            let max = limits::admin_connections_max()?;
            let server =
                serve_liveness(listener, &settings.product_name, &settings.password, max, &log);
            net::spawn(server.context("start the HTTP server")?);
        }
        if settings.others.is_empty() {
            warn!(
                log,
                "no other process can confirm that a primary is dead: run several with --other"
            );
        }
        info!(log, "watching the primaries"; "product" => &settings.product_name,
            "dashboard" => %settings.dashboard);
        tokio::select! {
            never = replace_dead_primaries(settings, log.clone()) => match never {},
            cause = signals.next() => info!(log, "stopped"; "cause" => cause),
        }
        Ok(())
    });
    Ok(done?)
}

fn start_log(args: &HaArgs) -> Result<Log, Failure> {
    // The flags accept the same values as the settings of a dashboard, so its loader parses them.
    let mut loader = Loader::<DashboardConfig>::new();
    for (flag, key, value) in [
        ("--log", "log_file", &args.logs.log),
        ("--log-level", "log_level", &args.logs.log_level),
        ("--log-format", "log_format", &args.logs.log_format),
    ] {
        if let Some(value) = value {
            loader.flag(flag, key, value);
        }
    }
    let config = loader.finish().map_err(settings::refused)?.config;
    Ok(logging::start(config.log_file.as_deref(), config.log_level, config.log_format)?)
}

fn settings_of(
    args: &HaArgs,
    dashboard: OldDashboardClient,
    product_name: String,
    password: Secret,
) -> HaSettings {
    HaSettings {
        dashboard,
        product_name,
        zookeeper: args.zookeeper.clone(),
        credentials: Credentials { user: String::new(), password: password.clone() },
        password,
        own: args.listen.as_ref().map(ToString::to_string).unwrap_or_default(),
        others: args.other.iter().map(ToString::to_string).collect(),
        after: args.after,
        pause: args.pause,
        is_passive: args.no_maintains,
    }
}
