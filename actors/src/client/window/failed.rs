//! What the session needs from the window when a request fails: see `session/failures.rs`.

use command::CommandId;

use super::ReplyWindow;
use super::entry::EntryState;
use crate::message::reply::Ticket;
use crate::stats::latency::RequestClass;

/// A request whose reply the client awaits.
pub(crate) struct Awaited {
    /// `None` if there is no such command.
    pub(crate) command: Option<CommandId>,
    /// Whether the router has split the request over several servers.
    pub(crate) is_split: bool,
}

impl ReplyWindow {
    /// The request with this ticket. `None` if it has left the window, or its reply is switched off.
    pub(crate) fn awaited(&self, ticket: Ticket) -> Option<Awaited> {
        let entry = self.entries.get(self.position(ticket)).filter(|entry| !entry.is_muted)?;
        let is_merged = matches!(entry.state, EntryState::Merging(_));
        let is_split = is_merged && entry.tag.class == RequestClass::FanOut;
        Some(Awaited { command: entry.tag.command, is_split })
    }

    /// Discards the replies to this request and to all later ones.
    pub(crate) fn mute_from(&mut self, ticket: Ticket) {
        let position = self.position(ticket);
        for entry in self.entries.iter_mut().skip(position) {
            entry.is_muted = true;
        }
    }

    /// The index of a ticket in `entries`. For a request that has left, the subtraction wraps to an
    /// index beyond the end.
    fn position(&self, ticket: Ticket) -> usize {
        ticket.number().wrapping_sub(self.head) as usize
    }
}
