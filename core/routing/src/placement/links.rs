//! Records all pairs of keys that are used together, in a bounded space.
//!
//! Pairs are kept as they are until the space is full. Then keys are compared: where the most different words follow the same
//! beginning, that part counts as varying, and one link replaces many. So links become wider, but each pair stays covered.
//!
//! Pure. Bounds: [`LINKS_MAX`] links. If they cannot be merged any further, new ones are counted as dropped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher as _;

use super::link::{KeyLink, KeyPair};
use super::shape::{KeyShape, Separators, first_word, halves, is_separator, starts};

const LINKS_MAX: usize = 512;

/// The maximum number of rounds in a compaction. One is usually enough.
const ROUNDS_MAX: usize = 24;

/// How many beginnings and how many ends of a key are compared.
const STARTS_MAX: usize = 16;
const ENDS_MAX: usize = 4;

/// The lengths of the head and the tail of a shape.
type Ends = (usize, usize);

/// Records all pairs of keys that are used together, in a bounded space.
#[derive(Clone, Debug, Default)]
pub struct KeyLinks {
    exact: Vec<KeyLink>,
    /// The index in `exact` by the hash of a pair.
    places: HashMap<u64, usize>,
    varying: Vec<KeyLink>,
    /// Where the next search in `varying` begins. Applications repeat their pairs in the same order.
    next: usize,
    has_stopped_compacting: bool,
    /// The uses that no link covers.
    pub dropped: u64,
}

impl KeyLinks {
    /// Records a use.
    pub fn note(&mut self, pair: &KeyPair<'_>) {
        if pair.is_pattern || !self.count(pair, 1) {
            self.add(KeyLink::new(pair));
        }
    }

    /// Adds a link of another record.
    pub fn add(&mut self, link: KeyLink) {
        self.insert(link);
        if !self.has_stopped_compacting && self.len() >= LINKS_MAX {
            self.compact();
        }
    }

    /// Keeps only the links for which `keeps` returns true.
    pub fn retain(&mut self, keeps: impl FnMut(&KeyLink) -> bool) {
        let mut all = Vec::from_iter(self.varying.drain(..).chain(self.exact.drain(..)));
        all.retain(keeps);
        *self = Self { dropped: self.dropped, ..Self::default() };
        all.into_iter().for_each(|link| self.add(link));
    }

    /// All links.
    pub fn iter(&self) -> impl Iterator<Item = &KeyLink> {
        self.varying.iter().chain(&self.exact)
    }

    fn len(&self) -> usize {
        self.exact.len() + self.varying.len()
    }

    fn hash(&self, pair: &KeyPair<'_>) -> u64 {
        self.places.hasher().hash_one((pair.kind, pair.databases, pair.keys))
    }

    /// Counts a pair if a link covers it.
    fn count(&mut self, pair: &KeyPair<'_>, calls: u64) -> bool {
        let mut places = (self.next..self.varying.len()).chain(0..self.next);
        let found = if let Some(place) =
            places.find(|at| self.varying.get(*at).is_some_and(|link| link.covers(pair)))
        {
            self.next = place;
            self.varying.get_mut(place)
        } else {
            self.places.get(&self.hash(pair)).and_then(|place| self.exact.get_mut(*place))
        };
        found.map(|link| link.calls = link.calls.saturating_add(calls)).is_some()
    }

    fn insert(&mut self, link: KeyLink) {
        let has_same_ends = |known: &&mut KeyLink| {
            let mut shapes = known.shapes.iter().zip(&link.shapes);
            known.kind == link.kind
                && known.bond.has_hash_tag == link.bond.has_hash_tag
                && shapes.all(|(one, other)| {
                    (one.database, one.middle.is_some(), &one.head, &one.tail)
                        == (other.database, other.middle.is_some(), &other.head, &other.tail)
                })
        };
        if link.is_exact() && self.count(&link.pair(), link.calls) {
            return;
        }
        if let Some(known) = self.varying.iter_mut().find(has_same_ends) {
            known.merge(link);
        } else if self.len() >= LINKS_MAX {
            self.dropped = self.dropped.saturating_add(link.calls.max(1));
        } else if link.is_exact() {
            self.places.insert(self.hash(&link.pair()), self.exact.len());
            self.exact.push(link);
        } else {
            self.varying.push(link);
        }
    }

    #[cold]
    pub(super) fn compact(&mut self) {
        for round in 0..ROUNDS_MAX {
            let mut links = Vec::from_iter(self.varying.drain(..).chain(self.exact.drain(..)));
            self.places.clear();
            self.next = 0;
            let shapes = BTreeSet::from_iter(links.iter().flat_map(|link| &link.shapes));
            let careful = (round < ROUNDS_MAX / 2)
                .then(|| wider_ends(&shapes, true))
                .filter(|ends| !ends.is_empty());
            let ends = careful.unwrap_or_else(|| wider_ends(&shapes, false));
            for link in &mut links {
                widen(link, link.shapes.each_ref().map(|shape| ends.get(shape).copied()));
            }
            // Varying links are inserted first, so that they absorb the exact ones that they cover.
            links.sort_by_key(KeyLink::is_exact);
            links.into_iter().for_each(|link| self.insert(link));
            if self.len() <= LINKS_MAX / 2 || ends.is_empty() {
                break;
            }
        }
        // If little space was freed, the record would be full again after a few requests, and each
        // time cause another compaction. So there are no more.
        self.has_stopped_compacting = self.len() > LINKS_MAX * 3 / 4;
    }
}

/// What follows a beginning of a key: a word, or one separator.
fn next_piece(rest: &[u8]) -> &[u8] {
    let word = first_word(rest);
    halves(rest, starts(word).nth(1).unwrap_or(word.len()).max(1)).0
}

/// New ends for the shapes whose beginnings are followed by the most different words. With `is_careful`, only
/// for the shapes that have their tail and their separators in common with many others.
fn wider_ends(shapes: &BTreeSet<&KeyShape>, is_careful: bool) -> BTreeMap<KeyShape, Ends> {
    let cuts = || {
        shapes.iter().flat_map(|shape| {
            starts(&shape.head).take(STARTS_MAX).map(move |at| (*shape, halves(&shape.head, at)))
        })
    };
    let mut words: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (shape, (head, rest)) in cuts() {
        words.entry((shape.database, head)).or_default().insert(next_piece(rest));
    }
    let most = words.values().map(BTreeSet::len).max().unwrap_or(0);
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (shape, (head, rest)) in cuts().filter(|(shape, (head, _))| {
        words.get(&(shape.database, *head)).is_some_and(|following| following.len() * 2 > most)
    }) {
        let end = if shape.middle.is_some() { &shape.tail[..] } else { halves(rest, 1).1 };
        let tails = (0..=end.len())
            .rev()
            .map(|at| halves(end, at).1)
            .filter(|tail| tail.first().is_none_or(|byte| is_separator(*byte)));
        for tail in tails.take(if is_careful { ENDS_MAX } else { 1 }) {
            let middle =
                is_careful.then(|| shape.widened((head.len(), tail.len())).middle).flatten();
            let group = (
                Reverse((head.len(), tail.len())),
                shape.database,
                head,
                tail,
                middle.map_or(Separators(0), |middle| middle.some),
            );
            groups.entry(group).or_default().push((shape, next_piece(rest)));
        }
    }
    let mut found = BTreeMap::new();
    let least = if is_careful { (most / 8).clamp(2, 16) } else { 2 };
    for ((Reverse(ends), ..), mut members) in groups {
        members.retain(|(shape, _)| !found.contains_key(*shape));
        if BTreeSet::from_iter(members.iter().map(|(_, word)| word)).len() >= least {
            found.extend(members.into_iter().map(|(shape, _)| (shape.clone(), ends)));
        }
    }
    found
}

/// Gives the shapes of a link new ends. A word that begins to vary in one key varies in the other one, too.
pub(super) fn widen(link: &mut KeyLink, [first, second]: [Option<Ends>; 2]) {
    let widened = |(shape, own): (&KeyShape, Option<Ends>),
                   (other, theirs): (&KeyShape, Option<Ends>)| {
        let following = theirs.and_then(|(head, tail)| {
            let rest = halves(&other.head, head).1;
            let word = Some(first_word(rest)).filter(|word| !word.is_empty())?;
            // A short number is often equal by chance.
            let is_id = |at: &usize| {
                first_word(halves(&shape.head, *at).1) == word
                    && (word.len() > 2 || halves(&shape.head, *at).0 == halves(&other.head, head).0)
            };
            let start =
                starts(&shape.head).find(is_id).filter(|at| own.is_none_or(|own| *at < own.0))?;
            let id = halves(rest, rest.len().saturating_sub(tail)).0;
            let after = if shape.middle.is_none() && other.middle.is_none() {
                halves(&shape.head, start).1.strip_prefix(id)
            } else {
                None
            };
            Some((
                start,
                own.map(|own| own.1).or(after.map(<[u8]>::len)).unwrap_or(shape.tail.len()),
            ))
        });
        following.or(own).map_or_else(|| shape.clone(), |ends| shape.widened(ends))
    };
    if first.or(second).is_some() {
        let one = (&link.shapes[0], first);
        let other = (&link.shapes[1], second);
        link.widen([widened(one, other), widened(other, one)]);
    }
}
