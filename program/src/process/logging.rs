//! The log: structured lines as text or JSON, to standard error or a file.
//!
//! A separate thread formats and writes the lines, so no worker waits for a terminal or a disk. Dropping the
//! [`LogGuard`] waits for the last line, up to [`LAST_LINES_TIMEOUT`]. The log level can be changed at any time.
//!
//! Bounds: at most [`LINES_WAITING_MAX`] lines wait for the thread. Further lines are dropped and counted; the
//! next line contains their number. Lines that cannot be written, for example to a full disk, are lost.

mod escape;
mod file;
mod line;

use std::io::{self, LineWriter};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use config::{LogFormat, LogLevel};
use slog::{Drain, Level, Logger, OwnedKVList, Record, o};
use slog_async::{Async, AsyncGuard, OverflowStrategy};
use slog_json::Json;
use slog_term::{Decorator, FullFormat};

pub(crate) use escape::escaped;
use escape::{EscapingDecorator, EscapingJson};
pub(crate) use file::{LogFile, reopen_on_hangup};
use line::{LineDecorator, has_colors};

/// The maximum number of waiting lines. At 500 bytes each, they need 2 MB.
const LINES_WAITING_MAX: usize = 4096;

/// The size of the buffer for JSON. Longer lines need several writes.
const LINE_BYTES: usize = 16 * 1024;

/// How long the last lines may delay the end of the process. Nobody may read standard error any more.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(3);

/// A running log.
pub(crate) struct Log {
    /// The logger.
    pub(crate) logger: Logger,
    /// The log level.
    pub(crate) level: LevelHandle,
    /// The log file; `None` for standard error.
    pub(crate) file: Option<LogFile>,
    /// Waits for the last lines when dropped.
    pub(crate) _guard: LogGuard,
}

/// Waits for the last lines when dropped.
pub(crate) struct LogGuard(Option<AsyncGuard>);

impl Drop for LogGuard {
    fn drop(&mut self) {
        let guard = self.0.take();
        let (is_done, done) = mpsc::sync_channel::<()>(0);
        // Dropping an `AsyncGuard` waits without a limit, so another thread does it. That thread
        // then drops the sender, which ends the wait below. If no thread can be started, this
        // thread drops both.
        let _ = thread::Builder::new().spawn(move || drop((guard, is_done)));
        let _ = done.recv_timeout(LAST_LINES_TIMEOUT);
    }
}

/// Starts the log.
pub(crate) fn start(
    file: Option<&Path>,
    level: LogLevel,
    format: LogFormat,
) -> anyhow::Result<Log> {
    let file = file.map(LogFile::open).transpose()?;
    let level = LevelHandle::new(level);
    let (logger, guard) = match (file.clone(), format) {
        (None, LogFormat::Json) => start_with(json(io::stderr()), &level),
        (Some(file), LogFormat::Json) => start_with(json(file), &level),
        (None, LogFormat::Term) => {
            start_with(term(LineDecorator::new(io::stderr(), has_colors())), &level)
        }
        (Some(file), LogFormat::Term) => start_with(term(LineDecorator::new(file, false)), &level),
    };
    Ok(Log { logger, level, file, _guard: LogGuard(Some(guard)) })
}

/// The minimum log level. Clones share the value.
#[derive(Clone, Debug)]
pub(crate) struct LevelHandle(Arc<AtomicUsize>);

impl LevelHandle {
    fn new(level: LogLevel) -> Self {
        let handle = Self(Arc::default());
        handle.set(level);
        handle
    }

    /// Changes the level.
    pub(crate) fn set(&self, level: LogLevel) {
        let number = match level {
            // The levels of slog begin at 1, so 0 admits none.
            LogLevel::None => 0,
            LogLevel::Error => Level::Error.as_usize(),
            LogLevel::Warn => Level::Warning.as_usize(),
            LogLevel::Info => Level::Info.as_usize(),
            LogLevel::Debug => Level::Debug.as_usize(),
        };
        self.0.store(number, Ordering::Relaxed);
    }

    fn admits(&self, level: Level) -> bool {
        level.as_usize() <= self.0.load(Ordering::Relaxed)
    }
}

/// Drops lines below the log level.
struct LevelGate<D> {
    drain: D,
    level: LevelHandle,
}

impl<D: Drain> Drain for LevelGate<D> {
    type Ok = Option<D::Ok>;
    type Err = D::Err;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<Self::Ok, D::Err> {
        if self.level.admits(record.level()) {
            self.drain.log(record, values).map(Some)
        } else {
            Ok(None)
        }
    }

    fn is_enabled(&self, level: Level) -> bool {
        self.level.admits(level) && self.drain.is_enabled(level)
    }
}

/// Text with one line per record.
fn term<D: Decorator + Send>(decorator: D) -> impl Drain<Ok = (), Err = slog::Never> + Send {
    // By default, slog reverses the fields, so the first one, usually an address or an id, would be
    // the last.
    FullFormat::new(EscapingDecorator(decorator)).use_original_order().build().ignore_res()
}

/// JSON with one object per line: `ts` (RFC 3339, UTC), `level`, `msg` and the fields.
fn json<W: io::Write + Send>(io: W) -> impl Drain<Ok = (), Err = slog::Never> + Send {
    let lines = LineWriter::with_capacity(LINE_BYTES, io);
    Json::new(EscapingJson(lines)).add_default_keys().build().ignore_res()
}

fn start_with<D>(drain: D, level: &LevelHandle) -> (Logger, AsyncGuard)
where
    D: Drain<Ok = (), Err = slog::Never> + Send + 'static,
{
    let (drain, guard) = Async::new(drain)
        .chan_size(LINES_WAITING_MAX)
        .overflow_strategy(OverflowStrategy::DropAndReport)
        .thread_name("log".to_owned())
        .build_with_guard();
    let gate = LevelGate { drain, level: level.clone() };
    (Logger::root(gate.ignore_res(), o!()), guard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guard_ends_although_nobody_reads_the_log() {
        let (unread, pipe) = io::pipe().unwrap();
        let (logger, guard) = start_with(json(pipe), &LevelHandle::new(LogLevel::Info));
        // More than a pipe holds.
        slog::info!(logger, "{}", "x".repeat(1 << 20));
        drop(LogGuard(Some(guard)));
        drop(unread);
    }

    #[test]
    fn the_level_can_be_changed_at_any_time() {
        let level = LevelHandle::new(LogLevel::None);
        assert!(!level.admits(Level::Critical));
        let other = level.clone();
        other.set(LogLevel::Warn);
        assert!(level.admits(Level::Error) && level.admits(Level::Warning));
        assert!(!level.admits(Level::Info));
        other.set(LogLevel::Debug);
        assert!(level.admits(Level::Debug) && !level.admits(Level::Trace));
    }
}
