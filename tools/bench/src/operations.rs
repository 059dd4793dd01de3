//! Transactions, queues, scripts, messages, short connections, many connections, and a server that hangs.
//!
//! The CPU time per operation is compared with that of the other proxies, as far as they support it, and with a GET of the same
//! generator. In each round, all of them run shortly after each other.

pub(crate) mod generator;
mod hanging;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context, Result};

use crate::client::Client;
use crate::measure::ratio_cell;
use crate::measure::{Spread, cpu_time};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::report::significant;
use crate::targets::TargetKind::{Keyway, Nutcracker, Predixy};
use crate::targets::{Additions, Rig, Target, TargetKind};
use crate::tell;
use crate::workloads::SMALL;
use generator::{Generator, Pipeline};

const PASSWORD: &str = "password";
const SCRIPT: &str = "return redis.call('GET', KEYS[1])";

/// The lines of a confirmation of SUBSCRIBE, and of a message.
const SUBSCRIBED_LINES: usize = 6;
const MESSAGE_LINES: usize = 7;

/// The most connections of an operation, and some more.
const OPEN_FILES: u64 = 11_000;

/// How the clients of an operation behave.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Course {
    /// They stay connected.
    Repeat,
    /// They connect and log in for each operation.
    Reconnect,
    /// They are subscribers. An operation is the delivery of a message to one of them.
    Receive,
}

/// A row of the report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) title: &'static str,
    /// The requests, and the lines of their replies.
    requests: (&'static str, usize),
    course: Course,
    connections: usize,
    pub(crate) pipeline: usize,
    /// The pipelines per connection and run.
    turns: usize,
    /// The other proxies that support it.
    peers: &'static [TargetKind],
}

const GET: Operation = Operation {
    title: "GET",
    requests: ("GET small:#", 2),
    course: Course::Repeat,
    connections: 50,
    pipeline: 1,
    turns: 400,
    peers: &[Nutcracker, Predixy],
};
const TRANSACTION: Operation = Operation {
    title: "MULTI, INCR, EXPIRE, EXEC",
    requests: ("MULTI, INCR count:#, EXPIRE count:# 600, EXEC", 6),
    peers: &[],
    ..GET
};
pub(crate) const QUEUE: Operation = Operation {
    title: "RPUSH, BLPOP",
    requests: ("RPUSH list:# job, BLPOP list:# 10", 6),
    peers: &[Predixy],
    ..GET
};
pub(crate) const TRANSACTIONS: Operation = Operation { pipeline: 16, turns: 50, ..TRANSACTION };

/// The first one of each depth of pipeline is the GET with which the others are compared.
const OPERATIONS: [Operation; 10] = [
    GET,
    TRANSACTION,
    QUEUE,
    Operation { title: "EVALSHA", requests: ("EVALSHA DIGEST 1 small:#", 2), ..GET },
    Operation { title: "GET, 10,000 connections", connections: 10_000, turns: 2, ..GET },
    Operation { title: "connect, AUTH, GET, close", course: Course::Reconnect, turns: 60, ..GET },
    Operation {
        title: "a message for one of 1000 subscribers",
        requests: ("SUBSCRIBE news", SUBSCRIBED_LINES),
        course: Course::Receive,
        connections: 1000,
        turns: 20,
        peers: &[Predixy],
        ..GET
    },
    Operation { pipeline: 16, turns: 150, ..GET },
    TRANSACTIONS,
    Operation { pipeline: 16, turns: 30, ..QUEUE },
];

impl Operation {
    /// The number of operations of a run.
    pub(crate) fn count(&self) -> usize {
        self.connections * self.pipeline * self.turns
    }

    /// Connects the clients. The result runs the load once. `digest` is that of the script.
    pub(crate) fn prepare(
        self,
        target: &Target,
        digest: &str,
    ) -> Result<impl FnMut() -> Result<()> + use<>> {
        let (requests, addr) = (self.requests.0.replace("DIGEST", digest), target.addr);
        let keys = Vec::from_iter(0..SMALL.keys);
        let pipeline = Pipeline::new(&requests, self.requests.1, self.pipeline, keys);
        let log_in = Pipeline::new(&format!("AUTH {PASSWORD}"), 1, 1, Vec::new());
        let first = if self.course == Course::Reconnect { &log_in } else { &pipeline };
        let mut clients = Generator::connect(addr, self.connections, first)?;
        Ok(move || match self.course {
            Course::Repeat => clients.run(&pipeline, self.turns).map(drop),
            Course::Reconnect => clients.reconnect(&[log_in.clone(), pipeline.clone()], self.turns),
            Course::Receive => {
                let mut publisher = Client::connect(addr)?;
                (0..self.turns).try_for_each(|_| {
                    publisher.call(&["PUBLISH", "news", &SMALL.value()])?;
                    clients.receive(MESSAGE_LINES)
                })
            }
        })
    }

    /// The CPU time of the proxy per operation.
    fn cpu_us(self, target: &Target, digest: &str) -> Result<f64> {
        let pid = target.proxy().context("no proxy")?.pid();
        let mut run = self.prepare(target, digest)?;
        let before = cpu_time(pid)?;
        run()?;
        Ok(cpu_time(pid)?.saturating_sub(before).as_secs_f64() * 1e6 / self.count() as f64)
    }
}

/// The result of each round, by the index of the operation and the target.
type Results = BTreeMap<(usize, TargetKind), Vec<f64>>;

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    kinds: &[TargetKind],
    rounds: u32,
) -> Result<String> {
    rlimit::increase_nofile_limit(OPEN_FILES).context("raise the open files limit")?;
    let start = |password| {
        let rig = Rig::start_with(
            processes,
            programs,
            kinds,
            Additions { password, ..Additions::default() },
        )?;
        for target in &rig.targets {
            let mut client = Client::connect(target.addr)?;
            password.map(|password| client.call(&["AUTH", password])).transpose()?;
            client.fill(SMALL.names(), &SMALL.value())?;
        }
        anyhow::Ok(rig)
    };
    let (open, locked, mut digest) = (start(None)?, start(Some(PASSWORD))?, String::new());
    for addr in open.backends.iter().map(|it| it.addr).chain([open.target(Keyway)?.addr]) {
        digest = Client::connect(addr)?.call(&["SCRIPT", "LOAD", SCRIPT])?;
    }
    let (mut kinds, mut results) = (kinds.to_vec(), Results::new());
    for round in 1..=rounds {
        for (index, operation) in OPERATIONS.into_iter().enumerate() {
            let rig = if operation.course == Course::Reconnect { &locked } else { &open };
            for kind in kinds.iter().filter(|it| **it == Keyway || operation.peers.contains(it)) {
                processes.check_interrupt()?;
                let what = format!("{}, pipeline {}: {kind}", operation.title, operation.pipeline);
                let cpu_us = operation.cpu_us(rig.target(*kind)?, &digest).context(what.clone())?;
                tell(&format!("round {round}: {what}: {} µs", significant(cpu_us)));
                results.entry((index, *kind)).or_default().push(cpu_us);
            }
        }
        kinds.rotate_left(1);
    }
    Ok(table(&results)? + "\n" + &hanging::measure(&open, rounds)?)
}

fn table(results: &Results) -> Result<String> {
    let mut text = "| operation | pipeline | µs | / GET | / nutcracker | / predixy |\n\
                    |---|--:|--:|--:|--:|--:|\n"
        .to_owned();
    for (index, operation) in OPERATIONS.iter().enumerate() {
        let ours = results.get(&(index, Keyway)).context("no round")?;
        let get = OPERATIONS.iter().position(|it| it.pipeline == operation.pipeline);
        let others = [(get.unwrap_or(index), Keyway), (index, Nutcracker), (index, Predixy)];
        let ratios = others.map(|other| {
            let theirs = results.get(&other).filter(|_| other != (index, Keyway));
            let ratios =
                ours.iter().zip(theirs.into_iter().flatten()).map(|(one, other)| one / other);
            ratio_cell(ratios)
        });
        let cpu_us = significant(Spread::of(ours.iter().copied()).context("no round")?.median);
        let (Operation { title, pipeline, .. }, ratios) = (operation, ratios.join(" | "));
        writeln!(text, "| {title} | {pipeline} | {cpu_us} | {ratios} |")?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_compared_with_the_get_of_its_depth() {
        let mut results: Results = (0..OPERATIONS.len())
            .map(|index| ((index, Keyway), vec![index as f64 + 1.0]))
            .collect();
        results.insert((9, Predixy), vec![20.0]);
        let text = table(&results).unwrap();
        let row = "| RPUSH, BLPOP | 16 | 10.0 | 1.25 [1.25-1.25] |  | 0.50 [0.50-0.50] |";
        assert!(text.contains(row), "{text}");
    }
}
