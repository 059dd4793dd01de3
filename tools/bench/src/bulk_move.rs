//! Measures slot migrations between two Valkey servers: by copy, key by key, and with `CLUSTER MIGRATESLOTS` of Valkey.
//!
//! Each run has new processes and an empty target. Meanwhile, a client of each server sends a PING every millisecond. The
//! source sends its snapshot without a delay.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};

use crate::client::{AdminClient, Client};
use crate::fills::timed;
use crate::machine::Machine;
use crate::measure::peak_bytes;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::{Rig, TargetKind};

const VALUE_BYTES: usize = 64;

/// The interval of the clients, and for checking whether a migration has ended.
const PAUSE: Duration = Duration::from_millis(1);
const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// The time limit of a migration.
const LOOKS_MAX: u32 = 60_000;

/// The writes of a writer in each interval.
const WRITES: u32 = 20;

/// What the source has, and what clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MovedData {
    /// Half of so many strings move.
    Keys(u32),
    /// A hash with so many fields moves.
    Hash(u32),
    /// All of so many strings move, while a client writes them 20,000 times per second.
    Written(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Valkey,
    /// With this method.
    Keyway(&'static str),
}

const ALL_WAYS: &[Way] = &[Way::Valkey, Way::Keyway("copy"), Way::Keyway("migrate")];

const RUNS: [(MovedData, &[Way]); 4] = [
    (MovedData::Keys(1_000_000), ALL_WAYS),
    (MovedData::Hash(2_000_000), ALL_WAYS),
    (MovedData::Written(100_000), ALL_WAYS),
    (MovedData::Keys(10_000_000), &[Way::Valkey, Way::Keyway("copy")]),
];

/// Two servers, of which the first has all slots.
struct MoveRig<'p> {
    processes: &'p Processes,
    rig: Rig,
    way: Way,
    servers: [SocketAddr; 2],
}

/// Runs the benchmark and returns the report as Markdown.
pub(crate) fn measure(processes: &Processes, programs: &Programs) -> Result<String> {
    let machine = Machine::look()?;
    let mut text = format!(
        "{}, {} cores, Linux {}, {}\n\n\
         | data | method | until the switch | total | CPU of the source | PING of the source | of the target | write | \
         memory of Keyway |\n|---|---|--:|--:|--:|--:|--:|--:|--:|\n",
        machine.cpu_model, machine.cores, machine.kernel, machine.date
    );
    for (data, ways) in RUNS {
        let name = match data {
            MovedData::Keys(keys) => format!("half of {keys} keys"),
            MovedData::Hash(fields) => format!("a hash of {fields} fields"),
            MovedData::Written(keys) => format!("{keys} keys, 20000 writes/s"),
        };
        for way in ways {
            let method = match way {
                Way::Valkey => "Valkey".to_owned(),
                Way::Keyway(method) => format!("`{method}`"),
            };
            let columns = MoveRig::start(processes, programs, *way)?.measure(data)?;
            crate::tell(&format!("{name}, {method}: {columns}"));
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "| {name} | {method} | {columns} |");
        }
    }
    text.push_str("\nPING and write: the longest wait of a client.\n");
    Ok(text)
}

impl<'p> MoveRig<'p> {
    fn start(processes: &'p Processes, programs: &Programs, way: Way) -> Result<Self> {
        let rig = match way {
            Way::Valkey => Rig::start(processes, programs, &[], true, 1)?,
            Way::Keyway(_) => Rig::start_for_moves(processes, programs)?,
        };
        let [.., source, target] = rig.backends.as_slice() else {
            bail!("there are not two servers")
        };
        let started = Self { processes, servers: [source.addr, target.addr], rig, way };
        let [source, target] = started.servers;
        Client::connect(source)?.call(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"])?;
        if way == Way::Valkey {
            // Otherwise a node without slots becomes a replica.
            for node in started.servers {
                Client::connect(node)?.call(&[
                    "CONFIG",
                    "SET",
                    "cluster-allow-replica-migration",
                    "no",
                ])?;
            }
            started.migrate_slots([target, source], "8192")?;
        } else {
            let form = |slot| format!(r#"{{"id":{slot},"backend_addr":"{source}"}}"#);
            let slots: Vec<String> = (0..1024).map(form).collect();
            AdminClient::connect(started.rig.admin()?)?.fill(&format!("[{}]", slots.join(",")))?;
        }
        Ok(started)
    }

    /// The columns of one run.
    fn measure(&self, data: MovedData) -> Result<String> {
        let [source, target] = self.servers;
        let keys = fill(source, data)?;
        let (cpu_before, must_stop) = (cpu_seconds(source)?, AtomicBool::new(false));
        let writer = match self.way {
            Way::Valkey => source,
            Way::Keyway(_) => self.rig.target(TargetKind::Keyway)?.addr,
        };
        let (moved, waits) = std::thread::scope(|scope| {
            let writes = if let MovedData::Written(keys) = data { keys } else { 0 };
            let clients = [(source, 0), (target, 0), (writer, writes)].map(|(addr, keys)| {
                let (processes, must_stop) = (self.processes, &must_stop);
                let is_needed = addr != writer || keys > 0 || self.way == Way::Valkey;
                scope.spawn(move || {
                    is_needed.then(|| longest_wait(processes, addr, keys, must_stop))
                })
            });
            let moved = timed(|| self.migrate(matches!(data, MovedData::Keys(_))));
            must_stop.store(true, Ordering::Relaxed);
            (
                moved,
                clients.map(|client| client.join().map_err(|_| anyhow!("a client has panicked"))),
            )
        });
        let (switch, total) = moved?;
        let mut columns =
            vec![format!("{:.2} s", switch.as_secs_f64()), format!("{:.2} s", total.as_secs_f64())];
        columns.push(format!("{:.2} s", cpu_seconds(source)? - cpu_before));
        for (index, wait) in waits.into_iter().enumerate() {
            let wait =
                wait?.transpose()?.filter(|_| index < 2 || matches!(data, MovedData::Written(_)));
            columns.push(wait.map(|wait| format!("{} ms", wait.as_millis())).unwrap_or_default());
        }
        let (left, arrived) = (count(source)?, count(target)?);
        ensure!(
            left + arrived == keys && arrived > 0,
            "{left} and {arrived} of {keys} keys are on the servers"
        );
        let proxy = self.rig.targets.first().and_then(|target| target.proxy());
        let peak = proxy.map(|proxy| peak_bytes(proxy.pid())).transpose()?;
        columns.push(peak.map(|bytes| format!("{} MB", bytes >> 20)).unwrap_or_default());
        Ok(columns.join(" | "))
    }

    /// Moves all slots or half of them. Returns the time until the target has served them alone.
    fn migrate(&self, is_half: bool) -> Result<Duration> {
        let Way::Keyway(method) = self.way else {
            return Ok(timed(|| {
                self.migrate_slots(self.servers, if is_half { "8192" } else { "0" })
            })?
            .1);
        };
        let (slots, target) = (if is_half { "512-1023" } else { "0-1023" }, self.servers[1]);
        let order =
            format!(r#"{{"slots":"{slots}","to":"{target}","options":{{"method":"{method}"}}}}"#);
        let mut admin = AdminClient::connect(self.rig.admin()?)?;
        let (id, switch) = timed(|| {
            let id = admin.start_move(&order)?;
            let has_switched = |report: serde_json::Value| {
                report.pointer("/progress/slots_done") == report.pointer("/progress/slots_total")
            };
            self.wait(|| admin.report_of_move(id).map(has_switched)).map(|()| id)
        })?;
        self.wait(|| {
            Ok(admin.report_of_move(id)?.get("state").is_some_and(|state| state == "done"))
        })?;
        Ok(switch)
    }

    /// Lets Valkey move the slots from `first` on.
    fn migrate_slots(&self, [source, target]: [SocketAddr; 2], first: &str) -> Result<()> {
        let id = Client::connect(target)?.call(&["CLUSTER", "MYID"])?;
        let mut clients = [Client::connect(source)?, Client::connect(target)?];
        clients[0].call(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, "16383", "NODE", &id])?;
        for client in &mut clients {
            let has_slots = |line: &str| line.starts_with(&id) && line.ends_with("-16383");
            self.wait(|| Ok(client.call(&["CLUSTER", "NODES"])?.lines().any(has_slots)))?;
        }
        Ok(())
    }

    fn wait(&self, mut is_over: impl FnMut() -> Result<bool>) -> Result<()> {
        for _ in 0..LOOKS_MAX {
            if is_over()? {
                return Ok(());
            }
            self.processes.pause(LOOK_PAUSE)?;
        }
        bail!("the migration has not ended in time")
    }
}

fn key(number: u32) -> String {
    format!("key:{number:012}")
}

/// Returns the number of keys.
fn fill(server: SocketAddr, data: MovedData) -> Result<u32> {
    let mut client = Client::connect(server)?;
    match data {
        MovedData::Keys(keys) | MovedData::Written(keys) => {
            client.fill((0..keys).map(key), &"x".repeat(VALUE_BYTES)).map(|()| keys)
        }
        MovedData::Hash(fields) => {
            for first in (0..fields).step_by(1000) {
                let names: Vec<String> = (first..first + 1000).map(key).collect();
                let pairs = names.iter().flat_map(|name| [name.as_str(), "value"]);
                client.call(&["HSET", "hash"].into_iter().chain(pairs).collect::<Vec<_>>())?;
            }
            Ok(1)
        }
    }
}

fn count(server: SocketAddr) -> Result<u32> {
    Client::connect(server)?.call(&["DBSIZE"])?.parse().context("read the number of keys")
}

/// The CPU time of a server and of its children.
fn cpu_seconds(server: SocketAddr) -> Result<f64> {
    let info = Client::connect(server)?.call(&["INFO", "cpu"])?;
    let times = info.lines().filter_map(|line| line.strip_prefix("used_cpu_")?.split_once(':'));
    let times = times.filter(|(name, _)| !name.contains("thread"));
    times.map(|(_, seconds)| seconds.parse::<f64>().context("read the CPU time")).sum()
}

/// Sends PING, or writes some of so many keys at a steady rate. A cluster ends the writes with its first redirection.
fn longest_wait(
    processes: &Processes,
    server: SocketAddr,
    keys: u32,
    must_stop: &AtomicBool,
) -> Result<Duration> {
    let (mut client, mut longest, mut behind) =
        (Client::connect(server)?, Duration::ZERO, Duration::ZERO);
    let mut numbers = (0..keys).cycle();
    while !must_stop.load(Ordering::Relaxed) {
        let names: Vec<String> = numbers.by_ref().take(WRITES as usize).map(key).collect();
        let mut requests: Vec<_> = names.iter().map(|name| vec!["SET", name, "written"]).collect();
        requests.push(vec!["PING"]);
        let (sent, wait) = timed(|| Ok(client.call_all(&requests)))?;
        longest = longest.max(wait);
        match sent {
            Err(error) if error.to_string().contains("MOVED") => break,
            sent => sent?,
        }
        behind += wait;
        if keys == 0 || behind < PAUSE {
            behind = timed(|| processes.pause(PAUSE))?.1
                + if keys == 0 { Duration::ZERO } else { behind };
        }
        behind = behind.saturating_sub(PAUSE);
    }
    Ok(longest)
}
