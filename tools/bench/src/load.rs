//! Runs redis-benchmark with one target.
//!
//! First, a warm-up determines the number of requests for the requested duration. The CPU times of
//! the proxy and of the servers are read before and after the run, and the difference is divided by
//! the number of requests. This number is exact: it fills the pipelines of redis-benchmark evenly,
//! redis-benchmark fails at the first error reply, and the counters of the servers must have
//! increased by this number. So a proxy cannot reply without using a server.

#[cfg(test)]
mod tests;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::measure::{cpu_time, resident_bytes, user_time};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::{Rig, Target};
use crate::workloads::{LARGE, SMALL, Verb, Workload};

/// Timeout in addition to the planned duration of a run.
const RUN_LIMIT_FACTOR: u32 = 10;
const RUN_LIMIT_MIN: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) requests_per_second: u64,
    /// CPU time of the proxy. `None` for the direct target.
    pub(crate) proxy_cpu_us: Option<f64>,
    /// Its part outside of the kernel.
    pub(crate) user_cpu_us: Option<f64>,
    /// CPU time of all servers together.
    pub(crate) backend_cpu_us: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) resident_bytes: u64,
}

/// The output of redis-benchmark.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Summary {
    requests_per_second: u64,
    p50_ms: f64,
    p99_ms: f64,
}

/// The counters of the servers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Counters {
    keys_read: u64,
    sets: u64,
}

/// Writes all keys through the target, so that it finds them later.
pub(crate) fn fill(target: &Target) -> Result<()> {
    let mut client = Client::connect(target.addr)?;
    for key_set in [SMALL, LARGE] {
        client.fill(key_set.names(), &key_set.value())?;
    }
    Ok(())
}

/// Runs the load.
pub(crate) struct Load<'a> {
    pub(crate) processes: &'a Processes,
    pub(crate) programs: &'a Programs,
    pub(crate) rig: &'a Rig,
    /// Approximate duration of a run in seconds.
    pub(crate) seconds: u32,
    /// Further arguments of redis-benchmark.
    pub(crate) client: &'a str,
}

impl Load<'_> {
    /// Runs the warm-up and one measured run.
    pub(crate) fn measure(&self, target: &Target, workload: &Workload) -> Result<Sample> {
        let warmup =
            self.run(target, workload, workload.whole_requests(workload.warmup_requests))?;
        let wanted = warmup.requests_per_second * u64::from(self.seconds);
        let requests = workload.whole_requests(wanted);
        let counters = self.counters()?;
        let user_time = || target.proxy().map(|process| user_time(process.pid())).transpose();
        let user = user_time()?;
        let (proxy, backends) = self.cpu_times(target)?;
        let summary = self.run(target, workload, requests)?;
        let (proxy_after, backends_after) = self.cpu_times(target)?;
        let user_used = user_time()?.zip(user).map(|(after, before)| after.saturating_sub(before));
        check_counters(workload, requests, counters, self.counters()?)?;

        let proxy_used = proxy_after.zip(proxy).map(|(after, before)| after.saturating_sub(before));
        let backends_used = backends_after.saturating_sub(backends);
        Ok(Sample {
            requests_per_second: summary.requests_per_second,
            proxy_cpu_us: proxy_used.map(|used| us_per_request(used, requests)),
            user_cpu_us: user_used.map(|used| us_per_request(used, requests)),
            backend_cpu_us: us_per_request(backends_used, requests),
            p50_ms: summary.p50_ms,
            p99_ms: summary.p99_ms,
            resident_bytes: resident_bytes(self.rig.served_by(target)?.pid())?,
        })
    }

    /// Sends this number of requests.
    pub(crate) fn run(
        &self,
        target: &Target,
        workload: &Workload,
        requests: u64,
    ) -> Result<Summary> {
        let mut command = Command::new(&self.programs.redis_benchmark.path);
        command.args(["--csv", "-h", "127.0.0.1"]);
        for (flag, value) in [
            ("-p", u64::from(target.addr.port())),
            ("-c", u64::from(workload.connections)),
            ("-P", u64::from(workload.pipeline)),
            ("-r", u64::from(workload.key_set.keys)),
            ("-n", requests),
        ] {
            command.args([flag, &value.to_string()]);
        }
        command.args(self.client.split_whitespace()).args(workload.command());
        let log = self.rig.dir().join("redis-benchmark.log");
        let limit = RUN_LIMIT_MIN + Duration::from_secs(self.seconds.into()) * RUN_LIMIT_FACTOR;
        let outcome = self.processes.run("redis-benchmark", &mut command, &log, limit);
        // If a server has stopped, report that instead.
        self.rig.served_by(target)?.check_running()?;
        let text = outcome?;
        parse_csv(&text).with_context(|| format!("parse the output of redis-benchmark `{text}`"))
    }

    fn cpu_times(&self, target: &Target) -> Result<(Option<Duration>, Duration)> {
        let proxy = target.proxy().map(|process| cpu_time(process.pid())).transpose()?;
        let mut backends = Duration::ZERO;
        for backend in &self.rig.backends {
            backends += cpu_time(backend.process.pid())?;
        }
        Ok((proxy, backends))
    }

    fn counters(&self) -> Result<Counters> {
        let mut sum = Counters::default();
        for backend in &self.rig.backends {
            let info = Client::connect(backend.addr)?.call(&["INFO", "all"])?;
            let counters = parse_info(&info).context("find the counters in INFO")?;
            sum.keys_read += counters.keys_read;
            sum.sets += counters.sets;
        }
        Ok(sum)
    }
}

fn us_per_request(used: Duration, requests: u64) -> f64 {
    used.as_secs_f64() * 1e6 / requests as f64
}

/// Returns an error if the counters of the servers do not have the expected values.
fn check_counters(
    workload: &Workload,
    requests: u64,
    before: Counters,
    after: Counters,
) -> Result<()> {
    let (what, expected, done) = match workload.verb {
        Verb::Get | Verb::Mget(_) => {
            let expected = requests * workload.keys_read_per_request();
            ("keys found", expected, after.keys_read.saturating_sub(before.keys_read))
        }
        Verb::Set => ("SET commands", requests, after.sets.saturating_sub(before.sets)),
    };
    ensure!(done == expected, "the servers counted {done} {what} instead of {expected}");
    Ok(())
}

/// Parses the last line: the command in quotes, then rps, avg, min, p50, p95, p99, max.
fn parse_csv(text: &str) -> Option<Summary> {
    // Only the command can contain commas, so the fields are counted from the end.
    let mut fields = text.lines().last()?.rsplit(',').map(|field| field.trim_matches('"'));
    let p99_ms = fields.nth(1)?.parse().ok()?;
    let p50_ms = fields.nth(1)?.parse().ok()?;
    let rate = fields.nth(2)?;
    // Rounded to whole requests. A rate of `inf` is refused.
    let requests_per_second = rate.split('.').next()?.parse().ok()?;
    Some(Summary { requests_per_second, p50_ms, p99_ms })
}

/// Finds the number of keys read and of SET commands in the reply to `INFO all`.
fn parse_info(info: &str) -> Option<Counters> {
    let keys_read = info.lines().find_map(|line| line.strip_prefix("keyspace_hits:"))?;
    // The line is missing if there was no SET.
    let sets = match info.lines().find_map(|line| line.strip_prefix("cmdstat_set:calls=")) {
        Some(fields) => fields.split(',').next()?.parse().ok()?,
        None => 0,
    };
    Some(Counters { keys_read: keys_read.trim().parse().ok()?, sets })
}
