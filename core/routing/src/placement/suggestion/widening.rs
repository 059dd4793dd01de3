//! Appends joins until they keep all links together. This always succeeds, because one join can take all keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{Search, placed};
use crate::placement::link::NEW_WORDS;
use crate::placement::links::widen;
use crate::placement::rule_set::check_size;
use crate::placement::script::ALL_DATABASES;
use crate::placement::shape::{
    KeyShape, common_len, first_word, halves, has_digit, is_separator, namespace_of, root_of,
};
use crate::placement::{KeyLink, Placement, PlacementRule, UseKind};

/// If there are more namespaces than this, they are probably ids.
const NAMESPACES_MAX: usize = 24;

/// If more rules than this were needed only once each, the next request probably needs another one.
pub(super) const SINGLE_USE_RULES_MAX: usize = 7;

/// A word that was used less often may be an id that has not varied yet.
const NAME_CALLS_MIN: u64 = 4;

/// A longer word does not count as a name.
const NAME_BYTES_MAX: usize = 64;

/// Whether a word has digits, small letters and capital letters.
fn look_of(word: &[u8]) -> [bool; 3] {
    [u8::is_ascii_digit, u8::is_ascii_lowercase, u8::is_ascii_uppercase]
        .map(|is_such| word.iter().any(is_such))
}

/// The first word of a key, without the number in `user17`.
fn name_of(key: &[u8]) -> &[u8] {
    first_word(halves(namespace_of(key).unwrap_or(key), root_of(key)).1)
}

/// Where the varying part of an invented key begins.
fn new_word_in(bytes: &[u8]) -> Option<usize> {
    NEW_WORDS.iter().filter_map(|word| memchr::memmem::find(bytes, word)).min()
}

/// The keys that a join takes together with one key.
struct Zone {
    rule: PlacementRule,
    /// The bytes that the keys of the zone hash already.
    tag: Option<Vec<u8>>,
    /// Whether a rule gives the keys their `tag`.
    is_ruled: bool,
}

impl Zone {
    fn of_database(database: u32) -> Self {
        let rule = if database == ALL_DATABASES {
            PlacementRule::together(&[b"", b""])
        } else {
            PlacementRule::of_database(database)
        };
        Self { rule, tag: None, is_ruled: false }
    }

    /// The zone of the namespace, or else of the name, of the bytes that a key of a link hashes.
    fn of(placement: &Placement, link: &KeyLink, database: u32, key: &[u8]) -> Option<Self> {
        let bytes = &*placement.of(database).hashed(key);
        let new_word = new_word_in(bytes);
        let known = halves(bytes, new_word.unwrap_or(bytes.len())).0;
        let is_ruled = placement.rules().any(|rule| rule.fixed_tag() == Some(bytes));
        let named = || Self {
            rule: PlacementRule::together(&[bytes]),
            tag: Some(bytes.to_vec()),
            is_ruled,
        };
        let prefixed =
            |prefix| Self { rule: PlacementRule::together(&[prefix, b""]), tag: None, is_ruled };
        // The next call of a script may have another hash tag.
        let is_name = known.len() <= NAME_BYTES_MAX
            && !has_digit(known)
            && (link.kind != UseKind::Undeclared || bytes == key);
        match namespace_of(known) {
            _ if known.is_empty() || database == ALL_DATABASES => None,
            _ if is_ruled => Some(named()),
            Some(namespace) => Some(prefixed(namespace)),
            None => is_name.then(|| if new_word.is_some() { prefixed(known) } else { named() }),
        }
    }

    /// The next join for two zones.
    fn join([first, second]: [Self; 2]) -> PlacementRule {
        let is_second = (first.tag.is_some() && first.is_ruled >= second.is_ruled)
            || second.rule.width() > first.rule.width();
        let (own, other) =
            if is_second { (second.rule, first.tag) } else { (first.rule, second.tag) };
        // The join of a whole database only takes the tag of another database, which begins with
        // `@`. A narrow join takes any tag.
        let tag =
            other.filter(|tag| own.width() == 0 || (own.width() == 1 && tag.starts_with(b"@")));
        tag.map_or_else(|| own.clone(), |tag| own.clone().with_tag(&tag)).into_join(b"")
    }
}

impl Search<'_> {
    /// Lets the first word of keys vary if many others look like it. A rule for its namespace would only cover one id.
    pub(super) fn doubt_first_words(&mut self) {
        let placement = placed(&self.rules);
        let mut calls: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        let mut shared: BTreeMap<_, BTreeSet<Vec<u8>>> = BTreeMap::new();
        let rests = |[one, other]: &[KeyShape; 2]| {
            let len = common_len(&one.head, &other.head);
            (name_of(&one.head) == name_of(&other.head))
                .then(|| [one, other].map(|shape| halves(&shape.head, len).1.to_vec()))
        };
        for link in self.links.iter().filter(|link| link.is_apart(&placement)) {
            for shape in
                link.shapes.iter().filter(|shape| new_word_in(name_of(&shape.head)).is_none())
            {
                let sum = calls.entry(name_of(&shape.head).to_vec()).or_default();
                *sum = sum.saturating_add(link.calls);
            }
            if let Some(rests) = rests(&link.shapes) {
                shared.entry(rests).or_default().insert(name_of(&link.shapes[0].head).to_vec());
            }
        }
        let stored = BTreeSet::from_iter(self.stored.iter().map(|key| name_of(&key.name)));
        let is_id = |(word, count): &(&Vec<u8>, &u64)| {
            let is_alike = |other: &[u8]| look_of(other) == look_of(word);
            let used = calls
                .iter()
                .filter(|(other, count)| {
                    if has_digit(word) {
                        has_digit(other)
                    } else {
                        is_alike(other) && **count < NAME_CALLS_MIN
                    }
                })
                .count();
            let stored = stored.iter().filter(|other| is_alike(other)).count();
            // A word counts as an id if enough similar words are in the links or in the sample. One
            // without digits could be a name, so it needs many more, and must be rarely used.
            let has_peers = if has_digit(word) {
                used >= 3 || stored >= 8
            } else {
                **count < NAME_CALLS_MIN && (used >= 12 || stored >= 64)
            };
            !word.is_empty()
                && (has_peers
                    || shared.values().any(|words| words.len() >= 4 && words.contains(*word)))
        };
        let ids = BTreeSet::from_iter(calls.iter().filter(is_id).map(|(word, _)| &word[..]));
        for link in self.links.iter_mut().filter(|link| link.is_apart(&placement)) {
            let [one, other] = &link.shapes;
            let is_exact = link.is_exact();
            // What follows the part that both have is a name, unless it has a number.
            let common = halves(&one.head, common_len(&one.head, &other.head))
                .0
                .iter()
                .rposition(|byte| is_separator(*byte));
            let ends = link.shapes.each_ref().map(|shape| {
                let tail = common
                    .filter(|at| is_exact && *at >= root_of(&shape.head))
                    .map(|at| halves(&shape.head, at).1);
                let has_many_words = || {
                    let words = rests(&link.shapes).and_then(|rests| shared.get(&rests));
                    words.is_some_and(|words| words.len() > 1)
                };
                let tail = if tail.is_some() && has_many_words() { tail } else { None };
                ids.contains(name_of(&shape.head)).then(|| {
                    (
                        root_of(&shape.head),
                        tail.filter(|tail| !has_digit(tail)).map_or(0, <[u8]>::len),
                    )
                })
            });
            widen(link, ends);
        }
    }

    /// Joins some of the links by namespaces, or else by databases, or else in one slot for all keys.
    pub(super) fn widen(&mut self, is_meant: impl Fn(&KeyLink) -> bool) {
        for has_namespaces in [true, false] {
            if let Some(rules) = self.widened(&is_meant, has_namespaces) {
                self.rules = rules;
                return;
            }
        }
        // The last resort is one join for all keys. It gives every key the same slot, so all other
        // rules would have no effect and are dropped.
        (self.rules, self.kept) = (vec![Zone::of_database(ALL_DATABASES).rule.into_join(b"")], 0);
    }

    fn widened(
        &self,
        is_meant: impl Fn(&KeyLink) -> bool,
        has_namespaces: bool,
    ) -> Option<Vec<PlacementRule>> {
        let mut rules = self.rules.clone();
        let mut single_uses = 0;
        loop {
            let placement = placed(&rules);
            let separated = |link: &KeyLink| {
                link.separated_sample(&placement).or_else(|| link.separated(&placement))
            };
            let mut apart = self
                .links
                .iter()
                .filter(|link| is_meant(link))
                .filter_map(|link| Some((link, separated(link)?)));
            let Some((link, [first, second])) = apart.next() else { return Some(rules) };
            let zones =
                [(&link.shapes[0], first), (&link.shapes[1], second)].map(|(shape, key)| {
                    let is_kept = |zone: &Zone| {
                        has_namespaces || zone.tag.as_ref().is_some_and(|tag| tag.starts_with(b"@"))
                    };
                    Zone::of(&placement, link, shape.database, &key)
                        .filter(is_kept)
                        .unwrap_or_else(|| Zone::of_database(shape.database))
                });
            let rule = Zone::join(zones);
            let mut users = self.links.iter().filter(|user| {
                user.example.iter().any(|key| {
                    rule.matches(user.database(), &placement.of(user.database()).hashed(key))
                })
            });
            single_uses += usize::from(
                rule.width() == 0
                    && users.by_ref().take(2).all(|user| user.calls <= 1)
                    && users.next().is_none(),
            );
            rules.push(rule);
            if check_size(&rules).is_err()
                || rules.len() > self.rules.len() + NAMESPACES_MAX
                || single_uses > SINGLE_USE_RULES_MAX
            {
                return None;
            }
        }
    }
}
