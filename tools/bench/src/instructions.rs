//! Counts the instructions of Keyway per request, and compares them with budgets.
//!
//! Unlike CPU time, the number is nearly the same on every machine and under moderate load. So continuous integration can
//! check it, and a change cannot make requests more expensive without being noticed. It does not include the kernel.
//!
//! Keyway runs in callgrind, a tool of valgrind, which counts only during the measured runs:
//!
//! ```text
//!   warm up ─► counters to zero ─► count ─► redis-benchmark ─► stop counting ─► read the total
//! ```
//!
//! The budgets apply to the build profile `fast`, which `./test --full` uses.
//!
//! Hot keys have their own budget, per counted key. The share of the keys that is counted depends on the requests per second, and
//! so on the machine: in callgrind, it is up to all of them. Their report has a budget, too. It runs once per second, so on a slow
//! machine it would add more to each request. Its cost depends on the keys of that second, so it has its own run with fixed keys.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::fills::timed;
use crate::load::{self, Load};
use crate::operations::{Operation, QUEUE, TRANSACTIONS};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::{Rig, TargetKind};
use crate::workloads::{WORKLOADS, Workload};

/// The maximum number of instructions by workload: per request without hot keys, and per counted key. They were set 5 to 15 %
/// above a measurement. Raise a budget only with a reason in the commit message.
const BUDGETS: [(&str, u64, u64); 4] = [
    ("get64-p1", 6_050, 355),
    ("get64-p16", 1_310, 305),
    ("set64-p128", 1_140, 305),
    ("mget10-p16", 10_490, 755),
];

/// The same for the reports of hot keys in one second, in which [`REPORTED_KEYS`] new keys are read.
const REPORT_BUDGET: u64 = 1_400_000;

/// As many keys as a worker can report at once.
const REPORTED_KEYS: u64 = 512;

/// The seconds that are counted. The coldest keys are only removed in every second or third of them.
const REPORT_SECONDS: u64 = 20;

/// After this many reports, the proxy tracks as many keys as it can.
const WARM_UP_REPORTS: u64 = 8;

/// The same per operation. They vary more, because the number of requests that the proxy handles together does.
const OPERATION_BUDGETS: [(Operation, u64); 2] = [(TRANSACTIONS, 20_000), (QUEUE, 33_200)];

/// Ten placement rules. The keys of the workload only match the last one, and two others have to look at them.
const RULES: &str =
    r"bull:{*}:* rq:* arq:* celery*=c unacked*=c _kombu.*=c *.pidbox*=c queue:* keyword:* key:{*}";

/// The workload that also runs with these rules, and by which factor they may raise its instructions.
const RULES_BUDGET: (&str, f64) = ("get64-p16", 1.15);

/// The functions that count hot keys, and the one that is called once per key.
const HOT_KEYS_MODULE: &str = "actors::session::hot_keys::";
const KEY_FUNCTION: &str = "actors::session::hot_keys::count_key";

/// The function that reports the hot keys of a second.
const REPORT_FUNCTION: &str = "<actors::supervisor::SupervisorActor>::report_hot_keys";

/// callgrind answers within this time.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(60);

/// The instructions of a run.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    total: u64,
    /// The part of them that counts hot keys.
    hot_keys: u64,
    counted_keys: u64,
    /// The part of them that reports hot keys.
    reporting: u64,
    reports: u64,
}

/// Measures all workloads with a budget. Returns the report as Markdown, and whether all budgets are met.
pub(crate) fn measure(processes: &Processes, programs: &Programs) -> Result<(String, bool)> {
    let rig = Rig::start_in_callgrind(processes, programs, "")?;
    let target = rig.target(TargetKind::Keyway)?;
    load::fill(target)?;
    let load = Load { processes, programs, rig: &rig, seconds: 1, client: "" };
    let mut text =
        "| workload | instructions per request | budget | per counted key | budget | |\n\
                    |---|--:|--:|--:|--:|---|\n"
            .to_owned();
    let (mut are_met, mut without_rules) = (true, None);
    for (name, budget, key_budget) in BUDGETS {
        let workload = WORKLOADS.iter().find(|workload| workload.name == name);
        let workload = workload.with_context(|| format!("there is no workload `{name}`"))?;
        let (used, counts) = count(&load, workload)?;
        let per_key = counts.hot_keys as f64 / counts.counted_keys as f64;
        if name == RULES_BUDGET.0 {
            without_rules = Some((workload, used));
        }
        let is_met = used <= budget as f64 && per_key <= key_budget as f64;
        are_met &= is_met;
        let result = if is_met { "ok" } else { "exceeded" };
        let (title, used, per_key) = (workload.title, significant(used), significant(per_key));
        writeln!(text, "| {title} | {used} | {budget} | {per_key} | {key_budget} | {result} |")?;
    }
    for (operation, budget) in OPERATION_BUDGETS {
        let mut run = operation.prepare(target, "")?;
        let (used, _) = count_in(&load, operation.count() as u64, &mut run)?;
        let title = format!("{}, pipeline {}", operation.title, operation.pipeline);
        are_met &= add_row(&mut text, &title, used, budget as f64)?;
    }
    drop(rig);
    let rig = Rig::start_in_callgrind(processes, programs, RULES)?;
    load::fill(rig.target(TargetKind::Keyway)?)?;
    let (workload, plain) = without_rules.context("the workload for rules has no budget")?;
    let (used, _) =
        count(&Load { processes, programs, rig: &rig, seconds: 1, client: "" }, workload)?;
    let title = format!("{}, ten placement rules", workload.title);
    are_met &= add_row(&mut text, &title, used, plain * RULES_BUDGET.1)?;
    drop(rig);
    let used = count_reports(processes, programs)?;
    are_met &= add_row(&mut text, "reports of hot keys, per second", used, REPORT_BUDGET as f64)?;
    Ok((text, are_met))
}

/// Returns the instructions per second that report hot keys. It starts its own proxy, which has seen no other keys.
fn count_reports(processes: &Processes, programs: &Programs) -> Result<f64> {
    let rig = Rig::start_in_callgrind(processes, programs, "")?;
    let mut client = Client::connect(rig.target(TargetKind::Keyway)?.addr)?;
    (0..WARM_UP_REPORTS).try_for_each(|round| report_new_keys(&mut client, round))?;
    let load = Load { processes, programs, rig: &rig, seconds: 1, client: "" };
    let (_, counts) = count_in(&load, REPORT_SECONDS, || {
        (0..REPORT_SECONDS).try_for_each(|second| {
            let ((), time) = timed(|| report_new_keys(&mut client, WARM_UP_REPORTS + second))?;
            // The first report of each second also ages the known keys.
            processes.pause(Duration::from_secs(1).saturating_sub(time))
        })
    })?;
    let (counted, sent) = (counts.counted_keys, REPORT_SECONDS * REPORTED_KEYS);
    ensure!(counted == sent, "the proxy has counted {counted} of {sent} keys");
    // The timer alone causes one call per second, and would leave out the reports that have keys.
    ensure!(counts.reports > REPORT_SECONDS * 3 / 2, "found too few calls of `{REPORT_FUNCTION}`");
    Ok(counts.reporting as f64 / REPORT_SECONDS as f64)
}

/// Causes one report with the keys of this round, whenever the timer of the proxy fires: it cannot divide a single request, and
/// HOTKEYS reports what is left.
fn report_new_keys(client: &mut Client, round: u64) -> Result<()> {
    let keys = Vec::from_iter((0..REPORTED_KEYS).map(|number| format!("key:{round}:{number}")));
    let read = Vec::from_iter(["EXISTS"].into_iter().chain(keys.iter().map(String::as_str)));
    client.call(&read)?;
    client.call(&["HOTKEYS", "RESET"]).map(drop)
}

/// Adds a row that has a single budget. Returns whether it is met.
fn add_row(text: &mut String, title: &str, used: f64, budget: f64) -> Result<bool> {
    let is_met = used <= budget;
    let result = if is_met { "ok" } else { "exceeded" };
    writeln!(text, "| {title} | {} | {} | | | {result} |", significant(used), significant(budget))?;
    Ok(is_met)
}

/// Returns the instructions per request without hot keys, and all counts of the run.
fn count(load: &Load<'_>, workload: &Workload) -> Result<(f64, Counts)> {
    let target = load.rig.target(TargetKind::Keyway)?;
    let requests = workload.whole_requests(workload.warmup_requests);
    load.run(target, workload, workload.whole_requests(requests / 10))?;
    count_in(load, requests, || load.run(target, workload, requests).map(drop))
}

/// The same for a run with this number of requests.
fn count_in(
    load: &Load<'_>,
    requests: u64,
    run: impl FnOnce() -> Result<()>,
) -> Result<(f64, Counts)> {
    let pid = load.rig.served_by(load.rig.target(TargetKind::Keyway)?)?.pid().to_string();
    let control = |arguments: &[&str]| {
        let mut command = Command::new("callgrind_control");
        command.args(arguments).arg(&pid);
        let log = load.rig.dir().join("callgrind_control.log");
        load.processes.run("callgrind_control", &mut command, &log, CONTROL_TIMEOUT)
    };
    control(&["--zero"])?;
    control(&["--instr=on"])?;
    run()?;
    control(&["--instr=off"])?;
    control(&["--dump"])?;
    let counts = newest_counts(load.rig.dir())?;
    let used = counts.total.saturating_sub(counts.hot_keys + counts.reporting);
    Ok((used as f64 / requests as f64, counts))
}

/// The counts of the last dump. callgrind numbers them.
fn newest_counts(dir: &Path) -> Result<Counts> {
    let mut newest = None;
    for entry in fs::read_dir(dir).context("list the dumps of callgrind")? {
        let path = entry.context("list the dumps of callgrind")?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_prefix("callgrind.out.").and_then(|number| number.parse().ok());
        newest = newest.max(number.map(|number: u32| (number, path)));
    }
    let (_, path) = newest.context("callgrind has written no dump")?;
    let text = fs::read(&path).with_context(|| format!("read `{}`", path.display()))?;
    let counts = counts_of(&String::from_utf8_lossy(&text)).context("parse the dump")?;
    ensure!(counts.total > 0, "callgrind has counted nothing");
    ensure!(
        counts.counted_keys > 0,
        "found no call of `{KEY_FUNCTION}`: the program needs its symbols"
    );
    Ok(counts)
}

/// Parses a dump. `fn=` begins a function, and `cfn=` names one that it calls. `calls=` has the number of these calls, and
/// the line after it their instructions.
fn counts_of(dump: &str) -> Option<Counts> {
    let mut counts = Counts { total: total_of(dump)?, ..Counts::default() };
    let (mut caller, mut called) = ("", "");
    let number = |line: &str, column| line.split(' ').nth(column)?.parse::<u64>().ok();
    let mut lines = dump.lines();
    while let Some(line) = lines.next() {
        match line.split_once('=') {
            Some(("fn", name)) => caller = name,
            Some(("cfn", name)) => called = name,
            Some(("calls", calls)) => {
                if called == KEY_FUNCTION {
                    counts.counted_keys += number(calls, 0)?;
                }
                if called == REPORT_FUNCTION {
                    counts.reports += number(calls, 0)?;
                    counts.reporting += number(lines.next()?, 1).unwrap_or(0);
                } else if is_entry(called) && !caller.starts_with(HOT_KEYS_MODULE) {
                    counts.hot_keys += number(lines.next()?, 1).unwrap_or(0);
                }
            }
            _ => {}
        }
    }
    Some(counts)
}

/// Whether other modules call a function to count hot keys. Closures are part of the function that has created them.
fn is_entry(function: &str) -> bool {
    function.strip_prefix(HOT_KEYS_MODULE).is_some_and(|name| !name.contains("closure"))
}

/// The number of instructions in a dump: its last line with a total.
fn total_of(dump: &str) -> Option<u64> {
    let line = dump
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("totals: ").or_else(|| line.strip_prefix("summary: ")));
    line?.split_whitespace().next()?.parse().ok()
}
