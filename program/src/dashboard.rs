//! Runs a dashboard from start to shutdown.
//!
//! ```text
//! HTTP server (crate `web`) ──► DashboardActor ──► coordinator, proxies, servers
//! ```
//!
//! SIGTERM, SIGINT and the `shutdown` of Codis' API stop it. It resigns first, so another dashboard
//! can lead at once.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::Actor as _;
use admin_api::http::url_of;
use admin_api::{addresses, auth, times};
use anyhow::Context as _;
use config::{DashboardConfig, StatePath, StoreName};
use coordinator::{Kind, Timeouts};
use dashboard::stored::Dashboard;
use dashboard::{
    DashboardActor, DashboardSettings, FailoverSettings, Logins, Place, Relocation, Resign,
    SentinelSettings,
};
use net::Credentials;
use slog::{Logger, info};
use tokio::sync::Notify;
use web::{AcceptedSecrets, DashboardAdmin, ProductHistoryActor, serve_dashboard};

use crate::process::limits;
use crate::process::logging::{LevelHandle, LogFile};
use crate::process::notify::{READY, STOPPING, notify};
use crate::process::pidfile::PidFile;
use crate::process::security::Security;
use crate::process::state_path::default_directory;
use crate::proxy::sockets::bind;
use crate::proxy::{Signals, log_panics, start_process_tasks};
use crate::serve::parent::Parent;

/// The timeout for running requests when the dashboard stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the dashboard until it is stopped.
pub(crate) fn run(
    config: &DashboardConfig,
    security: Security,
    pidfile: Option<&Path>,
    parent: Option<Parent>,
    log: &Logger,
    level: LevelHandle,
    log_file: Option<LogFile>,
) -> anyhow::Result<()> {
    log_panics(log.clone());
    // A dashboard keeps connections to every server.
    rlimit::increase_nofile_limit(u64::MAX).context("raise the open files limit")?;
    crate::process::runtime::block_on(async {
        start_process_tasks(log_file, log)?;
        serve(config, security, pidfile, parent, log, level).await
    })
}

async fn serve(
    config: &DashboardConfig,
    security: Security,
    pidfile: Option<&Path>,
    parent: Option<Parent>,
    log: &Logger,
    level: LevelHandle,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let place = place(config)?;
    let listener = bind("the dashboard", &config.admin_addr).await?;
    let addr = listener.local_addr()?;
    let _pidfile = pidfile.map(PidFile::create).transpose()?;
    let mut model = model(config, addr).await?;
    if let Some(parent) = &parent {
        model.own_proxy.clone_from(&parent.brief.own_proxy);
        relocation(config)?.run(&model, log).await?;
    }
    let settings = settings(config, model.clone(), &security);
    let dashboard = DashboardActor::new(settings, place.clone(), log.clone())?.start();
    let stop = Arc::new(Notify::new());
    let admin = DashboardAdmin {
        dashboard: dashboard.clone(),
        history: ProductHistoryActor::new(dashboard.clone()).start(),
        model,
        config: config::public_json(config).into(),
        users: config.users.clone(),
        secrets: AcceptedSecrets::of(config),
        has_codis_tools: config.codis_tools,
        hosts: config.admin_hosts.clone(),
        client_addr: config.client_addr.clone(),
        set_log_level: Arc::new(move |to| level.set(to)),
        stop: Arc::clone(&stop),
        files: security.files,
        audit: security.audit,
        log: log.clone(),
    };
    let server = serve_dashboard(listener.into_std()?, admin, limits::admin_connections_max()?);
    let server = server.context("start the HTTP server")?;
    let handle = server.handle();
    net::spawn(server);
    info!(log, "the dashboard is started"; "address" => url_of(addr, ""),
        "product" => &config.product_name, "stored_in" => place.to_string());
    notify(READY, log);

    let attended = async {
        match parent {
            Some(parent) => parent.attend(&dashboard).await,
            None => std::future::pending().await,
        }
    };
    let (cause, result) = tokio::select! {
        signal = signals.next() => (signal, Ok(())),
        () = stop.notified() => ("a request of the admin API", Ok(())),
        result = attended => ("the end of its proxy", result),
    };
    notify(STOPPING, log);
    info!(log, "the dashboard stops"; "cause" => cause);
    let stopped = async {
        let _ = dashboard.send(Resign).await;
        handle.stop(true).await;
    };
    let _ = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
    result
}

/// Where the product is stored.
fn place(config: &DashboardConfig) -> anyhow::Result<Place> {
    let coordinator = |kind| Place::Coordinator {
        kind,
        addrs: config.coordinator_addr.clone(),
        credentials: Some(config.coordinator_auth.clone()).filter(|auth| !auth.is_empty()),
    };
    Ok(match config.coordinator_name {
        StoreName::ZooKeeper => coordinator(Kind::ZooKeeper),
        StoreName::Etcd => coordinator(Kind::Etcd),
        StoreName::Filesystem => Place::Filesystem(config.coordinator_addr.clone().into()),
        StoreName::Directory => Place::Directory(directory(config)?),
    })
}

fn directory(config: &DashboardConfig) -> anyhow::Result<std::path::PathBuf> {
    if let StatePath::Directory(path) = &config.state_dir {
        return Ok(path.clone());
    }
    let path = default_directory(&format!("{}.dashboard", config.product_name), |name| {
        std::env::var_os(name)
    });
    path.context("find a directory for the product: set `state_dir` or $HOME")
}

/// Where the product is stored, together with the directory from which it may have to move there.
pub(crate) fn relocation(config: &DashboardConfig) -> anyhow::Result<Relocation> {
    Ok(Relocation {
        product_name: config.product_name.clone(),
        directory: directory(config)?,
        place: place(config)?,
    })
}

/// The public description of this dashboard.
async fn model(config: &DashboardConfig, addr: SocketAddr) -> anyhow::Result<Dashboard> {
    let system = rustix::system::uname();
    let hostname = system.nodename().to_string_lossy().into_owned();
    let sys = [system.sysname(), system.nodename(), system.release(), system.version()]
        .map(|part| part.to_string_lossy())
        .join(" ");
    let listen = addresses::codis_text(addr, config::ProtoType::Tcp);
    let admin_addr =
        addresses::advertised("host_admin", &config.host_admin, addr, &hostname).await?;
    Ok(Dashboard {
        token: auth::dashboard_token(&auth::mac_addresses(), &config.product_name, &listen),

        start_time: times::go_now(),
        admin_addr,
        product_name: config.product_name.clone(),
        pid: std::process::id(),
        pwd: std::env::current_dir().unwrap_or_default().display().to_string(),
        sys: format!("{sys} {}", system.machine().to_string_lossy()),
        ..Dashboard::default()
    })
}

fn settings(config: &DashboardConfig, model: Dashboard, security: &Security) -> DashboardSettings {
    let passwords = [&config.proxy_auth, &config.product_auth];
    let password = passwords.into_iter().find(|password| !password.is_empty());
    DashboardSettings {
        model: Dashboard { open_port: config.open_port().unwrap_or_default(), ..model },
        placement: config.initial_rules(),
        files: security.files.clone(),
        proxy_password: password.cloned().unwrap_or_default(),
        logins: logins(config),
        copies_slots: config.migration_method != config::MigrationMethod::Migrate,
        slots_at_once: config.migration_parallel_slots,
        batches_max: config.migration_parallel_groups,
        promotion_timeout: config.promotion_timeout,
        min_replicas_to_write: config.min_replicas_to_write,
        expects_backups: config.backup_scheduled,
        failover: FailoverSettings {
            mode: config.failover,
            after: config.failover_after,
            pause: config.failover_pause,
            early: config.failover_early,
            hold: config.failover_hold,
        },
        sentinels: SentinelSettings {
            credentials: Credentials {
                user: config.sentinel_user.clone(),
                password: config.sentinel_auth.clone(),
            },
            client_timeout: config.sentinel_client_timeout,
            quorum: config.sentinel_quorum,
            parallel_syncs: config.sentinel_parallel_syncs,
            down_after: config.sentinel_down_after,
            failover_timeout: config.sentinel_failover_timeout,
            notification_script: config.sentinel_notification_script.clone(),
            client_reconfig_script: config.sentinel_client_reconfig_script.clone(),
        },
        timeouts: Timeouts { session: config.coordinator_session_timeout, ..Timeouts::default() },
    }
}

pub(crate) fn logins(config: &DashboardConfig) -> Logins {
    let general =
        Credentials { user: config.product_user.clone(), password: config.product_auth.clone() };
    Logins { general, listed: config.server_logins.clone() }
}
