//! The state of a product as tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use admin_api::problems::MANUAL_PAGE;
use admin_api::product::{
    EventReport, GroupReport, MigrationReport, ProblemReport, ProductReport, ProxyReport,
    SentinelReport, ServerReport,
};
use dashboard::product::Share;

use super::text::{Cell, Mark, lay_out};

/// The most characters of an error in a table.
const ERROR_CHARS_MAX: usize = 40;

/// Problems, warnings, groups, proxies and migrations.
pub(crate) fn status(report: &ProductReport, has_colours: bool) -> String {
    let mut parts = vec![problems(report, has_colours), groups(report, has_colours)];
    let heads = ["PROXY", "ADMIN API", "STATE"].map(head);
    let numbers = ["REQ/S", "CLIENTS", "CPU", "MEMORY"].map(number_head);
    let top: Vec<Cell> = heads.into_iter().chain(numbers).collect();
    let proxies = report.proxies.iter().map(proxy);
    parts.push(lay_out(&std::iter::once(top).chain(proxies).collect::<Vec<_>>(), has_colours));
    if !report.sentinels.is_empty() {
        let heads = [head("SENTINEL"), head("STATE"), number_head("GROUPS"), number_head("DOWN")];
        let rows = report.sentinels.iter().map(sentinel);
        let rows = std::iter::once(heads.to_vec()).chain(rows);
        parts.push(lay_out(&rows.collect::<Vec<_>>(), has_colours));
    }
    parts.extend(migrations(report, has_colours));
    parts.extend(report.import.as_ref().map(super::import::status));
    let mut text = joined(parts);
    if !report.offline.is_empty() {
        text.push_str(&format!("\noffline slots: {}\n", report.offline));
    }
    if !report.dashboards.is_empty() {
        text.push_str(&format!(
            "\ndashboards: {} (leader: {})\n",
            report.dashboards.join(", "),
            report.leader
        ));
    }
    text.push_str(&super::backups::status(report));
    let effect = match report.failover.as_str() {
        "on" if !report.sentinels.is_empty() => {
            "without effect: the Sentinels replace dead primaries"
        }
        "on" => "a replica replaces a dead primary",
        "advise" => "a dead primary is reported, but not replaced",
        "off" => "the dashboard does not watch the primaries",
        // Earlier versions do not report the mode of failover.
        _ => return text,
    };
    text.push_str(&format!("\nfailover: {} ({effect})\n", report.failover));
    if !report.durability.is_off() {
        text.push_str(&format!(
            "durability: {} (in-sync replicas: {})\n",
            report.durability,
            report.in_sync.len()
        ));
    }
    text
}

/// Problems and migrations.
pub(crate) fn migration_status(report: &ProductReport, has_colours: bool) -> String {
    let mut report = report.clone();
    report.warnings.clear();
    let mut parts = vec![problems(&report, has_colours)];
    parts.extend(migrations(&report, has_colours));
    if report.moving_slots().is_empty() {
        let paused = if report.is_paused { "; new migrations wait for `slots resume`" } else { "" };
        parts.push(format!("no slot migrates{paused}\n"));
    }
    joined(parts)
}

/// The servers and the slots of all groups.
pub(crate) fn groups(report: &ProductReport, has_colours: bool) -> String {
    let heads = ["GROUP", "SLOTS", "ROLE", "SERVER", "STATE", "VERSION"].map(head);
    let numbers = ["KEYS", "MEMORY", "REQ/S", "LAG"].map(number_head);
    let top: Vec<Cell> = heads.into_iter().chain(numbers).collect();
    let servers = report.groups.iter().flat_map(|group| {
        let empty = group.servers.is_empty().then(|| {
            let texts = [&*group.id.to_string(), "", "", "no servers", "", "", "", "", "", ""];
            texts.map(Cell::text).to_vec()
        });
        let servers = group.servers.iter().enumerate();
        servers.map(move |(place, one)| server(group, place, one)).chain(empty)
    });
    lay_out(&std::iter::once(top).chain(servers).collect::<Vec<_>>(), has_colours)
}

fn problems(report: &ProductReport, has_colours: bool) -> String {
    let line = |kind: &str, text: &str, mark| {
        lay_out(&[vec![Cell::text(&format!("{kind}: {text}")).mark(mark)]], has_colours)
    };
    // Problems come before warnings, as in `details`, because incidents refer to them by their index.
    let problems = report.problems.iter().map(|text| ("problem", text, Mark::Bad));
    let warnings = report.warnings.iter().map(|text| ("warning", text, Mark::Odd));
    let mut all: BTreeMap<usize, _> = problems.chain(warnings).enumerate().collect();
    let mut lines = Vec::new();
    for incident in &report.incidents {
        lines.push(line("problem", &incident.title, Mark::Bad));
        lines.push(line("  clients", &incident.effect, Mark::Plain));
        lines.push(line("  what to do", &incident.advice, Mark::Plain));
        for (kind, text, _) in incident.problems.iter().filter_map(|place| all.remove(place)) {
            lines.push(line(&format!("  {kind}"), text, Mark::Plain));
        }
    }
    lines.extend(all.into_values().map(|(kind, text, mark)| line(kind, text, mark)));
    // `migration_status` clears the warnings. Their kinds are then left out here as well.
    let is_shown = |one: &&ProblemReport| !one.is_warning || !report.warnings.is_empty();
    let kinds = BTreeSet::from_iter(report.details.iter().filter(is_shown).map(|one| &*one.kind));
    let manual = (!kinds.is_empty()).then(|| {
        line(
            "manual",
            &format!("{MANUAL_PAGE}, under {}", Vec::from_iter(kinds).join(", ")),
            Mark::Plain,
        )
    });
    lines.into_iter().chain(manual).collect()
}

fn migrations(report: &ProductReport, has_colours: bool) -> Vec<String> {
    let mut parts = Vec::new();
    if !report.migrations.is_empty() {
        let heads = ["FROM", "TO", "SLOTS", "STATE"].map(head);
        let numbers = ["KEYS", "OF ABOUT", "LEFT"].map(number_head);
        let top: Vec<Cell> = heads.into_iter().chain(numbers).collect();
        let rows = report.migrations.iter().map(|one| migration(one, report.is_paused));
        parts.push(lay_out(&std::iter::once(top).chain(rows).collect::<Vec<_>>(), has_colours));
    }
    if !report.waiting.is_empty() {
        let paused = if report.is_paused { " (paused)" } else { "" };
        parts.push(format!("slots that wait for their migration{paused}: {}\n", report.waiting));
    }
    parts
}

/// The parts that are not empty, with an empty line between them.
fn joined(mut parts: Vec<String>) -> String {
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// The last changes.
pub(crate) fn events(events: &[EventReport], has_colours: bool) -> String {
    let top = ["TIME", "USER", "REQUEST", "RESULT"].map(head).to_vec();
    let rows = events.iter().map(|event| {
        let time = admin_api::times::rfc3339(UNIX_EPOCH + Duration::from_secs(event.time));
        let result = match &event.error {
            Some(error) => Cell::text(error).mark(Mark::Bad),
            None if event.is_queued => Cell::text("queued"),
            None => Cell::text("done"),
        };
        vec![Cell::text(&time), Cell::text(&event.user), Cell::text(&event.action), result]
    });
    lay_out(&std::iter::once(top).chain(rows).collect::<Vec<_>>(), has_colours)
}

/// The slots that each group receives by a rebalance.
pub(crate) fn plan(plan: &BTreeMap<u16, u16>, by: Share, is_confirmed: bool) -> String {
    if plan.is_empty() {
        return match by {
            Share::Slots => "all groups have the same number of slots".to_owned(),
            by => format!("no slot has to migrate: the {by} of all groups is about the same"),
        };
    }
    let mut received: BTreeMap<u16, usize> = BTreeMap::new();
    for group in plan.values() {
        *received.entry(*group).or_default() += 1;
    }
    let lines =
        received.iter().map(|(group, slots)| format!("group {group} receives {slots} slots\n"));
    let end = if is_confirmed {
        "the migrations start, see `status`"
    } else {
        "nothing was changed: add --yes to start"
    };
    lines.collect::<String>() + end
}

fn server(group: &GroupReport, place: usize, server: &ServerReport) -> Vec<Cell> {
    let is_first = place == 0;
    let slots = if is_first { group.slots.to_string() } else { String::new() };
    let slots = if is_first && group.is_draining { format!("{slots} (draining)") } else { slots };
    let state = match &server.error {
        _ if server.is_in_maintenance => Cell::text("maintenance").mark(Mark::Odd),
        Some(error) => failure("down", error),
        None if server.sync == "syncing" || server.sync == "pending" => {
            Cell::text(&server.sync).mark(Mark::Odd)
        }
        None => Cell::text("up").mark(Mark::Good),
    };
    let lag = match server.lag {
        Some(lag) => lag.to_string(),
        None if is_first => "-".to_owned(),
        None => "not connected".to_owned(),
    };
    vec![
        Cell::text(&if is_first { group.id.to_string() } else { String::new() }),
        Cell::text(&slots),
        Cell::text(if is_first { "primary" } else { "replica" }),
        Cell::text(&server.addr),
        state,
        Cell::text(&server.version),
        Cell::number(&server.keys.to_string()),
        Cell::number(&format!("{} MB", server.memory >> 20)),
        Cell::number(&server.ops.to_string()),
        Cell::number(&lag),
    ]
}

fn proxy(proxy: &ProxyReport) -> Vec<Cell> {
    let state = match (&proxy.error, proxy.is_online) {
        (Some(error), _) => failure("down", error),
        (None, true) if proxy.is_draining => Cell::text("draining").mark(Mark::Odd),
        (None, true) => Cell::text("online").mark(Mark::Good),
        (None, false) => Cell::text("starting").mark(Mark::Odd),
    };
    vec![
        Cell::text(&proxy.addr),
        Cell::text(&proxy.admin_addr),
        state,
        Cell::number(&proxy.ops.to_string()),
        Cell::number(&proxy.clients.to_string()),
        Cell::number(&format!("{:.0}%", proxy.cpu * 100.0)),
        Cell::number(&format!("{} MB", proxy.memory >> 20)),
    ]
}

fn sentinel(sentinel: &SentinelReport) -> Vec<Cell> {
    let state = match &sentinel.error {
        Some(error) => failure("down", error),
        None => Cell::text("up").mark(Mark::Good),
    };
    let [groups, down] =
        [sentinel.groups, sentinel.down].map(|count| Cell::number(&count.to_string()));
    vec![Cell::text(&sentinel.addr), state, groups, down]
}

fn migration(migration: &MigrationReport, is_paused: bool) -> Vec<Cell> {
    let state = match &migration.error {
        Some(error) => failure("stalled", error),
        None if is_paused => Cell::text("paused"),
        None => Cell::text(&migration.copy.map_or("running".to_owned(), |copy| copy.to_string()))
            .mark(Mark::Good),
    };
    let left = migration.seconds_left.map_or_else(|| "-".to_owned(), |left| format!("{left} s"));
    vec![
        Cell::text(&migration.source.to_string()),
        Cell::text(&migration.target.to_string()),
        Cell::text(&migration.slots.to_string()),
        state,
        Cell::number(&migration.keys.to_string()),
        Cell::number(&migration.keys_total.to_string()),
        Cell::number(&left),
    ]
}

/// A state with the beginning of its error. The problems above the tables have the whole text.
fn failure(state: &str, error: &str) -> Cell {
    let start: String = error.chars().take(ERROR_CHARS_MAX).collect();
    let more = if start.len() < error.len() { "…" } else { "" };
    Cell::text(&format!("{state}: {start}{more}")).mark(Mark::Bad)
}

fn head(text: &str) -> Cell {
    Cell::text(text).mark(Mark::Head)
}

fn number_head(text: &str) -> Cell {
    Cell::number(text).mark(Mark::Head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_is_only_shown_whole_above_the_tables() {
        let error = "ä".repeat(300);
        let server = ServerReport { error: Some(error.clone()), ..ServerReport::default() };
        let report = ProductReport {
            problems: vec![error.clone()],
            warnings: vec!["a risk".to_owned()],
            failover: "on".to_owned(),
            groups: vec![GroupReport { servers: vec![server], ..GroupReport::default() }],
            migrations: vec![MigrationReport { error: Some(error.clone()), ..Default::default() }],
            ..ProductReport::default()
        };
        let text = status(&report, false);
        let rest = text.strip_prefix(&format!("problem: {error}\nwarning: a risk\n")).unwrap();
        assert!(rest.lines().all(|line| line.chars().count() < 120), "{rest}");
        assert!(rest.ends_with("failover: on (a replica replaces a dead primary)\n"), "{rest}");
    }

    #[test]
    fn the_consequences_of_an_incident_stand_below_it() {
        let incident = admin_api::incidents::IncidentReport {
            title: "b is down".to_owned(),
            effect: "nothing".to_owned(),
            advice: "wait".to_owned(),
            problems: vec![1, 2],
            ..Default::default()
        };
        let report = ProductReport {
            problems: vec!["a is full".to_owned(), "b:1 is silent".to_owned()],
            warnings: vec!["b:2 has stopped".to_owned()],
            incidents: vec![incident],
            ..ProductReport::default()
        };
        assert_eq!(
            problems(&report, false),
            "problem: b is down\n  clients: nothing\n  what to do: wait\n  problem: b:1 is silent\n  \
             warning: b:2 has stopped\nproblem: a is full\n"
        );
    }
}
