//! What prevents a failover, although a replica could take over.

use std::time::Duration;

use config::FailoverMode;
use thiserror::Error;

use crate::product::Refusal;

/// With durable writes, a group flaps if it has had this many failovers within `failover_pause` (INVARIANT
/// F-5).
const LOSSLESS_FAILOVERS_MAX: usize = 3;

/// Why no replica takes over by itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Obstacle {
    #[error("an operator restores it from a file")]
    Restore,
    #[error(
        "the Redis Sentinels of the product replace its primaries: remove them from the product \
         if the dashboard shall do it"
    )]
    Sentinels,
    #[error("the setting failover is \"{0}\"")]
    Mode(FailoverMode),
    /// One dashboard cannot know whether a primary still answers the proxies of Codis.
    #[error("no other dashboard, and no proxy of Keyway, can confirm it")]
    NoSecondObserver,
    #[error("the last failover of the group is too recent: {seconds} s left")]
    Pause { seconds: u64 },
    #[error("this dashboard has no contact with the coordinator")]
    NoCoordinator,
    #[error("this dashboard changes nothing at the moment")]
    PassiveLeader,
    #[error("{0}")]
    Migration(Refusal),
    #[error(
        "the proxy {0} does not answer and has no lease, so it may still use the old primary: \
         remove it if its process has ended"
    )]
    ProxyWithoutLease(String),
    /// The process without the data has run for long, or its predecessor is unknown.
    #[error("clients may have written to it since")]
    NewWrites,
}

/// What decides about the failovers of a group, apart from its servers.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Circumstances {
    pub(crate) has_sentinels: bool,
    pub(crate) mode: FailoverMode,
    /// Only this dashboard can watch the primary, although the product has other proxies than its own.
    pub(crate) lacks_second_observer: bool,
    pub(crate) is_durable: bool,
    /// The times of the group's automatic failovers in ascending order, in seconds since 1970.
    pub(crate) failovers: Vec<u64>,
    /// `failover_pause`.
    pub(crate) pause: Duration,
    pub(crate) now: u64,
    pub(crate) has_coordinator: bool,
    /// The leader has the current state of the product.
    pub(crate) may_act: bool,
    /// Why the migrations of the group forbid a promotion.
    pub(crate) migration: Option<Refusal>,
    /// The address of a silent proxy that no lease stops.
    pub(crate) proxy_without_lease: Option<String>,
}

impl Circumstances {
    /// Why a primary that does not answer is not replaced. Its silence may be an error, so more conditions apply.
    pub(crate) fn obstacle_if_dead(&self) -> Option<Obstacle> {
        self.by_settings().or_else(|| self.by_doubt()).or_else(|| self.by_state())
    }

    /// Why a primary that has returned without its data is not replaced.
    pub(crate) fn obstacle_if_lost(&self) -> Option<Obstacle> {
        self.by_settings().or_else(|| self.by_state())
    }

    fn by_settings(&self) -> Option<Obstacle> {
        if self.has_sentinels {
            return Some(Obstacle::Sentinels);
        }
        (self.mode != FailoverMode::On).then_some(Obstacle::Mode(self.mode))
    }

    fn by_doubt(&self) -> Option<Obstacle> {
        if self.lacks_second_observer {
            return Some(Obstacle::NoSecondObserver);
        }
        // INVARIANT F-5. The pause keeps a group that flaps from losing writes in one failover after another.
        let permitted = if self.is_durable { LOSSLESS_FAILOVERS_MAX } else { 1 };
        // The pause counts from the earliest of the last `permitted` failovers. With fewer
        // failovers than that, there is no pause.
        let earliest = self.failovers.iter().nth_back(permitted - 1)?;
        let seconds = (earliest + self.pause.as_secs()).saturating_sub(self.now);
        (seconds > 0).then_some(Obstacle::Pause { seconds })
    }

    fn by_state(&self) -> Option<Obstacle> {
        // INVARIANT F-4. Without the coordinator, the new primary could not be stored.
        if !self.has_coordinator {
            return Some(Obstacle::NoCoordinator);
        }
        if !self.may_act {
            return Some(Obstacle::PassiveLeader);
        }
        if let Some(refusal) = &self.migration {
            return Some(Obstacle::Migration(refusal.clone()));
        }
        self.proxy_without_lease.clone().map(Obstacle::ProxyWithoutLease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn favourable() -> Circumstances {
        Circumstances {
            has_sentinels: false,
            mode: FailoverMode::On,
            lacks_second_observer: false,
            is_durable: false,
            failovers: Vec::new(),
            pause: Duration::from_mins(1),
            now: 1000,
            has_coordinator: true,
            may_act: true,
            migration: None,
            proxy_without_lease: None,
        }
    }

    #[test]
    fn only_the_doubts_about_a_silence_spare_a_primary_without_its_data() {
        let check = |change: fn(&mut Circumstances), obstacle: Obstacle, applies_if_lost: bool| {
            let mut circumstances = favourable();
            change(&mut circumstances);
            assert_eq!(circumstances.obstacle_if_dead().as_ref(), Some(&obstacle));
            assert_eq!(circumstances.obstacle_if_lost(), applies_if_lost.then_some(obstacle));
        };
        assert_eq!(favourable().obstacle_if_dead(), None);
        check(|now| now.has_sentinels = true, Obstacle::Sentinels, true);
        check(|now| now.mode = FailoverMode::Off, Obstacle::Mode(FailoverMode::Off), true);
        check(|now| now.has_coordinator = false, Obstacle::NoCoordinator, true);
        check(|now| now.may_act = false, Obstacle::PassiveLeader, true);
        let migration = Obstacle::Migration(Refusal::new("slots"));
        check(|now| now.migration = Some(Refusal::new("slots")), migration, true);
        let proxy = Obstacle::ProxyWithoutLease("a:1".to_owned());
        check(|now| now.proxy_without_lease = Some("a:1".to_owned()), proxy, true);
        check(|now| now.lacks_second_observer = true, Obstacle::NoSecondObserver, false);
        check(|now| now.failovers = vec![990], Obstacle::Pause { seconds: 50 }, false);
    }

    #[test]
    fn with_durable_writes_only_the_fourth_failover_waits() {
        let obstacle = |failovers: &[u64]| {
            let failovers = failovers.to_vec();
            Circumstances { is_durable: true, failovers, ..favourable() }.obstacle_if_dead()
        };
        assert_eq!(obstacle(&[980, 990]), None);
        assert_eq!(obstacle(&[970, 980, 990]), Some(Obstacle::Pause { seconds: 30 }));
        assert_eq!(obstacle(&[940, 980, 990]), None);
    }
}
