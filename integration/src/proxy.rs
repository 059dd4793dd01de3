//! Runs the `keyway` binary.
//!
//! The proxy uses ports of its test. When
//! [`KeywayProxy::terminate`] is called or the fixture is dropped, the proxy must exit with status
//! 0 on SIGTERM, and its log must pass [`Log::check`].
//! If the test fails, the log is printed. Its default `state_dir` is in a temporary directory.
//!
//! The program is `$KEYWAY_BIN`, or `target/<profile>/keyway`.

mod serve;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::admin::AdminClient;
use crate::certificates::PemFiles;
use crate::log::{ExpectedLines, Log};
use crate::network::Host;
use crate::ports::free_port;
use crate::process::Process;
use crate::raw_client::RawClient;
use crate::redis_server::RedisServer;
use crate::wait::{DEADLINE, wait_until};

const PROXY_IS_LISTENING: &str = "proxy is listening";
const ADMIN_IS_LISTENING: &str = "admin api is listening";

/// The options of a proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxyOptions {
    config: String,
    ini: Option<String>,
    host: Host,
    has_dashboard: bool,
    slots: Option<serde_json::Value>,
    arguments: Vec<String>,
    workers: Option<u32>,
    ports: Option<(u16, u16)>,
    open_files_max: Option<u32>,
    state_home: Option<PathBuf>,
    expected: ExpectedLines,
}

impl ProxyOptions {
    /// Starts the proxy on this host.
    #[must_use]
    pub fn on(mut self, host: Host) -> Self {
        self.host = host;
        self
    }

    /// Adds a line to the configuration file.
    #[must_use]
    pub fn config(mut self, line: &str) -> Self {
        self.config.push_str(line);
        self.config.push('\n');
        self
    }

    /// Starts the proxy with a `config.ini` with this content, and with the flags of older proxies.
    #[must_use]
    pub fn ini(mut self, text: &str) -> Self {
        self.ini = Some(text.to_owned());
        self
    }

    /// Sets the slots with `--fillslots` and this array.
    #[must_use]
    pub fn fill_slots(mut self, slots: serde_json::Value) -> Self {
        self.slots = Some(slots);
        self
    }

    /// Adds an argument to the command line.
    #[must_use]
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Sets the number of workers. The default is two.
    #[must_use]
    pub fn workers(mut self, workers: u32) -> Self {
        self.workers = Some(workers);
        self
    }

    /// Listens on these ports for clients and the admin API, so that a restarted proxy has the same
    /// addresses.
    #[must_use]
    pub fn ports(mut self, clients: u16, admin: u16) -> Self {
        self.ports = Some((clients, admin));
        self
    }

    /// Puts the time limits for servers and for the shutdown out of reach, so that they cannot explain a result.
    #[must_use]
    pub fn without_timeouts(self) -> Self {
        self.config("backend_recv_timeout = '10m'\nbackend_connect_timeout = '10m'")
            .config("fill_timeout = '30m'\nshutdown_timeout = '10m'")
    }

    /// Sets the hard limit of open files of the process.
    #[must_use]
    pub fn open_files_max(mut self, files: u32) -> Self {
        self.open_files_max = Some(files);
        self
    }

    /// Accepts clients with TLS on a further port.
    #[must_use]
    pub fn tls(self, port: u16, identity: &PemFiles) -> Self {
        let addr = self.host.addr(port);
        self.config(&format!("tls_listen = \"{addr}\"")).config(&identity.settings("tls"))
    }

    /// Sets the `state_dir`.
    #[must_use]
    pub fn state_dir(self, dir: &Path) -> Self {
        self.config(&format!("state_dir = \"{}\"", dir.display()))
    }

    /// Keeps the default `state_dir` in this directory, so that a restarted proxy finds it.
    #[must_use]
    pub fn state_home(mut self, dir: &Path) -> Self {
        self.state_home = Some(dir.to_owned());
        self
    }

    /// Distributes the slots over these servers.
    #[must_use]
    pub fn over<'a>(mut self, primaries: impl IntoIterator<Item = &'a RedisServer>) -> Self {
        for primary in primaries {
            self = self.argument(&primary.addr().to_string());
        }
        self
    }

    /// Allows warnings that contain this text, also before a fault.
    #[must_use]
    pub fn allow_log(mut self, text: &str) -> Self {
        self.expected.warnings.push(text.to_owned());
        self
    }

    /// Names an error that the test causes on purpose.
    #[must_use]
    pub fn expect_error(mut self, text: &str) -> Self {
        self.expected.errors.push(text.to_owned());
        self
    }

    /// Starts the proxy and waits until it is listening and [settled](KeywayProxy::wait_settled).
    ///
    /// # Panics
    /// When the program does not exist, or exits before it is listening.
    #[must_use]
    pub fn start(self) -> KeywayProxy {
        let dir = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let program = program();
        let mut command = match self.open_files_max {
            Some(files) => limited(&program, files),
            None => self.host.command(&program),
        };
        let (clients, admin) = self.ports.unwrap_or_else(|| (free_port(), free_port()));
        let workers = self.workers.unwrap_or(2);
        command.args([if self.has_dashboard { "serve" } else { "proxy" }, "--log-format", "json"]);
        match &self.ini {
            Some(text) => command
                .args(["-c".into(), write(&dir, "config.ini", text)])
                .arg(format!("--cpu={workers}"))
                .arg(format!("--addr=127.0.0.1:{clients}"))
                .arg(format!("--http-addr=127.0.0.1:{admin}")),
            None => command
                .args(["--config".into(), write(&dir, "proxy.toml", &self.config)])
                .args(["--workers", &workers.to_string()])
                .args(["--listen", &self.host.addr(clients).to_string()])
                .args(["--admin", &self.host.addr(admin).to_string()]),
        };
        if let Some(slots) = &self.slots {
            let file = write(&dir, "slots.json", &slots.to_string());
            command.arg("--fillslots").arg(file);
        }
        command.args(&self.arguments).stdout(Stdio::null()).stderr(Stdio::piped());
        keep_state_in(&mut command, self.state_home.as_deref().unwrap_or(dir.path()));
        let mut process = Process::spawn("keyway", &mut command).unwrap_or_else(|error| {
            panic!(
                "start {}: {error}; build it with: cargo build --package keyway",
                program.display()
            )
        });
        let stderr = process.take_stderr();
        let mut proxy = KeywayProxy {
            log: Log::collect(stderr.expect("the command asks for a pipe")),
            process,
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            admin: (Ipv4Addr::LOCALHOST, 0).into(),
            expected: self.expected,
            is_readable: !self.config.contains("admin_tls"),
            admin_password: admin_password(&self.config).unwrap_or_default().to_owned(),
            is_finished: false,
            _dir: dir,
        };
        proxy.listen = proxy.wait_address(PROXY_IS_LISTENING, "listen");
        proxy.admin = proxy.wait_address(ADMIN_IS_LISTENING, "admin");
        proxy.wait_settled();
        proxy
    }
}

/// A running proxy.
#[derive(Debug)]
pub struct KeywayProxy {
    process: Process,
    log: Log,
    listen: SocketAddr,
    admin: SocketAddr,
    expected: ExpectedLines,
    // Whether its statistics can be read without TLS and without a token.
    is_readable: bool,
    admin_password: String,
    // Whether the end of the proxy has been checked.
    is_finished: bool,
    _dir: TempDir,
}

impl KeywayProxy {
    /// Returns the options for a new proxy.
    #[must_use]
    pub fn options() -> ProxyOptions {
        ProxyOptions::default()
    }

    /// Returns the address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.listen
    }

    /// Returns its process id.
    #[must_use]
    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the address of the admin API.
    #[must_use]
    pub fn admin_addr(&self) -> SocketAddr {
        self.admin
    }

    /// Opens a connection to the proxy.
    ///
    /// # Panics
    /// When the proxy does not accept it.
    #[must_use]
    pub fn client(&self) -> RawClient {
        RawClient::connect(self.listen)
    }

    /// Returns the address for clients with TLS.
    ///
    /// # Panics
    /// When the proxy has none.
    #[must_use]
    pub fn tls_addr(&self) -> SocketAddr {
        wait_until("the proxy has a port with TLS", DEADLINE, || {
            let addr = self.log.field_of("accepting clients with TLS", "tls_listen");
            addr.and_then(|addr| addr.parse().ok()).ok_or("no such line")
        })
    }

    /// Opens a connection with TLS.
    ///
    /// # Panics
    /// When the proxy does not accept it.
    #[must_use]
    pub fn tls_client(&self, identity: &PemFiles) -> RawClient {
        RawClient::connect(self.tls_addr()).with_tls(identity)
    }

    /// Connects to the admin API of a proxy without `product_auth`.
    ///
    /// # Panics
    /// When the proxy does not accept it.
    #[must_use]
    pub fn admin(&self) -> AdminClient {
        AdminClient::connect(self.admin, "")
    }

    /// Returns a size from `/proc/<pid>/status` in bytes: `VmRSS` for the current memory, `VmHWM`
    /// for the maximum.
    ///
    /// # Panics
    /// When the field does not exist.
    #[must_use]
    pub fn memory_bytes(&self, field: &str) -> usize {
        let path = format!("/proc/{}/status", self.process.id());
        let status =
            std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {path}: {error}"));
        status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
            .and_then(|size| size.trim().strip_suffix(" kB")?.parse().ok())
            .map_or_else(|| panic!("no {field} in {path}"), |kb: usize| kb * 1024)
    }

    /// Returns the log so far.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Waits until the first connection to each server of its slots is open or has failed. The proxy opens it in the background,
    /// which would race with a test that counts requests or causes a fault.
    ///
    /// # Panics
    /// When a connection is still being opened at the deadline.
    pub fn wait_settled(&self) {
        wait_until("the proxy has connected to its servers", DEADLINE, || {
            let read =
                || AdminClient::try_read(self.admin, "/keyway/live", &self.admin_password).ok();
            // Some tests start a proxy that exits at once.
            let reply = self.is_readable.then(read).flatten().filter(|reply| reply.status == 200);
            let live = reply.map(|reply| reply.json()).unwrap_or_default();
            let backends = live.get("backends").and_then(serde_json::Value::as_array);
            let states = backends.into_iter().flatten().filter_map(|it| it.get("state")?.as_str());
            let states = Vec::from_iter(states);
            // It begins all connections at once, but some replicas stay unused.
            let has_begun = states.is_empty() || states.iter().any(|state| *state != "unused");
            if has_begun && !states.contains(&"connecting") {
                Ok(())
            } else {
                Err(states.join(" "))
            }
        });
    }

    /// Waits until the proxy has logged this message.
    ///
    /// # Panics
    /// When it has not at the deadline.
    pub fn wait_logged(&self, message: &str) {
        wait_until(&format!("the proxy logs `{message}`"), DEADLINE, || {
            let lines = self.log.lines();
            let is_there = lines.iter().any(|line| line.field("msg") == Some(message));
            if is_there { Ok(()) } else { Err("no such line") }
        });
    }

    /// Sends SIGTERM without waiting. The proxy stops accepting clients and finishes requests in
    /// flight.
    ///
    /// # Panics
    /// When the proxy has ended already.
    pub fn request_stop(&mut self) {
        self.process.signal(Signal::TERM);
    }

    /// Sends SIGINT.
    ///
    /// # Panics
    /// When it has ended.
    pub fn interrupt(&mut self) {
        self.process.signal(Signal::INT);
    }

    /// Suspends the proxy without closing any connections.
    ///
    /// # Panics
    /// When it has ended.
    pub fn freeze(&mut self) {
        self.process.freeze();
    }

    /// Resumes the suspended proxy.
    ///
    /// # Panics
    /// When it has ended.
    pub fn thaw(&mut self) {
        self.process.signal(Signal::CONT);
    }

    /// Kills the proxy with SIGKILL and checks its log.
    ///
    /// # Panics
    /// When it has logged unexpected warnings or errors.
    pub fn kill(&mut self) {
        self.process.kill();
        self.wait_exit(DEADLINE);
    }

    /// Waits for the end of the proxy and returns its exit status. Only checks the log.
    ///
    /// # Panics
    /// When it does not exit in time, or has logged unexpected warnings or errors.
    pub fn wait_exit(&mut self, deadline: Duration) -> ExitStatus {
        self.is_finished = true;
        let status = self.process.wait_exit(deadline);
        self.log.finish();
        self.log.check(&self.expected);
        status
    }

    /// Stops the proxy with SIGTERM and checks its exit status and its log.
    ///
    /// # Panics
    /// When it does not exit with status 0 in time, or has logged unexpected warnings or errors.
    pub fn terminate(&mut self) {
        self.request_stop();
        let status = self.wait_exit(DEADLINE);
        assert!(status.success(), "the proxy ended with {status}");
    }

    fn wait_address(&mut self, message: &str, field: &str) -> SocketAddr {
        let what = format!("the proxy logs `{message}`");
        wait_until(&what, DEADLINE, || {
            if let Some(status) = self.process.exit_status() {
                self.log.finish();
                panic!("the proxy exited before it was listening: {status}");
            }
            let address = self.log.field_of(message, field).ok_or("no such line")?;
            address.parse().map_err(|_| "a line without an address")
        })
    }
}

impl Drop for KeywayProxy {
    #[expect(clippy::print_stderr, reason = "the log belongs to the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.process.kill();
            self.log.finish();
            eprintln!("log of the proxy:\n{}", self.log.text());
        } else if !self.is_finished {
            self.terminate();
        }
    }
}

/// Returns the path of the program.
///
/// # Panics
/// When it is not set and cannot be found.
#[must_use]
pub fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("KEYWAY_BIN") {
        return program.into();
    }
    crate::programs::profile_folder().join("keyway")
}

/// Returns a command that runs the program in this directory, which also gets its default `state_dir`.
///
/// # Panics
/// As [`program`].
#[must_use]
pub fn command(dir: &Path) -> Command {
    let mut command = Command::new(program());
    keep_state_in(command.current_dir(dir), dir);
    command
}

/// Sets the parent of the default `state_dir`.
pub fn keep_state_in(command: &mut Command, dir: &Path) {
    command.env("XDG_STATE_HOME", dir).env_remove("STATE_DIRECTORY");
    // The proxy would report them as unknown settings.
    command
        .env_remove("KEYWAY_REDIS_SERVER")
        .env_remove("KEYWAY_REDIS8_SERVER")
        .env_remove("KEYWAY_VALKEY_SERVER")
        .env_remove("KEYWAY_SEED")
        .env_remove("KEYWAY_SEEDS");
}

/// Returns a command that runs a program with a hard limit of open files.
fn limited(program: &Path, files: u32) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")]).arg(program);
    command
}

fn write(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap_or_else(|error| panic!("write {name}: {error}"));
    path
}

/// The value of `admin_auth` in the text of a settings file.
fn admin_password(settings: &str) -> Option<&str> {
    settings.split_once("admin_auth = ")?.1.split(['"', '\'']).nth(1)
}
