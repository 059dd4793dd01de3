//! Even slots belong to group 0, and odd ones to group 1. The replicas have all writes before second 2, the faults last from
//! second 5 to 10, and the site has recovered at second 12.

use super::*;
use crate::findings::Difference;
use crate::plan::Plan;

const PRIMARY: Victim = Victim::Server(0);
const REPLICA: Victim = Victim::Server(1);

fn time(second: usize) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(second as u64)
}

fn moment(second: usize) -> Span {
    Span { start: time(second), end: time(second) }
}

fn facts(script: &'static str, harms: &[(Victim, Harm)]) -> Facts {
    let rows = Plan::scripted(script).rounds.remove(0).rows;
    Facts {
        primaries: vec![0, 1 + rows.number("replicas=")],
        rows,
        owners: [(); 2].map(|()| (0..routing::SLOTS).map(|slot| slot % 2).collect()),
        group: 0,
        moved: (0..2, 1),
        harms: harms.to_vec(),
        unanswered_proxy: None,
        replicated_at: time(2),
        faults: Some(Span { start: time(5), end: time(10) }),
        recovered_at: time(12),
        failovers: Vec::new(),
    }
}

fn failover(script: &'static str) -> Facts {
    Facts { failovers: vec![(0, time(8))], ..facts(script, &[(PRIMARY, Harm::Killed)]) }
}

/// One write per second, to two slots of a group in turn. `x` is a lost one.
fn ledger(group: usize, marks: &str) -> Vec<Write> {
    let write = |(number, mark)| Write {
        key: String::new(),
        number,
        slot: group + number % 2 * 2,
        span: moment(number),
        is_lost: mark == 'x',
    };
    marks.chars().enumerate().map(write).collect()
}

fn error(proxy: usize, slot: usize, second: usize) -> ClientError {
    ClientError { proxy, slots: vec![slot], span: moment(second), text: String::new() }
}

#[test]
fn a_failover_only_explains_the_loss_of_the_last_writes_of_its_group() {
    for (group, marks, is_explained) in [
        (0, "...xxx.....", true),
        (1, "...xxx.....", false),
        (0, ".xxxxx.....", false),
        (0, "...xxxxxxx.", false),
        (0, "..x........", false),
        (0, "....x.x....", false),
    ] {
        assert_eq!(
            failover("replicas=1").check_ledger(&ledger(group, marks)).is_ok(),
            is_explained,
            "{group} {marks}"
        );
    }
}

#[test]
fn a_failover_only_explains_differences_that_depend_on_these_writes() {
    for (slot, second, violations) in [(0, 4, 0), (1, 4, 1), (0, 1, 1), (0, 9, 1)] {
        let differences = vec![Difference { slot, span: moment(second), text: String::new() }];
        let findings = Findings { differences, ..Findings::default() };
        assert_eq!(
            failover("replicas=1").violations(&findings).len(),
            violations,
            "{slot} {second}"
        );
    }
}

#[test]
fn durable_writes_are_only_lost_with_all_members() {
    let harms = [(PRIMARY, Harm::LostData), (REPLICA, Harm::LostData)];
    let may_lose = |facts: Facts| facts.check_ledger(&ledger(0, "....x..")).is_ok();
    assert!(!may_lose(failover("durability=on")));
    assert!(may_lose(facts("durability=on replicas=1 primary:wipe replica:wipe", &harms)));
    assert!(!may_lose(facts("durability=on replicas=2 primary:wipe replica:wipe", &harms)));
}

#[test]
fn a_fault_only_explains_errors_where_and_while_it_has_an_effect() {
    for (script, victim, error, is_explained) in [
        ("replicas=1", PRIMARY, error(0, 0, 6), true),
        ("replicas=1", PRIMARY, error(0, 1, 6), false),
        ("replicas=1", PRIMARY, error(0, 0, 4), false),
        ("replicas=1", PRIMARY, error(0, 0, 13), false),
        ("replicas=1", REPLICA, error(0, 0, 6), false),
        ("durability=on", REPLICA, error(0, 0, 6), true),
        ("proxies=2", Victim::Proxy(1), error(1, 0, 6), true),
        ("proxies=2", Victim::Proxy(1), error(0, 0, 6), false),
        ("store=etcd", Victim::Dashboard(0), error(0, 0, 6), false),
        ("store=etcd move", Victim::Dashboard(0), error(0, 0, 6), true),
        ("store=etcd move", Victim::Dashboard(0), error(0, 2, 6), false),
    ] {
        let facts = facts(script, &[(victim, Harm::Killed)]);
        assert_eq!(facts.explains_error(&error), is_explained, "{script} {victim:?} {error:?}");
    }
}

#[test]
fn a_pop_only_takes_one_job_and_only_if_it_cannot_be_delivered() {
    for (harm, jobs, is_explained) in
        [(Harm::Killed, "x", true), (Harm::Killed, "xx", false), (Harm::Stopped, "x", false)]
    {
        let facts = facts("durability=on", &[(REPLICA, Harm::Killed), (Victim::Proxy(0), harm)]);
        let lost = LostJobs { pushes: ledger(0, jobs), failed_pops: vec![error(0, 0, 6)] };
        assert_eq!(facts.check_jobs(&lost).is_ok(), is_explained, "{harm:?} {jobs}");
    }
}

#[test]
fn a_stopped_proxy_only_loses_a_job_to_a_suspended_primary_and_has_to_report_it() {
    for (harm, unanswered_proxy, is_explained) in [
        (Harm::Frozen, Some(0), true),
        (Harm::Frozen, Some(1), false),
        (Harm::Frozen, None, false),
        (Harm::Refusing, Some(0), false),
    ] {
        let harms = [(PRIMARY, harm), (Victim::Proxy(0), Harm::Stopped)];
        let facts = Facts { unanswered_proxy, ..facts("durability=off", &harms) };
        let lost = LostJobs { pushes: ledger(0, "x"), failed_pops: vec![error(0, 0, 6)] };
        assert_eq!(facts.check_jobs(&lost).is_ok(), is_explained, "{harm:?} {unanswered_proxy:?}");
    }
}

#[test]
fn only_a_promoted_replica_that_evicts_loses_writes_after_the_recovery() {
    for (script, failed_group, may_lose) in [
        ("replicas=1 memory=evicting-replicas primary:wipe", 0, true),
        ("replicas=1 memory=evicting-replicas primary:wipe", 1, false),
        ("replicas=1 memory=cache primary:wipe", 0, false),
    ] {
        let failovers = vec![(failed_group, time(8))];
        let facts = Facts { failovers, ..facts(script, &[(PRIMARY, Harm::LostData)]) };
        assert_eq!(facts.may_lose(0, moment(20)), may_lose, "{script} {failed_group}");
    }
}

#[test]
fn a_short_suspension_explains_no_failover() {
    let long = facts("replicas=1", &[(PRIMARY, Harm::Frozen)]);
    assert!(long.explains_failover(0));
    assert!(!long.explains_failover(1));
    assert!(
        !Facts { faults: Some(Span { start: time(5), end: time(8) }), ..long }.explains_failover(0)
    );
}

#[test]
fn a_backup_has_all_writes_up_to_a_moment_after_its_start() {
    for (marks, saved, is_right) in [
        (".....", "sss--", true),
        (".....", "ss-s-", false),
        (".....", "s----", false),
        ("..x..", "ss-s-", true),
    ] {
        let is_saved = Vec::from_iter(saved.chars().map(|mark| mark == 's'));
        assert_eq!(
            check_moment(&ledger(0, marks), &is_saved, time(2)).is_ok(),
            is_right,
            "{marks} {saved}"
        );
    }
}

#[test]
fn new_rules_only_refuse_requests_that_have_waited_for_many_keys() {
    for (script, seconds, violations) in [
        ("placement keys=many", 15, 0),
        ("placement keys=many", 14, 1),
        ("placement keys=few", 15, 1),
    ] {
        let span = Span { start: time(20), end: time(20 + seconds) };
        let errors = vec![ClientError {
            span,
            text: "TRYAGAIN slot is being changed".to_owned(),
            ..error(0, 0, 0)
        }];
        let findings = Findings { errors, ..Findings::default() };
        assert_eq!(
            facts(script, &[]).violations(&findings).len(),
            violations,
            "{script} {seconds}"
        );
    }
}
