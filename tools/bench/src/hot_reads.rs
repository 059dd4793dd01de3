//! Many clients read one key, through a proxy that merges equal reads and through one that does not.

use std::fmt::Write as _;

use anyhow::{Context, Result};
use tokio::time::Instant;

use crate::client::Client;
use crate::measure::{Spread, cpu_time};
use crate::operations::generator::{Generator, Pipeline};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::TargetKind::Keyway;
use crate::targets::{Additions, Rig};
use crate::tell;

const FIELDS: usize = 100;

/// A proxy finds a hot key within this time.
const WARM_UP_SECONDS: u32 = 2;

/// The request, the lines of its reply, the clients, and their pipeline.
const ROWS: [(&str, usize, usize, usize); 4] = [
    ("GET text", 2, 200, 1),
    ("HGETALL hash", 1 + 4 * FIELDS, 200, 1),
    ("GET text", 2, 200, 16),
    ("GET text", 2, 4, 1),
];

/// The results of a run, in the order of the columns: executed reads per request, requests per second, the 99th percentile of
/// the latency, and the CPU time of the proxy per request.
type Figures = [f64; 4];

fn executed_reads(rig: &Rig) -> Result<f64> {
    let hits = |addr| {
        let info = Client::connect(addr)?.call(&["INFO", "stats"])?;
        let line = info.lines().find_map(|line| line.strip_prefix("keyspace_hits:"));
        line.and_then(|it| it.parse::<f64>().ok()).context("read the counters of a server")
    };
    rig.backends.iter().map(|backend| hits(backend.addr)).sum()
}

fn run(rig: &Rig, row: (&str, usize, usize, usize), seconds: u32) -> Result<Figures> {
    let ((request, lines, clients, depth), target) = (row, rig.target(Keyway)?);
    let pid = target.proxy().context("no proxy")?.pid();
    let pipeline = Pipeline::new(request, lines, depth, Vec::new());
    let mut generator = Generator::connect(target.addr, clients, &pipeline)?;
    let mut run_for = |seconds: u32| {
        let (begun, mut times) = (Instant::now(), Vec::new());
        while begun.elapsed().as_secs() < seconds.into() {
            times.extend(generator.run(&pipeline, 50)?);
        }
        anyhow::Ok((times, begun.elapsed()))
    };
    run_for(WARM_UP_SECONDS)?;
    let (reads, cpu) = (executed_reads(rig)?, cpu_time(pid)?);
    let (mut times, elapsed) = run_for(seconds)?;
    let count = (times.len() * depth) as f64;
    times.sort_unstable();
    Ok([
        (executed_reads(rig)? - reads) / count,
        count / elapsed.as_secs_f64(),
        times.get(times.len() * 99 / 100).context("no request")?.as_secs_f64(),
        cpu_time(pid)?.saturating_sub(cpu).as_secs_f64() / count,
    ])
}

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    rounds: u32,
    seconds: u32,
) -> Result<String> {
    let start = |merges: bool| {
        let variables = vec![("KEYWAY_MERGE_HOT_READS", merges.to_string())];
        let additions = Additions { variables, ..Additions::default() };
        let rig = Rig::start_with(processes, programs, &[Keyway], additions)?;
        let mut client = Client::connect(rig.target(Keyway)?.addr)?;
        client.call(&["SET", "text", &"x".repeat(64)])?;
        for field in 0..FIELDS {
            client.call(&["HSET", "hash", &format!("field:{field}"), &"x".repeat(16)])?;
        }
        anyhow::Ok(rig)
    };
    let (on, off) = (start(true)?, start(false)?);
    let mut text =
        "| read | clients | pipeline | executed reads | requests/s | p99 | CPU of the proxy |\n\
                    |---|--:|--:|--:|--:|--:|--:|\n"
            .to_owned();
    for row @ (request, _, clients, depth) in ROWS {
        let mut pairs = Vec::new();
        for round in 1..=rounds {
            processes.check_interrupt()?;
            pairs.push((run(&on, row, seconds)?, run(&off, row, seconds)?));
            tell(&format!("round {round}: {request}, {clients} clients: {:?}", pairs.last()));
        }
        let name = request.split(' ').next().unwrap_or_default();
        write!(text, "| {name} | {clients} | {depth} |")?;
        for column in 0..Figures::default().len() {
            let ratios =
                pairs.iter().filter_map(|(on, off)| Some(on.get(column)? / off.get(column)?));
            let Spread { median, min, max } = Spread::of(ratios).context("no round")?;
            write!(text, " {median:.3} [{min:.3}-{max:.3}] |")?;
        }
        text.push('\n');
    }
    Ok(text)
}
