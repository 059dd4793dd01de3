//! The tests with servers that come back changed.

use config::FailoverMode;
use dashboard::sim::Defect;

use super::run_seeds;
use super::scenarios::expect_needed;
use crate::dashboards::{self, Course as Faults, Defect as Rule, Scenario};

#[test]
fn rules_hold_while_servers_restart() {
    run_seeds(|seed| dashboards::run(seed, Faults::Restarts(FailoverMode::On), None));
}

#[test]
fn rules_hold_while_servers_restart_without_failovers() {
    run_seeds(|seed| dashboards::run(seed, Faults::Restarts(FailoverMode::Advise), None));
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
fn wrong_roles_are_shown_within_two_seconds() {
    dashboards::run(0, Faults::Fixed(Scenario::WrongRoles), None).expect_clean();
}
