//! The commands that the proxy answers itself.
//!
//! [`run`] is the table of all of them. A handler is a function with the same two parameters: a
//! [`Call`], which has the arguments and the state of the client, and a writer for the reply. There
//! is one file per family of commands.
//!
//! A handler writes its reply, or calls [`Call::ask`] if other actors have the answer. It does not
//! access the socket: [`Effects`] contain the changes to the connection.
//!
//! Commands for which [`LocalCommand::runs_alone`] is true send requests to servers themselves,
//! with [`Call::servers`]. Their replies are deferred. They *run alone*: they wait for the replies
//! to the client's earlier requests, and its later requests wait for them.
//!
//! Bounds: one deferred reply per request, and each request takes room in the window. Queries to
//! other actors have a deadline, [`ANSWER_TIMEOUT`].

mod all_servers;
mod auth;
mod blocking;
mod client;
mod cluster;
mod connection;
mod dedicated;
mod hello;
mod hot_keys;
mod info;
mod latency;
mod merged_keys;
mod operator;
mod parameters;
mod proxy;
mod pubsub;
mod server;
mod slots;
mod slowlog;
mod tracking;
mod transaction;

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use actix::MailboxError;
use command::{
    Args, ClientCommand, Command, LatencyCommand, LocalCommand, PubSubCommand, SlowLogCommand,
    TrackingCommand, TransactionCommand,
};

use super::Links;
use super::client_state::ClientState;
use super::dialect_rules::DialectRules;
use super::reply_writer::{ReplyFormat, ReplyWriter};
use crate::message::client_error::{CloseReason, RequestFailure};
use crate::servers::Servers;
use crate::worker::Worker;

pub(super) use hello::login_of_hello;
pub(super) use tracking::after_invalidations;

/// The time that other actors have to answer a query.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A reply that is not available yet, encoded.
pub(super) type DeferredReply = Pin<Box<dyn Future<Output = Vec<u8>>>>;

/// What happens to a deferred reply when the client disconnects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OnDisconnect {
    /// The command continues to its end.
    #[default]
    Finish,
    /// The command is cancelled: its future is dropped. This also happens if the client only closes its
    /// sending direction, so `Cancel` is for commands that may wait without a limit, or that register the
    /// client somewhere.
    Cancel,
}

/// What a command changes about the connection, apart from the state of the client.
#[derive(Default)]
pub(super) struct Effects {
    /// Closes the connection after the replies to this and all earlier requests.
    pub(super) close: Option<CloseReason>,
    /// Processes the next request only after all earlier ones have their replies.
    pub(super) is_barrier: bool,
    /// The reply, if the handler has written none.
    pub(super) deferred: Option<DeferredReply>,
    pub(super) on_disconnect: OnDisconnect,
    /// The keys of a command that has run on a connection without tracking, if the client caches keys.
    pub(super) untracked_keys: Vec<Box<[u8]>>,
}

/// One call of a command. The number of arguments is already checked.
pub(super) struct Call<'c> {
    pub(super) args: &'c Args<'c>,
    pub(super) command: &'c Command,
    pub(super) client: &'c mut ClientState,
    pub(super) worker: &'c Rc<Worker>,
    pub(super) links: &'c Rc<Links>,
    pub(super) format: ReplyFormat,
    pub(super) effects: &'c mut Effects,
}

/// Runs a command.
pub(super) fn run(command: LocalCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match command {
        LocalCommand::Ping => connection::ping(call, reply),
        LocalCommand::WhoAmI => reply.bulk(call.client.record.user.borrow().as_bytes()),
        LocalCommand::Echo => connection::echo(call, reply),
        LocalCommand::Quit => connection::quit(call, reply),
        LocalCommand::Reset => connection::reset(call, reply),
        LocalCommand::Select => connection::select(call, reply),
        LocalCommand::Auth => auth::auth(call, reply),
        LocalCommand::Hello => hello::hello(call, reply),
        LocalCommand::Time => server::time(reply),
        LocalCommand::Role => server::role(reply),
        LocalCommand::Lolwut => server::lolwut(call, reply),
        LocalCommand::Command => server::command(call, reply),
        LocalCommand::ScriptShow => server::show_script(call),
        LocalCommand::AllServers(command) => all_servers::run(command, call, reply),
        LocalCommand::Blocking => blocking::block(call),
        LocalCommand::MergedKeys => merged_keys::merge(call),
        LocalCommand::Transaction(TransactionCommand::Multi) => transaction::multi(call, reply),
        LocalCommand::Transaction(TransactionCommand::Exec) => transaction::exec(call, reply),
        LocalCommand::Transaction(TransactionCommand::Discard) => transaction::discard(call, reply),
        LocalCommand::Transaction(TransactionCommand::Watch) => transaction::watch(call, reply),
        LocalCommand::Transaction(TransactionCommand::Unwatch) => transaction::unwatch(call, reply),
        LocalCommand::Transaction(TransactionCommand::Script) => transaction::script(call),
        LocalCommand::Info => info::info(call, reply),
        LocalCommand::ConfigGet => parameters::get(call),
        LocalCommand::ConfigCompare => parameters::compare(call),
        LocalCommand::SlotsMapping => slots::mapping(call, reply),
        LocalCommand::SlotsHashKey => slots::hash_key(call, reply),
        LocalCommand::Client(ClientCommand::Id) => client::id(call, reply),
        LocalCommand::Client(ClientCommand::SetName) => client::set_name(call, reply),
        LocalCommand::Client(ClientCommand::GetName) => client::get_name(call, reply),
        LocalCommand::Client(ClientCommand::SetInfo) => client::set_info(call, reply),
        LocalCommand::Client(ClientCommand::Info) => client::info(call, reply),
        LocalCommand::Client(ClientCommand::List) => client::list(call, reply),
        LocalCommand::Client(ClientCommand::Kill) => client::kill(call, reply),
        LocalCommand::Client(ClientCommand::Unblock) => client::unblock(call, reply),
        LocalCommand::Client(ClientCommand::Reply) => client::reply_mode(call, reply),
        LocalCommand::Client(ClientCommand::NoEvict) => client::no_evict(call, reply),
        LocalCommand::Client(ClientCommand::Capabilities) => reply.ok(),
        LocalCommand::Monitor => server::monitor(call, reply),
        LocalCommand::Tracking(TrackingCommand::Change) => tracking::change(call, reply),
        LocalCommand::Tracking(TrackingCommand::Caching) => tracking::caching(call, reply),
        LocalCommand::Tracking(TrackingCommand::Redirection) => tracking::redirection(call, reply),
        LocalCommand::Tracking(TrackingCommand::Info) => tracking::info(call, reply),
        LocalCommand::PubSub(command) => run_pubsub(command, call, reply),
        LocalCommand::SlowLog(SlowLogCommand::Get) => slowlog::get(call, reply),
        LocalCommand::SlowLog(SlowLogCommand::Len) => slowlog::len(call),
        LocalCommand::SlowLog(SlowLogCommand::Reset) => slowlog::reset(call),
        LocalCommand::Latency(LatencyCommand::Latest) => latency::latest(call),
        LocalCommand::Latency(LatencyCommand::History) => latency::history(call),
        LocalCommand::Latency(LatencyCommand::Reset) => latency::reset(call),
        LocalCommand::Latency(LatencyCommand::Histogram) => latency::histogram(call, reply),
        LocalCommand::Latency(LatencyCommand::Doctor) => latency::doctor(call),
        LocalCommand::Operator(command) => operator::run(command, call, reply),
        LocalCommand::Proxy(command) => proxy::run(command, call, reply),
        LocalCommand::HotKeys => hot_keys::hot_keys(call, reply),
        LocalCommand::HotKeyReport => hot_keys::report(call),
        LocalCommand::Cluster(command) => cluster::run(command, call, reply),
        LocalCommand::ConfigHelp
        | LocalCommand::Client(ClientCommand::Help)
        | LocalCommand::SlowLog(SlowLogCommand::Help)
        | LocalCommand::Latency(LatencyCommand::Help) => server::help(call, reply),
    }
}

fn run_pubsub(command: PubSubCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match command {
        PubSubCommand::Subscribe(kind) => pubsub::subscribe(call, reply, kind),
        PubSubCommand::Unsubscribe(kind) => pubsub::unsubscribe(call, reply, kind),
        PubSubCommand::List(kind) => pubsub::list(call, reply, kind),
        PubSubCommand::CountClients(kind) => pubsub::count_clients(call, reply, kind),
        PubSubCommand::CountPatterns => pubsub::count_patterns(call, reply),
        PubSubCommand::Help => server::help(call, reply),
    }
}

impl Call<'_> {
    fn rules(&self) -> &'static DialectRules {
        DialectRules::of(self.format.dialect)
    }

    /// Access to servers, for commands that run alone.
    fn servers(&self) -> Servers {
        Servers::new(self.worker, &self.links.router, self.client.mode())
            .for_client(self.client.replies.reply_to())
    }

    /// Replies later, with the encoded reply that the future `reply` returns.
    fn defer(
        &mut self,
        on_disconnect: OnDisconnect,
        reply: impl Future<Output = Vec<u8>> + 'static,
    ) {
        self.effects.on_disconnect = on_disconnect;
        self.effects.deferred = Some(Box::pin(reply));
    }

    /// Replies with the answer of another actor, or with an error if there is none in time. Later
    /// requests are processed meanwhile; the window keeps the order of the replies.
    fn ask<T: 'static>(
        &mut self,
        answer: impl Future<Output = Result<T, MailboxError>> + 'static,
        write: impl FnOnce(T, &mut ReplyWriter<'_>) + 'static,
    ) {
        let format = self.format;
        self.effects.deferred = Some(Box::pin(async move {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
            let mut encoded = Vec::new();
            let mut reply = ReplyWriter::new(&mut encoded, format);
            match answer {
                Ok(Ok(answer)) => write(answer, &mut reply),
                _ => reply.error(RequestFailure::ProxyTimeout.to_client(format.dialect)),
            }
            encoded
        }));
    }

    /// Reports the keys that the command reads to a client that caches keys. The server cannot report them,
    /// because the command runs on another connection.
    fn report_untracked(&mut self, keys: &[Box<[u8]>]) {
        if self.client.record.tracking.get().is_some() {
            self.effects.untracked_keys = keys.to_vec();
        }
    }

    /// Replies with answers of [`Workers`](crate::queries::Workers), which omit busy workers.
    fn ask_workers<T: 'static>(
        &mut self,
        answers: impl Future<Output = T> + 'static,
        write: impl FnOnce(T, &mut ReplyWriter<'_>) + 'static,
    ) {
        self.ask(async { Ok(answers.await) }, write);
    }
}

/// A number as Redis parses it: without a plus sign and without leading zeros.
fn parse_integer(bytes: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_canonical = digits == "0" && text == "0"
        || digits.starts_with(|first: char| ('1'..='9').contains(&first));
    if is_canonical { text.parse().ok() } else { None }
}

/// A text that CLIENT LIST can contain: printable ASCII without spaces.
fn parse_client_text(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    text.bytes().all(|byte| byte.is_ascii_graphic()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<i64>) {
        assert_eq!(parse_integer(text.as_bytes()), expected, "`{text}`");
    }

    #[test]
    fn integers_are_parsed_as_in_redis() {
        check("0", Some(0));
        check("15", Some(15));
        check("-1", Some(-1));
        check("9223372036854775807", Some(i64::MAX));
        for text in ["", "-", "+1", "01", "-0", "1 ", " 1", "1x", "9223372036854775808", "é"] {
            check(text, None);
        }
    }
}
