//! Decimal numbers in RESP, and header lines that contain one.
//!
//! Only canonical numbers are accepted, as in Redis (`string2ll`): an optional minus sign, no plus
//! sign, no leading zeros, no spaces, within the range of `i64`. Otherwise two parsers could
//! interpret the same bytes as different lengths.

#[cfg(test)]
mod tests;

use std::ops::Range;

/// Maximum size of a number in a header line. The longest valid one has 20 bytes (`i64::MIN`).
const NUMBER_BYTES_MAX: usize = 31;

/// Any number with this many digits fits in an `i64`, so the fast path needs no overflow checks.
const DIGITS_SAFE: usize = 18;

/// The part of a header line after the type byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    /// A number; `len` is the length of number and CRLF.
    Number { value: i64, len: usize },
    /// Valid so far, but the CRLF has not arrived.
    Incomplete,
    /// Not a canonical number, or not followed by CRLF.
    Invalid,
    /// Too many digits.
    TooLong,
}

/// Parses the number and the CRLF at the start of `line`.
///
/// The result does not depend on the bytes after the first invalid one. So it is the same whether
/// the bytes arrive one by one or all together.
#[inline]
pub(crate) fn header(line: &[u8]) -> Header {
    let digit = |byte: &u8| i64::from(byte - b'0');
    match line {
        // Nearly all headers: short arguments and few of them.
        [a @ b'1'..=b'9', b'\r', b'\n', ..] => Header::Number { value: digit(a), len: 3 },
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Header::Number { value: digit(a) * 10 + digit(b), len: 4 }
        }
        _ => longer_header(line),
    }
}

/// The content of the bulk string at the start of `buf`, if it is complete, valid and shorter than 1000 bytes. A CRLF follows
/// the returned range.
#[inline(always)]
pub(crate) fn short_bulk(buf: &[u8]) -> Option<Range<usize>> {
    let digit = |byte: &u8| usize::from(*byte) - usize::from(b'0');
    // The shortest bulk string, `$0\r\n\r\n`, has 6 bytes, so fewer bytes cannot be complete.
    let (start, len) = match buf.first_chunk::<6>()? {
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', _] => (5, digit(a) * 10 + digit(b)),
        [b'$', a @ b'1'..=b'9', b'\r', b'\n', ..] => (4, digit(a)),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', b'\n'] => {
            (6, digit(a) * 100 + digit(b) * 10 + digit(c))
        }
        [b'$', b'0', b'\r', b'\n', ..] => (4, 0),
        _ => return None,
    };
    let end = start + len;
    (buf.get(end..end + 2)? == b"\r\n").then_some(start..end)
}

/// Parses a header that does not have one or two digits. Positive numbers take a fast path.
fn longer_header(line: &[u8]) -> Header {
    if matches!(line.first(), Some(b'1'..=b'9')) {
        let mut value = 0;
        for (index, byte) in line.iter().take(DIGITS_SAFE + 1).enumerate() {
            // Bytes below `0` wrap around to large numbers, so one comparison checks for a digit.
            let digit = byte.wrapping_sub(b'0');
            if digit <= 9 && index < DIGITS_SAFE {
                value = value * 10 + i64::from(digit);
            } else if line.get(index..index + 2) == Some(b"\r\n") {
                return Header::Number { value, len: index + 2 };
            } else {
                break;
            }
        }
    }
    header_of_any_form(line)
}

/// Handles zero and negative, very long, incomplete and invalid numbers.
#[cold]
fn header_of_any_form(line: &[u8]) -> Header {
    let is_number_byte = |byte: &u8| byte.is_ascii_digit() || *byte == b'-';
    let end = line.iter().take(NUMBER_BYTES_MAX + 1).position(|byte| !is_number_byte(byte));
    let Some(end) = end else {
        return if line.len() > NUMBER_BYTES_MAX { Header::TooLong } else { Header::Incomplete };
    };
    match line.get(end..) {
        Some([b'\r', b'\n', ..]) => match line.get(..end).and_then(parse) {
            Some(value) => Header::Number { value, len: end + 2 },
            None => Header::Invalid,
        },
        Some([b'\r']) => Header::Incomplete,
        _ => Header::Invalid,
    }
}

/// Parses a canonical number.
pub(crate) fn parse(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !is_negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    let mut value: i64 = 0;
    for byte in digits {
        if !byte.is_ascii_digit() {
            return None;
        }
        let digit = i64::from(byte - b'0');
        // Computed as a negative number, because `i64::MIN` has no positive counterpart.
        value = value.checked_mul(10)?.checked_sub(digit)?;
    }
    if is_negative { Some(value) } else { value.checked_neg() }
}

/// Appends `value` in decimal.
pub(crate) fn write(out: &mut Vec<u8>, mut value: u64) {
    // `u64::MAX` has 20 digits.
    let mut digits = [0; 20];
    let mut unused = digits.len();
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
        unused -= 1;
        if value == 0 {
            break;
        }
    }
    out.extend_from_slice(digits.get(unused..).unwrap_or_default());
}
