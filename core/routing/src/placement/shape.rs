//! A key, or all keys that differ only in one part.
//!
//! Keys consist of *words* and *separators*, which are the ASCII characters other than letters and digits.
//!
//! Pure. Bounds: [`KEY_BYTES_MAX`] for each end of a shape.

use serde::{Deserialize, Serialize};

use super::PlacementRule;

/// The rest of a longer key counts as varying.
pub(super) const KEY_BYTES_MAX: usize = 128;

const PREFIX_WORDS: usize = 4;

pub(super) fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric()
}

pub(super) fn has_digit(bytes: &[u8]) -> bool {
    bytes.iter().any(u8::is_ascii_digit)
}

/// The bytes before a position, and the rest.
pub(super) fn halves(bytes: &[u8], at: usize) -> (&[u8], &[u8]) {
    bytes.split_at(at.min(bytes.len()))
}

/// The bytes before the first separator.
pub(super) fn first_word(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| is_separator(*byte)).next().unwrap_or_default()
}

pub(super) fn common_len(first: &[u8], second: &[u8]) -> usize {
    first.iter().zip(second).take_while(|(one, other)| one == other).count()
}

/// Where a varying part can begin: at the start, after a separator, and at the number in a word such as `user17`.
pub(super) fn starts(key: &[u8]) -> impl Iterator<Item = usize> {
    (0..=key.len()).filter(move |at| {
        let (before, rest) = halves(key, *at);
        is_followed_by_word(before)
            || (rest.first().is_some_and(u8::is_ascii_digit) && ends_with_name(before))
    })
}

/// Whether a new word begins after this beginning of a key.
fn is_followed_by_word(beginning: &[u8]) -> bool {
    beginning.last().is_none_or(|byte| is_separator(*byte))
}

/// Whether the last word of a beginning has at least three lowercase letters, and nothing else.
fn ends_with_name(beginning: &[u8]) -> bool {
    let letters = beginning.iter().rev().take_while(|byte| byte.is_ascii_lowercase()).count();
    let (before, word) = halves(beginning, beginning.len() - letters);
    // Letters that are all hex digits may be the start of an id such as `abc123`.
    letters >= 3 && is_followed_by_word(before) && !word.iter().all(u8::is_ascii_hexdigit)
}

/// Where the first word of a key begins.
pub(super) fn root_of(key: &[u8]) -> usize {
    key.iter().take_while(|byte| is_separator(**byte)).count()
}

/// The beginning of a key up to its second word.
pub(super) fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    let root = root_of(key);
    starts(key).find(|at| *at > root).map(|at| halves(key, at).0)
}

/// Whether a beginning of keys has a number after its namespace, which is probably an id unless it is a version.
pub(super) fn has_id(beginning: &[u8]) -> bool {
    let is_id = |word: &[u8]| has_digit(word) && !matches!(word, [b'v', b'0'..=b'9']);
    let rest = namespace_of(beginning).map(|namespace| halves(beginning, namespace.len()).1);
    rest.is_some_and(|rest| rest.split(|byte| is_separator(*byte)).any(is_id))
}

/// The beginnings of a key that end before one of its next [`PREFIX_WORDS`] words after `known` bytes, and have no id.
pub fn prefixes_of(key: &[u8], known: usize) -> impl Iterator<Item = &[u8]> {
    let known = known.max(root_of(key));
    let ends = starts(key).filter(move |at| *at > known && *at < key.len());
    ends.take(PREFIX_WORDS).map(|at| halves(key, at).0).filter(|prefix| !has_id(prefix))
}

/// A set of separators.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(from = "String", into = "String")]
pub(super) struct Separators(pub(super) u128);

impl Separators {
    /// One bit per ASCII character: all but the 10 digits and the two runs of 26 letters.
    pub(super) const ALL: Self = Self(!(0x3ff << b'0' | 0x3ff_ffff << b'A' | 0x3ff_ffff << b'a'));

    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(
            bytes.iter().filter(|byte| is_separator(**byte)).fold(0, |bits, byte| bits | 1 << byte),
        )
    }

    pub(super) fn has(self, byte: u8) -> bool {
        byte.is_ascii() && self.0 >> byte & 1 == 1
    }

    pub(super) fn has_all(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = u8> {
        (0..if self.0 == 0 { 0 } else { 128 }).filter(move |byte| self.has(*byte))
    }
}

impl From<String> for Separators {
    fn from(text: String) -> Self {
        Self::of(text.as_bytes())
    }
}

impl From<Separators> for String {
    fn from(separators: Separators) -> Self {
        separators.iter().map(char::from).collect()
    }
}

/// What is known about the varying part of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Middle {
    /// The separators that occur in some of the varying parts.
    pub(super) some: Separators,
    /// The separators that occur in every varying part.
    pub(super) all: Separators,
}

impl Middle {
    pub(super) const ANY: Self = Self { some: Separators::ALL, all: Separators(0) };

    /// Appends the separators that a value lacks, each followed by a word.
    pub(super) fn complete(self, value: &[u8], word: &[u8]) -> Vec<u8> {
        let missing = self.all.iter().filter(|byte| !value.contains(byte));
        missing.fold(value.to_vec(), |value, byte| [&value, &[byte][..], word].concat())
    }
}

/// One key, or all keys that have the same head and tail and differ only in the middle.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct KeyShape {
    pub(super) database: u32,
    /// The whole key, if nothing varies.
    pub(super) head: Vec<u8>,
    pub(super) middle: Option<Middle>,
    pub(super) tail: Vec<u8>,
}

impl KeyShape {
    /// The shape of one key. With `is_beginning`, the shape of all keys that begin with `key`.
    pub(super) fn of(database: u32, key: &[u8], is_beginning: bool) -> Self {
        let (head, rest) = halves(key, KEY_BYTES_MAX);
        let of_rest = (!rest.is_empty())
            .then(|| Middle { some: Separators::of(rest), all: Separators::of(rest) });
        let middle = if is_beginning { Some(Middle::ANY) } else { of_rest };
        Self { database, head: head.to_vec(), middle, tail: Vec::new() }
    }

    /// The varying part of a key that has this shape.
    #[inline]
    pub(super) fn middle_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let Some(known) = &self.middle else { return (key == self.head).then_some(&[]) };
        let middle = key.strip_prefix(&self.head[..])?.strip_suffix(&self.tail[..])?;
        let found = Separators::of(middle);
        (known.some.has_all(found) && found.has_all(known.all)).then_some(middle)
    }

    /// The key with this varying part.
    pub(super) fn key(&self, middle: &[u8]) -> Vec<u8> {
        [&self.head[..], self.middle.map_or(&[][..], |_| middle), &self.tail].concat()
    }

    /// This shape with a shorter head and tail, of these lengths.
    pub(super) fn widened(&self, (head, tail): (usize, usize)) -> Self {
        let known = self.key(b"");
        let (head, rest) = halves(&known, head);
        let (dropped, tail) = halves(rest, rest.len().saturating_sub(tail));
        let dropped = Separators::of(dropped).0;
        let old = self.middle.map_or((0, 0), |middle| (middle.some.0, middle.all.0));
        let middle =
            Some(Middle { some: Separators(old.0 | dropped), all: Separators(old.1 | dropped) });
        Self { database: self.database, head: head.to_vec(), middle, tail: tail.to_vec() }
    }

    /// Varying parts that stand for all: a word that no rule names, one with all separators, and those that lead into a rule.
    pub(super) fn values<'r>(
        &self,
        word: &[u8],
        rules: impl Iterator<Item = &'r PlacementRule>,
    ) -> Vec<Vec<u8>> {
        let Some(middle) = self.middle else { return vec![Vec::new()] };
        let mut values =
            vec![word.to_vec(), Middle { all: middle.some, ..middle }.complete(word, word)];
        for rule in rules {
            let beginning = rule.beginning();
            let key = rule.example(word);
            // A join is matched against the hash tag of a key, so only the head after `{` counts.
            let head = self
                .head
                .splitn(2, |byte| rule.is_join() && *byte == b'{')
                .last()
                .unwrap_or_default();
            if !beginning.starts_with(head) && !head.starts_with(beginning) {
                continue;
            }
            let rest = halves(&key, beginning.len().min(head.len())).1;
            let ends = Vec::from_iter(
                starts(rest).flat_map(|at| [at.saturating_sub(1), at]).chain([rest.len()]),
            );
            let parts = starts(rest)
                .flat_map(|start| ends.iter().filter_map(move |end| rest.get(start..*end)));
            values.extend(
                parts
                    .filter(|part| !part.is_empty() && middle.some.has_all(Separators::of(part)))
                    .map(Vec::from),
            );
        }
        values.sort_unstable();
        values.dedup();
        values
    }
}
