//! Clients that read and write the same keys through several proxies, and record their history.
//!
//! Each client is a thread with a connection to one proxy. It sends pipelines of one to eight
//! requests with a single key, several keys in several slots, or a script with two keys. It uses
//! two databases, and keys with a hash tag, some of them with binary names or a time to live. After
//! an error, a client pauses. When its connection is closed, it connects again to the current
//! address of its proxy.
//!
//! [`requests`]: creates the requests and parses the replies.
//!
//! Bounds: one thread per client. The whole history is stored in memory, and checking it takes longer than
//! recording it, so clients send less after [`REQUESTS_FAST`].

pub mod requests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use crate::history::{Event, History, Outcome};
use crate::random::Random;
use crate::raw_client::{RawClient, encode};
use crate::value::Value;
use crate::wait::{DEADLINE, Deadline, poll, wait_until};
use requests::{Keys, Request, outcomes};

/// The databases that clients use.
pub const DATABASES: u16 = 2;

/// Requests in a pipeline.
const PIPELINE_MAX: u64 = 8;

/// Pause of a client after an error.
const REFUSED_PAUSE: Duration = Duration::from_millis(2);

/// The number of requests without pauses. On a busy machine, faults take longer, but need no more requests.
const REQUESTS_FAST: u64 = 40_000;

/// Pause of a client between later requests.
const LATER_PAUSE: Duration = Duration::from_millis(20);

/// The address of a proxy, which changes when the proxy restarts.
#[derive(Debug)]
pub struct ProxyEndpoint(Mutex<SocketAddr>);

impl ProxyEndpoint {
    /// Creates an address.
    #[must_use]
    pub fn new(addr: SocketAddr) -> Self {
        Self(Mutex::new(addr))
    }

    /// Returns the current address.
    pub fn addr(&self) -> SocketAddr {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the address.
    pub fn change(&self, addr: SocketAddr) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = addr;
    }
}

/// State shared by all clients.
#[derive(Debug)]
pub struct Workload {
    /// The proxies, over which the clients are distributed.
    pub endpoints: Vec<ProxyEndpoint>,
    keys: Keys,
    databases: u16,
    requests_fast: u64,
    seed: u64,
    clock: Deadline,
    connections: AtomicU32,
    requests: AtomicU64,
    has_ended: Mutex<bool>,
    ended: Condvar,
    /// Read while a client has requests in flight.
    busy: RwLock<()>,
}

/// The history and the errors of a client.
#[derive(Debug, Default)]
pub struct Report {
    /// The requests and replies.
    pub history: History,
    /// The number of errors by text.
    pub errors: BTreeMap<String, u64>,
    /// Each request with an error or without a reply.
    pub failures: Vec<FailedRequest>,
}

/// A request with an error or without a reply.
#[derive(Debug)]
pub struct FailedRequest {
    /// The index of its proxy.
    pub endpoint: usize,
    /// The slots of its keys.
    pub slots: Vec<usize>,
    /// When it was sent, and when it failed.
    pub times: [SystemTime; 2],
    /// The error.
    pub text: String,
}

impl Report {
    /// Adds the data of another client.
    pub fn merge(&mut self, other: Self) {
        self.history.merge(other.history);
        self.failures.extend(other.failures);
        for (text, count) in other.errors {
            *self.errors.entry(text).or_default() += count;
        }
    }
}

impl Workload {
    /// Creates a workload for these proxies, with keys that have these hash tags.
    #[must_use]
    pub fn new(endpoints: Vec<ProxyEndpoint>, tags: &[&str], seed: u64) -> Self {
        Self {
            endpoints,
            keys: Keys::new(tags),
            databases: DATABASES,
            requests_fast: REQUESTS_FAST,
            seed,
            clock: Deadline::after(Duration::from_secs(3600)),
            connections: AtomicU32::new(0),
            requests: AtomicU64::new(0),
            has_ended: Mutex::new(false),
            ended: Condvar::new(),
            busy: RwLock::new(()),
        }
    }

    /// The same with only one database.
    #[must_use]
    pub fn in_one_database(mut self) -> Self {
        self.databases = 1;
        self
    }

    /// The same with pauses from the start, for a test that has other clients, too.
    #[must_use]
    pub fn paced(mut self) -> Self {
        self.requests_fast = 0;
        self
    }

    /// The same with or without scripts.
    #[must_use]
    pub fn with_scripts(mut self, has_scripts: bool) -> Self {
        self.keys.has_scripts = has_scripts;
        self
    }

    /// Returns the number of completed requests, including errors.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Waits until this number of further requests has completed.
    ///
    /// # Panics
    /// When they have not for a long time.
    pub fn wait_requests(&self, more: u64) {
        let wanted = self.requests() + more;
        wait_until("requests end", DEADLINE, || match self.requests() {
            seen if seen >= wanted => Ok(()),
            seen => Err(seen),
        });
    }

    /// Waits until this number of further requests has completed, or the time is over. For moments in
    /// which all clients may have to wait.
    pub fn wait_requests_or(&self, more: u64, limit: Duration) {
        let wanted = self.requests() + more;
        let _ = poll(limit, || if self.requests() >= wanted { Ok(()) } else { Err(()) });
    }

    /// Runs a function while no request is in flight, for example to kill a server whose replicas have all writes.
    pub fn while_idle<T>(&self, happening: impl FnOnce() -> T) -> T {
        let _idle = self.busy.write().unwrap_or_else(PoisonError::into_inner);
        happening()
    }

    /// Runs the clients while a function runs. Returns their history and the result of the
    /// function.
    ///
    /// # Panics
    /// When a client or the function panics.
    pub fn run_while<T>(&self, clients: usize, happening: impl FnOnce() -> T) -> (Report, T) {
        std::thread::scope(|scope| {
            let clients: Vec<_> =
                (0..clients).map(|index| scope.spawn(move || self.run_client(index))).collect();
            // The clients must stop in any case, otherwise this scope never ends.
            let happened = catch_unwind(AssertUnwindSafe(happening));
            self.end();
            let mut report = Report::default();
            for client in clients {
                report.merge(client.join().expect("clients run until they are stopped"));
            }
            match happened {
                Ok(outcome) => (report, outcome),
                Err(panic) => resume_unwind(panic),
            }
        })
    }

    /// Stops the clients.
    pub fn end(&self) {
        *self.has_ended.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.ended.notify_all();
    }

    /// Runs a client until it is stopped.
    ///
    /// # Panics
    /// When its proxy does not restart.
    #[must_use]
    fn run_client(&self, index: usize) -> Report {
        let mut random = Random::new(self.seed ^ ((index as u64 + 1) << 32));
        let mut report = Report::default();
        let mut connection = None;
        while !self.has_ended() {
            let open = connection.take().or_else(|| self.connect(index));
            let Some(open) = open else {
                break;
            };
            connection = self.send_pipeline(open, &mut random, &mut report);
        }
        report
    }

    /// Reads all keys through each proxy. Call this after the clients have stopped and all servers
    /// have recovered.
    ///
    /// # Panics
    /// When a key cannot be read.
    #[must_use]
    pub fn read_all(&self) -> History {
        let mut report = Report::default();
        for index in 0..self.endpoints.len() * usize::from(self.databases) {
            let Some(mut connection) = self.connect(index) else {
                panic!("there are no proxies");
            };
            let requests = self.keys.reads(connection.database);
            connection = self
                .exchange(connection, &requests, &mut report)
                .unwrap_or_else(|| panic!("the connection was lost"));
            drop(connection);
        }
        assert!(report.errors.is_empty(), "{:?}", report.errors);
        report.history
    }

    /// Connects to the proxy of a client. `None` if it is not running.
    fn connect(&self, index: usize) -> Option<Connection> {
        let endpoint = self.endpoints.iter().cycle().nth(index)?;
        let database = u16::try_from(index / self.endpoints.len()).ok()? % self.databases;
        let what = format!("client {index} connects");
        let client = wait_until(&what, 3 * DEADLINE, || {
            let try_connect = || {
                let mut client = RawClient::try_connect(endpoint.addr())?.with_deadline(DEADLINE);
                match client.try_command(&["SELECT", &database.to_string()])? {
                    reply if reply == b"+OK\r\n" => Ok(client),
                    reply => Err(std::io::Error::other(reply.escape_ascii().to_string())),
                }
            };
            try_connect().map_err(|error| error.to_string())
        });
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        Some(Connection {
            client,
            endpoint: index % self.endpoints.len(),
            database,
            number,
            sequence: 0,
        })
    }

    fn send_pipeline(
        &self,
        connection: Connection,
        random: &mut Random,
        report: &mut Report,
    ) -> Option<Connection> {
        let count = 1 + random.below(PIPELINE_MAX);
        let requests: Vec<_> =
            (0..count).map(|_| self.keys.request(connection.database, random)).collect();
        let errors = report.errors.len();
        let before: u64 = report.errors.values().sum();
        let busy = self.busy.read().unwrap_or_else(PoisonError::into_inner);
        let connection = self.exchange(connection, &requests, report);
        drop(busy);
        if report.errors.len() > errors || report.errors.values().sum::<u64>() > before {
            self.pause(REFUSED_PAUSE);
        }
        if self.requests() > self.requests_fast {
            self.pause(LATER_PAUSE);
        }
        connection
    }

    /// Sends requests and records the replies. `None` if the connection was closed.
    fn exchange(
        &self,
        mut connection: Connection,
        requests: &[Request],
        report: &mut Report,
    ) -> Option<Connection> {
        let bytes: Vec<u8> =
            requests.iter().flat_map(|request| encode(&request.arguments)).collect();
        let sent_ns = self.now_ns();
        let sent = SystemTime::now();
        let mut lost = connection.client.try_send(bytes).err();
        for request in requests {
            let reply = match &lost {
                None => connection.client.try_read_reply().map_err(|error| lost = Some(error)).ok(),
                Some(_) => None,
            };
            let reply = reply.map(|bytes| Value::read(&bytes));
            if let Some(Value::Error(text)) = &reply {
                *report.errors.entry(text.clone()).or_default() += 1;
            }
            let error = match &reply {
                Some(Value::Error(text)) => Some(text.clone()),
                _ => lost.as_ref().map(ToString::to_string),
            };
            if let Some(text) = error {
                // The failure of any request of a pipeline can close its connection.
                let causes = if lost.is_some() { requests } else { std::slice::from_ref(request) };
                let parts = causes.iter().flat_map(|cause| &cause.parts);
                report.failures.push(FailedRequest {
                    endpoint: connection.endpoint,
                    slots: parts.map(|(key, _)| routing::slot_of(&key.name).index()).collect(),
                    times: [sent, SystemTime::now()],
                    text,
                });
            }
            let sequence = connection.sequence;
            connection.sequence += 1;
            let ended_ns = self.now_ns();
            for ((key, operation), outcome) in request.parts.iter().zip(outcomes(request, reply)) {
                let operation = operation.clone();
                let client = connection.number;
                let event = Event { client, sequence, sent_ns, ended_ns, operation, outcome };
                report.history.record(key, event);
            }
            self.requests.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(error) = lost {
            *report.errors.entry(format!("connection lost: {:?}", error.kind())).or_default() += 1;
            return None;
        }
        Some(connection)
    }

    fn has_ended(&self) -> bool {
        *self.has_ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pauses, unless the clients are stopped.
    fn pause(&self, duration: Duration) {
        let has_ended = self.has_ended.lock().unwrap_or_else(PoisonError::into_inner);
        let _guard = self.ended.wait_timeout_while(has_ended, duration, |ended| !*ended);
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// A client's connection.
struct Connection {
    client: RawClient,
    endpoint: usize,
    database: u16,
    number: u32,
    sequence: u64,
}

/// Whether an error states that the request was not executed.
#[must_use]
pub fn is_not_executed(text: &str) -> bool {
    text.contains("not executed")
        || text.contains("was not sent")
        || text.starts_with("TRYAGAIN")
        || text.starts_with("LOADING")
}

/// Returns the outcome of a request for one key with this error.
#[must_use]
pub fn outcome_of_error(text: &str) -> Outcome {
    if is_not_executed(text) { Outcome::NotExecuted } else { Outcome::Unknown }
}

#[cfg(test)]
mod tests;
