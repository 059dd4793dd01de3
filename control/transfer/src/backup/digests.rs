//! A hash of each key of a snapshot that does not depend on how its server has stored the value.
//!
//! Bounds: one hasher.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::mem::take;

use rdb::{KeyHeader, RdbFormat, ValuePart, Visitor};

use crate::shared::compare::score_bits;

/// What both sides of a comparison must have in common.
#[derive(Clone, Copy)]
pub(super) struct DigestRules {
    /// The format of the server.
    pub(super) format: RdbFormat,
    /// Whether the consumer groups of streams are compared. Each format stores them differently, so this
    /// needs files in the format of the server.
    pub(super) has_groups: bool,
    /// Keys and fields that expire before this time are left out, because only one side may still have them.
    pub(super) horizon_ms: u64,
}

/// Receives the keys of a snapshot, and passes their digests on.
pub(super) struct KeyDigests<'a> {
    /// Whether a key is compared.
    pub(super) is_wanted: &'a dyn Fn(u32, &[u8]) -> bool,
    /// Receives each compared key with its digest.
    pub(super) found: &'a mut dyn FnMut(&KeyHeader, u64),
    pub(super) rules: DigestRules,
    pub(super) value: ValueDigest,
}

/// The state of the current value.
#[derive(Default)]
pub(super) struct ValueDigest {
    /// The hash of the parts whose order matters, such as the items of a list.
    ordered: DefaultHasher,
    /// The sum of the hashes of the parts whose order does not matter, such as the members of a set.
    unordered: u64,
    has_parts: bool,
}

/// The hash of a value. It may only be compared within this process, because the algorithm of
/// `DefaultHasher` may change.
pub(super) fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl ValueDigest {
    fn add(&mut self, part: ValuePart<'_>) {
        self.has_parts = true;
        let mut add_unordered = |hash| self.unordered = self.unordered.wrapping_add(hash);
        match part {
            ValuePart::Member(member) => add_unordered(hash_of(member)),
            ValuePart::Scored { member, score } => {
                add_unordered(hash_of((member, score_bits(score))));
            }
            ValuePart::Field { name, value, deadline } => {
                add_unordered(hash_of((name, value, deadline)));
            }
            // The pieces of a string depend on its compression, so their lengths must not count.
            ValuePart::Text { bytes, .. } => self.ordered.write(bytes),
            ValuePart::Item(item) => item.hash(&mut self.ordered),
            ValuePart::Entry { id, fields } => (id.to_string(), fields).hash(&mut self.ordered),
            ValuePart::StreamEnd { groups, last_id, .. } => {
                (groups, last_id.to_string()).hash(&mut self.ordered);
            }
            // A module may write the same value in another order, so only its type counts.
            ValuePart::Payload(payload) => rdb::module_type(payload).hash(&mut self.ordered),
            ValuePart::StreamStart | ValuePart::End { .. } => {}
        }
    }
}

impl Visitor for KeyDigests<'_> {
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat> {
        (self.is_wanted)(database, name).then_some(self.rules.format)
    }

    fn visit(&mut self, key: &KeyHeader, part: ValuePart<'_>) {
        let expires_soon =
            |deadline: Option<u64>| deadline.is_some_and(|time| time <= self.rules.horizon_ms);
        match part {
            ValuePart::Field { deadline, .. } if expires_soon(deadline) => {}
            ValuePart::StreamEnd { last_id, history, .. } if !self.rules.has_groups => {
                self.value.add(ValuePart::StreamEnd { groups: &[], last_id, history });
            }
            ValuePart::End { .. } => {
                let value = take(&mut self.value);
                // A hash whose fields all expire soon has no parts, and is left out like an
                // expiring key.
                if value.has_parts && !expires_soon(key.deadline) {
                    let content = (value.ordered.finish(), value.unordered);
                    (self.found)(key, hash_of((key.database, &key.name, key.deadline, content)));
                }
            }
            part => self.value.add(part),
        }
    }

    fn needs_elements(&self) -> bool {
        true
    }

    fn may_lose_metadata(&self) -> bool {
        true
    }
}
