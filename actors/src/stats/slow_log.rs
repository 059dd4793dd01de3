//! The slow log: requests that took at least `slowlog_log_slower_than`, with the parts of their time.
//!
//! ```text
//! arrival            written to the backend       reply read                reply written
//!    │────── queue ───────────│──────── backend ────────────│──────── write ───────│
//! ```
//!
//! A request is in the queue while its slot is locked, while its connection is being established or
//! has too many requests in flight, and while the backend accepts no bytes. The write time includes
//! waiting for the replies to earlier requests of the client, and the proxy's own processing time.
//! Time in the buffers of the client's socket is not measured. For a request that was split over
//! several backends, the times are those of the part that was answered last.
//!
//! | file        | contents                                               |
//! |-------------|--------------------------------------------------------|
//! | `argv.rs`   | the arguments of a request: how they are kept and shown|
//! | `events.rs` | the samples for LATENCY                                |
//!
//! Each worker has its own log, which its sessions write and its supervisor reads. Queries merge the
//! logs by the ids of the entries, which are unique in the process and grow. A full log replaces its
//! oldest entry and reuses the memory, so logging is cheap even if all requests are slow.
//!
//! Bounds: `slowlog_max_len` entries per worker, each with [`argv::KEPT_BYTES_MAX`] of arguments.

pub(crate) mod argv;
mod events;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::{SystemTime, UNIX_EPOCH};

use routing::BackendAddr;

pub use events::{LatencyEvent, LatencyEvents, Sample, Series};

use crate::stats::counter::Counter;

/// The number of a backend within its worker. It starts at 1, so that `None` takes no space in
/// [`Stamps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BackendId(pub(crate) NonZeroU32);

/// The backends that a worker has ever connected to, by their numbers.
// BOUND: the number of addresses that have ever been in the slot table.
#[derive(Debug, Default)]
pub(crate) struct BackendNames(RefCell<Vec<BackendAddr>>);

impl BackendNames {
    /// The number of a backend. A new backend gets the next one.
    pub(crate) fn id_of(&self, addr: &BackendAddr) -> BackendId {
        let mut names = self.0.borrow_mut();
        let known = names.iter().position(|known| known == addr);
        let index = known.unwrap_or_else(|| {
            names.push(addr.clone());
            names.len() - 1
        });
        let index = u32::try_from(index).unwrap_or(u32::MAX);
        BackendId(NonZeroU32::MIN.saturating_add(index))
    }

    /// The backend with this number.
    pub(crate) fn addr_of(&self, id: BackendId) -> Option<BackendAddr> {
        let index = usize::try_from(id.0.get() - 1).ok()?;
        self.0.borrow().get(index).cloned()
    }
}

/// The numbers of slow requests since the start, by the longest part of their time.
#[derive(Debug, Default)]
pub struct SlowCounts([Counter; LatencyEvent::PARTS.len()]);

impl SlowCounts {
    /// The number of slow requests whose longest part was this one.
    #[must_use]
    pub fn longest_in(&self, part: LatencyEvent) -> u64 {
        let counts = LatencyEvent::PARTS.iter().zip(&self.0);
        counts.filter(|(known, _)| **known == part).map(|(_, count)| count.value()).sum()
    }

    pub(crate) fn count(&self, parts: Parts) {
        let longest = parts.longest();
        for (part, count) in LatencyEvent::PARTS.iter().zip(&self.0) {
            count.add(u64::from(*part == longest));
        }
    }
}

/// The times at which a request was sent and answered, in microseconds of the worker's clock. They
/// wrap after 71 minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamps {
    /// When the request was written to the backend.
    pub written_us: u32,
    /// When its reply was read, or when it failed.
    pub read_us: u32,
    /// The backend; `None` if the request was not sent.
    pub backend: Option<BackendId>,
}

impl Stamps {
    /// The times of a request that was not sent to a backend. All its time counts as queue time.
    #[must_use]
    pub(crate) fn unsent(now_us: u64) -> Self {
        Self { written_us: wrapped(now_us), read_us: wrapped(now_us), backend: None }
    }
}

/// A time of the worker's clock in the format that each request contains.
#[expect(clippy::cast_possible_truncation, reason = "only differences are used")]
pub(crate) fn wrapped(now_us: u64) -> u32 {
    now_us as u32
}

/// The parts of a request's time, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    /// From its arrival until it was written to the backend.
    pub queue_us: u32,
    /// From the write to the backend until the reply was read.
    pub backend_us: u32,
    /// From the read of the reply until it was written to the client's socket.
    pub write_us: u32,
}

impl Parts {
    /// Splits the time from `entered_us` to `answered_us`. The sum of the parts is always this time,
    /// also if the stamps contradict each other.
    pub(crate) fn of(entered_us: u32, stamps: Stamps, answered_us: u32) -> Self {
        let total_us = answered_us.wrapping_sub(entered_us);
        let write_us = answered_us.wrapping_sub(stamps.read_us).min(total_us);
        let in_backend_us = stamps.read_us.wrapping_sub(stamps.written_us);
        let backend_us = in_backend_us.min(total_us - write_us);
        Self { queue_us: total_us - write_us - backend_us, backend_us, write_us }
    }

    /// The sum of the parts.
    #[must_use]
    pub fn total_us(self) -> u32 {
        self.queue_us.saturating_add(self.backend_us).saturating_add(self.write_us)
    }

    /// The part that took longest.
    #[must_use]
    pub fn longest(self) -> LatencyEvent {
        if self.backend_us >= self.queue_us.max(self.write_us) {
            LatencyEvent::Backend
        } else if self.queue_us >= self.write_us {
            LatencyEvent::Queue
        } else {
            LatencyEvent::Write
        }
    }
}

/// A slow request, as SLOWLOG and the admin API return it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowRequest {
    /// A number that is unique in this process and grows with time.
    pub id: u64,
    /// When its reply was written, in seconds of Unix time.
    pub unix_s: u64,
    /// The parts of its time.
    pub parts: Parts,
    /// Its arguments, shortened as in Redis.
    pub argv: Vec<Vec<u8>>,
    /// The address of its client.
    pub peer: SocketAddr,
    /// The name that the client had set.
    pub client_name: String,
    /// The backend to which the request was sent.
    pub backend: Option<BackendAddr>,
}

/// A slow request, as its session adds it to the log.
pub(crate) struct Slow<'a> {
    pub(crate) parts: Parts,
    /// The bytes that [`argv::keep`] has kept.
    pub(crate) kept: &'a [u8],
    pub(crate) peer: SocketAddr,
    pub(crate) client_name: &'a str,
    pub(crate) backend: Option<BackendAddr>,
}

/// An entry of the slow log. The entry that replaces it reuses the memory of its texts.
#[derive(Debug)]
struct Entry {
    id: u64,
    unix_s: u64,
    parts: Parts,
    kept: Vec<u8>,
    peer: SocketAddr,
    client_name: String,
    backend: Option<BackendAddr>,
}

/// The newest slow requests of one worker.
#[derive(Debug)]
pub(crate) struct SlowLog {
    entries_max: usize,
    /// The entries, the oldest first.
    entries: VecDeque<Entry>,
    events: LatencyEvents,
    /// The threshold of the events in µs; `None` disables them.
    event_threshold_us: Option<u32>,
}

impl SlowLog {
    /// A log of at most `entries_max` requests. Their parts become latency events from
    /// `event_threshold_ms` milliseconds on; 0 disables the events.
    pub(crate) fn new(entries_max: usize, event_threshold_ms: usize) -> Self {
        let mut log = Self {
            entries_max,
            entries: VecDeque::new(),
            events: LatencyEvents::default(),
            event_threshold_us: None,
        };
        log.limit(entries_max, event_threshold_ms);
        log
    }

    /// Changes the limits, and removes the oldest entries if there are too many.
    pub(crate) fn limit(&mut self, entries_max: usize, event_threshold_ms: usize) {
        self.entries_max = entries_max;
        self.entries.drain(..self.entries.len().saturating_sub(entries_max));
        let threshold_us = event_threshold_ms.saturating_mul(1000);
        self.event_threshold_us =
            (threshold_us > 0).then(|| u32::try_from(threshold_us).unwrap_or(u32::MAX));
    }

    /// Adds a slow request.
    pub(crate) fn add(&mut self, id: u64, unix_s: u64, slow: &Slow<'_>) {
        if let Some(threshold_us) = self.event_threshold_us {
            self.events.note(slow.parts, threshold_us, unix_s);
        }
        if self.entries_max == 0 {
            return;
        }
        let reused = if self.entries.len() >= self.entries_max {
            self.entries.pop_front().map(|old| (old.kept, old.client_name))
        } else {
            None
        };
        let (mut kept, mut client_name) = reused.unwrap_or_default();
        kept.clear();
        kept.extend_from_slice(slow.kept);
        client_name.clear();
        client_name.push_str(slow.client_name);
        let backend = slow.backend.clone();
        let parts = slow.parts;
        let peer = slow.peer;
        self.entries.push_back(Entry { id, unix_s, parts, kept, peer, client_name, backend });
    }

    /// The newest `count` requests, the newest first.
    pub(crate) fn newest(&self, count: usize) -> Vec<SlowRequest> {
        let requests = self.entries.iter().rev().take(count).map(|entry| SlowRequest {
            id: entry.id,
            unix_s: entry.unix_s,
            parts: entry.parts,
            argv: argv::argv(&entry.kept),
            peer: entry.peer,
            client_name: entry.client_name.clone(),
            backend: entry.backend.clone(),
        });
        requests.collect()
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes all entries.
    pub(crate) fn reset(&mut self) {
        self.entries = VecDeque::new();
    }

    /// The latency events.
    pub(crate) fn events(&self) -> &LatencyEvents {
        &self.events
    }

    /// Removes the samples of these events, and returns the events that had samples.
    pub(crate) fn reset_events(&mut self, events: &[LatencyEvent]) -> Vec<LatencyEvent> {
        self.events.reset(events)
    }
}

/// The threshold for a value of `slowlog_log_slower_than`. A negative value disables the log, so it
/// becomes `u32::MAX`.
pub(crate) fn threshold_us(slower_than: i64) -> u32 {
    if slower_than < 0 {
        return u32::MAX;
    }
    u32::try_from(slower_than).unwrap_or(u32::MAX)
}

/// The current Unix time in seconds.
pub(crate) fn unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The newest `count` requests of several logs, the newest first.
pub(crate) fn joined(logs: Vec<Vec<SlowRequest>>, count: usize) -> Vec<SlowRequest> {
    let mut requests: Vec<_> = logs.into_iter().flatten().collect();
    requests.sort_unstable_by_key(|request| std::cmp::Reverse(request.id));
    requests.truncate(count);
    requests
}

#[cfg(test)]
mod tests;
