//! Converts replies from RESP2 to RESP3, for clients with RESP3 and servers without.
//!
//! RESP3 has more types than RESP2, so the reply alone is not sufficient: an array can also be a set, a
//! map, or members with their scores. [`rules`] contains the type of the reply by command.
//!
//! ```text
//!   ZRANGE k 0 -1 WITHSCORES     *4 $1 a $1 1 $1 b $3 2.5  ->  *2  *2 $1 a ,1  *2 $1 b ,2.5
//! ```
//!
//! Only headers change, never the order of the values or their text. So [`Converter`] handles a reply of
//! any size in the pieces in which it arrives, and stores only its position.
//!
//! Replies of scripts can contain types that RESP2 cannot express. Their nulls are converted, nothing
//! else.

pub(crate) mod rules;
#[cfg(test)]
mod tests;

use resp::ReplyError;
use resp::encode;
use resp::reply;
use resp::reply::Item;
use smallvec::SmallVec;

/// The type of a reply in RESP3. It only applies to replies that have the expected type in RESP2; all
/// others, such as errors, remain unchanged.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplyShape {
    /// Only nulls differ. The same applies to all elements.
    Same,
    /// A double instead of a bulk string.
    Double,
    /// A boolean instead of 0 or 1.
    Boolean,
    /// A verbatim string instead of a bulk string.
    Text,
    /// A set instead of an array.
    Set,
    /// An array whose elements have this shape.
    Each(&'static Self),
    /// An array whose last element has this shape.
    Last(&'static Self),
    /// An array whose elements after the first two have this shape.
    FromThird(&'static Self),
    /// A map instead of an array of alternating keys and values. All values have this shape.
    MapOf(&'static Self),
    /// A map instead of an array in which a score and another value follow each key. These become a pair.
    MapOfTriples,
    /// A map instead of an array of alternating keys and values. The last value has this shape.
    Map(&'static Self),
    /// An array of pairs instead of an array of alternating values. The second value of each pair has
    /// this shape.
    Pairs(&'static Self),
    /// A map instead of an array of pairs.
    MapOfPairs,
    /// The two elements of a pair without the header of their array.
    BarePair,
}

/// Longer bulk strings are never doubles. Includes the CRLF.
const DOUBLE_BYTES_MAX: usize = 32;

/// Converts one reply.
#[derive(Debug)]
pub struct Converter {
    /// The aggregates that contain the current position.
    levels: SmallVec<Level, 4>,
    /// The remaining bytes of the current bulk string, including the CRLF.
    body: usize,
    /// The part of this bulk string that has arrived, if it can be a double.
    double: Option<SmallVec<u8, DOUBLE_BYTES_MAX>>,
    /// The last piece has ended within a long line of text.
    is_in_line: bool,
}

/// The remaining elements of an aggregate.
#[derive(Debug)]
struct Level {
    elements: Elements,
    remaining: usize,
}

/// The shapes of the elements of an aggregate.
#[derive(Clone, Copy, Debug)]
enum Elements {
    Each(&'static ReplyShape),
    /// This number of elements at the end have the shape.
    Last(usize, &'static ReplyShape),
    /// Every second element has the shape.
    Values(&'static ReplyShape),
    /// The last two of each three elements get the header of an array.
    Triples,
    /// Each two elements get the header of an array.
    Pairs(&'static ReplyShape),
}

impl Converter {
    /// Starts with the first byte of a reply.
    #[must_use]
    pub fn new(shape: &'static ReplyShape) -> Self {
        let reply = Level { elements: Elements::Each(shape), remaining: 1 };
        Self { levels: SmallVec::from([reply]), body: 0, double: None, is_in_line: false }
    }

    /// Appends the conversion of the next piece. A piece must not end within a line, except in the
    /// content of a bulk string or in a line of text: [`resp::reply::ReplyFramer`] returns such pieces.
    ///
    /// # Errors
    ///
    /// When the piece is invalid, or the reply cannot be expressed in the expected shape.
    pub fn convert(&mut self, mut piece: &[u8], out: &mut Vec<u8>) -> Result<(), ReplyError> {
        while !piece.is_empty() {
            let len = if self.body > 0 {
                self.convert_body(piece, out)
            } else if self.is_in_line {
                self.copy_line(piece, out)
            } else {
                self.convert_header(piece, out)?
            };
            piece = piece.get(len..).unwrap_or_default();
        }
        Ok(())
    }

    /// Copies the next part of a line of text and returns its length.
    fn copy_line(&mut self, piece: &[u8], out: &mut Vec<u8>) -> usize {
        let end = reply::line_end(piece);
        self.is_in_line = end.is_none();
        let len = end.map_or(piece.len(), |end| end + 2);
        out.extend_from_slice(piece.get(..len).unwrap_or_default());
        len
    }

    /// Converts the next part of a bulk string and returns its length.
    fn convert_body(&mut self, piece: &[u8], out: &mut Vec<u8>) -> usize {
        let len = self.body.min(piece.len());
        let part = piece.get(..len).unwrap_or_default();
        self.body -= len;
        let Some(text) = &mut self.double else {
            out.extend_from_slice(part);
            return len;
        };
        text.extend(part);
        if self.body == 0 {
            let text = text.strip_suffix(b"\r\n").unwrap_or_default();
            match std::str::from_utf8(text) {
                Ok(number) if number.parse::<f64>().is_ok() => encode::double(out, number),
                // Text that is no number stays a bulk string. A double ends at the first line
                // break, which such text may contain.
                _ => encode::bulk(out, text),
            }
            self.double = None;
        }
        len
    }

    /// Converts the header of the next element and returns its length.
    fn convert_header(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<usize, ReplyError> {
        let shape = self.next_shape(out);
        let len = match reply::header(piece)? {
            Item::Aggregate { len, count } => {
                self.convert_array(shape, usize::try_from(count).unwrap_or(usize::MAX), out)?;
                return Ok(len);
            }
            _ if *shape == ReplyShape::BarePair => return Err(ReplyError::Malformed(b'*')),
            // `$-1` and `*-1` are the only lines of these types.
            Item::Line { len } if matches!(piece, [b'$' | b'*', ..]) => {
                encode::null(out);
                return Ok(len);
            }
            Item::Line { len } if *shape == ReplyShape::Boolean => match piece {
                [b':', digit @ (b'0' | b'1'), b'\r', ..] => {
                    out.extend_from_slice(if *digit == b'1' { b"#t\r\n" } else { b"#f\r\n" });
                    return Ok(len);
                }
                _ => len,
            },
            Item::Line { len } => len,
            Item::Bulk { len, body } => {
                self.body = body;
                match shape {
                    ReplyShape::Double if body <= DOUBLE_BYTES_MAX => {
                        self.double = Some(SmallVec::new());
                        return Ok(len);
                    }
                    ReplyShape::Text => {
                        encode::verbatim_text_header(out, body.saturating_sub(2));
                        return Ok(len);
                    }
                    _ => len,
                }
            }
            // RESP2 has no attributes.
            Item::Attribute { .. } => return Err(ReplyError::UnknownType(b'|')),
            Item::Incomplete if piece.first().copied().is_some_and(reply::is_text) => {
                return Ok(self.copy_line(piece, out));
            }
            Item::Incomplete => return Err(ReplyError::Incomplete),
        };
        out.extend_from_slice(piece.get(..len).unwrap_or_default());
        Ok(len)
    }

    /// Converts the header of an array.
    fn convert_array(
        &mut self,
        shape: &'static ReplyShape,
        count: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), ReplyError> {
        let is_even = count.is_multiple_of(2);
        let elements = match shape {
            ReplyShape::Set => {
                encode::set_header(out, count);
                Elements::Each(&ReplyShape::Same)
            }
            ReplyShape::Map(last) if is_even => {
                encode::map_header(out, count / 2);
                Elements::Last(1, last)
            }
            ReplyShape::MapOf(values) if is_even => {
                encode::map_header(out, count / 2);
                Elements::Values(values)
            }
            ReplyShape::MapOfTriples if count.is_multiple_of(3) => {
                encode::map_header(out, count / 3);
                Elements::Triples
            }
            ReplyShape::MapOfPairs => {
                encode::map_header(out, count);
                Elements::Each(&ReplyShape::BarePair)
            }
            ReplyShape::BarePair if count == 2 => Elements::Each(&ReplyShape::Same),
            ReplyShape::BarePair => return Err(ReplyError::Malformed(b'*')),
            ReplyShape::Pairs(second) if is_even => {
                encode::array_header(out, count / 2);
                Elements::Pairs(second)
            }
            other => {
                encode::array_header(out, count);
                match other {
                    ReplyShape::Each(shape) => Elements::Each(shape),
                    ReplyShape::Last(shape) => Elements::Last(1, shape),
                    ReplyShape::FromThird(shape) => Elements::Last(count.saturating_sub(2), shape),
                    _ => Elements::Each(&ReplyShape::Same),
                }
            }
        };
        self.enter(elements, count);
        Ok(())
    }

    /// Takes the next element of the innermost incomplete aggregate.
    fn next_shape(&mut self, out: &mut Vec<u8>) -> &'static ReplyShape {
        while self.levels.last().is_some_and(|level| level.remaining == 0) {
            self.levels.pop();
        }
        let Some(level) = self.levels.last_mut() else {
            return &ReplyShape::Same;
        };
        let remaining = level.remaining;
        level.remaining -= 1;
        match level.elements {
            Elements::Each(shape) => shape,
            Elements::Last(count, shape) if remaining <= count => shape,
            // The count is even, so an odd number remains at the second element of each pair.
            Elements::Pairs(shape) | Elements::Values(shape) if !remaining.is_multiple_of(2) => {
                shape
            }
            Elements::Pairs(_) => {
                encode::array_header(out, 2);
                &ReplyShape::Same
            }
            // The second of three elements: the score, which begins the pair.
            Elements::Triples if remaining % 3 == 2 => {
                encode::array_header(out, 2);
                &ReplyShape::Double
            }
            Elements::Last(..) | Elements::Values(_) | Elements::Triples => &ReplyShape::Same,
        }
    }

    // BOUND: a level is only added for a shape within the shape of its parent, and unchanged aggregates
    // share one level. So there are at most as many levels as a rule has.
    fn enter(&mut self, elements: Elements, count: usize) {
        if let (Elements::Each(ReplyShape::Same), Some(level)) = (elements, self.levels.last_mut())
            && matches!(level.elements, Elements::Each(ReplyShape::Same))
        {
            level.remaining = level.remaining.saturating_add(count);
        } else {
            self.levels.push(Level { elements, remaining: count });
        }
    }
}
