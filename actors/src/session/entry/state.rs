//! The part of a session that belongs to its stages.

use std::collections::HashMap;

use bytes::Bytes;
use command::CommandId;
use routing::SlotId;
use smallvec::SmallVec;

use crate::audit::AuditEntry;
use crate::message::reply::Ticket;
use crate::scripts::ScriptDigest;
use crate::session::transaction::Queue;

/// What the stages remember between requests.
#[derive(Default)]
pub(crate) struct StageState {
    /// Whether the next request waits for the replies to all earlier ones.
    pub(crate) waits_for_replies: bool,
    /// The keys of the requests in flight. Only used with a Redis Cluster.
    pub(crate) keys_in_flight: Option<Box<KeysInFlight>>,
    /// The slots of the reads in flight. Only used with replicas of a Redis Cluster.
    pub(crate) reads_in_flight: ReadsInFlight,
    /// An EVALSHA that is repeated if the server does not have the script.
    pub(crate) sent_script: Option<Box<Sent>>,
    /// The last transaction on a shared connection, until its reply arrives.
    pub(crate) sent_unit: Option<Box<SentUnit>>,
    /// A blocking command in a pipeline. Earlier replies briefly wait for its reply, so that one write sends all.
    pub(crate) joined_with: Option<Ticket>,
    /// The call of a script that is new, or whose observation has been prepared.
    pub(crate) observed_script: Option<Ticket>,
    /// The entry of the audit log for the current request, without its result.
    pub(crate) audited: Option<Box<AuditEntry>>,
}

/// An EVALSHA in flight.
pub(crate) struct Sent {
    pub(super) ticket: Ticket,
    pub(super) slot: SlotId,
    pub(super) frame: Bytes,
    pub(super) digest: ScriptDigest,
}

/// The last unit of a session, which may have to run again on a connection of its own.
pub(crate) struct SentUnit {
    pub(crate) ticket: Ticket,
    pub(super) command: Option<CommandId>,
    pub(super) queue: Box<Queue>,
    pub(super) slot: SlotId,
    /// Whether the unit has to run again. It has had no effect, and waits for the replies to earlier
    /// requests.
    pub(super) is_due: bool,
}

/// The keys of requests that must not be overtaken. Maps the hash of each key to the hash of all keys of its
/// request.
#[derive(Default)]
pub(crate) struct KeysInFlight(pub(crate) HashMap<u64, u64>);

/// The slots of the reads since the window was empty.
#[derive(Default)]
pub(crate) struct ReadsInFlight(pub(crate) SmallVec<SlotId, 8>);
