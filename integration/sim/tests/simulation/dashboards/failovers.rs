//! The rules of failovers: none without a dead primary, and no lost write without a report.

use std::rc::Rc;
use std::time::Duration;

use config::FailoverMode;
use dashboard::{FailoverRecord, FailoverSettings};

use super::partition::Partition;
use super::{Course, Defect, GROUPS, PROXIES, Scenario, Site, operator};
use crate::random::Random;
use crate::world::pause;

const MINUTE_MS: u64 = 60_000;

/// Clients and the operator stop after this time, because the checker cannot search the history of a day.
const CLIENTS_MS: u64 = 2 * MINUTE_MS;

/// The time between two disturbances, in which all observers reach the server.
const CALM_MS: u64 = 2000;

/// The longest time for which half of the observers do not reach a server.
const HIDDEN_MS_MAX: u64 = 20_000;

/// Longer than any run: dashboards measure the pause with the real clock.
const PAUSE: Duration = Duration::from_secs(3600);

/// The settings of the dashboards.
pub(super) fn settings(
    course: Course,
    defect: Option<Defect>,
    random: &Random,
) -> FailoverSettings {
    let mode = match course {
        Course::Fixed(Scenario::EmptyPrimary(mode)) => mode,
        // A failover would usually end the copy before its switch.
        Course::Fixed(Scenario::EmptySource) => FailoverMode::Advise,
        Course::Fixed(Scenario::WrongRoles) => FailoverMode::Off,
        _ if course.has_failovers() => FailoverMode::On,
        _ => FailoverMode::Advise,
    };
    let seconds = match (course, defect) {
        (_, Some(Defect::SingleCheck)) => 0,
        (Course::Disturbances(_), _) => 5,
        // Shorter than in production, so that runs are short.
        _ => 3,
    };
    let has_pause = match course {
        Course::Restarts(_) => random.percent(50),
        _ => course == Course::Fixed(Scenario::TwoDeaths) && defect != Some(Defect::NoPause),
    };
    let pause = if has_pause { PAUSE } else { Duration::ZERO };
    let default = config::DashboardConfig::default();
    let (early, hold) = (default.failover_early, default.failover_hold);
    FailoverSettings { mode, after: Duration::from_secs(seconds), pause, early, hold }
}

impl Site {
    /// Disturbs the primaries and the dashboards, and checks that no replica takes over.
    pub(super) async fn disturb(self: &Rc<Self>, minutes: u64) {
        let world = &self.stage.world;
        let end = world.elapsed_ms() + minutes * MINUTE_MS;
        while world.elapsed_ms() < end {
            if world.elapsed_ms() > CLIENTS_MS {
                self.stage.is_over.set(true);
                self.is_ending.set(true);
            }
            if world.random.percent(20) {
                self.break_dashboard(world.random.choose(&self.dashboards), 0);
            }
            self.disturb_primary(world.random.index(GROUPS.into())).await;
            pause(CALM_MS).await;
            if let Some(takeover) = self.network.takeovers.borrow().first() {
                let what = format_args!("the primary was not dead: {takeover:?}");
                return world.violate("majority", what);
            }
        }
    }

    async fn disturb_primary(&self, index: usize) {
        let (random, server) = (&self.stage.world.random, &self.network.servers[index]);
        let ms = 1000 + random.below(3000);
        match random.below(100) {
            0..40 => {
                server.become_frozen(true);
                pause(ms).await;
                server.become_frozen(false);
            }
            40..75 => {
                let proxy = random.percent(50).then(|| random.index(PROXIES));
                self.begin_partition(Partition { server: index, proxy });
                pause(ms).await;
                self.end_partition();
            }
            // Its replica loses it, too, so that only the proxies prevent a failover.
            _ => {
                self.stage.world.event(format_args!("only proxies reach server {index}"));
                self.hidden.set(Some(index));
                server.is_isolated.set(true);
                pause(random.below(HIDDEN_MS_MAX)).await;
                server.is_isolated.set(false);
                self.hidden.set(None);
            }
        }
    }

    /// Checks that each replica that took over without all writes is reported, with an offset that it had reached.
    pub(super) async fn check_reports(&self) {
        let Some((_, overview)) = operator::leader(self).await else { return };
        let mut records = overview.failovers;
        let index = |addr: &str| self.network.server(addr).map(|server| server.index);
        let takeovers = self.network.takeovers.borrow();
        for takeover in takeovers.iter().filter(|one| one.is_used && one.is_behind) {
            let is_report = |record: &FailoverRecord| {
                (index(&record.old), index(&record.new)) == (takeover.old, Some(takeover.new))
                    && record.offset <= takeover.offset
            };
            match records.iter().rposition(is_report) {
                Some(place) => drop(records.remove(place)),
                None => {
                    self.stage.world.violate("loss", format_args!("not reported: {takeover:?}"));
                }
            }
        }
    }
}
