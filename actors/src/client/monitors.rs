//! MONITOR: clients that see the requests of all clients of the proxy.
//!
//! Every session checks one counter per request. While it is not zero, the session sends a line for each of
//! its requests to the monitoring clients, which may belong to other workers.
//!
//! Bounds: [`WAITING_LINES_MAX`] lines per monitoring client. A client that falls further behind is closed.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use command::{Args, Command};
use tokio::sync::mpsc;

use crate::message::reply::{MonitorLine, Reply, ReplyTo};
use crate::stats::slow_log::argv::is_secret;

/// The most lines that wait for the worker of a monitoring client.
pub(crate) const WAITING_LINES_MAX: usize = 100_000;

/// The line of a request.
#[derive(Debug)]
pub(crate) struct RequestLine {
    pub(crate) line: MonitorLine,
    pub(crate) may_run_script: bool,
}

/// Who receives the lines for a monitoring client.
#[derive(Debug)]
pub(crate) enum LineReceiver {
    Session(ReplyTo),
    /// The task that adds the commands of scripts: see `script_monitor.rs`.
    Task(mpsc::Sender<RequestLine>),
}

/// A monitoring client.
#[derive(Debug)]
struct Monitor {
    id: u64,
    receiver: LineReceiver,
    /// The number of lines that the session of the client has not handled yet.
    waiting: Arc<AtomicUsize>,
}

/// The monitoring clients of all workers.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    count: AtomicUsize,
    list: Mutex<Vec<Monitor>>,
}

impl Monitors {
    fn list(&self) -> MutexGuard<'_, Vec<Monitor>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether there is any monitoring client.
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Adds a client by its id.
    pub(crate) fn add(&self, client: u64, receiver: LineReceiver) {
        let mut list = self.list();
        if list.iter().all(|monitor| monitor.id != client) {
            list.push(Monitor { id: client, receiver, waiting: Arc::default() });
        }
        self.count.store(list.len(), Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, client: u64) {
        let mut list = self.list();
        list.retain(|monitor| monitor.id != client);
        self.count.store(list.len(), Ordering::Relaxed);
    }

    /// Reports a request, with the database and the address of its client. As in Redis, commands for administrators are not shown.
    #[cold]
    pub(crate) fn report(
        &self,
        client: (u16, SocketAddr),
        command: Option<&Command>,
        args: &Args<'_>,
    ) {
        if command.is_some_and(Command::is_for_administrators) {
            return;
        }
        let line = Bytes::from(line(client, command, args));
        let may_run_script =
            command.is_some_and(|command| command.runs_script() || command.name() == "exec");
        for monitor in self.list().iter() {
            let waiting = monitor.waiting.fetch_add(1, Ordering::Relaxed);
            // The first line above the limit is sent empty, which closes the client.
            let line = if waiting < WAITING_LINES_MAX { line.clone() } else { Bytes::new() };
            let line = MonitorLine { line, waiting: Arc::clone(&monitor.waiting) };
            match &monitor.receiver {
                _ if waiting > WAITING_LINES_MAX => {}
                LineReceiver::Session(session) => session.send(Reply::Monitor(line)),
                // The channel has room for all waiting lines.
                LineReceiver::Task(task) => {
                    drop(task.try_send(RequestLine { line, may_run_script }));
                }
            }
        }
    }
}

/// Encodes a request as Redis does: `+1339518083.107412 [0 127.0.0.1:60866] "keys" "*"`.
fn line(client: (u16, SocketAddr), command: Option<&Command>, args: &Args<'_>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut line = String::with_capacity(64);
    let (database, peer) = client;
    let _ = write!(line, "+{}.{:06} [{database} {peer}]", now.as_secs(), now.subsec_micros());
    // Only commands that can carry passwords are checked argument by argument.
    let secretive = command.filter(|command| command.hides_arguments());
    for (index, arg) in args.iter().enumerate() {
        if secretive.is_some_and(|command| is_secret(args, command, index)) {
            line.push_str(" \"(redacted)\"");
        } else {
            line.push(' ');
            quote(&mut line, arg);
        }
    }
    line.push_str("\r\n");
    line
}

/// Appends an argument in quotes. Bytes that are not printable are escaped.
fn quote(line: &mut String, arg: &[u8]) {
    line.push('"');
    for byte in arg {
        match byte {
            b'\\' | b'"' => line.extend(['\\', char::from(*byte)]),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            0x07 => line.push_str("\\a"),
            0x08 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(*byte)),
            _ => drop(write!(line, "\\x{byte:02x}")),
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_quoted_as_in_redis() {
        let mut line = String::new();
        quote(&mut line, b"a \"b\" \\ \r\n\t\x07\x08\x00\xff");
        assert_eq!(line, r#""a \"b\" \\ \r\n\t\a\b\x00\xff""#);
    }
}
