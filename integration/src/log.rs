//! The JSON log that a process writes to standard error.
//!
//! A thread reads the pipe until its end, so that the process is never blocked. [`Log::check`] fails for these lines:
//!
//! | line                                  | unless                                               |
//! |---------------------------------------|------------------------------------------------------|
//! | an error, or no JSON, such as a panic | the test expects this error                          |
//! | a warning                             | the test allows it, or has caused a fault before it  |
//!
//! The fixtures call [`note_fault`] when they kill, suspend or cut off anything. That applies to the whole test process, so
//! the check of warnings is only exact with nextest, which starts one process per test.
//!
//! Bounds: stores the whole log of a test in memory.

use std::io::{BufRead, BufReader, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use crate::wait::DEADLINE;

/// Parts of warnings about setups that many tests have on purpose.
const USUAL_WARNINGS: [&str; 6] = [
    "backends have different versions",
    "clients may use commands that Samaritan refuses",
    "which other machines cannot reach",
    "can read the password on the command line",
    "the dashboard has not put the proxy online yet",
    // The address of a server that does not exist.
    "\"backend\":\"127.0.0.1:1\"",
];

static HAS_FAULT: AtomicBool = AtomicBool::new(false);

/// Allows warnings from now on. A test calls it before it causes a fault without a fixture.
pub fn note_fault() {
    HAS_FAULT.store(true, Ordering::SeqCst);
}

/// Texts of the lines that a test causes on purpose.
#[derive(Clone, Debug, Default)]
pub struct ExpectedLines {
    /// They allow no errors.
    pub warnings: Vec<String>,
    /// They also allow lines without a level.
    pub errors: Vec<String>,
}

/// A line of the log.
#[derive(Clone, Debug)]
pub struct LogLine {
    text: String,
    // `Null` if the line is not JSON.
    fields: Value,
    is_after_fault: bool,
}

impl LogLine {
    fn parse(text: &str, is_after_fault: bool) -> Self {
        Self {
            text: text.to_owned(),
            fields: serde_json::from_str(text).unwrap_or_default(),
            is_after_fault,
        }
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

    fn is_alarm(&self, expected: &ExpectedLines) -> bool {
        let has_any = |texts: &[String]| texts.iter().any(|text| self.text.contains(text));
        match self.field("level") {
            Some("TRCE" | "DEBG" | "INFO") => false,
            Some("WARN") => {
                let is_usual = USUAL_WARNINGS.iter().any(|text| self.text.contains(text));
                !(self.is_after_fault || is_usual || has_any(&expected.warnings))
            }
            _ => !has_any(&expected.errors),
        }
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
                lock(&collected).push(LogLine::parse(&text, HAS_FAULT.load(Ordering::SeqCst)));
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
            let log = self.text();
            log.contains(text).then_some(()).ok_or(log)
        });
    }

    /// Checks the lines so far, as the module describes.
    ///
    /// # Panics
    /// When one of them is not expected.
    pub fn check(&self, expected: &ExpectedLines) {
        let lines = self.lines();
        let alarms =
            Vec::from_iter(lines.iter().filter(|it| it.is_alarm(expected)).map(LogLine::text));
        assert!(alarms.is_empty(), "unexpected lines in the log:\n{}", alarms.join("\n"));
    }

    /// Waits for the end of the pipe. Call this after the process has ended.
    pub fn finish(&self) {
        // A child of the process may keep the pipe open. Then the log ends here.
        let _ = self.end.lock().map(|end| end.recv_timeout(DEADLINE / 6));
    }
}

fn lock(lines: &Mutex<Vec<LogLine>>) -> MutexGuard<'_, Vec<LogLine>> {
    // Every change is a single push, so the list is valid even after a panic.
    lines.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
