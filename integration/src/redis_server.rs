//! A real `redis-server` on a free port, with its own directory. It only persists data if the test
//! enables it.
//!
//! ```text
//!  options() --start()--> running --kill()--> dead --restart()--> running, same port
//!                         running --freeze()--> frozen --thaw()--> running
//! ```
//! Dropping the fixture kills the server and removes its directory. To run all tests with another
//! server, such as `valkey-server`, set `KEYWAY_REDIS_SERVER` to its path. The default is Redis
//! 7.0, because Debian 12 has no Valkey package.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::process::{Pid, Signal};
use tempfile::TempDir;

use crate::certificates::PemFiles;
use crate::gate::{Gate, Watch};
use crate::network::Host;
use crate::ports::free_port;
use crate::process::Process;
use crate::raw_client::RawClient;
use crate::wait::{DEADLINE, wait_until};

/// Debian's module RediSearch.
pub const SEARCH_MODULE: &str = "/usr/lib/redis/modules/redisearch.so";

/// A running, killed or frozen server.
#[derive(Debug)]
pub struct RedisServer {
    port: u16,
    options: RedisOptions,
    dir: TempDir,
    process: Process,
    gate: Option<Gate>,
}

/// The options of a server.
#[derive(Clone, Debug, Default)]
pub struct RedisOptions {
    program: Option<String>,
    host: Host,
    arguments: Vec<String>,
    password: Option<String>,
    is_replica: bool,
    records_syncs: bool,
    file: Option<PathBuf>,
    tls: Option<PemFiles>,
    watch: Option<Arc<dyn Watch>>,
}

impl RedisOptions {
    /// Starts a server of Valkey 9, which has newer commands.
    ///
    /// # Panics
    /// When it is not installed.
    #[must_use]
    pub fn valkey(self) -> Self {
        self.installed("KEYWAY_VALKEY_SERVER", "valkey/bin/valkey-server")
    }

    /// Starts a server of Redis 8.
    ///
    /// # Panics
    /// When it is not installed.
    #[must_use]
    pub fn redis8(self) -> Self {
        self.installed("KEYWAY_REDIS8_SERVER", "redis8/bin/redis-server")
    }

    /// Starts a server of Redis 7.0, whatever the default is.
    #[must_use]
    pub fn redis7(mut self) -> Self {
        self.program = Some("redis-server".to_owned());
        self
    }

    fn installed(mut self, variable: &str, path: &str) -> Self {
        let installed = || format!("{}/../target/{path}", env!("CARGO_MANIFEST_DIR"));
        let program = std::env::var(variable).unwrap_or_else(|_| installed());
        assert!(
            Path::new(&program).exists(),
            "{program} is missing; get it with: .ci/programs valkey redis8, or set {variable}"
        );
        self.program = Some(program);
        self
    }

    /// Starts the server with Debian's module RediSearch.
    #[must_use]
    pub fn with_search(self) -> Self {
        self.option("loadmodule", SEARCH_MODULE)
    }

    /// Records how much of each file is on the disk, for [`RedisServer::lose_power`].
    #[must_use]
    pub fn recording_syncs(mut self) -> Self {
        self.records_syncs = true;
        self
    }

    /// Starts the server as a replica of nobody, as the units of `keyway setup` do.
    #[must_use]
    pub fn parked(self) -> Self {
        self.option("replicaof", "127.0.0.1 0")
    }

    /// Starts the server on this host.
    #[must_use]
    pub fn on(mut self, host: Host) -> Self {
        self.host = host;
        self.option("protected-mode", "no")
    }

    /// Sets an option of `redis.conf`.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        self.arguments.push(format!("--{name}"));
        self.arguments.extend(value.split(' ').map(str::to_owned));
        self
    }

    /// Starts the server with a configuration file. The other options have priority.
    #[must_use]
    pub fn file(mut self, path: &Path) -> Self {
        self.file = Some(path.to_owned());
        self
    }

    /// Gives the server the address of a gate. Only [`RedisServer::client`] bypasses it.
    #[must_use]
    pub fn watched(mut self, watch: Arc<dyn Watch>) -> Self {
        self.watch = Some(watch);
        self
    }

    /// Requires a password from clients.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.option("requirepass", password)
    }

    /// Gives the server only a port with TLS, which requires certificates of clients.
    #[must_use]
    pub fn tls(mut self, identity: &PemFiles) -> Self {
        self.tls = Some(identity.clone());
        self.files(identity)
    }

    /// Gives the server a further port with TLS.
    #[must_use]
    pub fn tls_port(self, port: u16, identity: &PemFiles) -> Self {
        self.option("tls-port", &port.to_string()).files(identity)
    }

    fn files(self, identity: &PemFiles) -> Self {
        identity.redis_options().iter().fold(self, |all, (name, value)| all.option(name, value))
    }

    /// Makes the server a replica. When it has started, it is in sync with its primary.
    #[must_use]
    pub fn replica_of(mut self, primary: &RedisServer) -> Self {
        if let Some(password) = &primary.options.password {
            self = self.option("masterauth", password);
        }
        self.is_replica = true;
        self.option("replicaof", &format!("127.0.0.1 {}", primary.port))
    }

    /// Starts the server and waits until it responds.
    ///
    /// # Panics
    /// When `redis-server` is missing or does not start.
    #[must_use]
    pub fn start(mut self) -> RedisServer {
        let dir = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let port = free_port();
        let gate = self.watch.take().map(|watch| Gate::watched(self.host.addr(port), watch));
        if let Some(gate) = &gate {
            self = self.option("replica-announce-port", &gate.addr().port().to_string());
        }
        let server =
            RedisServer { port, process: launch(&self, &dir, port), options: self, dir, gate };
        server.wait_in_sync();
        server
    }
}

impl RedisServer {
    /// Starts a server with default options.
    ///
    /// # Panics
    /// As [`RedisOptions::start`].
    #[must_use]
    pub fn start() -> Self {
        Self::options().start()
    }

    /// Returns the options for a new server.
    #[must_use]
    pub fn options() -> RedisOptions {
        RedisOptions::default()
    }

    /// Returns the address of the server.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.gate.as_ref().map_or(self.options.host.addr(self.port), Gate::addr)
    }

    /// Returns its files, if its port has TLS.
    #[must_use]
    pub fn identity(&self) -> Option<&PemFiles> {
        self.options.tls.as_ref()
    }

    /// Connects to the server, and authenticates if it has a password.
    ///
    /// # Panics
    /// When the server does not answer.
    #[must_use]
    pub fn client(&self) -> RawClient {
        // A change of its role closes all connections, also during their AUTH.
        connect(self.port, &self.options)
            .or_else(|_| connect(self.port, &self.options))
            .unwrap_or_else(|error| panic!("connect to redis-server on {}: {error}", self.port))
    }

    /// Returns a field of `INFO <section>`.
    ///
    /// # Panics
    /// When the server does not answer.
    #[must_use]
    pub fn info(&self, section: &str, field: &str) -> Option<String> {
        // Sentinels and dashboards close all connections of a server when they change its role.
        let ask = || connect(self.port, &self.options)?.try_command(&["INFO", section]);
        let reply = wait_until("the server answers INFO", DEADLINE, ask);
        info_field(&String::from_utf8_lossy(&reply), field)
    }

    /// Returns how often the server has executed a command. The name must be in lower case.
    ///
    /// # Panics
    /// When the server does not answer.
    #[must_use]
    pub fn calls(&self, command: &str) -> u64 {
        self.info("commandstats", &format!("cmdstat_{command}"))
            .and_then(|stats| {
                let calls = stats.strip_prefix("calls=")?;
                calls.split(',').next()?.parse().ok()
            })
            .unwrap_or(0)
    }

    /// Sends SIGTERM without waiting.
    pub fn request_stop(&mut self) {
        crate::log::note_fault();
        self.process.signal(Signal::TERM);
    }

    /// Waits for the end of the server.
    pub fn wait_exit(&mut self) {
        self.process.wait_exit(DEADLINE);
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
        self.gate.iter_mut().for_each(Gate::cut);
    }

    /// Restarts the killed server with the same port, the same options, and the persisted data, if
    /// any.
    ///
    /// # Panics
    /// When it does not start.
    pub fn restart(&mut self) {
        self.kill();
        // A child that saves a snapshot has the listener for a moment.
        wait_until("the port is closed", DEADLINE, || {
            RawClient::try_connect(self.options.host.addr(self.port))
                .map_or(Ok(()), |_| Err("it is open"))
        });
        self.process = launch(&self.options, &self.dir, self.port);
        self.gate.iter_mut().for_each(Gate::pass);
        self.wait_in_sync();
    }

    /// The same with changed options.
    ///
    /// # Panics
    /// When it does not start.
    pub fn restart_with(&mut self, change: impl FnOnce(RedisOptions) -> RedisOptions) {
        self.options = change(self.options.clone());
        self.restart();
    }

    /// Changes an option of the running server, and of its later restarts.
    ///
    /// # Panics
    /// When the server refuses it.
    pub fn configure(&mut self, name: &str, value: &str) {
        assert_eq!(self.client().text(&["CONFIG", "SET", name, value]), "+OK\r\n");
        self.options = self.options.clone().option(name, value);
    }

    /// The child process that writes its snapshot or its append-only file. It outlives a killed server.
    ///
    /// # Panics
    /// When the server does not have exactly one child.
    #[must_use]
    pub fn saving_child(&self) -> Pid {
        let pid = self.process.id();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let child = children.ok().and_then(|text| text.trim().parse().ok());
        let child = child.and_then(Pid::from_raw);
        child.unwrap_or_else(|| panic!("{} does not have one child", self.addr()))
    }

    /// The directory of its data.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Deletes the snapshot, if there is one. A replica stores one when it synchronizes.
    ///
    /// # Panics
    /// When it cannot be deleted.
    pub fn delete_snapshot(&self) {
        let path = self.dir.path().join("dump.rdb");
        if path.exists() {
            fs::remove_file(path).unwrap_or_else(|error| panic!("delete the snapshot: {error}"));
        }
    }

    /// Suspends the server. It still accepts connections and data, but does not respond.
    ///
    /// # Panics
    /// When the server is dead.
    pub fn freeze(&mut self) {
        self.process.freeze();
    }

    /// Resumes the suspended server.
    ///
    /// # Panics
    /// When the server is dead.
    pub fn thaw(&mut self) {
        self.process.signal(Signal::CONT);
    }

    /// Waits until this replica has received all writes of its primary. That may take a second after its start.
    ///
    /// # Panics
    /// When it has not received them in time.
    pub fn wait_for_writes_of(&self, primary: &Self) {
        let expected = primary.info("replication", "master_repl_offset");
        let expected: u64 = expected.and_then(|offset| offset.parse().ok()).unwrap_or(u64::MAX);
        wait_until("the replica has all writes", DEADLINE, || {
            let offset = self.info("replication", "slave_repl_offset");
            let offset: u64 = offset.and_then(|offset| offset.parse().ok()).unwrap_or(0);
            if offset >= expected { Ok(()) } else { Err((offset, expected)) }
        });
    }

    fn wait_in_sync(&self) {
        if self.options.is_replica {
            wait_until("the replica is in sync", DEADLINE, || {
                match self.info("replication", "master_link_status") {
                    Some(status) if status == "up" => Ok(()),
                    other => Err(other),
                }
            });
        }
    }
}

/// Returns the path of the server program.
pub(crate) fn program() -> String {
    std::env::var("KEYWAY_REDIS_SERVER").unwrap_or_else(|_| "redis-server".into())
}

/// Starts a server process and waits until it responds.
fn launch(options: &RedisOptions, dir: &TempDir, port: u16) -> Process {
    let program = options.program.clone().unwrap_or_else(program);
    let log_path = dir.path().join("redis.log");
    let log = File::create(&log_path).unwrap_or_else(|error| panic!("make a log: {error}"));
    let mut command = options.host.command(&program);
    command
        .args(&options.file)
        .args(if options.tls.is_some() { &["--port", "0", "--tls-port"][..] } else { &["--port"] })
        .args([&port.to_string(), "--bind", &options.host.ip().to_string()])
        .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
        // By default, a slow disk delays the writes to an append-only file, and a kill loses them.
        .args(["--appendfsync", "no"])
        // By default, a primary waits five seconds for more replicas before it starts the
        // replication.
        .args(["--repl-diskless-sync-delay", "0"])
        .arg("--dir")
        .arg(dir.path())
        .args(&options.arguments)
        .stdout(log);
    if options.records_syncs {
        command.env("LD_PRELOAD", crate::power::library_in(dir.path()));
    }
    let mut process = Process::spawn(&program, &mut command).unwrap_or_else(|error| {
        panic!("start {program}: {error}; get it with: sudo apt-get install redis-server")
    });
    wait_until("redis-server answers", DEADLINE, || {
        let log = || fs::read_to_string(&log_path).unwrap_or_default();
        assert!(process.exit_status().is_none(), "{program} exited immediately:\n{}", log());
        connect(port, options)?.try_command(&["INFO", "server"])
    });
    process
}

fn connect(port: u16, options: &RedisOptions) -> std::io::Result<RawClient> {
    let mut client = RawClient::try_connect(options.host.addr(port))?;
    if let Some(identity) = &options.tls {
        client = client.with_tls(identity);
    }
    if let Some(password) = &options.password {
        client.try_command(&["AUTH", password])?;
    }
    Ok(client)
}

/// Returns a field of a reply to `INFO`.
fn info_field(info: &str, field: &str) -> Option<String> {
    info.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        (name == field).then(|| value.to_owned())
    })
}

#[cfg(test)]
mod tests;
