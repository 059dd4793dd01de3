//! The cost of `appendfsync always` with durable writes, beside its cost for clients that write directly to a primary.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::{KEYS, Product, rate};
use crate::measure::{Spread, ratio_cell};
use crate::operations::generator::Pipeline;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::TargetKind;
use crate::tell;

/// The clients, and their pipeline.
const ROWS: [(usize, u16); 3] = [(50, 1), (50, 16), (1, 1)];

const HEAD: &str = "| clients | pipeline | requests/s with `everysec` | with `always` | `always` / `everysec` | the same without a proxy |\n\
                    |--:|--:|--:|--:|--:|--:|\n";

/// The requests per second of one round, with `everysec` and with `always`.
struct Round {
    durable: [f64; 2],
    direct: [f64; 2],
}

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    rounds: u32,
    seconds: u32,
) -> Result<String> {
    let start = |fsync| {
        Product::start(processes, programs, TargetKind::Keyway, "on", (1, false), Some(fsync))
    };
    let everysec = start("everysec")?;
    let always = start("always")?;
    let request = format!("SET key:# {}", "x".repeat(64));
    let mut text = HEAD.to_owned();
    for (clients, depth) in ROWS {
        let pipeline = Pipeline::new(&request, 1, depth.into(), (0..KEYS).collect());
        let requests =
            |addr| anyhow::Ok(rate(addr, clients, &pipeline, seconds)? * f64::from(depth));
        let mut samples = Vec::new();
        for _ in 0..rounds {
            samples.push(Round {
                durable: [requests(everysec.proxy)?, requests(always.proxy)?],
                direct: [requests(everysec.primary)?, requests(always.primary)?],
            });
        }

        let median = |value: fn(&Round) -> f64| {
            anyhow::Ok(Spread::of(samples.iter().map(value)).context("no round")?.median)
        };
        let ratio = |[everysec, always]: [f64; 2]| always / everysec;
        writeln!(
            text,
            "| {clients} | {depth} | {:.0} | {:.0} | {} | {} |",
            median(|round| round.durable[0])?,
            median(|round| round.durable[1])?,
            ratio_cell(samples.iter().map(|round| ratio(round.durable))),
            ratio_cell(samples.iter().map(|round| ratio(round.direct)))
        )?;
        tell(text.lines().last().unwrap_or_default());
    }
    Ok(text)
}
