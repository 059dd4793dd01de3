//! The time without an acknowledged write after a fault: Keyway with durable writes, Redis Sentinel, and a Valkey cluster.
//!
//! Each measurement starts its own processes. A suspended machine stands for one without power.

mod peers;
mod site;
mod writer;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use self::peers::Peer;
use self::site::Site;
use self::writer::{Outage, Writers};
use crate::measure::Spread;
use crate::processes::{Process, Processes};
use crate::programs::Programs;
use crate::tell;

const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// The pause between the steps of a reboot.
const STOP_PAUSE: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The first primary gets this signal.
    Primary(&'static str),
    Replica,
    Reboot,
    Power,
    Many,
}

const ROWS: [(&str, Fault); 7] = [
    ("the primary is killed", Fault::Primary("KILL")),
    ("the primary gets SIGTERM", Fault::Primary("TERM")),
    ("the primary hangs", Fault::Primary("STOP")),
    ("an in-sync replica is killed", Fault::Replica),
    ("the leader's machine reboots in order", Fault::Reboot),
    ("the leader's machine loses power", Fault::Power),
    ("20 of 60 primaries are killed", Fault::Many),
];

/// Starts processes in one temporary directory.
struct Bench<'b> {
    processes: &'b Processes,
    programs: &'b Programs,
    dir: tempfile::TempDir,
}

impl Bench<'_> {
    /// The name is that of its directory, too.
    fn spawn(&self, name: &str, program: &Path, line: &str) -> Result<Process> {
        let dir = self.dir.path().join(name);
        std::fs::create_dir_all(&dir).context("create a directory")?;
        let mut command = std::process::Command::new(std::path::absolute(program)?);
        self.processes.spawn(
            name,
            command.args(line.split(' ')).current_dir(&dir),
            &dir.join("log"),
        )
    }

    /// Writes a file, and returns its path.
    fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).context("write a file")?;
        Ok(path.display().to_string())
    }
}

fn of_keyway(bench: &Bench<'_>, fault: Fault) -> Result<Outage> {
    let mut site = Site::start(bench, if fault == Fault::Many { 60 } else { 3 })?;
    let (keys, pause) = match fault {
        Fault::Primary(_) | Fault::Replica => (1, WRITE_PAUSE),
        Fault::Reboot | Fault::Power => (3, WRITE_PAUSE),
        Fault::Many => (20, WRITE_PAUSE * 10),
    };
    let keys = site.keys.iter().take(keys).cloned();
    let writers = Writers::start(bench.processes, keys, &[site.entrance()?], pause)?;
    let group = site.groups.first().context("no group")?;
    match fault {
        Fault::Primary(signal) => group.primary.signal(signal)?,
        Fault::Replica => group.replica.signal("KILL")?,
        Fault::Reboot => {
            for step in site.on_machine_of_leader() {
                step.iter().try_for_each(|process| process.signal("TERM"))?;
                bench.processes.pause(STOP_PAUSE)?;
            }
        }
        Fault::Power => site.suspend_machine_of_leader(bench)?,
        Fault::Many => {
            let (primaries, replicas): (Vec<_>, Vec<_>) =
                site.groups.drain(..20).map(|group| (group.primary, group.replica)).unzip();
            drop(primaries);
            let outage = writers.finish(bench.processes, None);
            drop(replicas);
            return outage;
        }
    }
    writers.finish(bench.processes, (fault == Fault::Primary("TERM")).then_some(group.addr))
}

fn of_peer(bench: &Bench<'_>, peer: &Peer, signal: &str) -> Result<Outage> {
    let writers =
        Writers::start(bench.processes, [peers::KEY.to_owned()], &peer.addrs, WRITE_PAUSE)?;
    peer.primary.signal(signal)?;
    writers.finish(bench.processes, (signal == "TERM").then_some(peer.addrs[0]))
}

/// The median and the range for each program.
fn row(title: &str, all: &[Vec<Outage>; 3], digits: usize, of: fn(&Outage) -> f64) -> String {
    let cells = all.each_ref().map(|outages| {
        Spread::of(outages.iter().map(of)).map_or_else(
            String::new,
            |Spread { median, min, max }| {
                format!("{median:.digits$} [{min:.digits$}-{max:.digits$}]")
            },
        )
    });
    format!("| {title} | {} |", cells.join(" | "))
}

/// Returns the report.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    valkey: &Path,
    rounds: u32,
) -> Result<String> {
    let bench = || anyhow::Ok(Bench { processes, programs, dir: tempfile::tempdir()? });
    let mut text = "| seconds without a write | Keyway | Redis Sentinel | Valkey cluster |\n\
                    |---|--:|--:|--:|\n"
        .to_owned();
    for (title, fault) in ROWS {
        let mut all = <[Vec<Outage>; 3]>::default();
        for _ in 0..rounds {
            let [keyway, sentinel, cluster] = &mut all;
            keyway.push(of_keyway(&bench()?, fault).context(title)?);
            if let Fault::Primary(signal) = fault {
                let (first, second) = (bench()?, bench()?);
                sentinel
                    .push(of_peer(&first, &Peer::sentinel(&first)?, signal).context("Sentinel")?);
                cluster.push(
                    of_peer(&second, &Peer::cluster(&second, valkey)?, signal)
                        .context("cluster")?,
                );
            }
        }
        let mut lines = vec![row(title, &all, 2, |it| it.gap.as_secs_f64())];
        match fault {
            Fault::Primary("KILL" | "STOP") | Fault::Power => {
                lines.push(row("errors of its client", &all, 0, |it| it.errors.into()));
            }
            Fault::Primary("TERM") => {
                lines.push(row("of that, after its port has closed", &all, 2, |it| {
                    it.after_close.as_secs_f64()
                }));
            }
            _ => {}
        }
        tell(&lines.join("\n"));
        writeln!(text, "{}", lines.join("\n"))?;
    }
    Ok(text)
}
