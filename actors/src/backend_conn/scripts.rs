//! Sends each script to a primary of a Redis Cluster in a transaction of its own, and takes its reply out of the transaction.
//!
//! A script can return the same bytes as a node that refuses it. In a transaction, the two arrive at different positions:
//!
//! | MULTI  | script    | EXEC         | meaning                                              |
//! |--------|-----------|--------------|------------------------------------------------------|
//! | `+OK`  | `+QUEUED` | `*1`, reply  | the script has run                                   |
//! | `+OK`  | error     | `-EXECABORT` | the node has refused the script                      |
//! | `+OK`  | `+QUEUED` | error        | the node has refused it when it was about to run it  |
//! | error  | reply     | error        | there was no transaction: both are possible          |
//!
//! A node may refuse the transaction although it would run the script: its user lacks the permission, or it is out of memory.
//! The script is then sent again alone, as are all others until the node accepts a transaction with PING ([`Support`]). See
//! `docs/internals/decisions/0014-scripts-run-in-transactions.md`.
//!
//! Pure. Bounds: [`LINE_BYTES_MAX`] for each reply that is not that of the script.

use bytes::Bytes;

use super::loss::Loss;
use crate::io::OutBuffer;
use crate::message::request;
use crate::message::request::ForwardRequest;
use crate::message::unit::{EXEC, MULTI};

/// The bytes that a transaction adds to a script.
pub(super) const TRANSACTION_BYTES: usize = MULTI.len() + EXEC.len();

/// The least time between two checks whether a node accepts transactions again.
const CHECK_PERIOD_MS: u64 = 1000;

/// The beginning of the reply to EXEC if the server has refused it, or a request of its transaction. The error follows.
pub(crate) const DISCARDED: &[u8] = b"-EXECABORT Transaction discarded because of: ";

/// The limit for a reply to MULTI or EXEC, without the reply of the script.
const LINE_BYTES_MAX: usize = 4096;

/// Whether a node accepts transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Support {
    /// The node accepts transactions, as far as the connection knows.
    #[default]
    Accepted,
    /// The node has refused a transaction. The next check is due at this time.
    Refused { check_ms: u64 },
    /// The node does not know EXEC, so a check would leave the connection in a transaction.
    Missing,
}

impl Support {
    /// Notes that the node may have refused a transaction. The time 0 makes the check due at once,
    /// before the next script.
    pub(super) fn note_refusal(&mut self) {
        if *self == Self::Accepted {
            *self = Self::Refused { check_ms: 0 };
        }
    }

    /// Whether to check the node now. If so, the next check is scheduled.
    pub(super) fn begin_check(&mut self, now_ms: u64) -> bool {
        let is_due = matches!(*self, Self::Refused { check_ms } if now_ms >= check_ms);
        if is_due {
            *self = Self::Refused { check_ms: now_ms + CHECK_PERIOD_MS };
        }
        is_due
    }
}

/// What the connection reads next, for the script at the front of its requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// The reply to MULTI. Also the stage of all other requests.
    #[default]
    Multi,
    /// The reply to the script in the transaction.
    Queued,
    /// The first line of the reply to EXEC.
    Exec,
    /// The reply that counts as that of the request.
    Reply(Origin),
    /// The error for EXEC. The request has its reply already.
    Aborted,
}

/// Who has made the reply to a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The script.
    Script,
    /// The node, which has not queued the script.
    Queueing,
    /// The node, which has refused EXEC.
    Exec,
    /// The script or the node. The node has refused MULTI, so the reply does not show which.
    Unknown,
}

/// What to do with the bytes at the beginning of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Drop this many bytes.
    Skip(usize),
    /// Drop this many bytes, and use this error as the reply.
    Replace(usize, Bytes),
    /// Wait for more.
    Incomplete,
    /// Read the bytes as a reply or a push message.
    Reply,
}

impl Stage {
    /// Reads the beginning of `rest`, where a reply or a push message begins.
    ///
    /// # Errors
    /// The reply is not possible here, or the connection may still be in the transaction.
    pub(super) fn read(&mut self, rest: &[u8]) -> Result<Next, Loss> {
        if matches!(self, Self::Reply(_)) || rest.starts_with(b">") {
            return Ok(Next::Reply);
        }
        let Some(line) = first_line(rest)? else { return Ok(Next::Incomplete) };
        let skip = Next::Skip(line.len());
        let (stage, next) = match (*self, line) {
            (Self::Multi, b"+OK\r\n") => (Self::Queued, skip),
            (Self::Multi, [b'-', ..]) => (Self::Reply(Origin::Unknown), skip),
            (Self::Queued, b"+QUEUED\r\n") => (Self::Exec, skip),
            (Self::Queued, [b'-', ..]) => (Self::Reply(Origin::Queueing), Next::Reply),
            (Self::Exec, b"*1\r\n") => (Self::Reply(Origin::Script), skip),
            // The error that the script would have got without a transaction, such as BUSY.
            (Self::Exec, _) if let Some(error) = line.strip_prefix(DISCARDED) => (
                Self::Reply(Origin::Exec),
                Next::Replace(line.len(), [b"-", error].concat().into()),
            ),
            (Self::Exec, _) if ends_transaction(line) => (Self::Reply(Origin::Exec), Next::Reply),
            (Self::Aborted, _) if ends_transaction(line) => (Self::Multi, skip),
            _ => {
                let line = line.trim_ascii_end().escape_ascii();
                return Err(Loss::Garbled(format!("\"{line}\" in the transaction of a script")));
            }
        };
        *self = stage;
        Ok(next)
    }

    /// Called when the front request has its whole reply.
    #[inline]
    pub(super) fn answer_front(&mut self) {
        *self = match self {
            Self::Reply(Origin::Queueing | Origin::Unknown) => Self::Aborted,
            _ => Self::Multi,
        };
    }

    /// Who has made the reply that is being read. `None` if its request is not in a transaction.
    pub(super) fn origin(self) -> Option<Origin> {
        match self {
            Self::Reply(origin) => Some(origin),
            _ => None,
        }
    }
}

/// The first line of replies in a transaction. `None` if it is incomplete.
///
/// # Errors
/// The line is longer than [`LINE_BYTES_MAX`].
pub(super) fn first_line(rest: &[u8]) -> Result<Option<&[u8]>, Loss> {
    match rest.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) => Ok(rest.get(..=end)),
        None if rest.len() < LINE_BYTES_MAX => Ok(None),
        None => Err(Loss::Garbled("a long line in a transaction".to_owned())),
    }
}

/// The reply to EXEC if the server has refused a request of the transaction. As in Redis, it has the
/// reason, because the client has seen the request queued.
pub(crate) fn discarded(refusal: &[u8]) -> Bytes {
    Bytes::from([DISCARDED, refusal.strip_prefix(b"-").unwrap_or(refusal)].concat())
}

/// Whether a reply to EXEC is an error after which the connection is not in a transaction. Redis 5 refuses EXEC without ending the
/// transaction, for example with BUSY, and would queue the requests of other clients.
pub(super) fn ends_transaction(line: &[u8]) -> bool {
    const CODES: [&[u8]; 6] = [
        b"-EXECABORT ",
        b"-MOVED ",
        b"-ASK ",
        b"-TRYAGAIN ",
        b"-CLUSTERDOWN ",
        b"-ERR EXEC without",
    ];
    CODES.iter().any(|code| line.starts_with(code))
}

/// Appends the bytes of requests, with a transaction around each script.
#[inline(never)]
pub(super) fn write(requests: &[ForwardRequest], data: &Bytes, parts: &Bytes, out: &mut OutBuffer) {
    for series in requests.chunk_by(|first, second| !first.is_script && !second.is_script) {
        let is_script = series.iter().any(|request| request.is_script);
        if is_script {
            out.extend(MULTI);
        }
        request::write(series, data, parts, out);
        if is_script {
            out.extend(EXEC);
        }
    }
}

/// Whether an error for a script in a transaction may be caused by the transaction. Such an error is not a
/// redirection.
pub(super) fn refuses_transaction(origin: Origin, error: &[u8]) -> bool {
    match origin {
        // Older nodes without free memory queue nothing, but run scripts that free memory.
        Origin::Queueing => error.starts_with(b"-OOM "),
        Origin::Exec => error.starts_with(b"-NOPERM "),
        Origin::Script | Origin::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: &str = "-MOVED 1 a:1\r\n";

    /// Reads the replies to one transaction, which arrive byte by byte. Returns the reply of the request and its origin.
    fn reply_of(replies: &str) -> Result<(String, Origin), Loss> {
        let (mut stage, mut rest, mut found) = (Stage::default(), Vec::new(), None);
        for byte in replies.bytes() {
            rest.push(byte);
            match stage.read(&rest)? {
                Next::Skip(len) => assert_eq!(std::mem::take(&mut rest).len(), len),
                Next::Replace(len, error) => {
                    assert_eq!(std::mem::take(&mut rest).len(), len);
                    found = String::from_utf8(error.into()).ok().zip(stage.origin());
                    stage.answer_front();
                }
                Next::Reply if byte == b'\n' => {
                    let reply = String::from_utf8(std::mem::take(&mut rest)).unwrap();
                    if !reply.starts_with('>') {
                        assert_eq!(found.replace((reply, stage.origin().unwrap())), None);
                        stage.answer_front();
                    }
                }
                Next::Reply | Next::Incomplete => {}
            }
        }
        assert_eq!((stage, rest.len()), (Stage::Multi, 0));
        Ok(found.unwrap())
    }

    #[test]
    fn the_position_of_a_reply_shows_its_origin() {
        for (before, after, origin) in [
            ("+OK\r\n+QUEUED\r\n*1\r\n", "", Origin::Script),
            (">0\r\n+OK\r\n>0\r\n+QUEUED\r\n>0\r\n*1\r\n", ">0\r\n", Origin::Script),
            ("+OK\r\n", ">0\r\n-EXECABORT Transaction discarded\r\n", Origin::Queueing),
            ("+OK\r\n", MOVED, Origin::Queueing),
            ("+OK\r\n+QUEUED\r\n", "", Origin::Exec),
            ("-NOPERM multi\r\n", "-ERR EXEC without MULTI\r\n", Origin::Unknown),
        ] {
            let found = reply_of(&[before, MOVED, after].concat()).unwrap();
            assert_eq!(found, (MOVED.to_owned(), origin), "{before:?}");
        }
    }

    #[test]
    fn a_refused_exec_has_the_error_of_the_script() {
        let replies = "+OK\r\n+QUEUED\r\n-EXECABORT Transaction discarded because of: BUSY x\r\n";
        assert_eq!(reply_of(replies).unwrap(), ("-BUSY x\r\n".to_owned(), Origin::Exec));
        assert!(!refuses_transaction(Origin::Exec, b"-BUSY x\r\n"));
    }

    #[test]
    fn a_connection_that_may_still_be_in_the_transaction_is_closed() {
        for replies in [
            "+OK\r\n+QUEUED\r\n-BUSY Redis is busy\r\n",
            "+OK\r\n-BUSY Redis is busy\r\n-BUSY Redis is busy\r\n",
            "+OK\r\n+QUEUED\r\n*2\r\n",
            "+QUEUED\r\n",
            &"-".repeat(LINE_BYTES_MAX),
        ] {
            assert!(reply_of(replies).is_err(), "{replies:?}");
        }
    }
}
