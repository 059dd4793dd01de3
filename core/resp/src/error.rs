//! Protocol errors of clients and backends.
//!
//! After such an error the connection must be closed, because the start of the next request or
//! reply is unknown.

use thiserror::Error;

/// A protocol error of a client.
///
/// `Display` is the error text for the client, without the prefix `ERR`. It is the same as in Redis
/// if Redis refuses the same input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProtocolError {
    /// The number of arguments is invalid or exceeds the limit.
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// The number of arguments has too many digits.
    #[error("Protocol error: too big mbulk count string")]
    MultibulkCountTooLong,
    /// An argument is not a bulk string. Contains the first byte.
    #[error("Protocol error: expected '$', got '{}'", Printable(*.0))]
    ExpectedBulk(u8),
    /// The length of an argument is invalid or exceeds the limit.
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// The length of an argument has too many digits.
    #[error("Protocol error: too big bulk count string")]
    BulkCountTooLong,
    /// An argument is longer than its length. Redis does not check this, but the proxy must,
    /// because it forwards the bytes.
    #[error("Protocol error: bulk is not followed by CRLF")]
    BulkNotTerminated,
    /// An inline request is longer than the limit.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// An inline request has an unmatched quote, or text directly after a closing quote.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// An inline request contains a zero byte. Redis would never find the end of such a line.
    #[error("Protocol error: zero byte in inline request")]
    ZeroByteInline,
    /// The total size of a request exceeds the limit.
    #[error("Protocol error: request is larger than {0} bytes")]
    RequestTooLarge(usize),
}

/// A protocol error of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ReplyError {
    /// Unknown type of RESP2 and RESP3.
    #[error("unknown reply type `{}`", Printable(*.0))]
    UnknownType(u8),
    /// A streamed reply of RESP3, whose length is unknown. No server sends them today.
    #[error("streamed reply of type `{}` is not supported", Printable(*.0))]
    Streamed(u8),
    /// The length or count in a header is invalid.
    #[error("invalid length in the header of a reply of type `{}`", Printable(*.0))]
    InvalidLength(u8),
    /// A bulk string is longer than any server sends.
    #[error("bulk reply of `{0}` bytes is longer than 1 TiB")]
    BulkTooLong(u64),
    /// An array, set or map has more elements than any server sends, or too many are nested.
    #[error("reply has too many elements")]
    TooManyElements,
    /// A number, boolean or null is longer than 64 KiB.
    #[error("reply line is longer than 64 KiB")]
    LineTooLong,
    /// A bulk string is longer than its length.
    #[error("bulk reply is not followed by CRLF")]
    BulkNotTerminated,
    /// Invalid content of a number, boolean, null or verbatim string.
    #[error("malformed reply of type `{}`", Printable(*.0))]
    Malformed(u8),
    /// Arrays are nested deeper than a decoded value may be.
    #[error("reply is nested deeper than {0} levels")]
    TooDeep(usize),
    /// The elements of a reply were requested, but it is not an array.
    #[error("reply is not an array")]
    NotAnArray,
    /// The reply is incomplete.
    #[error("reply is incomplete")]
    Incomplete,
}

/// Formats a received byte for an error text. Non-printable bytes are escaped; line breaks are
/// replaced with spaces, as in Redis.
struct Printable(u8);

impl std::fmt::Display for Printable {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            byte @ b' '..=b'~' => write!(formatter, "{}", char::from(byte)),
            b'\r' | b'\n' => formatter.write_str(" "),
            byte => write!(formatter, "\\x{byte:02x}"),
        }
    }
}
