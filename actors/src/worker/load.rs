//! The load of the workers, by which the listener distributes new clients.
//!
//! Clients differ: one that sends requests without a pause needs as much as thousands of idle ones.

use rustix::time::{ClockId, clock_gettime};

/// A worker that needs less CPU time than this is as good as idle, in thousandths of a processor.
const BUSY_MIN: u64 = 100;

/// Measures the CPU time of the thread that calls it.
#[derive(Debug, Default)]
pub(crate) struct CpuMeter {
    cpu_us: u64,
    wall_us: u64,
}

impl CpuMeter {
    /// The CPU time since the last call, in thousandths of a processor.
    pub(crate) fn read(&mut self) -> u64 {
        let read = |clock| {
            let time = clock_gettime(clock);
            u64::try_from(time.tv_sec * 1_000_000 + time.tv_nsec / 1000).unwrap_or(0)
        };
        let now = Self { cpu_us: read(ClockId::ThreadCPUTime), wall_us: read(ClockId::Monotonic) };
        let last = std::mem::replace(self, now);
        let wall_us = self.wall_us.saturating_sub(last.wall_us).max(1);
        self.cpu_us.saturating_sub(last.cpu_us) * 1000 / wall_us
    }
}

/// The worker for the next client: the one with the smallest share of all clients and of all CPU time. Each
/// worker is described by its clients and its CPU time. Among equal workers, the first one is chosen, which
/// has accepted the client.
pub(crate) fn least_loaded(workers: &[(u64, u64)]) -> usize {
    let busy = |worker: &(u64, u64)| worker.1.max(BUSY_MIN);
    let all_clients = workers.iter().map(|worker| worker.0).sum::<u64>().max(1);
    let all_busy = workers.iter().map(busy).sum::<u64>().max(1);
    let load = |index: &usize| {
        // The sum of both shares, multiplied by `all_clients * all_busy` to avoid fractions.
        workers.get(*index).map(|worker| worker.0 * all_busy + busy(worker) * all_clients)
    };
    (0..workers.len()).min_by_key(load).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Distributes clients that need no CPU time.
    fn distribute(mut workers: Vec<(u64, u64)>, clients: usize) -> Vec<u64> {
        for _ in 0..clients {
            let index = least_loaded(&workers);
            workers[index].0 += 1;
        }
        workers.iter().map(|worker| worker.0).collect()
    }

    #[test]
    fn idle_workers_get_the_same_number_of_clients() {
        assert_eq!(distribute(vec![(0, 0); 3], 9), [3, 3, 3]);
        assert_eq!(distribute(vec![(4, 30), (0, 90)], 4), [4, 4], "neither is busy");
    }

    #[test]
    fn a_busy_worker_gets_fewer_clients() {
        assert_eq!(distribute(vec![(1, 900), (1, 0)], 8), [1, 9]);
        // A burst of clients does not make the other one busy.
        let [busy, idle] = distribute(vec![(1, 900), (1, 0)], 1000)[..] else { panic!() };
        assert!(busy > 50 && idle < 950, "{busy} and {idle}");
    }

    #[test]
    fn the_meter_measures_this_thread() {
        let mut meter = CpuMeter::default();
        meter.read();
        let sum = (0..20_000_000_u64).fold(0, |sum, number| std::hint::black_box(sum ^ number));
        assert_eq!(sum, 0);
        assert!((1..=1100).contains(&meter.read()));
    }
}
