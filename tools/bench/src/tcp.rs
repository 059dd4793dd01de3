//! The CPU time of a TCP service of a `samaritan.yaml`, beside haproxy. Both have one thread, and relay to the same Redis.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use crate::load::{self, Load};
use crate::measure::Spread;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::{Additions, Rig, TargetKind};
use crate::tell;
use crate::workloads::{WORKLOADS, Workload};

/// The measured target, and the one to compare it with.
pub(crate) const TARGETS: [TargetKind; 2] = [TargetKind::Keyway, TargetKind::Haproxy];

const HEADER: &str = "| CPU time per request | keyway µs | haproxy µs | ratio [min-max] |\n\
                      |---|--:|--:|--:|\n";

/// Small requests, and then a stream in each direction.
fn workloads() -> Result<Vec<Workload>> {
    let named = |name: &str| {
        WORKLOADS.into_iter().find(|workload| workload.name == name).context("no workload")
    };
    let stream =
        |name, title| anyhow::Ok(Workload { title, connections: 1, pipeline: 64, ..named(name)? });
    Ok(vec![
        named("get64-p1")?,
        named("get64-p16")?,
        stream("get64k", "a stream to one client: GET 64 KB, pipeline 64")?,
        stream("set64k", "a stream from one client: SET 64 KB, pipeline 64")?,
    ])
}

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    rounds: u32,
    seconds: u32,
) -> Result<String> {
    let additions = Additions { relays_tcp: true, ..Additions::default() };
    let rig = Rig::start_with(processes, programs, &TARGETS, additions)?;
    load::fill(rig.target(TargetKind::Haproxy)?)?;
    let load = Load { processes, programs, rig: &rig, seconds, client: "" };
    let mut text = HEADER.to_owned();
    for workload in workloads()? {
        let cpu_us =
            |kind| load.measure(rig.target(kind)?, &workload)?.proxy_cpu_us.context("no proxy");
        let mut pairs = Vec::new();
        for round in 0..rounds {
            // No target always runs first.
            if round % 2 == 0 {
                let keyway = cpu_us(TargetKind::Keyway)?;
                pairs.push((keyway, cpu_us(TargetKind::Haproxy)?));
            } else {
                let haproxy = cpu_us(TargetKind::Haproxy)?;
                pairs.push((cpu_us(TargetKind::Keyway)?, haproxy));
            }
        }
        let cells = cells(&pairs).context("no round")?;
        tell(&format!("{}: {cells}", workload.title));
        writeln!(text, "| {} | {cells} |", workload.title)?;
    }
    Ok(text)
}

/// The medians of both targets, and of their ratio in each round.
fn cells(pairs: &[(f64, f64)]) -> Option<String> {
    let keyway = Spread::of(pairs.iter().map(|(keyway, _)| *keyway))?.median;
    let haproxy = Spread::of(pairs.iter().map(|(_, haproxy)| *haproxy))?.median;
    let Spread { median, min, max } =
        Spread::of(pairs.iter().map(|(keyway, haproxy)| keyway / haproxy))?;
    Some(format!(
        "{} | {} | {median:.2} [{min:.2}-{max:.2}]",
        significant(keyway),
        significant(haproxy)
    ))
}
