//! Runs the services of a `samaritan.yaml`: several proxies in one process.
//!
//! ```text
//! main thread: admin server of Samaritan, log, StatsD, management server
//!   │ ▲ Started, Ended
//!   ├─┴─► thread of service 1: proxy::serve, with its own actix system, workers and admin API
//!   ├─┴─► thread of service 2: ...
//!   └───► thread of a TCP service: the crate `relay`
//! ```
//!
//! The services of the file run as long as the process: if one cannot start, the process exits with its error. Only
//! one whose port is taken tries again. A management server can add, change and remove other services at any time.
//!
//! A signal stops all services. A new process can take over their clients: see [`crate::hot_restart::samaritan_services`].
//!
//! * [`settings`]: the settings of each service.
//! * [`supervisor`]: starts, replaces and stops the services.
//! * [`thread`]: the thread of a service.

mod settings;
mod supervisor;
mod thread;

use std::net::IpAddr;
use std::path::PathBuf;

use config::Config;
use discovery::samaritan_services::{ManagementServer, Services, follow};
use samaritan::{Bootstrap, Discovery};
use slog::{Logger, warn};
use tokio::net::UdpSocket;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

pub(crate) use self::settings::{Loaded, is_services_file, load, read};
use self::supervisor::{Process, Supervisor};
use crate::hot_restart::Progress;
use crate::hot_restart::samaritan_services::new::OldServices;
use crate::hot_restart::samaritan_services::old::ProcessSockets;
use crate::process::logging::Log;
use crate::process::{limits, logging};
use crate::proxy::sockets::bind;
use crate::proxy::{self, Signals};

/// Runs all services until they are shut down or replaced.
pub(crate) fn run(
    loaded: Loaded,
    pidfile: Option<PathBuf>,
    replaces: bool,
) -> anyhow::Result<Progress> {
    let Loaded { bootstrap, common, process: config, warnings } = loaded;
    // The guard must be dropped last, so that all lines are written.
    let Log { logger: log, level, file, _guard } =
        logging::start(config.log_file.as_deref(), config.log_level, config.log_format)?;
    for warning in &warnings {
        warn!(log, "configuration"; "problem" => %warning.text, "place" => %warning.origin);
    }
    let open_files = limits::raise_open_files(&config, &log)?;
    proxy::log_panics(log.clone());
    crate::process::runtime::block_on(async {
        let progress = proxy::start_process_tasks(file, &log)?;
        net::spawn(ignore_signals(log.clone())?);
        let signals = Signals::new()?;
        let (old, sockets) = open_sockets(&bootstrap, replaces, &log).await?;
        warn_about_open_admin_api(&bootstrap, &config, &log);
        let (found, services) = watch::channel(Services::new());
        if let Some(discovery) = &bootstrap.discovery {
            let server = management_server(discovery, sockets.admin.local_addr()?.port()).await;
            let last_servers = old.as_ref().map(OldServices::last_servers).unwrap_or_default();
            net::spawn(follow(server, last_servers, found, log.clone()));
        }
        let process =
            Process { common, config, level, open_files, pidfile, progress: progress.clone(), log };
        Supervisor::new(process, bootstrap, sockets, old)?.run(services, signals).await?;
        Ok(progress)
    })
}

/// Opens the sockets of the process, or gets them from the process that this one replaces.
async fn open_sockets(
    bootstrap: &Bootstrap,
    replaces: bool,
    log: &Logger,
) -> anyhow::Result<(Option<OldServices>, ProcessSockets)> {
    if replaces && let Some((old, sockets)) = OldServices::find(bootstrap.admin, log).await? {
        return Ok((Some(old), sockets));
    }
    let admin = bind("the admin API", &settings::text(bootstrap.admin)).await?.into_std()?;
    Ok((None, ProcessSockets::bind(admin, log)?))
}

/// The management server, with the identity of this process.
async fn management_server(discovery: &Discovery, admin_port: u16) -> ManagementServer {
    let Discovery { endpoint, id, belong } = discovery.clone();
    let id = match id {
        Some(id) => id,
        None => match local_ip(&endpoint).await {
            Ok(ip) => format!("{ip}_{admin_port}"),
            Err(_) => format!("keyway_{}_{admin_port}", std::process::id()),
        },
    };
    ManagementServer { endpoint, id, version: env!("CARGO_PKG_VERSION").to_owned(), belong }
}

/// The address with which this machine reaches a server. Connecting a UDP socket only chooses the
/// route and the local address, so nothing is sent.
async fn local_ip(server: &str) -> std::io::Result<IpAddr> {
    let socket = UdpSocket::bind("[::]:0").await;
    let socket = match socket {
        Ok(socket) if socket.connect(server).await.is_ok() => socket,
        _ => {
            let socket = UdpSocket::bind("0.0.0.0:0").await?;
            socket.connect(server).await?;
            socket
        }
    };
    Ok(socket.local_addr()?.ip().to_canonical())
}

/// Returns a task that logs SIGUSR1, which scripts for Samaritan may send. Without it, the signal would end the
/// process.
fn ignore_signals(log: Logger) -> std::io::Result<impl Future<Output = ()>> {
    let mut ignored = signal(SignalKind::user_defined1())?;
    Ok(async move {
        while ignored.recv().await.is_some() {
            warn!(
                log,
                "signal ignored: send SIGUSR2 to replace the process";
                "signal" => "SIGUSR1"
            );
        }
    })
}

/// Warns if other machines can stop the services without a password.
fn warn_about_open_admin_api(bootstrap: &Bootstrap, config: &Config, log: &Logger) {
    if config.is_admin_open() && !bootstrap.admin.ip.is_loopback() {
        warn!(
            log,
            "anyone who can connect to `admin.bind` can stop the services: set KEYWAY_ADMIN_AUTH, \
             or let a firewall protect the address";
            "admin" => settings::text(bootstrap.admin)
        );
    }
}
