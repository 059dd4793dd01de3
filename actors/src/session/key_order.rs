//! Keeps the order of a client's requests for one key in a Redis Cluster.
//!
//! A node can refuse a request and execute the next one of the same pipeline. If they have a key in common, the first one cannot
//! be sent again, and fails (`backend_conn/refused.rs`). This module avoids such errors. There are two cases:
//!
//! * The first request has several keys of a migrating slot, and the node has only some of them (TRYAGAIN).
//!   The node also refuses later requests with the same keys, but not all other requests. So the other
//!   requests wait if they have one of these keys.
//! * The node begins to serve the slot between the two requests. With `cluster_strict_order`, a request waits for every earlier
//!   one with one of its keys.
//!
//! A request waits until the window is empty. Keys are compared by their hashes: a collision only causes a wait.
//!
//! Bounds: [`KEYS_MAX`] keys. Then the next request waits.

use std::hash::BuildHasher;

use command::{Args, CommandTable, Plan, Planned};
use routing::SlotId;

use super::entry::state::{KeysInFlight, StageState};
use super::{SessionActor, replica_reads};
use crate::client::window::ReplyWindow;
use crate::worker::Worker;

/// The most keys of a client that are tracked.
const KEYS_MAX: usize = 4096;

impl KeysInFlight {
    fn hash_of_all(&self, keys: &[&[u8]]) -> u64 {
        self.0.hasher().hash_one(keys)
    }

    /// Whether a request with these keys could be executed before an earlier one that shares a key.
    /// An earlier request with exactly the same keys only counts if `is_strict`, because a node
    /// with a part of the keys refuses both. Also true if no more keys can be tracked.
    fn may_be_overtaken_by(&self, keys: &[&[u8]], is_strict: bool) -> bool {
        let mut earlier = keys.iter().filter_map(|key| self.0.get(&self.0.hasher().hash_one(key)));
        let all = self.hash_of_all(keys);
        self.0.len() >= KEYS_MAX || earlier.any(|earlier| is_strict || *earlier != all)
    }

    fn add(&mut self, keys: &[&[u8]]) {
        let all = self.hash_of_all(keys);
        for key in keys {
            if self.0.len() >= KEYS_MAX {
                break;
            }
            self.0.insert(self.0.hasher().hash_one(key), all);
        }
    }
}

/// Whether a request must wait for the replies to all earlier ones. A request that need not wait is recorded
/// as sent.
#[inline(never)]
pub(super) fn must_wait(
    session: &mut SessionActor,
    commands: &CommandTable,
    planned: &Planned<'_>,
    args: &Args<'_>,
) -> bool {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::defect::has_defect(crate::defect::Defect::NoKeyOrder) {
        return false;
    }
    let config = &session.worker.settings.config;
    let is_strict = config.cluster_strict_order;
    if config.uses_cluster_replicas() && replica_reads::must_wait(session, planned) {
        return true;
    }
    if session.window.is_empty() {
        session.stages.keys_in_flight = None;
    }
    let may_share_slot = match &planned.plan {
        Plan::Forward { .. } | Plan::EvalSha { .. } => {
            planned.command.is_none_or(|command| command.only_key(args.len()).is_none())
        }
        Plan::FanOut(keys) => keys.has_keys_in_same_slot(),
        Plan::Local(_) | Plan::Publish { .. } | Plan::NamedBackend | Plan::Reject(_) => {
            return false;
        }
    };
    if !is_strict && !may_share_slot && session.stages.keys_in_flight.is_none() {
        return false;
    }
    let keys = commands.request_keys(args);
    must_wait_for_keys(&mut session.stages.keys_in_flight, &keys, is_strict, may_share_slot)
}

/// Like [`must_wait`], but for a transaction with these keys.
pub(super) fn must_unit_wait(
    stages: &mut StageState,
    (worker, window): (&Worker, &ReplyWindow),
    slot: SlotId,
    keys: &[&[u8]],
) -> bool {
    if window.is_empty() {
        stages.keys_in_flight = None;
    } else if stages.reads_in_flight.may_see_write_to(&[slot]) {
        return true;
    }
    let is_strict = worker.settings.config.cluster_strict_order;
    must_wait_for_keys(&mut stages.keys_in_flight, keys, is_strict, true)
}

fn must_wait_for_keys(
    earlier: &mut Option<Box<KeysInFlight>>,
    keys: &[&[u8]],
    is_strict: bool,
    may_share_slot: bool,
) -> bool {
    if earlier.as_ref().is_some_and(|earlier| earlier.may_be_overtaken_by(keys, is_strict)) {
        return true;
    }
    if is_strict || (may_share_slot && keys.len() > 1) {
        earlier.get_or_insert_default().add(keys);
    }
    false
}

/// Whether requests with one key need no call of [`must_wait`].
#[inline]
pub(super) fn allows_single_keys(session: &SessionActor) -> bool {
    !session.worker.servers.is_cluster
        || (session.stages.keys_in_flight.is_none()
            && !session.worker.settings.config.cluster_strict_order)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_with_some_of_the_keys_wait() {
        let mut earlier = KeysInFlight::default();
        earlier.add(&[b"a", b"b"]);
        assert!(earlier.may_be_overtaken_by(&[b"b"], false));
        assert!(earlier.may_be_overtaken_by(&[b"c", b"a"], false));
        assert!(!earlier.may_be_overtaken_by(&[b"a", b"b"], false));
        assert!(earlier.may_be_overtaken_by(&[b"a", b"b"], true));
        assert!(!earlier.may_be_overtaken_by(&[b"c"], true));
    }

    #[test]
    fn all_requests_wait_at_the_limit() {
        let keys: Vec<_> = (0..2 * KEYS_MAX).map(usize::to_le_bytes).collect();
        let mut earlier = KeysInFlight::default();
        earlier.add(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
        assert_eq!(earlier.0.len(), KEYS_MAX);
        assert!(earlier.may_be_overtaken_by(&[b"other"], false));
    }
}
