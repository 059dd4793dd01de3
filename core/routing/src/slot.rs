//! The number of a slot.

use std::fmt;

/// One slot of a [`KeySpace`](crate::KeySpace).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotId(u16);

impl SlotId {
    /// In no key space: the slot of keys that pending placement rules would give to another server.
    pub const UNPLACED: Self = Self(u16::MAX);

    /// The slot of [`KeySpace::Codis`](crate::KeySpace::Codis) with this number, for tests and tools;
    /// `None` if there is none. Other code uses [`KeySpace::slot`](crate::KeySpace::slot).
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        crate::KeySpace::Codis.slot(number)
    }

    pub(crate) const fn from_hash(number: u16) -> Self {
        Self(number)
    }

    /// Every slot of [`KeySpace::Codis`](crate::KeySpace::Codis) in order, for tests and tools.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator {
        crate::KeySpace::Codis.slots()
    }

    /// The number of the slot.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// The number as an index into a table with an entry per slot.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
