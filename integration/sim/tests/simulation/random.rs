//! Random numbers from a seed (splitmix64).

use std::cell::Cell;

/// A random number generator. All tasks share it, because the seed also determines the order in
/// which they use it.
#[derive(Debug)]
pub(crate) struct Random(Cell<u64>);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Cell::new(seed))
    }

    pub(crate) fn next(&self) -> u64 {
        self.0.set(self.0.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut bits = self.0.get();
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    /// Returns a number from 0 up to, but not including, `end`.
    pub(crate) fn below(&self, end: u64) -> u64 {
        self.next() % end
    }

    pub(crate) fn index(&self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap()
    }

    pub(crate) fn choose<'i, T>(&self, items: &'i [T]) -> &'i T {
        &items[self.index(items.len())]
    }

    /// Returns true with this probability in percent.
    pub(crate) fn percent(&self, share: u64) -> bool {
        self.below(100) < share
    }
}
