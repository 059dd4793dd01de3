//! The proxies under test and the Redis servers behind them.
//!
//! ```text
//!   keyway     --+--> redis 1, redis 2      (keys distributed over both)
//!   baseline   --+
//!   nutcracker --+
//!   predixy    --+
//!   haproxy    -----> redis 1               (it forwards bytes and cannot distribute keys)
//!   direct     -----> redis 1               (no proxy: the servers themselves)
//! ```
//!
//! With `--cluster`, keyway and baseline use a Redis Cluster of two other nodes.
//!
//! A `Rig` is a set of servers with their targets, in a temporary directory and on free ports. All
//! targets of a rig run at the same time, but only one has load. Dropping the rig stops all of them
//! and removes the directory.

mod peers;
mod setups;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use tempfile::TempDir;

use crate::client::Client;
use crate::processes::{Process, Processes};
use crate::programs::{Program, Programs};
use peers::{haproxy_config, nutcracker_config, predixy_config, tcp_service};

/// Two, so that sharding proxies distribute keys.
const BACKENDS: usize = 2;

/// The number of slots of a Redis Cluster.
const CLUSTER_SLOTS: usize = 16384;

/// Number of attempts and delay between them when waiting for a server: ten seconds in total.
const READY_ATTEMPTS: u32 = 500;
const READY_INTERVAL: Duration = Duration::from_millis(20);

/// More than the number of idle connections. Twice this number is below the usual limit of open
/// files.
const PROXY_CONNECTIONS_MAX: u32 = 6_000;

/// The type of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum TargetKind {
    /// The proxy of this workspace.
    Keyway,
    /// Another build of the proxy, for `--baseline`.
    #[value(skip)]
    Baseline,
    /// nutcracker, also known as twemproxy.
    Nutcracker,
    /// predixy, for `--predixy`.
    #[value(skip)]
    Predixy,
    /// HAProxy in TCP mode, which forwards bytes without parsing them.
    Haproxy,
    /// A Redis server without a proxy.
    Direct,
}

/// A running target.
pub(crate) struct Target {
    pub(crate) kind: TargetKind,
    pub(crate) addr: SocketAddr,
    /// `None` for the direct target, which is a backend.
    proxy: Option<Process>,
}

/// A Redis server.
pub(crate) struct Backend {
    pub(crate) addr: SocketAddr,
    /// Whether it is a node of the Redis Cluster.
    is_node: bool,
    pub(crate) process: Process,
}

/// Further settings of the proxies.
#[derive(Default)]
pub(crate) struct Additions {
    /// Environment variables of Keyway.
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The end of the configuration of haproxy.
    pub(crate) haproxy_lines: String,
    /// The password for clients.
    pub(crate) password: Option<&'static str>,
    /// Keyway relays the bytes to the first server, as haproxy does.
    pub(crate) relays_tcp: bool,
}

/// Targets with their common backends.
pub(crate) struct Rig {
    pub(crate) targets: Vec<Target>,
    pub(crate) backends: Vec<Backend>,
    /// Address of the admin API of Keyway.
    admin: Option<SocketAddr>,
    /// Number of workers of Keyway.
    workers: u32,
    /// Whether Keyway has a `state_dir`, which slot migrations require.
    keeps_state: bool,
    additions: Additions,
    // The last field, so that it is removed after the processes that use it have stopped.
    dir: TempDir,
}

impl fmt::Display for TargetKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Keyway => "keyway",
            Self::Baseline => "baseline",
            Self::Nutcracker => "nutcracker",
            Self::Predixy => "predixy",
            Self::Haproxy => "haproxy",
            Self::Direct => "direct",
        })
    }
}

impl Rig {
    /// Starts servers and these targets, and waits until all of them respond.
    pub(crate) fn start(
        processes: &Processes,
        programs: &Programs,
        kinds: &[TargetKind],
        has_cluster: bool,
        workers: u32,
    ) -> Result<Self> {
        let mut rig = Self::empty(workers, false)?;
        rig.start_backends(processes, programs, false)?;
        if has_cluster {
            rig.start_backends(processes, programs, true)?;
            rig.join_nodes(processes)?;
        }
        rig.start_targets(processes, programs, kinds)?;
        Ok(rig)
    }

    fn empty(workers: u32, keeps_state: bool) -> Result<Self> {
        let dir = tempfile::Builder::new()
            .prefix("keyway-bench-")
            .tempdir()
            .context("create a temporary directory")?;
        let (targets, backends) = (Vec::new(), Vec::new());
        Ok(Self {
            targets,
            backends,
            admin: None,
            workers,
            keeps_state,
            additions: Additions::default(),
            dir,
        })
    }

    fn start_backends(
        &mut self,
        processes: &Processes,
        programs: &Programs,
        are_nodes: bool,
    ) -> Result<()> {
        for number in 1..=BACKENDS {
            let backend = self.start_backend(processes, programs, number, are_nodes)?;
            self.backends.push(backend);
        }
        Ok(())
    }

    fn start_targets(
        &mut self,
        processes: &Processes,
        programs: &Programs,
        kinds: &[TargetKind],
    ) -> Result<()> {
        for kind in kinds {
            let target = self.start_target(processes, programs, *kind)?;
            self.targets.push(target);
        }
        Ok(())
    }

    /// Makes a Redis Cluster of the nodes, which share the slots evenly.
    fn join_nodes(&self, processes: &Processes) -> Result<()> {
        let nodes: Vec<&Backend> = self.backends.iter().filter(|backend| backend.is_node).collect();
        let first = nodes.first().context("there are no nodes")?.addr;
        let share = CLUSTER_SLOTS / nodes.len();
        for (index, node) in nodes.iter().enumerate() {
            let (from, to) = (index * share, (index + 1) * share - 1);
            let mut client = Client::connect(node.addr)?;
            client.call(&["CLUSTER", "ADDSLOTSRANGE", &from.to_string(), &to.to_string()])?;
            if node.addr != first {
                let (port, bus) = (first.port().to_string(), bus_port(first).to_string());
                client.call(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus])?;
            }
        }
        for node in nodes {
            wait_joined(processes, node.addr)?;
        }
        Ok(())
    }

    /// The temporary directory, which can be used for logs.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the address of the admin API of Keyway.
    pub(crate) fn admin(&self) -> Result<SocketAddr> {
        self.admin.context("Keyway is not running")
    }

    /// Returns the path of the log of Keyway.
    pub(crate) fn keyway_log(&self) -> std::path::PathBuf {
        self.log(&TargetKind::Keyway.to_string())
    }

    /// Returns the target of this type.
    pub(crate) fn target(&self, kind: TargetKind) -> Result<&Target> {
        let mut targets = self.targets.iter();
        targets.find(|target| target.kind == kind).with_context(|| format!("no target `{kind}`"))
    }

    /// Returns the process whose memory is measured: the proxy, or the server if there is none.
    pub(crate) fn served_by<'a>(&'a self, target: &'a Target) -> Result<&'a Process> {
        match &target.proxy {
            Some(process) => Ok(process),
            None => Ok(&self.first_backend()?.process),
        }
    }

    fn first_backend(&self) -> Result<&Backend> {
        self.backends.first().context("there is no backend")
    }

    fn start_backend(
        &self,
        processes: &Processes,
        programs: &Programs,
        number: usize,
        is_node: bool,
    ) -> Result<Backend> {
        let name = format!("redis-server {}{number}", if is_node { "cluster " } else { "" });
        let addr = if is_node { free_node_addr()? } else { free_addr()? };
        let mut command = Command::new(&programs.redis_server.path);
        command.args(["--bind", "127.0.0.1", "--port", &addr.port().to_string()]);
        command.args(["--save", "", "--appendonly", "no", "--dir"]).arg(self.dir());
        if is_node {
            let bus = bus_port(addr).to_string();
            let file = format!("nodes-{number}.conf");
            command.args(["--cluster-enabled", "yes", "--cluster-port", &bus]);
            command.args(["--cluster-config-file", &file]);
        }
        let process = processes.spawn(&name, &mut command, &self.log(&name))?;
        wait_ready(processes, &process, addr).with_context(|| format!("start `{name}`"))?;
        Ok(Backend { addr, is_node, process })
    }

    fn start_target(
        &mut self,
        processes: &Processes,
        programs: &Programs,
        kind: TargetKind,
    ) -> Result<Target> {
        if kind == TargetKind::Direct {
            let addr = self.first_backend()?.addr;
            return Ok(Target { kind, addr, proxy: None });
        }
        let addr = free_addr()?;
        let mut command = match &programs.valgrind {
            Some(valgrind) => self.in_callgrind(valgrind, programs.proxy(kind)?),
            None => Command::new(&programs.proxy(kind)?.path),
        };
        command.args(self.proxy_arguments(kind, addr)?);
        if matches!(kind, TargetKind::Keyway | TargetKind::Baseline) {
            // The default of 1000 clients is not enough.
            command.env("KEYWAY_PROXY_MAX_CLIENTS", (2 * PROXY_CONNECTIONS_MAX).to_string());
            command.envs(self.additions.password.map(|it| ("KEYWAY_SESSION_AUTH", it)));
            // An empty value disables the default, which is in the home directory.
            let has_state = kind == TargetKind::Keyway && self.keeps_state;
            let state_dir = if has_state { self.dir().join("state") } else { PathBuf::new() };
            command.env("KEYWAY_STATE_DIR", state_dir).envs(self.additions.variables.clone());
        }
        let name = kind.to_string();
        let process = processes.spawn(&name, &mut command, &self.log(&name))?;
        wait_ready(processes, &process, addr).with_context(|| format!("start `{name}`"))?;
        Ok(Target { kind, addr, proxy: Some(process) })
    }

    fn in_callgrind(&self, valgrind: &Program, proxy: &Program) -> Command {
        let mut command = Command::new(&valgrind.path);
        let out = self.dir().join("callgrind.out");
        command.args(["--tool=callgrind", "--instr-atstart=no", "--compress-strings=no"]);
        command.arg(format!("--callgrind-out-file={}", out.display())).arg(&proxy.path);
        // Callgrind is slow, but no request shall be in the slow log.
        command.env("KEYWAY_SLOWLOG_LOG_SLOWER_THAN", "1000000000");
        command
    }

    /// Writes the configuration file of a proxy, if necessary, and returns its arguments.
    fn proxy_arguments(&mut self, kind: TargetKind, addr: SocketAddr) -> Result<Vec<String>> {
        let addrs = |are_nodes| {
            let chosen = self.backends.iter().filter(move |backend| backend.is_node == are_nodes);
            chosen.map(|backend| backend.addr)
        };
        let backends: Vec<SocketAddr> = addrs(false).collect();
        let node = addrs(true).next();
        let (mut arguments, password) = (Vec::new(), self.additions.password);
        match kind {
            TargetKind::Keyway if self.additions.relays_tcp => {
                let file =
                    self.write("samaritan.yaml", &tcp_service(addr, self.first_backend()?.addr))?;
                arguments.extend(["proxy".to_owned(), "--config".to_owned(), file]);
            }
            TargetKind::Keyway | TargetKind::Baseline => {
                let admin = free_addr()?;
                if kind == TargetKind::Keyway {
                    self.admin = Some(admin);
                }
                let workers = if kind == TargetKind::Keyway { self.workers } else { 1 };
                let line = format!("proxy --listen {addr} --admin {admin} --workers {workers}");
                arguments.extend(line.split(' ').map(str::to_owned));
                match node {
                    Some(node) => arguments.extend(["--cluster".to_owned(), node.to_string()]),
                    None => arguments.extend(backends.iter().map(SocketAddr::to_string)),
                }
            }
            TargetKind::Nutcracker => {
                let file =
                    self.write("nutcracker.yml", &nutcracker_config(addr, &backends, password))?;
                let stats = free_addr()?.port();
                // Verbosity 4 disables logging every request, which is the default. 16 KiB is the
                // default buffer size, shown here because it is important for large values.
                let line = format!("-v 4 -m 16384 -a 127.0.0.1 -s {stats} -c");
                arguments.extend(line.split(' ').map(str::to_owned));
                arguments.push(file);
            }
            TargetKind::Predixy => {
                arguments
                    .push(self.write("predixy.conf", &predixy_config(addr, &backends, password))?);
            }
            TargetKind::Haproxy => {
                let backend = self.first_backend()?.addr;
                let text = haproxy_config(addr, backend) + &self.additions.haproxy_lines;
                let file = self.write("haproxy.cfg", &text)?;
                // Run in the foreground as a single process.
                arguments.extend(["-db".to_owned(), "-f".to_owned(), file]);
            }
            TargetKind::Direct => {}
        }
        Ok(arguments)
    }

    fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.dir().join(name);
        fs::write(&path, text).with_context(|| format!("write `{}`", path.display()))?;
        Ok(path.display().to_string())
    }

    fn log(&self, name: &str) -> std::path::PathBuf {
        self.dir().join(format!("{name}.log"))
    }
}

impl Target {
    /// The process of the proxy. `None` for the direct target.
    pub(crate) fn proxy(&self) -> Option<&Process> {
        self.proxy.as_ref()
    }
}

/// The port for the other nodes of a cluster.
fn bus_port(node: SocketAddr) -> u16 {
    node.port().wrapping_sub(1)
}

/// Returns an unused address whose [`bus_port`] is unused, too.
fn free_node_addr() -> Result<SocketAddr> {
    for _ in 0..READY_ATTEMPTS {
        let addr = free_addr()?;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, bus_port(addr))).is_ok() {
            return Ok(addr);
        }
    }
    bail!("there are no two free ports in a row")
}

/// Waits until a node knows all nodes of the cluster.
fn wait_joined(processes: &Processes, node: SocketAddr) -> Result<()> {
    let mut client = Client::connect(node)?;
    for _ in 0..READY_ATTEMPTS {
        if client.call(&["CLUSTER", "INFO"])?.contains("cluster_state:ok") {
            return Ok(());
        }
        processes.pause(READY_INTERVAL)?;
    }
    bail!("the cluster is not ready")
}

/// Returns an unused address. Its process may bind it much later, so the ports take turns, below those of outgoing connections.
pub(crate) fn free_addr() -> Result<SocketAddr> {
    const FIRST_PORT: u16 = 12_000;
    const PORTS: u32 = 6000;
    static TURNS: AtomicU32 = AtomicU32::new(0);
    let next = |_| {
        // Two runs at the same time begin far from each other.
        let turn = std::process::id() % PORTS * 997 + TURNS.fetch_add(1, Ordering::Relaxed);
        let port = FIRST_PORT + u16::try_from(turn % PORTS).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?.local_addr().ok()
    };
    (0..PORTS).find_map(next).context("find a free port")
}

/// Waits until a server replies to PING. Fails if the server stops or the time is over.
fn wait_ready(processes: &Processes, process: &Process, addr: SocketAddr) -> Result<()> {
    let mut last = None;
    for _ in 0..READY_ATTEMPTS {
        processes.check_interrupt()?;
        process.check_running()?;
        match Client::connect(addr).and_then(|mut client| client.call(&["PING"])) {
            Ok(_) => return Ok(()),
            // It asks for its password.
            Err(error) if error.to_string().to_lowercase().contains("auth") => return Ok(()),
            Err(error) => last = Some(error),
        }
        processes.pause(READY_INTERVAL)?;
    }
    let waited = READY_INTERVAL * READY_ATTEMPTS;
    let last = last.map_or_else(String::new, |error| format!(": {error:#}"));
    bail!("no reply to PING from `{addr}` after {} s{last}", waited.as_secs())
}
