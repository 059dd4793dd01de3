//! Measures the effect of slot migrations on clients: requests per second, latencies, and how long
//! requests for a slot wait.
//!
//! Only Keyway is measured, with two workers and two Redis servers. Clients read and write random
//! keys, with and without pipelining: first without migrations, then while all slots migrate one
//! after the other from one server to the other and back, as with a dashboard:
//!
//! ```text
//!   prepare ─► migrate ─► MIGRATE of the slot's keys, batch by batch ─► finish ─► the next slot
//! ```
//!
//! There are no pauses between migrations, so this is the maximum effect; a rate limit reduces it.
//! Two times are measured for each slot. The first is the time for which it was locked, from the
//! start of `prepare` to the end of `migrate`, which is the maximum time that a request waits. The
//! second is the time for which requests waited during `finish`, from the log of the proxy.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use routing::slot_of;

use crate::client::{AdminClient, Client};
use crate::fills::{columns, parse_held, timed};
use crate::machine::Machine;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::{Rig, TargetKind};

const SLOTS: usize = 1024;

const KEYS: usize = 50_000;
const VALUE_BYTES: usize = 64;

/// Keys per `MIGRATE`.
const KEYS_PER_MOVE: usize = 16;

const CLIENTS: usize = 16;

/// Pipeline depths of the clients.
const PIPELINES: [usize; 2] = [1, 16];

/// One of this number of requests is a write.
const READS_PER_WRITE: usize = 4;

/// The measured values.
#[derive(Default)]
struct Phase {
    pipeline: usize,
    is_moving: bool,
    took: Duration,
    /// For each pipeline, the time from its first byte to its last reply.
    latencies: Vec<Duration>,
    moves: usize,
    locked: Vec<Duration>,
    held: Vec<Duration>,
}

/// Runs the benchmark and returns the report as Markdown.
pub(crate) fn measure(processes: &Processes, programs: &Programs, seconds: u32) -> Result<String> {
    let machine = Machine::look()?;
    let rig = Rig::start_for_fills(processes, programs)?;
    let mut mover = Mover::new(&rig)?;
    mover.settle_all()?;
    let proxy = rig.target(TargetKind::Keyway)?.addr;
    Client::connect(proxy)?.fill(keys().into_iter(), &"x".repeat(VALUE_BYTES))?;
    let mut phases = Vec::new();
    for pipeline in PIPELINES {
        for is_moving in [false, true] {
            let mut phase = Phase { pipeline, is_moving, ..Phase::default() };
            run(processes, &mut mover, proxy, seconds, &mut phase)?;
            if is_moving {
                phase.held = mover.held_by_finish(phase.moves)?;
            }
            phases.push(phase);
        }
    }
    Ok(report(&machine, &phases))
}

fn keys() -> Vec<String> {
    (0..KEYS).map(|number| format!("key:{number:012}")).collect()
}

/// Runs the clients for some seconds, with or without migrations.
fn run(
    processes: &Processes,
    mover: &mut Mover<'_>,
    proxy: SocketAddr,
    seconds: u32,
    phase: &mut Phase,
) -> Result<()> {
    let has_ended = AtomicBool::new(false);
    let keys = keys();
    let pipeline = phase.pipeline;
    let ((), took) = timed(|| {
        thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS)
                .map(|index| {
                    let (keys, has_ended) = (&keys, &has_ended);
                    scope.spawn(move || use_keys(proxy, keys, index, pipeline, has_ended))
                })
                .collect();
            let limit = Duration::from_secs(seconds.into());
            let worked =
                if phase.is_moving { mover.move_for(limit, phase) } else { processes.pause(limit) };
            has_ended.store(true, Ordering::Relaxed);
            for client in clients {
                let latencies = client.join().map_err(|_| anyhow!("a client panicked"))?;
                phase.latencies.extend(latencies.context("use keys while slots move")?);
            }
            worked
        })
    })?;
    phase.took = took;
    Ok(())
}

/// Runs a client. It fails at the first error reply, because migrations must not cause errors.
fn use_keys(
    proxy: SocketAddr,
    keys: &[String],
    index: usize,
    pipeline: usize,
    has_ended: &AtomicBool,
) -> Result<Vec<Duration>> {
    let mut client = Client::connect(proxy)?;
    let value = "y".repeat(VALUE_BYTES);
    let mut latencies = Vec::new();
    // The step and the number of keys have no common divisor, so all keys are visited in a
    // scattered order.
    let mut place = index * 3_001;
    let mut count = index;
    while !has_ended.load(Ordering::Relaxed) {
        let mut commands = Vec::new();
        for _ in 0..pipeline {
            place = (place + 7_919) % keys.len();
            count += 1;
            let key = keys.get(place).map_or("", String::as_str);
            commands.push(match count % (READS_PER_WRITE + 1) {
                0 => vec!["SET", key, &value],
                _ => vec!["GET", key],
            });
        }
        let ((), took) = timed(|| client.call_all(&commands))?;
        latencies.push(took);
    }
    Ok(latencies)
}

/// Migrates slots like a dashboard.
struct Mover<'a> {
    rig: &'a Rig,
    admin: AdminClient,
    servers: [SocketAddr; 2],
    /// The keys of each slot.
    keys: Vec<Vec<String>>,
    /// The next slot, and its current server.
    next: usize,
    source: usize,
}

impl<'a> Mover<'a> {
    fn new(rig: &'a Rig) -> Result<Self> {
        let mut slots = vec![Vec::new(); SLOTS];
        for key in keys() {
            if let Some(slot) = slots.get_mut(slot_of(key.as_bytes()).index()) {
                slot.push(key);
            }
        }
        let servers: Vec<SocketAddr> = rig.backends.iter().map(|backend| backend.addr).collect();
        let servers = servers.try_into().map_err(|_| anyhow!("there are not two servers"))?;
        let admin = AdminClient::connect(rig.admin()?)?;
        Ok(Self { rig, admin, servers, keys: slots, next: 0, source: 0 })
    }

    /// Assigns all slots to the first server.
    fn settle_all(&mut self) -> Result<()> {
        let [addr, _] = self.servers;
        let slot = |slot| format!(r#"{{"id":{slot},"backend_addr":"{addr}"}}"#);
        let slots: Vec<String> = (0..SLOTS).map(slot).collect();
        self.admin.fill(&format!("[{}]", slots.join(",")))?;
        Ok(())
    }

    fn move_for(&mut self, limit: Duration, phase: &mut Phase) -> Result<()> {
        let mut took = Duration::ZERO;
        while took < limit {
            let (locked, time) = timed(|| self.move_one())?;
            phase.locked.push(locked);
            phase.moves += 1;
            took += time;
        }
        Ok(())
    }

    /// Migrates the next slot and returns for how long it was locked.
    fn move_one(&mut self) -> Result<Duration> {
        let [first, second] = self.servers;
        let (source, target) = if self.source == 0 { (first, second) } else { (second, first) };
        let slot = self.next;
        let form = |is_locked: bool| {
            format!(r#"[{{"id":{slot},"backend_addr":"{target}","migrate_from":"{source}","#)
                + &format!(r#""locked":{is_locked}}}]"#)
        };
        let ((), locked) = timed(|| {
            self.admin.fill(&form(true))?;
            self.admin.fill(&form(false))?;
            Ok(())
        })?;
        let mut client = Client::connect(source)?;
        let (host, port) = (target.ip().to_string(), target.port().to_string());
        let keys = self.keys.get(slot).map(Vec::as_slice).unwrap_or_default();
        for keys in keys.chunks(KEYS_PER_MOVE) {
            let mut command = vec!["MIGRATE", &host, &port, "", "0", "3000", "REPLACE", "KEYS"];
            command.extend(keys.iter().map(String::as_str));
            client.call(&command)?;
        }
        self.admin.fill(&format!(r#"[{{"id":{slot},"backend_addr":"{target}"}}]"#))?;
        self.next = (slot + 1) % SLOTS;
        if self.next == 0 {
            self.source = 1 - self.source;
        }
        Ok(locked)
    }

    /// Returns for how long requests waited during `finish` in the last migrations: every third
    /// line in the log of the proxy.
    fn held_by_finish(&self, moves: usize) -> Result<Vec<Duration>> {
        let path = self.rig.keyway_log();
        let log =
            fs::read_to_string(&path).with_context(|| format!("read `{}`", path.display()))?;
        let held: Vec<Duration> = log.lines().filter_map(parse_held).collect();
        // The log is written asynchronously, so the last migration may be missing.
        let whole = held.len().saturating_sub(1) / 3 * 3;
        let finished: Vec<Duration> =
            held.into_iter().skip(1).take(whole).skip(2).step_by(3).collect();
        ensure!(
            finished.len() + 1 >= moves,
            "the log of the proxy does not have three lines per \
                                              migration"
        );
        Ok(finished.into_iter().rev().take(moves).collect())
    }
}

fn report(machine: &Machine, phases: &[Phase]) -> String {
    let mut text = format!(
        "{}, {} cores, Linux {}, {}\n\n\
         | {CLIENTS} clients | slots moved/s | requests/s | latency p50 | p99 | max |\n\
         |---|--:|--:|--:|--:|--:|\n",
        machine.cpu_model, machine.cores, machine.kernel, machine.date
    );
    for phase in phases {
        let seconds = phase.took.as_secs_f64();
        let per_second = |count: usize| count as f64 / seconds;
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "| pipeline {}, {} | {:.0} | {:.0} | {} |",
            phase.pipeline,
            if phase.is_moving { "slots move" } else { "nothing moves" },
            per_second(phase.moves),
            per_second(phase.latencies.len() * phase.pipeline),
            columns(&phase.latencies)
        );
    }
    text.push_str("\n| a slot waits | p50 | p99 | max |\n|---|--:|--:|--:|\n");
    for phase in phases.iter().filter(|phase| phase.is_moving) {
        let _ = writeln!(
            text,
            "| pipeline {}: prepare and migrate, at most | {} |\n| pipeline {}: finish | {} |",
            phase.pipeline,
            columns(&phase.locked),
            phase.pipeline,
            columns(&phase.held)
        );
    }
    text.push_str("\nTimes in milliseconds; the latency is that of a whole pipeline.\n");
    text
}
