//! Counts the requests of each slot, so that operators find slots with a high load.
//!
//! ```text
//! batches:   x . . . x . . x . . . . x        x: counted, with the mean distance as weight
//! ```
//!
//! With few requests, every batch is counted. With many, about [`BATCHES_PER_TICK`] batches per tick are. The
//! distance between counted batches is random, so that clients that send in turns are counted alike. A batch
//! that is not counted costs a decrement.

use routing::SlotId;

use super::RouteRequest;
use crate::worker::WorkerCounters;

/// About this number of batches is counted per tick of the worker.
const BATCHES_PER_TICK: u32 = 16;

/// Chooses the batches whose requests are counted for the load of their slots.
#[derive(Debug)]
pub(super) struct SlotLoad {
    /// The mean distance of counted batches.
    distance: u32,
    /// How many batches the next counted one stands for.
    weight: u32,
    /// The batches until the next counted one, including it.
    left: u32,
    /// The batches since the last tick.
    seen: u32,
}

impl Default for SlotLoad {
    fn default() -> Self {
        Self { distance: 1, weight: 1, left: 1, seen: 0 }
    }
}

impl SlotLoad {
    /// Returns how many batches this one stands for, or `None` if it is not counted.
    #[inline]
    pub(super) fn take(&mut self) -> Option<u32> {
        self.seen += 1;
        self.left -= 1;
        if self.left > 0 {
            return None;
        }
        let weight = self.weight;
        self.choose_next();
        Some(weight)
    }

    /// Adapts the distance to the number of batches since the last tick.
    pub(super) fn tick(&mut self) {
        let distance = (self.seen / BATCHES_PER_TICK).max(1);
        self.seen = 0;
        // After a peak, the next counted batch was chosen with the large old distance, and could be
        // far away. So it is chosen again.
        if std::mem::replace(&mut self.distance, distance) > distance {
            self.choose_next();
        }
    }

    fn choose_next(&mut self) {
        self.weight = self.distance;
        // The mean of this range is `distance`.
        self.left = fastrand::u32(1..2 * self.distance);
    }
}

/// Counts the requests of a batch that stands for `weight` batches.
pub(super) fn count_slots(counters: &WorkerCounters, weight: u32, requests: &[RouteRequest]) {
    let count = |slot: SlotId| {
        if let Some(requests) = counters.slot_requests.get(slot.index()) {
            requests.add(u64::from(weight));
        }
    };
    for request in requests {
        match &request.fan_out {
            None => count(request.slot),
            Some(keys) => keys.slots().for_each(count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of counted batches and the sum of their weights.
    fn run(load: &mut SlotLoad, batches_per_tick: u32, ticks: u32) -> (u32, u32) {
        let (mut counted, mut sum) = (0, 0);
        for _ in 0..ticks {
            for weight in (0..batches_per_tick).filter_map(|_| load.take()) {
                counted += 1;
                sum += weight;
            }
            load.tick();
        }
        (counted, sum)
    }

    #[test]
    fn few_batches_are_all_counted() {
        assert_eq!(run(&mut SlotLoad::default(), BATCHES_PER_TICK, 100), (1600, 1600));
    }

    #[test]
    fn of_many_batches_a_sample_is_counted_with_its_weight() {
        fastrand::seed(1);
        let mut load = SlotLoad::default();
        run(&mut load, 1000, 1);
        let (counted, sum) = run(&mut load, 1000, 1000);
        assert!((15_000..18_000).contains(&counted), "{counted}");
        assert!((980_000..1_020_000).contains(&sum), "{sum}");
        run(&mut load, 0, 1);
        assert_eq!(run(&mut load, 10, 1).0, 10, "after the peak, all batches are counted again");
    }
}
