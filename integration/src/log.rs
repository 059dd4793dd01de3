//! The JSON log that a process writes to standard error.
//!
//! A thread reads the pipe until its end, so that the process is never blocked. Lines that are not
//! JSON objects, such as a panic message, count as alarms.
//!
//! Bounds: stores the whole log of a test in memory.

use std::io::{BufRead, BufReader, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use crate::wait::DEADLINE;

/// The beginnings of warnings about setups that many tests have on purpose.
const EXPECTED: [&str; 2] =
    ["backends have different versions", "clients may use commands that Samaritan refuses"];

/// A line of the log.
#[derive(Clone, Debug)]
pub struct LogLine {
    text: String,
    // `Null` if the line is not JSON.
    fields: Value,
}

impl LogLine {
    fn parse(text: &str) -> Self {
        Self { text: text.to_owned(), fields: serde_json::from_str(text).unwrap_or_default() }
    }

    /// The unparsed line.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns a string field, such as `msg`.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.as_str()
    }

    /// Whether the line is an unexpected warning, an error, or not a valid log line.
    #[must_use]
    pub fn is_alarm(&self) -> bool {
        let message = self.field("msg").unwrap_or_default();
        !EXPECTED.iter().any(|expected| message.starts_with(expected))
            && self.field("level").is_none_or(|level| {
                ["WARN", "ERR", "CRIT"].iter().any(|alarm| level.starts_with(alarm))
            })
    }
}

/// The log of a running process.
#[derive(Debug)]
pub struct Log {
    lines: Arc<Mutex<Vec<LogLine>>>,
    // Nothing is sent. The reader drops its sender at the end of the pipe.
    end: Mutex<Receiver<()>>,
}

impl Log {
    /// Starts reading the log.
    #[must_use]
    pub fn collect(source: impl Read + Send + 'static) -> Self {
        let lines = Arc::default();
        let collected = Arc::clone(&lines);
        let (reading, end) = sync_channel(0);
        std::thread::spawn(move || {
            let _reading: SyncSender<()> = reading;
            // An error is treated like the end of the process.
            for line in BufReader::new(source).split(b'\n').map_while(Result::ok) {
                let text = String::from_utf8_lossy(&line);
                lock(&collected).push(LogLine::parse(&text));
            }
        });
        Self { lines, end: Mutex::new(end) }
    }

    /// Returns all lines so far.
    #[must_use]
    pub fn lines(&self) -> Vec<LogLine> {
        lock(&self.lines).clone()
    }

    /// Returns all lines so far as one string.
    #[must_use]
    pub fn text(&self) -> String {
        let lines = self.lines();
        let texts: Vec<&str> = lines.iter().map(LogLine::text).collect();
        texts.join("\n")
    }

    /// Returns a field of the first line with this message.
    #[must_use]
    pub fn field_of(&self, message: &str, field: &str) -> Option<String> {
        let lines = self.lines();
        let line = lines.iter().find(|line| line.field("msg") == Some(message))?;
        line.field(field).map(str::to_owned)
    }

    /// Waits for a line that contains this text.
    ///
    /// # Panics
    /// When there is none at the deadline.
    pub fn wait_for(&self, text: &str) {
        crate::wait_until(&format!("the log contains `{text}`"), crate::DEADLINE, || {
            self.text().contains(text).then_some(()).ok_or("no such line")
        });
    }

    /// Waits for the end of the pipe. Call this after the process has ended.
    pub fn finish(&self) {
        // A child of the process may keep the pipe open. Then the log ends here.
        let _ = self.end.lock().map(|end| end.recv_timeout(DEADLINE));
    }
}

fn lock(lines: &Mutex<Vec<LogLine>>) -> MutexGuard<'_, Vec<LogLine>> {
    // Every change is a single push, so the list is valid even after a panic.
    lines.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
