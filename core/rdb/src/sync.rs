//! What precedes the keys in the reply to SYNC.
//!
//! ```text
//! newlines ─► `$LENGTH` or `$EOF:MARK` ─► header ─► properties, functions, data of modules ─► databases
//! ```

use crate::cursor::RdbCursor;
use crate::{ELEMENT_BYTES_MAX, RdbError};

/// The limit for the line before the snapshot.
const LINE_BYTES_MAX: usize = 4096;

/// How the end of a snapshot is found.
#[derive(Debug, PartialEq, Eq)]
pub enum SnapshotLimit {
    /// This many bytes are left.
    Length(u64),
    /// The snapshot is followed by these bytes, and by nothing else before the acknowledgement of the
    /// replica.
    Mark(Vec<u8>),
}

impl SnapshotLimit {
    /// Reads the line before a snapshot. Returns the bytes that it has used, and `None` until the line is
    /// complete. Any other line is returned as the error.
    #[must_use]
    pub fn read(data: &[u8]) -> (usize, Option<Result<Self, String>>) {
        let rest = data.trim_ascii_start();
        let skipped = data.len() - rest.len();
        let line = rest.get(..LINE_BYTES_MAX).unwrap_or(rest);
        let line = line.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        if !line.ends_with(b"\n") && line.len() < LINE_BYTES_MAX {
            return (skipped, None);
        }
        let text = String::from_utf8_lossy(line.trim_ascii_end());
        let mark = text
            .strip_prefix("$EOF:")
            .filter(|mark| !mark.is_empty())
            .map(|mark| Self::Mark(mark.into()));
        let limit = mark.or_else(|| text.strip_prefix('$')?.parse().ok().map(Self::Length));
        (skipped + line.len(), Some(limit.ok_or_else(|| text.into_owned())))
    }
}

/// The length of the entries between the header and the first database.
///
/// # Errors
/// See [`RdbError`].
pub fn preamble_len(entries: &[u8]) -> Result<usize, RdbError> {
    if entries.len() > ELEMENT_BYTES_MAX {
        return Err(RdbError::TooLarge);
    }
    let mut cursor = RdbCursor { rest: entries };
    loop {
        match cursor.byte()? {
            // The opcodes: 245 a function library, 247 data of a module, 250 a property.
            245 => drop(cursor.string()?),
            247 => cursor.skip_module_data()?,
            250 => drop((cursor.string()?, cursor.string()?)),
            _ => return Ok(entries.len() - cursor.rest.len() - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_before_a_snapshot_is_read() {
        let read = |text: &str| SnapshotLimit::read(text.as_bytes());
        assert_eq!(read("\n\n$12"), (2, None));
        assert_eq!(read("\n$12\r\nREDIS"), (6, Some(Ok(SnapshotLimit::Length(12)))));
        assert_eq!(read("$EOF:ab\r\n"), (9, Some(Ok(SnapshotLimit::Mark(b"ab".into())))));
        assert_eq!(read("-ERR no\r\n"), (9, Some(Err("-ERR no".into()))));
        assert_eq!(read(&"x".repeat(5000)).1, Some(Err("x".repeat(LINE_BYTES_MAX))));
    }

    #[test]
    fn a_preamble_is_incomplete_until_a_database_follows() {
        for preamble in [
            &b""[..],
            b"\xfa\x09redis-ver\x067.0.15",
            b"\xfa\x0aredis-bits\xc0\x40\xfa\x01a\xc1ab\xfa\x01b\xc2abcd",
            b"\xf5\xc3\x04\x41\x2cabcd\xf5\x80\0\0\0\x01x\xf5\x81\0\0\0\0\0\0\0\x01x",
            b"\xf7\x81abcdefgh\x02\x01\x01\x05\x03abcd\x04abcdefgh\x05\x03abc\x00\xfa\x01a\x01b",
        ] {
            assert_eq!(preamble_len(&[preamble, b"\xfe\0"].concat()), Ok(preamble.len()));
            (0..=preamble.len()).for_each(|len| {
                assert_eq!(preamble_len(&preamble[..len]), Err(RdbError::Incomplete));
            });
        }
        assert!(matches!(preamble_len(b"\xf7\x81abcdefgh\x09"), Err(RdbError::Invalid(_))));
    }
}
