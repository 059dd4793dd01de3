//! Reads the replies to a [unit](crate::message::unit), of which its sender gets one.
//!
//! | MULTI | requests             | EXEC         | the sender gets                      |
//! |-------|----------------------|--------------|--------------------------------------|
//! | `+OK` | `+QUEUED`            | an array     | the array                            |
//! | `+OK` | `+QUEUED`            | an error     | this error                           |
//! | `+OK` | at least one error   | `-EXECABORT` | `-EXECABORT` with the first error    |
//!
//! Any other reply closes the connection: the requests may run one by one, or the connection may still be in
//! the transaction.
//!
//! Pure. Bounds: those of [`first_line`].

use bytes::Bytes;

use super::loss::Loss;
use super::scripts::{Next, discarded, ends_transaction, first_line};

/// The position in the replies to the unit at the front of a connection.
#[derive(Debug, Default)]
pub(super) struct UnitReader {
    /// The number of replies that were dropped.
    dropped: u16,
    /// The first error for a request.
    refusal: Option<Bytes>,
    /// The next reply is the one that the sender gets.
    is_at_end: bool,
}

impl UnitReader {
    /// Reads the beginning of `rest`, where a reply begins. `before_exec` is the number of requests before EXEC.
    ///
    /// # Errors
    /// A reply is not possible at this position, or its line is too long. The caller closes the connection.
    pub(super) fn read(&mut self, before_exec: u16, rest: &[u8]) -> Result<Next, Loss> {
        let mut len = 0;
        while !self.is_at_end {
            let rest = rest.get(len..).unwrap_or_default();
            let Some(line) = first_line(rest)? else {
                return Ok(if len > 0 { Next::Skip(len) } else { Next::Incomplete });
            };
            match (self.dropped, line) {
                (0, b"+OK\r\n") => {}
                (0, _) => return Err(unexpected(line, "MULTI")),
                (dropped, _) if dropped == before_exec => return self.read_exec(len, line),
                (_, b"+QUEUED\r\n") => {}
                (_, [b'-', ..]) => _ = self.refusal.get_or_insert_with(|| discarded(line)),
                _ => return Err(unexpected(line, "a request of a transaction")),
            }
            self.dropped += 1;
            len += line.len();
        }
        Ok(Next::Reply)
    }

    /// Reads the first line of the reply to EXEC, before which `len` bytes are dropped.
    fn read_exec(&mut self, len: usize, line: &[u8]) -> Result<Next, Loss> {
        self.is_at_end = true;
        let skip = |len| if len > 0 { Next::Skip(len) } else { Next::Reply };
        match (self.refusal.take(), line) {
            (Some(error), _) if line.starts_with(b"-EXECABORT ") => {
                Ok(Next::Replace(len + line.len(), error))
            }
            (None, [b'*', ..]) => Ok(skip(len)),
            _ if ends_transaction(line) => Ok(skip(len)),
            _ => Err(unexpected(line, "EXEC")),
        }
    }
}

fn unexpected(line: &[u8], request: &str) -> Loss {
    Loss::Garbled(format!("\"{}\" for {request}", line.trim_ascii_end().escape_ascii()))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// What the sender of a unit with this number of requests gets, if the replies arrive in pieces of this size.
    fn reply_of(requests: u16, replies: &str, size: usize) -> Result<String, Loss> {
        let (mut reader, mut rest) = (UnitReader::default(), Vec::new());
        for piece in replies.as_bytes().chunks(size) {
            rest.extend(piece);
            loop {
                match reader.read(requests + 1, &rest)? {
                    Next::Skip(len) => drop(rest.drain(..len)),
                    Next::Replace(len, error) => drop(rest.splice(..len, error)),
                    Next::Incomplete | Next::Reply => break,
                }
            }
        }
        assert!(reader.is_at_end, "{replies:?}");
        Ok(String::from_utf8(rest).unwrap())
    }

    #[test]
    fn the_sender_gets_one_reply() {
        let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
        let refused = format!("+QUEUED\r\n-OOM a\r\n-OOM b\r\n{aborted}");
        for (requests, replies, expected) in [
            (1, "+QUEUED\r\n*1\r\n-ERR x\r\n", "*1\r\n-ERR x\r\n"),
            (1, "+QUEUED\r\n-MOVED 1 a:1\r\n", "-MOVED 1 a:1\r\n"),
            (3, &refused, "-EXECABORT Transaction discarded because of: OOM a\r\n"),
        ] {
            let replies = format!("+OK\r\n{replies}");
            for size in 1..=replies.len() {
                assert_eq!(reply_of(requests, &replies, size).unwrap(), expected, "{size}");
            }
        }
    }

    proptest! {
        #[test]
        fn any_replies_have_one_result_in_pieces_of_any_size(
            lines in vec(r"\+QUEUED|\+OK|-OOM|-EXECABORT x|\*(0|1|-1)|[-+*:\r\n ]{0,3}", 0..6),
            (requests, size) in (0..4_u16, 1..9_usize),
        ) {
            let replies = format!("+OK\r\n{}\r\n:1\r\n", lines.join("\r\n"));
            let whole = reply_of(requests, &replies, replies.len());
            prop_assert_eq!(reply_of(requests, &replies, size).ok(), whole.ok());
        }
    }

    #[test]
    fn a_connection_in_an_unknown_state_is_closed() {
        for replies in [
            "-NOPERM multi\r\n",
            "+OK\r\n:1\r\n",
            "+OK\r\n+QUEUED\r\n-BUSY Redis is busy\r\n",
            "+OK\r\n-OOM\r\n*0\r\n",
        ] {
            assert!(reply_of(1, replies, 1).is_err(), "{replies:?}");
        }
    }
}
