//! The order of requests for keys that are being moved.
//!
//! ```text
//!   R1 {a, b}   R2 {a}   R3 {c}        a: R1 R2     R1 can be executed when a and b were released,
//!                                      b: R1        R2 after R1,
//!                                      c: R3        R3 when c was released.
//! ```
//!
//! Each key has a queue of the requests that use it. A request is in the queues of all its keys. It can
//! be executed when it is the first one in each of them. A key has an entry only while requests wait
//! for it.
//!
//! Pure. Bounds: the windows of the sessions bound the requests.
//!
//! Invariants: N-3 requests that share a moving key leave the migrator in the order in which they have
//! entered it. Q-1 a request in the migrator is in the queue of each of its keys once, and in no other.

use std::collections::hash_map::{Entry as MapEntry, HashMap};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use smallvec::SmallVec;

/// A key of a database.
pub(super) type Key = (u16, Bytes);

/// The keys of a request.
pub(super) type Keys = SmallVec<Key, 1>;

/// Identifies a request. Ids grow with each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct EntryId(u64);

/// The state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyState {
    /// The source may have the key. No command for it was sent.
    Unrequested,
    /// The key waits in a lane or is being moved.
    Requested,
    /// The target has its value, and replicas have to confirm the move (`durable.rs`). The id identifies the latest
    /// release of the key: requests from this one on have entered after it began.
    Copied(EntryId),
    /// The replicas did not confirm the move. The next request begins it again.
    Unconfirmed,
    /// The source does not have the key, and does not get it again.
    Released,
}

#[derive(Debug)]
struct KeyQueue {
    state: KeyState,
    entries: VecDeque<EntryId>,
}

#[derive(Debug)]
struct Entry<P> {
    keys: Keys,
    payload: P,
}

/// The requests that wait for moving keys, in one queue per key. `P` is the payload of a request.
#[derive(Debug)]
pub(super) struct KeyQueues<P> {
    queues: HashMap<Key, KeyQueue>,
    entries: BTreeMap<EntryId, Entry<P>>,
    next: u64,
}

impl<P> Default for KeyQueues<P> {
    fn default() -> Self {
        Self { queues: HashMap::new(), entries: BTreeMap::new(), next: 0 }
    }
}

impl<P> KeyQueues<P> {
    /// The payloads of all requests, in the order of entry.
    pub(super) fn payloads(&self) -> impl Iterator<Item = &P> {
        self.entries.values().map(|entry| &entry.payload)
    }

    /// The id that the next request gets.
    pub(super) fn next_id(&self) -> EntryId {
        EntryId(self.next)
    }

    /// Whether a request waits for a key.
    pub(super) fn is_waited_for(&self, key: &Key) -> bool {
        self.queues.contains_key(key)
    }

    /// Adds a request with at least one key, without duplicates. `state_of` returns the state of a key
    /// that has no queue yet.
    pub(super) fn enter(
        &mut self,
        keys: Keys,
        payload: P,
        mut state_of: impl FnMut(&Key) -> KeyState,
    ) -> EntryId {
        let id = EntryId(self.next);
        self.next += 1;
        for key in &keys {
            match self.queues.entry(key.clone()) {
                MapEntry::Occupied(queue) => queue.into_mut().entries.push_back(id),
                MapEntry::Vacant(place) => {
                    let entries = VecDeque::from([id]);
                    place.insert(KeyQueue { state: state_of(key), entries });
                }
            }
        }
        self.entries.insert(id, Entry { keys, payload });
        id
    }

    /// The keys of a request; none if it was removed.
    pub(super) fn keys(&self, id: EntryId) -> &[Key] {
        self.entries.get(&id).map_or(&[], |entry| &entry.keys)
    }

    pub(super) fn payload(&self, id: EntryId) -> Option<&P> {
        self.entries.get(&id).map(|entry| &entry.payload)
    }

    pub(super) fn payload_mut(&mut self, id: EntryId) -> Option<&mut P> {
        self.entries.get_mut(&id).map(|entry| &mut entry.payload)
    }

    /// The state of a key; `None` if no request waits for it.
    pub(super) fn state(&self, key: &Key) -> Option<KeyState> {
        self.queues.get(key).map(|queue| queue.state)
    }

    /// Sets the state of a key if a request waits for it.
    pub(super) fn set_state(&mut self, key: &Key, state: KeyState) {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.state = state;
        }
    }

    /// Whether a request is the first one for all its keys (N-3).
    pub(super) fn is_first(&self, id: EntryId) -> bool {
        self.keys(id)
            .iter()
            .all(|key| self.queues.get(key).is_some_and(|queue| queue.entries.front() == Some(&id)))
    }

    /// Whether the source has released all keys of a request.
    pub(super) fn are_keys_released(&self, id: EntryId) -> bool {
        self.keys(id).iter().all(|key| self.state(key) == Some(KeyState::Released))
    }

    /// The first request for a key.
    pub(super) fn first(&self, key: &Key) -> Option<EntryId> {
        self.queues.get(key)?.entries.front().copied()
    }

    /// The requests that wait for any of some keys, in the order of entry.
    pub(super) fn waiting_for(&self, keys: &[Key]) -> BTreeSet<EntryId> {
        let queues = keys.iter().filter_map(|key| self.queues.get(key));
        queues.flat_map(|queue| queue.entries.iter().copied()).collect()
    }

    /// Removes a request from all queues, at any position. The caller checks the requests that are first
    /// for its keys now.
    pub(super) fn remove(&mut self, id: EntryId) -> Option<(Keys, P)> {
        let Entry { keys, payload } = self.entries.remove(&id)?;
        for key in &keys {
            if let MapEntry::Occupied(mut queue) = self.queues.entry(key.clone()) {
                queue.get_mut().entries.retain(|entry| *entry != id);
                if queue.get().entries.is_empty() {
                    queue.remove();
                }
            }
        }
        Some((keys, payload))
    }
}

#[cfg(test)]
mod tests;
