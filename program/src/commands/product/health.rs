//! `keyway admin health`: whether no process of the product is down or behind, so that the upkeep of a machine may begin.
//!
//! Problems that a stopped machine does not make worse do not count, such as a full server or a missing backup: the upkeep of a
//! machine may be their remedy.
//!
//! Bounds: the time of `--wait`, and the limits of one request.

use std::num::NonZeroU64;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use admin_api::product::{GroupReport, ProblemReport, ProductReport, ProxyReport, ServerReport};
use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

use super::machines::is_on;
use super::{Client, first_rewrites};
use crate::cli::HealthArgs;
use crate::commands::slots::{show, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Problems that count even if they name a machine of `--except`.
const PRODUCT_PROBLEMS: [ProblemKind; 5] = [
    ProblemKind::RestartedPrimary,
    ProblemKind::LostPrimary,
    ProblemKind::OnlyCopy,
    ProblemKind::Store,
    ProblemKind::OutdatedDashboard,
];

/// Problems of one process, whose address is the first one in their text.
const PROCESS_PROBLEMS: [ProblemKind; 5] = [
    ProblemKind::IncompleteReplica,
    ProblemKind::RefusingReplica,
    ProblemKind::CutOffProxy,
    ProblemKind::SilentMember,
    ProblemKind::MissingDashboard,
];

pub(super) async fn run(dashboard: &Client<'_>, args: &HealthArgs) -> Result<String> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.into());
    let mut last_line = String::new();
    loop {
        let report = complete_report(dashboard).await;
        let obstacles = match &report {
            Ok(report) => Check { report, args }.obstacles(),
            Err(error) => vec![format!("the state is unknown: {error:#}")],
        };
        let Some(first) = obstacles.first() else {
            for group in report.iter().flat_map(groups_without_replica) {
                warn(&format!("group {group} has no replica: it is down while its server is"));
            }
            return Ok("the product is healthy".to_owned());
        };
        if Instant::now() >= deadline {
            bail!("the product is not healthy: {}", obstacles.join("; "));
        }
        if *first != last_line {
            show(&format!("waiting, because {first}\n"));
            last_line.clone_from(first);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn complete_report(dashboard: &Client<'_>) -> Result<ProductReport> {
    let mut report = dashboard.product().await?;
    first_rewrites::complete(&mut report, dashboard).await?;
    Ok(report)
}

/// The groups that have slots, but only one server. They are no obstacle, because waiting does not
/// give them a replica, and their machines need upkeep, too.
fn groups_without_replica(report: &ProductReport) -> Vec<u16> {
    let is_alone = |group: &&GroupReport| group.servers.len() == 1 && !group.slots.is_empty();
    report.groups.iter().filter(is_alone).map(|group| group.id).collect()
}

/// Whether the disk of a server certainly has no file from before its last full synchronization.
fn has_current_file(server: &ServerReport) -> bool {
    server.is_in_first_rewrite == Some(false)
}

struct Check<'c> {
    report: &'c ProductReport,
    args: &'c HealthArgs,
}

impl Check<'_> {
    fn obstacles(&self) -> Vec<String> {
        let report = self.report;
        if report.outdated_for.is_some() {
            return vec!["the dashboard has no contact with its coordinator".to_owned()];
        }
        let mut obstacles: Vec<String> =
            report.groups.iter().flat_map(|group| self.obstacles_of_group(group)).collect();
        obstacles.extend(report.proxies.iter().filter_map(|proxy| self.obstacle_of_proxy(proxy)));
        for host in &self.args.with {
            if !report.proxies.iter().any(|proxy| is_on(&proxy.admin_addr, host.as_str())) {
                obstacles.push(format!("{host} has no proxy"));
            }
        }
        for problem in &report.details {
            let is_among = |kinds: &[ProblemKind]| kinds.iter().any(|kind| problem.kind == *kind);
            if is_among(&PRODUCT_PROBLEMS)
                || (is_among(&PROCESS_PROBLEMS) && !self.is_about_excepted(problem))
            {
                obstacles.push(problem.text.clone());
            }
        }
        if !report.moving_slots().is_empty() {
            obstacles.push("slots are moving".to_owned());
        }
        if let Some(groups) = self.args.room_in {
            obstacles.extend(self.lack_of_room(groups));
        }
        obstacles
    }

    fn obstacles_of_group(&self, group: &GroupReport) -> Vec<String> {
        let Some((primary, replicas)) = group.servers.split_first() else { return Vec::new() };
        // A server that a new leader has not asked yet has no error, and no role either.
        let has_answered = primary.error.is_none() && !primary.role.is_empty();
        if !has_answered || primary.has_wrong_role || group.is_promoting {
            return vec![format!("the primary {} does not serve", primary.addr)];
        }
        let mut obstacles = Vec::new();
        // After a failover, the crash of such a primary would leave only the replicas with the keys.
        if !has_current_file(primary) && !self.is_excepted(&primary.addr) {
            let addr = &primary.addr;
            obstacles.push(format!("the primary {addr} does not have its keys on its disk yet"));
        }
        for replica in replicas.iter().filter(|replica| !self.is_excepted(&replica.addr)) {
            let addr = &replica.addr;
            if replica.error.is_some() {
                obstacles.push(format!("the replica {addr} does not answer"));
            } else if replica.is_in_maintenance {
                obstacles.push(format!("the replica {addr} has not restarted since `maintenance`"));
            } else if !self.report.is_synchronized(replica) {
                obstacles.push(format!("the replica {addr} does not have all keys yet"));
            } else if !has_current_file(replica) {
                obstacles
                    .push(format!("the replica {addr} does not have its keys on its disk yet"));
            }
        }
        obstacles
    }

    /// Names a remaining server that is too small for its share of the keys, if so many groups remain.
    fn lack_of_room(&self, remaining_groups: NonZeroU64) -> Option<String> {
        let groups =
            Vec::from_iter(self.report.groups.iter().filter(|group| !group.slots.is_empty()));
        let primaries = groups.iter().filter_map(|group| group.servers.first());
        let total: u64 = primaries.map(|primary| primary.memory).sum();
        let share = total / remaining_groups;
        let is_too_small = |server: &&ServerReport| {
            server.memory_max != 0 && server.memory_max < share && !self.is_excepted(&server.addr)
        };
        let server = groups.iter().flat_map(|group| &group.servers).find(is_too_small)?;
        Some(format!(
            "each of {remaining_groups} groups would need {} MB, but {} only has {} MB: first give \
             the servers more memory",
            share >> 20,
            server.addr,
            server.memory_max >> 20
        ))
    }

    fn obstacle_of_proxy(&self, proxy: &ProxyReport) -> Option<String> {
        let serves = proxy.error.is_none() && proxy.is_online && proxy.missing_lease.is_none();
        (!serves && !self.is_excepted(&proxy.admin_addr))
            .then(|| format!("the proxy {} does not serve", proxy.admin_addr))
    }

    fn is_excepted(&self, addr: &str) -> bool {
        self.args.except.iter().any(|host| is_on(addr, host.as_str()))
    }

    fn is_about_excepted(&self, problem: &ProblemReport) -> bool {
        // `is_excepted` takes an address, but ignores its port, so any port will do.
        problem.first_machine().is_some_and(|machine| self.is_excepted(&format!("{machine}:1")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two machines, `a` and `::2`, with one group.
    fn healthy() -> ProductReport {
        let server = |addr: &str| ServerReport {
            addr: addr.to_owned(),
            role: "master".to_owned(),
            lag: Some(0),
            is_in_first_rewrite: Some(false),
            ..ServerReport::default()
        };
        let proxy = |addr: &str| ProxyReport {
            admin_addr: addr.to_owned(),
            is_online: true,
            ..ProxyReport::default()
        };
        let servers = vec![server("rediss://a:6381"), server("rediss://[::2]:6382")];
        ProductReport {
            groups: vec![GroupReport { servers, ..GroupReport::default() }],
            proxies: vec![proxy("a:11080"), proxy("[::2]:11080")],
            ..ProductReport::default()
        }
    }

    fn obstacles(report: &ProductReport, except: &[&str]) -> usize {
        let except = except.iter().map(|host| host.parse().unwrap()).collect();
        let args = HealthArgs { except, with: vec!["a".parse().unwrap()], room_in: None, wait: 0 };
        Check { report, args: &args }.obstacles().len()
    }

    fn add_problem(report: &mut ProductReport, kind: ProblemKind, text: &str) {
        let kind = kind.name().to_owned();
        report.details.push(ProblemReport { kind, text: text.to_owned(), ..Default::default() });
    }

    #[test]
    fn only_the_failures_of_the_excepted_machine_are_ignored() {
        let mut report = healthy();
        add_problem(&mut report, ProblemKind::NoBackup, "there is no backup");
        assert_eq!(obstacles(&report, &[]), 0);
        report.groups[0].servers[1].lag = None;
        report.proxies[1].error = Some("timed out".to_owned());
        add_problem(&mut report, ProblemKind::SilentMember, "[::2]:2379 does not answer (a:1 )");
        assert_eq!(obstacles(&report, &["a"]), 3);
        assert_eq!(obstacles(&report, &["::2"]), 0);
        add_problem(&mut report, ProblemKind::OnlyCopy, "rediss://[::2]:6382 has the only copy");
        assert_eq!(obstacles(&report, &["::2"]), 1);
    }

    #[test]
    fn a_replica_must_have_its_keys_on_its_disk() {
        let mut report = healthy();
        for is_in_first_rewrite in [Some(true), None] {
            report.groups[0].servers[1].is_in_first_rewrite = is_in_first_rewrite;
            assert_eq!((obstacles(&report, &["a"]), obstacles(&report, &["::2"])), (1, 0));
        }
    }

    #[test]
    fn a_replica_may_not_stop_before_its_primary_has_its_keys_on_its_disk() {
        let mut report = healthy();
        report.groups[0].servers[0].is_in_first_rewrite = Some(true);
        assert_eq!((obstacles(&report, &["::2"]), obstacles(&report, &["a"])), (1, 0));
    }

    #[test]
    fn a_group_with_slots_and_one_server_is_named() {
        let mut report = healthy();
        report.groups[0].slots = admin_api::SlotSet::of(vec![routing::slot_of(b"key")]);
        assert_eq!(groups_without_replica(&report), [0_u16; 0]);
        report.groups[0].servers.pop();
        assert_eq!(groups_without_replica(&report), [0]);
        assert_eq!(obstacles(&report, &[]), 0);
    }

    #[test]
    fn the_remaining_groups_must_have_room_for_all_keys() {
        let mut report = healthy();
        report.groups[0].slots = admin_api::SlotSet::of(vec![routing::slot_of(b"key")]);
        report.groups[0].servers[0].memory = 60 << 20;
        report.groups = vec![report.groups[0].clone(); 4];
        let mut obstacles_with = |groups: u64, megabytes: u64| {
            let room_in = NonZeroU64::new(groups);
            let args = HealthArgs { except: Vec::new(), with: Vec::new(), room_in, wait: 0 };
            report.groups[2].servers[1].memory_max = megabytes << 20;
            Check { report: &report, args: &args }.obstacles().concat()
        };
        assert_eq!(obstacles_with(3, 0) + &obstacles_with(3, 80), "");
        assert!(obstacles_with(3, 79).starts_with("each of 3 groups would need 80 MB"));
        assert_eq!(obstacles_with(4, 60), "", "the group that leaves has no slots yet");
    }

    #[test]
    fn a_primary_that_was_not_asked_yet_is_not_healthy() {
        let mut report = healthy();
        report.groups[0].servers[0].role.clear();
        assert_eq!(obstacles(&report, &[]), 1);
    }

    #[test]
    fn a_primary_must_serve_and_a_required_proxy_must_be_listed() {
        let mut report = healthy();
        report.groups[0].servers[0].error = Some("timed out".to_owned());
        assert_eq!(obstacles(&report, &["a"]), 1);
        report.proxies.remove(0);
        assert_eq!(obstacles(&report, &["a"]), 2);
    }
}
