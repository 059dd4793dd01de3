//! Parses slot numbers in the arguments of Codis commands.
//!
//! Valid numbers and error texts are the same as in a Codis proxy, independent of `compat`. The
//! texts are those of the standard library of Go.

#[cfg(test)]
mod tests;

use routing::KeySpace;
use routing::SlotId;

use crate::Rejection;

/// Why a slot number is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotFault {
    /// Not a number.
    NoNumber,
    /// The number does not fit in 64 bits.
    TooLarge,
    /// There is no slot with this number.
    NoSlot,
}

impl SlotFault {
    /// Returns the end of the error text.
    pub(crate) fn describe(self, given: &[u8]) -> Vec<u8> {
        let cause: &[u8] = match self {
            Self::NoNumber => b"invalid syntax",
            Self::TooLarge => b"value out of range",
            Self::NoSlot => return b"out of range".to_vec(),
        };
        [b"strconv.ParseInt: parsing \"", &*quoted(given), b"\": ", cause].concat()
    }
}

/// Parses a slot number.
///
/// # Errors
/// When the text is not the number of a slot.
pub fn named_slot(text: &[u8]) -> Result<SlotId, Rejection> {
    let refused = |fault| Rejection::named_slot(text, fault);
    let digits = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(refused(SlotFault::NoNumber));
    }
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok());
    let number = number.ok_or_else(|| refused(SlotFault::TooLarge))?;
    let slot = u16::try_from(number).ok().and_then(|number| KeySpace::Codis.slot(number));
    slot.ok_or_else(|| refused(SlotFault::NoSlot))
}

/// Escapes a string in the same way as Go, without the surrounding quotes.
fn quoted(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for letter in String::from_utf8_lossy(text).chars() {
        match u8::try_from(letter).ok().filter(u8::is_ascii) {
            // Rust escapes a single quote, but Go does not.
            Some(byte) if byte != b'\'' => out.extend(byte.escape_ascii()),
            _ => out.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    out
}
