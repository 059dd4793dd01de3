//! Encodes the replies that the proxy writes itself, in the protocol version of the client.
//!
//! Command handlers name the type of a reply (map, text, null); [`ReplyWriter`] selects the
//! encoding. No other part of the session distinguishes RESP2 from RESP3.

use std::fmt::Display;

use command::{Dialect, Protocol};
use resp::encode;

use crate::message::client_error::text;

/// How the replies to a client are encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyFormat {
    pub(super) protocol: Protocol,
    pub(super) dialect: Dialect,
    /// The number of databases, which some error texts of Codis contain.
    pub(super) databases: usize,
}

/// Appends one reply to a buffer.
///
/// The caller writes exactly one value: after the header of an array or a map, all its elements.
pub(super) struct ReplyWriter<'b> {
    out: &'b mut Vec<u8>,
    format: ReplyFormat,
}

impl<'b> ReplyWriter<'b> {
    pub(super) fn new(out: &'b mut Vec<u8>, format: ReplyFormat) -> Self {
        Self { out, format }
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.format.protocol
    }

    /// The buffer, for encoders of other crates.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        self.out
    }

    pub(super) fn ok(&mut self) {
        self.simple_string("OK");
    }

    pub(super) fn simple_string(&mut self, text: &str) {
        encode::simple_string(self.out, text);
    }

    /// An error. `text` includes the prefix; the dialect may replace it with the text of its proxy.
    pub(super) fn error(&mut self, text: &str) {
        let text = text::in_dialect(text, self.format.dialect, self.format.databases);
        encode::error(self.out, &text);
    }

    pub(super) fn integer(&mut self, value: i64) {
        encode::integer(self.out, value);
    }

    /// A count or an identifier. Values above `i64::MAX` become `i64::MAX`.
    pub(super) fn unsigned(&mut self, value: u64) {
        encode::integer(self.out, i64::try_from(value).unwrap_or(i64::MAX));
    }

    pub(super) fn bulk(&mut self, bytes: &[u8]) {
        encode::bulk(self.out, bytes);
    }

    /// A bulk string with the text of a value.
    pub(super) fn display(&mut self, value: impl Display) {
        encode::bulk(self.out, value.to_string().as_bytes());
    }

    /// A null in the place of a bulk string.
    pub(super) fn null_bulk(&mut self) {
        match self.format.protocol {
            Protocol::Resp2 => encode::null_bulk(self.out),
            Protocol::Resp3 => encode::null(self.out),
        }
    }

    /// A null in the place of an array.
    pub(super) fn null_array(&mut self) {
        match self.format.protocol {
            Protocol::Resp2 => encode::null_array(self.out),
            Protocol::Resp3 => encode::null(self.out),
        }
    }

    /// The header of an array; `count` values follow.
    pub(super) fn array(&mut self, count: usize) {
        encode::array_header(self.out, count);
    }

    /// The header of a message that is not the only reply to its request; `count` values follow.
    pub(super) fn push(&mut self, count: usize) {
        match self.format.protocol {
            Protocol::Resp2 => encode::array_header(self.out, count),
            Protocol::Resp3 => encode::push_header(self.out, count),
        }
    }

    /// The header of a map; `pairs` keys and values follow in turn.
    pub(super) fn map(&mut self, pairs: usize) {
        match self.format.protocol {
            Protocol::Resp2 => encode::array_header(self.out, pairs * 2),
            Protocol::Resp3 => encode::map_header(self.out, pairs),
        }
    }

    /// The header of a set; `count` values follow.
    pub(super) fn set(&mut self, count: usize) {
        match self.format.protocol {
            Protocol::Resp2 => encode::array_header(self.out, count),
            Protocol::Resp3 => encode::set_header(self.out, count),
        }
    }

    /// A number with a fraction, as text.
    pub(super) fn double(&mut self, number: &str) {
        match self.format.protocol {
            Protocol::Resp2 => encode::bulk(self.out, number.as_bytes()),
            Protocol::Resp3 => encode::double(self.out, number),
        }
    }

    /// Text that clients show as it is.
    pub(super) fn text(&mut self, text: &str) {
        match self.format.protocol {
            Protocol::Resp2 => encode::bulk(self.out, text.as_bytes()),
            Protocol::Resp3 => encode::verbatim_text(self.out, text),
        }
    }
}

/// The bytes of one reply.
#[cfg(test)]
pub(super) fn written(protocol: Protocol, write: impl FnOnce(&mut ReplyWriter<'_>)) -> String {
    let format = ReplyFormat { protocol, dialect: Dialect::Redis, databases: 16 };
    let mut out = Vec::new();
    write(&mut ReplyWriter::new(&mut out, format));
    String::from_utf8(out).expect("a reply in text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(write: impl Fn(&mut ReplyWriter<'_>), resp2: &str, resp3: &str) {
        assert_eq!(written(Protocol::Resp2, &write), resp2);
        assert_eq!(written(Protocol::Resp3, &write), resp3);
    }

    #[test]
    fn maps_and_texts_have_their_own_types_in_resp3_only() {
        check(|reply| reply.map(2), "*4\r\n", "%2\r\n");
        check(|reply| reply.text("a"), "$1\r\na\r\n", "=5\r\ntxt:a\r\n");
    }

    #[test]
    fn all_nulls_are_equal_in_resp3() {
        check(|reply| reply.null_bulk(), "$-1\r\n", "_\r\n");
        check(|reply| reply.null_array(), "*-1\r\n", "_\r\n");
    }

    #[test]
    fn values_above_the_range_of_integers_are_capped() {
        check(|reply| reply.unsigned(7), ":7\r\n", ":7\r\n");
        let largest = ":9223372036854775807\r\n";
        check(|reply| reply.unsigned(u64::MAX), largest, largest);
    }
}
