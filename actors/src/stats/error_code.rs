//! The codes of error replies, and how often clients have received each.
//!
//! The code is the first word of an error, `WRONGTYPE` in `-WRONGTYPE Operation against a key...`.
//! INFO reports the counts as `errorstat_WRONGTYPE`.
//!
//! Pure. Scripts can return any code, so the codes of Redis have a counter each, and all others have
//! one together.

use crate::stats::counter::Counter;

/// The codes of Redis, sorted. The last entry stands for all other codes.
const CODES: [&str; 29] = [
    "ASK",
    "BUSY",
    "BUSYGROUP",
    "BUSYKEY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "ERR",
    "EXECABORT",
    "INPROG",
    "IOERR",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOGROUP",
    "NOPERM",
    "NOPROTO",
    "NOREPLICAS",
    "NOSCRIPT",
    "NOTBUSY",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "UNKILLABLE",
    "WRONGPASS",
    "WRONGTYPE",
    "OTHER",
];

/// Redis looks for the end of the code in this many bytes.
const CODE_BYTES_MAX: usize = 32;

/// The code of an error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ErrorCode(u8);

impl ErrorCode {
    /// The code of an encoded reply; `None` if it is not an error.
    #[inline]
    pub(crate) fn of(reply: &[u8]) -> Option<Self> {
        match reply {
            [b'-', text @ ..] => Some(Self::parse(text)),
            _ => None,
        }
    }

    #[cold]
    fn parse(text: &[u8]) -> Self {
        let end = text.iter().take(CODE_BYTES_MAX).position(|byte| *byte == b' ');
        // As in Redis, an error of one word has no code.
        let code = end.and_then(|end| text.get(..end)).unwrap_or(b"ERR");
        let index = CODES.iter().position(|known| known.as_bytes() == code);
        Self(u8::try_from(index.unwrap_or(CODES.len() - 1)).unwrap_or(u8::MAX))
    }
}

/// The numbers of error replies by code.
#[derive(Debug, Default)]
pub struct ErrorCounts([Counter; CODES.len()]);

impl ErrorCounts {
    pub(crate) fn count(&self, code: ErrorCode, replies: u64) {
        if let Some(counter) = self.0.get(usize::from(code.0)) {
            counter.add(replies);
        }
    }

    pub(crate) fn reset(&self) {
        for counter in &self.0 {
            counter.set(0);
        }
    }

    /// The sum over all codes.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().map(Counter::value).sum()
    }

    /// All codes with their numbers of replies.
    pub fn by_code(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CODES.into_iter().zip(self.0.iter().map(Counter::value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(reply: &str) -> Option<&'static str> {
        ErrorCode::of(reply.as_bytes()).map(|code| CODES[usize::from(code.0)])
    }

    #[test]
    fn the_code_is_the_first_word() {
        assert_eq!(code("-WRONGTYPE Operation against a key\r\n"), Some("WRONGTYPE"));
        assert_eq!(code("-ERR syntax error\r\n"), Some("ERR"));
        assert_eq!(code("-MYCODE from a script\r\n"), Some("OTHER"));
        assert_eq!(code("-OneWord\r\n"), Some("ERR"));
        assert_eq!(code("-\r\n"), Some("ERR"));
        for reply in ["+OK\r\n", "$1\r\n-\r\n", ""] {
            assert_eq!(code(reply), None, "{reply}");
        }
    }

    #[test]
    fn each_code_has_its_own_counter() {
        let counts = ErrorCounts::default();
        for reply in ["-ERR a b", "-OOM a b", "-ERR c d"] {
            counts.count(ErrorCode::of(reply.as_bytes()).unwrap(), 2);
        }
        let counted: Vec<_> = counts.by_code().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("ERR", 4), ("OOM", 2)]);
    }
}
