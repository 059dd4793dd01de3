//! `GET /api/keyway/product` and `/api/keyway/events`: the state of the product and its last changes, for the page and
//! for `keyway admin`.

use actix_web::HttpRequest;
use actix_web::web::{Data, Query};
use admin_api::SlotSet;
use admin_api::problems::ProblemKind;
use admin_api::product::{
    EventReport, FailoverReport, GroupReport, MigrationReport, ProblemReport, ProductReport,
    ProxyReport, RemedyReport, RestartLossReport, SentinelReport, ServerReport,
};
use dashboard::stored::{ActionState, Group, GroupServer, PromotingState, Proxy, Slot, SyncState};
use dashboard::{
    BatchProgress, FailoverRecord, MonitoredGroup, Problem, ProductOverview, Remedy, ServerInfo,
    key_count,
};
use routing::KeySpace;
use serde::Deserialize;

use super::leader::pass_on;
use super::{DashboardAdmin, Outdated};
use crate::shared::reply;
use crate::shared::reply::Response;

/// Serves `GET /api/keyway/product`: the state of the product.
pub(super) async fn page(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let (overview, outdated) = admin.last_overview().await?;
    let model = &admin.model;
    let mut report = report(&overview, &model.product_name, &model.admin_addr);
    report.client_addr.clone_from(&admin.client_addr);
    if let Some(Outdated { seconds, error }) = outdated {
        report.outdated_for = Some(seconds);
        let text = format!(
            "this is the state of {seconds} s ago: the dashboards have no contact with the \
             coordinator ({error}), so nothing can be changed, and no dead primary is replaced"
        );
        let outdated = ProblemReport {
            kind: ProblemKind::NoCoordinator.name().to_owned(),
            text,
            ..ProblemReport::default()
        };
        // Remedies and choices are orders, which cannot run without the coordinator. So none is
        // offered.
        let others = report.details.iter().map(|problem| ProblemReport {
            remedy: None,
            choices: Vec::new(),
            ..problem.clone()
        });
        let all = std::iter::once(outdated).chain(others).collect();
        set_problems(&mut report, all);
    }
    Ok(reply::compact_json(&report))
}

/// Which events are wanted.
#[derive(Deserialize)]
pub(super) struct Selection {
    /// The maximum number of events.
    limit: Option<usize>,
    /// Only the changes of this user.
    user: Option<String>,
}

/// `GET /api/keyway/events`: the last changes, the newest first.
pub(super) async fn events(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    selection: Query<Selection>,
) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let (overview, _) = admin.last_overview().await?;
    let is_wanted =
        |event: &&EventReport| selection.user.as_ref().is_none_or(|user| event.user == *user);
    let events = overview.events.iter().rev().filter(is_wanted);
    let events: Vec<_> = events.take(selection.limit.unwrap_or(usize::MAX)).collect();
    Ok(reply::compact_json(&events))
}

pub(super) fn report(
    overview: &ProductOverview,
    product_name: &str,
    leader: &str,
) -> ProductReport {
    let product = &overview.product;
    let slots = |filter: &dyn Fn(&Slot) -> bool| {
        let slots = product.slots().iter().filter(|slot| filter(slot));
        slot_set(slots.map(|slot| slot.id))
    };
    let group = |group: &Group| GroupReport {
        id: group.id,
        slots: slots(&|slot| slot.group_id == group.id),
        restart_loss: overview.restart_losses.get(&group.id).map(|loss| RestartLossReport {
            time: loss.time,
            keys_before: loss.keys_before,
            keys_after: loss.keys_after,
        }),
        is_draining: overview.draining.contains(&group.id),
        is_promoting: group.promoting.state != PromotingState::Nothing,
        servers: group.servers.iter().map(|member| server(member, group, overview)).collect(),
    };
    let migrations = overview.migrations.iter().map(migration);
    let copies = || overview.migrations.iter().filter(|batch| batch.copy.is_some());
    // A slot stays `Pending` while it is copied, but it does not wait then.
    let is_copied = |slot: &Slot| copies().any(|batch| batch.slots.binary_search(&slot.id).is_ok());
    let mut report = ProductReport {
        product_name: product_name.to_owned(),
        leader: leader.to_owned(),
        dashboards: overview.dashboards.keys().cloned().collect(),
        dashboard_versions: overview
            .dashboards
            .clone()
            .into_iter()
            .chain([(leader.to_owned(), env!("CARGO_PKG_VERSION").to_owned())])
            .collect(),
        outdated_for: None,
        problems: Vec::new(),
        warnings: Vec::new(),
        details: Vec::new(),
        incidents: Vec::new(),
        failover: overview.failover.to_string(),
        durability: overview.product.durability().mode,
        in_sync: product.groups().flat_map(|group| in_sync(group, overview)).cloned().collect(),
        groups: product.groups().map(group).collect(),
        offline: slots(&|slot| slot.group_id == 0),
        proxies: product.proxies().into_iter().map(|model| proxy(model, overview)).collect(),
        client_addr: String::new(),
        sentinels: product
            .sentinels()
            .servers
            .iter()
            .map(|addr| sentinel(addr, overview))
            .collect(),
        placement: product.placement().clone(),
        presets: routing::placement::PRESETS
            .iter()
            .map(|preset| (preset.name.to_owned(), preset.rules().map(String::from).collect()))
            .collect(),
        migrations: migrations.collect(),
        waiting: slots(&|slot| slot.action.state == ActionState::Pending && !is_copied(slot)),
        moving: slots(&|slot| slot.action.state != ActionState::Nothing),
        is_paused: overview.is_paused,
        silent_primaries: overview.silent_primaries.clone(),
        failovers: overview.failovers.iter().rev().map(failover).collect(),
        import: overview.import.clone(),
        is_import_finished: overview.is_import_finished,
        last_backup: overview.last_backup_ms.map(|time| time / 1000),
        backups: overview.backups.clone(),
        vouched_scripts: overview.vouched_scripts.clone(),
        events: overview.events.iter().rev().cloned().collect(),
    };
    set_problems(&mut report, overview.problems.iter().map(problem).collect());
    report
}

fn problem(problem: &Problem) -> ProblemReport {
    ProblemReport {
        kind: problem.kind.name().to_owned(),
        text: problem.text.clone(),
        is_warning: problem.is_warning,
        group: problem.group,
        remedy: problem.remedy.as_ref().map(remedy),
        choices: problem.choices.iter().map(remedy).collect(),
    }
}

fn remedy(remedy: &Remedy) -> RemedyReport {
    RemedyReport {
        label: remedy.label.clone(),
        command: format!("keyway admin {}", remedy.command),
        order: serde_json::to_value(&remedy.order).unwrap_or_default(),
    }
}

/// The text of a problem, with its commands.
fn with_commands(problem: &ProblemReport) -> String {
    if let Some(remedy) = &problem.remedy {
        return format!("{}. Remedy: `{}`", problem.text, remedy.command);
    }
    if problem.choices.is_empty() {
        return problem.text.clone();
    }
    let commands = problem.choices.iter().map(|choice| format!("`{}`", choice.command));
    format!("{}. If you accept the loss: {}", problem.text, Vec::from_iter(commands).join(" or "))
}

/// Sets the problems and the warnings, and their texts.
fn set_problems(report: &mut ProductReport, mut all: Vec<ProblemReport>) {
    all.sort_by_key(|problem| problem.is_warning);
    report.problems = all.iter().filter(|problem| !problem.is_warning).map(with_commands).collect();
    report.warnings = all.iter().filter(|problem| problem.is_warning).map(with_commands).collect();
    report.details = all;
    // An outdated report does not show which machines answer now.
    report.incidents =
        if report.outdated_for.is_none() { admin_api::incidents::find(report) } else { Vec::new() };
}

fn sentinel(addr: &str, overview: &ProductOverview) -> SentinelReport {
    let observed = overview.observations.sentinels.get(addr).map(|observed| &observed.answer);
    let (groups, down, error) = match observed {
        Some(Ok(state)) => {
            let groups = state.monitored.values();
            let is_down = |group: &&MonitoredGroup| {
                group.primary.get("flags").is_some_and(|flags| flags.contains("s_down"))
            };
            (groups.len(), groups.filter(is_down).count(), None)
        }
        Some(Err(error)) => (0, 0, Some(error.cause())),
        // It was not asked yet.
        None => (0, 0, None),
    };
    SentinelReport { addr: addr.to_owned(), error, groups, down }
}

fn failover(record: &FailoverRecord) -> FailoverReport {
    FailoverReport {
        time: record.time,
        group: record.group,
        old: record.old.clone(),
        new: record.new.clone(),
        offset: record.offset,
        lost_bytes: record.lost_bytes,
        lost_ms: record.lost_ms,
        is_loss_unknown: !record.is_exact,
        slots_at_risk: record.slots.clone(),
    }
}

fn server(server: &GroupServer, group: &Group, overview: &ProductOverview) -> ServerReport {
    let observed = overview.observations.servers.get(&server.addr);
    let empty = ServerInfo::new();
    let (info, error) = match observed.map(|observed| &observed.answer) {
        Some(Ok(info)) => (info, None),
        Some(Err(error)) => (&empty, Some(error.cause())),
        // It was not asked yet.
        None => (&empty, None),
    };
    let text = |name: &str| info.get(name).cloned().unwrap_or_default();
    let number = |name: &str| text(name).parse::<u64>().unwrap_or_default();
    let sync = match server.action.state {
        SyncState::Nothing => "",
        SyncState::Pending => "pending",
        SyncState::Syncing => "syncing",
        SyncState::Synced => "synced",
        SyncState::SyncedFailed => "failed",
    };
    let version =
        if info.contains_key("valkey_version") { "valkey_version" } else { "redis_version" };
    let is_in_first_rewrite = overview.first_rewrites.get(&server.addr) == Some(&text("run_id"));
    ServerReport {
        addr: server.addr.clone(),
        datacenter: server.datacenter.clone(),
        role: text("role"),
        run_id: text("run_id"),
        version: text(version),
        keys: key_count(info),
        memory: number("used_memory"),
        memory_max: number("maxmemory"),
        memory_growth: overview.growth.get(&server.addr).copied(),
        ops: number("instantaneous_ops_per_sec"),
        clients: number("connected_clients"),
        lag: if overview.wrong_roles.contains(&server.addr) {
            None
        } else {
            lag(info, group, overview)
        },
        sync: sync.to_owned(),
        serves_reads: server.replica_group,
        has_wrong_role: overview.wrong_roles.contains(&server.addr),
        is_in_first_rewrite: Some(is_in_first_rewrite),
        is_in_maintenance: overview.maintained.contains(&server.addr),
        priority: text("slave_priority").parse().ok(),
        error,
    }
}

/// The in-sync replicas of a group. A replica that has restarted is left out, although it stays in the
/// in-sync set until the primary answers.
fn in_sync<'g>(
    group: &'g Group,
    overview: &'g ProductOverview,
) -> impl Iterator<Item = &'g String> {
    let durability = overview.product.durability();
    durability.replicas(group).filter(move |addr| {
        let observed = overview.observations.servers.get(*addr);
        let info = observed.and_then(|observed| observed.answer.as_ref().ok());
        let run_id = info.and_then(|info| info.get("run_id"));
        run_id.is_none_or(|id| durability.has_member(group.id, addr, id) == Some(true))
    })
}

/// The bytes that a replica has not received.
fn lag(info: &ServerInfo, group: &Group, overview: &ProductOverview) -> Option<u64> {
    let primary = group.servers.first()?;
    let observed = overview.observations.servers.get(&primary.addr)?;
    let sent = observed.answer.as_ref().ok()?.get("master_repl_offset")?.parse::<u64>().ok()?;
    let is_linked = info.get("master_link_status").is_some_and(|status| status == "up");
    let received = info.get("slave_repl_offset")?.parse::<u64>().ok()?;
    is_linked.then(|| sent.saturating_sub(received))
}

fn proxy(proxy: &Proxy, overview: &ProductOverview) -> ProxyReport {
    let observed = overview.observations.proxies.get(&proxy.token);
    let (stats, error) = match observed.map(|observed| &observed.answer) {
        Some(Ok(stats)) => (stats.clone(), None),
        Some(Err(error)) => (Default::default(), Some(error.cause())),
        None => (Default::default(), None),
    };
    ProxyReport {
        id: proxy.id,
        token: proxy.token.clone(),
        addr: proxy.proxy_addr.clone(),
        client_port: stats.registration.and_then(|registration| registration.client_port),
        admin_addr: proxy.admin_addr.clone(),
        has_tls: admin_api::http::url_of(&proxy.admin_addr, "").starts_with("https"),
        datacenter: proxy.datacenter.clone(),
        error,
        missing_lease: overview.missing_leases.get(&proxy.token).cloned(),
        is_online: stats.online,
        is_draining: stats.draining,
        ops: stats.ops.qps,
        clients: stats.sessions.alive,
        cpu: stats.rusage.cpu,
        memory: stats.rusage.mem,
    }
}

fn migration(running: &BatchProgress) -> MigrationReport {
    let seconds = running.begun.elapsed().as_secs();
    let left = running.keys_total.saturating_sub(running.keys);
    MigrationReport {
        source: running.source,
        target: running.target,
        slots: slot_set(running.slots.iter().copied()),
        keys: running.keys,
        bytes: running.bytes,
        keys_total: running.keys_total.max(running.keys),
        seconds,
        seconds_left: (running.keys > 0).then(|| left * seconds / running.keys),
        error: running.error.clone(),
        copy: running.copy,
    }
}

fn slot_set(slots: impl Iterator<Item = u16>) -> SlotSet {
    SlotSet::of(slots.filter_map(|slot| KeySpace::Codis.slot(slot)).collect())
}
