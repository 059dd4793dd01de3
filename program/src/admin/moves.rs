//! Slot migrations as text: a table, the details of one, a line for a log, a progress bar.

use std::fmt::Write as _;

use admin_api::moves::{BatchReport, MoveReport, Progress};

use super::text::{Cell, Mark, lay_out, printable};

/// Stands for a missing value.
const NOTHING: &str = "-";

/// The width of the progress bar in characters.
const BAR_WIDTH: u64 = 30;

/// The maximum number of listed keys.
const KEYS_LISTED_MAX: usize = 20;

/// The reason why a move makes no progress.
fn reason(report: &MoveReport) -> Option<&str> {
    report.error.as_deref().or(report.waits_for.as_deref())
}

/// The reason why a move makes no progress, or what its copies are doing.
fn activity(report: &MoveReport) -> Option<String> {
    let copies = report.batches.iter().filter_map(|batch| Some(batch.copy?.to_string()));
    reason(report)
        .map(str::to_owned)
        .or_else(|| copies.reduce(|all, next| format!("{all}; {next}")))
}

fn state(report: &MoveReport) -> Cell {
    let is_paused_rollback = report.is_cancelled && report.state == "paused";
    let suffix = if is_paused_rollback { ", cancelled" } else { "" };
    Cell::text(&format!("{}{suffix}", report.state)).mark(match &*report.state {
        "done" => Mark::Good,
        "incomplete" | "cancelled" | "adopted" => Mark::Bad,
        _ => Mark::Odd,
    })
}

fn heads<const N: usize>(heads: [&str; N]) -> Vec<Vec<Cell>> {
    vec![heads.map(|head| Cell::text(head).mark(Mark::Head)).to_vec()]
}

/// All moves, one per line.
pub(crate) fn table(moves: &[MoveReport], has_colours: bool) -> String {
    if moves.is_empty() {
        return "no slots were moved\n".to_owned();
    }
    let mut rows = heads(["MOVE", "STATE", "SLOTS", "TARGET", "DONE", "KEYS", "ERROR OR REASON"]);
    rows.extend(moves.iter().map(|report| {
        let Progress { slots_done, slots_total, .. } = report.progress;
        // An ended move shows its warning, for example about the stray keys that a cancelled move has left.
        let last_warning = if report.ended_at.is_some() { report.warning.as_deref() } else { None };
        vec![
            Cell::text(&report.id.to_string()),
            state(report),
            Cell::text(&report.slots.to_string()),
            Cell::text(&report.target),
            Cell::text(&format!("{slots_done} of {slots_total}")),
            Cell::text(&keys(&report.progress)),
            Cell::text(activity(report).as_deref().or(last_warning).unwrap_or(NOTHING)),
        ]
    }));
    lay_out(&rows, has_colours)
}

fn keys(progress: &Progress) -> String {
    match progress.keys_total {
        Some(total) => format!("{} of {total}", progress.keys_moved),
        None => progress.keys_moved.to_string(),
    }
}

/// The details of a move.
pub(crate) fn details(report: &MoveReport, has_colours: bool) -> String {
    let line = |name: &str, cell: Cell| vec![Cell::text(name).mark(Mark::Head), cell];
    let plain = |name: &str, text: &str| line(name, Cell::text(text));
    let progress = &report.progress;
    let mut rows = vec![
        plain("move", &report.id.to_string()),
        line("state", state(report)),
        plain("slots", &report.slots.to_string()),
        plain("target", &report.target),
        plain("keys", &format!("{}, {}", keys(progress), bytes(progress.bytes_moved))),
        plain("compared", &compared(report)),
    ];
    if let Some(ended_at) = report.ended_at {
        rows.push(plain("time", &duration(ended_at.saturating_sub(report.created_at))));
    }
    if report.comparison.evicted > 0 {
        let text = format!("{} keys, by the target during the move", report.comparison.evicted);
        rows.push(line("evicted", Cell::text(&text).mark(Mark::Bad)));
    }
    let is_new = |warning: &&String| report.waits_for.as_ref() != Some(*warning);
    if let Some(warning) = report.warning.as_ref().filter(is_new) {
        rows.push(line("warning", Cell::text(warning).mark(Mark::Odd)));
    }
    if let Some(error) = &report.error {
        rows.push(line("error", Cell::text(error).mark(Mark::Bad)));
    }
    if let Some(reason) = &report.waits_for {
        rows.push(plain("waits for", reason));
    }
    let mut text = lay_out(&rows, has_colours);
    text.push_str(&batches(&report.batches, has_colours));
    let big_keys = report
        .big_keys
        .iter()
        .map(|key| key_row(&key.key, key.database, key.slot, &bytes(key.bytes), &key.state));
    text.push_str(&listed("BIG KEY", big_keys.collect(), has_colours));
    let differences = report.comparison.differences.iter();
    let differences =
        differences.map(|key| key_row(&key.key, key.database, key.slot, NOTHING, &key.what));
    text.push_str(&listed("KEY", differences.collect(), has_colours));
    text
}

fn compared(report: &MoveReport) -> String {
    let comparison = &report.comparison;
    if comparison.compared == 0 {
        return "no keys".to_owned();
    }
    format!(
        "{} keys: {} changed, {} missing; the target has {} keys",
        comparison.compared, comparison.changed, comparison.missing, comparison.keys_on_target
    )
}

fn batches(batches: &[BatchReport], has_colours: bool) -> String {
    let is_open = |batch: &&BatchReport| !matches!(&*batch.phase, "done" | "pending" | "dropped");
    let mut rows = heads(["SLOTS", "SOURCE", "PHASE", "ERROR"]);
    rows.extend(batches.iter().filter(is_open).map(|batch| {
        let suffix = if batch.is_turned { ", rolling back" } else { "" };
        vec![
            Cell::text(&batch.slots.to_string()),
            Cell::text(&batch.source),
            Cell::text(
                &batch
                    .copy
                    .map_or_else(|| format!("{}{suffix}", batch.phase), |copy| copy.to_string()),
            ),
            Cell::text(batch.error.as_deref().unwrap_or(NOTHING)),
        ]
    }));
    if rows.len() == 1 {
        return String::new();
    }
    format!("\n{}", lay_out(&rows, has_colours))
}

fn key_row(key: &str, database: u32, slot: u16, size: &str, what: &str) -> Vec<Cell> {
    [key, &database.to_string(), &slot.to_string(), size, what].map(Cell::text).to_vec()
}

fn listed(head: &str, keys: Vec<Vec<Cell>>, has_colours: bool) -> String {
    if keys.is_empty() {
        return String::new();
    }
    let more = keys.len().saturating_sub(KEYS_LISTED_MAX);
    let mut rows = heads([head, "DATABASE", "SLOT", "BYTES", "WHAT"]);
    rows.extend(keys.into_iter().take(KEYS_LISTED_MAX));
    let mut text = format!("\n{}", lay_out(&rows, has_colours));
    if more > 0 {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "and {more} more, see --json");
    }
    text
}

/// The progress as a line for a log.
pub(crate) fn line(report: &MoveReport) -> String {
    let progress = &report.progress;
    let mut text = format!(
        "move {} {}: {} of {} slots, {} keys, {:.0} keys/s, {}/s",
        report.id,
        printable(&report.state),
        progress.slots_done,
        progress.slots_total,
        keys(progress),
        progress.keys_per_second,
        bytes_per_second(progress),
    );
    if let Some(activity) = activity(report) {
        let _ = write!(text, "; {}", printable(&activity));
    }
    text
}

/// The progress as a line that is overwritten in a terminal.
pub(crate) fn bar(report: &MoveReport) -> String {
    let progress = &report.progress;
    let (part, whole) = match progress.keys_total {
        Some(total @ 1..) => (progress.keys_moved.min(total), total),
        // The number of keys is not known yet.
        _ => (progress.slots_done as u64, (progress.slots_total as u64).max(1)),
    };
    let filled = usize::try_from(part * BAR_WIDTH / whole).unwrap_or(0);
    let empty = usize::try_from(BAR_WIDTH).unwrap_or(0).saturating_sub(filled);
    let eta = progress.eta_seconds;
    let eta = eta.map_or_else(String::new, |eta| format!("  {} left", duration(eta)));
    format!(
        "{:9} {}{} {:>3}%  {} keys  {:.0}/s  {}/s{eta}  {}",
        printable(&report.state),
        "█".repeat(filled),
        "░".repeat(empty),
        part * 100 / whole,
        keys(progress),
        progress.keys_per_second,
        bytes_per_second(progress),
        printable(&activity(report).unwrap_or_default()).chars().take(60).collect::<String>(),
    )
    .trim_end()
    .to_owned()
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rounded rate, never negative"
)]
fn bytes_per_second(progress: &Progress) -> String {
    bytes(progress.bytes_per_second.max(0.0) as u64)
}

/// A size with its unit.
pub(super) fn bytes(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..0x10_0000 => format!("{} KB", bytes >> 10),
        // Dividing the remainder, 0 to 1023, by 103 gives one decimal digit, rounded down.
        0x10_0000..0x4000_0000 => format!("{}.{} MB", bytes >> 20, ((bytes >> 10) % 1024) / 103),
        _ => format!("{}.{} GB", bytes >> 30, ((bytes >> 20) % 1024) / 103),
    }
}

/// Seconds as `1:02:03`.
fn duration(seconds: u64) -> String {
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    let seconds = seconds % 60;
    if hours > 0 {
        format!("{hours}:{minutes:02}:{seconds:02}")
    } else {
        format!("{minutes}:{seconds:02}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report() -> MoveReport {
        let report = json!({
            "id": 7, "state": "running", "slots": "0-9", "target": "h:2",
            "created_at": 100, "ended_at": null, "error": null,
            "progress": {
                "slots_done": 4, "slots_total": 10, "keys_total": 2000, "keys_moved": 500,
                "bytes_moved": 5_000_000, "keys_per_second": 250.4,
                "bytes_per_second": 2_500_000.0, "eta_seconds": 6,
            },
            "batches": [
                {"slots": "0-3", "source": "h:1", "phase": "done", "is_turned": false},
                {"slots": "4-9", "source": "h:1", "phase": "moving", "is_turned": true},
            ],
            "big_keys": [
                {"slot": 5, "database": 0, "key": "big", "bytes": 3_145_728, "state": "skipped"},
            ],
            "comparison": {"compared": 10, "changed": 1, "missing": 0, "keys_on_target": 12},
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn a_bar_shows_the_progress() {
        let bar = bar(&report());
        let expected = "running   ███████░░░░░░░░░░░░░░░░░░░░░░░  25%  500 of 2000 keys  250/s  \
                        2.3 MB/s  0:06 left";
        assert_eq!(bar, expected);
    }

    #[test]
    fn a_line_has_the_reason_why_a_move_makes_no_progress() {
        let mut report = report();
        report.error = Some("h:2: cannot be\nreached".to_owned());
        let expected = "move 7 running: 4 of 10 slots, 500 of 2000 keys, 250 keys/s, 2.3 MB/s; \
                        h:2: cannot be reached";
        assert_eq!(line(&report), expected);
    }

    #[test]
    fn waiting_moves_and_paused_rollbacks_are_marked() {
        let mut report = report();
        report.waits_for = Some("slots 1 migrate".to_owned());
        assert!(line(&report).ends_with("; slots 1 migrate"), "{}", line(&report));
        report.state = "paused".into();
        report.is_cancelled = true;
        let details = details(&report, false);
        assert!(details.contains("state      paused, cancelled"), "{details}");
        assert!(details.contains("waits for  slots 1 migrate"), "{details}");
    }

    #[test]
    fn details_list_open_batches_and_big_keys() {
        let text = details(&report(), false);
        assert!(text.contains("4-9    h:1     moving, rolling back  -"), "{text}");
        assert!(!text.contains("0-3"), "{text}");
        assert!(text.contains("big      0         5     3.0 MB  skipped"), "{text}");
        assert!(text.contains("10 keys: 1 changed, 0 missing; the target has 12 keys"), "{text}");
    }

    #[test]
    fn a_table_has_a_line_for_each_move() {
        assert_eq!(table(&[], false), "no slots were moved\n");
        let table = table(&[report()], false);
        assert!(table.contains("7     running  0-9    h:2     4 of 10  500 of 2000  -"), "{table}");
    }
}
