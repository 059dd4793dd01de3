//! Finds the first rule for a key, and then applies the joins. Each request passes here, so most rules are ruled out with a few instructions.
//!
//! Pure. Bounds: [`RULES_MAX`] rules.

use std::borrow::Cow;

use super::{PlacementRule, RULES_MAX};
use crate::key_space::contains;
use crate::{KeySpace, SlotId};

/// The placement rules, indexed to find the first rule and the joins for a key quickly.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Matcher {
    first: Index,
    joins: Option<Box<Index>>,
}

/// The rules of one kind.
#[derive(Debug, PartialEq, Eq)]
struct Index {
    entries: Vec<Entry>,
    /// For each first byte, a bit for each rule that may match. For most keys, no bit is set.
    candidates: [u64; 256],
}

/// A rule, with the bytes that all matching keys have.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    /// The first bytes, as far as the mask goes.
    head: u64,
    mask: u64,
    /// A byte that all matching keys contain.
    later: Option<u8>,
    rule: PlacementRule,
}

/// The hash tag of a key, or else the key. Only the key space of Codis has rules.
#[inline]
pub(super) fn hashed_without_rules(key: &[u8]) -> &[u8] {
    KeySpace::Codis.hash_tag(key).unwrap_or(key)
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

impl Index {
    fn new<'r>(rules: impl Iterator<Item = &'r PlacementRule>) -> Self {
        let entries: Vec<_> = rules.take(RULES_MAX).map(Entry::new).collect();
        let mut candidates = [0; 256];
        for (index, entry) in entries.iter().enumerate() {
            for (byte, bits) in (0..).zip(&mut candidates) {
                *bits |= u64::from(byte & entry.mask == entry.head & 0xff) << index;
            }
        }
        Self { entries, candidates }
    }

    #[inline(always)]
    fn candidates(&self, head: u64) -> u64 {
        self.candidates.get((head & 0xff) as usize).copied().unwrap_or_default()
    }
}

impl Matcher {
    pub(super) fn new(rules: &[PlacementRule]) -> Self {
        let index = |is_join| Index::new(rules.iter().filter(|rule| rule.is_join() == is_join));
        Self {
            first: index(false),
            joins: rules.iter().any(PlacementRule::is_join).then(|| Box::new(index(true))),
        }
    }

    /// All rules, in the order in which they apply.
    pub(super) fn rules(&self) -> impl Iterator<Item = &PlacementRule> {
        let joins = self.joins.iter().flat_map(|joins| &joins.entries);
        self.first.entries.iter().chain(joins).map(|entry| &entry.rule)
    }

    /// The first matching rule that is not a join, and the tag that it gives to the key.
    #[inline(always)]
    pub(super) fn find<'k>(
        &'k self,
        database: Option<u32>,
        key: &'k [u8],
    ) -> Option<(&'k PlacementRule, &'k [u8])> {
        let head = head_of(key);
        let mut bits = self.first.candidates(head);
        while bits != 0 {
            let entry = self.first.entries.get(bits.trailing_zeros() as usize)?;
            if head & entry.mask == entry.head
                && entry.later.is_none_or(|byte| contains(key, byte))
                && let Some(tag) = entry.rule.tag_of(database, key, size_of_val(&head))
            {
                return Some((&entry.rule, tag));
            }
            // Clears the lowest bit, which is that of the rule just tried.
            bits &= bits - 1;
        }
        None
    }

    /// The bytes that decide the slot. `visit` gets each rule that applies, with the bytes that it has matched.
    #[inline]
    pub(super) fn hashed<'k>(
        &'k self,
        database: Option<u32>,
        key: &'k [u8],
        mut visit: impl FnMut(&'k PlacementRule, &[u8]),
    ) -> Cow<'k, [u8]> {
        let found = self.find(database, key).inspect(|(rule, _)| visit(rule, key));
        let mut bytes = Cow::Borrowed(hashed_without_rules(found.map_or(key, |(_, tag)| tag)));
        let Some(joins) = &self.joins else { return bytes };
        let mut head = head_of(&bytes);
        // A bit for each join after the last one tried. A join changes the bytes, so the candidates
        // are looked up again. Without one, the index is 64, which ends the loop.
        let mut later = u64::MAX;
        while let index = (joins.candidates(head) & later).trailing_zeros()
            && let Some(Entry { rule, head: wanted, mask, .. }) = joins.entries.get(index as usize)
        {
            // Two shifts, because one by 64 would overflow.
            later = u64::MAX << index << 1;
            let joined = match &bytes {
                _ if head & mask != *wanted => None,
                Cow::Borrowed(bytes) => rule.joined(database, bytes),
                Cow::Owned(bytes) => {
                    rule.joined(database, bytes).map(|joined| joined.into_owned().into())
                }
            };
            if let Some(joined) = joined {
                visit(rule, &bytes);
                (head, bytes) = (head_of(&joined), joined);
            }
        }
        bytes
    }

    #[inline(never)]
    fn joined_slot_of(&self, key_space: KeySpace, database: Option<u32>, key: &[u8]) -> SlotId {
        key_space.slot_of(&self.hashed(database, key, |_, _| ()))
    }

    #[inline(never)]
    pub(super) fn slot_of(&self, key_space: KeySpace, database: Option<u32>, key: &[u8]) -> SlotId {
        if self.joins.is_some() {
            return self.joined_slot_of(key_space, database, key);
        }
        key_space.slot_of(self.find(database, key).map_or(key, |(_, tag)| tag))
    }
}
