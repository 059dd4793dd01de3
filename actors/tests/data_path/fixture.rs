//! One worker with its real actors and sockets. The test controls the clients' and the backends'
//! ends of the sockets. Everything runs on the thread of the test in a new actix system.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, System};
use actors::listener::ListenerActor;
use actors::queries::Workers;
use actors::supervisor::SupervisorActor;
use actors::worker::{Settings, Shared};
use command::CommandTable;
use config::Config;
use net::Credentials;
use routing::{BackendAddr, SlotAssignment, SlotId, SlotTable};
use slog::{Discard, Logger, o};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Only reached if a test hangs.
const DEADLINE: Duration = Duration::from_secs(20);

/// Runs a test in a new actix system, with a deadline.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let outcome = System::new().block_on(async { tokio::time::timeout(DEADLINE, test).await });
    outcome.expect("done within the deadline");
}

/// A proxy with one worker, and its backends.
pub(crate) struct Fixture {
    addr: SocketAddr,
    backends: Vec<TcpListener>,
    pub(crate) table: SlotTable,
    pub(crate) workers: Workers,
    pub(crate) supervisor: Addr<SupervisorActor>,
}

impl Fixture {
    /// Starts a proxy whose slots are distributed over this number of backends.
    pub(crate) async fn start(backends: usize, config: Config) -> Self {
        let (listeners, addrs) = bind(backends).await;
        Self::with_table(listeners, &SlotTable::spread(&addrs).unwrap(), config).await
    }

    /// Starts a proxy with a primary, backend 0, and its replica, backend 1.
    pub(crate) async fn start_with_replica(config: Config) -> Self {
        let (listeners, addrs) = bind(2).await;
        let assignment = SlotAssignment {
            primary: addrs.first().cloned(),
            group: 1,
            replica_groups: vec![addrs[1..].to_vec()],
            ..SlotAssignment::default()
        };
        let mut table = SlotTable::offline();
        let all = SlotId::all().map(|slot| (slot, assignment.clone()));
        table.fill(1, all).unwrap();
        Self::with_table(listeners, &table, config).await
    }

    async fn with_table(backends: Vec<TcpListener>, table: &SlotTable, config: Config) -> Self {
        let clients = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = clients.local_addr().unwrap();
        let commands = CommandTable::load().unwrap();
        // These backends answer equal reads differently, which no server does.
        let config = Config { merge_hot_reads: false, ..config };
        let shared = Arc::new(Shared::new(settings(config), commands, 1, addr));
        shared.lifecycle.go_online();
        let log = Logger::root(Discard, o!());
        let workers = Workers::new(Arc::clone(&shared));
        let supervisor = SupervisorActor::new(0, workers.clone(), table.clone(), &log).start();
        let _listener = ListenerActor::new(shared, vec![supervisor.clone()], clients, log).start();
        Self { addr, backends, table: table.clone(), workers, supervisor }
    }

    pub(crate) async fn client(&self) -> Peer {
        Peer(TcpStream::connect(self.addr).await.unwrap())
    }

    /// The same for a replica, which has the data of its primary.
    pub(crate) async fn replica(&self, index: usize) -> Peer {
        let (io, _) = self.backends[index].accept().await.unwrap();
        let mut replica = Peer(io);
        replica.expect(&request(&["INFO", "replication"])).await;
        replica.send(b"$35\r\nrole:slave\r\nmaster_link_status:up\r\n\r\n").await;
        Self::greet(replica).await
    }

    /// Accepts the next connection of the proxy to a backend and completes the handshake.
    pub(crate) async fn backend(&self, index: usize) -> Peer {
        let (io, _) = self.backends[index].accept().await.unwrap();
        Self::greet(Peer(io)).await
    }

    async fn greet(mut backend: Peer) -> Peer {
        backend.expect(b"*1\r\n$4\r\nPING\r\n").await;
        backend.send(b"+PONG\r\n").await;
        backend
    }

    /// Waits until the proxy has processed everything sent before, by a later request on a new
    /// connection.
    pub(crate) async fn settle(&self) {
        let mut client = self.client().await;
        for _ in 0..2 {
            client.send(b"PING\r\n").await;
            client.expect(b"+PONG\r\n").await;
        }
    }
}

/// Listening backends and their addresses.
async fn bind(backends: usize) -> (Vec<TcpListener>, Vec<BackendAddr>) {
    let mut listeners = Vec::new();
    let mut addrs = Vec::new();
    for _ in 0..backends {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addrs.push(listener.local_addr().unwrap().to_string().parse().unwrap());
        listeners.push(listener);
    }
    (listeners, addrs)
}

fn settings(config: Config) -> Settings {
    Settings {
        session_credentials: Credentials::default(),
        product_credentials: Credentials::default(),
        backend_credentials: Vec::new(),
        database_initial: 0,
        redis_version: "7.0.0".to_owned(),
        is_primary_only: false,
        config,
        ..Settings::default()
    }
}

/// The test's end of a connection.
pub(crate) struct Peer(TcpStream);

impl Peer {
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Reads exactly these bytes.
    pub(crate) async fn expect(&mut self, expected: &[u8]) {
        let mut bytes = vec![0; expected.len()];
        let read = self.0.read_exact(&mut bytes).await;
        let is_equal = bytes == expected;
        let (bytes, expected) = (bytes.escape_ascii(), expected.escape_ascii());
        assert!(read.is_ok(), "closed; expected `{expected}`, has `{bytes}`");
        assert!(is_equal, "`{bytes}` instead of `{expected}`");
    }

    /// Reads until the connection is closed and returns the data.
    pub(crate) async fn read_to_end(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // A reset is as good as a close.
        let _ = self.0.read_to_end(&mut bytes).await;
        bytes
    }
}

/// Encodes a request.
pub(crate) fn request(args: &[&str]) -> Vec<u8> {
    let args: Vec<_> = args.iter().map(|arg| arg.as_bytes()).collect();
    let mut request = Vec::new();
    resp::encode::request(&mut request, &args);
    request
}

/// Returns a key whose slot belongs to backend `backend` of `backends`; `number` makes it unique.
pub(crate) fn key(backend: usize, backends: usize, number: usize) -> String {
    let is_there = |key: &String| {
        routing::slot_of(key.as_bytes()).index() * backends / routing::SLOTS == backend
    };
    (0..).map(|key| format!("key:{key}")).filter(is_there).nth(number).unwrap()
}
