//! The tests with durable writes.

use dashboard::sim::Defect;

use super::{expect_found, run_seeds};
use crate::dashboards::run_durable;

#[test]
fn failovers_lose_no_acknowledged_write() {
    run_seeds(|seed| run_durable(seed, None));
}

#[test]
fn a_seed_always_has_the_same_events() {
    assert_eq!(run_durable(2, None).hash, run_durable(2, None).hash);
}

#[test]
fn a_reply_before_its_confirmation_is_detected() {
    expect_found("history", |seed, is_broken| {
        run_durable(seed, is_broken.then_some(Defect::UnawaitedMembers))
    });
}

#[test]
fn a_successor_outside_the_set_is_detected() {
    expect_found("history", |seed, is_broken| {
        run_durable(seed, is_broken.then_some(Defect::AnySuccessor))
    });
}

#[test]
fn a_leave_that_is_not_stored_is_detected() {
    expect_found("sets", |seed, is_broken| {
        run_durable(seed, is_broken.then_some(Defect::UnstoredLeave))
    });
}

#[test]
fn a_join_before_the_proxies_wait_is_detected() {
    expect_found("sets", |seed, is_broken| {
        run_durable(seed, is_broken.then_some(Defect::HastyJoin))
    });
}
