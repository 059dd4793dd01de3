//! The latency of the clients of one server, while the other server hangs with requests of further clients.

use std::fmt::Write as _;
use std::thread;

use anyhow::{Context, Result, anyhow};

use super::generator::{Generator, Pipeline};
use crate::client::Client;
use crate::measure::Spread;
use crate::report::significant;
use crate::targets::{Rig, Target};

const KEYS: u32 = 200;
const CONNECTIONS: usize = 25;
const TURNS: usize = 200;

/// Returns the report.
pub(super) fn measure(rig: &Rig, rounds: u32) -> Result<String> {
    let mut text =
        "| p99 of GET in ms | no server hangs | the other one hangs |\n|---|--:|--:|\n".to_owned();
    for target in &rig.targets {
        let pipelines = pipelines(rig, target)?;
        let measured = (0..rounds).map(|_| p99_ms(rig, target, &pipelines));
        let pairs = measured.collect::<Result<Vec<_>>>()?;
        let median = |of: fn(&(f64, f64)) -> f64| {
            Spread::of(pairs.iter().map(of)).map(|it| significant(it.median)).context("no round")
        };
        writeln!(text, "| {} | {} | {} |", target.kind, median(|it| it.0)?, median(|it| it.1)?)?;
    }
    Ok(text)
}

/// GET for keys that the target has stored on the first server, and on the second one.
fn pipelines(rig: &Rig, target: &Target) -> Result<[Pipeline; 2]> {
    let name = |number: &u32| format!("{}:{number:012}", target.kind);
    Client::connect(target.addr)?.fill((0..KEYS).map(|number| name(&number)), "value")?;
    let mut first = Client::connect(rig.backends.first().context("no server")?.addr)?;
    let (here, there) = (0..KEYS).partition(|number| first.call(&["GET", &name(number)]).is_ok());
    Ok([here, there].map(|keys| Pipeline::new(&format!("GET {}:#", target.kind), 2, 1, keys)))
}

/// Without and with the server that hangs.
fn p99_ms(rig: &Rig, target: &Target, [first, second]: &[Pipeline; 2]) -> Result<(f64, f64)> {
    let mut clients = Generator::connect(target.addr, CONNECTIONS, first)?;
    let mut others = Generator::connect(target.addr, CONNECTIONS, second)?;
    let mut p99_ms = || {
        let mut times = clients.run(first, TURNS)?;
        times.sort_unstable();
        anyhow::Ok(times.get(times.len() * 99 / 100).context("no request")?.as_secs_f64() * 1e3)
    };
    let alone = p99_ms()?;
    let server = &rig.backends.last().context("no server")?.process;
    server.signal("STOP")?;
    thread::scope(|scope| {
        let waiting = scope.spawn(|| others.run(second, 1));
        let beside = p99_ms();
        server.signal("CONT")?;
        waiting.join().map_err(|_| anyhow!("the clients of the second server have failed"))??;
        Ok((alone, beside?))
    })
}
