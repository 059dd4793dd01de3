//! Checks each endpoint of a service regularly, and decides whether it is healthy.
//!
//! Bounds: one task and one check at a time for each endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use samaritan::HealthCheck;
use slog::{Logger, info, warn};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::probe::{ProbeError, probe};
use crate::stats::EndpointStats;

/// The running checks of a service.
#[derive(Default)]
pub(crate) struct Checks {
    settings: Option<HealthCheck>,
    tasks: BTreeMap<SocketAddr, Task>,
}

/// The task that checks one endpoint. It is aborted when this value is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Checks {
    /// Checks these endpoints from now on. With other settings, they keep their verdicts until the new checks change them.
    pub(crate) fn update(
        &mut self,
        settings: Option<&HealthCheck>,
        endpoints: &[Arc<EndpointStats>],
        log: &Logger,
    ) {
        let mut running = std::mem::take(&mut self.tasks);
        if self.settings.as_ref() != settings {
            self.settings = settings.cloned();
            running.clear();
        }
        for endpoint in endpoints {
            let Some(settings) = settings else {
                endpoint.set_healthy(None);
                continue;
            };
            let start =
                || Task(net::spawn(watch(Arc::clone(endpoint), settings.clone(), log.clone())));
            self.tasks.insert(endpoint.addr, running.remove(&endpoint.addr).unwrap_or_else(start));
        }
    }
}

async fn watch(endpoint: Arc<EndpointStats>, settings: HealthCheck, log: Logger) {
    let mut streak = Streak::default();
    let mut is_first = true;
    let mut has_passed = endpoint.is_healthy() == Some(true);
    loop {
        let begun = Instant::now();
        let result = probe(endpoint.addr, &settings.checker, settings.timeout).await;
        has_passed |= result.is_ok();
        // A shortage on this machine says nothing about the endpoint. But an address that this
        // machine can never use, such as one of IPv6 without that protocol, gives the same error.
        let is_shortage = has_passed && result.as_ref().is_err_and(ProbeError::is_local);
        if !is_shortage {
            let before = endpoint.is_healthy();
            // An earlier verdict may come from a mistake in earlier settings, so one success is enough to end it.
            let verdict = if is_first && result.is_ok() {
                Some(true)
            } else {
                streak.add(result.is_ok(), before, &settings)
            };
            is_first = false;
            endpoint.set_healthy(verdict);
            match result {
                Err(error) if verdict != before => {
                    warn!(log, "an endpoint is unhealthy, and gets no new connections";
                        "endpoint" => %endpoint.addr, "error" => %error);
                }
                Ok(()) if verdict != before => {
                    info!(log, "an endpoint is healthy"; "endpoint" => %endpoint.addr);
                }
                _ => {}
            }
        }
        sleep(settings.interval.saturating_sub(begun.elapsed())).await;
    }
}

/// The number of results in a row that contradict the verdict. An endpoint without a verdict counts as healthy.
#[derive(Default)]
struct Streak(u64);

impl Streak {
    /// Adds a result, and returns the verdict after it.
    fn add(
        &mut self,
        has_passed: bool,
        verdict: Option<bool>,
        settings: &HealthCheck,
    ) -> Option<bool> {
        if has_passed != verdict.unwrap_or(true) {
            self.0 += 1;
            let threshold =
                if has_passed { settings.rise_threshold } else { settings.fall_threshold };
            // The verdict only changes when the streak exceeds the threshold, not when it reaches
            // it.
            if self.0 <= u64::from(threshold) {
                return verdict;
            }
        }
        self.0 = 0;
        Some(has_passed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use samaritan::Checker;

    use super::*;

    #[test]
    fn a_verdict_changes_with_one_result_more_than_its_threshold() {
        let settings = HealthCheck {
            interval: Duration::MAX,
            timeout: Duration::MAX,
            fall_threshold: 2,
            rise_threshold: 1,
            checker: Checker::Connect {},
        };
        let mut streak = Streak::default();
        let mut verdict = None;
        let mut verdicts = String::new();
        for result in "--+---+-++".chars() {
            verdict = streak.add(result == '+', verdict, &settings);
            verdicts.push(verdict.map_or('?', |is_healthy| if is_healthy { '+' } else { '-' }));
        }
        assert_eq!(verdicts, "??+++----+");
    }
}
