//! Measures the load of each user and client name on all workers.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Workers;
use crate::stats::client_load::LoadTables;

/// The length of a measurement.
const MEASURING_TIME: Duration = Duration::from_secs(1);

/// After this time, a worker stops counting, because the caller has probably gone.
const ABANDONED_AFTER_MS: u64 = 3000;

impl Workers {
    /// Returns the load of each worker, and the time in which it was counted. Returns `None` if a worker did
    /// not answer.
    ///
    /// A measurement discards an earlier one, so only one may run at a time.
    pub async fn measure_clients(&self) -> Option<(Vec<LoadTables>, Duration)> {
        let begun = Instant::now();
        let beginning = self.ask(|supervisor| {
            let worker = supervisor.worker();
            worker.stats.client_loads.begin(worker.clock.now_ms() + ABANDONED_AFTER_MS);
        });
        beginning.await;
        sleep(MEASURING_TIME).await;
        let time = begun.elapsed();
        let results = self
            .ask(|supervisor| supervisor.worker().stats.client_loads.finish(supervisor.records()));
        let tables: Vec<_> = results.await.into_iter().flatten().collect();
        (tables.len() == self.count()).then_some((tables, time))
    }
}
