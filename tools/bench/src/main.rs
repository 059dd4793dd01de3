//! Compares Keyway with other proxies and with Redis itself.
//!
//! ```text
//!   for each round:  for each workload:  for each target, in rotated order:
//!       warm up -> measure one run            (load.rs, with redis-benchmark)
//!   for each target: hold idle connections     (idle.rs)
//!   then: medians, ratios, floors              (report.rs)
//! ```
//!
//! Other options measure only Keyway: `--fills` slot updates under load (fills.rs), `--migration`
//! the effect of slot migrations on clients (migration.rs), `--bulk-move` the speed of slot
//! migrations (bulk_move.rs), `--unread` the effect of clients that do not read large replies
//! (unread.rs), and `--instructions` the instructions per request (instructions.rs). `--security`
//! measures TLS and restricted users (security.rs), and `--operations` transactions, queues and more (operations.rs).
//! `--neighbours` measures a light client beside heavy ones (neighbours.rs), and `--tcp` a TCP service (tcp.rs).
//!
//! The most important result is the CPU time of the proxy per request. Requests per second are
//! limited by the machine, because load generator, proxy and servers run on it together.
//!
//! All started processes are stopped at the end, also after errors and signals (processes.rs).
//! README.md describes the usage and the results.

mod bulk_move;
mod client;
mod durability;
mod fills;
mod hot_reads;
mod idle;
mod instructions;
mod keys;
mod load;
mod machine;
mod measure;
mod migration;
mod neighbours;
mod operations;
mod outages;
mod processes;
mod programs;
mod relay;
mod report;
mod security;
mod targets;
mod tcp;
mod unread;
mod workloads;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Parser, value_parser};

use crate::load::Load;
use crate::machine::Machine;
use crate::neighbours::Neighbours;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::{Report, Rounds, significant};
use crate::targets::{Rig, TargetKind};
use crate::workloads::{IDLE, WORKLOADS};

/// The exit status of a program that was interrupted, as in shells.
const EXIT_INTERRUPTED: u8 = 130;

/// Compares Keyway with nutcracker, haproxy and direct Redis, interleaved in one run.
#[derive(Debug, Parser)]
struct Options {
    /// Number of rounds. Results are the median over them.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,

    /// Approximate duration of each run in seconds.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,

    /// Run only these workloads.
    #[arg(long, value_delimiter = ',', value_name = "WORKLOAD",
          value_parser = PossibleValuesParser::new(workloads::names()))]
    only: Vec<String>,

    /// Run only these targets.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "TARGET",
        value_enum,
        default_value = "keyway,nutcracker,haproxy,direct"
    )]
    targets: Vec<TargetKind>,

    /// Path of the keyway binary, which should be a release build.
    #[arg(long, value_name = "PATH", default_value = "target/release/keyway")]
    keyway: PathBuf,

    /// Another keyway binary to compare with, for example from before a change.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,

    /// The program of predixy, to compare with it, too.
    #[arg(long, value_name = "PATH")]
    predixy: Option<PathBuf>,

    /// The number of workers of Keyway. The baseline and the other proxies have one.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=256))]
    workers: u32,

    /// Put Keyway in front of a Redis Cluster.
    #[arg(long)]
    cluster: bool,

    /// Exit with status 1 if a floor is missed.
    #[arg(long)]
    floors: bool,

    /// Measure slot updates under load instead, only with Keyway.
    #[arg(long, conflicts_with_all = ["rounds", "only", "targets", "baseline", "floors"])]
    fills: bool,

    /// Measure the effect of slot migrations on clients instead, only with Keyway.
    #[arg(long, conflicts_with_all = ["rounds", "only", "targets", "baseline", "floors", "fills"])]
    migration: bool,

    /// Measure the speed of slot migrations instead, compared with those of Valkey 9.
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "only", "targets", "baseline", "floors", "fills", "migration"])]
    bulk_move: bool,

    /// The server for `--bulk-move` and `--outages`; `.ci/programs valkey` installs it.
    #[arg(long, value_name = "PATH", default_value = "target/valkey/bin/valkey-server")]
    valkey: PathBuf,

    /// Measure the effect of clients that do not read large replies instead, only with Keyway.
    #[arg(long, conflicts_with_all = ["rounds", "only", "targets", "baseline", "floors", "fills", "migration", "bulk_move"])]
    unread: bool,

    /// Count the instructions of Keyway per request instead, and exit with status 1 if a budget is exceeded.
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread"])]
    instructions: bool,

    /// Measure the cost of TLS, compared with haproxy, and of restricted users instead.
    #[arg(long, conflicts_with_all = ["only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions"])]
    security: bool,

    /// Measure transactions, queues, scripts, messages, connections and a server that hangs instead.
    #[arg(long, conflicts_with_all = ["seconds", "only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security"])]
    operations: bool,

    /// Measure the cost of durable writes instead.
    #[arg(long, conflicts_with_all = ["only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations"])]
    durability: bool,

    /// With `--durability`: measure the cost of `appendfsync always`, on the disk of the temporary directory.
    #[arg(long, requires = "durability")]
    fsync: bool,

    /// Measure an import, a backup and a load instead, beside the synchronization of a replica.
    #[arg(long, conflicts_with_all = ["seconds", "only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations", "durability"])]
    keys: bool,

    /// Measure the effect of merging the reads of a hot key instead.
    #[arg(long, conflicts_with_all = ["only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations", "durability", "keys"])]
    hot_reads: bool,

    /// Measure the time without a write after faults instead, beside Redis Sentinel and a Valkey cluster.
    #[arg(long, conflicts_with_all = ["seconds", "only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations", "durability", "keys", "hot_reads"])]
    outages: bool,

    /// Measure the latency of a light client beside heavy ones instead.
    #[arg(long, conflicts_with_all = ["only", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations", "durability", "keys", "hot_reads", "outages"])]
    neighbours: bool,

    /// Measure a TCP service of a file of Samaritan instead, compared with haproxy.
    #[arg(long, conflicts_with_all = ["only", "targets", "baseline", "floors", "fills", "migration", "bulk_move", "unread", "instructions", "security", "operations", "durability", "keys", "hot_reads", "outages", "neighbours"])]
    tcp: bool,

    /// Also write the report to this file.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

impl Options {
    fn has_workload(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// The targets without duplicates.
    fn kinds(&self) -> Vec<TargetKind> {
        let baseline = self.baseline.as_ref().map(|_| TargetKind::Baseline);
        let predixy = self.predixy.as_ref().map(|_| TargetKind::Predixy);
        let kinds: BTreeSet<_> =
            self.targets.iter().copied().chain(baseline).chain(predixy).collect();
        kinds.into_iter().collect()
    }

    fn programs(&self, kinds: &[TargetKind]) -> Result<Programs> {
        let mut programs = Programs::find(kinds, &self.keyway)?;
        if let Some(baseline) = &self.baseline {
            programs.add_baseline(baseline)?;
        }
        if let Some(predixy) = &self.predixy {
            programs.add_predixy(predixy)?;
        }
        Ok(programs)
    }

    fn check(&self) -> Result<()> {
        let has = |kind| self.targets.contains(&kind);
        ensure!(
            !self.floors || (has(TargetKind::Keyway) && has(TargetKind::Nutcracker)),
            "--floors compares keyway with nutcracker: --targets must have both"
        );
        Ok(())
    }
}

fn main() -> ExitCode {
    let processes = Processes::default();
    match run(&Options::parse(), &processes) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(_) if processes.is_interrupted() => {
            tell("interrupted");
            ExitCode::from(EXIT_INTERRUPTED)
        }
        Err(error) => {
            tell(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// The report of a measurement that needs no other proxy, if one is chosen.
fn measure_keyway(options: &Options, processes: &Processes) -> Result<Option<String>> {
    let programs = || Programs::find(&[TargetKind::Keyway], &options.keyway);
    let Options { rounds, seconds, .. } = *options;
    Ok(Some(match () {
        () if options.fsync => {
            durability::fsync::measure(processes, &programs()?, rounds, seconds)?
        }
        () if options.durability => durability::measure(processes, &programs()?, rounds, seconds)?,
        () if options.hot_reads => hot_reads::measure(processes, &programs()?, rounds, seconds)?,
        () if options.outages => {
            outages::measure(processes, &programs()?, &options.valkey, rounds)?
        }
        () if options.keys => keys::measure(processes, &programs()?, rounds)?,
        () if options.unread => unread::measure(processes, &programs()?, seconds)?,
        () if options.fills => fills::measure(processes, &programs()?, seconds)?,
        () if options.migration => migration::measure(processes, &programs()?, seconds)?,
        () => return Ok(None),
    }))
}

/// Runs the benchmark. Returns false if `--floors` is set and a floor is missed.
fn run(options: &Options, processes: &Processes) -> Result<bool> {
    options.check()?;
    processes.kill_on_signals()?;
    if options.bulk_move {
        let mut programs = Programs::find(&[TargetKind::Keyway], &options.keyway)?;
        programs.use_server(&options.valkey)?;
        publish(options, &bulk_move::measure(processes, &programs)?)?;
        return Ok(true);
    }
    if options.instructions {
        let mut programs = Programs::find(&[TargetKind::Keyway], &options.keyway)?;
        programs.find_valgrind()?;
        let (report, are_met) = instructions::measure(processes, &programs)?;
        publish(options, &report)?;
        return Ok(are_met);
    }
    if options.security {
        let programs = Programs::find(&[TargetKind::Keyway, TargetKind::Haproxy], &options.keyway)?;
        publish(
            options,
            &security::measure(processes, &programs, options.rounds, options.seconds)?,
        )?;
        return Ok(true);
    }
    if options.tcp {
        let programs = Programs::find(&tcp::TARGETS, &options.keyway)?;
        publish(options, &tcp::measure(processes, &programs, options.rounds, options.seconds)?)?;
        return Ok(true);
    }
    if options.neighbours {
        let mut kinds = options.kinds();
        // It shares no connection.
        kinds.retain(|kind| *kind != TargetKind::Haproxy);
        let programs = &options.programs(&kinds)?;
        let Options { rounds, seconds, .. } = *options;
        publish(options, &Neighbours { processes, programs, rounds, seconds }.measure(&kinds)?)?;
        return Ok(true);
    }
    if let Some(report) = measure_keyway(options, processes)? {
        publish(options, &report)?;
        return Ok(true);
    }
    if options.has_workload(IDLE) {
        idle::raise_open_files()?;
    }
    if options.operations {
        let mut kinds = options.kinds();
        kinds.retain(|kind| !matches!(kind, TargetKind::Haproxy | TargetKind::Direct));
        let programs = options.programs(&kinds)?;
        publish(options, &operations::measure(processes, &programs, &kinds, options.rounds)?)?;
        return Ok(true);
    }
    let programs = options.programs(&options.kinds())?;
    let report = measure(options, processes, &programs)?;
    publish(options, &report.to_string())?;
    if options.floors && !report.are_floors_met() {
        tell("a floor is missed");
        return Ok(false);
    }
    Ok(true)
}

/// Prints the report and writes it to the file, if requested.
fn publish(options: &Options, text: &str) -> Result<()> {
    io::stdout().write_all(text.as_bytes()).context("print the report")?;
    if let Some(path) = &options.markdown {
        fs::write(path, text).with_context(|| format!("write `{}`", path.display()))?;
    }
    Ok(())
}

/// Measures all rounds.
fn measure(options: &Options, processes: &Processes, programs: &Programs) -> Result<Report> {
    let mut kinds = options.kinds();
    let chosen = WORKLOADS.iter().filter(|workload| options.has_workload(workload.name));
    let mut report = Report {
        machine: Machine::look()?,
        versions: programs.versions().into_iter().map(str::to_owned).collect(),
        rounds: options.rounds,
        seconds: options.seconds,
        loads: chosen.map(|workload| (*workload, Rounds::new())).collect(),
        idle: Rounds::new(),
    };
    let rig = Rig::start(processes, programs, &kinds, options.cluster, options.workers)?;
    for target in &rig.targets {
        load::fill(target).with_context(|| format!("fill the keys through `{}`", target.kind))?;
    }
    let load = Load { processes, programs, rig: &rig, seconds: options.seconds, client: "" };
    for round in 1..=options.rounds {
        measure_loads(&load, &kinds, round, &mut report)?;
        // The first target is the last one in the next round, so that no target always runs in the
        // same state of the machine.
        kinds.rotate_left(1);
    }
    // Only once: it waits a minute per target, and does not depend on the load of the machine.
    if options.has_workload(IDLE) {
        measure_idle(processes, programs, &kinds, &mut report)?;
    }
    Ok(report)
}

fn measure_loads(
    load: &Load<'_>,
    kinds: &[TargetKind],
    round: u32,
    report: &mut Report,
) -> Result<()> {
    for (workload, rounds) in &mut report.loads {
        for kind in kinds {
            load.processes.check_interrupt()?;
            let target = load.rig.target(*kind)?;
            let sample = load
                .measure(target, workload)
                .with_context(|| format!("measure `{}` through `{kind}`", workload.name))?;
            let cpu = sample.proxy_cpu_us.unwrap_or(sample.backend_cpu_us);
            tell(&format!(
                "round {round}: {} {kind}: {} requests/s, {} µs",
                workload.name,
                sample.requests_per_second,
                significant(cpu)
            ));
            rounds.entry(*kind).or_default().push(sample);
        }
    }
    Ok(())
}

fn measure_idle(
    processes: &Processes,
    programs: &Programs,
    kinds: &[TargetKind],
    report: &mut Report,
) -> Result<()> {
    for kind in kinds {
        let sample = idle::measure(processes, programs, *kind)
            .with_context(|| format!("measure `{IDLE}` through `{kind}`"))?;
        let bytes = sample.bytes_per_connection();
        tell(&format!("{IDLE} {kind}: {bytes:.0} bytes per connection"));
        report.idle.entry(*kind).or_default().push(sample);
    }
    Ok(())
}

/// Prints progress to standard error. Standard output only contains the report.
fn tell(text: &str) {
    // Ignored, because there is no other way to report it.
    let _ = writeln!(io::stderr(), "{text}");
}

#[cfg(test)]
mod tests;
