//! Two keys that requests need in one slot, or many such pairs, and the check whether rules keep them in one
//! slot.
//!
//! The check does not guess. It compares the hashed bytes, so that no pair passes by chance, and it tries the varying parts with
//! which each rule could separate a pair.
//!
//! Pure.

use serde::{Deserialize, Serialize};

use super::matcher::hashed_without_rules;
use super::shape::{KEY_BYTES_MAX, KeyShape, Separators, common_len, halves, is_separator};
use super::{Placement, PlacementRule};

/// Words that no application and no rule uses. They fill the varying parts of sample keys, so that
/// a sample cannot match a rule by chance.
pub(super) const NEW_WORDS: [&[u8]; 2] = [b"Q7xZ3", b"J9wV5"];

/// How keys are used together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UseKind {
    /// A script uses the second key without declaring it. The first one is empty if it declares none.
    Undeclared,
    /// A script declares both keys.
    Declared,
    /// A command or a transaction needs both keys at once.
    Atomic,
    /// The keys are in a transaction that can run as one per server.
    Splittable,
}

/// One use of two keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyPair<'k> {
    /// How the keys are used.
    pub kind: UseKind,
    /// The command, `exec` for a transaction, or the name of the script that has undeclared keys.
    pub command: &'k str,
    /// The database of each key.
    pub databases: [u32; 2],
    /// The keys.
    pub keys: [&'k [u8]; 2],
    /// Whether the second key stands for all keys that begin with it.
    pub is_pattern: bool,
}

/// Whether a command of this name uses a search index, unless it names a key.
#[must_use]
pub fn is_search_command(name: &[u8]) -> bool {
    let name = name.strip_prefix(b"_").unwrap_or(name);
    name.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(b"ft."))
}

impl<'k> KeyPair<'k> {
    /// Stands for a command of a search module. An index may have any key of database 0, so no prefix can stay spread.
    #[must_use]
    pub fn of_search(command: &'k str) -> Self {
        Self {
            kind: UseKind::Atomic,
            command,
            databases: [0, 0],
            keys: [b"", b""],
            is_pattern: true,
        }
    }

    /// Whether both keys hash the same bytes without rules.
    #[must_use]
    #[inline]
    pub fn is_together(&self) -> bool {
        let [first, second] = self.keys.map(hashed_without_rules);
        // A pattern without a hash tag stands for keys that each hash their whole name.
        first == second && !(self.is_pattern && second.len() == self.keys[1].len())
    }
}

/// What the two keys of all pairs have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Bond {
    /// The varying parts of both keys are equal.
    pub(super) is_same: bool,
    /// The keys are equal from the beginning of their varying parts to the first of each of these
    /// separators, or to their end.
    pub(super) until: Separators,
    /// The keys hash the same bytes without rules, as `order:1` and `lock:{order:1}` do.
    pub(super) has_hash_tag: bool,
}

impl Bond {
    fn and(self, other: Self) -> Self {
        Self {
            is_same: self.is_same && other.is_same,
            until: Separators(self.until.0 & other.until.0),
            has_hash_tag: self.has_hash_tag && other.has_hash_tag,
        }
    }

    /// The bond of two keys with these shapes, with the given `has_hash_tag`. `None` if they have
    /// other shapes.
    #[inline]
    fn of(
        [one, other]: &[KeyShape; 2],
        [first, second]: [&[u8]; 2],
        has_hash_tag: bool,
    ) -> Option<Self> {
        let is_same = other.middle_of(second)? == one.middle_of(first)?;

        if one.middle.is_none() || other.middle.is_none() {
            return Some(Self { is_same: false, until: Separators(0), has_hash_tag });
        }
        let first = halves(first, one.head.len()).1;
        let second = halves(second, other.head.len()).1;
        let len = common_len(first, second);
        let longer = if first.len() > second.len() { first } else { second };
        let until = if len == longer.len() {
            Separators::ALL
        } else {
            let is_shorter_a_prefix = len == first.len().min(second.len());
            Separators::of(halves(longer, len + usize::from(is_shorter_a_prefix)).0)
        };
        Some(Self { is_same, until, has_hash_tag })
    }
}

/// Two keys that requests need in one slot, or many such pairs with the same shapes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLink {
    /// How the keys are used.
    pub kind: UseKind,
    /// The command of the first pair: see [`KeyPair::command`].
    pub command: String,
    /// One of the pairs. Long keys are shortened.
    pub example: [Vec<u8>; 2],
    /// How often such pairs were seen.
    pub calls: u64,
    pub(super) shapes: [KeyShape; 2],
    pub(super) bond: Bond,
}

impl KeyLink {
    pub(super) fn new(pair: &KeyPair<'_>) -> Self {
        let [first, second] = pair.keys;
        let [one, other] = pair.databases;
        let shapes =
            [KeyShape::of(one, first, false), KeyShape::of(other, second, pair.is_pattern)];
        let has_hash_tag = pair.is_together();
        let end: &[u8] = if pair.is_pattern { b"*" } else { b"" };
        let [first, second] = pair.keys.map(|key| halves(key, KEY_BYTES_MAX).0);
        Self {
            kind: pair.kind,
            command: pair.command.to_owned(),
            example: [first.to_vec(), [second, end].concat()],
            calls: 1,
            shapes,
            bond: Bond { is_same: false, until: Separators(0), has_hash_tag },
        }
    }

    /// Whether this link stands for a command of a search module: see [`KeyPair::of_search`].
    pub(super) fn is_search(&self) -> bool {
        self.kind == UseKind::Atomic && is_search_command(self.command.as_bytes())
    }

    /// The database of the first key.
    #[must_use]
    pub fn database(&self) -> u32 {
        self.shapes[0].database
    }

    /// Whether this link stands for a single pair, because neither key has a varying part.
    pub(super) fn is_exact(&self) -> bool {
        self.shapes.iter().all(|shape| shape.middle.is_none())
    }

    /// The example of this link as a pair.
    pub(super) fn pair(&self) -> KeyPair<'_> {
        let databases = self.shapes.each_ref().map(|shape| shape.database);
        KeyPair {
            kind: self.kind,
            command: &self.command,
            databases,
            keys: self.example.each_ref().map(Vec::as_slice),
            is_pattern: false,
        }
    }

    /// Whether this link stands for `pair`, which must not be a pattern.
    #[inline]
    pub(super) fn covers(&self, pair: &KeyPair<'_>) -> bool {
        self.kind == pair.kind
            && [self.shapes[0].database, self.shapes[1].database] == pair.databases
            && Bond::of(&self.shapes, pair.keys, true)
                // The pair has at least all that the link's pairs have in common.
                .is_some_and(|bond| bond.and(self.bond) == self.bond)
            && (!self.bond.has_hash_tag || pair.is_together())
    }

    /// Widens this link to all pairs that have these shapes and the same [`Bond`] as its pairs so far.
    pub(super) fn widen(&mut self, shapes: [KeyShape; 2]) {
        let none = Bond { is_same: false, until: Separators(0), has_hash_tag: false };
        let bonds = self
            .pairs(&[])
            .into_iter()
            .map(|[first, second]| Bond::of(&shapes, [&first, &second], false).unwrap_or(none));
        self.bond = Bond {
            has_hash_tag: self.bond.has_hash_tag,
            ..bonds.reduce(Bond::and).unwrap_or(none)
        };
        self.shapes = shapes;
    }

    /// Adds a link whose shapes have the same ends.
    pub(super) fn merge(&mut self, other: Self) {
        let bond = self.bond.and(other.bond);
        if bond != self.bond {
            (self.bond, self.example, self.command) = (bond, other.example, other.command);
        }
        self.calls = self.calls.saturating_add(other.calls);
        for (own, other) in self.shapes.iter_mut().zip(other.shapes) {
            if let Some((own, other)) = own.middle.as_mut().zip(other.middle) {
                own.some.0 |= other.some.0;
                own.all.0 &= other.all.0;
            }
        }
    }

    /// The separator that ends the id which both keys have.
    pub(super) fn end_of_id(&self) -> Option<u8> {
        let [one, other] = &self.shapes;
        let usual = [one.head.last(), one.tail.first(), other.tail.first(), Some(&b':')]
            .into_iter()
            .flatten()
            .copied();
        usual.chain(self.bond.until.iter()).find(|byte| self.bond.until.has(*byte))
    }

    /// Sample pairs that represent all pairs of this link under these rules.
    fn pairs(&self, rules: &[&PlacementRule]) -> Vec<[Vec<u8>; 2]> {
        let [one, other] = &self.shapes;
        let [word, other_word] = NEW_WORDS;
        let values = |shape: &KeyShape, word| shape.values(word, rules.iter().copied());
        let key = |shape: &KeyShape, value: &[u8], word| {
            shape.key(&shape.middle.map(|middle| middle.complete(value, word)).unwrap_or_default())
        };
        let common = || values(one, word).into_iter().chain(values(other, word));
        if self.bond.is_same {
            return common()
                .map(|value| [key(one, &value, word), key(other, &value, word)])
                .collect();
        }
        let Some(end) = self.end_of_id() else {
            // If each key lies with one key of the other side, all lie together.
            let firsts = values(one, word)
                .into_iter()
                .map(|value| [key(one, &value, word), key(other, other_word, other_word)]);
            let seconds = values(other, other_word)
                .into_iter()
                .map(|value| [key(one, word, word), key(other, &value, other_word)]);
            return firsts.chain(seconds).collect();
        };
        let middles = || self.shapes.iter().filter_map(|shape| shape.middle);
        let mut pairs = Vec::new();
        for value in common() {
            let (id, rest) =
                halves(&value, value.iter().position(|byte| *byte == end).unwrap_or(value.len()));
            let fits =
                |byte: &u8| !is_separator(*byte) || middles().all(|middle| middle.some.has(*byte));
            let id = middles()
                .filter(|middle| !middle.all.has(end))
                .fold(Vec::from_iter(id.iter().copied().filter(fits)), |id, middle| {
                    middle.complete(&id, word)
                });
            let keys = |shape: &KeyShape, word: &'static [u8]| {
                let ends = [Vec::new(), [&[end][..], word].concat(), rest.to_vec()].into_iter();
                let ends = ends.filter(|more| {
                    shape.middle.is_some_and(|middle| {
                        if more.is_empty() {
                            !middle.all.has(end)
                        } else {
                            middle.some.has_all(Separators::of(more))
                        }
                    })
                });
                Vec::from_iter(ends.map(|more| key(shape, &[&id[..], &more].concat(), word)))
            };
            let seconds = keys(other, other_word);
            pairs.extend(
                keys(one, word)
                    .iter()
                    .flat_map(|first| seconds.iter().map(|second| [first.clone(), second.clone()])),
            );
        }
        pairs
    }

    /// A pair that a placement does not keep together, if possible the example.
    pub(super) fn separated(&self, placement: &Placement) -> Option<[Vec<u8>; 2]> {
        Some(self.example.clone())
            .filter(|keys| self.separates(placement, keys))
            .or_else(|| self.separated_sample(placement))
    }

    /// A pair that a placement does not keep together, with [`NEW_WORDS`] in its varying parts.
    pub(super) fn separated_sample(&self, placement: &Placement) -> Option<[Vec<u8>; 2]> {
        if self.is_exact() {
            return None;
        }
        // Each spread prefix is turned into a rule, so that `pairs` also tries keys that begin with
        // it.
        let spread = Vec::from_iter(
            placement
                .rules()
                .flat_map(PlacementRule::spread)
                .map(|prefix| PlacementRule::together(&[prefix, b""]).into_join(b"")),
        );
        self.pairs(&Vec::from_iter(placement.rules().chain(&spread)))
            .into_iter()
            .find(|keys| self.separates(placement, keys))
    }

    fn separates(&self, placement: &Placement, [first, second]: &[Vec<u8>; 2]) -> bool {
        let [one, other] = self.shapes.each_ref().map(|shape| placement.of(shape.database));

        let uses_hash_tags = || {
            let is_for_database =
                |rule: &PlacementRule| rule.is_join() && rule.database().is_some();
            one.keeps_tag(first)
                && other.keeps_tag(second)
                && (one.database == other.database || !placement.rules().any(is_for_database))
        };
        one.hashed(first) != other.hashed(second) && !(self.bond.has_hash_tag && uses_hash_tags())
    }

    /// This link with each key replaced by a guess of the bytes that the key hashes.
    pub(super) fn hashed(&self, placement: &Placement) -> Self {
        let word = NEW_WORDS[0];
        let shapes = self.shapes.each_ref().map(|shape| {
            let key = shape.key(word);
            let bytes = placement.of(shape.database).hashed(&key);
            let (head, rest) =
                halves(&bytes, memchr::memmem::find(&bytes, word).unwrap_or(bytes.len()));
            KeyShape {
                database: shape.database,
                head: head.to_vec(),
                middle: if rest.is_empty() { None } else { shape.middle },
                tail: halves(rest, word.len()).1.to_vec(),
            }
        });
        Self { shapes, ..self.clone() }
    }

    /// Whether a placement can put the keys of this link into different slots.
    #[must_use]
    pub fn is_apart(&self, placement: &Placement) -> bool {
        self.separated(placement).is_some()
    }
}
