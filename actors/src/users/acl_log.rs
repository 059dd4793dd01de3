//! The logins and requests that the proxy has denied, for ACL LOG. The servers never receive them.
//!
//! Bounds: [`ENTRIES_MAX`] entries with names of at most [`NAME_BYTES_MAX`] bytes. The oldest entry is dropped.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The default of `acllog-max-len` in Redis.
const ENTRIES_MAX: usize = 128;

/// Equal events within this time have one entry, as in Redis.
const GROUP_MS: u64 = 60_000;

/// Longer names of users, keys and channels are truncated.
const NAME_BYTES_MAX: usize = 256;

/// What was denied. The fields are those of ACL LOG.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AclEvent {
    /// `auth`, `command`, `key`, `channel` or `database`.
    pub(crate) reason: &'static str,
    /// `toplevel` or `multi`.
    pub(crate) context: &'static str,
    pub(crate) object: String,
    pub(crate) user: String,
}

/// Equal events, with the time and the client of the last one.
#[derive(Clone, Debug)]
pub(crate) struct AclEntry {
    pub(crate) event: AclEvent,
    pub(crate) count: u64,
    pub(crate) last_ms: u64,
    pub(crate) client: String,
}

/// The logins and requests that the proxy has denied. The newest entry is the first.
#[derive(Debug, Default)]
pub(crate) struct AclLog(Mutex<VecDeque<AclEntry>>);

impl AclLog {
    pub(crate) fn entries(&self) -> MutexGuard<'_, VecDeque<AclEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, event: AclEvent, client: String, now_ms: u64) {
        let mut entries = self.entries();
        let equal = entries.iter().position(|entry| {
            entry.event == event && now_ms.saturating_sub(entry.last_ms) <= GROUP_MS
        });
        let count = equal.and_then(|at| entries.remove(at)).map_or(1, |entry| entry.count + 1);
        entries.push_front(AclEntry { event, count, last_ms: now_ms, client });
        entries.truncate(ENTRIES_MAX);
    }
}

/// A name from a client, truncated and without line breaks.
pub(crate) fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name.get(..NAME_BYTES_MAX).unwrap_or(name)).replace(['\r', '\n'], " ")
}
