//! Escapes control characters in logged text from servers, coordinators and clients.
//!
//! A newline could forge a log line, and an escape sequence could control the terminal of a reader. Colours
//! of the log itself are not escaped.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, Write};

use slog::{OwnedKVList, Record};
use slog_term::{Decorator, RecordDecorator};

/// Escapes all control characters, such as `\n` and `\u{1b}`.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    replaced(text, |escaped, c| escaped.extend(c.escape_default()))
}

/// Whether a character is a control character, or changes the direction or the lines of a text.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replaced(text: &str, escape: impl Fn(&mut String, char)) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_control(c) {
            escape(&mut escaped, c);
        } else {
            escaped.push(c);
        }
    }
    escaped.into()
}

/// Escapes messages, keys and values for another decorator.
pub(super) struct EscapingDecorator<D>(pub(super) D);

impl<D: Decorator> Decorator for EscapingDecorator<D> {
    fn with_record<F>(&self, record: &Record<'_>, values: &OwnedKVList, f: F) -> io::Result<()>
    where
        F: FnOnce(&mut dyn RecordDecorator) -> io::Result<()>,
    {
        self.0.with_record(record, values, |inner| f(&mut EscapingRecord { inner, is_text: false }))
    }
}

struct EscapingRecord<'a> {
    inner: &'a mut dyn RecordDecorator,
    /// Whether the current output is text, and not layout.
    is_text: bool,
}

impl Write for EscapingRecord<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_text {
            self.inner.write_all(escaped(&String::from_utf8_lossy(bytes)).as_bytes())?;
        } else {
            self.inner.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

macro_rules! forward {
    ($(RecordDecorator::$method:ident: $is_text:literal,)+) => {
        $(fn $method(&mut self) -> io::Result<()> {
            self.is_text = $is_text;
            self.inner.$method()
        })+
    };
}

impl RecordDecorator for EscapingRecord<'_> {
    forward! {
        RecordDecorator::reset: false,
        RecordDecorator::start_whitespace: false,
        RecordDecorator::start_timestamp: false,
        RecordDecorator::start_level: false,
        RecordDecorator::start_location: false,
        RecordDecorator::start_comma: false,
        RecordDecorator::start_separator: false,
        RecordDecorator::start_msg: true,
        RecordDecorator::start_key: true,
        RecordDecorator::start_value: true,
    }
}

/// Escapes characters that the JSON serializer does not: DEL, C1 control characters, directions.
pub(super) struct EscapingJson<W>(pub(super) W);

impl<W: Write> Write for EscapingJson<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The serializer writes complete strings, and a newline only at the end of the line.
        match std::str::from_utf8(bytes) {
            Ok(text) if bytes != b"\n" => {
                let escape = |escaped: &mut String, c| {
                    // Writing to a `String` cannot fail.
                    let _ = write!(escaped, "\\u{:04x}", u32::from(c));
                };
                self.0.write_all(replaced(text, escape).as_bytes())?;
            }
            Ok(_) | Err(_) => self.0.write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        assert_eq!(escaped("plain: é, \\"), "plain: é, \\");
        assert_eq!(escaped("a\r\nb\t\u{1b}[31m\u{9b}"), "a\\r\\nb\\t\\u{1b}[31m\\u{9b}");
        assert_eq!(escaped("\u{202e}"), "\\u{202e}");
    }

    #[test]
    fn json_stays_json() {
        let mut written = Vec::new();
        let mut json = EscapingJson(&mut written);
        json.write_all("\"a\u{7f}\u{9b}\"".as_bytes()).unwrap();
        json.write_all(b"\n").unwrap();
        assert_eq!(written, b"\"a\\u007f\\u009b\"\n");
    }
}
