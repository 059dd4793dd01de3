//! Where keys lie: a key space, and rules that say which bytes of a key are hashed.
//!
//! ```text
//! key, database ─► the first rule that matches ─► tag ─► each join that matches ─► hash ─► slot
//!                  (no rule: the hash tag of the key, or the key)
//! ```
//!
//! Rules change in two steps, so that no key is hidden. While the next rules are *pending*, keys that would get another
//! server have the slot [`SlotId::UNPLACED`], and their requests wait or fail. So these keys can be moved, and proxies with
//! pending rules and with the next ones agree on all keys that they serve.
//!
//! `links.rs` records which keys are used together, and `script.rs` what scripts can reach. `needs.rs` turns
//! both into pairs of keys, `link.rs` checks rules against these pairs, and `suggestion.rs` finds joins.
//!
//! Pure. Bounds: [`RULES_MAX`] rules with [`TEXT_BYTES_MAX`] bytes together.

mod join;
mod link;
mod links;
mod matcher;
mod needs;
mod presets;
mod rule;
mod rule_set;
mod script;
mod shape;
mod suggestion;
mod usage;
mod verdict;
mod vouches;

use std::borrow::Cow;
use std::sync::Arc;

use crate::{KeySpace, SlotId};
pub use link::{KeyLink, KeyPair, UseKind, is_search_command};
pub use links::KeyLinks;
use matcher::{Matcher, hashed_without_rules};
pub use presets::{PRESETS, Preset};
pub use rule::{PlacementRule, RuleError, escaped, unescaped};
pub use rule_set::{JOINS_FORMAT, RULES_MAX, RuleEdit, RuleReplacement, RuleSet, TEXT_BYTES_MAX};
pub use script::{
    DeclaredKeys, KeyText, ScriptAnalysis, ScriptPlace, ScriptReach, ScriptUse, TextFindings,
};
pub use shape::prefixes_of;
pub use suggestion::{
    Evidence, NeedlessRule, RuleNeed, StoredKey, SuggestedRule, Suggestion, needless_rules, suggest,
};
pub use usage::{Dismissal, KeyUsage};
pub use verdict::{Judgement, UsageVerdict};
pub use vouches::Vouches;

/// Gives each key its slot: a key space, and the rules that say which bytes of a key are hashed.
/// Clones share their rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    key_space: KeySpace,
    /// `None` without rules.
    ruled: Option<Arc<Ruled>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Ruled {
    current: Matcher,
    /// The pending rules, and a number for the server of each slot.
    next: Option<(Matcher, Vec<usize>)>,
}

impl Ruled {
    #[inline(never)]
    fn slot_of(&self, key_space: KeySpace, database: Option<u32>, key: &[u8]) -> SlotId {
        match &self.next {
            None => self.current.slot_of(key_space, database, key),
            Some(next) => self.slot_while_pending(next, key_space, database, key),
        }
    }

    #[cold]
    fn slot_while_pending(
        &self,
        (next, servers): &(Matcher, Vec<usize>),
        key_space: KeySpace,
        database: Option<u32>,
        key: &[u8],
    ) -> SlotId {
        let [slot, next] =
            [&self.current, next].map(|matcher| matcher.slot_of(key_space, database, key));
        // A key that stays on its server need not move, even if its slot changes.
        if servers.get(slot.index()) == servers.get(next.index()) { slot } else { SlotId::UNPLACED }
    }
}

impl Placement {
    /// A key space with rules.
    #[must_use]
    pub fn new(key_space: KeySpace, rules: &[PlacementRule]) -> Self {
        let ruled = || Arc::new(Ruled { current: Matcher::new(rules), next: None });
        Self { key_space, ruled: (!rules.is_empty()).then(ruled) }
    }

    /// Like [`Self::new`], but also with the pending rules of `set`, if there are any. `servers` has
    /// a number for the server of each slot.
    pub(crate) fn pending(
        key_space: KeySpace,
        set: &RuleSet,
        servers: impl FnOnce() -> Vec<usize>,
    ) -> Self {
        let Some(next) = &set.next else { return Self::new(key_space, &set.rules) };
        let current = Matcher::new(&set.rules);
        let next = Some((Matcher::new(next), servers()));
        Self { key_space, ruled: Some(Arc::new(Ruled { current, next })) }
    }

    /// The number of slots and the hash function.
    #[must_use]
    pub fn key_space(&self) -> KeySpace {
        self.key_space
    }

    /// Whether there are rules.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.ruled.is_some()
    }

    fn rules(&self) -> impl Iterator<Item = &PlacementRule> {
        self.ruled.iter().flat_map(|ruled| ruled.current.rules())
    }

    /// The last rule that puts all its keys into this slot.
    #[must_use]
    pub fn rule_gathering_in(&self, slot: SlotId) -> Option<&PlacementRule> {
        let gathers = |rule: &&PlacementRule| {
            let slots = self.of(rule.database().unwrap_or(0));
            rule.fixed_tag().is_some()
                && slots.current_slot_of(&rule.example(link::NEW_WORDS[0])) == slot
        };
        self.rules().filter(gathers).last()
    }

    /// The slots of the keys of one database.
    #[must_use]
    #[inline]
    pub fn of(&self, database: impl Into<u32>) -> KeySlots<'_> {
        KeySlots {
            key_space: self.key_space,
            ruled: self.ruled.as_deref(),
            database: database.into(),
        }
    }
}

/// The start of the temporary keys that Keyway itself writes to servers.
pub const OWN_KEY_PREFIX: &str = "keyway:trial-key:";

/// The slots of the keys of one database.
#[derive(Clone, Copy, Debug)]
pub struct KeySlots<'p> {
    key_space: KeySpace,
    database: u32,
    ruled: Option<&'p Ruled>,
}

impl From<KeySpace> for KeySlots<'_> {
    /// The slots of a key space without rules.
    fn from(key_space: KeySpace) -> Self {
        Self { key_space, database: 0, ruled: None }
    }
}

impl<'p> KeySlots<'p> {
    /// The slot of a key.
    #[must_use]
    #[inline(always)]
    pub fn slot_of(self, key: &[u8]) -> SlotId {
        match self.ruled {
            None => self.key_space.slot_of(key),
            Some(ruled) => ruled.slot_of(self.key_space, Some(self.database), key),
        }
    }

    /// The slot of a script without keys: that of the empty key. This is the slot that a rule gives
    /// to its whole database, or else 0, the hash of no bytes.
    #[must_use]
    #[cold]
    pub fn slot_without_key(self) -> SlotId {
        self.slot_of(b"")
    }

    /// The slot in which a key lies, also if pending rules would move it.
    #[must_use]
    pub fn current_slot_of(self, key: &[u8]) -> SlotId {
        match self.ruled {
            None => self.key_space.slot_of(key),
            Some(ruled) => ruled.current.slot_of(self.key_space, Some(self.database), key),
        }
    }

    /// The slot of a channel, which belongs to no database. It has no data, so pending rules do not matter.
    #[must_use]
    pub fn slot_of_channel(self, channel: &[u8]) -> SlotId {
        match self.ruled {
            None => self.key_space.slot_of(channel),
            Some(ruled) => ruled.current.slot_of(self.key_space, None, channel),
        }
    }

    /// The slot of the key that a keyspace notification is about. `None` for other messages.
    #[must_use]
    #[inline]
    pub fn slot_of_notification(self, channel: &[u8], message: &[u8]) -> Option<SlotId> {
        let (database, key) = crate::key_space::notified_key(channel, message)?;
        Some(self.in_database(database).current_slot_of(key))
    }

    /// Whether clients get a keyspace notification about a temporary key, or about a key that moves for
    /// pending rules. `None` for all other messages. Clients cannot use a key while it moves, so only its
    /// move deletes or renames it.
    #[must_use]
    pub fn shows_event_of_move(
        self,
        channel: &[u8],
        message: &[u8],
        is_pending: bool,
    ) -> Option<bool> {
        let (database, key) = crate::key_space::notified_key(channel, message)?;
        if key.starts_with(OWN_KEY_PREFIX.as_bytes()) {
            return Some(false);
        }
        let event = if channel.starts_with(b"__keyevent@") { channel } else { message };
        (is_pending && self.in_database(database).slot_of(key) == SlotId::UNPLACED)
            .then(|| event.ends_with(b"expired") || event.ends_with(b"evicted"))
    }

    /// The last rule that applies to a key.
    #[must_use]
    pub fn rule_of(self, key: &'p [u8]) -> Option<&'p PlacementRule> {
        let mut last = None;
        self.trace(key, |rule, _| last = Some(rule));
        last
    }

    /// Whether a rule applies to a key.
    #[must_use]
    pub fn applies(self, wanted: &PlacementRule, key: &'p [u8]) -> bool {
        let mut is_found = false;
        self.trace(key, |rule, _| is_found |= rule == wanted);
        is_found
    }

    /// The bytes that decide the slot of a key.
    fn hashed(self, key: &'p [u8]) -> Cow<'p, [u8]> {
        self.trace(key, |_, _| ())
    }

    /// Like [`Self::hashed`], but calls `visit` with each rule that applies and the bytes that it has
    /// matched.
    fn trace(self, key: &'p [u8], visit: impl FnMut(&'p PlacementRule, &[u8])) -> Cow<'p, [u8]> {
        match self.ruled {
            None => hashed_without_rules(key).into(),
            Some(ruled) => ruled.current.hashed(Some(self.database), key, visit),
        }
    }

    /// Whether no rule overrides the hash tag of a key.
    fn keeps_tag(self, key: &'p [u8]) -> bool {
        self.ruled
            .and_then(|ruled| ruled.current.find(Some(self.database), key))
            .is_none_or(|(rule, _)| rule.is_exception())
    }

    /// The slot of all keys that start with `beginning`. `None` if the slot may depend on the rest of the
    /// key.
    #[must_use]
    pub fn slot_of_beginning(self, beginning: &[u8]) -> Option<SlotId> {
        let rules = || {
            self.ruled
                .iter()
                .flat_map(|ruled| ruled.current.rules())
                .filter(|rule| rule.may_match_after(self.database, beginning))
        };
        let decided = match rules().find(|rule| !rule.is_join()) {
            Some(rule) if !rule.is_exception() => rule.is_decided_by(self.database, beginning),
            Some(rule) if !rule.is_decided_by(self.database, beginning) => false,
            // The hash tag is the part between the first `{` and the next `}`.
            _ => self.key_space.hash_tag(beginning).is_some(),
        };
        // The rest of the key may have a hash tag, so only a join of all keys decides the slot. The operator
        // vouches for the prefixes that the join leaves spread.
        let joins_all = |join: &PlacementRule| {
            let word = link::NEW_WORDS[0];
            let is_joined =
                |rule: &PlacementRule| self.hashed(&rule.example(word)) == self.hashed(word);
            let is_spread =
                |prefix: &Vec<u8>| prefix.starts_with(beginning) || beginning.starts_with(prefix);
            join.is_join()
                && join.fixed_tag().is_some()
                && join.width() > 0
                && !join.spread().iter().any(is_spread)
                && rules().all(is_joined)
        };
        (decided || rules().any(joins_all)).then(|| self.slot_of(beginning))
    }

    /// The slot for the commands of search modules. `None` unless this is database 0, and all its keys have one slot.
    ///
    /// While rules are pending, any of these keys may be moving, so the result is [`SlotId::UNPLACED`].
    #[must_use]
    pub fn slot_of_indexes(self) -> Option<SlotId> {
        if self.database != 0 {
            return None;
        }
        let slot = self.slot_of_beginning(b"")?;
        Some(if self.ruled?.next.is_some() { SlotId::UNPLACED } else { slot })
    }

    /// This placement for the keys of another database.
    #[must_use]
    pub fn in_database(self, database: u32) -> Self {
        Self { database, ..self }
    }

    /// Whether there are rules.
    #[must_use]
    #[inline]
    pub fn has_rules(self) -> bool {
        self.ruled.is_some()
    }

    /// The number of slots and the hash function.
    #[must_use]
    pub fn key_space(self) -> KeySpace {
        self.key_space
    }
}

#[cfg(test)]
mod tests;
