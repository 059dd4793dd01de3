//! Groups the problems of a product by their common cause, for `status` and the page. Pure.
//!
//! So far, the only known cause is a machine on which nothing answers.

use std::collections::BTreeMap;

use routing::durability::DurabilityMode;
use routing::machine_of;
use serde::{Deserialize, Serialize};

use crate::machines::Machine;
use crate::problems::ProblemKind;
use crate::product::{GroupReport, ProblemReport, ProductReport};

/// A machine only counts as down if it has at least this many processes, and none answers. A single
/// process that does not answer may simply have crashed.
const PROCESSES_MIN: usize = 2;

/// The kinds that say that one process does not answer.
const SILENT_PROCESSES: [ProblemKind; 7] = [
    ProblemKind::DeadPrimary,
    ProblemKind::SilentPrimary,
    ProblemKind::UnreachablePrimary,
    ProblemKind::SilentReplica,
    ProblemKind::SilentProxy,
    ProblemKind::SilentMember,
    ProblemKind::MissingDashboard,
];

/// The cause of several problems.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentReport {
    /// The machine that is down.
    pub machine: String,
    /// What has happened.
    pub title: String,
    /// What clients notice.
    pub effect: String,
    /// Whether the incident heals by itself, and what to do.
    pub advice: String,
    /// Whether some slots are not served.
    pub is_outage: bool,
    /// Its consequences, as indexes into the `details` of the product.
    pub problems: Vec<usize>,
}

impl ProblemReport {
    /// The machine of the first address in the problem's text. If the problem is about one process, this is
    /// the machine of that process.
    #[must_use]
    pub fn first_machine(&self) -> Option<String> {
        let has_port = |word: &&str| {
            word.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        self.text.split([' ', ',']).find(has_port).map(machine_of)
    }
}

/// The incidents that the servers, proxies and `details` of a report show.
#[must_use]
pub fn find(report: &ProductReport) -> Vec<IncidentReport> {
    // For each machine, whether each of its processes answers.
    let mut answers: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    for server in report.groups.iter().flat_map(|group| &group.servers) {
        answers.entry(machine_of(&server.addr)).or_default().push(server.error.is_none());
    }
    for proxy in &report.proxies {
        answers.entry(machine_of(&proxy.admin_addr)).or_default().push(proxy.error.is_none());
    }
    // A machine whose dashboard runs is up, whatever its other processes do.
    for dashboard in report.dashboards.iter().chain([&report.leader]) {
        answers.entry(machine_of(dashboard)).or_default().push(true);
    }
    answers.retain(|_, all| all.len() >= PROCESSES_MIN && !all.contains(&true));
    let incidents = answers.into_keys().map(|machine| of_machine(report, machine));
    incidents.filter(|incident| !incident.problems.is_empty()).collect()
}

fn of_machine(report: &ProductReport, machine: String) -> IncidentReport {
    let is_on = |addr: &str| machine_of(addr) == machine;
    let has_server = |group: &&GroupReport| group.servers.iter().any(|server| is_on(&server.addr));
    let groups: Vec<&GroupReport> = report.groups.iter().filter(has_server).collect();
    let is_consequence = |problem: &ProblemReport| {
        if problem.kind == ProblemKind::NotInSync {
            return groups.iter().any(|group| problem.group == Some(group.id));
        }
        SILENT_PROCESSES.iter().any(|kind| problem.kind == *kind)
            && problem.first_machine().as_ref() == Some(&machine)
    };
    let places = report.details.iter().enumerate().filter(|(_, problem)| is_consequence(problem));

    let has_lost_primary =
        |group: &&&GroupReport| group.servers.first().is_some_and(|primary| is_on(&primary.addr));
    let lost_slots: usize =
        groups.iter().filter(has_lost_primary).map(|group| group.slots.len()).sum();
    let lacks_replica = |group: &&GroupReport| {
        !group.slots.is_empty()
            && !group.servers.iter().any(|server| report.in_sync.contains(&server.addr))
    };
    let refuses_writes =
        report.durability == DurabilityMode::Strict && groups.iter().any(lacks_replica);
    let mut effect = if lost_slots > 0 {
        format!("requests for {lost_slots} slots wait or fail")
    } else if refuses_writes {
        "groups without another replica refuse writes".to_owned()
    } else {
        "all its keys are served, by primaries on other machines".to_owned()
    };
    if report.proxies.iter().any(|proxy| is_on(&proxy.admin_addr)) {
        effect += "; the clients of its proxy have to connect to another one";
    }
    IncidentReport {
        title: format!("{machine} is down"),
        effect,
        advice: advice(report, lost_slots > 0, &Machine::new(report, &machine)).to_owned(),
        is_outage: lost_slots > 0 || refuses_writes,
        problems: places.map(|(place, _)| place).collect(),
        machine,
    }
}

fn advice(report: &ProductReport, has_lost_slots: bool, machine: &Machine<'_>) -> &'static str {
    let mut silent = report.silent_primaries.iter().filter(|primary| machine.has(&primary.addr));
    let is_hindered = silent.any(|primary| primary.obstacle.is_some());
    let has_failover = report.failover == "on" || !report.sentinels.is_empty();
    if !has_lost_slots && report.failover == "on" {
        "start it, and wait: its servers rejoin by themselves. Only remove them if it is lost for \
         good"
    } else if !has_lost_slots {
        "start it, and check that its servers follow their primaries again"
    } else if report.failover == "on"
        && report.sentinels.is_empty()
        && !machine.other_observers().can_fail_over()
    {
        "this does not heal by itself, because too few dashboards and proxies run to confirm a \
         failover: start the missing ones, or this machine"
    } else if has_failover && !is_hindered {
        "wait: replicas take over as soon as enough observers miss its primaries"
    } else {
        "this does not heal by itself: start it, or see below how a replica can take over"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SlotSet;
    use crate::product::{ProxyReport, ServerReport};

    /// Two groups with a server each on `a` and `b`, of which the latter do not answer.
    fn report() -> ProductReport {
        let server = |addr: &str| ServerReport {
            addr: addr.to_owned(),
            error: addr.starts_with('b').then(|| "timed out".to_owned()),
            ..ServerReport::default()
        };
        let group = |id, servers: [&str; 2]| GroupReport {
            id,
            slots: SlotSet::of(routing::SlotId::all().take(512).collect()),
            servers: servers.map(server).into(),
            ..GroupReport::default()
        };
        let problem = |kind: ProblemKind, text: &str| ProblemReport {
            kind: kind.name().to_owned(),
            text: text.to_owned(),
            group: Some(1),
            ..ProblemReport::default()
        };
        ProductReport {
            groups: vec![group(1, ["a:1", "b:2"]), group(2, ["a:2", "b:1"])],
            details: vec![
                problem(ProblemKind::SilentReplica, "group 1: the replica b:2 does not answer"),
                problem(ProblemKind::SilentProxy, "the proxy c:1 does not answer b:1"),
                problem(ProblemKind::NotInSync, "group 1 has no in-sync replica"),
            ],
            ..ProductReport::default()
        }
    }

    #[test]
    fn a_silent_machine_explains_its_problems_and_no_others() {
        let mut report = ProductReport { failover: "on".to_owned(), ..report() };
        let [incident] = &find(&report)[..] else { panic!("one incident") };
        assert_eq!((&*incident.title, &incident.problems[..]), ("b is down", &[0, 2][..]));
        assert!(!incident.is_outage && incident.advice.starts_with("start it, and wait"));

        report.groups[1].servers.reverse();
        assert!(find(&report)[0].advice.starts_with("wait"));
        let error = Some("refused".to_owned());
        report.proxies.push(ProxyReport {
            admin_addr: "c:1".to_owned(),
            error,
            ..ProxyReport::default()
        });
        assert!(find(&report)[0].advice.contains("too few dashboards and proxies"));
        report.failover = "off".to_owned();
        let incident = find(&report).remove(0);
        assert!(incident.is_outage && incident.effect.contains("512 slots"));
        assert!(incident.advice.contains("does not heal"));
    }

    #[test]
    fn a_machine_on_which_something_answers_is_not_down() {
        let with_dashboard = ProductReport { leader: "b:18080".to_owned(), ..report() };
        assert_eq!(find(&with_dashboard), []);
        let mut with_server = report();
        with_server.groups[1].servers[1].error = None;
        assert_eq!(find(&with_server), []);
    }
}
