//! Adds the commands that scripts execute to the lines for a monitoring client. Only the servers see these
//! commands.
//!
//! A task has a connection with MONITOR to each server. Before it passes on lines of the proxy, it sends PING on
//! these connections and reads up to the replies. So the commands of a script that has ended precede later requests.
//! The task ends when the client is removed from the monitors.
//!
//! Bounds: one connection per server and monitoring client. A server that exceeds [`SERVER_TIMEOUT`] or
//! [`ROUND_BYTES_MAX`] is omitted for up to [`CONNECT_PERIOD`].

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use net::Connector;
use net::client::within;
use net::{ClientError, RedisClient};
use routing::BackendAddr;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::client::monitors::{LineReceiver, RequestLine, WAITING_LINES_MAX};
use crate::message::reply::{MonitorLine, Reply, ReplyTo};
use crate::worker::{TICK, Worker};

/// The longest time for which a server can delay lines.
const SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The time between attempts to connect to missing servers.
const CONNECT_PERIOD: Duration = Duration::from_secs(5);

/// The most bytes of lines from one server before its reply to PING.
const ROUND_BYTES_MAX: usize = 16 << 20;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The task that adds the commands of scripts to the lines for one monitoring client.
pub(crate) struct ScriptMonitor {
    worker: Rc<Worker>,
    session: ReplyTo,
    requests: mpsc::Receiver<RequestLine>,
    conns: Vec<(BackendAddr, RedisClient)>,
    connected: Instant,
}

impl ScriptMonitor {
    pub(crate) fn new(worker: &Rc<Worker>, session: ReplyTo) -> (Self, LineReceiver) {
        let (sender, requests) = mpsc::channel(WAITING_LINES_MAX + 1);
        let worker = Rc::clone(worker);
        let connected = Instant::now();
        let monitor = Self { worker, session, requests, conns: Vec::new(), connected };
        (monitor, LineReceiver::Task(sender))
    }

    /// Connects to the servers that have slots, as far as they allow it.
    pub(crate) async fn connect(&mut self) {
        let mut addrs = self.worker.servers.with_slots.borrow().clone();
        self.conns.retain(|(addr, _)| addrs.contains(addr));
        addrs.retain(|addr| self.conns.iter().all(|(known, _)| known != addr));
        let mut running = JoinSet::new();
        for addr in addrs {
            let credentials = self.worker.settings.credentials_of(&addr).clone();
            running.spawn_local(within(SERVER_TIMEOUT, async move {
                let mut conn = Connector::new(&addr)
                    .with_credentials(&credentials)
                    .connect(ROUND_BYTES_MAX)
                    .await?;
                conn.execute(&[b"MONITOR"]).await?;
                Ok((addr, conn))
            }));
        }
        self.conns.extend(running.join_all().await.into_iter().flatten());
        self.connected = Instant::now();
    }

    /// Sends lines to the session while its client is a monitor.
    pub(crate) async fn run(mut self) {
        let mut waiting = VecDeque::new();
        while !self.requests.is_closed() {
            if waiting.is_empty() {
                waiting.extend(timeout(TICK, self.requests.recv()).await.ok().flatten());
            }
            waiting.extend(std::iter::from_fn(|| self.requests.try_recv().ok()));
            // Only the lines from before the PING are due: the commands of all scripts that precede
            // them have arrived with its reply.
            let mut due = waiting.len();
            let commands = self.read_all().await;
            // ORDER: a script is reported before it is sent, so its line has arrived by now.
            waiting.extend(std::iter::from_fn(|| self.requests.try_recv().ok()));
            if !commands.is_empty() {
                let last_script = waiting.iter().rposition(|request| request.may_run_script);
                let before = last_script.map_or(0, |position| position + 1);
                self.send(waiting.drain(..before));
                due = due.saturating_sub(before);
                // BOUND: the session is on this thread, and counts the lines as its output.
                let waiting = Arc::new(AtomicUsize::new(1));
                self.session.send(Reply::Monitor(MonitorLine { line: commands, waiting }));
            }
            self.send(waiting.drain(..due));
            if self.connected.elapsed() > CONNECT_PERIOD {
                self.connect().await;
            }
        }
    }

    fn send(&self, requests: impl Iterator<Item = RequestLine>) {
        requests.for_each(|request| self.session.send(Reply::Monitor(request.line)));
    }

    /// The lines of all commands that scripts have executed since the last call.
    async fn read_all(&mut self) -> Bytes {
        let mut running = JoinSet::new();
        for (addr, mut conn) in self.conns.drain(..) {
            running.spawn_local(within(SERVER_TIMEOUT, async move {
                let lines = read_commands(&mut conn).await?;
                Ok((addr, conn, lines))
            }));
        }
        let mut all = Vec::new();
        for (addr, conn, lines) in running.join_all().await.into_iter().flatten() {
            self.conns.push((addr, conn));
            all.extend(lines);
        }
        Bytes::from(all)
    }
}

/// Returns the lines of scripts, such as `+1339518083.107412 [0 lua] "get" "k"`, up to the reply to a PING.
async fn read_commands(conn: &mut RedisClient) -> Result<Vec<u8>, ClientError> {
    conn.send(PING).await?;
    let mut lines = Vec::new();
    while lines.len() <= ROUND_BYTES_MAX {
        let line = conn.read_encoded().await?;
        // A line of MONITOR begins with `+` and a time. Anything else is the reply to PING.
        if !line.get(1).is_some_and(u8::is_ascii_digit) {
            return Ok(lines);
        }
        if line.split(|byte| *byte == b' ').nth(2) == Some(b"lua]") {
            lines.extend_from_slice(&line);
        }
    }
    Err(ClientError::ReplyTooLarge(ROUND_BYTES_MAX))
}
