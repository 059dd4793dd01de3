//! Counts the requests of one worker, and finds its hot keys.
//!
//! ```text
//!           candidate: exact count
//! request ──────────────────────> candidates: 64 sets of 8 keys
//!    │                                ^  │
//!    │ other key      count is higher │  │ coldest candidate
//!    │                                │  v
//!    └──────────────────────────────> cells: 2 rows of 4096 counts
//! ```
//!
//! A key whose count exceeds that of the coldest candidate in its set replaces it. The cell of the key
//! becomes free, so that hot keys do not compete with the others for cells.
//!
//! A count is never too high, except for keys with equal
//! hashes. It is too low by the requests that the key lost before it became a candidate.
//!
//! Bounds: the sizes are fixed when the sketch is created, and keys are truncated.

use std::cmp::Reverse;

use crate::cells::Cells;
use crate::key::{Key, KeyId};

/// The usual size of a sketch: the number of hot keys that it finds reliably.
pub const HOT_KEYS: usize = 128;

/// The largest size of a sketch.
pub const HOT_KEYS_MAX: usize = 4096;

/// The number of candidates per hot key. Some sets contain more hot keys than others, and must not be
/// too small for them.
const CANDIDATES_PER_HOT_KEY: usize = 4;

/// The number of candidates in a set. Their summary fills a cache line.
const SET_LEN: usize = 8;

/// This many requests of a candidate are always measured in each interval.
const MEASURED_MIN: u32 = 4;

/// What a request does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// The command only reads.
    Read,
    /// The command may write.
    Write,
}

/// A request for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hit {
    /// Whether the request reads or writes.
    pub access: KeyUse,
    /// The slot of the key.
    pub slot: u16,
}

/// What a request has cost, after its reply. Some requests of each key are sufficient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The bytes of the request and its reply.
    pub bytes: u64,
    /// The time until the server has replied, in microseconds.
    pub server_us: u64,
}

/// A request whose cost should be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    key: KeyId,
    /// The number of requests for which this measurement stands.
    weight: u8,
}

/// A key and its requests in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// The key.
    pub key: Key,
    /// The number of requests that read the key.
    pub reads: u32,
    /// The number of requests that may have written the key.
    pub writes: u32,
    /// The cost of these requests.
    pub cost: Cost,
    /// The slot of the key.
    pub slot: u16,
}

impl HotKey {
    /// The number of requests.
    #[must_use]
    pub fn requests(&self) -> u32 {
        self.reads.saturating_add(self.writes)
    }
}

/// The hot keys of one worker in the current interval.
#[derive(Debug)]
pub struct Sketch {
    sets: Sets,
    cells: Box<Cells>,
}

/// All sets of candidates. Their number is a power of two.
#[derive(Debug)]
struct Sets {
    summaries: Vec<Summary>,
    candidates: Vec<[Candidate; SET_LEN]>,
}

impl Sets {
    #[inline]
    fn of(&mut self, hash: u64) -> Option<CandidateSet<'_>> {
        // The number of sets is a power of two, so the mask gives the hash modulo that number.
        let set = usize::try_from(hash & (self.summaries.len() as u64 - 1)).ok()?;
        let summary = self.summaries.get_mut(set)?;
        let candidates = self.candidates.get_mut(set)?;
        Some(CandidateSet { summary, candidates })
    }
}

impl Sketch {
    /// A sketch that finds the `hot_keys` hottest keys; at most [`HOT_KEYS_MAX`].
    #[must_use]
    pub fn new(hot_keys: usize) -> Self {
        let candidates = hot_keys.clamp(1, HOT_KEYS_MAX) * CANDIDATES_PER_HOT_KEY;
        let sets = candidates.div_ceil(SET_LEN).next_power_of_two();
        let sets = Sets {
            summaries: vec![Summary::default(); sets],
            candidates: vec![[Candidate::EMPTY; SET_LEN]; sets],
        };
        Self { sets, cells: Box::new(Cells::new()) }
    }

    /// Counts a request. If its key is a candidate, the cost of one of `ratio` requests should be measured.
    #[inline]
    pub fn record(&mut self, key: &[u8], hit: Hit, ratio: u8) -> Option<Measurement> {
        let id @ KeyId(hash) = KeyId::of(key);
        let mut set = self.sets.of(hash)?;
        if let Some(counted) = set.count(hash, hit) {
            let weight = if counted <= MEASURED_MIN { 1 } else { ratio.max(1) };
            let is_measured = weight == 1 || fastrand::u8(..weight) == 0;
            return is_measured.then_some(Measurement { key: id, weight });
        }
        let requests = self.cells.count(hash);
        if requests <= set.lowest() {
            return None;
        }
        self.cells.remove(hash);
        // The key and the coldest candidate change places: that one's count goes back to the cells.
        let (hash, requests) = set.replace_coldest(Key::new(key), requests, hit);
        self.cells.restore(hash, requests);
        Some(Measurement { key: id, weight: 1 })
    }

    /// Adds the cost of a recorded request.
    pub fn measure(&mut self, Measurement { key, weight }: Measurement, cost: Cost) {
        if let Some(mut set) = self.sets.of(key.0)
            && let Some((_, candidate)) = set.find(key.0)
        {
            let add = |sum: u64, part: u64| sum.saturating_add(part.saturating_mul(weight.into()));
            candidate.measured = candidate.measured.saturating_add(weight.into());
            candidate.cost.bytes = add(candidate.cost.bytes, cost.bytes);
            candidate.cost.server_us = add(candidate.cost.server_us, cost.server_us);
        }
    }

    /// Ends the interval: returns all candidates, the hottest first, and removes all counts.
    ///
    /// The result may be up to eight times as long as the `hot_keys` given to `new`: there are four
    /// candidates per hot key, and the number of sets is rounded up to a power of two. Only the
    /// first `hot_keys` entries are reliable, because colder keys replace each other as candidates.
    /// With few requests, all entries are reliable.
    #[must_use]
    pub fn take(&mut self) -> Vec<HotKey> {
        let requests = self.sets.summaries.iter().flat_map(|summary| summary.requests);
        let mut hot_keys: Vec<_> = (requests.zip(self.sets.candidates.as_flattened()))
            .filter(|(requests, _)| *requests > 0)
            .map(|(requests, known)| known.hot(requests))
            .collect();
        hot_keys.sort_by_cached_key(|hot| (Reverse(hot.requests()), hot.key.hash()));
        self.clear();
        hot_keys
    }

    /// Removes all counts. The candidates can stay, because a place without requests is free.
    pub fn clear(&mut self) {
        self.sets.summaries.fill(Summary::default());
        self.cells.clear();
    }
}

/// What most requests need of the candidates of a set. The summaries of all sets are together in memory, so
/// they tend to stay in the processor's cache. Free places have no requests.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
struct Summary {
    /// The upper halves of the hashes.
    marks: [u32; SET_LEN],
    requests: [u32; SET_LEN],
}

/// Candidates whose hashes have the same lowest bits.
struct CandidateSet<'s> {
    summary: &'s mut Summary,
    candidates: &'s mut [Candidate; SET_LEN],
}

/// What a candidate's requests have done since it became a candidate.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    reads: u32,
    writes: u32,
    /// The number of requests for which `cost` stands.
    measured: u32,
    cost: Cost,
    slot: u16,
    key: Key,
}

impl CandidateSet<'_> {
    /// The requests and the details of a key that is a candidate.
    #[inline]
    fn find(&mut self, hash: u64) -> Option<(&mut u32, &mut Candidate)> {
        let Summary { marks, requests } = self.summary;
        // Most keys are not candidates. Without branches, several marks are compared at once.
        if !marks.iter().fold(false, |is_known, known| is_known | (*known == mark(hash))) {
            return None;
        }
        for ((known, requests), candidate) in marks.iter().zip(requests).zip(&mut *self.candidates)
        {
            if *known == mark(hash) && *requests > 0 && candidate.key.hash() == hash {
                return Some((requests, candidate));
            }
        }
        None
    }

    /// Counts a request if its key is a candidate. Returns the number of its requests as a candidate.
    #[inline]
    fn count(&mut self, hash: u64, hit: Hit) -> Option<u32> {
        let (requests, candidate) = self.find(hash)?;
        *requests = requests.saturating_add(1);
        candidate.count(hit);
        Some(candidate.reads.saturating_add(candidate.writes))
    }

    /// The requests of the coldest candidate.
    #[inline]
    fn lowest(&self) -> u32 {
        self.summary.requests.iter().copied().fold(u32::MAX, u32::min)
    }

    /// Replaces the coldest candidate, and returns its hash and requests.
    fn replace_coldest(&mut self, key: Key, requests: u32, hit: Hit) -> (u64, u32) {
        let lowest = self.lowest();
        let places = self.summary.marks.iter_mut().zip(&mut self.summary.requests);
        for ((known_mark, known_requests), candidate) in places.zip(&mut *self.candidates) {
            if *known_requests == lowest {
                let hash = candidate.key.hash();
                *candidate = Candidate { key, ..Candidate::EMPTY };
                candidate.count(hit);
                (*known_mark, *known_requests) = (mark(key.hash()), requests);
                return (hash, lowest);
            }
        }
        (0, 0)
    }
}

#[inline]
fn mark(hash: u64) -> u32 {
    (hash >> 32) as u32
}

impl Candidate {
    const EMPTY: Self = Self {
        reads: 0,
        writes: 0,
        measured: 0,
        cost: Cost { bytes: 0, server_us: 0 },
        slot: 0,
        key: Key::EMPTY,
    };

    #[inline]
    fn count(&mut self, hit: Hit) {
        match hit.access {
            KeyUse::Read => self.reads = self.reads.saturating_add(1),
            KeyUse::Write => self.writes = self.writes.saturating_add(1),
        }
        self.slot = hit.slot;
    }

    /// The candidate with all its `requests`. The requests from before it became a candidate are assumed to
    /// be like the later ones on average.
    fn hot(&self, requests: u32) -> HotKey {
        let counted = (u128::from(self.reads) + u128::from(self.writes)).max(1);
        let scaled = |part: u64, of: u128| {
            u64::try_from(u128::from(part) * u128::from(requests) / of).unwrap_or(u64::MAX)
        };
        let writes = scaled(self.writes.into(), counted);
        let writes = u32::try_from(writes).unwrap_or(requests).min(requests);
        let measured = u128::from(self.measured).max(1);
        HotKey {
            key: self.key,
            reads: requests - writes,
            writes,
            cost: Cost {
                bytes: scaled(self.cost.bytes, measured),
                server_us: scaled(self.cost.server_us, measured),
            },
            slot: self.slot,
        }
    }
}

#[cfg(test)]
mod tests;
