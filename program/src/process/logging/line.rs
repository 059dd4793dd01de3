//! Writes each line of text at once.
//!
//! During a replacement, two processes write to the same terminal or file. With a write for every field, their
//! lines would be mixed.

use std::cell::RefCell;
use std::io::{self, IsTerminal as _, Write};

use slog::{Level, OwnedKVList, Record};
use slog_term::{Decorator, RecordDecorator};

const RESET: &[u8] = b"\x1b[0m";
const BOLD: &[u8] = b"\x1b[1m";

/// Whether standard error shows colours. `NO_COLOR` disables them.
pub(super) fn has_colors() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term.is_empty() || term == "dumb");
    io::stderr().is_terminal() && !is_dumb && !is_set("NO_COLOR")
}

/// Collects the fields of a log record, and writes them as one line.
pub(super) struct LineDecorator<W> {
    target: RefCell<W>,
    has_colors: bool,
}

impl<W> LineDecorator<W> {
    pub(super) fn new(target: W, has_colors: bool) -> Self {
        Self { target: RefCell::new(target), has_colors }
    }
}

impl<W: Write> Decorator for LineDecorator<W> {
    fn with_record<F>(&self, record: &Record<'_>, _: &OwnedKVList, format: F) -> io::Result<()>
    where
        F: FnOnce(&mut dyn RecordDecorator) -> io::Result<()>,
    {
        let color = self.has_colors.then(|| color(record.level()));
        let mut line = Line { bytes: Vec::new(), color };
        format(&mut line)?;
        self.target.borrow_mut().write_all(&line.bytes)
    }
}

/// The escape sequence for the colour of a level.
fn color(level: Level) -> &'static [u8] {
    match level {
        Level::Critical => b"\x1b[35m",
        Level::Error => b"\x1b[31m",
        Level::Warning => b"\x1b[33m",
        Level::Info => b"\x1b[32m",
        Level::Debug => b"\x1b[36m",
        Level::Trace => b"\x1b[34m",
    }
}

/// A line that is not complete yet.
struct Line {
    bytes: Vec<u8>,
    /// The sequence for the level, if there are colours.
    color: Option<&'static [u8]>,
}

impl Line {
    fn style(&mut self, style: &[u8]) -> io::Result<()> {
        if self.color.is_some() {
            self.bytes.extend_from_slice(style);
        }
        Ok(())
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

macro_rules! styles {
    ($(RecordDecorator::$method:ident: $style:expr,)+) => {
        $(fn $method(&mut self) -> io::Result<()> {
            self.style($style(self))
        })+
    };
}

impl RecordDecorator for Line {
    styles! {
        RecordDecorator::reset: |_: &Self| RESET,
        RecordDecorator::start_level: |line: &Self| line.color.unwrap_or_default(),
        RecordDecorator::start_msg: |_: &Self| BOLD,
        RecordDecorator::start_key: |_: &Self| BOLD,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use slog::{Drain as _, Logger, info, o};

    use super::*;

    /// Stores every write.
    #[derive(Clone, Default)]
    struct Writes(Arc<Mutex<Vec<String>>>);

    impl Write for Writes {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().push(String::from_utf8(bytes.to_vec()).unwrap());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn check(has_colors: bool, expected: &str) {
        let writes = Writes::default();
        let drain = super::super::term(LineDecorator::new(writes.clone(), has_colors));
        let log = Logger::root(Mutex::new(drain).fuse(), o!());
        info!(log, "first"; "a" => 1);
        info!(log, "second"; "a" => 1, "b" => "x");
        let writes = writes.0.lock().unwrap();
        assert_eq!(writes.len(), 2);
        assert!(writes[1].ends_with(expected), "{:?}", writes[1]);
    }

    #[test]
    fn each_line_is_one_write() {
        check(false, " INFO second, a: 1, b: x\n");
        check(true, "\u{1b}[1mb:\u{1b}[0m \u{1b}[0mx\u{1b}[0m\n");
    }
}
