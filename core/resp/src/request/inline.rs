//! Parsing of inline requests, which are typed in telnet and have the same quoting as in
//! `redis-cli`.
//!
//! ```text
//!   SET key "two words\n" 'it''s wrong' -> refused: text directly after a closing quote
//!   SET key "\x41\"\\" 'it\'s'          -> SET, key, A"\, it's
//! ```
//!
//! Double quotes support the escapes `\n \r \t \b \a \xHH`; `\` before other characters is ignored.
//! Single quotes only support `\'`. A quoted part can follow other characters of a word, but the
//! closing quote ends the word.
//!
//! The line contains no line feed and no zero byte, and `RequestFramer` limits its length.

#[cfg(test)]
mod tests;

use crate::ProtocolError;

/// Splits a line into words and resolves quotes and escapes.
pub(super) fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, ProtocolError> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        let blanks = rest.iter().take_while(|byte| is_blank(**byte)).count();
        rest = rest.get(blanks..).unwrap_or_default();
        if rest.is_empty() {
            return Ok(words);
        }
        let mut text = Vec::new();
        rest = word(rest, &mut text)?;
        words.push(text);
    }
}

/// Appends a word to `text` and returns the rest of the line.
fn word<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    loop {
        rest = match rest {
            // Vertical tab and form feed do not end a word.
            [] | [b' ' | b'\t' | b'\r', ..] => return Ok(rest),
            [b'"', after @ ..] => return double_quoted(after, text),
            [b'\'', after @ ..] => return single_quoted(after, text),
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
        }
    }
}

fn double_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    loop {
        rest = match rest {
            [] => return Err(ProtocolError::UnbalancedQuotes),
            [b'"', after @ ..] => return check_after_quote(after),
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                text.push(hex_digit(*high) << 4 | hex_digit(*low));
                after
            }
            [b'\\', escaped, after @ ..] => {
                text.push(unescape(*escaped));
                after
            }
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
        }
    }
}

fn single_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    loop {
        rest = match rest {
            [] => return Err(ProtocolError::UnbalancedQuotes),
            [b'\'', after @ ..] => return check_after_quote(after),
            [b'\\', b'\'', after @ ..] => {
                text.push(b'\'');
                after
            }
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
        }
    }
}

/// Checks that white space or the end follows a closing quote.
fn check_after_quote(after: &[u8]) -> Result<&[u8], ProtocolError> {
    match after.first() {
        Some(byte) if !is_blank(*byte) => Err(ProtocolError::UnbalancedQuotes),
        _ => Ok(after),
    }
}

/// Whether `isspace` in C accepts this byte.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\x0b' | b'\x0c' | b'\r')
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => b'\x08',
        b'a' => b'\x07',
        other => other,
    }
}

/// The value of a hexadecimal digit.
fn hex_digit(byte: u8) -> u8 {
    match byte {
        b'0'..=b'9' => byte - b'0',
        // `| 0x20` turns a letter into lower case. The caller has checked that it is a hex digit.
        _ => (byte | 0x20).wrapping_sub(b'a').wrapping_add(10),
    }
}
