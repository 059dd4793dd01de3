//! The latency of a light client beside heavy ones, and the rate of those.
//!
//! ```text
//!   1 client: a GET of 64 B every millisecond, measured ─┐
//!   heavy clients: one pipeline after the other         ─┴► target ─► one server
//! ```

mod heavy;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use crate::client::Client;
use crate::durability::Product;
use crate::fills::timed;
use crate::measure::Spread;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::{Rig, TargetKind};
use crate::tell;
use heavy::HeavyLoad;

const LIGHT_KEY: &str = "light";
const LIGHT_PAUSE: Duration = Duration::from_millis(1);

const HEADER: &str = "| beside | target | p50 ms | p99 ms | p50 / direct | p99 / direct | heavy requests/s | the same alone |\n\
                      |---|---|--:|--:|--:|--:|--:|--:|\n";

/// The address of each target for clients.
type Addrs = Vec<(TargetKind, SocketAddr)>;

/// The results of one target in one round.
struct Sample {
    p50_ms: f64,
    p99_ms: f64,
    /// Heavy requests per second, beside the light client.
    rate: f64,
    rate_alone: f64,
}

/// The samples of one round.
type Round = BTreeMap<TargetKind, Sample>;

/// How long and how often to measure.
pub(crate) struct Neighbours<'a> {
    pub(crate) processes: &'a Processes,
    pub(crate) programs: &'a Programs,
    pub(crate) rounds: u32,
    pub(crate) seconds: u32,
}

impl Neighbours<'_> {
    /// Returns the report.
    pub(crate) fn measure(&self, kinds: &[TargetKind]) -> Result<String> {
        let mut text = HEADER.to_owned();
        let near = Rig::start_with_one_server(self.processes, self.programs, kinds, false)?;
        for (name, load) in [
            ("pipelines of 10,000 SET", HeavyLoad::sets(1)),
            ("the same from eight clients", HeavyLoad::sets(8)),
            ("pipelines of 2,000 slow commands", HeavyLoad::slow_commands()),
            ("SET of 5 MB", HeavyLoad::large_values()),
        ] {
            text += &self.rows(name, &load, addrs_of(&near))?;
        }
        drop(near);

        let far = Rig::start_with_one_server(self.processes, self.programs, kinds, true)?;
        text += &self.rows("10,000 SET, server 1 ms away", &HeavyLoad::sets(1), addrs_of(&far))?;
        drop(far);

        text += &self.rows_with_durable_writes(kinds)?;
        Ok(text)
    }

    /// Only Keyway has durable writes. Direct clients use its primary, and wait for no replica.
    fn rows_with_durable_writes(&self, kinds: &[TargetKind]) -> Result<String> {
        let mut products = Vec::new();
        let mut addrs = Addrs::new();
        for &kind in kinds {
            if matches!(kind, TargetKind::Keyway | TargetKind::Baseline) {
                let product = Product::durable(self.processes, self.programs, kind)?;
                addrs.push((kind, product.proxy));
                products.push(product);
            }
        }
        addrs.extend(products.first().map(|product| (TargetKind::Direct, product.primary)));
        self.rows("10,000 SET, durable writes", &HeavyLoad::sets(1), addrs)
    }

    /// Measures one load with all targets, in turn. Returns one row for each.
    fn rows(&self, name: &str, load: &HeavyLoad, mut addrs: Addrs) -> Result<String> {
        let mut rounds = Vec::new();
        for _ in 0..self.rounds {
            let mut round = Round::new();
            for &(kind, addr) in &addrs {
                let sample = self.sample(load, addr);
                round.insert(
                    kind,
                    sample.with_context(|| format!("measure {name} through `{kind}`"))?,
                );
            }
            rounds.push(round);
            addrs.rotate_left(1);
        }
        addrs.sort();
        let mut text = String::new();
        for (kind, _) in addrs {
            writeln!(text, "| {name} | {kind} | {} |", cells(&rounds, kind).join(" | "))?;
        }
        tell(text.trim_end());
        Ok(text)
    }

    fn sample(&self, load: &HeavyLoad, addr: SocketAddr) -> Result<Sample> {
        let duration = Duration::from_secs(self.seconds.into());
        let mut light = Client::connect(addr)?;
        light.call(&["SET", LIGHT_KEY, &"x".repeat(64)])?;
        HeavyLoad::write_keys(&mut light)?;
        let (mut times, rate) =
            load.run_beside(addr, || self.light_requests(&mut light, duration))?;
        // Keyway has to forget the light client.
        self.processes.pause(Duration::from_secs(1))?;
        let ((), rate_alone) = load.run_beside(addr, || self.processes.pause(duration))?;
        times.sort_unstable();
        let percentile_ms = |percent: usize| {
            let time = times.get(times.len() * percent / 100).context("no request")?;
            anyhow::Ok(time.as_secs_f64() * 1000.0)
        };
        Ok(Sample { p50_ms: percentile_ms(50)?, p99_ms: percentile_ms(99)?, rate, rate_alone })
    }

    /// Returns the latency of each request.
    fn light_requests(&self, client: &mut Client, duration: Duration) -> Result<Vec<Duration>> {
        let begun = Instant::now();
        let mut times = Vec::new();
        while begun.elapsed() < duration {
            let (_, time) = timed(|| client.call(&["GET", LIGHT_KEY]))?;
            times.push(time);
            self.processes.pause(LIGHT_PAUSE)?;
        }
        Ok(times)
    }
}

fn addrs_of(rig: &Rig) -> Addrs {
    rig.targets.iter().map(|target| (target.kind, target.addr)).collect()
}

/// The medians of a target, in the order of the columns.
fn cells(rounds: &[Round], kind: TargetKind) -> [String; 6] {
    let median = |of_round: &dyn Fn(&Round) -> Option<f64>| {
        let spread = Spread::of(rounds.iter().filter_map(of_round));
        spread.map(|spread| significant(spread.median)).unwrap_or_default()
    };
    let own = |figure: fn(&Sample) -> f64| median(&|round| round.get(&kind).map(figure));
    let ratio = |figure: fn(&Sample) -> f64| {
        median(&|round| Some(figure(round.get(&kind)?) / figure(round.get(&TargetKind::Direct)?)))
    };
    [
        own(|sample| sample.p50_ms),
        own(|sample| sample.p99_ms),
        ratio(|sample| sample.p50_ms),
        ratio(|sample| sample.p99_ms),
        own(|sample| sample.rate),
        own(|sample| sample.rate_alone),
    ]
}
