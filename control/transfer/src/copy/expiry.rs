//! Remembers which keys may expire on a target, and which may be wrong there.
//!
//! Bounds: [`FILTER_BITS`] and [`DELETED_MAX`] for the keys that may expire, whatever their number; [`SUSPECT_BYTES_MAX`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::KeyId;

/// The size of the Bloom filter. With 10 million keys in it, one in 100 other keys is a false positive, which
/// costs one request.
const FILTER_BITS: u64 = 1 << 27;
const FILTER_HASHES: u64 = 3;

const DELETED_MAX: usize = 1 << 18;

const SUSPECT_BYTES_MAX: usize = 64 << 20;

/// What a suspect needs beyond its name.
const SUSPECT_OVERHEAD_BYTES: usize = 140;

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Whether a whole key may expire, or fields of its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Expiring {
    Key,
    Fields,
}

/// A Bloom filter of the keys that have ever had a deadline. It uses no memory until a key is inserted.
#[derive(Default)]
pub(crate) struct ExpiringKeys {
    words: Vec<u64>,
    /// The hashes of some keys that the source is known to lack. Each hash has one place, and a
    /// later one replaces an earlier one.
    deleted: Vec<u64>,
    /// Whether any field has had a deadline. If not, the target may not even support deadlines of fields.
    has_fields: bool,
    /// How often the size of the filter is halved, because several filters share the memory.
    halvings: u32,
}

impl ExpiringKeys {
    /// Creates one of `count` filters that share the memory.
    pub(crate) fn one_of(count: usize) -> Self {
        Self { halvings: count.next_power_of_two().ilog2().min(8), ..Self::default() }
    }

    fn bits(&self, what: Expiring, key: &KeyId) -> impl Iterator<Item = (usize, u64)> + use<> {
        let hash = hash((what, key));
        let mask = (FILTER_BITS >> self.halvings) - 1;
        (0..FILTER_HASHES).map(move |round| {
            // Double hashing: the upper half of the hash is the step between the bits of a key.
            let bit = hash.wrapping_add(round * (hash >> 32)) & mask;
            (usize::try_from(bit / 64).unwrap_or(0), 1 << (bit % 64))
        })
    }

    pub(crate) fn insert(&mut self, what: Expiring, key: &KeyId) {
        if self.words.is_empty() {
            self.words = vec![0; usize::try_from((FILTER_BITS >> self.halvings) / 64).unwrap_or(0)];
            self.deleted = vec![0; DELETED_MAX];
        }
        self.has_fields |= what == Expiring::Fields;
        // A hash disappears with its last field, so the whole key may expire, too.
        let whole = (what == Expiring::Fields).then(|| self.bits(Expiring::Key, key));
        for (index, bit) in self.bits(what, key).chain(whole.into_iter().flatten()) {
            if let Some(word) = self.words.get_mut(index) {
                *word |= bit;
            }
        }
    }

    /// False if the key has certainly never had such a deadline.
    pub(crate) fn contains(&self, what: Expiring, key: &KeyId) -> bool {
        !self.words.is_empty()
            && (self.has_fields || what == Expiring::Key)
            && self
                .bits(what, key)
                .all(|(index, bit)| self.words.get(index).is_some_and(|word| word & bit != 0))
    }

    /// Notes whether a key is known to be missing on the source after a change.
    pub(crate) fn note_write(&mut self, key: &KeyId, is_missing: bool) {
        if let Some((index, hash)) = self.place_of(key)
            && let Some(place) = self.deleted.get_mut(index)
            && (is_missing || *place == hash)
        {
            *place = if is_missing { hash } else { 0 };
        }
    }

    /// Whether the source is known to lack a key, so that it is correct if the target lacks it, too.
    pub(crate) fn is_missing(&self, key: &KeyId) -> bool {
        self.place_of(key).is_some_and(|(index, hash)| self.deleted.get(index) == Some(&hash))
    }

    fn place_of(&self, key: &KeyId) -> Option<(usize, u64)> {
        // The lowest bit is set, because 0 marks a free place in `deleted`.
        let hash = (!self.deleted.is_empty()).then(|| hash(key) | 1)?;
        Some((usize::try_from(hash >> 32).ok()? % DELETED_MAX, hash))
    }
}

/// A part of a value that can be copied by itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ValuePart {
    /// A field of a hash, with its deadline.
    Field(Vec<u8>),
    /// The number of entries that a consumer group has read.
    Group(Vec<u8>),
    /// The deadline of the key.
    Deadline,
}

impl ValuePart {
    fn size(&self) -> usize {
        match self {
            Self::Field(name) | Self::Group(name) => size(name),
            Self::Deadline => size(b""),
        }
    }
}

/// The parts of a value that may be wrong. An empty set means that the whole key may be wrong.
pub(crate) type SuspectParts = BTreeSet<ValuePart>;

/// A key, or one of its parts.
pub(crate) type Suspect = (KeyId, Option<ValuePart>);

/// Why a whole key is a suspect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Suspicion {
    /// The first command that may have had another result on the target.
    pub(crate) command: Cow<'static, str>,
    /// The shape of the key that may have expired on the target.
    pub(crate) expired: Option<u64>,
}

/// The keys that have to be copied again.
#[derive(Default)]
pub(crate) struct Suspects {
    keys: BTreeMap<KeyId, (SuspectParts, Suspicion)>,
    bytes: usize,
}

impl Suspects {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.bytes > SUSPECT_BYTES_MAX
    }

    pub(crate) fn get(&self, key: &KeyId) -> Option<&SuspectParts> {
        self.keys.get(key).map(|(parts, _)| parts)
    }

    pub(crate) fn suspicion(&self, key: &KeyId) -> Option<&Suspicion> {
        self.keys.get(key).map(|(_, suspicion)| suspicion)
    }

    /// The last suspect, in the order of keys and parts.
    pub(crate) fn last(&self) -> Option<Suspect> {
        self.keys.last_key_value().map(|(key, (parts, _))| (key.clone(), parts.last().cloned()))
    }

    /// The suspects that follow `cursor`, in the order of keys and parts. Without a cursor, all suspects.
    pub(crate) fn after(&self, cursor: Option<&Suspect>) -> impl Iterator<Item = Suspect> {
        let keys = self.keys.range((cursor.map_or(Unbounded, |(key, _)| Included(key)), Unbounded));
        keys.flat_map(move |(key, (parts, _))| {
            let passed = cursor.filter(|(passed, _)| passed == key).map(|(_, part)| part.as_ref());
            let whole = (parts.is_empty() && passed.is_none()).then_some(None);
            let parts = parts.range((passed.flatten().map_or(Unbounded, Excluded), Unbounded));
            whole.into_iter().chain(parts.cloned().map(Some)).map(|part| (key.clone(), part))
        })
    }

    pub(crate) fn add_key(&mut self, key: KeyId, suspicion: Suspicion) {
        if self.get(&key).is_some_and(SuspectParts::is_empty) {
            return;
        }
        self.remove(&key);
        self.bytes += size(&key.1);
        self.keys.insert(key, (SuspectParts::new(), suspicion));
    }

    pub(crate) fn add_part(&mut self, key: &KeyId, part: ValuePart) {
        match self.get(key) {
            Some(parts) if parts.is_empty() || parts.contains(&part) => return,
            Some(_) => {}
            None => self.bytes += size(&key.1),
        }
        self.bytes += part.size();
        self.keys.entry(key.clone()).or_default().0.insert(part);
    }

    pub(crate) fn remove(&mut self, key: &KeyId) {
        if let Some((parts, _)) = self.keys.remove(key) {
            self.bytes -= size(&key.1) + parts.iter().map(ValuePart::size).sum::<usize>();
        }
    }

    /// Removes a suspect part. Returns false if the part was not listed by itself.
    pub(crate) fn remove_part(&mut self, key: &KeyId, part: &ValuePart) -> bool {
        let Some((parts, _)) = self.keys.get_mut(key).filter(|(parts, _)| parts.contains(part))
        else {
            return false;
        };
        parts.remove(part);
        self.bytes -= part.size();
        if parts.is_empty() {
            self.remove(key);
        }
        true
    }
}

fn size(name: &[u8]) -> usize {
    name.len() + SUSPECT_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_has_all_its_keys_and_few_others() {
        let mut keys = ExpiringKeys::default();
        (0..1000_u32)
            .for_each(|number| keys.insert(Expiring::Key, &(0, number.to_le_bytes().to_vec())));
        let found =
            |number: &u32| keys.contains(Expiring::Key, &(0, number.to_le_bytes().to_vec()));
        assert_eq!(Vec::from_iter((0..2000).filter(found)), Vec::from_iter(0..1000));
        keys.insert(Expiring::Fields, &(0, b"hash".to_vec()));
        assert!(
            keys.contains(Expiring::Key, &(0, b"hash".to_vec()))
                && keys.contains(Expiring::Fields, &(0, b"hash".to_vec()))
        );
        assert!(!keys.contains(Expiring::Fields, &(0, 0_u32.to_le_bytes().to_vec())));
    }

    #[test]
    fn a_deletion_only_counts_until_the_next_write() {
        let (mut keys, key) = (ExpiringKeys::default(), (0, b"k".to_vec()));
        keys.insert(Expiring::Key, &(0, b"k".to_vec()));
        for is_missing in [false, true, false] {
            keys.note_write(&key, is_missing);
            assert_eq!(
                (keys.is_missing(&key), keys.is_missing(&(1, key.1.clone()))),
                (is_missing, false)
            );
        }
    }

    fn field(name: &str) -> ValuePart {
        ValuePart::Field(name.into())
    }

    #[test]
    fn a_suspect_key_includes_its_parts() {
        let (mut suspects, key) = (Suspects::default(), (0, b"k".to_vec()));
        suspects.add_part(&key, field("f"));
        suspects.add_key(key.clone(), Suspicion::default());
        suspects.add_part(&key, field("g"));
        suspects.remove_part(&key, &field("g"));
        assert_eq!(suspects.get(&key), Some(&SuspectParts::new()));
        suspects.remove(&key);
        suspects.add_part(&key, field("f"));
        suspects.remove_part(&key, &field("f"));
        assert!(suspects.is_empty() && suspects.bytes == 0);
    }

    #[test]
    fn a_cursor_visits_each_suspect_once() {
        let mut suspects = Suspects::default();
        let all: Vec<Suspect> = [("a", None), ("b", Some("f")), ("b", Some("g")), ("c", None)]
            .map(|(key, part)| ((0, key.into()), part.map(field)))
            .into();
        for (key, part) in all.clone() {
            match part {
                Some(part) => suspects.add_part(&key, part),
                None => suspects.add_key(key, Suspicion::default()),
            }
        }
        let next = |cursor: &Suspect| suspects.after(Some(cursor)).next();
        let visited = std::iter::successors(suspects.after(None).next(), next);
        assert_eq!(Vec::from_iter(visited), all);
        assert_eq!(suspects.last().as_ref(), all.last());
    }
}
