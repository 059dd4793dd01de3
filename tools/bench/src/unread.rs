//! Measures the effect of clients that request large replies and do not read them.
//!
//! ```text
//!   500 clients: 200 GETs of 1 MB each, nothing read     ─┐
//!   1 client: GET of 64 B, one after the other, measured ─┴► keyway ─► one redis server
//! ```
//!
//! The small requests are measured without and with these clients, and also the maximum memory of
//! the proxy and the server. Before that, a client reads the same number of large replies as fast
//! as possible: the limits must not slow it down.

use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::client::{Client, encode};
use crate::fills::{columns, timed};
use crate::machine::Machine;
use crate::measure::{cpu_time, peak_bytes};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::targets::{Rig, TargetKind};

const CLIENTS: usize = 500;
const REQUESTS: usize = 200;
const VALUE_BYTES: usize = 1024 * 1024;

/// Number of replies that the reading client requests.
const REPLIES_READ: usize = 2000;

/// Both keys are in the same slot, and therefore on the same server.
const LARGE: &str = "{unread}:large";
const SMALL: &str = "{unread}:small";

/// Timeout for all operations.
const DEADLINE: Duration = Duration::from_secs(60);

/// Runs the benchmark and returns the report as Markdown.
pub(crate) fn measure(processes: &Processes, programs: &Programs, seconds: u32) -> Result<String> {
    let machine = Machine::look()?;
    let rig = Rig::start_for_fills(processes, programs)?;
    let target = rig.target(TargetKind::Keyway)?;
    let mut other = Client::connect(target.addr)?;
    other.call(&["SET", SMALL, &"x".repeat(64)])?;
    other.call(&["SET", LARGE, &"x".repeat(VALUE_BYTES)])?;
    let proxy = rig.served_by(target)?.pid();

    let cpu_before = cpu_time(proxy)?;
    let ((), reading) = timed(|| read_all(target.addr))?;
    let reading_cpu = cpu_time(proxy)?.saturating_sub(cpu_before);
    let quiet = small_requests(processes, &mut other, seconds)?;
    let gets = encode(&["GET", LARGE]).repeat(REQUESTS);
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(connect(target.addr)?);
    }
    for client in &mut clients {
        client.write_all(&gets).context("send the requests for large values")?;
    }
    let busy = small_requests(processes, &mut other, seconds)?;

    let mut text = format!(
        "{}, {} cores, Linux {}, {}\n\n| GET of 64 B | requests | p50 | p99 | max |\n\
         |---|--:|--:|--:|--:|\n",
        machine.cpu_model, machine.cores, machine.kernel, machine.date
    );
    // Writing to a `String` cannot fail.
    for (name, times) in [("alone", &quiet), ("beside the others", &busy)] {
        let _ = writeln!(text, "| {name} | {} | {} |", times.len(), columns(times));
    }
    let _ =
        writeln!(text, "\nTimes in milliseconds. Maximum memory of the proxy: {} MB.", mb(proxy)?);
    for backend in &rig.backends {
        let _ = writeln!(text, "Maximum memory of a server: {} MB.", mb(backend.process.pid())?);
    }
    let _ = writeln!(
        text,
        "A client that reads {REPLIES_READ} replies of 1 MB: {:.2} s, with {:.2} s of CPU time in \
         the proxy.",
        reading.as_secs_f64(),
        reading_cpu.as_secs_f64()
    );
    Ok(text)
}

fn mb(pid: u32) -> Result<u64> {
    Ok(peak_bytes(pid)? / (1024 * 1024))
}

fn connect(addr: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr, DEADLINE).context("connect to the proxy")?;
    stream.set_read_timeout(Some(DEADLINE)).context("set the read timeout")?;
    stream.set_write_timeout(Some(DEADLINE)).context("set the write timeout")?;
    Ok(stream)
}

/// Requests large values in one pipeline and reads all replies.
fn read_all(addr: SocketAddr) -> Result<()> {
    let mut client = connect(addr)?;
    client.write_all(&encode(&["GET", LARGE]).repeat(REPLIES_READ)).context("send requests")?;
    let reply = format!("${VALUE_BYTES}\r\n").len() + VALUE_BYTES + "\r\n".len();
    let mut missing = reply * REPLIES_READ;
    let mut buffer = vec![0; 256 * 1024];
    while missing > 0 {
        let read = client.read(&mut buffer).context("read large replies")?;
        ensure!(read > 0, "the proxy closed a client that reads");
        missing = missing.checked_sub(read).context("there are more replies than requests")?;
    }
    Ok(())
}

/// Returns the latencies of small requests, sent one after the other.
fn small_requests(
    processes: &Processes,
    client: &mut Client,
    seconds: u32,
) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    let mut sum = Duration::ZERO;
    while sum < Duration::from_secs(seconds.into()) {
        processes.check_interrupt()?;
        let (_, time) = timed(|| client.call(&["GET", SMALL]))?;
        sum += time;
        times.push(time);
    }
    Ok(times)
}
