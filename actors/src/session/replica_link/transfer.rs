//! Finds the end of the snapshot in the data for a replica. From then on, the replica is up to date.
//!
//! ```text
//! +FULLRESYNC id offset   (only after PSYNC)
//! $LENGTH                 LENGTH bytes, then commands
//! $EOF:MARK               any number of bytes, then MARK; no commands until the replica has answered
//! +CONTINUE               no snapshot: the replica has had the data before
//! ```
//!
//! Bounds: one line, and the last bytes of the snapshot.

/// The length of the mark after a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// The longest line that is kept. A line that announces a snapshot is shorter.
const LINE_BYTES_MAX: usize = 512;

/// How far the transfer of the snapshot to a replica has come.
#[derive(Debug)]
pub(super) enum Transfer {
    /// Before the snapshot: the line that has begun.
    Line(Vec<u8>),
    /// The rest of a snapshot with a known length.
    Bytes(u64),
    /// The mark, and the last bytes that were received.
    Mark {
        mark: Vec<u8>,
        last: Vec<u8>,
    },
    Ended,
}

impl Default for Transfer {
    fn default() -> Self {
        Self::Line(Vec::new())
    }
}

impl Transfer {
    pub(super) fn has_ended(&self) -> bool {
        matches!(self, Self::Ended)
    }

    /// Adds data from the server.
    pub(super) fn add(&mut self, mut data: &[u8]) {
        while let Self::Line(line) = self
            && let Some((byte, rest)) = data.split_first()
        {
            data = rest;
            if *byte != b'\n' {
                line.push(*byte);
            } else if let Some(next) = Self::after(line) {
                *self = next;
            } else {
                line.clear();
            }
        }
        match self {
            Self::Line(line) => line.truncate(LINE_BYTES_MAX),
            Self::Bytes(rest) => {
                *rest = rest.saturating_sub(data.len() as u64);
                if *rest == 0 {
                    *self = Self::Ended;
                }
            }
            Self::Mark { mark, last } => {
                last.extend_from_slice(data);
                last.drain(..last.len().saturating_sub(MARK_BYTES));
                if last == mark {
                    *self = Self::Ended;
                }
            }
            Self::Ended => {}
        }
    }

    /// The state after a complete line; `None` if another line follows.
    fn after(line: &[u8]) -> Option<Self> {
        let line = std::str::from_utf8(line).ok()?.trim_end();
        if line.starts_with("+CONTINUE") {
            return Some(Self::Ended);
        }
        match line.strip_prefix("$EOF:") {
            Some(mark) => Some(Self::Mark { mark: mark.into(), last: Vec::new() }),
            None => line.strip_prefix('$')?.parse().ok().map(Self::Bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the transfer has ended after each byte: only after the last one.
    fn check(data: &[u8]) {
        for piece in [1, 7, data.len()] {
            let mut transfer = Transfer::default();
            for piece in data.chunks(piece) {
                assert!(!transfer.has_ended(), "{transfer:?}");
                transfer.add(piece);
            }
            assert!(transfer.has_ended(), "{transfer:?}");
        }
    }

    #[test]
    fn the_end_of_the_snapshot_is_found() {
        check(b"\n\n$10\r\n0123456789");
        check(b"+FULLRESYNC 0123 0\r\n\n$3\r\nabc");
        check(b"+OK\r\n+CONTINUE\r\n");
        let mark = "m".repeat(MARK_BYTES);
        check(format!("$EOF:{mark}\r\n$5\r\nabc\n{mark}").as_bytes());
    }
}
