//! Removes duplicates while a worker has subscriptions on an old primary and on its successor.
//!
//! The old primary becomes a replica and repeats the messages of the new one. Keyway's dashboard lets all proxies subscribe on
//! the new one before any of them publishes there, so that these copies are simply ignored.
//!
//! After other promotions, the old primary is the only source of the messages that were published before the
//! worker had subscribed on the new one. Messages have no ids, so equal ones are counted: clients get each
//! message as often as the server with the higher count has sent it. A marker, `|`, ends the counting on both
//! sides at the same place (`overlap`).
//!
//! ```text
//! new primary:      c d d | e a
//! old primary:  a b c d d | e
//! clients:      a b c d d   e a
//! ```
//!
//! Pure. Bounds: the hashes of [`UNMATCHED_MAX`] messages, while both connections exist. Further messages can arrive twice.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::BuildHasher;

use crate::client::topic::Topic;
use crate::stats::slow_log::BackendId;

/// The most different messages that only one side has sent.
const UNMATCHED_MAX: usize = 1 << 18;

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Old,
    New,
}

/// The state that removes duplicates. All primaries that one update of the slots has replaced share it.
#[derive(Debug)]
pub(super) struct Succession {
    /// The channel of the marker. `None` if the worker had subscribed on the new primaries in time, and needs no marker.
    pub(super) marker: Option<Topic>,
    /// The servers that have sent the marker. Behind a host name, both sides have the same address.
    marked: RefCell<Vec<(Side, BackendId)>>,
    /// By the hash of a message: how much more often the new side has sent it.
    leads: RefCell<HashMap<u64, i64>>,
}

impl Succession {
    pub(super) fn new(marker: Option<Topic>) -> Self {
        Self { marker, marked: RefCell::default(), leads: RefCell::default() }
    }

    pub(super) fn note_marker(&self, side: Side, server: BackendId) {
        self.marked.borrow_mut().push((side, server));
    }

    /// Whether the new side alone delivers the further messages that this server sends.
    pub(super) fn is_over_for(&self, side: Side, server: BackendId) -> bool {
        self.marker.is_none() || self.marked.borrow().contains(&(side, server))
    }

    /// Whether clients get a message of a new primary, or of an old one that has become a replica.
    pub(super) fn accepts(&self, side: Side, server: BackendId, message: &[u8]) -> bool {
        if self.is_over_for(side, server) {
            return side == Side::New;
        }
        self.is_first(side, message)
    }

    /// Counts a message. Returns false if clients have got it from the other side.
    fn is_first(&self, side: Side, message: &[u8]) -> bool {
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
        // Opposite signs mean that the other side is ahead, so clients have this message already.
        lead * step >= 0
    }
}

#[cfg(test)]
mod tests {
    use command::TopicKind;

    use super::*;
    use crate::stats::slow_log::BackendNames;

    /// Capital letters are messages of the new primary, and `M` and `m` are the markers.
    #[track_caller]
    fn check(received: &str, expected: &str) {
        let names = BackendNames::default();
        let [old, new] = ["old:1", "new:1"].map(|addr| names.id_of(&addr.parse().unwrap()));
        let marker = Topic::new(TopicKind::Channel, b"marker");
        let succession = Succession::new(Some(marker));
        let mut delivered = String::new();
        for message in received.chars() {
            let (side, server) =
                if message.is_ascii_uppercase() { (Side::New, new) } else { (Side::Old, old) };
            let text = message.to_ascii_lowercase().to_string();
            if text == "m" {
                succession.note_marker(side, server);
            } else if succession.accepts(side, server, text.as_bytes()) {
                delivered.push(message);
            }
        }
        assert_eq!(delivered, expected);
    }

    #[test]
    fn each_message_arrives_as_often_as_it_was_published() {
        check("abCcdDEe", "abCdE");
        check("AAaaAa", "AAA");
        check("aaAa", "aaa");
        check("CDabcd", "CDab");
    }

    #[test]
    fn the_marker_ends_the_counting_whichever_side_leads() {
        // Only the old side has the first `a`.
        check("aamaaAMAA", "aaAA");
        check("AMAAaamaa", "AAAa");
    }
}
