//! The keys of one worker that are read so often that equal reads are merged.
//!
//! Bounds: [`SHARE_DIVISOR`] hot keys, because each has at least `1 / SHARE_DIVISOR` of all
//! requests, and [`FOUND_MAX`] candidates.

use std::collections::BTreeMap;
use std::mem::take;

use crate::{HotKey, Key};

/// The minimum number of reads of a hot key in a second.
const READS_MIN: u32 = 100;

/// A hot key also has at least `1 / SHARE_DIVISOR` of all requests. So evenly spread keys are not hot under a
/// high load.
const SHARE_DIVISOR: u32 = 100;

/// The maximum number of keys whose reads are added up.
const FOUND_MAX: usize = 1024;

/// The keys that one worker reads so often that it merges equal reads.
#[derive(Debug, Default)]
pub struct HotSet {
    /// The hot keys with their slots, sorted.
    keys: Vec<(u16, Key)>,
    /// The reads of each candidate since the last update.
    found: BTreeMap<(u16, Key), u32>,
    /// The number of keys in all requests since the last update.
    all: u32,
}

impl HotSet {
    /// Adds the hot keys of an interval of the sampler. `all` is the number of keys in all requests
    /// of that interval.
    pub fn add(&mut self, found: &[HotKey], all: u32) {
        self.all = self.all.saturating_add(all);
        for hot in found {
            if let Some(sum) = self.found.get_mut(&(hot.slot, hot.key)) {
                *sum = sum.saturating_add(hot.reads);
            } else if self.found.len() < FOUND_MAX {
                self.found.insert((hot.slot, hot.key), hot.reads);
            }
        }
    }

    /// Chooses the keys from the intervals of the last second.
    pub fn update(&mut self) {
        let needed = READS_MIN.max(take(&mut self.all) / SHARE_DIVISOR);
        let hot = take(&mut self.found).into_iter().filter(|(_, reads)| *reads >= needed);
        self.keys = hot.map(|(key, _)| key).collect();
    }

    /// Whether no key is hot.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether a key of this slot is hot.
    #[must_use]
    pub fn has_slot(&self, slot: u16) -> bool {
        self.keys.binary_search_by_key(&slot, |(slot, _)| *slot).is_ok()
    }

    /// Whether this key is hot. Long keys are only compared by their slot, their length and their start.
    #[must_use]
    pub fn contains(&self, slot: u16, key: &[u8]) -> bool {
        let later = self.keys.iter().skip(self.keys.partition_point(|(other, _)| *other < slot));
        let mut of_slot = later.take_while(|(other, _)| *other == slot);
        of_slot.any(|(_, hot)| hot.full_len() == key.len() && key.starts_with(hot.bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cost;

    fn hot(key: &[u8], slot: u16, reads: u32) -> HotKey {
        HotKey { key: Key::new(key), reads, writes: 9999, cost: Cost::default(), slot }
    }

    #[test]
    fn a_key_needs_many_reads_and_a_share_of_all_requests() {
        let long = [b'x'; 99];
        let after = |all| {
            let mut set = HotSet::default();
            set.add(&[hot(b"a", 7, 60), hot(b"b", 7, 99), hot(&long, 2, 500)], all);
            set.add(&[hot(b"a", 7, 40)], all);
            set.update();
            set
        };
        let mut set = after(5000);
        assert!(set.contains(7, b"a") && set.contains(2, &long) && set.has_slot(7));
        assert!(!set.contains(7, b"b") && !set.contains(2, b"a") && !set.contains(2, &long[1..]));
        assert!(!set.has_slot(3) && !after(25_000).has_slot(7) && after(30_000).is_empty());
        set.update();
        assert!(set.is_empty());
    }
}
