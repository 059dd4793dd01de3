//! Incremental framing of requests: finds the end of each request and the positions of its
//! arguments.
//!
//! ```text
//!   *2\r\n $3\r\nGET\r\n $3\r\nkey\r\n   ->  Request { len: 22 }, args: 8..11, 17..20
//!   GET key\r\n                          ->  Inline, the same request as an array
//! ```
//!
//! Requests are forwarded unchanged, so [`RequestFramer`] only accepts canonical numbers, and CRLF
//! after every header and argument. Redis is more tolerant (it ignores the byte after a CR), but
//! other servers could interpret such requests differently.
//!
//! Each session has its own framer, but all sessions of a worker share the vector of spans. When
//! more bytes of an incomplete request arrive, it is parsed again from the start, which is cheaper
//! than storing its state. If it has many arguments, the framer stores the position and the spans
//! instead.
//!
//! Bounds: [`RequestLimits`]. An idle framer allocates no memory. The spans of a request use at
//! most `8 * elements_max` bytes, and only for arguments that have arrived.

mod inline;
#[cfg(test)]
mod tests;

use crate::ProtocolError;
use crate::encode;
use crate::number;
use crate::number::Header;

/// Minimum number of arguments for storing the state of an incomplete request. Parsing fewer
/// arguments again takes about a microsecond.
const RETAINED_ARGS_MIN: usize = 256;

/// Minimum size of an incomplete inline request for storing the position.
const RETAINED_INLINE_BYTES_MIN: usize = 4096;

/// Limits for one request. A client that exceeds them is disconnected.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Maximum size of an argument in bytes.
    pub bulk_bytes_max: usize,
    /// Maximum number of arguments, including the name of the command.
    pub elements_max: usize,
    /// Maximum size of an inline request in bytes, including the line end.
    pub inline_bytes_max: usize,
    /// Maximum size of a request in bytes, including all headers. At most `u32::MAX`, because of
    /// the size of a [`Span`].
    pub request_bytes_max: usize,
}

impl Default for RequestLimits {
    /// The limits of Redis, and 1 GiB for a whole request.
    fn default() -> Self {
        Self {
            bulk_bytes_max: 512 * 1024 * 1024,
            elements_max: 1024 * 1024,
            inline_bytes_max: 64 * 1024,
            request_bytes_max: 1024 * 1024 * 1024,
        }
    }
}

/// The position of an argument, relative to the start of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first byte.
    pub start: u32,
    /// The byte after the last one.
    pub end: u32,
}

impl Span {
    /// Returns the bytes of the span. Empty if it is not within `request`.
    #[must_use]
    #[inline]
    pub fn of(self, request: &[u8]) -> &[u8] {
        request.get(self.start as usize..self.end as usize).unwrap_or_default()
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "requests are limited")]
    fn new(start: usize, end: usize) -> Self {
        // `request_bytes_max` keeps every offset within u32, see `RequestFramer::new`.
        Self { start: start as u32, end: end as u32 }
    }
}

/// The beginning of a request up to the end of its name, to which later requests are compared. Most
/// applications use few commands.
#[derive(Clone, Copy, Debug)]
pub struct Beginning {
    words: [u64; 3],
    name: Span,
    args: usize,
}

impl Beginning {
    /// The beginning of a request with these arguments. `None` if it has more than 24 bytes.
    #[must_use]
    pub fn of(request: &[u8], args: &[Span]) -> Option<Self> {
        let name = *args.first()?;
        let bytes = request.get(..name.end as usize + 2).filter(|bytes| bytes.len() <= 24)?;
        Some(Self { words: Self::words(bytes)?, name, args: args.len() })
    }

    /// The number of arguments of the whole request.
    #[must_use]
    #[inline]
    pub fn args(&self) -> usize {
        self.args
    }

    /// A hash of the number of arguments and the first letters of the name, for the request at the start of `buf`.
    #[must_use]
    #[inline]
    pub fn hash(buf: &[u8]) -> Option<u8> {
        // The positions are those in `*2\r\n$3\r\nGET\r\n`.
        let [_, args, _, _, _, name @ ..] = *buf.first_chunk::<13>()?;
        let word = u64::from_le_bytes(name) ^ (u64::from(args) << 8);
        // Fibonacci hashing: after a multiplication by 2^64 divided by the golden ratio, the
        // highest byte depends on all bytes of the word.
        let [hash, ..] = word.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        Some(hash)
    }

    /// The first, the middle and the last eight bytes. They may overlap, and together they cover up
    /// to 24 bytes, so three comparisons of words compare all bytes.
    #[inline(always)]
    fn words(bytes: &[u8]) -> Option<[u64; 3]> {
        let word = |start: usize| Some(u64::from_ne_bytes(*bytes.get(start..)?.first_chunk()?));
        let last = bytes.len().checked_sub(8)?;
        Some([word(0)?, word(last / 2)?, word(last)?])
    }
}

/// The result of [`RequestFramer::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Framed {
    /// A request as an array: `buf[..len]`. The spans of the arguments refer to it.
    Request {
        /// The number of bytes to consume.
        len: usize,
    },
    /// A request in inline form.
    Inline {
        /// The number of bytes to consume.
        len: usize,
        /// The request, encoded as an array. The spans of the arguments refer to these bytes.
        encoded: Vec<u8>,
    },
    /// An empty line or an empty array, which has no reply. Redis also ignores them.
    Skip {
        /// The number of bytes to consume.
        len: usize,
    },
    /// The request is incomplete. Call again with the same bytes and more.
    Incomplete {
        /// Minimum number of missing bytes, at least 1. Within an argument, the number of its
        /// remaining bytes.
        missing: usize,
    },
}

/// Finds the requests in the input of a client.
#[derive(Debug)]
pub struct RequestFramer {
    limits: RequestLimits,
    /// Set only while a large request is incomplete. Boxed, so that an idle client uses 8 bytes.
    progress: Option<Box<Progress>>,
}

/// The state of an incomplete request.
#[derive(Debug, Default)]
struct Progress {
    /// Everything before this position has been parsed.
    position: usize,
    /// The number of arguments that start at `position` or later.
    remaining: usize,
    /// The arguments before `position`.
    spans: Vec<Span>,
}

/// The result of parsing an argument.
enum Argument {
    Present { start: usize, end: usize },
    Incomplete { missing: usize },
}

impl RequestFramer {
    /// Creates a framer for a new client.
    #[must_use]
    pub fn new(limits: RequestLimits) -> Self {
        let span_max = usize::try_from(u32::MAX).unwrap_or(usize::MAX);
        let request_bytes_max = limits.request_bytes_max.min(span_max);
        Self { limits: RequestLimits { request_bytes_max, ..limits }, progress: None }
    }

    /// The limits that this framer checks.
    #[must_use]
    pub fn limits(&self) -> RequestLimits {
        self.limits
    }

    /// Finds the request at the start of `buf`.
    ///
    /// After [`Framed::Incomplete`], the next call must have the same bytes and more. Otherwise it
    /// must start after the `len` bytes. `args` contains the arguments after `Request` and
    /// `Inline`; after other results its content is undefined. It keeps the capacity for the
    /// largest request, so the caller should shrink it when necessary.
    ///
    /// # Errors
    ///
    /// When the request is invalid or exceeds a limit. The connection must be closed.
    #[inline]
    pub fn next(&mut self, buf: &[u8], args: &mut Vec<Span>) -> Result<Framed, ProtocolError> {
        match buf.first() {
            Some(b'*') => self.array(buf, args),
            Some(_) => self.inline(buf, args),
            None => Ok(Framed::Incomplete { missing: 1 }),
        }
    }

    /// Finds the request at the start of `buf` if it is complete and begins like an earlier one, and
    /// returns its length. Otherwise [`Self::next`] has to be called.
    #[inline(always)]
    pub fn next_like(
        &self,
        beginning: &Beginning,
        buf: &[u8],
        args: &mut Vec<Span>,
    ) -> Option<usize> {
        let mut position = beginning.name.end as usize + 2;
        let [a, b, c] = Beginning::words(buf.get(..position)?)?;
        let [x, y, z] = beginning.words;
        if (a, b, c) != (x, y, z) || self.progress.is_some() {
            return None;
        }
        args.clear();
        args.push(beginning.name);
        for _ in 1..beginning.args {
            match argument(&self.limits, buf, position) {
                Ok(Argument::Present { start, end }) => {
                    args.push(Span::new(start, end));
                    position = end + 2;
                }
                Ok(Argument::Incomplete { .. }) | Err(_) => return None,
            }
        }
        Some(position)
    }

    fn array(&mut self, buf: &[u8], args: &mut Vec<Span>) -> Result<Framed, ProtocolError> {
        let (mut position, mut remaining) = match self.progress.take() {
            Some(progress) => {
                *args = progress.spans;
                (progress.position, progress.remaining)
            }
            None => {
                args.clear();
                match number::header(buf.get(1..).unwrap_or_default()) {
                    // Redis ignores negative counts and zero.
                    Header::Number { value: ..=0, len } => {
                        return Ok(Framed::Skip { len: len + 1 });
                    }
                    Header::Number { value, len } => (len + 1, self.count(value)?),
                    Header::Incomplete => return Ok(Framed::Incomplete { missing: 1 }),
                    Header::Invalid => return Err(ProtocolError::InvalidMultibulkLength),
                    Header::TooLong => return Err(ProtocolError::MultibulkCountTooLong),
                }
            }
        };
        while remaining > 0 {
            match argument(&self.limits, buf, position)? {
                Argument::Present { start, end } => {
                    args.push(Span::new(start, end));
                    position = end + 2;
                    remaining -= 1;
                }
                Argument::Incomplete { missing } => {
                    if args.len() >= RETAINED_ARGS_MIN {
                        let spans = std::mem::take(args);
                        self.progress = Some(Box::new(Progress { position, remaining, spans }));
                    }
                    return Ok(Framed::Incomplete { missing });
                }
            }
        }
        Ok(Framed::Request { len: position })
    }

    fn count(&self, value: i64) -> Result<usize, ProtocolError> {
        usize::try_from(value)
            .ok()
            .filter(|count| *count <= self.limits.elements_max)
            .ok_or(ProtocolError::InvalidMultibulkLength)
    }

    #[cold]
    fn inline(&mut self, buf: &[u8], args: &mut Vec<Span>) -> Result<Framed, ProtocolError> {
        args.clear();
        let seen = self.progress.take().map_or(0, |progress| progress.position);
        let window = buf.get(..self.limits.inline_bytes_max).unwrap_or(buf);
        let unseen = window.get(seen..).unwrap_or_default();
        let Some(at) = unseen.iter().position(|byte| matches!(byte, b'\n' | 0)) else {
            if window.len() == self.limits.inline_bytes_max {
                return Err(ProtocolError::InlineTooLong);
            }
            if window.len() >= RETAINED_INLINE_BYTES_MIN {
                let progress = Progress { position: window.len(), ..Progress::default() };
                self.progress = Some(Box::new(progress));
            }
            return Ok(Framed::Incomplete { missing: 1 });
        };
        let (line, rest) = window.split_at_checked(seen + at).unwrap_or_default();
        if rest.first() == Some(&0) {
            return Err(ProtocolError::ZeroByteInline);
        }
        let len = line.len() + 1;
        let words = inline::split(line)?;
        if words.is_empty() {
            return Ok(Framed::Skip { len });
        }
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let mut encoded = Vec::new();
        encode::request(&mut encoded, &words);
        // Framing the result finds the spans and checks the limits.
        self.array(&encoded, args)?;
        Ok(Framed::Inline { len, encoded })
    }
}

/// Parses the argument at `position` of `buf`.
#[inline(always)]
fn argument(
    limits: &RequestLimits,
    buf: &[u8],
    position: usize,
) -> Result<Argument, ProtocolError> {
    if let Some(content) = buf.get(position..).and_then(number::short_bulk)
        && let (start, end) = (position + content.start, position + content.end)
        && end - start <= limits.bulk_bytes_max
        && end + 2 <= limits.request_bytes_max
    {
        return Ok(Argument::Present { start, end });
    }
    argument_of_any_form(limits, buf, position)
}

#[cold]
fn argument_of_any_form(
    limits: &RequestLimits,
    buf: &[u8],
    position: usize,
) -> Result<Argument, ProtocolError> {
    let header = match buf.get(position..) {
        Some([b'$', rest @ ..]) => number::header(rest),
        Some([other, ..]) => return Err(ProtocolError::ExpectedBulk(*other)),
        _ => return Ok(Argument::Incomplete { missing: 1 }),
    };
    let (value, header_len) = match header {
        Header::Number { value, len } => (value, len + 1),
        Header::Incomplete => return Ok(Argument::Incomplete { missing: 1 }),
        Header::Invalid => return Err(ProtocolError::InvalidBulkLength),
        Header::TooLong => return Err(ProtocolError::BulkCountTooLong),
    };
    let len = usize::try_from(value)
        .ok()
        .filter(|len| *len <= limits.bulk_bytes_max)
        .ok_or(ProtocolError::InvalidBulkLength)?;
    let start = position + header_len;
    // Saturating, because `bulk_bytes_max` may be `usize::MAX`.
    let end = start.saturating_add(len);
    let next = end.saturating_add(2);
    if next > limits.request_bytes_max {
        return Err(ProtocolError::RequestTooLarge(limits.request_bytes_max));
    }
    match buf.get(end..next) {
        Some(b"\r\n") => Ok(Argument::Present { start, end }),
        Some(_) => Err(ProtocolError::BulkNotTerminated),
        None => Ok(Argument::Incomplete { missing: next - buf.len() }),
    }
}
