//! Adds up the memory of keys by prefix, type and deadline, and keeps the largest keys. Pure.
//!
//! Bounds: [`PREFIXES_MAX`] prefixes for all groups together, [`LARGEST_MAX`] keys, and [`NAME_BYTES_MAX`] for a name.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use admin_api::memory::{LargeKey, MemoryPart, MemoryUsage};
use routing::placement::prefixes_of;

const PREFIXES_MAX: usize = 32_768;
const LARGEST_MAX: usize = 20;
const NAME_BYTES_MAX: usize = 128;

/// The limits for the names in one list of a group. With 4096, a prefix lacks at most 0.2 % of all bytes.
const NAMES_MIN: usize = 64;
const NAMES_MAX: usize = 4096;

/// The most prefixes in a report that are not within another prefix.
const LISTED_MAX: usize = 20;

/// A prefix within another one is listed if it has at least one in this many of all bytes.
const LISTED_PART: u64 = 20;

/// A key of at least this size is rare: an estimate does not expect further keys like it.
const RARE_BYTES: u64 = 1 << 20;

const DEADLINES: [(u64, &str); 4] = [
    (3_600_000, "within an hour"),
    (86_400_000, "within a day"),
    (604_800_000, "within a week"),
    (u64::MAX, "later"),
];

#[derive(Clone, Copy, Default)]
struct Amount {
    keys: u64,
    bytes: u64,
}

impl Amount {
    fn add(&mut self, other: Self) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// The bytes of a key, and whether an estimate expects no further keys like it.
type Counted = (u64, bool);

/// Keys with something in common.
#[derive(Clone, Copy, Default)]
struct Sum {
    usual: Amount,
    rare: Amount,
    /// The bytes that this sum may have had before it was dropped from its list.
    dropped: u64,
}

impl Sum {
    fn add(&mut self, (bytes, is_rare): Counted) {
        let amount = if is_rare { &mut self.rare } else { &mut self.usual };
        amount.add(Amount { keys: 1, bytes });
    }

    fn rank(&self) -> u64 {
        self.usual.bytes.saturating_add(self.rare.bytes).saturating_add(self.dropped)
    }
}

/// The largest sums by name. A new name starts with the rank of the largest dropped one, so a late one can catch up.
#[derive(Default)]
struct Sums {
    by_name: BTreeMap<Vec<u8>, Sum>,
    dropped: u64,
}

impl Sums {
    fn add(&mut self, name: &[u8], key: Counted, names_max: usize) {
        if let Some(sum) = self.by_name.get_mut(name) {
            return sum.add(key);
        }
        if self.by_name.len() >= names_max {
            // The list is full: the sums up to the median rank are dropped.
            let mut ranks = Vec::from_iter(self.by_name.values().map(Sum::rank));
            self.dropped = *ranks.select_nth_unstable(names_max / 2).1;
            self.by_name.retain(|_, sum| sum.rank() > self.dropped);
        }
        self.by_name
            .entry(name.to_vec())
            .or_insert(Sum { dropped: self.dropped, ..Sum::default() })
            .add(key);
    }
}

/// The keys of a group.
#[derive(Default)]
pub struct Tally {
    group: u16,
    names_max: usize,
    /// The number of keys that the server had at the start. `None` when all keys have been read.
    expected: Option<u64>,
    all: Sum,
    prefixes: Sums,
    types: Sums,
    deadlines: Sums,
    largest: Vec<LargeKey>,
}

impl Tally {
    /// An empty tally for `group`, which is one of `groups` groups that share the memory for prefixes.
    #[must_use]
    pub fn new(group: u16, groups: usize) -> Self {
        let names_max = (PREFIXES_MAX / groups.max(1)).clamp(NAMES_MIN, NAMES_MAX);
        Self { group, names_max, expected: Some(0), ..Self::default() }
    }

    pub(super) fn restart(&mut self, keys: u64) {
        *self = Self {
            group: self.group,
            names_max: self.names_max,
            expected: Some(keys),
            ..Self::default()
        };
    }

    pub(super) fn complete(&mut self) {
        self.expected = None;
    }

    /// Counts a key. `facts` has its database, size and deadline.
    pub(super) fn add(&mut self, key: &[u8], kind: &str, facts: &LargeKey, is_rare: bool) {
        let name = key.get(..NAME_BYTES_MAX).unwrap_or(key);
        let bytes = facts.bytes;
        let counted = (bytes, is_rare || bytes >= RARE_BYTES);
        self.all.add(counted);
        // A key without a prefix is counted under the empty one.
        let mut prefixes = prefixes_of(name, 0);
        for prefix in [prefixes.next().unwrap_or_default()].into_iter().chain(prefixes) {
            self.prefixes.add(prefix, counted, self.names_max);
        }
        self.types.add(kind.as_bytes(), counted, NAMES_MIN);
        let deadline = facts.ttl_ms.and_then(|ttl| DEADLINES.iter().find(|(end, _)| ttl <= *end));
        self.deadlines.add(
            deadline.map_or("never", |(_, name)| name).as_bytes(),
            counted,
            NAMES_MIN,
        );

        let place = self.largest.partition_point(|other| other.bytes >= bytes);
        if place < LARGEST_MAX {
            let name =
                format!("{}{}", name.escape_ascii(), if name.len() < key.len() { "…" } else { "" });
            // A scan may return a key twice, so a listed name is not added again. Names that were
            // cut may belong to different keys, and are always added.
            if !self.largest.iter().any(|other| {
                other.name == name
                    && other.database == facts.database
                    && key.len() <= NAME_BYTES_MAX
            }) {
                self.largest.insert(
                    place,
                    LargeKey { name, kind: kind.to_owned(), group: self.group, ..facts.clone() },
                );
                self.largest.truncate(LARGEST_MAX);
            }
        }
    }

    /// The number of keys that were read.
    #[must_use]
    pub fn keys_read(&self) -> u64 {
        self.all.usual.keys.saturating_add(self.all.rare.keys)
    }

    /// Whether all keys of the server have been read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.expected.is_none()
    }

    /// The keys and the bytes of the whole server.
    #[must_use]
    pub fn total(&self) -> (u64, u64) {
        let Amount { keys, bytes } = self.estimate(&self.all);
        (keys.max(self.expected.unwrap_or(0)), bytes)
    }

    /// What a sum will be when all keys are read.
    fn estimate(&self, sum: &Sum) -> Amount {
        let read = self.all.usual.keys.max(1);
        let all = self.expected.unwrap_or(0).saturating_sub(self.all.rare.keys).max(read);
        let scaled = |count: u64| {
            u64::try_from(u128::from(count) * u128::from(all) / u128::from(read))
                .unwrap_or(u64::MAX)
        };
        let mut amount = Amount { keys: scaled(sum.usual.keys), bytes: scaled(sum.usual.bytes) };
        amount.add(sum.rare);
        amount
    }

    /// The report for some groups together.
    #[must_use]
    pub fn usage(all: &[&Self]) -> MemoryUsage {
        let joined = |list: fn(&Self) -> &Sums| {
            let mut sums = BTreeMap::<&[u8], Amount>::new();
            for tally in all {
                for (name, sum) in &list(tally).by_name {
                    sums.entry(name).or_default().add(tally.estimate(sum));
                }
            }
            let mut sums = Vec::from_iter(sums);
            // The sort is stable, so a prefix stays before an equally large one within it.
            sums.sort_by_key(|(_, amount)| Reverse(amount.bytes));
            sums
        };
        let mut total = Amount::default();
        all.iter()
            .map(|tally| tally.total())
            .for_each(|(keys, bytes)| total.add(Amount { keys, bytes }));
        let mut largest = Vec::from_iter(all.iter().flat_map(|tally| &tally.largest));
        largest.sort_by_key(|key| Reverse(key.bytes));
        MemoryUsage {
            keys: total.keys,
            bytes: total.bytes,
            largest: largest.into_iter().take(LARGEST_MAX).cloned().collect(),
            prefixes: outline(&joined(|sums| &sums.prefixes), total.bytes),
            types: joined(|sums| &sums.types).iter().map(|named| part(named, 0)).collect(),
            deadlines: joined(|sums| &sums.deadlines).iter().map(|named| part(named, 0)).collect(),
        }
    }
}

type Named<'a> = (&'a [u8], Amount);

fn part((name, Amount { keys, bytes }): &Named<'_>, depth: usize) -> MemoryPart {
    MemoryPart { name: name.escape_ascii().to_string(), depth, keys: *keys, bytes: *bytes }
}

/// Chooses the prefixes to list. `all` is sorted by size, the largest first.
fn outline(all: &[Named<'_>], total: u64) -> Vec<MemoryPart> {
    let is_outer = |(name, _): &&Named<'_>| prefixes_of(name, 0).next().is_none();
    let inner = all.iter().take_while(|(_, sum)| sum.bytes >= total / LISTED_PART);
    let inner = Vec::from_iter(
        inner.filter(|prefix| prefix.1.keys > 1 && !is_outer(prefix)).take(4 * LISTED_MAX),
    );
    let mut parts = Vec::new();
    for outer in all.iter().filter(is_outer).take(LISTED_MAX) {
        list(outer, 0, &inner, &mut parts);
    }
    parts
}

/// Adds a prefix and the prefixes within it. If all its keys share a longer prefix, the longer one replaces
/// it.
fn list(prefix: &Named<'_>, depth: usize, inner: &[&Named<'_>], parts: &mut Vec<MemoryPart>) {
    let is_child = |other: &&&Named<'_>| prefixes_of(other.0, 0).last() == Some(prefix.0);
    if let Some(same) = inner.iter().filter(is_child).find(|child| child.1.keys == prefix.1.keys) {
        return list(same, depth, inner, parts);
    }
    parts.push(part(prefix, depth));
    inner.iter().filter(is_child).for_each(|child| list(child, depth + 1, inner, parts));
}

#[cfg(test)]
mod tests;
