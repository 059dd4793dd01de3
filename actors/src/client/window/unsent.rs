//! Replies that have arrived, but wait in the window for earlier ones.

use super::ReplyWindow;
use super::entry::EntryState;
use crate::message::reply::Ticket;

impl ReplyWindow {
    /// The ticket of the newest request in the window, if any reply or a part of one waits there.
    ///
    /// `may_be_held` is true if a reply may also wait for replicas. Then every request in the
    /// window counts, even one whose reply has not arrived.
    #[must_use]
    pub(crate) fn last_of_unsent(&self, may_be_held: bool) -> Option<Ticket> {
        let is_any = self
            .entries
            .iter()
            .any(|entry| may_be_held || !matches!(entry.state, EntryState::Waiting));
        let len = u32::try_from(self.entries.len()).unwrap_or(0);
        // `head` is the ticket of the oldest entry, so the newest has `head + len - 1`. Ticket
        // numbers wrap around.
        is_any.then(|| Ticket::from_number(self.head.wrapping_add(len).wrapping_sub(1)))
    }

    /// Whether the reply to a request has left the window.
    #[must_use]
    pub(crate) fn is_sent(&self, ticket: Ticket) -> bool {
        // Ticket numbers wrap around, so `ticket < head` would be wrong. The distance from `head`
        // is small for a ticket in the window. For an earlier ticket, it wraps to the upper half of
        // the range.
        ticket.number().wrapping_sub(self.head) > u32::MAX / 2
    }
}

/// Whether the client receives the reply to this request next, as the server sends it.
pub(crate) fn is_next_unchanged(window: &ReplyWindow, ticket: Ticket) -> bool {
    ticket.number() == window.head
        && window.entries.front().is_some_and(|entry| {
            !entry.is_muted && matches!(entry.state, EntryState::Waiting | EntryState::Leaving)
        })
}
