//! A real Redis Sentinel on a free port, with its own directory.
//!
//! It is `redis-server` in Sentinel mode, and detects a primary that is down within a second.
//! Dropping the fixture kills it and removes its directory.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use crate::certificates::PemFiles;
use crate::ports::free_port;
use crate::process::Process;
use crate::raw_client::RawClient;
use crate::redis_server::{RedisServer, program};
use crate::wait::{DEADLINE, wait_until};

/// Time after which a Sentinel considers an unresponsive primary down.
const DOWN_AFTER_MS: u32 = 500;

/// Time after which a failed failover is retried.
const FAILOVER_TIMEOUT_MS: u32 = 3000;

/// A running, killed or frozen Sentinel.
#[derive(Debug)]
pub struct Sentinel {
    port: u16,
    process: Process,
    tls: Option<PemFiles>,
    _dir: TempDir,
}

impl Sentinel {
    /// Starts a Sentinel that monitors primaries with these names, and waits until it responds. It has TLS if they have.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start(primaries: &[(&str, &RedisServer)], quorum: usize) -> Self {
        let dir = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let port = free_port();
        let mut config = format!("port {port}\nbind 127.0.0.1\ndir {}\n", dir.path().display());
        let tls = primaries.first().and_then(|(_, primary)| primary.identity().cloned());
        if let Some(identity) = &tls {
            let _ = writeln!(config, "port 0\ntls-port {port}");
            for (name, value) in identity.redis_options() {
                let _ = writeln!(config, "{name} {value}");
            }
        }
        for (name, primary) in primaries {
            let address = format!("127.0.0.1 {}", primary.addr().port());
            let _ = write!(
                config,
                "sentinel monitor {name} {address} {quorum}\n\
                 sentinel down-after-milliseconds {name} {DOWN_AFTER_MS}\n\
                 sentinel failover-timeout {name} {FAILOVER_TIMEOUT_MS}\n"
            );
        }
        let path = dir.path().join("sentinel.conf");
        fs::write(&path, config).unwrap_or_else(|error| panic!("write a configuration: {error}"));
        let log = File::create(dir.path().join("sentinel.log"))
            .unwrap_or_else(|error| panic!("make a log: {error}"));
        let mut command = Command::new(program());
        command.arg(&path).arg("--sentinel").stdout(log);
        let process = Process::spawn("sentinel", &mut command)
            .unwrap_or_else(|error| panic!("start a sentinel: {error}"));
        let sentinel = Self { port, process, tls, _dir: dir };
        wait_until("the Sentinel responds", DEADLINE, || {
            sentinel.try_client()?.try_command(&["PING"])
        });
        sentinel
    }

    /// Returns the address of the Sentinel.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Connects to the Sentinel.
    ///
    /// # Panics
    /// When it does not answer.
    #[must_use]
    pub fn client(&self) -> RawClient {
        self.try_client().unwrap_or_else(|error| panic!("connect to a Sentinel: {error}"))
    }

    fn try_client(&self) -> std::io::Result<RawClient> {
        Ok(self.tls.iter().fold(RawClient::try_connect(self.addr())?, RawClient::with_tls))
    }

    /// Waits until the Sentinel has found this number of replicas of a primary and of other
    /// Sentinels.
    ///
    /// # Panics
    /// When it does not at the deadline.
    pub fn wait_knows(&self, name: &str, replicas: usize, others: usize) {
        let wanted = (Some(replicas.to_string()), Some(others.to_string()));
        wait_until("the Sentinel has found the others", DEADLINE, || {
            let reply = self.client().text(&["SENTINEL", "MASTER", name]);
            // Names and values are on every second line, each after its length.
            let lines: Vec<&str> = reply.lines().skip(2).step_by(2).collect();
            let field = |wanted: &str| {
                let at = lines.iter().position(|line| *line == wanted)?;
                lines.get(at + 1).map(|line| (*line).to_owned())
            };
            let seen = (field("num-slaves"), field("num-other-sentinels"));
            if seen == wanted { Ok(()) } else { Err(seen) }
        });
    }

    /// Kills the Sentinel with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Suspends the Sentinel.
    ///
    /// # Panics
    /// When it is dead.
    pub fn freeze(&mut self) {
        self.process.freeze();
    }
}
