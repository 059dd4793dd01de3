//! The clients of a round. Each is a thread that works until the site has recovered, and then checks what it has left.

mod applications;
pub(crate) mod contents;
mod mirror;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use integration::random::Random;
use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::workload::is_not_executed;
use integration::{DEADLINE, Deadline, PemFiles, RawClient, wait_until};

use crate::commands::Request;
use crate::plan::Round;

/// The name of each client, the percentage of the rounds that have it, and its work.
pub(crate) const CLIENTS: &[(&str, u64, Work)] = &[
    ("client:commands", 80, |client| mirror::run(client, false)),
    ("client:large-values", 30, |client| mirror::run(client, true)),
    ("client:shared-keys", 50, applications::share_keys),
    ("client:queue", 50, |client| applications::use_queue(client, false)),
    ("client:half-closing", 15, |client| applications::use_queue(client, true)),
    ("client:deadlines", 30, applications::extend_deadline),
    ("client:functions", 50, applications::change_functions),
    ("client:pipeline", 20, |client| applications::send_pipelines(client, 1000)),
    ("client:long-pipeline", 5, |client| applications::send_pipelines(client, 100_000)),
    ("client:replica", 10, applications::follow_proxy),
    ("client:hot-key", 40, applications::read_hot_key),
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

/// What the clients have seen.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) requests: usize,
    /// Errors that only a fault explains, with their numbers.
    pub(crate) errors: BTreeMap<String, u64>,
    /// What a plain server would not have done, with the slot. Only a loss of writes explains it.
    pub(crate) differences: Vec<(usize, String)>,
}

/// Why requests have no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    NotExecuted,
    /// An error says that they may have been executed.
    Unknown,
    Disconnected,
}

#[derive(Default)]
struct Shared {
    findings: Mutex<Findings>,
    ready: AtomicUsize,
    has_ended: AtomicBool,
}

pub(crate) struct Client<'a> {
    round: &'a Round,
    entrances: &'a [Entrance],
    reference: SocketAddr,
    shared: &'a Shared,
    random: Random,
    database: u8,
    conn: Option<RawClient>,
    /// Since its preparations have ended.
    clock: Option<Deadline>,
}

/// Runs the clients of a round while something happens.
pub(crate) fn run_while(
    round: &Round,
    entrances: &[Entrance],
    reference: SocketAddr,
    happening: impl FnOnce(),
) -> Findings {
    let shared = &Shared::default();
    std::thread::scope(|scope| {
        let start = |(index, (.., work)): (u8, &'static (&str, u64, Work))| {
            let database = if round.rows.has("databases=both") {
                index % 2
            } else {
                round.rows.has("databases=1").into()
            };
            let random = Random::new(round.seed ^ (u64::from(index + 1) << 32));
            scope.spawn(move || {
                work(&mut Client {
                    round,
                    entrances,
                    reference,
                    shared,
                    random,
                    database,
                    conn: None,
                    clock: None,
                });
            })
        };
        let threads =
            Vec::from_iter((0..).zip(CLIENTS).filter(|(_, row)| round.rows.has(row.0)).map(start));
        let happened = catch_unwind(AssertUnwindSafe(|| {
            wait_until("the clients are prepared", DEADLINE, || {
                assert!(!threads.iter().any(|thread| thread.is_finished()), "a client has failed");
                (shared.ready.load(Ordering::SeqCst) == threads.len()).then_some(()).ok_or(())
            });
            let_pass(WARM_UP);
            happening();
        }));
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

impl Client<'_> {
    /// Pauses, the longer the older the round is. The first call ends the preparations.
    fn continues(&mut self) -> bool {
        let clock = self.clock.get_or_insert_with(|| {
            self.shared.ready.fetch_add(1, Ordering::SeqCst);
            Deadline::after(Duration::MAX)
        });
        let_pass(Duration::from_millis(2) + clock.elapsed() / 1000);
        !self.shared.has_ended.load(Ordering::SeqCst)
    }

    /// The beginning of the names of new keys, which gives them one slot.
    fn new_prefix(&mut self) -> String {
        let tag = self.random.below(1 << 40);
        if self.round.rows.has("rules=on") {
            format!("own:{tag}:")
        } else {
            format!("own:{{{tag}}}:")
        }
    }

    fn note_difference(&self, key: &str, text: &str) {
        let tag = key.strip_prefix("own:").and_then(|rest| rest.split(':').next()).unwrap_or(key);
        let slot = routing::slot_of(tag.as_bytes()).index();
        self.shared.findings.lock().unwrap().differences.push((slot, format!("{key}: {text}")));
    }

    fn note_error(&self, text: &str, count: u64) {
        *self.shared.findings.lock().unwrap().errors.entry(format!("{text:.150}")).or_default() +=
            count;
    }

    fn connect(&mut self, may_use_tls: bool) -> std::io::Result<RawClient> {
        let entrance = self.random.pick(self.entrances);
        let mut conn = match entrance.tls.as_ref().filter(|_| may_use_tls) {
            Some((addr, files)) => RawClient::try_connect(*addr)?.with_tls(files),
            None => RawClient::try_connect(entrance.plain)?,
        };
        let login = self.round.rows.has("users=on").then(|| words("AUTH app app"));
        let requests =
            Vec::from_iter(login.into_iter().chain([words(&format!("SELECT {}", self.database))]));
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
        self.shared.findings.lock().unwrap().requests += requests.len();
        let conn = self.conn.take().map_or_else(|| self.connect(true), Ok);
        let lost = |error: std::io::Error, failure| {
            // A hot restart closes the clients with TLS.
            if !self.round.rows.has("tls=on hot-restart") {
                self.note_error(&format!("no connection: {error}"), 1);
            }
            failure
        };
        let mut conn = conn.map_err(|error| lost(error, Failure::NotExecuted))?;
        let replies =
            exchange(&mut conn, requests).map_err(|error| lost(error, Failure::Disconnected))?;
        self.conn = Some(conn);
        let Some((failure, text)) = replies.iter().rev().find_map(failure_of) else {
            return Ok(replies);
        };
        self.note_error(text, 1);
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
