//! The clients of a round. Each is a thread that works until the site has recovered, and then checks what it has left.

mod applications;
pub(crate) mod contents;
pub(crate) mod ledger;
mod libraries;
mod mirror;
mod neighbours;
mod observers;
mod queues;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use integration::random::Random;
use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::workload::is_not_executed;
use integration::{DEADLINE, Deadline, PemFiles, RawClient, wait_until};

use crate::commands::Request;
use crate::findings::{ClientError, Difference, Failure, Findings, Span, Write};
use crate::operator::tags_of_groups;
use crate::plan::Round;
use crate::site::Site;

/// The name of each client, the percentage of the rounds that have it, and its work.
pub(crate) const CLIENTS: &[(&str, u64, Work)] = &[
    ("client:ledger", 100, |client| ledger::run(client, ledger::PLAIN)),
    ("client:commands", 70, |client| mirror::run(client, false)),
    ("client:large-values", 30, |client| mirror::run(client, true)),
    ("client:shared-keys", 50, applications::share_keys),
    ("client:queue", 30, |client| queues::use_queue(client, false)),
    ("client:half-closing", 15, |client| queues::use_queue(client, true)),
    ("client:deadlines", 30, applications::extend_deadline),
    ("client:functions", 30, applications::change_functions),
    ("client:pipeline", 20, |client| applications::send_pipelines(client, 1000)),
    ("client:long-pipeline", 5, |client| applications::send_pipelines(client, 100_000)),
    ("client:replica", 10, applications::follow_proxy),
    ("client:hot-key", 25, applications::read_hot_key),
    ("client:resp3", 25, |client| {
        client.protocol = 3;
        mirror::run(client, false);
    }),
    ("client:workers", 70, queues::work_everywhere),
    ("client:large-jobs", 25, queues::take_large_jobs),
    ("client:fractions", 100, |client| ledger::run(client, ledger::FRACTIONS)),
    ("client:module-writes", 50, |client| ledger::run(client, ledger::MODULE)),
    ("client:module-transactions", 100, |client| ledger::run(client, ledger::WATCHED_MODULE)),
    ("client:transactions", 25, |client| ledger::run(client, ledger::WATCHED)),
    ("client:watch", 25, |client| observers::repeat(client, observers::watch)),
    ("client:subscriber", 25, |client| observers::repeat(client, observers::subscribe)),
    ("client:tracking", 25, |client| observers::repeat(client, observers::track)),
    ("client:scan", 25, observers::scan),
    ("client:order", 30, observers::read_in_order),
    ("client:resending", 50, libraries::resend_pipelines),
    ("client:unlimited", 30, libraries::wait_without_limit),
    ("client:bulk-load", 30, neighbours::load_in_bulk),
    ("client:leaving", 30, neighbours::leave_at_once),
    ("client:memory-filler", 60, neighbours::fill_memory),
];

type Work = fn(&mut Client<'_>);

/// The errors with which a server refuses a request because of its own state.
const STATES: [&str; 8] = [
    "BUSY ",
    "LOADING ",
    "MASTERDOWN ",
    "MISCONF ",
    "NOREPLICAS ",
    "OOM ",
    "READONLY ",
    "UNBLOCKED ",
];

/// The time for which clients work before the first event.
const WARM_UP: Duration = Duration::from_millis(500);

/// The addresses of a proxy.
pub(crate) struct Entrance {
    pub(crate) plain: SocketAddr,
    pub(crate) tls: Option<(SocketAddr, PemFiles)>,
}

/// What all clients of a round share.
pub(crate) struct Shared {
    entrances: Vec<Entrance>,
    balancer: Option<SocketAddr>,
    reference: SocketAddr,
    /// The group of each slot before the round.
    owners: Vec<usize>,
    findings: Mutex<Findings>,
    ready: AtomicUsize,
    has_ended: AtomicBool,
    has_failed: AtomicBool,
}

impl Shared {
    pub(crate) fn new(site: &Site) -> Self {
        Self {
            entrances: site.entrances(),
            balancer: site.balancer_addr(),
            reference: site.reference.addr(),
            owners: site.owners(),
            findings: Mutex::default(),
            ready: AtomicUsize::new(0),
            has_ended: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }
    }
}

pub(crate) struct Client<'a> {
    round: &'a Round,
    shared: &'a Shared,
    random: Random,
    database: u8,
    protocol: u8,
    conn: Option<RawClient>,
    /// When that connection was last known to be open.
    open_at: SystemTime,
    /// The proxy of its last connection.
    proxy: usize,
    /// Otherwise each connection chooses one.
    only_proxy: Option<usize>,
    /// Whether its requests also go to the groups that do not have their keys.
    needs_all_groups: bool,
    /// Whether its connection survives a hot restart.
    is_handed_over: bool,
    /// When each prefix was first used.
    prefixes: BTreeMap<String, SystemTime>,
    /// Since its preparations have ended.
    clock: Option<Deadline>,
}

/// Runs the clients of a round while something happens.
pub(crate) fn run_while(round: &Round, shared: &Shared, happening: impl FnOnce()) -> Findings {
    std::thread::scope(|scope| {
        let start = |(index, (.., work)): (u8, &'static (&str, u64, Work))| {
            let database = if round.rows.has("databases=both") {
                index % 2
            } else {
                round.rows.has("databases=1").into()
            };
            let random = Random::new(round.seed ^ (u64::from(index + 1) << 32));
            scope.spawn(move || work(&mut Client::new(round, shared, random, database)))
        };
        let threads =
            Vec::from_iter((0..).zip(CLIENTS).filter(|(_, row)| round.rows.has(row.0)).map(start));
        let happened = catch_unwind(AssertUnwindSafe(|| {
            wait_until("the clients are prepared", 2 * DEADLINE, || {
                assert!(
                    !threads.iter().any(|thread| thread.is_finished()),
                    "a client has failed: {:?}",
                    shared.findings.lock().unwrap().errors.last()
                );
                (shared.ready.load(Ordering::SeqCst) == threads.len()).then_some(()).ok_or(())
            });
            let_pass(WARM_UP);
            happening();
        }));
        shared.has_failed.store(happened.is_err(), Ordering::SeqCst);
        shared.has_ended.store(true, Ordering::SeqCst);
        happened.unwrap_or_else(|panic| resume_unwind(panic));
    });
    std::mem::take(&mut shared.findings.lock().unwrap())
}

pub(crate) fn words(line: &str) -> Request {
    line.split(' ').map(Vec::from).collect()
}

/// Sends a request that must succeed.
pub(crate) fn ask(conn: &mut RawClient, line: &str) -> Value {
    let reply = Value::read(&conn.command(&words(line)));
    assert!(!matches!(reply, Value::Error(_)), "{line:.100}: {reply:?}");
    reply
}

/// Sends all requests, and then reads their replies.
pub(crate) fn exchange(conn: &mut RawClient, requests: &[Request]) -> std::io::Result<Vec<Value>> {
    conn.try_send(Vec::from_iter(requests.iter().map(|request| encode(request))).concat())?;
    requests.iter().map(|_| Ok(Value::read(&conn.try_read_reply()?))).collect()
}

/// The elements of a reply. An error only has its code, because versions differ in the rest.
pub(crate) fn texts(reply: &Value) -> Vec<String> {
    vec![match reply {
        Value::Array(elements) => return elements.iter().flat_map(texts).collect(),
        Value::Text(text) => text.clone(),
        Value::Error(text) => format!("-{}", text.split(' ').next().unwrap()),
        Value::Number(number) => number.to_string(),
        Value::Bulk(None) => "(nil)".to_owned(),
        Value::Bulk(Some(bytes)) => {
            String::from_utf8(bytes.clone()).unwrap_or_else(|_| bytes.escape_ascii().to_string())
        }
    }]
}

/// The meaning of an error that is not about the request itself.
fn failure_of(reply: &Value) -> Option<(Failure, &str)> {
    let text = match reply {
        Value::Error(text) => text,
        Value::Array(elements) => {
            return elements.iter().find_map(failure_of).map(|(_, text)| (Failure::Unknown, text));
        }
        _ => return None,
    };
    if text.contains("may have been executed") || text.contains("only some servers") {
        return Some((Failure::Unknown, text));
    }
    let is_refused = is_not_executed(text)
        || text.contains("not online")
        || STATES.iter().any(|code| text.contains(code));
    is_refused.then_some((Failure::NotExecuted, text))
}

/// The slot of a key by the rules of the site.
fn slot_of(key: &str) -> usize {
    let tag = key.strip_prefix("own:").and_then(|rest| rest.split(':').next()).unwrap_or(key);
    routing::slot_of(tag.as_bytes()).index()
}

/// A write whose reply has just arrived.
fn write_of(key: &str, number: usize, sent: SystemTime) -> Write {
    Write {
        key: key.to_owned(),
        number,
        slot: slot_of(key),
        span: Span::since(sent),
        is_lost: false,
    }
}

impl<'a> Client<'a> {
    fn new(round: &'a Round, shared: &'a Shared, random: Random, database: u8) -> Self {
        Self {
            round,
            shared,
            random,
            database,
            protocol: 2,
            conn: None,
            open_at: SystemTime::now(),
            proxy: 0,
            only_proxy: None,
            needs_all_groups: false,
            is_handed_over: round.rows.has("tls=off"),
            prefixes: BTreeMap::new(),
            clock: None,
        }
    }

    /// A further client in the same database, for whose preparations the round does not wait.
    fn companion(&mut self, only_proxy: Option<usize>) -> Self {
        let random = Random::new(self.random.below(u64::MAX));
        Self {
            only_proxy,
            clock: Some(Deadline::after(Duration::MAX)),
            ..Self::new(self.round, self.shared, random, self.database)
        }
    }

    fn findings(&self) -> MutexGuard<'a, Findings> {
        self.shared.findings.lock().unwrap()
    }

    /// Pauses, the longer the older the round is. The first call ends the preparations.
    fn continues(&mut self) -> bool {
        let clock = self.clock.get_or_insert_with(|| {
            self.shared.ready.fetch_add(1, Ordering::SeqCst);
            Deadline::after(Duration::MAX)
        });
        let_pass(Duration::from_millis(2) + clock.elapsed() / 1000);
        if self.shared.has_failed.load(Ordering::SeqCst) {
            // The site may not answer, and a second message would only hide the first one.
            resume_unwind(Box::new(()));
        }
        !self.shared.has_ended.load(Ordering::SeqCst)
    }

    /// The beginning of the names of new keys, which gives them one slot.
    fn new_prefix(&mut self) -> String {
        let tag = self.random.below(1 << 40);
        self.prefix_with(&tag.to_string())
    }

    /// The same for each group with slots.
    fn prefixes_of_groups(&mut self) -> Vec<String> {
        let tags = tags_of_groups(&self.shared.owners, self.random.below(1 << 40));
        tags.iter().map(|tag| self.prefix_with(tag)).collect()
    }

    fn prefix_with(&mut self, tag: &str) -> String {
        let prefix = if self.round.rows.has("rules=on") {
            format!("own:{tag}:")
        } else {
            format!("own:{{{tag}}}:")
        };
        self.prefixes.insert(prefix.clone(), SystemTime::now());
        prefix
    }

    /// Notes a result that depends on all writes to the keys with a prefix.
    fn note_difference(&self, prefix: &str, text: &str) {
        self.note_difference_since(self.prefixes[prefix], prefix, text);
    }

    fn note_difference_since(&self, first_write: SystemTime, key: &str, text: &str) {
        self.findings().differences.push(Difference {
            slot: slot_of(key),
            span: Span::since(first_write),
            text: format!("{key}: {text}"),
        });
    }

    /// An error for these requests on its last connection.
    fn error(&self, requests: &[Request], sent: SystemTime, text: &str) -> ClientError {
        let words = requests.iter().flatten().filter_map(|word| std::str::from_utf8(word).ok());
        let keys =
            words.filter(|word| word.strip_prefix("own:").is_some_and(|rest| rest.contains(':')));
        let mut slots = Vec::from_iter(keys.map(slot_of).filter(|_| !self.needs_all_groups));
        slots.dedup();
        ClientError {
            proxy: self.proxy,
            slots,
            span: Span::since(sent),
            text: format!("{text:.150}"),
        }
    }

    fn note_error(&self, requests: &[Request], sent: SystemTime, text: &str) {
        let error = self.error(requests, sent, text);
        self.findings().errors.push(error);
    }

    fn connect(&mut self, may_use_tls: bool) -> std::io::Result<RawClient> {
        let entrances = &self.shared.entrances;
        self.proxy = self
            .only_proxy
            .unwrap_or_else(|| *self.random.pick(&Vec::from_iter(0..entrances.len())));
        let entrance = &entrances[self.proxy];
        let conn = match entrance.tls.as_ref().filter(|_| may_use_tls) {
            Some((addr, files)) => RawClient::try_connect(*addr)?.with_tls(files),
            None => RawClient::try_connect(entrance.plain)?,
        };
        self.log_in(conn)
    }

    /// Sets the user, the protocol and the database of a new connection.
    fn log_in(&self, mut conn: RawClient) -> std::io::Result<RawClient> {
        let login = self.round.rows.has("users=on").then(|| words("AUTH app app"));
        let hello = (self.protocol == 3).then(|| words("HELLO 3"));
        let requests = Vec::from_iter(
            login.into_iter().chain(hello).chain([words(&format!("SELECT {}", self.database))]),
        );
        match exchange(&mut conn, &requests)?
            .into_iter()
            .find(|reply| matches!(reply, Value::Error(_)))
        {
            Some(reply) => Err(std::io::Error::other(format!("{reply:?}"))),
            None => Ok(conn),
        }
    }

    /// Sends requests to a proxy. Fails if one of them has no result.
    fn send(&mut self, requests: &[Request]) -> Result<Vec<Value>, Failure> {
        self.findings().requests += requests.len();
        let sent = SystemTime::now();
        if self.conn.is_none() {
            self.open_at = sent;

            // A login can need any server.
            let conn =
                self.connect(true).inspect_err(|error| self.note_lost_connection(&[], sent, error));
            self.conn = Some(conn.map_err(|_| Failure::NotExecuted)?);
        }
        let replies = exchange(self.conn.as_mut().unwrap(), requests);
        self.outcome(requests, sent, replies)
    }

    /// Reads a further reply or message about a key.
    fn receive(&mut self, key: &str, since: SystemTime) -> Result<Vec<String>, Failure> {
        let replies =
            self.conn.as_mut().unwrap().try_read_reply().map(|reply| vec![Value::read(&reply)]);
        Ok(texts(&self.outcome(&[words(key)], since, replies)?[0]))
    }

    fn note_lost_connection(
        &mut self,
        requests: &[Request],
        sent: SystemTime,
        error: &std::io::Error,
    ) {
        self.conn = None;
        if self.is_handed_over || !self.round.rows.has("hot-restart") {
            self.note_error(requests, sent.min(self.open_at), &format!("no reply: {error}"));
        }
    }

    fn outcome(
        &mut self,
        requests: &[Request],
        sent: SystemTime,
        replies: std::io::Result<Vec<Value>>,
    ) -> Result<Vec<Value>, Failure> {
        let replies = replies.inspect_err(|error| self.note_lost_connection(requests, sent, error));
        let replies = replies.map_err(|_| Failure::Disconnected)?;
        self.open_at = sent;
        let Some((failure, text)) = replies.iter().rev().find_map(failure_of) else {
            return Ok(replies);
        };
        self.note_error(requests, sent, text);
        let_pass(Duration::from_millis(20));
        Err(failure)
    }

    /// The same for requests that are separated by `;`. Returns the elements of the last reply.
    fn send_lines(&mut self, lines: &str) -> Result<Vec<String>, Failure> {
        Ok(texts(self.send(&Vec::from_iter(lines.split(';').map(words)))?.last().unwrap()))
    }

    /// Repeats reads until they have a result. A transaction keeps them from replicas.
    fn read(&mut self, requests: &[Request]) -> Vec<Value> {
        let requests = [&[words("MULTI")], requests, &[words("EXEC")]].concat();
        match wait_until("Y-4: a client can read", DEADLINE, || self.send(&requests)).as_slice() {
            [.., Value::Array(replies)] => replies.clone(),
            replies => panic!("{replies:?}"),
        }
    }
}
