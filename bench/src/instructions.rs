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
//! The budgets apply to the build profile `fast`, which the tests use. Hot keys are found in a sample that depends on the
//! requests per second, so the numbers vary by some percent, and by 30 % and more on an overloaded machine.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::load::{self, Load};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::{Rig, TargetKind};
use crate::workloads::{WORKLOADS, Workload};

/// The maximum number of instructions per request, by workload: about 15 % more than measured. Raise a budget only with a
/// reason in the commit message.
const BUDGETS: [(&str, u64); 4] =
    [("get64-p1", 6_750), ("get64-p16", 1_560), ("set64-p128", 1_380), ("mget10-p16", 13_400)];

/// callgrind answers within this time.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures all workloads with a budget. Returns the report as Markdown, and whether all budgets are met.
pub(crate) fn measure(processes: &Processes, programs: &Programs) -> Result<(String, bool)> {
    let rig = Rig::start_in_callgrind(processes, programs)?;
    let target = rig.target(TargetKind::Keyway)?;
    load::fill(target)?;
    let load = Load { processes, programs, rig: &rig, seconds: 1 };
    let mut text =
        "| workload | instructions per request | budget | |\n|---|--:|--:|---|\n".to_owned();
    let mut are_met = true;
    for (name, budget) in BUDGETS {
        let workload = WORKLOADS.iter().find(|workload| workload.name == name);
        let workload = workload.with_context(|| format!("there is no workload `{name}`"))?;
        let used = count(&load, workload)?;
        let is_met = used <= budget as f64;
        are_met &= is_met;
        let result = if is_met { "ok" } else { "exceeded" };
        let used = significant(used);
        writeln!(text, "| {} | {used} | {budget} | {result} |", workload.title)?;
    }
    Ok((text, are_met))
}

fn count(load: &Load<'_>, workload: &Workload) -> Result<f64> {
    let target = load.rig.target(TargetKind::Keyway)?;
    let pid = load.rig.served_by(target)?.pid().to_string();
    let control = |arguments: &[&str]| {
        let mut command = Command::new("callgrind_control");
        command.args(arguments).arg(&pid);
        let log = load.rig.dir().join("callgrind_control.log");
        load.processes.run("callgrind_control", &mut command, &log, CONTROL_TIMEOUT)
    };
    let requests = workload.whole_requests(workload.warmup_requests);
    load.run(target, workload, workload.whole_requests(requests / 10))?;
    control(&["--zero"])?;
    control(&["--instr=on"])?;
    load.run(target, workload, requests)?;
    control(&["--instr=off"])?;
    control(&["--dump"])?;
    let total = newest_total(load.rig.dir())?;
    Ok(total as f64 / requests as f64)
}

/// The total of the last dump. callgrind numbers them.
fn newest_total(dir: &Path) -> Result<u64> {
    let mut newest = None;
    for entry in fs::read_dir(dir).context("list the dumps of callgrind")? {
        let path = entry.context("list the dumps of callgrind")?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let number = name.strip_prefix("callgrind.out.").and_then(|number| number.parse().ok());
        newest = newest.max(number.map(|number: u32| (number, path)));
    }
    let (_, path) = newest.context("callgrind has written no dump")?;
    let text = fs::read(&path).with_context(|| format!("read `{}`", path.display()))?;
    let total = total_of(&String::from_utf8_lossy(&text)).context("find the total in the dump")?;
    ensure!(total > 0, "callgrind has counted nothing");
    Ok(total)
}

/// The number of instructions in a dump: its last line with a total.
fn total_of(dump: &str) -> Option<u64> {
    let line = dump
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("totals: ").or_else(|| line.strip_prefix("summary: ")));
    line?.split_whitespace().next()?.parse().ok()
}
