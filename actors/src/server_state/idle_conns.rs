//! The idle connections of a worker that were opened for single clients (`servers/dedicated.rs`).
//!
//! Bounds: [`IDLE_MAX`] connections per server and mode, for [`IDLE_TIMEOUT`].

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use net::RedisClient;
use routing::BackendAddr;
use tokio::time::Instant;

use crate::message::conn_mode::ConnMode;
use crate::stats::log_limit::LogLimit;

/// The most idle connections per server and mode. All consumers of a queue may be between two pops at the
/// same time, and should not need new connections afterwards. The most recent one is used first, so those
/// that are not needed time out.
const IDLE_MAX: usize = 256;

/// How long an idle connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A server, and the database and the protocol version of the connection.
pub(crate) type ConnKey = (BackendAddr, ConnMode);

/// Idle connections by their key. The map is sorted, so that they are closed in the same order in
/// each run of a simulation.
type ConnsByKey = BTreeMap<ConnKey, Vec<(Instant, OpenConn)>>;

/// The idle connections of a worker.
#[derive(Debug, Default)]
pub(crate) struct IdleConns {
    conns: RefCell<ConnsByKey>,
    /// The failures to open a connection. BOUND: the servers that have ever had slots.
    failures: RefCell<HashMap<BackendAddr, LogLimit>>,
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct OpenConn {
    pub(crate) client: RedisClient,
    /// When the proxy began to open the connection.
    pub(crate) opened: Instant,
    /// The server refuses RESP3, so its replies must be converted.
    pub(crate) is_converting: bool,
    /// The id of the connection on the server, for CLIENT UNBLOCK, after the first query. The inner value is
    /// `None` if the server does not accept this command.
    pub(crate) id: Option<Option<i64>>,
    /// The run id of the server, if it has a host name. It is read together with `id`.
    pub(crate) run_id: Option<Box<str>>,
    /// The rules of the proxy's own user, and when they were read on this connection.
    pub(crate) own_rules: Option<(Instant, Vec<Vec<u8>>)>,
}

impl IdleConns {
    /// Closes the connections that have been idle for too long, and those to servers without slots.
    /// The machine of such a server may be replaced unnoticed, and its old connections would be
    /// dead when it gets slots again.
    pub(crate) fn close_idle(&self, is_used: impl Fn(&BackendAddr) -> bool) {
        let now = Instant::now();
        self.conns.borrow_mut().retain(|(server, _), idle| {
            idle.retain(|(since, _)| now.duration_since(*since) < IDLE_TIMEOUT);
            !idle.is_empty() && is_used(server)
        });
    }

    /// Closes the connections to a server that has become a replica. New ones resolve its name again.
    pub(crate) fn close_all(&self, server: &BackendAddr) {
        self.conns.borrow_mut().retain(|(addr, _), _| addr != server);
    }

    /// Records a failure to open a connection. Returns the number of failures if this one is to be logged.
    pub(crate) fn record_failure(&self, server: &BackendAddr) -> Option<u64> {
        self.failures.borrow_mut().entry(server.clone()).or_default().occurred(Instant::now())
    }

    /// An open connection, if there is one.
    pub(crate) fn take(&self, key: &ConnKey) -> Option<OpenConn> {
        let mut conns = self.conns.borrow_mut();
        let idle = conns.get_mut(key)?;
        // The server may have closed a connection meanwhile.
        let mut conns = std::iter::from_fn(|| idle.pop()).map(|(_, conn)| conn);
        conns.find_map(|mut conn| conn.client.is_idle().then_some(conn))
    }

    /// Keeps a connection without any state of its last client.
    pub(crate) fn put(&self, key: ConnKey, conn: OpenConn) {
        let mut conns = self.conns.borrow_mut();
        let idle = conns.entry(key).or_default();
        if idle.len() < IDLE_MAX {
            idle.push((Instant::now(), conn));
        }
    }
}
