//! What the proxies have seen of the servers. Proxies may reach other servers than the leader does,
//! so they serve as its *witnesses*.
//!
//! Proxies before 0.4.0 report nothing, and do not count.

use std::time::Duration;

use routing::durability::Sightings;
use tokio::time::Instant;

use crate::clients::observer::Observations;
use crate::product::failover::in_sync::{Progress, Reach};

/// Older statistics say nothing about the network.
const REPORT_AGE_MAX: Duration = Duration::from_secs(4);

/// The recent report of each proxy, and when the leader has asked for it.
pub(super) struct Witnesses<'o>(Vec<(&'o Sightings, Instant)>);

impl<'o> Witnesses<'o> {
    pub(super) fn of(last: &'o Observations) -> Self {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::NoWitnesses) {
            return Self(Vec::new());
        }
        let recent = last.proxies.values().filter(|stats| stats.seen.elapsed() <= REPORT_AGE_MAX);
        Self(
            recent
                .filter_map(|stats| {
                    Some((
                        &stats.answer.as_ref().ok()?.registration.as_ref()?.sightings,
                        stats.seen,
                    ))
                })
                .collect(),
        )
    }

    /// The last answer of a server to any proxy.
    pub(super) fn latest(&self, addr: &str) -> Option<Progress> {
        let answers = self.0.iter().filter_map(|(sightings, reported)| {
            Progress::of_sighting(sightings.get(addr)?.as_ref()?, *reported)
        });
        answers.max_by_key(|progress| progress.seen)
    }

    /// How many of the proxies that reach `primary` also reach `replica`, and so could confirm writes with
    /// it.
    pub(super) fn reach(&self, primary: &str, replica: &str) -> Reach {
        let writers =
            self.0.iter().filter(|(sightings, _)| matches!(sightings.get(primary), Some(Some(_))));
        let asked = writers.filter_map(|(sightings, _)| sightings.get(replica));
        match (asked.clone().flatten().count(), asked.count()) {
            (_, 0) => Reach::Unknown,
            (0, _) => Reach::Nobody,
            (answered, all) if answered * 2 < all => Reach::Few,
            _ => Reach::AtLeastHalf,
        }
    }
}
