//! Chooses how a transaction reaches its servers.

use routing::placement::KeySlots;

use super::{Queue, Watched};

/// The most requests of a transaction on a shared connection. A larger transaction gains little there, and
/// delays other clients.
const REQUESTS_MAX: usize = 1024;
const BYTES_MAX: usize = 256 * 1024;

/// The most replies of a fixed size that are small together.
const SMALL_REPLIES_MAX: usize = 64;

/// The connection on which a transaction runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Executor {
    /// A shared connection (`entry/units.rs`). A dedicated connection is used while the shared one cannot
    /// take the transaction.
    Shared,
    /// The connection on which the server tracks the client.
    Tracked,
    /// A dedicated connection for each server of the keys.
    Split,
    /// A dedicated connection, which may already watch keys.
    Dedicated,
}

impl Queue {
    pub(in crate::session) fn executor(&self, watched: &Watched, is_tracking: bool) -> Executor {
        if !matches!(watched, Watched::Nothing) {
            Executor::Dedicated
        } else if self.may_split() {
            Executor::Split
        } else if is_tracking && self.needs_no_preparation() {
            Executor::Tracked
        } else if !is_tracking && self.is_ordinary() {
            Executor::Shared
        } else {
            Executor::Dedicated
        }
    }

    /// Whether the keys of the transaction may be on several servers.
    pub(super) fn may_split(&self) -> bool {
        self.splits && self.slots.len() > 1 && !self.has_select()
    }

    /// Whether the keys of the transaction are in several slots. The slots are computed again,
    /// because the placement rules may have changed since the first keys were queued. If they are
    /// in one slot, `slots` is reduced to it.
    #[cold]
    pub(super) fn is_apart(&mut self, slots: KeySlots<'_>) -> bool {
        let last = self.slots.last().copied();
        let is_apart =
            self.has_select() || self.keys.names.iter().any(|key| Some(slots.slot_of(key)) != last);
        if !is_apart {
            self.slots = Vec::from_iter(last);
        }
        is_apart
    }

    /// Whether the transaction can be sent in one write, on a connection that keeps its user and its
    /// database.
    fn needs_no_preparation(&self) -> bool {
        self.scripts.is_empty()
            && self.script_user.is_none()
            && !self.has_select()
            && self.requests_len < usize::from(u16::MAX - 2)
    }

    /// Whether one server executes all requests, the requests leave the connection unchanged, and the client
    /// gets the reply of the server unchanged.
    fn is_ordinary(&self) -> bool {
        let has_changes =
            !self.locals.is_empty() || !self.published.is_empty() || !self.compressed.is_empty();
        !(self.has_error || self.has_local || self.runs_script || has_changes)
            && self.requests_len <= REQUESTS_MAX
            && self.requests.len() <= BYTES_MAX
    }

    /// Whether the reply to EXEC may be large.
    pub(in crate::session) fn may_have_large_reply(&self) -> bool {
        self.reads_data || self.requests_len > SMALL_REPLIES_MAX
    }
}
