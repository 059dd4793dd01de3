//! Whether sessions with a deep pipeline can leave the shared connections (`session/bulk.rs`).
//!
//! A server may refuse further connections, for example at its `maxclients`, while the shared one still works. So sessions only ask for
//! the other connections, and use them when the router has opened all of them.

use std::cell::Cell;

use crate::message::expected_reply::ReplyClass;

/// The classes to which a deep session can change.
const CLASSES: [ReplyClass; 2] = [ReplyClass::Bulk, ReplyClass::Large];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unused,
    Requested,
    Ready,
}

/// The state of the connections of each of the [`CLASSES`].
#[derive(Debug, Default)]
pub(crate) struct BulkConns([Cell<State>; CLASSES.len()]);

impl BulkConns {
    /// Asks the router to open the connections of a class, and to keep them.
    pub(crate) fn request(&self, class: ReplyClass) {
        if let Some(state) = self.state(class)
            && state.get() == State::Unused
        {
            state.set(State::Requested);
        }
    }

    pub(crate) fn are_ready(&self, class: ReplyClass) -> bool {
        self.state(class).is_some_and(|state| state.get() == State::Ready)
    }

    /// Calls `open` for each requested class. `open` returns whether all connections of the class are ready.
    pub(crate) fn update(&self, mut open: impl FnMut(ReplyClass) -> bool) {
        for (class, state) in CLASSES.into_iter().zip(&self.0) {
            if state.get() != State::Unused {
                state.set(if open(class) { State::Ready } else { State::Requested });
            }
        }
    }

    fn state(&self, class: ReplyClass) -> Option<&Cell<State>> {
        self.0.get(CLASSES.iter().position(|other| *other == class)?)
    }
}
