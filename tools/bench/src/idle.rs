//! Measures the memory per idle connection.
//!
//! Some hundred connections are opened first, so that everything that a target needs once exists. After its resident memory
//! has been read, thousands of others are opened. Each sends one GET and stays open. Then the memory is read again. It does
//! not include socket buffers of the kernel.
//!
//! Some programs release memory while connections are idle, so both values are read when they do not change any more.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::measure::resident_bytes;
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::{Rig, TargetKind};
use crate::workloads::SMALL;

/// Number of idle connections.
pub(crate) const IDLE_CONNECTIONS: u32 = 5_000;

/// The number of connections before the first value is read.
const FIRST_CONNECTIONS: u32 = 500;

/// The pause between two looks at the memory. It is constant if it has changed by less than 1 % for so many looks.
/// Keyway begins to release memory after up to 18 seconds.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
const CONSTANT_LOOKS: u32 = 25;

/// The most looks until then.
const LOOKS_MAX: u32 = 150;

/// Required number of open files. haproxy uses two per connection.
const OPEN_FILES: u64 = 2 * IDLE_CONNECTIONS as u64 + 2_500;

/// Resident memory without and with idle connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleSample {
    pub(crate) before_bytes: u64,
    pub(crate) after_bytes: u64,
}

impl IdleSample {
    /// The increase per connection. Negative if the memory has decreased.
    pub(crate) fn bytes_per_connection(&self) -> f64 {
        (self.after_bytes as f64 - self.before_bytes as f64) / f64::from(IDLE_CONNECTIONS)
    }
}

/// Raises the limit of open files, which started processes inherit.
pub(crate) fn raise_open_files() -> Result<()> {
    let limit = rlimit::increase_nofile_limit(OPEN_FILES).context("raise the open files limit")?;
    ensure!(
        limit >= OPEN_FILES,
        "{IDLE_CONNECTIONS} idle connections need {OPEN_FILES} open files, but the limit is \
         {limit}: raise it with `ulimit -Hn`, or exclude the workload `idle` with --only"
    );
    Ok(())
}

/// Starts a target, measures it and stops it.
pub(crate) fn measure(
    processes: &Processes,
    programs: &Programs,
    kind: TargetKind,
) -> Result<IdleSample> {
    let rig = Rig::start(processes, programs, &[kind], false, 1)?;
    let target = rig.target(kind)?;
    let key = SMALL.names().next().context("there are no keys")?;
    let mut first = Client::connect(target.addr)?;
    first.call(&["SET", &key, &SMALL.value()])?;

    let pid = rig.served_by(target)?.pid();
    let mut clients = Vec::new();
    let mut open = |count: u32| {
        for number in 1..=count {
            processes.check_interrupt()?;
            let mut client = Client::connect(target.addr)
                .with_context(|| format!("open idle connection {number}"))?;
            client.call(&["GET", &key]).with_context(|| format!("use idle connection {number}"))?;
            clients.push(client);
        }
        constant_bytes(processes, pid)
    };
    let before_bytes = open(FIRST_CONNECTIONS)?;
    let after_bytes = open(IDLE_CONNECTIONS)?;
    Ok(IdleSample { before_bytes, after_bytes })
}

/// Waits until the memory of a process is constant, and returns it.
fn constant_bytes(processes: &Processes, pid: u32) -> Result<u64> {
    let (mut last, mut constant_for) = (resident_bytes(pid)?, 0);
    for _ in 0..LOOKS_MAX {
        if constant_for == CONSTANT_LOOKS {
            break;
        }
        processes.pause(LOOK_PAUSE)?;
        let now = resident_bytes(pid)?;
        if now.abs_diff(last) > last / 100 {
            (last, constant_for) = (now, 0);
        } else {
            constant_for += 1;
        }
    }
    resident_bytes(pid)
}
