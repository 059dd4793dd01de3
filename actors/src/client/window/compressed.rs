//! Replies with values that may be compressed, see `value_codec`.

use std::rc::Rc;

use command::{CommandId, Merge, ReadValues};

use super::ReplyWindow;
use super::entry::EntryState;
use crate::io::OutBuffer;
use crate::message::reply::Ticket;
use crate::value_codec::ValueCodec;

impl ReplyWindow {
    /// Expands compressed values in the replies for which [`Self::expand`] is called.
    #[must_use]
    pub(crate) fn expanding(self, codec: Option<Rc<ValueCodec>>) -> Self {
        Self { codec, ..self }
    }

    /// The command of a request in the window.
    pub(crate) fn command_of(&self, ticket: Ticket) -> Option<CommandId> {
        self.entries.get(ticket.number().wrapping_sub(self.head) as usize)?.tag.command
    }

    /// Marks a request so that the values in its reply are expanded when it leaves, unless the
    /// proxy has answered it already. The reply is treated as a merge of one part, so it is kept
    /// until it is complete.
    #[cold]
    pub(crate) fn expand(&mut self, ticket: Ticket, values: ReadValues) {
        let index = ticket.number().wrapping_sub(self.head) as usize;
        if !self.entries.get(index).is_some_and(|entry| matches!(entry.state, EntryState::Waiting))
        {
            return;
        }
        self.plan_merge(ticket, Merge::of_one());
        if let Some(EntryState::Merging(merging)) =
            self.entries.get_mut(index).map(|entry| &mut entry.state)
        {
            merging.compressed = Some(values);
        }
    }
}

/// The size of the largest reply that was expanded since the last call; 0 if there is none.
#[inline]
pub(crate) fn take_largest_expanded(window: &mut ReplyWindow) -> usize {
    std::mem::take(&mut window.largest_expanded)
}

/// Whether the next reply has arrived, but stays compressed until the client has read the earlier ones.
#[inline]
pub(crate) fn waits_for_client(window: &ReplyWindow) -> bool {
    window.codec.is_some()
        && window.entries.front().is_some_and(
            |entry| matches!(&entry.state, EntryState::Merging(merging) if merging.is_whole),
        )
}

/// Expands the next replies, after the client has read the earlier ones.
#[cold]
pub(crate) fn continue_expanding(window: &mut ReplyWindow, out: &mut OutBuffer) {
    window.release(out);
}
