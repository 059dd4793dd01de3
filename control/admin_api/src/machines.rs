//! What the loss of a machine would cost, for `keyway admin drill` and the page. Pure.
//!
//! A machine is the host in the addresses of its processes, in the form of [`machine_of`].

use std::collections::BTreeSet;

use routing::durability::DurabilityMode;
use routing::machine_of;

use crate::problems::ProblemKind;
use crate::product::{GroupReport, ProductReport};
use crate::safety::{Cost, MachineReport, MemberReport, SafetyFacts, Severity};

/// Longer lists of groups are replaced by their number.
const NAMED_GROUPS_MAX: usize = 5;

/// One machine of a product.
pub struct Machine<'r> {
    report: &'r ProductReport,
    name: String,
}

/// The dashboards and proxies that would remain without a machine.
pub struct Observers {
    /// The remaining dashboards.
    pub dashboards: usize,
    /// All dashboards.
    pub dashboards_before: usize,
    /// The remaining proxies that answer.
    pub proxies: usize,
    /// All proxies.
    pub proxies_before: usize,
}

impl Observers {
    /// Whether the remaining observers would be enough to find and replace a dead primary.
    #[must_use]
    pub fn can_fail_over(&self) -> bool {
        let remaining = self.dashboards + self.proxies;
        self.dashboards > 0 && remaining * 2 > self.dashboards_before + self.proxies_before
    }
}

/// The reports of all machines.
#[must_use]
pub fn reports(report: &ProductReport, facts: &SafetyFacts) -> Vec<MachineReport> {
    let servers = report.groups.iter().flat_map(|group| &group.servers).map(|server| &server.addr);
    let proxies = report.proxies.iter().map(|proxy| &proxy.admin_addr);
    let members = facts.members.iter().map(|member| &member.addr);
    let addrs = servers.chain(proxies).chain(members).chain(dashboards(report));
    let names: BTreeSet<String> = addrs.map(|addr| machine_of(addr)).collect();
    let report_of = |name| {
        let machine = Machine { report, name };
        MachineReport {
            loss: machine.loss(facts),
            servers: machine.servers().into_iter().map(str::to_owned).collect(),
            maintenance_obstacle: machine.maintenance_obstacle(),
            name: machine.name,
        }
    };
    names.into_iter().map(report_of).collect()
}

fn dashboards(report: &ProductReport) -> BTreeSet<&String> {
    report.dashboards.iter().chain([&report.leader]).collect()
}

impl<'r> Machine<'r> {
    /// The machine with this name or IP address.
    #[must_use]
    pub fn new(report: &'r ProductReport, host: &str) -> Self {
        // `machine_of` expects an address, so the host gets an arbitrary port.
        Self { report, name: machine_of(&format!("{host}:1")) }
    }

    /// Whether the process with this address runs on this machine.
    #[must_use]
    pub fn has(&self, addr: &str) -> bool {
        machine_of(addr) == self.name
    }

    /// Whether this machine has the primary of a group.
    #[must_use]
    pub fn has_primary_of(&self, group: &GroupReport) -> bool {
        group.servers.first().is_some_and(|primary| self.has(&primary.addr))
    }

    /// Whether this machine has any server of a group.
    #[must_use]
    pub fn has_server_of(&self, group: &GroupReport) -> bool {
        group.servers.iter().any(|server| self.has(&server.addr))
    }

    /// The servers of this machine, the primaries first.
    #[must_use]
    pub fn servers(&self) -> Vec<&'r str> {
        let all = self.report.groups.iter().flat_map(|group| group.servers.iter().enumerate());
        let mut own: Vec<_> = all.filter(|(_, server)| self.has(&server.addr)).collect();
        own.sort_by_key(|(place, _)| *place);
        own.into_iter().map(|(_, server)| server.addr.as_str()).collect()
    }

    /// The text of the problem about a silent member of the coordinator on another machine. If this
    /// machine has a member, too, stopping it could leave the coordinator without a majority.
    #[must_use]
    pub fn silent_member_elsewhere(&self) -> Option<&'r str> {
        let problems = self.report.details.iter();
        let silent = problems.filter(|problem| problem.kind == ProblemKind::SilentMember);
        let mut texts = silent.map(|problem| problem.text.as_str());
        texts.find(|text| !text.split(' ').any(|word| self.has(word)))
    }

    /// The servers on other machines that are known to have the keys of a group.
    #[must_use]
    pub fn other_copies<'g>(&self, group: &'g GroupReport) -> Vec<&'g str> {
        let mut copies = Vec::new();
        for (place, server) in group.servers.iter().enumerate() {
            let has_keys = if place == 0 {
                server.error.is_none()
            } else {
                self.report.is_synchronized(server)
            };
            if has_keys && !self.has(&server.addr) {
                copies.push(server.addr.as_str());
            }
        }
        copies
    }

    /// The dashboards and proxies that would remain without this machine.
    #[must_use]
    pub fn other_observers(&self) -> Observers {
        let dashboards = dashboards(self.report);
        let proxies = &self.report.proxies;
        let answering = proxies.iter().filter(|proxy| proxy.error.is_none());
        Observers {
            dashboards: dashboards.iter().filter(|addr| !self.has(addr)).count(),
            dashboards_before: dashboards.len(),
            proxies: answering.filter(|proxy| !self.has(&proxy.admin_addr)).count(),
            proxies_before: proxies.len(),
        }
    }

    /// Whether this machine has the last proxy that answers.
    #[must_use]
    pub fn has_last_proxy(&self) -> bool {
        self.has_proxy() && self.other_observers().proxies == 0
    }

    fn has_proxy(&self) -> bool {
        self.report.proxies.iter().any(|proxy| self.has(&proxy.admin_addr))
    }

    /// The groups that have slots and a server on this machine, and that meet a condition.
    fn groups(&self, is_wanted: impl Fn(&GroupReport) -> bool) -> Vec<&'r GroupReport> {
        let serving = self.report.groups.iter().filter(|group| !group.slots.is_empty());
        serving.filter(|group| self.has_server_of(group) && is_wanted(group)).collect()
    }

    /// Why this machine must not be stopped now. This is known before any of its servers is taken out of use.
    fn maintenance_obstacle(&self) -> Option<String> {
        let groups = self.report.groups.iter().filter(|group| self.has_server_of(group));
        let mut servers = groups.flat_map(|group| &group.servers);
        if let Some(other) =
            servers.find(|server| server.is_in_maintenance && !self.has(&server.addr))
        {
            return Some(format!("{} is in maintenance: restart it first", other.addr));
        }
        let silent_member = self.silent_member_elsewhere().map(str::to_owned);
        silent_member.or_else(|| self.cost_of_absence().map(|cost| cost.text))
    }

    /// What the absence of this machine would cost even if its primaries were replaced before.
    fn cost_of_absence(&self) -> Option<Cost> {
        let without_copy = self.groups(|group| self.other_copies(group).is_empty());
        if !without_copy.is_empty() {
            let groups = named(&without_copy);
            return Some(
                Severity::Keys.because(format!("no other machine has the keys of {groups}")),
            );
        }
        if self.has_last_proxy() {
            return Some(Severity::Outage.because("no proxy would remain for the clients"));
        }
        let with_one_copy = self.groups(|group| self.other_copies(group).len() == 1);
        if self.report.durability == DurabilityMode::Strict && !with_one_copy.is_empty() {
            let groups = named(&with_one_copy);
            return Some(
                Severity::Outage
                    .because(format!("{groups} would refuse writes, for lack of a replica")),
            );
        }
        None
    }

    /// The worst consequence of the loss of this machine.
    fn loss(&self, facts: &SafetyFacts) -> Cost {
        if let Some(cost) = self.cost_of_absence() {
            return cost;
        }
        let observers = self.other_observers();
        let without_primary = self.groups(|group| self.has_primary_of(group));
        if !without_primary.is_empty() {
            return self.loss_of_primaries(&without_primary, facts);
        }
        // Proxies with a lease need the coordinator, or most dashboards.
        if facts.has_leases
            && !self.coordinator_survives(facts)
            && observers.dashboards * 2 <= observers.dashboards_before
        {
            return Severity::Outage
                .because("the proxies would stop serving without the coordinator");
        }
        if observers.dashboards == 0 || !self.coordinator_survives(facts) {
            return Severity::Unknown
                .because("no dashboard could change the product, or replace another server");
        }
        Severity::Harmless.because(if self.has_proxy() {
            "only the clients of its proxy would reconnect"
        } else {
            "it has no primary and no proxy"
        })
    }

    fn loss_of_primaries(&self, groups: &[&GroupReport], facts: &SafetyFacts) -> Cost {
        let names = named(groups);
        if !self.report.sentinels.is_empty() {
            return Severity::Unknown
                .because(format!("the Sentinels would have to recover {names}"));
        }
        let obstacle = groups.iter().find_map(|group| facts.obstacles.get(&group.id));
        let obstacle = if let Some(obstacle) = obstacle {
            obstacle
        } else if !self.other_observers().can_fail_over() {
            "too few dashboards and proxies would remain"
        } else if !self.coordinator_survives(facts) {
            "too few members of the coordinator would remain"
        } else if !facts.has_leases && self.has_proxy() {
            "without a coordinator, a failover needs every proxy"
        } else if self.report.durability.is_off() {
            return Severity::Writes
                .because(format!("{names} would fail over, and may lose the last writes"));
        } else {
            return Severity::Harmless
                .because(format!("{names} would fail over, and lose no acknowledged write"));
        };
        Severity::Outage.because(format!("{names} would fail until you act: {obstacle}"))
    }

    /// Whether most members of the coordinator answer and run elsewhere. True without a coordinator.
    fn coordinator_survives(&self, facts: &SafetyFacts) -> bool {
        let remains =
            |member: &&MemberReport| member.answers == Some(true) && !self.has(&member.addr);
        facts.members.is_empty()
            || facts.members.iter().filter(remains).count() * 2 > facts.members.len()
    }
}

/// Names the groups in a text, such as `groups 1, 4`.
fn named(groups: &[&GroupReport]) -> String {
    let ids: Vec<_> = groups.iter().map(|group| group.id.to_string()).collect();
    match ids.len() {
        1 => format!("group {}", ids.concat()),
        count if count <= NAMED_GROUPS_MAX => format!("groups {}", ids.join(", ")),
        count => format!("{count} groups"),
    }
}

#[cfg(test)]
mod tests;
