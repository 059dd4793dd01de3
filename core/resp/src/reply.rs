//! Incremental framing of replies: finds the end of each reply without storing it.
//!
//! [`ReplyFramer`] only stores two integers for a reply of any size and nesting: the number of
//! pending elements, and the number of remaining bytes of the current bulk string.
//!
//! ```text
//!   *2 $3 foo :7      pending: 1 -> *2: 2 -> foo: 1 -> 7: 0, complete
//! ```
//!
//! An aggregate of n elements is itself one element, and adds n pending ones. An attribute (RESP3)
//! adds 2n pending elements, but is not an element itself: the element that it belongs to follows.
//!
//! Used by backend connections for every reply, and for merging the replies of a fan-out
//! ([`elements`]).
//!
//! Bounds: bulk strings up to 1 TiB, aggregates up to `i32::MAX` elements (pairs for maps). A line
//! of text can have any length: beyond 64 KiB it is consumed in pieces, like a bulk string. The
//! framer does not allocate.

#[cfg(test)]
mod tests;

use crate::ReplyError;
use crate::number;
use crate::number::Header;

/// Maximum size of a bulk string in bytes. Servers can be configured for values of any size, and the
/// recipient of a reply has its own limit. So this only detects invalid data.
const BULK_BYTES_MAX: u64 = 1 << 40;

/// Maximum size of a number in bytes, including the CRLF. Also the maximum number of bytes of a line of text
/// that the caller has to keep.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// The value of [`ReplyFramer::body`] within a long line of text, whose length is unknown.
const IN_LINE: usize = usize::MAX;

/// Maximum number of elements of an aggregate.
const ELEMENTS_MAX: u64 = i32::MAX as u64;

/// Finds the replies in the output of a backend.
#[derive(Clone, Debug, Default)]
pub struct ReplyFramer {
    /// The number of elements of the current reply whose header has not been parsed. Zero between
    /// replies.
    pending: u64,
    /// The number of remaining bytes of the current bulk string, including the CRLF, or [`IN_LINE`].
    body: usize,
}

/// The result of [`ReplyFramer::scan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyScan {
    /// The current reply ends at `buf[..len]`.
    Complete {
        /// The number of bytes that belong to the reply.
        len: usize,
    },
    /// `buf[..len]` belongs to the current reply, which is incomplete. The next call must start
    /// after these bytes. Usually they are all of `buf`, except for an incomplete line.
    Partial {
        /// The number of bytes to consume.
        len: usize,
        /// Minimum number of missing bytes, at least 1. Within a bulk string, the number of its
        /// remaining bytes.
        missing: usize,
    },
}

/// The header of an element, returned by [`header`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// An element that consists of one line.
    Line {
        /// The length of the line, including the CRLF.
        len: usize,
    },
    /// The header of a bulk string.
    Bulk {
        /// The length of the header.
        len: usize,
        /// The size of the content, including the CRLF.
        body: usize,
    },
    /// The header of an aggregate.
    Aggregate {
        /// The length of the header.
        len: usize,
        /// The number of elements. For a map, keys and values are counted.
        count: u64,
    },
    /// The header of an attribute, which precedes the element it belongs to.
    Attribute {
        /// The length of the header.
        len: usize,
        /// The number of keys and values.
        count: u64,
    },
    /// The line has not ended yet.
    Incomplete,
}

impl ReplyFramer {
    /// Whether the next byte is the first one of a reply.
    #[must_use]
    pub fn is_between_replies(&self) -> bool {
        self.pending == 0 && self.body == 0
    }

    /// A framer whose reply ends after this number of bytes of a bulk string, including its CRLF.
    #[must_use]
    pub fn before_end(bytes: usize) -> Self {
        Self { pending: 0, body: bytes }
    }

    /// The number of remaining bytes of the current reply, if all belong to one bulk string.
    #[must_use]
    pub fn bytes_to_end(&self) -> Option<usize> {
        (self.pending == 0 && self.body > 0 && self.body != IN_LINE).then_some(self.body)
    }

    /// Finds the end of the current reply, or stores its state if it is incomplete.
    ///
    /// # Errors
    ///
    /// When the reply is invalid or exceeds a limit. The connection must be closed.
    #[inline(always)]
    pub fn scan(&mut self, buf: &[u8]) -> Result<ReplyScan, ReplyError> {
        if self.is_between_replies() {
            if let Some(len) = short_len(buf) {
                return Ok(ReplyScan::Complete { len });
            }
            if buf.is_empty() {
                return Ok(ReplyScan::Partial { len: 0, missing: 1 });
            }
        }
        self.scan_any(buf)
    }

    fn scan_any(&mut self, buf: &[u8]) -> Result<ReplyScan, ReplyError> {
        let mut pending = if self.is_between_replies() { 1 } else { self.pending };
        let mut position = 0;
        if self.body == IN_LINE {
            position = self.skip_line(buf);
        } else if self.body > 0 {
            position = self.skip_body(buf)?;
        }
        while pending > 0 && self.body == 0 {
            let rest = buf.get(position..).unwrap_or_default();
            pending -= 1;
            if let Some(len) = short_len(rest) {
                position += len;
                continue;
            }
            match header(rest)? {
                Item::Line { len } => position += len,
                Item::Bulk { len, body } => {
                    position += len;
                    self.body = body;
                    position += self.skip_body(rest.get(len..).unwrap_or_default())?;
                }
                Item::Aggregate { len, count } => {
                    position += len;
                    pending = pending.checked_add(count).ok_or(ReplyError::TooManyElements)?;
                }
                Item::Attribute { len, count } => {
                    position += len;
                    // An attribute is not an element, so `+ 1` undoes the decrement above.
                    pending = pending.checked_add(count + 1).ok_or(ReplyError::TooManyElements)?;
                }
                // Only a line of text gets here: `header` refuses other lines of this length.
                Item::Incomplete if rest.len() >= LINE_BYTES_MAX => {
                    position += self.skip_line(rest);
                }
                Item::Incomplete => {
                    pending += 1;
                    break;
                }
            }
        }
        // If no byte of a new reply was consumed, the next call starts with the same bytes, so the
        // framer must stay between replies.
        self.pending = if position == 0 && self.is_between_replies() { 0 } else { pending };
        if pending == 0 && self.body == 0 {
            return Ok(ReplyScan::Complete { len: position });
        }
        let missing = if self.body == IN_LINE { 1 } else { self.body.max(1) };
        Ok(ReplyScan::Partial { len: position, missing })
    }

    /// Skips the part of a long line that is in `buf`, and returns its length. Never separates a CRLF.
    #[cold]
    fn skip_line(&mut self, buf: &[u8]) -> usize {
        let end = line_end(buf);
        self.body = if end.is_some() { 0 } else { IN_LINE };
        end.map_or_else(|| buf.strip_suffix(b"\r").unwrap_or(buf).len(), |end| end + 2)
    }

    /// Skips the part of the current bulk string that is in `buf`, and returns its length.
    fn skip_body(&mut self, buf: &[u8]) -> Result<usize, ReplyError> {
        let taken = self.body.min(buf.len());
        // The part of the final CRLF that is still expected: only the LF if an earlier call has
        // consumed the CR.
        let line_end = b"\r\n".get(2usize.saturating_sub(self.body)..).unwrap_or_default();
        let content = self.body - line_end.len();
        let seen = buf.get(content..taken).unwrap_or_default();
        if !line_end.starts_with(seen) {
            return Err(ReplyError::BulkNotTerminated);
        }
        self.body -= taken;
        Ok(taken)
    }
}

/// Returns the length of the first reply if it is complete and has one of the most frequent short
/// forms. `None` otherwise. An error or a push message has none of these forms.
#[must_use]
#[inline(always)]
pub fn short_len(buf: &[u8]) -> Option<usize> {
    if let Some(content) = number::short_bulk(buf) {
        return Some(content.end + 2);
    }
    match buf {
        [b'+', b'O', b'K', b'\r', b'\n', ..] | [b'$', b'-', b'1', b'\r', b'\n', ..] => Some(5),
        [b':', b'0'..=b'9', b'\r', b'\n', ..] => Some(4),
        _ => None,
    }
}

/// The length in bytes of an array of less than 20 elements that all have a short form.
#[must_use]
#[inline(never)]
pub fn short_array_len(buf: &[u8]) -> Option<usize> {
    let (count, start) = match buf {
        [b'*', ones @ b'0'..=b'9', b'\r', b'\n', ..] => (ones - b'0', 4),
        [b'*', b'1', ones @ b'0'..=b'9', b'\r', b'\n', ..] => (10 + (ones - b'0'), 5),
        _ => return None,
    };
    (0..count).try_fold(start, |len, _| Some(len + short_len(buf.get(len..)?)?))
}

/// Parses the header at the start of `buf`.
///
/// # Errors
///
/// When the header is invalid or exceeds a limit.
pub fn header(buf: &[u8]) -> Result<Item, ReplyError> {
    let Some((&kind, rest)) = buf.split_first() else {
        return Ok(Item::Incomplete);
    };
    match kind {
        b':' | b'_' | b',' | b'#' => line(buf),
        _ if is_text(kind) => {
            Ok(line_end(buf).map_or(Item::Incomplete, |end| Item::Line { len: end + 2 }))
        }
        b'$' | b'*' | b'!' | b'=' | b'%' | b'~' | b'>' | b'|' => counted(kind, rest),
        _ => Err(ReplyError::UnknownType(kind)),
    }
}

/// Whether lines of this type can have any length: errors repeat arguments, and scripts return any text.
#[must_use]
pub const fn is_text(kind: u8) -> bool {
    matches!(kind, b'+' | b'-' | b'(')
}

/// Finds the end of a line with a limited length. Does not check its content.
fn line(buf: &[u8]) -> Result<Item, ReplyError> {
    let window = buf.get(..LINE_BYTES_MAX).unwrap_or(buf);
    match line_end(window) {
        Some(end) => Ok(Item::Line { len: end + 2 }),
        None if window.len() == LINE_BYTES_MAX => Err(ReplyError::LineTooLong),
        None => Ok(Item::Incomplete),
    }
}

/// Returns the position of the first CRLF.
#[must_use]
pub fn line_end(buf: &[u8]) -> Option<usize> {
    let mut from = 0;
    loop {
        let rest = buf.get(from..)?;
        let at = from + rest.iter().position(|byte| *byte == b'\r')?;
        if *buf.get(at + 1)? == b'\n' {
            return Some(at);
        }
        from = at + 1;
    }
}

/// Parses a header with a length or a count. `rest` starts after the type byte.
fn counted(kind: u8, rest: &[u8]) -> Result<Item, ReplyError> {
    if rest.first() == Some(&b'?') {
        return Err(ReplyError::Streamed(kind));
    }
    let (value, len) = match number::header(rest) {
        Header::Number { value, len } => (value, len + 1),
        Header::Incomplete => return Ok(Item::Incomplete),
        Header::Invalid | Header::TooLong => return Err(ReplyError::InvalidLength(kind)),
    };
    if value == -1 && matches!(kind, b'$' | b'*') {
        return Ok(Item::Line { len });
    }
    let count = u64::try_from(value).map_err(|_| ReplyError::InvalidLength(kind))?;
    if matches!(kind, b'$' | b'!' | b'=') {
        if count > BULK_BYTES_MAX {
            return Err(ReplyError::BulkTooLong(count));
        }
        let body = usize::try_from(count + 2).map_err(|_| ReplyError::BulkTooLong(count))?;
        return Ok(Item::Bulk { len, body });
    }
    if count > ELEMENTS_MAX {
        return Err(ReplyError::TooManyElements);
    }
    Ok(match kind {
        b'%' => Item::Aggregate { len, count: 2 * count },
        b'|' => Item::Attribute { len, count: 2 * count },
        _ => Item::Aggregate { len, count },
    })
}

/// Skips the attributes before a complete reply.
#[inline]
fn without_attributes(reply: &[u8]) -> &[u8] {
    if reply.first() == Some(&b'|') { skip_attributes(reply) } else { reply }
}

#[cold]
fn skip_attributes(mut reply: &[u8]) -> &[u8] {
    while let Ok(Item::Attribute { len, count }) = header(reply) {
        let rest = reply.get(len..).unwrap_or_default();
        let mut attribute = Elements { rest, remaining: usize::try_from(count).unwrap_or(0) };
        if attribute.by_ref().any(|element| element.is_err()) {
            return &[];
        }
        reply = attribute.rest;
    }
    reply
}

/// Returns the elements of a complete array, set or push as raw bytes.
///
/// This function skips attributes (RESP3) before the reply.
///
/// # Errors
///
/// When `reply` has another type or is null ([`ReplyError::NotAnArray`]), or its header is invalid.
pub fn elements(reply: &[u8]) -> Result<Elements<'_>, ReplyError> {
    elements_of(reply, b"*~>")
}

/// Like [`elements`], but also accepts maps: their keys and values alternate.
///
/// # Errors
///
/// When `reply` has another type or is null, or its header is invalid.
pub fn elements_or_pairs(reply: &[u8]) -> Result<Elements<'_>, ReplyError> {
    elements_of(reply, b"*~>%")
}

fn elements_of<'a>(reply: &'a [u8], types: &[u8]) -> Result<Elements<'a>, ReplyError> {
    let reply = without_attributes(reply);
    if !reply.first().is_some_and(|kind| types.contains(kind)) {
        return Err(ReplyError::NotAnArray);
    }
    match header(reply)? {
        Item::Aggregate { len, count } => Ok(Elements {
            rest: reply.get(len..).unwrap_or_default(),
            remaining: usize::try_from(count).map_err(|_| ReplyError::TooManyElements)?,
        }),
        Item::Incomplete => Err(ReplyError::Incomplete),
        _ => Err(ReplyError::NotAnArray),
    }
}

/// The elements of an array, returned by [`elements`].
///
/// The iterator ends after an error.
#[derive(Clone, Debug)]
pub struct Elements<'a> {
    rest: &'a [u8],
    remaining: usize,
}

impl Elements<'_> {
    /// The number of remaining elements.
    ///
    /// The number comes from the header of the array. Only use it to reserve memory if the reply is
    /// complete.
    #[must_use]
    pub fn len(&self) -> usize {
        self.remaining
    }

    /// Whether no elements remain.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.remaining == 0
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Result<&'a [u8], ReplyError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        let split = match ReplyFramer::default().scan(self.rest) {
            Ok(ReplyScan::Complete { len }) => self.rest.split_at_checked(len),
            Ok(ReplyScan::Partial { .. }) => None,
            Err(error) => {
                self.remaining = 0;
                return Some(Err(error));
            }
        };
        let Some((element, rest)) = split else {
            self.remaining = 0;
            return Some(Err(ReplyError::Incomplete));
        };
        self.rest = rest;
        Some(Ok(element))
    }
}

/// Returns the value of a complete integer reply. `None` for other replies.
#[must_use]
pub fn integer(reply: &[u8]) -> Option<i64> {
    number::parse(without_attributes(reply).strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// Whether a reply is an error of RESP2 or RESP3.
#[must_use]
pub fn is_error(reply: &[u8]) -> bool {
    matches!(without_attributes(reply).first(), Some(b'-' | b'!'))
}
