//! Merges the replies of a fan-out into the reply that a single server would return.
//!
//! ```text
//!   waiting --settle(part, reply)--> waiting --settle of the last part--> complete --finish-->
//! ```
//!
//! If a part fails or has an invalid reply, the whole reply is an error: that of the first such
//! part. Values of other parts are not returned, because clients do not expect errors within an
//! array. For commands that change data, the error also mentions that other parts may have been
//! executed, unless all parts failed with the same error.
//!
//! Bounds: stores one reply per part, and a number per key for MGET.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use resp::encode;
use resp::reply;
use resp::reply::Elements;
use smallvec::SmallVec;

use crate::policy::FanOutKind;
use crate::rejection::OTHER_PARTS;
use crate::rejection::UNEXPECTED_PART_REPLY;

/// The part of each key.
pub(crate) type Owners = SmallVec<u16, 16>;

/// Collects and merges the replies of a fan-out.
#[derive(Debug)]
pub struct Merge {
    join: Join,
    /// Whether the command changes data.
    is_write: bool,
    replies: SmallVec<Option<Bytes>, 2>,
    missing: usize,
}

/// How to merge the replies.
#[derive(Debug)]
enum Join {
    /// Return the values in the order of the keys. Contains the part of each key.
    Values { owners: Owners },
    /// Return the sum of the integers.
    Sum,
    /// Return this reply if all parts do.
    All(&'static [u8]),
    /// Return the only reply.
    Same,
    /// Return this number instead of the only reply, which must be an integer.
    Number(i64),
}

/// Why the replies cannot be merged.
enum Failure {
    /// A part failed with this error.
    Part(Bytes),
    /// A part has no valid reply.
    WrongForm,
}

impl Merge {
    /// Creates a merge of `parts` replies. `owners` contains the part of each key, in the order of
    /// the keys.
    pub(crate) fn new(kind: FanOutKind, parts: usize, owners: Owners) -> Self {
        let join = match kind {
            FanOutKind::Mget | FanOutKind::JsonMget => Join::Values { owners },
            FanOutKind::Mset => Join::All(b"+OK\r\n"),
            FanOutKind::Msetex => Join::All(b":1\r\n"),
            FanOutKind::Del | FanOutKind::Unlink | FanOutKind::Exists | FanOutKind::Touch => {
                Join::Sum
            }
        };
        let is_write = matches!(
            kind,
            FanOutKind::Mset | FanOutKind::Msetex | FanOutKind::Del | FanOutKind::Unlink
        );
        Self { join, is_write, replies: std::iter::repeat_n(None, parts).collect(), missing: parts }
    }

    /// Replaces the integer that a server returns for a whole request by another one.
    #[must_use]
    pub fn with_number(number: i64) -> Self {
        let join = Join::Number(number);
        Self { join, is_write: false, replies: SmallVec::from([None]), missing: 1 }
    }

    /// Collects the pieces of a single reply.
    #[must_use]
    pub fn of_one() -> Self {
        Self { join: Join::Same, is_write: false, replies: SmallVec::from([None]), missing: 1 }
    }

    /// The number of parts.
    #[must_use]
    pub fn parts(&self) -> usize {
        self.replies.len()
    }

    /// The number of parts without a reply.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.missing
    }

    /// Stores the reply of a part. Returns whether all replies have arrived. Further replies of the
    /// same part are ignored.
    pub fn settle(&mut self, part: usize, reply: Bytes) -> bool {
        if let Some(place @ None) = self.replies.get_mut(part) {
            *place = Some(reply);
            self.missing -= 1;
        }
        self.missing == 0
    }

    /// Appends the merged reply. A part without a reply is treated as failed.
    pub fn finish(&self, out: &mut Vec<u8>) {
        let start = out.len();
        match self.join_into(out) {
            Ok(()) => {}
            Err(failure) => {
                out.truncate(start);
                match failure {
                    Failure::Part(error) => self.part_error(&error, out),
                    Failure::WrongForm => encode::error(out, UNEXPECTED_PART_REPLY),
                }
            }
        }
    }

    /// Appends the error of a part. Its text may state that the request was not executed. This only
    /// applies to the whole request if all parts have the same error.
    fn part_error(&self, error: &Bytes, out: &mut Vec<u8>) {
        let is_of_all = self.replies.iter().all(|reply| reply.as_ref() == Some(error));
        match error.strip_suffix(b"\r\n") {
            Some(text) if self.is_write && !is_of_all => {
                out.extend_from_slice(text);
                out.extend_from_slice(OTHER_PARTS.as_bytes());
                out.extend_from_slice(b"\r\n");
            }
            _ => out.extend_from_slice(error),
        }
    }

    fn join_into(&self, out: &mut Vec<u8>) -> Result<(), Failure> {
        match &self.join {
            Join::Values { owners } => self.join_values(owners, out)?,
            Join::Sum => {
                let mut sum = 0i64;
                for reply in self.checked_replies() {
                    let count = reply::integer(reply?).ok_or(Failure::WrongForm)?;
                    sum = sum.saturating_add(count);
                }
                encode::integer(out, sum);
            }
            Join::Same => {
                for reply in self.checked_replies() {
                    out.extend_from_slice(reply?);
                }
            }
            Join::Number(number) => {
                for reply in self.checked_replies() {
                    reply::integer(reply?).ok_or(Failure::WrongForm)?;
                }
                encode::integer(out, *number);
            }
            Join::All(expected) => {
                for reply in self.checked_replies() {
                    if reply?.as_ref() != *expected {
                        return Err(Failure::WrongForm);
                    }
                }
                out.extend_from_slice(expected);
            }
        }
        Ok(())
    }

    fn join_values(&self, owners: &[u16], out: &mut Vec<u8>) -> Result<(), Failure> {
        let mut cursors: SmallVec<Elements<'_>, 4> = SmallVec::new();
        for reply in self.checked_replies() {
            cursors.push(reply::elements(reply?).map_err(|_| Failure::WrongForm)?);
        }
        out.reserve(self.replies.iter().flatten().map(Bytes::len).sum());
        encode::array_header(out, owners.len());
        let cursors = cursors.as_mut_slice();
        for owner in owners {
            let value = cursors.get_mut(usize::from(*owner)).and_then(Iterator::next);
            match value {
                Some(Ok(value)) => out.extend_from_slice(value),
                Some(Err(_)) | None => return Err(Failure::WrongForm),
            }
        }
        // If a part has more values than keys, it is unknown which value belongs to which key.
        if cursors.iter_mut().any(|cursor| cursor.next().is_some()) {
            return Err(Failure::WrongForm);
        }
        Ok(())
    }

    /// Iterates over the replies in the order of the parts. Error replies are returned as failures.
    fn checked_replies(&self) -> impl Iterator<Item = Result<&Bytes, Failure>> {
        self.replies.iter().map(|reply| match reply {
            Some(reply) if reply::is_error(reply) => Err(Failure::Part(reply.clone())),
            Some(reply) => Ok(reply),
            None => Err(Failure::WrongForm),
        })
    }
}
