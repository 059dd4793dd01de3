//! A real etcd on free ports, with its own directory. It keeps its data after a restart.
//!
//! ```text
//!  start() --> running --kill()--> dead --restart()--> running, same ports, same data
//!              running --freeze()--> frozen --thaw()--> running
//! ```
//! Tests access it with its JSON gateway instead of the library that the proxy uses. Keys and
//! values are in base64 there.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::AdminClient;
use crate::certificates::PemFiles;
use crate::network::Host;
use crate::ports::free_port;
use crate::process::Process;
use crate::wait::{DEADLINE, wait_until};

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A key and its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdNode {
    /// The value, which is always text in these tests.
    pub data: String,
    /// The lease that it is attached to, if any.
    pub lease: Option<String>,
    /// The revision that created it.
    pub created: String,
}

/// A running, killed or frozen server.
#[derive(Debug)]
pub struct Etcd {
    host: Host,
    ports: [u16; 2],
    /// The addresses on which all members talk to each other.
    peers: Vec<SocketAddr>,
    dir: TempDir,
    process: Process,
    /// The password of the user `root`, if it exists.
    password: Option<String>,
    tls: Option<(u16, PemFiles)>,
}

impl Etcd {
    /// Starts a server and waits until it responds.
    ///
    /// # Panics
    /// When etcd is missing or does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// The same, optionally with a further port with TLS, which requires certificates of clients.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn start_with(tls: Option<&(u16, PemFiles)>) -> Self {
        let peer = free_port();
        let mut server = Self::member(Host::default(), peer, &[Host::default().addr(peer)], tls);
        server.wait_ready();
        server
    }

    /// Starts three members of one cluster.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn cluster() -> [Self; 3] {
        Self::cluster_on([Host::default(); 3])
    }

    /// The same on these hosts.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn cluster_on(hosts: [Host; 3]) -> [Self; 3] {
        let places = hosts.map(|host| (host, free_port()));
        let peers = places.map(|(host, port)| host.addr(port));
        let mut members = places.map(|(host, port)| Self::member(host, port, &peers, None));
        members.iter_mut().for_each(Self::wait_ready);
        members
    }

    fn member(host: Host, peer: u16, peers: &[SocketAddr], tls: Option<&(u16, PemFiles)>) -> Self {
        let ports = [free_port(), peer];
        let dir = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let process = launch(host, dir.path(), ports, peers, tls);
        Self { host, ports, peers: peers.to_vec(), process, dir, password: None, tls: tls.cloned() }
    }

    /// Returns the address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        let [port, _] = self.ports;
        self.host.addr(port)
    }

    /// Returns a key, or `None` if it does not exist.
    ///
    /// # Panics
    /// When it cannot be read.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<EtcdNode> {
        let answer = self.call("/v3/kv/range", &json!({"key": base64(key)}));
        let found = answer.get("kvs")?.get(0)?;
        let field = |name: &str| found.get(name).and_then(Value::as_str).map(str::to_owned);
        Some(EtcdNode {
            data: unbase64(&field("value").unwrap_or_default()),
            lease: field("lease"),
            created: field("create_revision").unwrap_or_default(),
        })
    }

    /// Writes a key without a lease.
    ///
    /// # Panics
    /// When that fails.
    pub fn put(&self, key: &str, data: &str) {
        self.call("/v3/kv/put", &json!({"key": base64(key), "value": base64(data)}));
    }

    /// Deletes a key if it exists.
    ///
    /// # Panics
    /// When that fails.
    pub fn delete(&self, key: &str) {
        self.call("/v3/kv/deleterange", &json!({"key": base64(key)}));
    }

    /// Waits until a key exists and satisfies a condition, and returns it.
    ///
    /// # Panics
    /// When it is not at the deadline.
    pub fn wait_node(
        &self,
        key: &str,
        deadline: Duration,
        is_wanted: impl Fn(&EtcdNode) -> bool,
    ) -> EtcdNode {
        wait_until(&format!("{key} satisfies the condition"), deadline, || {
            let node = self.get(key);
            if node.as_ref().is_some_and(&is_wanted) { node.ok_or(None) } else { Err(node) }
        })
    }

    /// Enables authentication with the user `root` and this password.
    ///
    /// # Panics
    /// When that fails.
    pub fn require_password(&mut self, password: &str) {
        self.call("/v3/auth/user/add", &json!({"name": "root", "password": password}));
        self.call("/v3/auth/user/grant", &json!({"user": "root", "role": "root"}));
        self.call("/v3/auth/enable", &json!({}));
        self.password = Some(password.to_owned());
    }

    /// Raises or ends the alarm of a full database.
    pub fn set_full(&self, is_full: bool) {
        let action = if is_full { "ACTIVATE" } else { "DEACTIVATE" };
        self.call(
            "/v3/maintenance/alarm",
            &json!({"action": action, "memberID": "1", "alarm": "NOSPACE"}),
        );
    }

    /// Sends SIGTERM, and waits for the end of the server.
    pub fn terminate(&mut self) {
        crate::log::note_fault();
        self.process.signal(Signal::TERM);
        self.process.wait_exit(DEADLINE);
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the killed server with the same ports and data, and waits until it responds.
    ///
    /// # Panics
    /// When it does not start.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process =
            launch(self.host, self.dir.path(), self.ports, &self.peers, self.tls.as_ref());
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
        wait_until("etcd answers", DEADLINE, || {
            assert!(self.process.exit_status().is_none(), "etcd ended:\n{}", self.log());
            TcpStream::connect_timeout(&self.addr(), CONNECT_TIMEOUT)
                .map_err(|error| error.to_string())?;
            let health = AdminClient::anonymous(self.addr()).get("/health").text();
            if health.contains("true") { Ok(()) } else { Err(health) }
        });
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("server.log")).unwrap_or_default()
    }

    fn call(&self, path: &str, body: &Value) -> Value {
        let token = self.password.as_ref().map(|password| {
            let user = json!({"name": "root", "password": password});
            let answer = post(self.addr(), "/v3/auth/authenticate", &[], &user);
            answer.get("token").and_then(Value::as_str).unwrap_or_default().to_owned()
        });
        let header = token.map(|token| format!("Authorization: {token}"));
        let headers: Vec<&str> = header.iter().map(String::as_str).collect();
        post(self.addr(), path, &headers, body)
    }
}

fn post(addr: SocketAddr, path: &str, headers: &[&str], body: &Value) -> Value {
    let body = body.to_string();
    let mut client = AdminClient::anonymous(addr);
    let reply = client.request("POST", path, headers, body.as_bytes());
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

/// Starts the server process in a directory.
fn launch(
    host: Host,
    dir: &Path,
    [client, peer]: [u16; 2],
    peers: &[SocketAddr],
    tls: Option<&(u16, PemFiles)>,
) -> Process {
    let log = File::create(dir.join("server.log"));
    let log = log.unwrap_or_else(|error| panic!("make a log: {error}"));
    let log_too = log.try_clone().unwrap_or_else(|error| panic!("share a log: {error}"));
    let name = peer.to_string();
    let members = Vec::from_iter(peers.iter().map(|addr| format!("{}=http://{addr}", addr.port())));
    let [mut client, peer] = [client, peer].map(|port| format!("http://{}", host.addr(port)));
    let mut command = host.command("etcd");
    // Machines have the defaults, as on the production page.
    if host == Host::default() {
        // The minimum duration of a lease is 1.5 times the election timeout.
        command.args(["--heartbeat-interval", "50", "--election-timeout", "500"]);
    }
    if let Some((port, PemFiles { ca, cert, key })) = tls {
        client = format!("{client},https://127.0.0.1:{port}");
        command.args(["--client-cert-auth", "--trusted-ca-file", ca]);
        command.args(["--cert-file", cert, "--key-file", key]);
    }
    command
        .arg("--data-dir")
        .arg(dir.join("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--name", &name, "--initial-cluster", &members.join(",")])
        .stdout(log)
        .stderr(log_too);
    Process::spawn("etcd", &mut command).unwrap_or_else(|error| {
        panic!("start etcd: {error}; get it with: sudo apt-get install etcd-server")
    })
}

const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

fn base64(text: &str) -> String {
    let mut out = String::new();
    for chunk in text.as_bytes().chunks(3) {
        let bytes = chunk.iter().chain(&[0, 0]).take(3);
        let word = bytes.fold(0_usize, |word, byte| (word << 8) | usize::from(*byte));
        for place in 0..4 {
            let symbol =
                BASE64.get((word >> (18 - 6 * place)) & 63).filter(|_| place <= chunk.len());
            out.push(symbol.map_or('=', |symbol| char::from(*symbol)));
        }
    }
    out
}

fn unbase64(text: &str) -> String {
    let mut out = Vec::new();
    let (mut word, mut bits) = (0_usize, 0);
    for symbol in text.bytes() {
        let Some(value) = BASE64.iter().position(|known| *known == symbol) else { break };
        word = ((word << 6) | value) & 0xffff;
        bits += 6;
        if bits >= 8 {
            bits -= 8;
            out.extend(u8::try_from((word >> bits) & 0xff));
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests;
