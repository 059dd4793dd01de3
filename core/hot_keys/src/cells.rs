//! Approximate counts of many keys in little memory: a HeavyKeeper (Gong et al., USENIX ATC 2018), in the
//! variant that changes only one cell per request.
//!
//! A key has one possible cell in each of two rows. A request for a key without a cell decrements the
//! lower count of the two with a probability that falls with the count, and takes the cell when the count
//! is 0. Cold keys therefore replace each other, and keys with many requests stay.
//!
//! A count is never too high, except for keys with the same cell and fingerprint (1 in 2^32).
//!
//! Bounds: 64 KB.

/// The number of cells in a row.
const ROW_LEN: usize = 1 << 12;

/// A count of `n` falls with the probability `DECAY[n] / 2^64`, which is 1.08^-n. Higher counts never
/// fall: the probability would be below 10^-17.
#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler, which checks the index")]
const DECAY: [u64; 512] = {
    let mut probabilities = [u64::MAX; 512];
    let mut count = 1;
    while count < probabilities.len() {
        probabilities[count] = probabilities[count - 1] / 108 * 100;
        count += 1;
    }
    probabilities
};

/// Approximate counts of many keys, in two rows of cells.
#[derive(Debug)]
pub(crate) struct Cells {
    rows: [[Cell; ROW_LEN]; 2],
    rng: fastrand::Rng,
}

/// The requests of the key with this fingerprint.
#[derive(Clone, Copy, Debug)]
struct Cell {
    fingerprint: u32,
    requests: u32,
}

impl Cells {
    const EMPTY: [[Cell; ROW_LEN]; 2] = [[Cell { fingerprint: 0, requests: 0 }; ROW_LEN]; 2];

    pub(crate) fn new() -> Self {
        // The seed is fixed, so that equal requests give equal counts.
        Self { rows: Self::EMPTY, rng: fastrand::Rng::with_seed(0) }
    }

    /// Counts a request, and returns the known requests of its key: 1, for this request, if the key
    /// gets no cell.
    #[inline]
    pub(crate) fn count(&mut self, hash: u64) -> u32 {
        let fingerprint = fingerprint(hash);
        let Some(cell) = cell_of(&mut self.rows, hash) else { return 1 };
        if cell.fingerprint != fingerprint {
            let decay = DECAY.get(cell.requests as usize).copied().unwrap_or(0);
            if self.rng.u64(..) <= decay {
                cell.requests = cell.requests.saturating_sub(1);
            }
            if cell.requests > 0 {
                return 1;
            }
            cell.fingerprint = fingerprint;
        }
        cell.requests = cell.requests.saturating_add(1);
        cell.requests
    }

    /// Removes a key that is counted elsewhere.
    pub(crate) fn remove(&mut self, hash: u64) {
        if let Some(cell) = cell_of(&mut self.rows, hash)
            && cell.fingerprint == fingerprint(hash)
        {
            cell.requests = 0;
        }
    }

    /// Adds a key that was counted elsewhere, unless both its cells have higher counts.
    pub(crate) fn restore(&mut self, hash: u64, requests: u32) {
        if let Some(cell) = cell_of(&mut self.rows, hash)
            && cell.requests < requests
        {
            *cell = Cell { fingerprint: fingerprint(hash), requests };
        }
    }

    pub(crate) fn clear(&mut self) {
        self.rows = Self::EMPTY;
    }
}

/// The cell of a key; if it has none, the one with the lower count.
#[inline]
fn cell_of(rows: &mut [[Cell; ROW_LEN]; 2], hash: u64) -> Option<&mut Cell> {
    let [first, second] = rows;
    let first = first.get_mut((hash >> 52) as usize % ROW_LEN)?;
    let second = second.get_mut((hash >> 40) as usize % ROW_LEN)?;
    let fingerprint = fingerprint(hash);
    let is_first = first.fingerprint == fingerprint
        || (second.fingerprint != fingerprint && first.requests <= second.requests);
    Some(if is_first { first } else { second })
}

/// Bits 8 to 39 of the hash. Bits 40 to 63 select the cells, so they would not tell the keys of a
/// cell apart.
#[inline]
fn fingerprint(hash: u64) -> u32 {
    (hash << 24 >> 32) as u32
}
