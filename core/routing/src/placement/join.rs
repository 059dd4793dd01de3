//! Rules that only join keys: `@join:PATTERN[@DATABASE][=TAG][!PREFIX]...`.
//!
//! A join does not see a key, but the bytes that are hashed so far: the result of the other rules and of earlier joins, else the
//! hash tag, else the key. So a further join never separates two keys of a database (INVARIANT J-1).
//!
//! | text                    | `cart:7`, or `lock:{cart:7}`, hashes |
//! |-------------------------|--------------------------------------|
//! | `@join:cart:*`          | `cart:`                              |
//! | `@join:cart:{*}=user:`  | `user:7`                             |
//! | `@join:*@0!cart:`       | `cart:7`, as without this rule       |
//!
//! No earlier version takes such a text for a rule. Pure.

use std::borrow::Cow;

use super::PlacementRule;
use super::link::NEW_WORDS;

pub(super) const JOIN_PREFIX: &str = "@join:";

/// What a join has beyond other rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Join {
    /// What precedes the part in braces in the result. So the result has a namespace, which a later join can name.
    pub(super) before_part: Vec<u8>,
    /// The prefixes that stay spread: the join does not apply to bytes that begin with one of them.
    pub(super) spread: Vec<Vec<u8>>,
}

impl PlacementRule {
    /// Whether this rule is a join, which never separates keys.
    #[must_use]
    pub fn is_join(&self) -> bool {
        self.join.is_some()
    }

    /// The join with the same pattern. A part in braces follows `before_part` in its result.
    pub(super) fn into_join(mut self, before_part: &[u8]) -> Self {
        let before_part =
            if self.fixed_tag().is_some() { Vec::new() } else { before_part.to_vec() };
        self.join = Some(Box::new(Join { before_part, spread: Vec::new() }));
        self
    }

    /// The prefixes that this join leaves spread.
    pub(super) fn spread(&self) -> &[Vec<u8>] {
        self.join.as_ref().map_or(&[], |join| &join.spread)
    }

    /// Leaves a prefix spread, if this rule is a join that matches bytes with that prefix.
    pub(super) fn leave_spread(&mut self, prefix: &[u8]) {
        let is_matched =
            self.matches(self.database().unwrap_or(0), &[prefix, NEW_WORDS[0]].concat());
        if let Some(Join { spread, .. }) = self.join.as_deref_mut()
            && is_matched
            && !spread.iter().any(|known| prefix.starts_with(known))
        {
            spread.push(prefix.to_vec());
        }
    }

    /// The bytes that are hashed after this join. `None` if it does not apply to `bytes`, which are hashed so
    /// far.
    #[inline]
    pub(super) fn joined<'k>(
        &'k self,
        database: Option<u32>,
        bytes: &'k [u8],
    ) -> Option<Cow<'k, [u8]>> {
        let Join { before_part, spread } = self.join.as_deref()?;
        let part = self.tag_of(database, bytes, 0)?;
        if spread.iter().any(|prefix| bytes.starts_with(prefix)) {
            return None;
        }
        if before_part.is_empty() {
            return Some(part.into());
        }
        // If the bytes already begin with the result, it is borrowed, which saves an allocation.
        let is_result = |start: &&[u8]| start.starts_with(before_part) && start.ends_with(part);
        let start = bytes.get(..before_part.len() + part.len()).filter(is_result);
        Some(start.map_or_else(|| [before_part, part].concat().into(), Cow::Borrowed))
    }
}
