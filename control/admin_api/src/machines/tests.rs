//! The cost of losing the machine `a` of a site with `a`, `b` and `c`, where `a` has the primary of the only group.

use super::*;
use crate::SlotSet;
use crate::product::{ProxyReport, ServerReport};

fn site() -> (ProductReport, SafetyFacts) {
    let addrs = |port: u16| ["a", "b", "c"].map(|host| format!("{host}:{port}"));
    let server = |addr| ServerReport { addr, lag: Some(0), ..ServerReport::default() };
    let proxy = |admin_addr| ProxyReport { admin_addr, ..ProxyReport::default() };
    let group = GroupReport {
        id: 1,
        slots: SlotSet::of(routing::SlotId::all().collect()),
        servers: addrs(6379).map(server).into(),
        ..GroupReport::default()
    };
    let report = ProductReport {
        leader: "a:18080".to_owned(),
        dashboards: addrs(18080).into(),
        proxies: addrs(11080).map(proxy).into(),
        groups: vec![group],
        durability: DurabilityMode::Strict,
        in_sync: addrs(6379).into(),
        ..ProductReport::default()
    };
    let members = addrs(2379).map(|addr| MemberReport { addr, answers: Some(true) });
    (report, SafetyFacts { members: members.into(), has_leases: true, ..SafetyFacts::default() })
}

#[track_caller]
fn check(change: impl Fn(&mut ProductReport, &mut SafetyFacts), severity: Severity, text: &str) {
    let (mut report, mut facts) = site();
    change(&mut report, &mut facts);
    let loss = reports(&report, &facts).remove(0).loss;
    assert!(loss.severity == severity && loss.text.contains(text), "{loss:?}");
}

#[test]
fn a_complete_site_survives_each_machine() {
    let (report, facts) = site();
    let machines = reports(&report, &facts);
    assert_eq!(machines.len(), 3);
    assert!(machines.iter().all(|machine| machine.loss.severity == Severity::Harmless));
    check(
        |report, _| report.durability = DurabilityMode::default(),
        Severity::Writes,
        "last writes",
    );
}

#[test]
fn replicas_only_count_while_they_are_in_sync() {
    check(|report, _| report.in_sync.truncate(2), Severity::Outage, "would refuse writes");
    check(|report, _| report.in_sync.truncate(1), Severity::Keys, "the keys of group 1");
}

#[test]
fn whatever_prevents_the_failover_is_an_outage() {
    check(|report, _| report.proxies.truncate(1), Severity::Outage, "no proxy");
    check(|report, _| report.dashboards.clear(), Severity::Outage, "too few dashboards");
    check(|_, facts| facts.members[1].answers = None, Severity::Outage, "too few members");
    check(|_, facts| facts.has_leases = false, Severity::Outage, "needs every proxy");
    check(
        |_, facts| facts.obstacles = [(1, "it is off".to_owned())].into(),
        Severity::Outage,
        "it is off",
    );
}

#[test]
fn a_machine_without_a_primary_can_still_take_the_majorities() {
    let without_majorities = |report: &mut ProductReport, facts: &mut SafetyFacts| {
        report.groups[0].servers.reverse();
        report.dashboards.truncate(2);
        facts.members[2].answers = Some(false);
    };
    check(without_majorities, Severity::Outage, "without the coordinator");
}

#[test]
fn maintenance_is_refused_before_it_takes_a_server_out_of_use() {
    let obstacle = |change: fn(&mut ProductReport)| {
        let (mut report, facts) = site();
        change(&mut report);
        reports(&report, &facts).remove(0).maintenance_obstacle
    };
    assert_eq!(obstacle(|_| {}), None);
    assert!(obstacle(|report| report.proxies.truncate(1)).unwrap().contains("no proxy"));
    assert!(obstacle(|report| report.in_sync.truncate(1)).unwrap().contains("no other machine"));
    let of_other = obstacle(|report| report.groups[0].servers[1].is_in_maintenance = true);
    assert!(of_other.unwrap().starts_with("b:6379 is in maintenance"));
}
