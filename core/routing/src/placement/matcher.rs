//! Finds the first rule for a key. Each request passes here, so most rules are ruled out with a few instructions.
//!
//! Pure. Bounds: [`RULES_MAX`] rules.

use super::{PlacementRule, RULES_MAX};
use crate::key_space::contains;
use crate::{KeySpace, SlotId};

/// See the module.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Matcher {
    entries: Vec<Entry>,
    /// For each first byte, a bit for each rule that may match. Most keys have none.
    candidates: [u64; 256],
}

/// A rule, and what all its keys have.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    /// The first bytes, as far as the mask goes.
    head: u64,
    mask: u64,
    /// A byte that they contain.
    later: Option<u8>,
    rule: PlacementRule,
}

/// The first eight bytes, filled with zeros.
#[inline]
fn head_of(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(head) => u64::from_le_bytes(*head),
        None => bytes.iter().rev().fold(0, |head, byte| head << 8 | u64::from(*byte)),
    }
}

impl Entry {
    fn new(rule: &PlacementRule) -> Self {
        let (beginning, later) = rule.required_bytes();
        let mask = head_of(&vec![u8::MAX; beginning.len()]);
        Self { head: head_of(beginning), mask, later, rule: rule.clone() }
    }
}

impl Matcher {
    pub(super) fn new(rules: &[PlacementRule]) -> Self {
        let entries: Vec<_> = rules.iter().take(RULES_MAX).map(Entry::new).collect();
        let mut candidates = [0; 256];
        for (index, entry) in entries.iter().enumerate() {
            for (byte, bits) in (0..).zip(&mut candidates) {
                *bits |= u64::from(byte & entry.mask == entry.head & 0xff) << index;
            }
        }
        Self { entries, candidates }
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &PlacementRule> {
        self.entries.iter().map(|entry| &entry.rule)
    }

    /// The rule, and the bytes that count.
    #[inline(always)]
    pub(super) fn find<'k>(
        &'k self,
        database: Option<u32>,
        key: &'k [u8],
    ) -> Option<(&'k PlacementRule, &'k [u8])> {
        let head = head_of(key);
        let mut bits = self.candidates.get((head & 0xff) as usize).copied().unwrap_or_default();
        while bits != 0 {
            let entry = self.entries.get(bits.trailing_zeros() as usize)?;
            if head & entry.mask == entry.head
                && entry.later.is_none_or(|byte| contains(key, byte))
                && let Some(tag) = entry.rule.tag_of(database, key, size_of_val(&head))
            {
                return Some((&entry.rule, tag));
            }
            bits &= bits - 1;
        }
        None
    }

    #[inline(never)]
    pub(super) fn slot_of(&self, key_space: KeySpace, database: Option<u32>, key: &[u8]) -> SlotId {
        key_space.slot_of(self.find(database, key).map_or(key, |(_, tag)| tag))
    }
}
