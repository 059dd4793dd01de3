//! Removes duplicates while a worker has subscriptions on an old primary and on its successor.
//!
//! The old primary becomes a replica and repeats the messages of the new one. It is the only source of those that were
//! published before the worker had subscribed on the new one. Messages have no ids, so equal ones are counted: clients get each
//! as often as the server that has sent it more often.
//!
//! ```text
//! new primary:      c d d e
//! old primary:  a b c d d
//! clients:      a b c d d e
//! ```
//!
//! Pure. Bounds: the hashes of [`UNMATCHED_MAX`] messages, for the two seconds in which both connections exist. Further messages
//! can arrive twice.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::BuildHasher;

use routing::BackendAddr;

/// The most different messages that only one side has sent.
const UNMATCHED_MAX: usize = 1 << 18;

/// The sender of a message.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Old,
    New,
}

/// See the module. One for all primaries that an update of the slots has replaced.
#[derive(Debug)]
pub(super) struct Succession {
    /// The new primaries.
    pub(super) successors: Vec<BackendAddr>,
    /// By the hash of a message: how much more often the new side has sent it.
    leads: RefCell<HashMap<u64, i64>>,
}

impl Succession {
    pub(super) fn new(successors: Vec<BackendAddr>) -> Self {
        Self { successors, leads: RefCell::default() }
    }

    /// Counts a message. Returns false if clients have got it from the other side.
    pub(super) fn is_first(&self, side: Side, message: &[u8]) -> bool {
        let mut leads = self.leads.borrow_mut();
        let hash = leads.hasher().hash_one(message);
        let step = match side {
            Side::Old => -1,
            Side::New => 1,
        };
        let lead = leads.remove(&hash).unwrap_or(0);
        if lead + step != 0 && leads.len() < UNMATCHED_MAX {
            leads.insert(hash, lead + step);
        }
        lead * step >= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Capital letters are messages of the new primary.
    #[track_caller]
    fn check(received: &str, expected: &str) {
        let succession = Succession::new(Vec::new());
        let delivered = received.bytes().filter(|message| {
            let side = if message.is_ascii_uppercase() { Side::New } else { Side::Old };
            succession.is_first(side, &[message.to_ascii_lowercase()])
        });
        assert_eq!(delivered.map(char::from).collect::<String>(), expected);
    }

    #[test]
    fn each_message_arrives_as_often_as_it_was_published() {
        check("abCcdDEe", "abCdE");
        check("AAaaAa", "AAA");
        check("aaAa", "aaa");
        check("CDabcd", "CDab");
    }
}
