//! A real ZooKeeper on free ports, with its own directory. It keeps its data after a restart.
//!
//! ```text
//!  start() --> running --kill()--> dead --restart()--> running, same ports, same data
//!              running --freeze()--> frozen --thaw()--> running
//! ```
//! * [`ZooKeeper`]: a single server, or a member of an ensemble.
//! * [`ensemble`]: three servers that elect a leader.
//! * [`client`]: a client for tests.
//!
//! The tick time is 200 ms, so sessions can have timeouts from half a second, and expire at most
//! two ticks late. To use other libraries than those of Debian, set `ZOOKEEPER_CLASS_PATH`.

pub mod client;
pub mod ensemble;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

pub use client::{Lifetime, NodeAcl, ZooKeeperClient};
pub use ensemble::Ensemble;

use crate::ports::free_port;
use crate::process::Process;
use crate::wait::{DEADLINE, wait_until};

/// The class path for several distributions. The first entry selects the logging library. Debian's archive names
/// the other libraries itself, except for those that only TLS needs.
const CLASS_PATH: &str = "/usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar:\
    /usr/share/java/netty-codec.jar:/usr/share/java/netty-transport-native-unix-common.jar:\
    /usr/share/zookeeper/lib/*";

/// Tests need little memory, no optimized code, few threads, and no durable data. This halves the CPU time of a start.
const JAVA_OPTIONS: [&str; 13] = [
    "-Xmx128m",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-XX:TieredStopAtLevel=1",
    "-XX:Tier3InvocationThreshold=2000",
    "-XX:Tier3MinInvocationThreshold=1000",
    "-XX:Tier3CompileThreshold=20000",
    "-Dzookeeper.forceSync=no",
    "-Dzookeeper.jmx.log4j.disable=true",
    "-Dzookeeper.nio.numWorkerThreads=0",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

/// Timeout for four-letter commands.
const WORD_PATIENCE: Duration = Duration::from_secs(1);

/// The common configuration of all servers.
const COMMON_CONFIG: &str = "\
tickTime=200
minSessionTimeout=400
maxSessionTimeout=120000
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=*
";

/// A running, killed or frozen server.
#[derive(Debug)]
pub struct ZooKeeper {
    port: u16,
    dir: TempDir,
    process: Process,
}

impl ZooKeeper {
    /// Starts a standalone server and waits until it responds.
    ///
    /// # Panics
    /// When Java or the libraries are missing, or the server does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with("")
    }

    /// The same with additional lines in its configuration, which override earlier ones.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn start_with(config: &str) -> Self {
        let port = free_port();
        let dir = folder();
        write_config(dir.path(), port, config);
        let mut server = Self { port, process: launch(dir.path()), dir };
        server.wait_ready();
        server
    }

    /// Returns the address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Opens a session with this server.
    ///
    /// # Panics
    /// When the server does not answer.
    #[must_use]
    pub fn client(&self) -> ZooKeeperClient {
        ZooKeeperClient::connect(&self.addr().to_string())
    }

    /// Returns the response to a four-letter command, such as `srvr`.
    ///
    /// # Errors
    /// When the server is not running, frozen or in an election.
    pub fn ask(&self, word: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.addr(), WORD_PATIENCE)?;
        stream.set_read_timeout(Some(WORD_PATIENCE))?;
        stream.write_all(word.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    /// Returns the mode of the server: `standalone`, `leader` or `follower`. `None` if it does not
    /// serve clients.
    #[must_use]
    pub fn mode(&self) -> Option<String> {
        let answer = self.ask("srvr").ok()?;
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the killed server with the same ports and data, and waits until it responds. Its
    /// sessions continue if they have not expired.
    ///
    /// # Panics
    /// When it does not start.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = launch(self.dir.path());
        self.wait_ready();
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

    fn wait_ready(&mut self) {
        wait_until("ZooKeeper answers", DEADLINE, || {
            assert!(self.process.exit_status().is_none(), "ZooKeeper ended:\n{}", self.log());
            self.mode().ok_or("it serves no clients")
        });
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("server.log")).unwrap_or_default()
    }
}

fn folder() -> TempDir {
    TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"))
}

/// Writes the configuration of a server to its directory.
fn write_config(dir: &Path, port: u16, more: &str) {
    let text = format!(
        "{COMMON_CONFIG}dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n{more}",
        dir.display()
    );
    write(dir, "zoo.cfg", &text);
}

fn write(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).unwrap_or_else(|error| panic!("write {name}: {error}"));
}

/// Starts the server process in a directory.
fn launch(dir: &Path) -> Process {
    let class_path = std::env::var("ZOOKEEPER_CLASS_PATH");
    let log = File::create(dir.join("server.log"));
    let log = log.unwrap_or_else(|error| panic!("make a log: {error}"));
    let log_too = log.try_clone().unwrap_or_else(|error| panic!("share a log: {error}"));
    let mut command = Command::new("java");
    command
        .args(JAVA_OPTIONS)
        .args(["-cp", class_path.as_deref().unwrap_or(CLASS_PATH)])
        .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
        .arg(dir.join("zoo.cfg"))
        .stdout(log)
        .stderr(log_too);
    Process::spawn("zookeeper", &mut command).unwrap_or_else(|error| {
        panic!(
            "start java: {error}; get it with: sudo apt-get install zookeeper default-jre-headless"
        )
    })
}

#[cfg(test)]
mod tests;
