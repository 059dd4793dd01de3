//! The tests of short outages.

use dashboard::sim::Defect;

use super::{expect_found, run_seeds};
use crate::dashboards::{EndFault, run_ended};

#[test]
fn the_timers_of_a_lost_machine_run_side_by_side() {
    for server in EndFault::SERVERS {
        run_seeds(|seed| run_ended(seed, EndFault::LostMachine(server), None));
    }
}

/// The round of questions that shows the death begins before the election, and ends after it.
#[test]
fn a_new_leader_acts_on_the_round_that_it_has_begun_as_a_standby() {
    run_ended(500_094, EndFault::LostMachine(EndFault::SERVERS[0]), None).expect_clean();
}

#[test]
fn a_primary_that_may_live_or_save_a_write_stays() {
    for fault in [EndFault::Rejection, EndFault::QuickRestart] {
        run_seeds(|seed| run_ended(seed, fault, None));
    }
}

fn expect_needed(defect: Defect, fault: EndFault, rule: &str) {
    expect_found(rule, |seed, is_broken| run_ended(seed, fault, is_broken.then_some(defect)));
}

mod smoke {
    use super::*;

    #[test]
    fn a_crash_costs_a_short_pause() {
        for server in EndFault::SERVERS {
            run_seeds(|seed| run_ended(seed, EndFault::Crash(server), None));
        }
        run_seeds(|seed| run_ended(seed, EndFault::CrashOfThree, None));
    }
}

mod slow {
    use super::*;

    #[test]
    fn counting_the_silence_again_is_detected() {
        expect_needed(
            Defect::ForgottenSilence,
            EndFault::LostMachine(EndFault::SERVERS[0]),
            "service",
        );
    }

    #[test]
    fn trusting_a_refusal_is_detected() {
        expect_needed(Defect::TrustedRefusal, EndFault::Rejection, "choice");
    }

    #[test]
    fn replacing_a_primary_whose_file_has_more_is_detected() {
        expect_needed(Defect::UnawaitedFile, EndFault::QuickRestart, "choice");
    }
}
