//! The order in which clients are closed at the memory limit (INVARIANT Z-3).
//!
//! Pure.

/// The number of size classes of one [`Holder`]: two per doubling of the bytes.
const SIZES: u8 = 80;

/// What closing a client would cost, from the highest cost to the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// The client's reply may be the only copy of something that a server has removed for it, such as a
    /// popped job.
    OfRemovedData,
    Connected,
    /// The client has closed its connection, or its sending side.
    Left,
}

/// A holder and its rounded size. The client with the highest rank is closed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemoryRank(u8);

impl MemoryRank {
    /// The number of all ranks.
    pub(crate) const COUNT: u8 = 3 * SIZES;

    pub(crate) fn new(holder: Holder, bytes: usize) -> Self {
        let doublings = bytes.max(2).ilog2();
        // If the two highest bits are both set, the size is at least 1.5 times the power of two.
        let upper_half = u32::from(bytes >> (doublings - 1) == 3);
        let size = u8::try_from(2 * doublings + upper_half).unwrap_or(u8::MAX).min(SIZES - 1);
        Self(holder as u8 * SIZES + size)
    }

    pub(crate) fn index(self) -> usize {
        self.0.into()
    }

    /// All ranks whose clients are closed earlier.
    pub(crate) fn higher(self) -> impl Iterator<Item = Self> {
        (self.0 + 1..Self::COUNT).map(Self)
    }

    /// The fewest bytes of a client with this rank.
    pub(crate) fn bytes_min(self) -> usize {
        let size = self.0 % SIZES;
        // The inverse of `new`: a power of two for an even class, 1.5 times that for an odd one.
        ((2 + usize::from(size % 2)) << (size / 2)) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_down_by_at_most_a_third() {
        for bytes in [16_384, 24_575, 24_576, 400_000, 2_000_000, 1 << 33] {
            let rounded = MemoryRank::new(Holder::Left, bytes).bytes_min();
            assert!(rounded <= bytes && bytes < rounded * 3 / 2, "{bytes}: {rounded}");
        }
    }

    #[test]
    fn the_holder_counts_before_the_size() {
        let ascending = [
            MemoryRank::new(Holder::OfRemovedData, usize::MAX),
            MemoryRank::new(Holder::Connected, 400_000),
            MemoryRank::new(Holder::Connected, 2_000_000),
            MemoryRank::new(Holder::Left, 20_000),
        ];
        assert!(ascending.is_sorted_by(|lower, higher| lower < higher));
    }
}
