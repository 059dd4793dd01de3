//! Latency histograms: cheap to update, and accurate enough for percentiles.
//!
//! A bin is never wider than a quarter of its lower bound, from 1 µs up to more than a minute:
//!
//! ```text
//! µs:  0 1 2 3 | 4 5 6 7 | 8 10 12 14 | 16 20 24 28 | 32 ...   four bins per doubling
//! ```
//!
//! Pure. One worker writes a histogram, and all threads can read it. [`Snapshot`]s of several workers
//! can be added.

use crate::stats::counter::Counter;

/// Bins per doubling of the latency.
const STEPS: usize = 4;

/// Doublings from 4 µs on. The last bin contains all latencies from 2^27 µs (134 s) on.
const DOUBLINGS: usize = 26;

/// The number of bins.
pub const BINS: usize = STEPS * DOUBLINGS;

/// The class of a request in the latency statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RequestClass {
    /// Forwarded; a replica may serve it.
    Read,
    /// Forwarded to a primary.
    Write,
    /// Split over several backends.
    FanOut,
    /// Answered or refused by the proxy.
    #[default]
    Local,
}

impl RequestClass {
    /// Every class.
    pub const ALL: [Self; 4] = [Self::Read, Self::Write, Self::FanOut, Self::Local];

    /// The class as a stable label for metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::FanOut => "fan_out",
            Self::Local => "local",
        }
    }
}

/// A histogram that one worker writes.
#[derive(Debug)]
pub struct Histogram {
    bins: [Counter; BINS],
    sum_us: Counter,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { bins: [const { Counter::new() }; BINS], sum_us: Counter::default() }
    }
}

impl Histogram {
    /// Adds `count` requests with this latency in microseconds.
    #[inline]
    pub fn record(&self, latency_us: u64, count: u64) {
        if let Some(bin) = self.bins.get(bin_of(latency_us)) {
            bin.add(count);
        }
        self.sum_us.add(latency_us.saturating_mul(count));
    }

    /// Removes all latencies.
    pub(crate) fn reset(&self) {
        for bin in &self.bins {
            bin.set(0);
        }
        self.sum_us.set(0);
    }

    /// The sum of all latencies in microseconds.
    #[must_use]
    pub fn sum_us(&self) -> u64 {
        self.sum_us.value()
    }

    /// A copy of the current counts.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let counts = self.bins.iter().map(Counter::value).collect();
        Snapshot { counts, sum_us: self.sum_us.value() }
    }
}

/// A copy of a [`Histogram`], or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The counts of the bins; empty if there are no latencies.
    counts: Vec<u64>,
    sum_us: u64,
}

impl Snapshot {
    /// Adds another snapshot.
    pub fn add(&mut self, other: &Self) {
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.sum_us += other.sum_us;
    }

    /// The difference from an earlier snapshot of the same histograms.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before = earlier.counts.iter().copied().chain(std::iter::repeat(0));
        let counts = self.counts.iter().zip(before).map(|(now, then)| now.saturating_sub(then));
        Self { counts: counts.collect(), sum_us: self.sum_us.saturating_sub(earlier.sum_us) }
    }

    /// The number of requests.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all latencies in microseconds.
    #[must_use]
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }

    /// A quantile in microseconds, at most a quarter too high; 0 if there are no requests.
    /// `per_mille` is 990 for p99.
    #[must_use]
    pub fn quantile_us(&self, per_mille: u64) -> u64 {
        let rank = (self.count() * per_mille).div_ceil(1000);
        let mut seen = 0;
        for (bin, count) in self.counts.iter().enumerate() {
            seen += count;
            if *count > 0 && seen >= rank {
                return upper_bound_us(bin);
            }
        }
        0
    }

    /// The upper bound of each bin in microseconds, and the number of requests up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        self.counts.iter().enumerate().scan(0, |seen, (bin, count)| {
            *seen += count;
            Some((upper_bound_us(bin), *seen))
        })
    }
}

/// The bin of a latency.
fn bin_of(latency_us: u64) -> usize {
    // Below 4 µs each microsecond has its own bin.
    let Some(doubling) = latency_us.checked_ilog2().filter(|doubling| *doubling >= 2) else {
        return usize::try_from(latency_us).unwrap_or(0);
    };
    // The two bits below the highest one select one of the four bins of this doubling.
    let step = (latency_us >> (doubling - 2)) & 3;
    let bin = (doubling as usize - 1) * STEPS + usize::try_from(step).unwrap_or(0);
    bin.min(BINS - 1)
}

/// The largest latency in a bin.
fn upper_bound_us(bin: usize) -> u64 {
    if bin < STEPS {
        return bin as u64;
    }
    let doubling = bin / STEPS + 1;
    let step = (bin % STEPS) as u64;
    ((STEPS as u64 + step + 1) << (doubling - 2)) - 1
}

#[cfg(test)]
mod tests;
