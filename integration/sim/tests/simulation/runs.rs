//! The tests: many seeds, one seed twice, and defects.

mod durable;
mod ends;
mod hot_reads;
mod outages;
mod restarts;
mod scenarios;

use std::ops::Range;

use discovery::sim::Defect;

use transfer::sim::CopyDefect;

use crate::client::with_transactions;
use crate::cluster;
use crate::dashboards::{self, Course as Faults, Defect as Rule};
use crate::driver::{self, Broken, Report};
use crate::fills;
use crate::ha;
use crate::movers::{self, Course};
use crate::products;

/// The default number of runs of each kind.
const SEEDS: u64 = 2;

/// The kinds of runs with a simulated control plane. The remainder of a seed selects one.
const SHARES: u64 = 8;

/// Maximum number of seeds for detecting a defect in Keyway. Some defects show in only one of ten runs.
const SEEDS_TO_FIND: u64 = 64;

/// Maximum number of seeds for detecting a defect of the simulation.
const SEEDS_TO_NOTICE: usize = 40;

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is not a number")))
}

/// The seeds for this number of kinds: only `KEYWAY_SEED`, or `KEYWAY_SEEDS` for each kind from `KEYWAY_FIRST_SEED` on.
fn seeds(kinds: u64) -> Range<u64> {
    let first = number("KEYWAY_FIRST_SEED").unwrap_or(0);
    match number("KEYWAY_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + kinds * number("KEYWAY_SEEDS").unwrap_or(SEEDS),
    }
}

/// Runs all seeds with this remainder.
fn run_share(remainder: u64) {
    for seed in seeds(SHARES).filter(|seed| seed % SHARES == remainder) {
        driver::run(seed, None).expect_clean();
    }
}

/// Runs all seeds of one kind.
fn run_seeds(run: impl Fn(u64) -> Report) {
    seeds(1).for_each(|seed| run(seed).expect_clean());
}

impl Report {
    fn expect_clean(&self) {
        println!("seed {} ({:016x}): {}", self.seed, self.hash, self.counts);
        assert!(
            self.violations.is_empty(),
            "seed {seed} has failed; repeat it with `KEYWAY_SEED={seed} just sim`, and add \
             KEYWAY_TRACE=1 to see all events\n  {}\nthe last events:\n  {}",
            self.violations.join("\n  "),
            self.last_events.join("\n  "),
            seed = self.seed,
        );
    }
}

/// Tests that share the seeds, so that they run in parallel.
macro_rules! share_seeds {
    ($($name:ident: $remainder:literal,)*) => {
        $(#[test]
        fn $name() {
            run_share($remainder);
        })*
    };
}

share_seeds! {
    rules_hold_without_faults_0: 0,
    rules_hold_with_faults_1: 1,
    rules_hold_with_faults_2: 2,
    rules_hold_with_faults_3: 3,
    rules_hold_without_faults_4: 4,
    rules_hold_with_faults_5: 5,
    rules_hold_with_faults_6: 6,
    rules_hold_with_faults_7: 7,
}

#[test]
fn rules_hold_during_many_slot_updates() {
    run_seeds(|seed| fills::run(seed, false));
}

#[test]
fn rules_hold_while_slots_of_a_cluster_migrate_with_faults() {
    run_seeds(|seed| cluster::run(seed, true, None));
}

#[test]
fn a_read_rejected_by_a_replica_waits_for_all_its_slots() {
    fills::reject_a_read_during_a_fill().expect_clean();
}

#[test]
fn rules_hold_while_dead_primaries_are_replaced() {
    run_seeds(|seed| dashboards::run(seed, dashboards::Course::Failovers, None));
}

/// The leader fails while it gives up a promotion whose replica is a primary already.
#[test]
fn a_replica_follows_again_after_a_promotion_was_given_up() {
    dashboards::run(7984, dashboards::Course::Failovers, None).expect_clean();
}

#[test]
fn rules_hold_while_keyway_ha_finds_stale_fences() {
    run_seeds(|seed| ha::run(seed, None));
}

#[test]
fn a_seed_always_has_the_same_events() {
    for seed in 0..4 {
        let hashes = [0; 2].map(|_| driver::run(seed, None).hash);
        assert_eq!(hashes[0], hashes[1], "seed {seed}");
    }
    assert_ne!(driver::run(1, None).hash, driver::run(2, None).hash);
}

#[test]
fn rules_hold_while_proxies_copy_slots() {
    for course in
        [Course::Quiet, Course::Faults, Course::MoverGone, Course::MoverReturns, Course::DiskFull]
    {
        run_seeds(|seed| movers::run_copies(seed, course, None));
    }
}

#[test]
fn rules_hold_while_dashboards_copy_slots_with_faults_of_leaders() {
    for course in [Faults::Leaders, Faults::Delays] {
        run_seeds(|seed| dashboards::run_copies(seed, course, None));
    }
}

#[test]
fn copies_of_two_proxies_do_not_wait_for_each_other() {
    movers::run_copies(4000, Course::MoverReturns, None).expect_clean();
}

#[test]
fn rules_hold_while_dead_primaries_are_replaced_and_slots_are_copied() {
    run_seeds(|seed| dashboards::run_copies(seed, Faults::MovingFailovers, None));
}

/// Runs dashboards, without a rule if the run is broken.
fn lead(seed: u64, course: Faults, is_broken: bool, rule: Rule) -> Report {
    dashboards::run(seed, course, is_broken.then_some(rule))
}

/// Checks that a seed breaks this rule with the defect, and no rule without it.
fn expect_found(rule: &str, run: impl Fn(u64, bool) -> Report) {
    let is_found = |seed: &u64| {
        let report = run(*seed, true);
        report.violations.iter().any(|violation| violation.starts_with(rule))
    };
    // With `KEYWAY_SEED`, the search begins there.
    let first = number("KEYWAY_SEED").unwrap_or(0);
    let seed = (first..first + SEEDS_TO_FIND).find(is_found);
    println!("the defect is detected with seed {seed:?}");
    let seed = seed.unwrap_or_else(|| panic!("the defect is not detected"));
    run(seed, false).expect_clean();
}

/// Checks that a seed breaks a rule with the defect, and none without it.
fn expect_noticed(broken: Broken, seeds: impl Iterator<Item = u64>) {
    let is_noticed = |seed: &u64| {
        let report = driver::run(*seed, Some(broken));
        report.violations.iter().any(|violation| violation.starts_with("history"))
    };
    let seed = seeds.take(SEEDS_TO_NOTICE).find(is_noticed);
    println!("{broken:?} is detected with seed {seed:?}");
    let seed = seed.unwrap_or_else(|| panic!("{broken:?} is not detected"));
    driver::run(seed, None).expect_clean();
}

mod smoke {
    use super::*;

    #[test]
    fn rules_hold_while_proxies_migrate_slots_with_faults() {
        run_seeds(|seed| movers::run(seed, Course::Faults, None));
    }

    #[test]
    fn rules_hold_during_many_slot_updates_with_faults() {
        run_seeds(|seed| fills::run(seed, true));
    }

    #[test]
    fn rules_hold_with_old_dashboards() {
        run_seeds(|seed| products::run(seed, None));
    }

    #[test]
    fn rules_hold_while_primaries_are_disturbed() {
        // `just sim-day` sets it.
        let minutes = std::env::var("KEYWAY_DISTURBANCE").ok().and_then(|text| text.parse().ok());
        let course = Faults::Disturbances(minutes.unwrap_or(2));
        run_seeds(|seed| dashboards::run(seed, course, None));
    }

    #[test]
    fn rules_hold_while_dashboards_copy_slots_with_faults() {
        run_seeds(|seed| dashboards::run_copies(seed, Faults::All, None));
    }
}

mod slow {
    use super::*;

    #[test]
    fn rules_hold_while_proxies_migrate_slots() {
        run_seeds(|seed| movers::run(seed, Course::Quiet, None));
    }

    #[test]
    fn rules_hold_if_a_proxy_stops_permanently_during_a_migration() {
        run_seeds(|seed| movers::run(seed, Course::MoverGone, None));
    }

    #[test]
    fn rules_hold_if_a_proxy_returns_after_others_adopted_its_migrations() {
        run_seeds(|seed| movers::run(seed, Course::MoverReturns, None));
    }

    #[test]
    fn rules_hold_if_the_disk_is_full_during_a_migration() {
        run_seeds(|seed| movers::run(seed, Course::DiskFull, None));
    }

    #[test]
    fn rules_hold_while_slots_of_a_cluster_migrate() {
        run_seeds(|seed| cluster::run(seed, false, None));
    }

    #[test]
    fn rules_hold_for_transactions() {
        for (course, has_faults) in [(Course::Quiet, false), (Course::Faults, true)] {
            let runs: [&dyn Fn(u64) -> Report; 2] =
                [&|seed| movers::run(seed, course, None), &|seed| {
                    cluster::run(seed, has_faults, None)
                }];
            for run in runs {
                run_seeds(|seed| with_transactions(|| run(seed)));
            }
        }
    }

    #[test]
    fn rules_hold_with_dashboards() {
        run_seeds(|seed| dashboards::run(seed, Faults::Quiet, None));
    }

    #[test]
    fn rules_hold_while_leaders_fail() {
        run_seeds(|seed| dashboards::run(seed, Faults::Leaders, None));
    }

    #[test]
    fn rules_hold_while_messages_of_leaders_are_late() {
        run_seeds(|seed| dashboards::run(seed, Faults::Delays, None));
    }

    #[test]
    fn rules_hold_while_leaders_proxies_and_servers_fail() {
        run_seeds(|seed| dashboards::run(seed, Faults::All, None));
    }

    #[test]
    fn rules_hold_while_dead_primaries_are_replaced_and_slots_migrate() {
        run_seeds(|seed| dashboards::run(seed, Faults::MovingFailovers, None));
    }

    #[test]
    fn removing_the_fence_of_a_proxy_that_may_run_is_detected() {
        use ha::Defect::{TimeoutAsRefusal, UncheckedPort, UncheckedRegistration};
        for defect in [UncheckedPort, TimeoutAsRefusal, UncheckedRegistration] {
            expect_found("fences", |seed, is_broken| ha::run(seed, is_broken.then_some(defect)));
        }
    }

    #[test]
    fn failovers_without_a_majority_are_detected() {
        expect_found("majority", |seed, is_broken| {
            lead(seed, Faults::Disturbances(1), is_broken, Rule::SingleObserver)
        });
    }

    #[test]
    fn failovers_after_one_check_are_detected() {
        expect_found("majority", |seed, is_broken| {
            lead(seed, Faults::Disturbances(1), is_broken, Rule::SingleCheck)
        });
    }

    #[test]
    fn lost_writes_before_the_reported_offset_are_detected() {
        expect_found("loss", |seed, is_broken| {
            lead(seed, Faults::Failovers, is_broken, Rule::UnawaitedReplica)
        });
    }

    #[test]
    fn other_runs_with_the_same_seed_have_the_same_events() {
        for course in Course::ALL {
            let hashes = [0; 2].map(|_| movers::run(1, course, None).hash);
            assert_eq!(hashes[0], hashes[1], "{course:?}");
        }
        assert_eq!(products::run(1, None).hash, products::run(1, None).hash);
        assert_eq!(fills::run(1, true).hash, fills::run(1, true).hash);
        assert_eq!(cluster::run(1, true, None).hash, cluster::run(1, true, None).hash);
        assert_eq!(ha::run(1, None).hash, ha::run(1, None).hash);
        let hashes = [0; 2].map(|_| dashboards::run(1, Faults::All, None).hash);
        assert_eq!(hashes[0], hashes[1], "dashboards");
    }

    #[test]
    fn moving_keys_before_all_proxies_have_confirmed_is_detected() {
        // Without faults, so that there is no other cause.
        expect_noticed(Broken::Agreement, (0..).step_by(4));
    }

    #[test]
    fn a_source_that_reports_unconfirmed_moves_is_detected() {
        expect_noticed(Broken::Confirmation, 1..);
    }

    #[test]
    fn servers_that_block_each_other_are_detected() {
        let run = |seed, is_broken: bool| {
            movers::run(
                seed,
                Course::LargeKeys,
                is_broken.then_some(mover::sim::Defect::ServersInCycle),
            )
        };
        expect_found("cycle", run);
    }

    #[test]
    fn slots_that_stay_locked_without_their_mover_are_detected() {
        let run = |seed, is_broken: bool| {
            movers::run(
                seed,
                Course::MoverGone,
                is_broken.then_some(mover::sim::Defect::EndlessLease),
            )
        };
        expect_found("errors", run);
    }

    #[test]
    fn serving_outdated_slots_after_a_restart_is_detected() {
        let run = |seed, is_broken: bool| {
            let defect = is_broken.then_some(mover::sim::Defect::OutdatedSlots);
            movers::run(seed, Course::MoverReturns, defect)
        };
        expect_found("history", run);
    }

    #[test]
    fn writes_of_an_earlier_leader_are_detected() {
        expect_found("leader", |seed, is_broken| {
            lead(seed, Faults::Delays, is_broken, Rule::UncheckedEpoch)
        });
    }

    #[test]
    fn late_slot_updates_of_an_earlier_leader_are_detected() {
        expect_found("updates", |seed, is_broken| {
            lead(seed, Faults::Delays, is_broken, Rule::UnnumberedUpdates)
        });
    }

    #[test]
    fn steps_before_their_state_is_stored_are_detected() {
        expect_found("history", |seed, is_broken| {
            lead(seed, Faults::Leaders, is_broken, Rule::UnstoredSteps)
        });
    }

    #[test]
    fn migrations_and_promotions_without_locked_slots_are_detected() {
        expect_found("history", |seed, is_broken| {
            lead(seed, Faults::Quiet, is_broken, Rule::UnlockedSlots)
        });
    }

    #[test]
    fn promotions_that_do_not_wait_for_the_replica_are_detected() {
        expect_found("history", |seed, is_broken| {
            lead(seed, Faults::Quiet, is_broken, Rule::UnawaitedReplica)
        });
    }

    #[test]
    fn rules_hold_while_dashboards_copy_slots() {
        run_seeds(|seed| dashboards::run_copies(seed, Faults::Quiet, None));
    }

    #[test]
    fn a_switch_without_the_last_changes_is_detected() {
        expect_found("history", |seed, is_broken| {
            movers::run_copies(
                seed,
                Course::Quiet,
                is_broken.then_some(CopyDefect::SwitchWithoutMarker),
            )
        });
    }

    #[test]
    fn deleting_keys_before_the_switch_is_stored_is_detected() {
        expect_found("history", |seed, is_broken| {
            // Few seeds expose this defect, and none of the first ones.
            dashboards::run_copies(
                seed + 40,
                Faults::Leaders,
                is_broken.then_some(CopyDefect::EarlyCleanUp),
            )
        });
    }

    #[test]
    fn ignoring_actions_for_the_previous_process_is_detected() {
        let run = |seed, is_broken: bool| {
            products::run(seed, is_broken.then_some(Defect::UnansweredAction))
        };
        expect_found("members", run);
    }

    #[test]
    fn following_a_migration_without_an_action_is_detected() {
        let run = |seed, is_broken: bool| {
            products::run(seed, is_broken.then_some(Defect::UnannouncedMigration))
        };
        expect_found("routes", run);
    }

    #[test]
    fn redirecting_several_requests_of_a_client_at_once_is_detected() {
        let run = |seed, is_broken: bool| {
            let defect = is_broken.then_some(actors::defect::Defect::RedirectedTogether);
            cluster::run(seed, false, defect)
        };
        expect_found("history", run);
    }

    #[test]
    fn overtaking_a_refused_request_with_the_same_key_is_detected() {
        let run = |seed, is_broken: bool| {
            cluster::run(seed, false, is_broken.then_some(actors::defect::Defect::NoKeyOrder))
        };
        expect_found("errors", run);
    }

    #[test]
    fn overtaking_parked_requests_after_a_redirection_is_detected() {
        let run = |seed, is_broken: bool| {
            cluster::run(
                seed,
                false,
                is_broken.then_some(actors::defect::Defect::ParkedIsOvertaken),
            )
        };
        expect_found("history", run);
    }

    #[test]
    fn sending_an_overtaken_request_again_is_detected() {
        let run = |seed, is_broken: bool| {
            let defect = is_broken.then_some(actors::defect::Defect::OvertakenIsSent);
            // The seeds in which requests can be overtaken.
            cluster::run(3 * seed + 2, false, defect)
        };
        expect_found("history", run);
    }

    #[test]
    fn proxies_that_continue_without_their_lease_are_detected() {
        let run = |seed, is_broken: bool| {
            let defect = is_broken.then_some(dashboards::Defect::IgnoredLease);
            dashboards::run(seed, dashboards::Course::Failovers, defect)
        };
        expect_found("primaries", run);
    }
}
