//! The transaction of a client: the requests between MULTI and EXEC, and the keys of WATCH.
//!
//! The session checks and queues the requests. EXEC sends them to the server together: on a shared connection if they are
//! ordinary, otherwise on one for this client alone (`commands/transaction.rs`). WATCH opens this connection earlier, so
//! the server itself detects conflicts.
//!
//! Bounds: the bytes of the queued requests are limited like those of one request
//! (`session_request_bytes_max`).

pub(super) mod busy;
pub(super) mod executor;
mod places;
mod watched;

use command::{
    AllServersCommand, Args, Command, CommandId, CommandTable, Effect, LocalCommand,
    OperatorCommand, Plan, Planned, ReadValues, Rejection, ReplyShape,
};
use resp::value::Value;
use routing::SlotId;
use routing::placement::KeySlots;

use crate::auth::grants::ScriptUser;
use crate::auth::secret_parameters::sets_password;
use crate::client::topic::Topic;
use crate::servers::RequestKeys;
use crate::stats::readiness::Reason;
use crate::worker::Worker;
use places::{
    changes_connection, database, is_config, is_found_later, is_immediate, is_sleep,
    is_step_of_proxy, needs_proxy,
};
pub(super) use watched::{Watched, WatchedKeys};

/// Why a request cannot be queued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueueError {
    /// The request is invalid, or not supported.
    Rejected(Rejection),
    /// The request is not possible in a transaction of this proxy. Contains the error for the client.
    Text(&'static str),
}

/// Room for the requests of most transactions.
const FIRST_BYTES: usize = 256;

const SEVERAL_SERVERS: &str = "ERR this command concerns all servers, so it cannot be part of a \
                               transaction";
const AFTER_ALL_SERVERS: &str =
    "ERR a command that concerns all servers must be at the end of a transaction";
const CONNECTION_STATE: &str = "ERR this command changes the connection, so it cannot be part of a \
                                transaction; send it before MULTI";
/// The error of Redis for a command that no transaction may contain.
const NOT_ALLOWED: &str = "ERR Command not allowed inside a transaction";
const TOO_LARGE: &str = "ERR the transaction is too large";

/// A queued request that the proxy answers itself.
pub(super) struct LocalStep {
    /// The position of this step in the transaction.
    pub(super) position: usize,
    pub(super) answer: StepAnswer,
    /// Whether this step runs before the requests for the server. All other steps run after them.
    pub(super) runs_first: bool,
    /// The database that the transaction has selected before this step.
    pub(super) database: Option<u16>,
}

/// Who executes a queued command.
enum Place {
    /// The server of the transaction. Contains a reason if this is only possible because there is only one
    /// server.
    Server(Option<Reason>),
    /// The proxy, for example on all servers.
    Proxy { runs_first: bool },
}

/// What the proxy answers when the transaction runs.
pub(super) enum StepAnswer {
    /// The reply to this command.
    Command { local: LocalCommand, command: CommandId, frame: Vec<u8> },
    /// An error, which does not affect the other requests.
    Error(Rejection),
}

/// The requests since MULTI.
#[derive(Default)]
pub(super) struct Queue {
    /// The encoded requests for the server.
    pub(super) requests: Vec<u8>,
    /// The number of requests in `requests`.
    pub(super) requests_len: usize,
    /// The channels of PUBLISH, with the position of the request among those for the server.
    pub(super) published: Vec<(usize, Topic)>,
    /// The replies with values that may be compressed, by the position of the request for the server.
    pub(super) compressed: Vec<(usize, ReadValues)>,
    pub(super) locals: Vec<LocalStep>,
    /// The digests of scripts.
    pub(super) scripts: Vec<Box<[u8]>>,
    /// Whether a request is a script or a function.
    pub(super) runs_script: bool,
    /// Whether a request adds to a list or a stream.
    pub(super) feeds_queue: bool,
    /// The user as which the server has to run the requests.
    pub(super) script_user: Option<ScriptUser>,
    /// Whether the queue is one script, which is sent without MULTI.
    pub(super) is_bare: bool,
    /// Where each request for the server ends.
    ends: Vec<usize>,
    pub(super) keys: RequestKeys,
    /// Whether the keys may be on several servers.
    splits: bool,
    /// The slots that the keys had when they were queued, without duplicates.
    pub(super) slots: Vec<SlotId>,
    /// The databases that the transaction selects, by the position of the request for the server.
    selected: Vec<(usize, u16)>,
    /// Whether a command for all servers is queued. It runs after the requests for the server, so no further
    /// such requests can follow.
    has_all_servers_step: bool,
    /// The bytes of all requests.
    bytes: usize,
    pub(super) effect: Effect,
    /// Whether the proxy has its own function for one of the requests.
    has_local: bool,
    /// Whether the size of a reply depends on the stored data.
    reads_data: bool,
    /// Whether the proxy runs a CONFIG GET or CONFIG SET, although there is only one server.
    has_config_step: bool,
    /// Whether the only server gets SCRIPT FLUSH. The proxy then has to forget its scripts, too.
    pub(super) flushes_scripts: bool,
    /// Whether a request was refused, so that EXEC fails.
    pub(super) has_error: bool,
}

/// The requests that a client has queued since MULTI. `None` outside a transaction.
#[derive(Default)]
pub(super) struct Transaction(Option<Box<Queue>>);

impl Transaction {
    /// The number of queued requests; `None` without a transaction.
    #[inline]
    pub(super) fn len(&self) -> Option<usize> {
        self.0.as_ref().map(|queue| queue.len())
    }

    /// The only request of the transaction, encoded. `None` if there are several.
    pub(super) fn only_request(&self) -> Option<&[u8]> {
        let queue = self.0.as_ref().filter(|queue| queue.len() == 1 && queue.requests_len == 1)?;
        Some(&queue.requests)
    }

    /// The queued requests; `None` without a transaction.
    pub(super) fn queued(&self) -> Option<&Queue> {
        self.0.as_deref()
    }

    /// The number of queued requests for the server.
    pub(super) fn requests_len(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.requests_len)
    }

    /// Notes that the reply to the last queued request has values that may be compressed.
    pub(super) fn expand_last(&mut self, values: ReadValues) {
        if let Some(queue) = &mut self.0 {
            queue.compressed.push((queue.requests_len.saturating_sub(1), values));
        }
    }

    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// The greatest effect of the queued requests.
    pub(super) fn effect(&self) -> Effect {
        self.0.as_ref().map_or(Effect::Read, |queue| queue.effect)
    }

    /// The bytes of the queued requests.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Opens a transaction, for MULTI. Returns false if one is open already.
    pub(super) fn open(&mut self) -> bool {
        let was_open = self.is_open();
        self.0.get_or_insert_default();
        !was_open
    }

    /// Makes EXEC fail.
    pub(super) fn abort(&mut self) {
        if let Some(queue) = &mut self.0 {
            queue.has_error = true;
        }
    }

    /// Makes EXEC fail because the server of a slot is busy. EXEC then gets the answer of this
    /// server.
    pub(super) fn abort_for(&mut self, slot: Option<SlotId>) {
        if let Some(queue) = &mut self.0 {
            queue.has_error = true;
            queue.slots = Vec::from_iter(slot);
        }
    }

    /// Ends the transaction and returns its requests.
    pub(super) fn take(&mut self) -> Option<Box<Queue>> {
        self.0.take()
    }

    /// Continues with requests that were taken.
    pub(super) fn restore(&mut self, queue: Box<Queue>) {
        self.0 = Some(queue);
    }

    /// Whether a request is queued: a transaction is open, and the request does not end it.
    #[inline]
    pub(super) fn queues(&self, planned: &Planned<'_>) -> bool {
        self.is_open() && !is_immediate(planned)
    }

    /// Adds a request. Returns the reason if this would fail with several servers.
    pub(super) fn queue(
        &mut self,
        commands: &CommandTable,
        planned: &Planned<'_>,
        args: &Args<'_>,
        frame: &[u8],
        limits: QueueLimits<'_>,
    ) -> Result<Option<Reason>, QueueError> {
        let Some(queue) = &mut self.0 else { return Ok(None) };
        let is_allowed = planned.command.is_none_or(Command::is_allowed_in_transaction);
        if !queue.effect.is_write() {
            queue.effect = queue.effect.max(commands.effect(args));
        }
        queue.runs_script |= planned.command.is_some_and(Command::runs_script);
        queue.feeds_queue |= planned.command.is_some_and(Command::feeds_queue);
        queue.has_local |= matches!(planned.plan, Plan::Local(_));
        queue.reads_data |=
            planned.command.is_none_or(|command| command.may_have_large_reply(args.len()));
        let added = if is_allowed {
            queue.add(commands, planned, args, frame, limits)
        } else {
            Err(QueueError::Text(NOT_ALLOWED))
        };
        queue.has_error |= added.is_err();
        added
    }
}

/// What a transaction may contain.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueLimits<'p> {
    /// Maps the keys of the request to their slots.
    pub(super) slots: KeySlots<'p>,
    /// Whether the transaction can be split into one transaction per server.
    pub(super) splits: bool,
    /// Whether all slots are on one server. The keys may then be in any slots.
    pub(super) has_one_server: bool,
    /// The number of databases that clients can select.
    pub(super) databases: usize,
    /// The most bytes of all requests together.
    pub(super) bytes_max: usize,
}

impl Queue {
    fn add(
        &mut self,
        commands: &CommandTable,
        planned: &Planned<'_>,
        args: &Args<'_>,
        frame: &[u8],
        limits: QueueLimits<'_>,
    ) -> Result<Option<Reason>, QueueError> {
        if self.bytes + frame.len() > limits.bytes_max {
            return Err(QueueError::Text(TOO_LARGE));
        }
        self.bytes += frame.len();
        let mut reason = None;
        match &planned.plan {
            Plan::Reject(rejection) if is_found_later(rejection, args) => {
                self.answer_later(StepAnswer::Error(rejection.clone()), false);
                return Ok(None);
            }
            Plan::Reject(rejection) => {
                // The request is refused, but its first key is kept: the advice about placement
                // rules needs to know that the client wanted it in this transaction.
                self.keys.names.extend(commands.request_keys(args).first().copied().map(Box::from));
                return Err(QueueError::Rejected(rejection.clone()));
            }
            Plan::NamedBackend => return Err(QueueError::Text(SEVERAL_SERVERS)),
            Plan::Local(local) => match self.place_of(*local, args, limits)? {
                Place::Server(needs_one) => reason = needs_one,
                Place::Proxy { runs_first } => {
                    if let Some(command) = planned.command {
                        let command = command.id();
                        let frame = frame.to_vec();
                        let answer = StepAnswer::Command { local: *local, command, frame };
                        self.answer_later(answer, runs_first);
                    }
                    return Ok(None);
                }
            },
            Plan::Publish { kind, .. } => {
                let channel = Topic::new(*kind, args.get(1).unwrap_or_default());
                self.published.push((self.requests_len, channel));
            }
            Plan::EvalSha { .. } => self.scripts.extend(args.get(1).map(Box::from)),
            Plan::Forward { .. } | Plan::FanOut(_) => {}
        }
        if self.has_all_servers_step {
            return Err(QueueError::Text(AFTER_ALL_SERVERS));
        }
        let keys = commands.request_keys(args);
        let slots_before = self.slots.len().max(1);
        for key in &keys {
            let slot = limits.slots.slot_of(key);
            if !self.slots.contains(&slot) {
                self.slots.push(slot);
            }
        }
        self.keys.add(&keys, commands.destination_key(args));
        self.splits = limits.splits;
        if self.slots.len() > slots_before && !self.may_split() && self.is_apart(limits.slots) {
            if !limits.has_one_server {
                return Err(QueueError::Rejected(Rejection::CrossSlot));
            }
            reason = reason.or(Some(Reason::Transaction));
        }
        self.requests.reserve(frame.len().max(FIRST_BYTES.saturating_sub(self.requests.len())));
        self.requests.extend_from_slice(frame);
        self.end_request();
        Ok(reason)
    }

    /// Counts the request at the end of `requests`.
    pub(super) fn end_request(&mut self) {
        self.ends.push(self.requests.len());
        self.requests_len += 1;
    }

    /// Decides who executes a command for which the proxy has its own function.
    fn place_of(
        &mut self,
        local: LocalCommand,
        args: &Args<'_>,
        limits: QueueLimits<'_>,
    ) -> Result<Place, QueueError> {
        use AllServersCommand::{ScriptFlush, ScriptLoad, SwapDb, Wait};
        Ok(match local {
            _ if changes_connection(local) => return Err(QueueError::Text(CONNECTION_STATE)),
            // The password is that of the proxy, so the request must not reach the server.
            LocalCommand::Operator(OperatorCommand::ConfigSet) if sets_password(args) => {
                return Err(QueueError::Text(NOT_ALLOWED));
            }
            // ORDER: the proxy runs its steps last, so later requests for parameters must be such steps, too.
            LocalCommand::Operator(command)
                if limits.has_one_server
                    && (needs_proxy(command, args)
                        || (is_config(command) && self.has_config_step)) =>
            {
                self.has_config_step |= is_config(command);
                Place::Proxy { runs_first: false }
            }
            LocalCommand::Select if let Some(database) = database(args, limits.databases) => {
                self.selected.push((self.requests_len, database));
                self.keys.databases.push((self.keys.names.len(), database));
                Place::Server(None)
            }
            // A server does not block within a transaction.
            LocalCommand::Blocking => Place::Server(None),
            // WAIT concerns the writes before the transaction, which have used other connections.
            // The server would only wait for the writes of the transaction's own connection.
            LocalCommand::AllServers(Wait) => Place::Proxy { runs_first: true },
            // DEBUG SLEEP pauses the server of the transaction.
            LocalCommand::Operator(OperatorCommand::Debug) if is_sleep(args) => Place::Server(None),
            _ if is_step_of_proxy(local) => Place::Proxy { runs_first: false },
            _ if limits.has_one_server => {
                self.flushes_scripts |= local == LocalCommand::AllServers(ScriptFlush);
                Place::Server(Some(Reason::AllServers))
            }
            LocalCommand::MergedKeys | LocalCommand::AllServers(SwapDb) => {
                return Err(QueueError::Text(SEVERAL_SERVERS));
            }
            // Later requests may use the scripts. Loading or removing one does not change data.
            LocalCommand::AllServers(ScriptLoad | ScriptFlush) if self.scripts.is_empty() => {
                Place::Proxy { runs_first: true }
            }
            _ => {
                self.has_all_servers_step = true;
                Place::Proxy { runs_first: false }
            }
        })
    }

    /// The encoded requests for the server.
    pub(super) fn each_request(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).filter_map(|(start, end)| self.requests.get(*start..*end))
    }

    /// The shapes of the replies to the requests for the server. Needed for servers without RESP3.
    pub(super) fn shapes(&self, worker: &Worker) -> Vec<&'static ReplyShape> {
        let shape = |request| worker.with_args(request, |args| worker.commands.reply_shape(args));
        self.each_request().map(|request| shape(request).unwrap_or(&ReplyShape::Same)).collect()
    }

    /// Whether the transaction selects another database.
    pub(super) fn has_select(&self) -> bool {
        !self.selected.is_empty()
    }

    /// The database that the transaction has selected before its request for the server at this position.
    pub(super) fn database_at(&self, position: usize) -> Option<u16> {
        let count = self.selected.partition_point(|(at, _)| *at < position);
        self.selected.get(count.checked_sub(1)?).map(|(_, database)| *database)
    }

    /// The database that the server has selected, from its reply to EXEC. `None` if it has not changed.
    pub(super) fn selected_database(&self, answer: &[u8]) -> Option<u16> {
        if !self.has_select() {
            return None;
        }
        let Ok(Some((Value::Array(replies), _))) = Value::decode(answer) else { return None };
        let is_done = |at: usize| matches!(replies.get(at), Some(Value::Simple(_)));
        self.selected.iter().rev().find(|(at, _)| is_done(*at)).map(|(_, database)| *database)
    }

    /// Queues a request that the proxy answers itself.
    fn answer_later(&mut self, answer: StepAnswer, runs_first: bool) {
        let database = self.database_at(self.requests_len);
        self.locals.push(LocalStep { position: self.len(), answer, runs_first, database });
    }

    /// The number of queued requests.
    fn len(&self) -> usize {
        self.requests_len + self.locals.len()
    }
}

#[cfg(test)]
mod tests;
