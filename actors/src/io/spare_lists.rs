//! Empty lists whose memory a worker uses again for later batches.
//!
//! The list that was returned last is taken first, because it is probably still in the processor's cache. Memory from the
//! allocator often is not.
//!
//! Pure. Bounds: [`BYTES_MAX`] for each type of list, and [`LIST_BYTES_MAX`] for each list.

use std::cell::{Cell, RefCell};

use smallvec::SmallVec;

/// The most memory in the lists of one type. Further lists are freed.
const BYTES_MAX: usize = 256 * 1024;

/// Larger lists are freed.
const LIST_BYTES_MAX: usize = 16 * 1024;

/// A batch may wait for a long time, so it gets no list with more than this multiple of the room that it needs.
const ROOM_FACTOR_MAX: usize = 8;

/// The spare lists of one type.
#[derive(Debug)]
pub(crate) struct SpareLists<T> {
    lists: RefCell<Vec<Vec<T>>>,
    bytes: Cell<usize>,
}

impl<T> Default for SpareLists<T> {
    fn default() -> Self {
        Self { lists: RefCell::default(), bytes: Cell::new(0) }
    }
}

impl<T> SpareLists<T> {
    /// An empty list, which may have any capacity.
    #[inline]
    pub(crate) fn take(&self) -> Vec<T> {
        let list = self.lists.borrow_mut().pop().unwrap_or_default();
        self.bytes.set(self.bytes.get() - list.capacity() * size_of::<T>());
        list
    }

    /// Keeps the memory of a list, unless a limit is reached.
    #[inline]
    pub(crate) fn put(&self, mut list: Vec<T>) {
        let bytes = list.capacity() * size_of::<T>();
        if (1..=LIST_BYTES_MAX).contains(&bytes) && self.bytes.get() + bytes <= BYTES_MAX {
            list.clear();
            self.bytes.set(self.bytes.get() + bytes);
            self.lists.borrow_mut().push(list);
        }
    }

    /// An empty list for a batch of this length.
    #[inline]
    pub(crate) fn take_for_batch(&self, len: usize) -> SmallVec<T, 1> {
        if len <= 1 {
            return SmallVec::new();
        }
        let list = self.take();
        let fits = (len..=len.saturating_mul(ROOM_FACTOR_MAX)).contains(&list.capacity());
        SmallVec::from_vec(if fits { list } else { Vec::with_capacity(len.next_power_of_two()) })
    }

    /// Keeps the memory of the list of a batch.
    #[inline]
    pub(crate) fn put_from_batch(&self, list: SmallVec<T, 1>) {
        if list.spilled() {
            self.put(list.into_vec());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_list_is_used_again_for_a_batch_of_a_similar_length() {
        let spares = SpareLists::default();
        let mut list = spares.take_for_batch(100);
        list.push(7_u32);
        let address = list.as_ptr();
        spares.put_from_batch(list);
        assert!(!spares.take_for_batch(1).spilled());
        let list = spares.take_for_batch(50);
        assert_eq!((list.as_ptr(), list.len()), (address, 0));
        spares.put_from_batch(list);
        assert_eq!(spares.take_for_batch(2).capacity(), 2);
        assert_eq!(spares.bytes.get(), 0);
    }

    #[test]
    fn the_memory_of_spare_lists_is_limited() {
        let spares = SpareLists::<u8>::default();
        spares.put(Vec::new());
        spares.put(Vec::with_capacity(LIST_BYTES_MAX + 1));
        assert!(spares.lists.borrow().is_empty());
        (0..1000).for_each(|_| spares.put(Vec::with_capacity(1024)));
        assert_eq!((0..1000).map(|_| spares.take().capacity()).sum::<usize>(), BYTES_MAX);
    }
}
