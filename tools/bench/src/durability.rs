//! The cost of durable writes: products with one primary and one replica, with the modes `off` and `on`, and one with two replicas.

pub(crate) mod fsync;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::client::Client;
use crate::measure::Spread;
use crate::measure::ratio_cell;
use crate::operations::generator::{Generator, Pipeline};
use crate::processes::{Process, Processes};
use crate::programs::Programs;
use crate::targets::{TargetKind, free_addr};
use crate::{relay, tell};

const KEYS: u32 = 1000;

/// The command, the clients, their pipeline, and whether the replica is 1 ms away.
const ROWS: [(&str, usize, usize, bool); 8] = [
    ("SET", 50, 1, false),
    ("SET", 50, 16, false),
    ("SET", 1, 1, false),
    ("GET", 50, 1, false),
    ("GET", 50, 16, false),
    ("SET", 50, 1, true),
    ("SET", 50, 16, true),
    ("SET", 1, 1, true),
];

/// A dashboard, a proxy and one group.
pub(crate) struct Product {
    pub(crate) proxy: SocketAddr,
    pub(crate) primary: SocketAddr,
    _processes: Vec<Process>,
    _dir: TempDir,
}

impl Product {
    /// Starts a product with durable writes and one replica. `kind` selects the build of Keyway.
    pub(crate) fn durable(
        processes: &Processes,
        programs: &Programs,
        kind: TargetKind,
    ) -> Result<Self> {
        Self::start(processes, programs, kind, "on", (1, false), None)
    }

    fn start(
        processes: &Processes,
        programs: &Programs,
        kind: TargetKind,
        mode: &str,
        (replicas, is_far): (usize, bool),
        fsync: Option<&str>,
    ) -> Result<Self> {
        let dir = tempfile::tempdir().context("create a temporary directory")?;
        let keyway = std::path::absolute(&programs.proxy(kind)?.path)?;
        let command = |program: &Path, line: &str| {
            let mut command = Command::new(program);
            command
                .args(line.split(' '))
                .current_dir(&dir)
                .env("XDG_STATE_HOME", dir.path())
                .env("KEYWAY_DASHBOARD_FAILOVER", "on");
            command
        };
        let spawn = |name: &str, program: &Path, line: String| {
            processes.spawn(name, &mut command(program, &line), &dir.path().join(name))
        };
        let [primary, proxy, api, dashboard] =
            [free_addr()?, free_addr()?, free_addr()?, free_addr()?];
        let replicas = (0..replicas).map(|_| free_addr()).collect::<Result<Vec<_>>>()?;
        let (mut all, mut group) = (Vec::new(), Vec::new());
        for addr in [primary].iter().chain(&replicas) {
            let listed = if is_far && *addr != primary { relay::start(*addr)? } else { *addr };
            let (port, announced) = (addr.port(), listed.port());
            let mut line = format!(
                "--bind 127.0.0.1 --port {port} --save  --dbfilename {port}.rdb --repl-diskless-sync-delay 0 --replica-announce-port {announced}"
            );
            if let Some(fsync) = fsync {
                write!(line, " --appendonly yes --appenddirname {port} --appendfsync {fsync}")?;
            }
            all.push(spawn(&format!("server-{port}"), &programs.redis_server.path, line)?);
            group.push(listed.to_string());
        }
        let follow = |addr| {
            replicas.iter().try_for_each(|replica| repeat(processes, || follow(*replica, addr)))
        };
        follow(primary)?;
        all.push(spawn(
            "proxy",
            &keyway,
            format!("proxy --listen {proxy} --admin {api} --workers 1 --dashboard {dashboard}"),
        )?);
        all.push(spawn("dashboard", &keyway, format!("dashboard --listen {dashboard}"))?);
        let admin = |line: &str| {
            let mut command = command(&keyway, &format!("admin --dashboard {dashboard} {line}"));
            processes.run(
                "keyway admin",
                &mut command,
                &dir.path().join("admin"),
                Duration::from_secs(60),
            )
        };
        repeat(processes, || admin(&format!("group ensure {}", group.join(","))))?;
        repeat(processes, || {
            Client::connect(proxy)?
                .fill((0..KEYS).map(|it| format!("key:{it:012}")), &"x".repeat(64))
        })?;
        protect(processes, admin, replicas.len())?;
        admin(&format!("durability {mode}"))?;
        if is_far {
            // The dashboard would send the replica back to its primary.
            all.pop();
            follow(relay::start(primary)?)?;
        }
        Ok(Self { proxy, primary, _processes: all, _dir: dir })
    }
}

/// Waits until all replicas are in sync.
fn protect(
    processes: &Processes,
    admin: impl Fn(&str) -> Result<String>,
    replicas: usize,
) -> Result<()> {
    repeat(processes, || {
        admin("durability strict")?;
        ensure!(
            admin("status")?.contains(&format!("in-sync replicas: {replicas}")),
            "a replica is not in sync"
        );
        Ok(())
    })
}

fn follow(replica: SocketAddr, primary: SocketAddr) -> Result<()> {
    let mut client = Client::connect(replica)?;
    client.call(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()])?;
    ensure!(
        client.call(&["INFO", "replication"])?.contains("link_status:up"),
        "the replica does not connect"
    );
    Ok(())
}

pub(crate) fn repeat<T>(processes: &Processes, attempt: impl Fn() -> Result<T>) -> Result<T> {
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        match attempt() {
            Err(_) if Instant::now() < end => processes.pause(Duration::from_millis(100))?,
            result => return result,
        }
    }
}

/// Pipelines per second.
fn rate(addr: SocketAddr, clients: usize, pipeline: &Pipeline, seconds: u32) -> Result<f64> {
    let mut generator = Generator::connect(addr, clients, pipeline)?;
    let (begun, mut count) = (Instant::now(), 0);
    while begun.elapsed().as_secs() < seconds.into() {
        count += u32::try_from(generator.run(pipeline, 100)?.len())?;
    }
    Ok(f64::from(count) / begun.elapsed().as_secs_f64())
}

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    rounds: u32,
    seconds: u32,
) -> Result<String> {
    let start = |is_far| {
        let one = |mode, replicas| {
            Product::start(processes, programs, TargetKind::Keyway, mode, (replicas, is_far), None)
        };
        anyhow::Ok([one("off", 1)?, one("on", 1)?, one("on", 2)?])
    };
    let (near, far) = (start(false)?, start(true)?);
    let mut text = "| command | clients | pipeline | replica | requests/s with `off` | `on` / \
                    `off` | own WAIT without a proxy / `off` | two replicas / one |\n\
                    |---|--:|--:|---|--:|--:|--:|--:|\n"
        .to_owned();
    for (command, clients, depth, is_far) in ROWS {
        let [off, on, two] = if is_far { &far } else { &near };
        let (request, lines) = if command == "SET" {
            (format!("SET key:# {}", "x".repeat(64)), 1)
        } else {
            ("GET key:#".to_owned(), 2)
        };
        let plain = Pipeline::new(&request, lines, depth, (0..KEYS).collect());
        let waiting = Pipeline::new(
            &(format!("{request},").repeat(depth) + "WAIT 1 0"),
            depth + 1,
            1,
            (0..KEYS).collect(),
        );
        let mut cases = vec![(0, off.proxy, &plain), (1, on.proxy, &plain)];
        cases.extend((command == "SET").then_some((2, off.primary, &waiting)));
        cases.extend((command == "SET" && depth == 1).then_some((3, two.proxy, &plain)));
        let mut samples = Vec::new();
        for _ in 0..rounds {
            let rates = cases.iter().map(|(column, addr, pipeline)| {
                Ok((*column, rate(*addr, clients, pipeline, seconds)?))
            });
            samples.push(rates.collect::<Result<std::collections::BTreeMap<_, _>>>()?);
            cases.rotate_left(1);
        }
        let base = Spread::of(samples.iter().filter_map(|it| it.get(&0).copied()))
            .context("no round")?
            .median
            * f64::from(u32::try_from(depth)?);
        let [durable, own, second] = [(1, 0), (2, 0), (3, 1)].map(|(column, base)| {
            ratio_cell(samples.iter().filter_map(|it| Some(it.get(&column)? / it.get(&base)?)))
        });
        let place = if is_far { "1 ms away" } else { "local" };
        writeln!(
            text,
            "| {command} | {clients} | {depth} | {place} | {base:.0} | {durable} | {own} | {second} |"
        )?;
        tell(text.lines().last().unwrap_or_default());
    }
    Ok(text)
}
