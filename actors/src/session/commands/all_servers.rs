//! Commands that concern all servers: they run on each of them, and the replies are merged.
//!
//! ```text
//! FLUSHALL ─► list of servers ─┬─ FLUSHALL ─► server 1 ─► OK ─┐
//!                              └─ FLUSHALL ─► server 2 ─► OK ─┴─► OK
//! ```
//!
//! The list comes from the slot table. For commands over all keys of a Redis Cluster, it comes from the nodes
//! (`servers/survey.rs`). The list can change during a command. Reads are then repeated, and writes are also
//! sent to the new servers.
//!
//! Bounds: the replies of the servers together have at most `session_output_bytes_max` bytes. Each
//! client runs one such command at a time.

mod elements;
mod functions;
mod key_space;
mod scan;
mod scripts;
mod wait;

use bytes::Bytes;
use command::AllServersCommand;

use super::{Call, OnDisconnect, operator};
use crate::message::client_error::RequestFailure;
use crate::servers::survey::{SurveyError, recent_survey, survey};
use crate::servers::{ServerList, Servers};
use crate::session::reply_writer::{ReplyFormat, ReplyWriter};

/// How often a command is repeated because the slot table has changed meanwhile.
const PASSES_MAX: usize = 4;

const UNKNOWN_NODE: &str =
    "TRYAGAIN keys may be on a node of the cluster whose address the proxy does not have";

/// The encoded reply of a command, or why it failed.
type Merged = Result<Vec<u8>, Failure>;

/// Why a command for all servers fails.
#[derive(Debug)]
enum Failure {
    /// The proxy could not send the requests.
    Proxy(RequestFailure),
    /// The encoded error of a server, which has executed nothing.
    Server(Bytes),
    /// The encoded error of a server, while other servers have executed the command.
    Partial(Bytes),
    /// An error of the proxy.
    Text(&'static str),
}

/// Runs a command.
pub(super) fn run(command: AllServersCommand, call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match command {
        AllServersCommand::DbSize => key_space::dbsize(call),
        AllServersCommand::Scan => scan::scan(call, reply),
        AllServersCommand::Keys => key_space::keys(call),
        AllServersCommand::RandomKey => key_space::random_key(call),
        AllServersCommand::Flush => key_space::flush(call),
        AllServersCommand::SwapDb => key_space::swap_db(call, reply),
        AllServersCommand::Wait => wait::wait(call),
        AllServersCommand::ScriptLoad => scripts::load(call),
        AllServersCommand::ScriptExists => scripts::exists(call),
        AllServersCommand::ScriptFlush => scripts::flush(call),
        AllServersCommand::Kill => scripts::kill(call),
        AllServersCommand::FunctionLoad => functions::load(call),
        AllServersCommand::FunctionDelete => functions::delete(call),
        AllServersCommand::FunctionFlush => functions::flush(call),
        AllServersCommand::FunctionRestore => functions::restore(call),
        AllServersCommand::FunctionStats => functions::stats(call),
        AllServersCommand::MemoryDoctor => operator::all_servers(call),
        AllServersCommand::MemoryStats => operator::memory_stats(call),
    }
}

impl From<SurveyError> for Failure {
    fn from(error: SurveyError) -> Self {
        match error {
            SurveyError::Proxy(failure) => Self::Proxy(failure),
            SurveyError::Node(error) => Self::Server(error),
            SurveyError::UnknownNode => Self::Text(UNKNOWN_NODE),
        }
    }
}

impl Failure {
    fn write(&self, reply: &mut ReplyWriter<'_>, format: ReplyFormat) {
        match self {
            Self::Proxy(failure) => reply.error(failure.to_client(format.dialect)),
            Self::Server(error) => reply.buffer().extend_from_slice(error),
            Self::Partial(error) => {
                let error = String::from_utf8_lossy(error);
                let error = error.trim_start_matches('-').trim_end();
                reply.error(&format!(
                    "ERR only some servers have executed the command, repeat it: {error}"
                ));
            }
            Self::Text(text) => reply.error(text),
        }
    }
}

impl Call<'_> {
    /// Replies later with the merged reply of all servers.
    fn merge(
        &mut self,
        on_disconnect: OnDisconnect,
        merged: impl Future<Output = Merged> + 'static,
    ) {
        let format = self.format;
        self.defer(on_disconnect, async move {
            match merged.await {
                Ok(reply) => reply,
                Err(failure) => {
                    let mut encoded = Vec::new();
                    failure.write(&mut ReplyWriter::new(&mut encoded, format), format);
                    encoded
                }
            }
        });
    }

    /// The request of the client, for servers.
    fn request(&self) -> Bytes {
        let words: Vec<&[u8]> = self.args.iter().collect();
        encoded(&words)
    }
}

fn encoded(words: &[&[u8]]) -> Bytes {
    let mut request = Vec::new();
    resp::encode::request(&mut request, words);
    request.into()
}

fn is_error(reply: &[u8]) -> bool {
    // An empty reply means that the worker is stopping.
    reply.is_empty() || reply.starts_with(b"-")
}

/// The current servers.
async fn list(servers: &Servers) -> Result<ServerList, Failure> {
    servers.list().await.map_err(Failure::Proxy)
}

/// Whether the slot table has changed since this list was made.
async fn has_changed(servers: &Servers, since: &ServerList) -> Result<bool, Failure> {
    Ok(list(servers).await?.epoch != since.epoch)
}

/// Whether a command has failed because a node of a Redis Cluster has become a replica. The servers have then changed.
async fn follow_failover<T>(
    servers: &Servers,
    list: &ServerList,
    merged: &Result<T, Failure>,
) -> bool {
    match merged {
        Err(Failure::Server(error) | Failure::Partial(error)) => {
            servers.follow_failover(list, error).await
        }
        _ => false,
    }
}

/// Repeats a read that fails while the slot table changes: the proxy disconnects from servers without
/// slots.
async fn repeated<T>(
    servers: &Servers,
    read: impl AsyncFn(&ServerList) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut passes = 1;
    loop {
        let list = list(servers).await?;
        let result = read(&list).await;
        if result.is_ok() || passes == PASSES_MAX || !has_changed(servers, &list).await? {
            return result;
        }
        passes += 1;
    }
}

/// Like [`repeated`], but for a read of keys. The first attempt uses the servers that had keys a moment ago.
async fn repeated_on_keys<T>(
    servers: &Servers,
    read: impl AsyncFn(&ServerList) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut list = recent_survey(servers).await?;
    for _ in 1..PASSES_MAX {
        let failure = match read(&list).await {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        };
        match survey(servers).await {
            Ok(now) if now != list => list = now,
            _ => return Err(failure),
        }
    }
    read(&list).await
}

/// The replies to a read, if all servers have executed it.
fn all_read(replies: Vec<Bytes>) -> Result<Vec<Bytes>, Failure> {
    match replies.iter().find(|reply| is_error(reply)) {
        Some(error) => Err(Failure::Server(error.clone())),
        None => Ok(replies),
    }
}

/// The first reply to a write, if all servers have executed it.
fn all_written(replies: &[Bytes]) -> Merged {
    let error = replies.iter().find(|reply| is_error(reply));
    match (error, replies.first()) {
        (Some(error), _) if replies.iter().all(|reply| is_error(reply)) => {
            Err(Failure::Server(error.clone()))
        }
        (Some(error), _) => Err(Failure::Partial(error.clone())),
        (None, Some(first)) => Ok(first.to_vec()),
        (None, None) => Err(Failure::Proxy(RequestFailure::SlotOffline)),
    }
}
