//! Measures slot updates under load: how long they take, and how long requests for the slots wait.
//!
//! Only Keyway is measured, with two Redis servers. The admin API assigns slots alternately to both
//! servers, without load and with GET requests at several pipeline depths: first with one slot per
//! update and an update every few milliseconds, then with all slots in each update.
//!
//! The duration is measured here, from the first byte of the request to the last byte of the
//! response. The time for which requests wait is taken from the log of the proxy. The keys are not
//! moved: for the proxy, a GET without a result takes the same time.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::client::AdminClient;
use crate::machine::Machine;
use crate::processes::{Process, Processes};
use crate::programs::Programs;
use crate::targets::{Rig, TargetKind};
use crate::workloads::{WORKLOADS, Workload};

/// All slots.
const SLOTS: u32 = 1024;

/// The workloads for the load.
const LOADS: [&str; 3] = ["get64-p1", "get64-p16", "get64-p128"];

/// The pause between two updates.
const PAUSE: Duration = Duration::from_millis(5);

/// The number of updates of all slots.
const FULL_FILLS: u32 = 100;

/// The load runs for this time before the first update.
const WARM_UP: Duration = Duration::from_secs(1);

/// More requests than a run can have. The load is stopped instead.
const UNLIMITED_REQUESTS: u32 = 2_000_000_000;

/// The proxy writes its log asynchronously. Number of attempts to read it, and the pause between
/// them.
const LOG_ATTEMPTS: u32 = 100;
const LOG_INTERVAL: Duration = Duration::from_millis(50);

/// The results for one type of update with one load.
struct Times {
    load: &'static str,
    slots: u32,
    answers: Vec<Duration>,
    held: Vec<Duration>,
}

/// Runs the benchmark and returns the report as Markdown.
pub(crate) fn measure(processes: &Processes, programs: &Programs, seconds: u32) -> Result<String> {
    let machine = Machine::look()?;
    let rig = Rig::start_for_fills(processes, programs)?;
    let mut all = Vec::new();
    let loads = LOADS.map(|name| WORKLOADS.iter().find(|workload| workload.name == name));
    for workload in std::iter::once(None).chain(loads) {
        // Dropping it stops the load.
        let load = workload.map(|workload| start_load(processes, programs, &rig, workload));
        let _load = load.transpose()?;
        processes.pause(WARM_UP)?;
        let title = workload.map_or("none", |workload| workload.title);
        let fills = seconds * 1000 / u32::try_from(PAUSE.as_millis()).unwrap_or(u32::MAX);
        all.push(measure_fills(processes, &rig, title, 1, fills)?);
        all.push(measure_fills(processes, &rig, title, SLOTS, FULL_FILLS)?);
    }
    Ok(report(&machine, &all))
}

fn start_load(
    processes: &Processes,
    programs: &Programs,
    rig: &Rig,
    workload: &Workload,
) -> Result<Process> {
    let mut command = Command::new(&programs.redis_benchmark.path);
    command.args(["-q", "-h", "127.0.0.1"]);
    for (flag, value) in [
        ("-p", rig.target(TargetKind::Keyway)?.addr.port().into()),
        ("-c", workload.connections),
        ("-P", workload.pipeline),
        ("-r", workload.key_set.keys),
        ("-n", UNLIMITED_REQUESTS),
    ] {
        command.args([flag, &value.to_string()]);
    }
    command.args(workload.command());
    processes.spawn("redis-benchmark", &mut command, &rig.dir().join("redis-benchmark.log"))
}

/// Updates this number of slots at a time, alternately for both servers.
fn measure_fills(
    processes: &Processes,
    rig: &Rig,
    load: &'static str,
    slots: u32,
    fills: u32,
) -> Result<Times> {
    let mut admin = AdminClient::connect(rig.admin()?)?;
    let held_before = held(rig)?.len();
    let mut answers = Vec::new();
    for number in 0..fills {
        // All slots are assigned to the second server one after the other, then back to the first.
        let round = number * slots / SLOTS + 1;
        let backend = rig.backends.iter().cycle().nth((round % 2) as usize);
        let addr = backend.context("there is no backend")?.addr;
        let first = number * slots % SLOTS;
        let body: Vec<String> = (first..first + slots)
            .map(|slot| {
                format!(r#"{{"id":{slot},"backend_addr":"{addr}","backend_addr_group_id":1}}"#)
            })
            .collect();
        answers.push(admin.fill(&format!("[{}]", body.join(",")))?);
        processes.pause(PAUSE)?;
    }
    let wanted = held_before + answers.len();
    let mut times = held(rig)?;
    for _ in 0..LOG_ATTEMPTS {
        if times.len() >= wanted {
            break;
        }
        processes.pause(LOG_INTERVAL)?;
        times = held(rig)?;
    }
    ensure!(times.len() == wanted, "the log of the proxy does not have one line per update");
    Ok(Times { load, slots, answers, held: times.split_off(held_before) })
}

/// Returns for how long requests waited in all updates so far, from the log of the proxy.
fn held(rig: &Rig) -> Result<Vec<Duration>> {
    let path = rig.keyway_log();
    let log = fs::read_to_string(&path).with_context(|| format!("read `{}`", path.display()))?;
    Ok(log.lines().filter_map(parse_held).collect())
}

/// Returns the time in a line of the log, in both log formats.
pub(crate) fn parse_held(line: &str) -> Option<Duration> {
    let (_, rest) = line.split_once("held_us")?;
    let digits: String =
        rest.chars().skip_while(|c| !c.is_ascii_digit()).take_while(char::is_ascii_digit).collect();
    digits.parse().ok().map(Duration::from_micros)
}

/// Returns the duration of a function call.
#[expect(clippy::disallowed_methods, reason = "this program measures time")]
pub(crate) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
    let started = Instant::now();
    let result = work()?;
    Ok((result, started.elapsed()))
}

fn report(machine: &Machine, all: &[Times]) -> String {
    let mut text = format!(
        "{}, {} cores, Linux {}, {}\n\n\
         | load (50 connections) | slots per fill | fills | order p50 | p99 | max | held p50 | p99 | max |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|--:|\n",
        machine.cpu_model, machine.cores, machine.kernel, machine.date
    );
    for times in all {
        let (fills, slots) = (times.answers.len(), times.slots);
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "| {} | {slots} | {fills} | {} | {} |",
            times.load,
            columns(&times.answers),
            columns(&times.held)
        );
    }
    text.push_str("\nTimes in milliseconds.\n");
    text
}

/// Formats the median, the 99th percentile and the maximum.
pub(crate) fn columns(times: &[Duration]) -> String {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    let at = |percent: usize| {
        let index = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
        let time = sorted.get(index).copied().unwrap_or_default();
        format!("{:.2}", time.as_secs_f64() * 1000.0)
    };
    format!("{} | {} | {}", at(50), at(99), at(100))
}
