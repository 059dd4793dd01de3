//! Rates over the last second, for the `instantaneous_` fields of INFO.
//!
//! Pure. The ServerInfoActor takes a sample per [`SAMPLE_PERIOD`].

use std::time::Duration;

use tokio::time::Instant;

use crate::worker::Shared;

/// The time between two samples.
pub(super) const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// Rates per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) requests: f64,
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
}

/// The counters at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    at: Instant,
    requests: u64,
    bytes_in: u64,
    bytes_out: u64,
}

impl Sample {
    pub(super) fn now(shared: &Shared) -> Self {
        Self {
            at: Instant::now(),
            requests: shared.sum(|counters| counters.requests_total.value()),
            bytes_in: shared.sum(|counters| counters.client_bytes_in.value()),
            bytes_out: shared.sum(|counters| counters.client_bytes_out.value()),
        }
    }

    /// The rates between an earlier sample and this one.
    pub(super) fn rates_since(&self, earlier: &Self) -> Rates {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let rate = |now: u64, then: u64| {
            if seconds > 0.0 { now.saturating_sub(then) as f64 / seconds } else { 0.0 }
        };
        Rates {
            requests: rate(self.requests, earlier.requests),
            bytes_in: rate(self.bytes_in, earlier.bytes_in),
            bytes_out: rate(self.bytes_out, earlier.bytes_out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_per_second() {
        let at = Instant::now();
        let earlier = Sample { at, requests: 10, bytes_in: 0, bytes_out: 100 };
        let now =
            Sample { at: at + Duration::from_secs(2), requests: 30, bytes_in: 1, bytes_out: 100 };
        let expected = Rates { requests: 10.0, bytes_in: 0.5, bytes_out: 0.0 };
        assert_eq!(now.rates_since(&earlier), expected);
        assert_eq!(now.rates_since(&now), Rates::default());
    }
}
