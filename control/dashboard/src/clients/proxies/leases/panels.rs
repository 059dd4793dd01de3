//! The dashboards that can extend leases, and the check that they do not extend one.
//!
//! A proxy needs grants from a majority of its panel. So the proxy has no valid grant if the dashboards that
//! may have given one are no majority. The panel of a proxy follows the running dashboards, see
//! docs/internals/decisions/0016.
//!
//! Bounds: one question per dashboard and proxy at a time, for [`QUESTION_TIMEOUT`].

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use admin_api::lease::{Grantor, Grantors, grant_proof, majority};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{LeaseSource, Leases};

const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The clocks of two machines may run at different speeds, by up to one part in this many.
const DRIFT: u32 = 20;

/// The dashboards that a proxy asks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Panel {
    /// The addresses of the dashboards.
    dashboards: BTreeSet<String>,
    /// How long a grant lasts.
    grant_ms: u64,
}

impl Panel {
    /// The form for a proxy.
    pub(super) fn grantors(
        &self,
        source: &LeaseSource,
        token: &str,
        number: (u64, u64),
    ) -> Grantors {
        let dashboards = self.dashboards.iter().map(|addr| source.grantor(addr, token)).collect();
        Grantors { number, grant_ms: self.grant_ms, dashboards }
    }

    /// Whether no majority can have given a valid grant. `unused` has the time since the last grant of each
    /// dashboard that has answered.
    fn has_no_grant(&self, unused: &[(String, Duration)]) -> bool {
        let grant = Duration::from_millis(self.grant_ms);
        let is_over = |(addr, unused_for): &&(String, Duration)| {
            self.dashboards.contains(addr) && *unused_for > grant + grant / DRIFT
        };
        let size = self.dashboards.len();
        size - unused.iter().filter(is_over).count() < majority(size)
    }
}

impl LeaseSource {
    fn grantor(&self, addr: &str, token: &str) -> Grantor {
        let settings = &self.settings;
        let proof =
            grant_proof(&settings.model.product_name, &settings.proxy_password, addr, token);
        Grantor { addr: addr.to_owned(), proxy: token.to_owned(), proof }
    }
}

impl Leases {
    /// Whether a proxy has no grant from any of these panels at the time of the call.
    pub(super) async fn has_no_grant(&self, token: &str, panels: &[Panel]) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::IgnoredGrants) {
            return true;
        }
        let addrs = panels.iter().flat_map(|panel| &panel.dashboards).collect();
        let asked = Instant::now();
        let mut answers = self.ask(addrs, token);
        let mut unused = Vec::new();
        while !panels.iter().all(|panel| panel.has_no_grant(&unused)) {
            let Some(answer) = answers.join_next().await else { return false };
            if let Ok((addr, Some(unused_for))) = answer {
                // All answers must refer to the same moment, because a proxy can get each grant
                // from another majority. So the time since the question is subtracted.
                unused.push((addr, unused_for.saturating_sub(asked.elapsed())));
            }
        }
        true
    }

    /// Asks dashboards for how long they have not extended the lease of a proxy.
    fn ask(&self, addrs: BTreeSet<&String>, token: &str) -> JoinSet<(String, Option<Duration>)> {
        let mut answers = JoinSet::new();
        let Some(source) = &self.source else { return answers };
        for addr in addrs {
            let grantor = source.grantor(addr, token);
            let http = self.proxies.http().clone();
            let own =
                (*addr == source.settings.model.admin_addr).then(|| Rc::clone(&source.grants));
            answers.spawn_local(async move {
                let unused_for = match own {
                    Some(grants) => Some(grants.unused_for(&grantor.proxy)),
                    None => grantor.unused_for(&http, QUESTION_TIMEOUT).await.ok(),
                };
                (grantor.addr, unused_for)
            });
        }
        answers
    }

    /// Whether the store can give leases.
    pub(crate) fn are_possible(&self) -> bool {
        self.source.is_some()
    }

    /// Whether dashboards may extend the lease of a proxy.
    pub(crate) fn has_panel(&self, token: &str) -> bool {
        !self.panels(token).is_empty()
    }

    /// Updates the panel for new orders: the registered dashboards that have answered once. Dashboards of
    /// older versions do not answer.
    pub(crate) async fn read_panel(&self) {
        let Some(source) = &self.source else { return };
        let Ok(running) = self.store.dashboards().await else { return };
        let old = self.panel.borrow().clone().unwrap_or_default();
        let running = running.into_iter().map(|dashboard| dashboard.admin_addr);
        let (mut dashboards, new): (BTreeSet<_>, BTreeSet<_>) =
            running.partition(|addr| old.dashboards.contains(addr));
        // The question names no proxy, because it only matters whether a dashboard answers.
        let answers = self.ask(new.iter().collect(), "").join_all().await;
        dashboards.extend(answers.into_iter().filter_map(|(addr, answer)| answer.map(|_| addr)));
        let grant_ms = u64::try_from(source.session.as_millis()).unwrap_or(u64::MAX);
        self.panel.replace(Some(Panel { dashboards, grant_ms }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_no_grant(size: usize, unused_ms: &[u64]) -> bool {
        let dashboards = (0..size).map(|index| index.to_string()).collect();
        let unused = unused_ms.iter().enumerate();
        let unused = unused.map(|(index, ms)| (index.to_string(), Duration::from_millis(*ms)));
        Panel { dashboards, grant_ms: 1000 }.has_no_grant(&unused.collect::<Vec<_>>())
    }

    #[test]
    fn the_dashboards_that_may_have_a_grant_must_be_no_majority() {
        for (size, needed) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            assert!(has_no_grant(size, &vec![2000; needed]), "{size}");
            assert!(!has_no_grant(size, &vec![2000; needed - 1]), "{size}");
        }
        assert!(has_no_grant(0, &[]));
    }

    #[test]
    fn recent_grants_and_other_dashboards_do_not_count() {
        assert!(!has_no_grant(3, &[2000, 1010, 0]));
        assert!(!has_no_grant(1, &[0, 2000]));
    }
}
