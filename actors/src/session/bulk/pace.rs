//! Limits the requests in flight of a session to what its servers answer in a short time.
//!
//! A server executes all requests of one read before it turns to another connection. With slow commands, that can take seconds.
//! The limit is half as much again as one round trip needs, and [`SLACK_US`] more. So the server is never idle, also if it is far
//! away or its replicas have to confirm the writes.
//!
//! Pure.

/// The lowest limit. With so few requests in flight, their latency counts as the round trip.
const REQUESTS_MIN: usize = 64;

/// The time of the server that each bulk session may have in flight. A whole window of fast commands needs less.
const SLACK_US: u64 = 20_000;

/// See the module.
#[derive(Debug)]
pub(super) struct Pace {
    requests_max: usize,
    round_trip_us: Option<u64>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { requests_max: usize::MAX, round_trip_us: None }
    }
}

impl Pace {
    pub(super) fn requests_max(&self) -> usize {
        self.requests_max
    }

    /// Takes the latency of a request that was the last of `depth` requests in flight. It may have waited for all bulk `sessions`.
    pub(super) fn update(&mut self, depth: usize, latency_us: u64, sessions: usize) {
        let slack_us = SLACK_US * sessions as u64;
        if depth <= REQUESTS_MIN {
            self.round_trip_us = Some(latency_us);
        }
        let Some(round_trip_us) = self.round_trip_us else {
            if latency_us > slack_us {
                // A later request measures the round trip.
                self.requests_max = REQUESTS_MIN;
            }
            return;
        };
        let target_us = round_trip_us * 3 / 2 + slack_us;
        let answered_in_target = depth as u64 * target_us / latency_us.max(1);
        let answered_in_target = usize::try_from(answered_in_target).unwrap_or(usize::MAX);
        self.requests_max = if latency_us > target_us {
            answered_in_target.max(REQUESTS_MIN)
        } else {
            // A window that was not full shows no upper limit.
            answered_in_target.max(self.requests_max)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: usize = 10_000;

    /// The requests in flight after some rounds of a client that always fills its window.
    fn settle(pace: &mut Pace, round_trip_us: u64, request_us: u64) -> usize {
        for _ in 0..20 {
            let depth = pace.requests_max().min(WINDOW);
            pace.update(depth, round_trip_us + depth as u64 * request_us, 1);
        }
        pace.requests_max().min(WINDOW)
    }

    #[test]
    fn fast_commands_keep_the_whole_window_at_any_distance() {
        for round_trip_us in [50, 1000, 15_000, 100_000] {
            assert_eq!(settle(&mut Pace::default(), round_trip_us, 1), WINDOW, "{round_trip_us}");
        }
    }

    #[test]
    fn sessions_that_wait_for_each_other_keep_their_windows() {
        let mut pace = Pace::default();
        pace.update(WINDOW, 8 * 10_000, 8);
        assert!(pace.requests_max() >= WINDOW);
    }

    #[test]
    fn slow_commands_get_the_window_of_a_few_hundredths_of_a_second() {
        assert_eq!(settle(&mut Pace::default(), 100, 200), 195);
        assert_eq!(settle(&mut Pace::default(), 100, 50_000), 96);
    }

    #[test]
    fn the_window_recovers_when_commands_become_fast_or_the_round_trip_grows() {
        for round_trip_us in [100, 60_000] {
            let mut pace = Pace::default();
            settle(&mut pace, 100, 200);
            settle(&mut pace, round_trip_us, 1);
            assert_eq!(settle(&mut pace, round_trip_us, 1), WINDOW, "{round_trip_us}");
        }
    }

    #[test]
    fn the_short_end_of_a_pipeline_does_not_reduce_the_window() {
        let mut pace = Pace::default();
        settle(&mut pace, 50_000, 1);
        pace.update(3, 50_003, 1);
        assert!(pace.requests_max() >= WINDOW);
    }
}
