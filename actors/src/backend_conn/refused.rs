//! The requests that a node of a Redis Cluster has refused on this connection, until they are sent again.
//!
//! A node can begin to serve a slot in the middle of a pipeline. It then refuses a request and executes a later one of the same
//! client. If they have a key in common, the first one is overtaken: it must fail, because it would be executed too late.
//!
//! Pure. Keys are compared by their hashes. Bounds: the requests hold credit of their sessions. Requests that
//! the router no longer has are removed with the next tick.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use routing::SlotId;
use smallvec::SmallVec;

/// The hashes of the keys of a request.
pub(super) type KeyHashes = SmallVec<u64, 1>;

/// A client, by `ReplyTo::id`, and a slot.
pub(super) type ClientSlot = (usize, SlotId);

/// Whether a refused request has been overtaken. The connection watches the request as long as this value exists.
#[derive(Debug, Default)]
pub(crate) struct Overtaken(Arc<AtomicBool>);

impl Overtaken {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The refused requests of a connection, by client and slot. A request has no slot here if every
/// later request overtakes it.
#[derive(Debug, Default)]
pub(super) struct Refused(HashMap<(usize, Option<SlotId>), Vec<Watched>>);

/// The keys of a refused request, and its [`Overtaken`].
type Watched = (KeyHashes, Weak<AtomicBool>);

impl Refused {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Watches a refused request.
    pub(super) fn add(&mut self, (client, slot): ClientSlot, keys: KeyHashes) -> Overtaken {
        self.watch((client, Some(slot)), keys)
    }

    /// Watches a request that was refused although the node has its slot. Every later request of the client overtakes it.
    pub(super) fn add_before_all(&mut self, client: usize) -> Overtaken {
        self.watch((client, None), KeyHashes::new())
    }

    fn watch(&mut self, sender: (usize, Option<SlotId>), keys: KeyHashes) -> Overtaken {
        let overtaken = Overtaken::default();
        self.0.entry(sender).or_default().push((keys, Arc::downgrade(&overtaken.0)));
        overtaken
    }

    /// Notes a later request that the node may have executed.
    pub(super) fn note_executed(
        &self,
        (client, slot): ClientSlot,
        keys: impl FnOnce() -> KeyHashes,
    ) {
        let set = |(_, overtaken): &Watched| {
            if let Some(overtaken) = overtaken.upgrade() {
                overtaken.store(true, Ordering::Relaxed);
            }
        };
        self.0.get(&(client, None)).into_iter().flatten().for_each(set);
        let Some(refused) = self.0.get(&(client, Some(slot))) else { return };
        let keys = keys();
        let shares_key =
            |earlier: &KeyHashes| earlier.iter().any(|key| keys.binary_search(key).is_ok());
        refused.iter().filter(|(earlier, _)| shares_key(earlier)).for_each(set);
    }

    /// Removes the requests that have been sent again or have failed.
    pub(super) fn remove_finished(&mut self) {
        self.0.retain(|_, refused| {
            refused.retain(|(_, overtaken)| overtaken.strong_count() > 0);
            !refused.is_empty()
        });
    }
}

/// The sorted hashes of some keys.
pub(super) fn hashes(keys: &[&[u8]]) -> KeyHashes {
    let hash = |key: &&[u8]| {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        hasher.finish()
    };
    let mut hashes: KeyHashes = keys.iter().map(hash).collect();
    hashes.sort_unstable();
    hashes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_of_the_same_client_with_a_common_key_overtakes() {
        let (slot, mut refused) = (SlotId::default(), Refused::default());
        let first = refused.add((1, slot), hashes(&[b"a", b"b"]));
        let second = refused.add((1, slot), hashes(&[b"c"]));
        refused.note_executed((2, slot), || hashes(&[b"a"]));
        refused.note_executed((1, slot), || hashes(&[b"d"]));
        refused.note_executed((1, slot), || hashes(&[]));
        assert!(!first.is_set());
        refused.note_executed((1, slot), || hashes(&[b"d", b"e", b"b"]));
        assert!(first.is_set() && !second.is_set());

        let third = refused.add_before_all(3);
        refused.note_executed((1, slot), || hashes(&[]));
        assert!(!third.is_set());
        refused.note_executed((3, slot), || hashes(&[]));
        assert!(third.is_set());

        drop((first, third));
        refused.remove_finished();
        assert!(!refused.is_empty());
        drop(second);
        refused.remove_finished();
        assert!(refused.is_empty());
    }
}
