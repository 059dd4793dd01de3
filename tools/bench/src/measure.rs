//! Reads the CPU time and memory of a process, and computes medians.
//!
//! CPU time is the sum of `/proc/PID/task/*/schedstat` over all threads, in nanoseconds. If the
//! kernel does not support it, `utime + stime` of `/proc/PID/stat` is used, in ticks of 10 ms. For
//! runs of several seconds, the error is then about one percent.
//!
//! The sum does not include threads that have ended. None of the measured programs ends threads
//! while it serves requests.

#[cfg(test)]
mod tests;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

/// Ticks per second of `/proc/PID/stat`: `USER_HZ`, which is 100 on all Linux platforms of Redis.
const TICKS_PER_SECOND: u64 = 100;

/// Returns the CPU time of a process since its start, in user and kernel mode.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration> {
    match schedstat_time(pid) {
        Some(time) if !time.is_zero() => Ok(time),
        _ => read_stat(pid, parse_stat),
    }
}

/// Returns the CPU time of a process in user mode. The kernel estimates it from samples.
pub(crate) fn user_time(pid: u32) -> Result<Duration> {
    read_stat(pid, |text| stat_time(text, 14))
}

fn read_stat(pid: u32, parse: fn(&str) -> Option<Duration>) -> Result<Duration> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("read `{path}`"))?;
    parse(&text).with_context(|| format!("find the CPU time in `{path}`"))
}

/// Returns the resident memory of a process in bytes.
pub(crate) fn resident_bytes(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).with_context(|| format!("read `{path}`"))?;
    parse_resident(&text).with_context(|| format!("find VmRSS in `{path}`"))
}

/// Returns the maximum resident memory of a process since its start, in bytes.
pub(crate) fn peak_bytes(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).with_context(|| format!("read `{path}`"))?;
    parse_memory(&text, "VmHWM:").with_context(|| format!("find VmHWM in `{path}`"))
}

/// Returns the sum over all threads. `None` if the kernel does not support it.
fn schedstat_time(pid: u32) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    for thread in fs::read_dir(format!("/proc/{pid}/task")).ok()? {
        let text = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        sum += parse_schedstat(&text)?;
    }
    Some(sum)
}

/// The first field is the CPU time in nanoseconds.
fn parse_schedstat(text: &str) -> Option<Duration> {
    text.split_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}

/// `utime + stime`, fields 14 and 15.
fn parse_stat(text: &str) -> Option<Duration> {
    Some(stat_time(text, 14)? + stat_time(text, 15)?)
}

fn stat_time(text: &str, field: usize) -> Option<Duration> {
    // Field 2 is the name of the program in brackets, which can contain spaces and brackets. Field
    // 3 follows the last bracket.
    let (_, fields) = text.rsplit_once(')')?;
    let ticks: u64 = fields.split_whitespace().nth(field - 3)?.parse().ok()?;
    Some(Duration::from_millis(ticks * (1000 / TICKS_PER_SECOND)))
}

fn parse_resident(status: &str) -> Option<u64> {
    parse_memory(status, "VmRSS:")
}

/// A line such as `VmRSS:   1234 kB`.
fn parse_memory(status: &str, name: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = value.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// The median, minimum and maximum over all rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Summarizes values in any order. `None` if there are none.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = values.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        // The average of the two middle values, which are the same for an odd number of values.
        let lower = *sorted.get((sorted.len() - 1) / 2)?;
        let upper = *sorted.get(sorted.len() / 2)?;
        Some(Self { median: f64::midpoint(lower, upper), min, max })
    }
}

/// The median of the ratios of some rounds with their range, and from six rounds on with its 95 % confidence interval. Empty
/// without any.
pub(crate) fn ratio_cell(ratios: impl IntoIterator<Item = f64>) -> String {
    let mut sorted = Vec::from_iter(ratios);
    sorted.sort_by(f64::total_cmp);
    let Some(Spread { median, min, max }) = Spread::of(sorted.iter().copied()) else {
        return String::new();
    };
    let interval = outside_interval(sorted.len())
        .and_then(|count| Some((sorted.get(count)?, sorted.iter().nth_back(count)?)));
    let interval =
        interval.map(|(low, high)| format!(", 95 %: {low:.2}-{high:.2}")).unwrap_or_default();
    format!("{median:.2} [{min:.2}-{max:.2}{interval}]")
}

/// How many of the smallest values, and of the largest, lie outside of that interval. Each value is below the true median with a
/// chance of one half, whatever their distribution.
fn outside_interval(values: usize) -> Option<usize> {
    let (mut chance, mut sum) = (0.5_f64.powf(values as f64), 0.0);
    let is_unlikely = |below: &usize| {
        sum += chance;
        chance *= (values - below) as f64 / (below + 1) as f64;
        sum <= 0.025
    };
    (0..values / 2).take_while(is_unlikely).last()
}
