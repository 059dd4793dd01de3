//! What the proxies have seen of the servers. They may reach other ones than the leader does.
//!
//! Proxies before 0.4.0 report nothing, and do not count.

use std::time::Duration;

use routing::durability::{Sighting, Sightings};
use tokio::time::Instant;

use crate::clients::observer::Observations;
use crate::product::ServerState;

/// Older statistics say nothing about the network.
const REPORT_AGE_MAX: Duration = Duration::from_secs(4);

/// The place of a process in a replication stream, as the leader or a proxy has seen it.
pub(super) struct Progress {
    pub(super) run_id: String,
    pub(super) history: Option<String>,
    pub(super) offset: u64,
    pub(super) is_primary: bool,
    pub(super) is_following: bool,
    /// The answer is not older.
    pub(super) seen: Instant,
}

impl Progress {
    pub(super) fn of_state(state: &ServerState, seen: Instant) -> Self {
        Self {
            run_id: state.run_id.clone(),
            history: state.history.clone(),
            offset: state.offset,
            is_primary: state.link.is_none(),
            is_following: state.is_linked(),
            seen,
        }
    }

    fn of_sighting(sighting: &Sighting, reported: Instant) -> Option<Self> {
        Some(Self {
            run_id: sighting.run_id.clone(),
            history: Some(sighting.history.clone()),
            offset: sighting.offset,
            is_primary: sighting.is_primary,
            is_following: sighting.is_following,
            seen: reported.checked_sub(Duration::from_millis(sighting.age_ms))?,
        })
    }
}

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

    /// Who could confirm writes with a replica.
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

/// How many of the proxies that reach a primary also reach its replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Unknown,
    Nobody,
    Few,
    AtLeastHalf,
}
