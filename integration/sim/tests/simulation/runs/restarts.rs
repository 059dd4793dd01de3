//! The tests with servers that come back changed.

use config::FailoverMode;
use dashboard::sim::Defect;

use super::scenarios::expect_needed;
use super::{expect_found, run_seeds};
use crate::dashboards::{self, Course as Faults, Defect as Rule, Scenario};
use crate::driver::Report;

#[test]
fn rules_hold_while_servers_restart() {
    run_seeds(|seed| dashboards::run(seed, Faults::Restarts(FailoverMode::On), None));
}

#[test]
fn rules_hold_while_servers_restart_without_failovers() {
    run_seeds(|seed| dashboards::run(seed, Faults::Restarts(FailoverMode::Advise), None));
}

#[test]
fn wrong_roles_are_shown_within_two_seconds() {
    dashboards::run(0, Faults::Fixed(Scenario::WrongRoles), None).expect_clean();
}

fn run_empty_source(seed: u64, is_broken: bool) -> Report {
    dashboard::sim::set_defect(is_broken.then_some(Defect::UnconfirmedProcess));
    dashboards::run_copies(seed, Faults::Fixed(Scenario::EmptySource), None)
}

#[test]
fn no_key_is_lost_if_a_source_restarts_while_its_copy_begins() {
    run_seeds(|seed| run_empty_source(seed, false));
}

mod slow {
    use super::*;

    /// The operator lets a server follow the primary, and then promotes a third one.
    #[test]
    fn a_group_is_repaired_after_choices_for_different_copies() {
        dashboards::run(500_035, Faults::Restarts(FailoverMode::On), None).expect_clean();
        dashboards::run(500_049, Faults::Restarts(FailoverMode::Advise), None).expect_clean();
    }

    /// Clients fill the old file of a restarted primary. Then it restarts again, and the leader changes.
    #[test]
    fn a_replica_keeps_its_data_through_two_restarts_of_a_primary_with_an_old_file() {
        dashboards::run(500_066, Faults::Restarts(FailoverMode::Advise), None).expect_clean();
    }

    #[test]
    fn a_replica_that_follows_a_primary_without_its_data_is_detected() {
        expect_needed(Rule::IgnoredParking, Scenario::EmptyPrimary(FailoverMode::Advise), "copies");
    }

    #[test]
    fn accepting_every_process_at_the_address_of_a_primary_is_detected() {
        expect_needed(
            Rule::Skipped(Defect::TrustedAddress),
            Scenario::EmptyPrimary(FailoverMode::On),
            "history",
        );
    }

    #[test]
    fn synchronizing_a_server_with_the_only_copy_is_detected() {
        expect_needed(Rule::Skipped(Defect::UnguardedReplica), Scenario::LastCopy, "copies");
    }

    #[test]
    fn a_role_that_is_not_repaired_is_detected() {
        expect_needed(Rule::IgnoredRepair, Scenario::StrayReplica, "repair");
    }

    #[test]
    fn copying_a_source_that_has_restarted_empty_is_detected() {
        expect_found("history", run_empty_source);
    }
}
