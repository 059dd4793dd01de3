//! Runs a proxy from start to shutdown.
//!
//! The start probes the backends, binds both sockets, starts the actors and logs the addresses, in this
//! order. SIGTERM and SIGINT shut the proxy down; a second signal ends it at once, unless it follows within
//! [`SAME_SIGNAL`]. A new process can replace the proxy: see [`crate::hot_restart`]. One process can also run
//! several proxies: see [`crate::samaritan_services`].

pub(crate) mod auto_online;
pub(crate) mod backends;
pub(crate) mod banner;
pub(crate) mod coordination;
pub(crate) mod fleet;
mod host;
pub(crate) mod refused_commands;
pub(crate) mod sockets;
pub(crate) mod wiring;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::{Settings, Shared};
use anyhow::{Context as _, bail};
use command::CommandTable;
use config::{Config, LogFormat};
use discovery::cluster;
use routing::SlotTable;
use slog::{Logger, crit, info, warn};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, timeout};
use web::Identity;

use self::host::Replacement;
pub(crate) use self::host::{Host, SharedHost, Sockets, StartedProxy};
use crate::hot_restart::new::OldProcess;
use crate::hot_restart::old::{Handed, Successor};
use crate::hot_restart::{Progress, spawn};
use crate::process::logging::{LevelHandle, LogFile, reopen_on_hangup};
use crate::process::notify::{READY, STOPPING, notify};
use crate::process::pidfile::PidFile;
use crate::process::security::Security;
use crate::proxy::auto_online::{Registrar, Source};
use crate::proxy::backends::{Probed, check_password, lowest_version, probe_and_log};
use crate::proxy::banner::{Banner, Origin};
use crate::proxy::sockets::{Listeners, client_socket};
use crate::proxy::wiring::{AdminParts, Launch, Online, Proxy};
use crate::start::slots::{Slots, Source as SlotsSource};
use crate::start::stray_keys;
use crate::start::{Start, primaries};
use crate::state::processes;
use crate::state::records::RecordFile;

/// Signals within this time count as one: reborn-agent sends both SIGTERM and SIGINT.
const SAME_SIGNAL: Duration = Duration::from_secs(2);

/// How long the configured nodes of a cluster may delay the start if its last slots are known.
const FIRST_SLOTS_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the proxy until it is shut down or replaced.
pub(crate) fn run(
    config: Config,
    inputs: (Slots, Security),
    dashboard: Option<Source>,
    replaces: bool,
    log: Logger,
    level: LevelHandle,
    log_file: Option<LogFile>,
) -> anyhow::Result<Progress> {
    log_panics(log.clone());
    crate::process::runtime::block_on(async {
        let progress = start_process_tasks(log_file, &log)?;
        let old = if replaces { OldProcess::find(&config, &log).await? } else { None };
        let host = Host::Single { dashboard, old, progress: progress.clone(), banner: None };
        Box::pin(serve(config, inputs, host, log, level)).await?;
        Ok(progress)
    })
}

/// Starts the tasks that a process needs once. The caller reports to the returned [`Progress`] when SIGUSR2
/// can be handled.
pub(crate) fn start_process_tasks(
    log_file: Option<LogFile>,
    log: &Logger,
) -> std::io::Result<Progress> {
    let hangup = signal(SignalKind::hangup())?;
    net::spawn(reopen_on_hangup(hangup, log_file, log.clone()));
    let progress = Progress::default();
    net::spawn(spawn::on_signal(progress.clone(), log.clone())?);
    Ok(progress)
}

/// Runs a proxy in the current actix system until it is shut down.
pub(crate) async fn serve(
    config: Config,
    (slots, security): (Slots, Security),
    host: Host,
    log: Logger,
    log_level: LevelHandle,
) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let progress = host.progress();
    let product = host.banner();
    let (dashboard, mut old, sockets, host) = host.parts();
    let source = slots.source();
    // Without slots, the proxy waits for a dashboard.
    let is_managed = slots.source() == SlotsSource::Dashboard;
    let (mut settings, given) = slots.apply(config, security)?;
    let (mut start, backends) =
        choose_slots(&settings, source, given, old.as_mut(), host.as_ref(), &log).await?;
    settings.redis_version = lowest_version(&backends);
    let config = settings.config.clone();
    let listeners = Listeners::open(&config, old.as_ref(), sockets, &log).await?;
    let mut _pidfile = create_pidfile(&config, old.as_ref())?;
    let (client_addr, admin_addr) = listeners.addrs()?;
    let state = start.state.as_ref();
    let duplicate = || Handed::duplicate(&listeners, &config, state, old.as_ref(), &log);
    let handed = host.is_none().then(duplicate).transpose()?;
    let clients = client_socket(listeners.clients, client_addr, &config, host.as_ref())?;
    if old.is_none() {
        start.save(&log)?;
    }
    let is_saved = start.is_saved;
    let unused = std::mem::take(&mut start.unused);
    let state_dir = start.state.as_ref().map(|state| state.path().to_owned());
    let (shared, records) = shared_state(settings, client_addr, state_dir.as_deref(), &log)?;
    if let Some(host) = &host {
        host.inherit(&shared);
    }
    warn_about_open_access(&shared.settings, admin_addr, is_managed, &log);
    let identity = Identity::of(&config, client_addr, admin_addr).await?;
    let model = name_connections(&shared, &identity);
    let admin = AdminParts { socket: listeners.admin.into_std()?, identity, log_level };
    let online = if is_managed { Online::Later } else { Online::AfterMoves };
    let mut launch = Launch::new(start, online, dashboard.is_some());
    let processes_dir = if dashboard.is_some() { state_dir.as_deref() } else { None };
    launch.registration.set_former_processes(processes::ended(
        processes_dir,
        &model,
        old.is_some(),
        &log,
    ));
    let registrar = Registrar::new(dashboard, &model, &launch.registration, &shared, &log);
    let taken = match &mut old {
        Some(old) => Some(old.take_slots(source, &backends, &mut launch, &shared).await?),
        None => None,
    };
    let table = launch.table.clone();
    let sockets = (clients, listeners.others);
    let proxy = Proxy::start(Arc::clone(&shared), launch, sockets, admin, &log).await?;
    if let (Some(old), Some(taken)) = (old, taken) {
        _pidfile = config.pidfile.as_deref().and_then(|path| replace_pidfile(path, &log));
        let listener = proxy.client_listener();
        net::spawn(old.continue_sessions(listener, taken, progress.clone(), log.clone()));
    } else {
        progress.set_alone();
    }
    let banner = Banner {
        listen: client_addr,
        is_tls_only: config.is_tls_only(),
        admin: admin_addr,
        workers: shared.counters.len(),
        table: &table,
        backends: &backends,
        unused: &unused,
        product: product.as_deref(),
        origin: Origin::of(is_saved, shared.lifecycle.is_online()),
        state_dir: state_dir.as_deref(),
    };
    announce(&banner, host.is_none(), &model.token, &shared, &log);
    let replaceable =
        handed.map(|handed| proxy.replaceable(handed, state_dir, &shared, progress.clone()));
    let replacement = Replacement::of(host, replaceable, &shared, &proxy);
    let parts = (proxy, records);
    Box::pin(run_to_end(parts, registrar, replacement, &mut signals, &progress, &shared, &log))
        .await
}

/// The state that all workers share, with the records of the last run.
fn shared_state(
    settings: Settings,
    client_addr: SocketAddr,
    state_dir: Option<&Path>,
    log: &Logger,
) -> anyhow::Result<(Arc<Shared>, Option<Arc<RecordFile>>)> {
    let commands = CommandTable::load().context("load the command table")?;
    let workers = worker_count(&settings.config);
    let shared = Arc::new(Shared::new(settings, commands, workers, client_addr));
    crate::proxy::refused_commands::warn_about(&shared.commands, log);
    let records = state_dir.map(|dir| RecordFile::open(dir, &shared, log)).transpose()?;
    Ok((shared, records))
}

/// Names the connections to servers after the model of the proxy, and returns the model.
fn name_connections(shared: &Shared, Identity { model, .. }: &Identity) -> admin_api::Model {
    shared
        .connection_name
        .set(admin_api::readiness::connection_name(&model.admin_addr, &model.token));
    model.clone()
}

/// Waits until the proxy has to stop or is replaced, and stops it.
async fn run_to_end(
    (proxy, records): (Proxy, Option<Arc<RecordFile>>),
    registrar: Registrar<'_>,
    replacement: Option<Replacement>,
    signals: &mut Signals,
    progress: &Progress,
    shared: &Shared,
    log: &Logger,
) -> anyhow::Result<()> {
    if let Some(file) = &records {
        drop(net::spawn(Arc::clone(file).keep_saving()));
    }
    let failed = async {
        tokio::select! {
            error = registrar.run(progress) => error,
            error = proxy.failed() => anyhow::anyhow!(error),
        }
    };
    // A process with several proxies may continue without this one.
    let shares_process = matches!(replacement, Some(Replacement::Host(_)));
    let request = if shares_process { "stopped by the process" } else { "admin request" };
    let replaced = async {
        match replacement {
            Some(replacement) => replacement.successor().await,
            None => std::future::pending().await,
        }
    };
    let (cause, failure, successor) = tokio::select! {
        (cause, failure) = stop_cause(signals.next(), request, failed, shared, log) => {
            (cause, failure, None)
        }
        successor = replaced => ("replaced", None, Some(successor)),
    };
    shared.lifecycle.stop();
    progress.set_stopped();
    if successor.is_none() && !shares_process {
        notify(STOPPING, log);
    }
    match successor {
        Some(_) => info!(log, "handing the clients over"),
        None => info!(log, "shutting down, finishing requests in flight"; "cause" => cause),
    }
    let deadline = shared.settings.config.shutdown_timeout;
    let is_replaced = successor.is_some();
    let again = async {
        // No signal has caused this stop, so the first one that arrives is not yet a second one.
        if is_replaced {
            signals.next().await;
        }
        signals.again().await;
    };
    Box::pin(stop(proxy, successor, &registrar, deadline, again, log)).await?;
    if let Some(file) = records
        && !is_replaced
    {
        file.close().await;
    }
    failure.map_or(Ok(()), Err)
}

/// Reports that the proxy accepts clients: in the log, and if the process runs no other proxy, also on standard
/// output and to the service manager.
fn announce(banner: &Banner<'_>, is_single: bool, token: &str, shared: &Shared, log: &Logger) {
    if is_single && shared.settings.config.log_format == LogFormat::Term {
        banner::print(banner);
    }
    log_start(shared, banner.admin, token, log);
    if is_single {
        notify(READY, log);
    }
}

/// Creates the pidfile, unless this process replaces another one. Call it after the ports are bound: without
/// them, the proxy must not replace the pidfile of another one.
fn create_pidfile(config: &Config, old: Option<&OldProcess>) -> anyhow::Result<Option<PidFile>> {
    if old.is_some() {
        return Ok(None);
    }
    config.pidfile.as_deref().map(PidFile::create).transpose()
}

/// Replaces the pidfile of the old process. An error is only logged, because the proxy already serves
/// clients.
pub(crate) fn replace_pidfile(path: &Path, log: &Logger) -> Option<PidFile> {
    PidFile::replace(path)
        .inspect_err(|error| {
            warn!(
                log, "the pidfile has the id of the old process";
                "error" => format!("{error:#}")
            );
        })
        .ok()
}

/// Chooses between the given and the saved slots, and probes their backends.
async fn choose_slots(
    settings: &Settings,
    source: SlotsSource,
    mut given: SlotTable,
    old: Option<&mut OldProcess>,
    host: Option<&SharedHost>,
    log: &Logger,
) -> anyhow::Result<(Start, Vec<Probed>)> {
    if source == SlotsSource::Cluster {
        given = cluster_slots(settings, host.and_then(|host| host.last_slots.as_ref()), log).await;
    }
    let replaces = old.is_some();
    let mut start = Start::choose(&settings.config, source, given, old, log)?;
    let takes_over = replaces || host.is_some_and(SharedHost::takes_over_from_process);
    let mut backends = primaries(&start.table);
    if takes_over && backends.is_empty() {
        // The nodes of a cluster may have refused to return its slots because of a wrong password.
        // They are probed instead, so that `check_password` notices this.
        backends.extend(settings.config.cluster.iter().filter_map(|node| node.addr.parse().ok()));
    }
    let backends = probe_and_log(settings, backends, log).await;
    if takes_over {
        check_password(&backends)?;
    }
    if start.is_first_over_servers() && !replaces {
        start.is_checked = stray_keys::check(settings, &start.table, &backends, log).await?;
    }
    Ok((start, backends))
}

/// Asks the configured nodes of a cluster for its slots. If they do not respond, the last slots lead to other nodes.
async fn cluster_slots(settings: &Settings, last: Option<&SlotTable>, log: &Logger) -> SlotTable {
    let asked = cluster::first_slots(settings, log);
    let Some(last) = last else { return asked.await };
    let table = timeout(FIRST_SLOTS_TIMEOUT, asked).await.ok();
    table.filter(|table| !primaries(table).is_empty()).unwrap_or_else(|| last.clone())
}

/// Waits until the proxy has to stop. Returns the cause, and the error after a failure.
async fn stop_cause(
    signals: impl Future<Output = &'static str>,
    request: &'static str,
    failed: impl Future<Output = anyhow::Error>,
    shared: &Shared,
    log: &Logger,
) -> (&'static str, Option<anyhow::Error>) {
    tokio::select! {
        name = signals => (name, None),
        () = shared.lifecycle.stopped() => (request, None),
        error = failed => {
            crit!(log, "the proxy cannot go online and exits"; "error" => format!("{error:#}"));
            ("failure", Some(error))
        }
    }
}

/// Shuts the proxy down, or returns at once when `again` is ready. Hands the clients over to a successor.
async fn stop(
    proxy: Proxy,
    mut successor: Option<Successor>,
    registrar: &Registrar<'_>,
    deadline: Duration,
    again: impl Future<Output = ()>,
    log: &Logger,
) -> anyhow::Result<()> {
    let stopped = async {
        // ORDER: the connection to the successor closes last. It then knows that no requests are in flight.
        let deadline = match &mut successor {
            Some(successor) => proxy.hand_over(successor, deadline).await,
            None => {
                proxy.leave();
                deadline
            }
        };
        let sign_off = async {
            // The successor continues with the registration.
            if successor.is_none() {
                registrar.sign_off().await;
            }
        };
        Box::pin(proxy.stop(deadline, sign_off)).await;
    };
    tokio::select! {
        () = stopped => {
            info!(log, "stopped");
            Ok(())
        }
        () = again => {
            warn!(log, "second signal received, exiting at once");
            bail!("stopped by a second signal")
        }
    }
}

/// Logs the addresses, and why the proxy is not online yet.
fn log_start(shared: &Shared, admin_addr: SocketAddr, token: &str, log: &Logger) {
    info!(log, "admin api is listening"; "admin" => %admin_addr);
    info!(log, "proxy is listening"; "listen" => %shared.listen, "admin" => %admin_addr,
        "workers" => shared.counters.len(), "version" => env!("CARGO_PKG_VERSION"));
    if shared.settings.config.topology.is_in_coordinator() {
        info!(log, "not online: the port for clients is closed until the dashboard puts the proxy \
            online";
            "coordinator" => &shared.settings.config.coordinator_addr);
    } else if !shared.lifecycle.is_online() {
        info!(log, "not online: waiting for a dashboard to assign slots and to start the proxy";
            "token" => token);
    }
}

/// The signals that stop the proxy.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        // The handler stays installed after the drop. With it, a write beyond `ulimit -f` fails like a write
        // to a full disk, and does not end the process.
        drop(signal(SignalKind::from_raw(libc::SIGXFSZ))?);
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Waits for a signal after [`SAME_SIGNAL`].
    async fn again(&mut self) {
        let first = Instant::now();
        while first.elapsed() < SAME_SIGNAL {
            self.next().await;
        }
    }
}

/// Warns if users protect nothing, or other machines can use the admin API without a password.
fn warn_about_open_access(
    settings: &Settings,
    admin_addr: SocketAddr,
    is_managed: bool,
    log: &Logger,
) {
    let config = &settings.config;
    if config.acl_file.is_some()
        && config.session_auth.is_empty()
        && settings.default_user().is_none()
    {
        warn!(
            log,
            "clients that do not log in may do everything: add `user default off` to `acl_file`, \
             or set `{}`",
            config::setting_names().client_password
        );
    }
    if !config.is_admin_open() || admin_addr.ip().is_loopback() {
        return;
    }
    if is_managed && !config.topology.is_in_coordinator() {
        // A codis-dashboard cannot log in with `admin_auth`, so the advice names the shared
        // password of the servers instead.
        warn!(log, "the admin api has no password: let a firewall allow only the dashboard and \
            operators, or set the same `{}` for servers, proxies and the dashboard",
            config::setting_names().server_password; "admin" => %admin_addr);
    } else {
        warn!(log, "the admin api has no password: set `{}`, or let a firewall protect the address",
            config::setting_names().admin_password; "admin" => %admin_addr);
    }
}

/// The number of threads for clients.
pub(crate) fn worker_count(config: &Config) -> usize {
    match config.workers {
        0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        workers => workers,
    }
}

/// Logs panics. The release build then aborts the process.
pub(crate) fn log_panics(log: Logger) {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        crit!(log, "panic, the process ends"; "panic" => %panic);
        // The process may abort before the thread of the log has written the line. So the default
        // hook also prints the panic to standard error.
        default(panic);
    }));
}
