//! Responses of the admin API as tables. A missing value is shown as `-`, because a codis-proxy and other
//! versions of Keyway do not send all fields.

use admin_api::hot_keys::{HotKeyLine, HotKeysReport};
use admin_api::readiness::{ReadinessReport, UnreadyCommand};
use admin_api::servers::{BackendReport, KeyLocation, KeyReport};
use admin_api::stats::{CommandOps, Stats};
use admin_api::{Model, SlotForm};

use super::text::{Cell, Mark, lay_out};

/// Stands for a missing value.
const NOTHING: &str = "-";

/// The model of a proxy.
pub(crate) fn model(model: &Model, has_colours: bool) -> String {
    let pid = Some(model.pid).filter(|pid| *pid > 0).map(|pid| pid.to_string());
    let rows = [
        ("product", &model.product_name),
        ("clients", &model.proxy_addr),
        ("admin", &model.admin_addr),
        ("jodis", &model.jodis_path),
        ("datacenter", &model.datacenter),
        ("token", &model.token),
        ("host", &model.hostname),
        ("process", &pid.unwrap_or_default()),
        ("folder", &model.pwd),
        ("started", &model.start_time),
    ];
    lay_out(&rows.map(|(name, text)| line(name, text)), has_colours)
}

/// The statistics of a proxy and its commands, sorted by calls.
pub(crate) fn stats(stats: &Stats, has_colours: bool) -> String {
    let number = |name, value: u64| line(name, &value.to_string());
    // The field keeps its name from the API of Codis, which is written in Go.
    let threads = stats.runtime.map(|runtime| runtime.num_goroutines.to_string());
    let rows = [
        vec![head("state"), state(stats)],
        number("requests", stats.ops.total),
        number("per second", stats.ops.qps),
        number("failed", stats.ops.fails),
        number("error replies", stats.ops.redis.errors),
        number("clients now", stats.sessions.alive),
        number("clients, total", stats.sessions.total),
        line("threads", &threads.unwrap_or_default()),
        line("cpu", &format!("{:.1}% of a core", stats.rusage.cpu * 100.0)),
        line("memory", &format!("{} MB", stats.rusage.mem >> 20)),
    ];
    let mut text = lay_out(&rows, has_colours);
    if !stats.ops.cmd.is_empty() {
        text.push('\n');
        text.push_str(&lay_out(&commands(&stats.ops.cmd), has_colours));
    }
    text
}

fn state(stats: &Stats) -> Cell {
    match (stats.closed, stats.online) {
        (true, _) => Cell::text("stopping").mark(Mark::Bad),
        (false, true) => Cell::text("online").mark(Mark::Good),
        (false, false) => Cell::text("waiting for `start`").mark(Mark::Odd),
    }
}

fn commands(commands: &[CommandOps]) -> Vec<Vec<Cell>> {
    let mut commands: Vec<_> = commands.iter().collect();
    commands.sort_by_key(|command| std::cmp::Reverse(command.calls));
    let mut top = vec![head("COMMAND")];
    top.extend(["CALLS", "µs/CALL", "FAILS", "ERRORS"].map(number_head));
    let row = |command: &CommandOps| {
        let name = if command.opstr.is_empty() { "(unknown)" } else { &command.opstr };
        let CommandOps { calls, usecs_percall, fails, redis_errtype, .. } = command;
        let numbers = [calls, usecs_percall, fails, redis_errtype];
        std::iter::once(Cell::text(name)).chain(numbers.map(number)).collect()
    };
    std::iter::once(top).chain(commands.into_iter().map(row)).collect()
}

/// The location of a key.
pub(crate) fn location(location: &KeyLocation, has_colours: bool) -> String {
    lay_out(&location_rows(location), has_colours)
}

/// The location of a key, and what its server says about it.
pub(crate) fn key_report(report: &KeyReport, has_colours: bool) -> String {
    let mut rows = location_rows(&report.location);
    match (&report.stored, &report.unknown_because) {
        (Some(stored), _) => {
            if report.location.primary.as_ref() != Some(&stored.server) {
                rows.push(line("stored on", &stored.server));
            }
            let size = stored.bytes.map(|bytes| format!("about {bytes} bytes"));
            let deadline = stored.ttl_ms.map(|ttl_ms| format!("in {} s", ttl_ms.div_ceil(1000)));
            rows.push(line("type", &stored.kind));
            rows.push(line("size", size.as_deref().unwrap_or("unknown")));
            rows.push(line("expires", deadline.as_deref().unwrap_or("never")));
        }
        (None, Some(reason)) => rows.push(line("exists", &format!("unknown: {reason}"))),
        (None, None) => rows.push(line("exists", "no")),
    }
    lay_out(&rows, has_colours)
}

fn location_rows(location: &KeyLocation) -> Vec<Vec<Cell>> {
    let KeyLocation { key, slot, state, primary, migrating_from, .. } = location;
    let mut rows = vec![line("key", key), line("slot", &slot.to_string()), line("state", state)];
    rows.extend(location.rule.iter().map(|rule| line("rule", rule)));
    rows.extend(primary.iter().map(|addr| line("server", addr)));
    rows.extend(migrating_from.iter().map(|addr| line("migrating from", addr)));
    rows
}

/// The backends of a proxy, starting with those that are down.
pub(crate) fn backends(backends: &[BackendReport], has_colours: bool) -> String {
    let mut top = ["STATE", "ADDRESS", "ROLE"].map(head).to_vec();
    top.extend(["SLOTS", "IN FLIGHT", "ERRORS", "FAILURES"].map(number_head));
    top.push(head("LAST FAILURE"));
    let mut backends: Vec<_> = backends.iter().collect();
    backends.sort_by_key(|backend| !backend.is_down());
    let row = |backend: &BackendReport| {
        let mark = match &*backend.state {
            "ready" | "unused" => Mark::Good,
            _ if backend.is_down() => Mark::Bad,
            _ => Mark::Odd,
        };
        vec![
            text(&backend.state).mark(mark),
            text(&backend.addr),
            text(&backend.role),
            number(&backend.slots),
            number(&backend.requests_in_flight),
            number(&backend.errors_total),
            number(&backend.failures_total),
            text(backend.last_failure.as_deref().unwrap_or_default()),
        ]
    };
    let rows: Vec<_> = std::iter::once(top).chain(backends.into_iter().map(row)).collect();
    lay_out(&rows, has_colours)
}

/// The keys with the most requests.
pub(crate) fn hot_keys(report: &HotKeysReport, has_colours: bool) -> String {
    if report.keys.is_empty() {
        return format!("no requests in the last {} s\n", report.window_seconds);
    }
    let top = vec![
        number_head("REQUESTS/S"),
        number_head("READS/S"),
        number_head("WRITES/S"),
        number_head("BYTES/S"),
        number_head("SLOT"),
        head("SERVER"),
        head("KEY"),
    ];
    let row = |hot: &HotKeyLine| {
        vec![
            number(&hot.requests_per_second),
            number(&hot.reads_per_second),
            number(&hot.writes_per_second),
            number(&hot.bytes_per_second),
            number(&hot.slot),
            text(hot.server.as_deref().unwrap_or("-")),
            text(&hot.key),
        ]
    };
    let rows: Vec<_> = std::iter::once(top).chain(report.keys.iter().map(row)).collect();
    lay_out(&rows, has_colours)
}

/// The commands that would fail with several servers.
pub(crate) fn readiness(report: &ReadinessReport, has_colours: bool) -> String {
    if !report.commands.is_empty() {
        return readiness_table(&report.commands, has_colours);
    }
    match report.only_server {
        Some(_) => "no command has needed that one server has all slots\n".to_owned(),
        None => "there is no single server that has all slots\n".to_owned(),
    }
}

/// A table of the commands that need all slots on one server, with a reason and an example for
/// each.
pub(crate) fn readiness_table(commands: &[UnreadyCommand], has_colours: bool) -> String {
    let top = vec![number_head("REQUESTS"), head("COMMAND"), head("REASON"), head("EXAMPLE")];
    let row = |command: &UnreadyCommand| {
        vec![
            number(&command.calls),
            text(&command.command),
            text(&command.reason),
            text(&command.example),
        ]
    };
    let rows: Vec<_> = std::iter::once(top).chain(commands.iter().map(row)).collect();
    lay_out(&rows, has_colours)
}

/// The servers of all slots. Consecutive slots with the same servers share a line. `down` are the backends that
/// are down.
pub(crate) fn slots(slots: &[SlotForm], down: &[String], has_colours: bool) -> String {
    let mut rows = vec![["SLOTS", "GROUP", "PRIMARY", "REPLICAS", "STATE"].map(head).to_vec()];
    let is_next = |a: &SlotForm, b: &SlotForm| {
        a.id.checked_add(1) == Some(b.id) && SlotForm { id: b.id, ..a.clone() } == *b
    };
    for range in slots.chunk_by(is_next) {
        if let [first, .., last] = range {
            rows.push(slot_row(first, &format!("{}-{}", first.id, last.id), down));
        } else if let [only] = range {
            rows.push(slot_row(only, &only.id.to_string(), down));
        }
    }
    lay_out(&rows, has_colours)
}

fn slot_row(slot: &SlotForm, range: &str, down: &[String]) -> Vec<Cell> {
    let has_primary = !slot.backend_addr.is_empty();
    let group = format!("group {}", slot.backend_addr_group_id);
    let replicas: Vec<String> = slot.replica_groups.iter().map(|group| group.join(" ")).collect();
    let replicas = replicas.join(" | ");
    vec![
        Cell::text(range),
        Cell::text(if has_primary { &group } else { NOTHING }),
        Cell::text(if has_primary { &slot.backend_addr } else { NOTHING }),
        Cell::text(if replicas.is_empty() { NOTHING } else { &replicas }),
        slot_state(slot, down.contains(&slot.backend_addr)),
    ]
}

fn slot_state(slot: &SlotForm, is_down: bool) -> Cell {
    let mut states = Vec::new();
    let mut mark = Mark::Good;
    if !slot.migrate_from.is_empty() {
        states.push(format!("migrating from {}", slot.migrate_from));
        mark = Mark::Odd;
    }
    if slot.locked {
        states.push("locked".to_owned());
        mark = Mark::Odd;
    }
    if slot.backend_addr.is_empty() {
        states.push("offline".to_owned());
        mark = Mark::Bad;
    }
    if is_down {
        states.push("down".to_owned());
        mark = Mark::Bad;
    }
    if states.is_empty() {
        states.push("ok".to_owned());
    }
    Cell::text(&states.join(", ")).mark(mark)
}

fn head(text: &str) -> Cell {
    Cell::text(text).mark(Mark::Head)
}

fn number_head(text: &str) -> Cell {
    Cell::number(text).mark(Mark::Head)
}

fn number(number: &impl ToString) -> Cell {
    Cell::number(&number.to_string())
}

fn text(text: &str) -> Cell {
    Cell::text(if text.is_empty() { NOTHING } else { text })
}

fn line(name: &str, value: &str) -> Vec<Cell> {
    vec![head(name), text(value)]
}

#[cfg(test)]
mod tests;
