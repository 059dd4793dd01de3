//! Decides whether a change has had the same result on the target as on the source (INVARIANT M-5).
//!
//! A key becomes a *suspect* if a change of it:
//!
//! * is refused by the target, which may be another version;
//! * has keys on another server, or keys that it does not name;
//! * depends on a suspect, or on a key that the target may have expired.
//!
//! `PTTL` before the change shows the last case. A missing key is only correct if the source is known to lack it, too. So
//! `EXISTS` follows a change that may remove the last element.
//!
//! A part of a key can be a suspect by itself: a field that may have expired, the count of a consumer group, or a deadline.

use resp::value::Value;

use super::key_kind::shape_of;
use super::{RECENT_MAX, Replay};
use crate::copy::KeyId;
use crate::copy::changes::{Change, Effect};
use crate::copy::expiry::{Expiring, ExpiringKeys, SuspectParts, Suspicion, ValuePart};
use crate::server::Questions;

/// A change whose replies are expected, in this order: PTTL for some keys, HPTTL if it has fields, the
/// replies to the change itself, and EXISTS.
pub(super) struct AwaitedChange {
    pub(super) change: Change<'static>,
    /// The indexes of the keys for PTTL.
    checked: Vec<usize>,
    /// The index of the key for EXISTS.
    emptied: Option<usize>,
    /// The number of expected replies. 0 if the change is not replayed.
    pub(super) replies: usize,
    /// Whether the time to live of the change may have begun much earlier on the source.
    pub(super) has_late_deadline: bool,
}

impl AwaitedChange {
    /// Chooses the checks for a change. Call it before the deadlines of this change are added to `expiring`.
    pub(super) fn new(mut change: Change<'static>, expiring: &ExpiringKeys) -> Self {
        let mut checked = Vec::new();
        let mut emptied = None;
        for (index, (key, _)) in change.keys.iter().enumerate() {
            if key.0 == change.database && expiring.contains(Expiring::Key, key) {
                if !change.replaces(index) {
                    checked.push(index);
                }
                // If fields can expire, a missing hash on the target proves nothing about the
                // source: the target may have expired the other fields. So EXISTS is not asked
                // then.
                if change.may_remove(index) && !expiring.contains(Expiring::Fields, key) {
                    emptied = Some(index);
                }
            }
        }
        let has_deadlines = |(key, _): &(KeyId, bool)| expiring.contains(Expiring::Fields, key);
        if change.effect != Effect::MayExpireFields
            && !change.keys.first().is_some_and(has_deadlines)
        {
            change.fields.clear();
        }
        Self { change, checked, emptied, replies: 0, has_late_deadline: false }
    }

    /// Adds the checks, and between them what `write` adds.
    pub(super) fn ask(&mut self, requests: &mut Questions, write: impl FnOnce(&mut Questions)) {
        let Change { keys, fields, .. } = &self.change;
        let name = |index: usize| keys.get(index).map_or(&[][..], |(key, _)| &key.1);
        let before = requests.count();
        self.checked.iter().for_each(|index| requests.push(&[b"PTTL", name(*index)]));
        if !fields.is_empty() {
            let count = fields.len().to_string();
            let head = [b"HPTTL", name(0), b"FIELDS", count.as_bytes()].into_iter();
            requests.push(&Vec::from_iter(head.chain(fields.iter().map(Vec::as_slice))));
        }
        write(requests);
        if let Some(index) = self.emptied {
            requests.push(&[b"EXISTS", name(index)]);
        }
        self.replies = requests.count() - before;
    }
}

/// Whether a key or a field may have expired, by the reply to PTTL or HPTTL: -1 means that it has no
/// deadline, and -2 that it is missing.
fn may_have_expired(ttl: &Value, elapsed_ms: i64) -> bool {
    ttl.as_integer().is_none_or(|ttl| ttl != -1 && ttl <= elapsed_ms)
}

impl Replay {
    /// Notes the result of a change, whose pipeline has taken at most `elapsed_ms`.
    pub(super) fn examine(&mut self, awaited: &AwaitedChange, replies: &[Value], elapsed_ms: i64) {
        let change = &awaited.change;
        let is_refused = replies.iter().any(|reply| reply.as_error().is_some());
        // A change of fields only makes its fields suspects, even if the target refuses it.
        let doubt = if replies.is_empty() || (is_refused && change.fields.is_empty()) {
            Some((0, None))
        } else {
            self.first_doubt(awaited, replies, elapsed_ms)
        };
        let is_duplicate = change.effect == Effect::Duplicates;
        let old = if is_duplicate { change.keys.first() } else { None };
        let inherited =
            old.and_then(|(key, _)| self.suspects.get(key)).cloned().unwrap_or_default();
        let field_ttls = if is_refused { None } else { replies.get(awaited.checked.len()) };
        let field_ttls = field_ttls.and_then(Value::as_array).unwrap_or_default();
        // `doubt` has the index of the first input that may have been wrong. It makes the written
        // keys suspects.
        for (index, (key, is_written)) in change.keys.iter().enumerate() {
            if !is_written || (self.route)(key.0, &key.1).is_none() {
                continue;
            }
            if let Some(is_written) = self.watched.get_mut(key) {
                *is_written = true;
            }
            // The list that loses an element does not depend on the one that gets it.
            let doubt = doubt.filter(|(at, _)| change.effect != Effect::Passes || *at <= index);
            let is_missing = change.effect == Effect::Deletes
                || (awaited.emptied == Some(index) && replies.last() == Some(&Value::Integer(0)));
            self.expiring.note_write(key, is_missing && doubt.is_none());
            if let Some((_, expired)) = doubt {
                self.suspects
                    .add_key(key.clone(), Suspicion { command: change.command.clone(), expired });
                continue;
            }
            match &change.effect {
                _ if change.replaces(index) => self.suspects.remove(key),
                Effect::Delivers(group) => {
                    self.suspects.add_part(key, ValuePart::Group(group.clone()));
                }
                Effect::Counts(group) => {
                    self.suspects.remove_part(key, &ValuePart::Group(group.clone()));
                }
                _ => {}
            }
            if awaited.has_late_deadline {
                self.suspects.add_part(key, ValuePart::Deadline);
            }
            inherited.iter().for_each(|part| self.suspects.add_part(key, part.clone()));
            for (index, field) in change.fields.iter().enumerate() {
                if field_ttls.get(index).is_none_or(|ttl| may_have_expired(ttl, elapsed_ms)) {
                    self.suspects.add_part(key, ValuePart::Field(field.clone()));
                }
            }
            if self.recent.len() >= RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(key.clone());
        }
    }

    /// The index of the first key on which the change depends and which may have been wrong, with [`Suspicion::expired`].
    fn first_doubt(
        &self,
        awaited: &AwaitedChange,
        replies: &[Value],
        elapsed_ms: i64,
    ) -> Option<(usize, Option<u64>)> {
        let change = &awaited.change;
        let mut ttls = awaited.checked.iter().zip(replies).peekable();
        let mut inputs =
            change.keys.iter().enumerate().filter(|(index, _)| !change.replaces(*index));
        inputs.find_map(|(index, (key, _))| {
            if self.suspects.get(key).is_some_and(SuspectParts::is_empty) {
                return Some((index, self.suspects.suspicion(key)?.expired));
            }
            let (_, ttl) = ttls.next_if(|(at, _)| **at == index)?;
            (may_have_expired(ttl, elapsed_ms) && !self.expiring.is_missing(key))
                .then(|| (index, Some(shape_of(&key.1))))
        })
    }
}
