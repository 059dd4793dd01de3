//! A measurement of the memory as tables.

use std::time::{Duration, UNIX_EPOCH};

use admin_api::memory::{LargeKey, MeasuredGroup, MemoryPart, MemoryReport, MemoryUsage};

use super::moves::bytes;
use super::text::{Cell, Mark, lay_out, printable};

/// One line for a running measurement.
pub(crate) fn progress(report: &MemoryReport) -> String {
    let MemoryUsage { bytes: all, prefixes, largest, .. } = &report.usage;
    let mut text =
        format!("{} of the keys are read: about {}", share_read(&report.groups), bytes(*all));
    if let (Some(prefix), Some(key)) = (prefixes.first(), largest.first()) {
        text += &format!(
            ", {} in {}; largest key so far: {} with {}",
            percent(prefix.bytes, *all),
            name(prefix),
            key.name,
            bytes(key.bytes)
        );
    }
    printable(&text) + "\n"
}

/// The result for one group, or for all.
pub(crate) fn tables(report: &MemoryReport, only: Option<u16>, has_colours: bool) -> String {
    let groups = Vec::from_iter(
        report.groups.iter().filter(|group| only.is_none_or(|id| id == group.id)).cloned(),
    );
    let usage = &report.usage;
    let table = |numbers: &[&str], texts: &[&str], rows: Vec<Vec<Cell>>| {
        let heads = numbers
            .iter()
            .map(|number| Cell::number(number))
            .chain(texts.iter().map(|text| Cell::text(text)));
        let heads = Vec::from_iter(heads.map(|head| head.mark(Mark::Head)));
        lay_out(&Vec::from_iter([heads].into_iter().chain(rows)), has_colours)
    };
    let row = |size: u64, keys: u64, texts: &[&str]| {
        let numbers = [bytes(size), percent(size, usage.bytes), keys.to_string()];
        Vec::from_iter(
            numbers
                .iter()
                .map(|number| Cell::number(number))
                .chain(texts.iter().map(|text| Cell::text(text))),
        )
    };
    let sums = ["MEMORY", "SHARE", "KEYS"];
    let parts = |title, parts: &[MemoryPart]| {
        let mut rows = Vec::from_iter(parts.iter().map(|part| {
            row(part.bytes, part.keys, &[&("  ".repeat(part.depth.min(8)) + name(part))])
        }));
        let outer = parts.iter().filter(|part| part.depth == 0);
        let (size, keys) = outer.fold((usage.bytes, usage.keys), |(size, keys), part| {
            (size.saturating_sub(part.bytes), keys.saturating_sub(part.keys))
        });
        // What the listed parts leave over gets a row if it is more than 0.1% of the memory.
        rows.extend((size > usage.bytes / 1000).then(|| row(size, keys, &["(others)"])));
        table(&sums, &[title], rows)
    };
    let group_row = |group: &MeasuredGroup| {
        row(group.bytes, group.keys, &[&group.id.to_string(), &group.server, &state(group)])
    };
    [
        summary(report, &groups),
        table(&sums, &["GROUP", "READ FROM", "RESULT"], groups.iter().map(group_row).collect()),
        parts("PREFIX", &usage.prefixes),
        parts("TYPE", &usage.types),
        parts("EXPIRES", &usage.deadlines),
        table(
            &["MEMORY", "GROUP", "DB", "TTL"],
            &["TYPE", "KEY"],
            usage.largest.iter().map(key).collect(),
        ),
    ]
    .join("\n")
}

fn summary(report: &MemoryReport, groups: &[MeasuredGroup]) -> String {
    let time =
        admin_api::times::rfc3339(UNIX_EPOCH + Duration::from_secs(report.started_ms / 1000));
    let mut text = format!(
        "{} keys use {} (measured from {time})\n",
        report.usage.keys,
        bytes(report.usage.bytes)
    );
    if groups.iter().any(|group| !group.is_complete) {
        text += &format!(
            "this is an estimate from {} of the keys: larger keys may exist\n",
            share_read(groups)
        );
    }
    for (id, dataset) in groups.iter().filter_map(|group| Some((group.id, group.larger_dataset?))) {
        text += &format!(
            "group {id} has {} of data: MEMORY USAGE underestimates keys with a few large \
             elements\n",
            bytes(dataset)
        );
    }
    text.extend(
        report
            .hidden_because
            .iter()
            .map(|reason| format!("names are replaced, because {}\n", printable(reason))),
    );
    text
}

fn state(group: &MeasuredGroup) -> String {
    match group {
        MeasuredGroup { is_complete: true, .. } => "complete".to_owned(),
        MeasuredGroup { keys_read: 0, .. } => "unknown".to_owned(),
        MeasuredGroup { keys_read, keys, .. } => {
            format!("estimate from {}", percent(*keys_read, *keys))
        }
    }
}

fn key(key: &LargeKey) -> Vec<Cell> {
    let ttl = key.ttl_ms.map_or_else(|| "-".to_owned(), |ms| format!("{} s", ms / 1000));
    let numbers = [bytes(key.bytes), key.group.to_string(), key.database.to_string(), ttl];
    numbers
        .iter()
        .map(|number| Cell::number(number))
        .chain([Cell::text(&key.kind), Cell::text(&key.name)])
        .collect()
}

fn name(part: &MemoryPart) -> &str {
    if part.name.is_empty() { "(no prefix)" } else { &part.name }
}

/// The share of the keys that were read. It is unknown if a server has not reported its number of keys.
fn share_read(groups: &[MeasuredGroup]) -> String {
    if groups.iter().any(|group| !group.is_complete && group.keys == 0) {
        return "an unknown part".to_owned();
    }
    let sum =
        |field: fn(&MeasuredGroup) -> u64| groups.iter().map(field).fold(0, u64::saturating_add);
    percent(sum(|group| group.keys_read), sum(|group| group.keys))
}

fn percent(part: u64, all: u64) -> String {
    format!("{}%", u128::from(part) * 100 / u128::from(all.max(1)))
}
