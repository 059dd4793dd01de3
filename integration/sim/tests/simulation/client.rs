//! A client that pipelines random requests over one connection at a time, checks the type of each
//! reply, and records the history.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use actors::message::client_error::RequestFailure;
use command::Dialect;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::history::{Action, History, KeyIndex, OperationId, Outcome};
use crate::proxy::Proxy;
use crate::wire::{Reply, request, take_reply};
use crate::world::{World, pause};

/// Maximum duration of a request: the sum of all time limits of the proxy, and the maximum time for
/// which a slot is locked after a crash.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of requests in a pipeline.
const PIPELINE_MAX: u64 = 6;

/// With a cluster, a client may send the next pipeline while it waits for fewer replies than this.
const UNREAD_MAX: usize = 16;

/// Maximum pause of a client in a run with a hot key.
const HOT_PAUSE_MS: u64 = 30;

thread_local! {
    static HAS_TRANSACTIONS: Cell<bool> = const { Cell::new(false) };
    /// In a run with a hot key: the reads that the proxies have merged.
    static MERGED_READS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// In these runs, clients mostly read and write one key, and pause less. One of them must merge many reads: faults can prevent
/// that in others.
pub(crate) fn with_hot_key<T>(run: impl FnOnce() -> T) -> T {
    MERGED_READS.set(Some(0));
    let result = run();
    assert!(MERGED_READS.take() > Some(100), "few reads were merged");
    result
}

/// In this run, clients send many of their requests with one key in a transaction.
pub(crate) fn with_transactions<T>(run: impl FnOnce() -> T) -> T {
    HAS_TRANSACTIONS.set(true);
    let result = run();
    HAS_TRANSACTIONS.set(false);
    result
}

/// A key that clients use.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) database: u16,
    pub(crate) name: String,
    pub(crate) is_list: bool,
}

/// State shared by the clients and the driver.
pub(crate) struct Stage {
    pub(crate) world: Rc<World>,
    pub(crate) proxies: Vec<Rc<Proxy>>,
    pub(crate) keys: Vec<Key>,
    pub(crate) history: History,
    /// Set after the first fault, so that requests may fail.
    pub(crate) has_faults: Cell<bool>,
    /// Servers restart or get other roles, so clients may get their errors.
    pub(crate) has_restarts: Cell<bool>,
    /// The servers are a Redis Cluster, which has one database.
    pub(crate) is_cluster: bool,
    /// A node of the cluster can begin to serve a slot between two requests with the same key. The first one then fails.
    pub(crate) may_be_overtaken: bool,
    /// Whether clients delete keys.
    pub(crate) has_deletions: bool,
    /// Maximum pause of a client between requests.
    pub(crate) client_pause_ms: u64,
    /// Clients stop sending requests.
    pub(crate) is_over: Cell<bool>,
    pub(crate) counts: Counts,
}

/// A summary of the run.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) answered: Cell<u64>,
    pub(crate) failed: Cell<u64>,
    pub(crate) closed: Cell<u64>,
    pub(crate) moves: Cell<u64>,
    pub(crate) moves_given_up: Cell<u64>,
    pub(crate) moves_turned_round: Cell<u64>,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} answered, {} failed, {} closed; {} moves, {} given up, {} rolled back",
            self.answered.get(),
            self.failed.get(),
            self.closed.get(),
            self.moves.get(),
            self.moves_given_up.get(),
            self.moves_turned_round.get()
        )
    }
}

pub(crate) fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

/// The expected type of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Text,
    Texts,
    Done,
    Found,
    Len,
    Items,
}

/// A request without a reply.
struct Expected {
    text: String,
    form: Form,
    operations: Vec<OperationId>,
    /// The reply, if only one is possible.
    only: Option<Reply>,
    /// The reply is in that to EXEC.
    is_queued: bool,
}

/// The connection is broken.
struct Lost;

/// See the module.
pub(crate) struct Client {
    number: u64,
    stage: Rc<Stage>,
    requests: u64,
    expected: VecDeque<Expected>,
}

impl Client {
    pub(crate) fn new(number: u64, stage: Rc<Stage>) -> Self {
        Self { number, stage, requests: 0, expected: VecDeque::new() }
    }

    /// Sends requests until the run is over.
    pub(crate) async fn run(mut self) {
        let world = Rc::clone(&self.stage.world);
        while !self.stage.is_over.get() {
            let proxy = Rc::clone(world.random.choose(&self.stage.proxies));
            let Some(mut io) = proxy.connect(self.number) else {
                pause(20).await;
                continue;
            };
            world.event(format_args!("client {} at proxy {}", self.number, proxy.index));
            let lives = proxy.lives();
            if self.talk(&mut io).await.is_err() {
                if proxy.lives() == lives {
                    self.violate("answers", format_args!("proxy {} has closed", proxy.index));
                }
                count(&self.stage.counts.closed);
                world.event(format_args!("client {} has lost its proxy", self.number));
            }
            self.expected.clear();
            MERGED_READS.set(MERGED_READS.get().map(|most| most.max(proxy.merged_reads())));
        }
    }

    /// Reads all keys once at the end of a run, over one connection.
    pub(crate) async fn read_all(mut self, proxy: &Proxy) {
        for database in 0..if self.stage.is_cluster { 1 } else { 2 } {
            let Some(mut io) = proxy.connect(self.number) else {
                self.violate("proxy", format_args!("nobody listens"));
                return;
            };
            let mut bytes = self.select(database);
            for key in 0..self.stage.keys.len() {
                if self.stage.keys[key].database == database {
                    let is_list = self.stage.keys[key].is_list;
                    let (name, action) =
                        if is_list { ("LRANGE", Action::List) } else { ("GET", Action::Read) };
                    bytes.extend(self.request(name, vec![(key, action)]));
                }
            }
            let _ = io.write_all(&bytes).await;
            if self.hear_all(&mut io).await.is_err() {
                self.violate("answers", format_args!("the final reads have no replies"));
            }
        }
    }

    /// Sends one request over a new connection, and returns whether its reply was no error.
    pub(crate) async fn send_one(
        mut self,
        proxy: &Proxy,
        name: &str,
        key: KeyIndex,
        action: Action,
    ) -> bool {
        let mut io = proxy.connect(self.number).expect("the proxy is online");
        let bytes = self.request(name, vec![(key, action)]);
        let place = self.stage.history.operations()[key].len() - 1;
        if io.write_all(&bytes).await.is_err() || self.hear_all(&mut io).await.is_err() {
            self.violate("answers", format_args!("{name} has no reply"));
        }
        !matches!(
            self.stage.history.operations()[key][place].outcome,
            Outcome::Unknown | Outcome::NotExecuted
        )
    }

    async fn talk(&mut self, io: &mut DuplexStream) -> Result<(), Lost> {
        let world = Rc::clone(&self.stage.world);
        let database = u16::from(world.random.percent(25) && !self.stage.is_cluster);
        let mut bytes = self.select(database);
        let pause_ms = MERGED_READS.get().map_or(self.stage.client_pause_ms, |_| HOT_PAUSE_MS);
        while !self.stage.is_over.get() {
            for _ in 0..=world.random.below(PIPELINE_MAX) {
                let request = self.random_request(database);
                bytes.extend(self.maybe_in_transaction(request));
            }
            // Requests may arrive in several pieces.
            if world.random.percent(10) {
                let rest = bytes.split_off(world.random.index(bytes.len()));
                io.write_all(&bytes).await.map_err(|_| Lost)?;
                pause(1).await;
                bytes = rest;
            }
            io.write_all(&bytes).await.map_err(|_| Lost)?;
            bytes.clear();
            if world.random.percent(1) {
                world.event(format_args!("client {} leaves", self.number));
                return Ok(());
            }
            // New requests also arrive while earlier ones are redirected or parked.
            if self.stage.is_cluster && self.expected.len() < UNREAD_MAX && world.random.percent(60)
            {
                pause(world.random.below(pause_ms / 4)).await;
                continue;
            }
            self.hear_all(io).await?;
            pause(world.random.below(pause_ms)).await;
        }
        self.hear_all(io).await
    }

    /// Waits for all replies.
    async fn hear_all(&mut self, io: &mut DuplexStream) -> Result<(), Lost> {
        let mut unread = Vec::new();
        while let Some(next) = self.expected.front() {
            let read = timeout(ANSWER_TIMEOUT, io.read_buf(&mut unread)).await;
            let Ok(read) = read else {
                self.violate("answers", format_args!("no reply to `{}`", next.text));
                return Err(Lost);
            };
            if read.unwrap_or(0) == 0 {
                return Err(Lost);
            }
            while let Some(reply) = take_reply(&mut unread) {
                match self.expected.pop_front() {
                    Some(expected) => self.take(&expected, &reply),
                    None => self.violate("answers", format_args!("unexpected reply {reply:?}")),
                }
            }
        }
        if !unread.is_empty() {
            self.violate("answers", format_args!("an incomplete reply remains"));
        }
        Ok(())
    }

    fn violate(&self, rule: &str, what: fmt::Arguments<'_>) {
        self.stage.world.violate(rule, format_args!("client {}: {what}", self.number));
    }

    fn select(&mut self, database: u16) -> Vec<u8> {
        if database == 0 {
            return Vec::new();
        }
        self.fixed(&["SELECT", &database.to_string()], Reply::ok())
    }

    /// A request with the expected reply.
    fn fixed(&mut self, args: &[&str], only: Reply) -> Vec<u8> {
        let (text, only) = (args.join(" "), Some(only));
        self.expected.push_back(Expected {
            text,
            form: Form::Done,
            operations: Vec::new(),
            only,
            is_queued: false,
        });
        request(args)
    }

    /// The last request, perhaps between MULTI and EXEC.
    fn maybe_in_transaction(&mut self, last: Vec<u8>) -> Vec<u8> {
        let is_chosen = HAS_TRANSACTIONS.get() && self.stage.world.random.percent(40);
        let Some(expected) = self.expected.pop_back_if(|it| is_chosen && it.operations.len() == 1)
        else {
            return last;
        };
        let multi = self.fixed(&["MULTI"], Reply::ok());
        self.fixed(&[&expected.text], Reply::Status("QUEUED".to_owned()));
        self.expected.push_back(Expected { is_queued: true, ..expected });
        [multi, last, request(&["EXEC"])].concat()
    }

    fn random_request(&mut self, database: u16) -> Vec<u8> {
        self.requests += 1;
        let stage = Rc::clone(&self.stage);
        let random = &stage.world.random;
        let value = format!("{}.{}", self.number, self.requests);
        let of_kind = |is_list: bool| {
            let keys = stage.keys.iter().enumerate();
            let keys = keys.filter(|(_, key)| key.database == database && key.is_list == is_list);
            keys.map(|(index, _)| index).collect::<Vec<KeyIndex>>()
        };
        let (registers, lists) = (of_kind(false), of_kind(true));
        let register = *random.choose(&registers);
        let list = *random.choose(&lists);
        if MERGED_READS.get().is_some() && random.percent(95) {
            let (name, action) = match random.below(100) {
                0..85 => ("GET", Action::Read),
                85..92 => ("EXISTS", Action::Exists),
                _ => ("SET", Action::Write(value)),
            };
            return self.request(name, vec![(registers[0], action)]);
        }
        match random.below(100) {
            0..28 => self.request("GET", vec![(register, Action::Read)]),
            28..50 => self.request("SET", vec![(register, Action::Write(value))]),
            50..54 if stage.has_deletions => self.request("DEL", vec![(register, Action::Delete)]),
            50..57 => self.request("EXISTS", vec![(register, Action::Exists)]),
            57..75 => self.request("RPUSH", vec![(list, Action::Push(value))]),
            75..84 => self.request("LRANGE", vec![(list, Action::List)]),
            84..90 => {
                let keys = registers.iter().filter(|_| random.percent(50)).chain([&register]);
                let keys: BTreeSet<_> = keys.copied().collect();
                self.request("MGET", keys.into_iter().map(|key| (key, Action::Read)).collect())
            }
            90..96 => {
                let keys = registers.iter().filter(|_| random.percent(30)).chain([&register]);
                let keys: BTreeSet<_> = keys.copied().collect();
                let write = |key| (key, Action::Write(value.clone()));
                self.request("MSET", keys.into_iter().map(write).collect())
            }
            96..98 => self.fixed(&["PING"], Reply::Status("PONG".to_owned())),
            _ => self.fixed(&["ECHO", &value], Reply::bulk(&value)),
        }
    }

    /// Creates a request and records the start of its operations.
    fn request(&mut self, name: &str, actions: Vec<(KeyIndex, Action)>) -> Vec<u8> {
        let stage = Rc::clone(&self.stage);
        let form = match name {
            "GET" => Form::Text,
            "MGET" => Form::Texts,
            "DEL" | "EXISTS" => Form::Found,
            "RPUSH" => Form::Len,
            "LRANGE" => Form::Items,
            _ => Form::Done,
        };
        let mut args = vec![name.to_owned()];
        for (key, action) in &actions {
            args.push(stage.keys[*key].name.clone());
            match action {
                Action::Write(value) | Action::Push(value) => args.push(value.clone()),
                Action::List => args.extend(["0".to_owned(), "-1".to_owned()]),
                _ => {}
            }
        }
        let text = args.join(" ");
        let moment = stage.world.event(format_args!("client {} sends {text}", self.number));
        let begin = |(key, action)| stage.history.begin(self.number, key, action, moment);
        let operations = actions.into_iter().map(begin).collect();
        self.expected.push_back(Expected { text, form, operations, only: None, is_queued: false });
        request(&args)
    }

    /// Processes the reply to a request.
    fn take(&self, expected: &Expected, reply: &Reply) {
        let (text, stage) = (&expected.text, &self.stage);
        let moment =
            stage.world.event(format_args!("client {} receives {text} -> {reply:?}", self.number));
        if expected.only.as_ref().is_some_and(|only| only != reply) {
            self.violate("order", format_args!("unexpected reply to `{text}`: {reply:?}"));
        }
        if expected.only.is_some() {
            return;
        }
        let reply = match reply {
            Reply::Array(Some(replies)) if expected.is_queued && replies.len() == 1 => &replies[0],
            other => other,
        };
        let outcomes = match reply {
            Reply::Error(error) => self.outcomes_of_error(expected, error),
            other => {
                count(&stage.counts.answered);
                outcomes(expected.form, other, expected.operations.len())
            }
        };
        if outcomes.len() != expected.operations.len() {
            self.violate("order", format_args!("unexpected reply to `{text}`: {reply:?}"));
            return;
        }
        for (operation, outcome) in expected.operations.iter().zip(outcomes) {
            stage.history.end(*operation, outcome, moment);
        }
    }

    fn outcomes_of_error(&self, expected: &Expected, error: &str) -> Vec<Outcome> {
        count(&self.stage.counts.failed);
        // A transaction on a connection of its own does not wait for the cluster.
        if expected.is_queued
            && self.stage.is_cluster
            && error.ends_with("CLUSTERDOWN The cluster is down")
        {
            return vec![Outcome::NotExecuted];
        }
        let is_overtaken = error.starts_with(RequestFailure::Overtaken.to_client(Dialect::Redis));
        if !(self.stage.has_faults.get() || is_overtaken && self.stage.may_be_overtaken) {
            self.violate(
                "errors",
                format_args!("error without a fault: `{}`: {error}", expected.text),
            );
        }
        let is_of_server = error.starts_with("LOADING") || error.starts_with("READONLY");
        let is_refused = (is_of_server && self.stage.has_restarts.get())
            || error.starts_with("TRYAGAIN")
            || error.contains("was not sent");
        let is_known = is_refused || error.contains("the request may have been executed");
        if !is_known {
            self.violate("errors", format_args!("unexpected error: `{}`: {error}", expected.text));
        }
        // The request may have been executed for some of its keys.
        let is_refused = is_refused && expected.operations.len() == 1;
        let outcome = if is_refused { Outcome::NotExecuted } else { Outcome::Unknown };
        vec![outcome; expected.operations.len()]
    }
}

/// Returns the outcome of each operation. `None` if the reply has another type.
fn outcomes(form: Form, reply: &Reply, operations: usize) -> Vec<Outcome> {
    let text = |reply: &Reply| match reply {
        Reply::Bulk(text) => Some(Outcome::Text(text.clone())),
        _ => None,
    };
    let item = |reply: &Reply| match reply {
        Reply::Bulk(Some(text)) => Some(text.clone()),
        _ => None,
    };
    match (form, reply) {
        (Form::Text, reply) => text(reply).into_iter().collect(),
        (Form::Texts, Reply::Array(Some(items))) => items.iter().filter_map(text).collect(),
        (Form::Done, Reply::Status(status)) if status == "OK" => vec![Outcome::Done; operations],
        (Form::Found, Reply::Integer(number)) => vec![Outcome::Found(*number == 1)],
        (Form::Len, Reply::Integer(len)) => vec![Outcome::Len(usize::try_from(*len).unwrap())],
        (Form::Items, Reply::Array(Some(items))) => {
            vec![Outcome::Items(items.iter().filter_map(item).collect())]
        }
        _ => Vec::new(),
    }
}
