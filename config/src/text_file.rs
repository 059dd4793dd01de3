//! Converts the bytes of a settings file to text, as editors save them.
//!
//! Accepted: UTF-8 with or without a byte order mark, UTF-16 with one, and LF, CR LF or CR as line ends. A
//! comment may have any other encoding. Lines keep their numbers.
//!
//! Errors do not quote the line, because it may contain a password.

use std::path::Path;

use crate::error::{Origin, Problem};
use crate::foreign;

/// Returns the text of a file. `name` is used in errors, and its extension determines what a comment is.
///
/// # Errors
/// When a setting is not in UTF-8, or the file belongs to a proxy whose settings Keyway cannot use.
pub fn file_text(name: &str, bytes: &[u8]) -> Result<String, Problem> {
    let at = |line, column| Origin::File { name: name.to_owned(), line, column };
    let bytes = to_utf8(bytes).ok_or_else(|| Problem {
        origin: at(1, 1),
        text: "the file is not valid UTF-16: save it as UTF-8".to_owned(),
    })?;
    let mut text = String::with_capacity(bytes.len());
    for (index, line) in with_line_feeds(&bytes).split_inclusive(|byte| *byte == b'\n').enumerate()
    {
        let valid = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        if valid.len() < line.len() && !ends_in_comment(valid, is_ini(name)) {
            let text = "this line is not valid UTF-8: save the file as UTF-8".to_owned();
            return Err(Problem { origin: at(index + 1, valid.chars().count() + 1), text });
        }
        text.push_str(&String::from_utf8_lossy(line));
    }
    match foreign::explanation(&text) {
        Some(text) => Err(Problem { origin: at(1, 1), text }),
        None => Ok(text),
    }
}

/// Whether [`crate::ini`] parses this file.
pub(crate) fn is_ini(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("ini"))
}

/// Removes the byte order mark and converts UTF-16.
fn to_utf8(bytes: &[u8]) -> Option<Vec<u8>> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Some(rest.to_vec()),
    };
    let (pairs, []) = rest.as_chunks() else { return None };
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    String::from_utf16(&units).ok().map(String::into_bytes)
}

/// Replaces each CR that is not followed by LF.
fn with_line_feeds(bytes: &[u8]) -> Vec<u8> {
    let is_line_end = |at: usize| bytes.get(at + 1) != Some(&b'\n');
    let convert = |(at, byte)| if byte == b'\r' && is_line_end(at) { b'\n' } else { byte };
    bytes.iter().copied().enumerate().map(convert).collect()
}

/// Whether a comment has begun in this start of a line. In an `.ini` file, only whole lines are comments.
fn ends_in_comment(start: &str, is_ini: bool) -> bool {
    if is_ini {
        return start.trim_start().starts_with(['#', ';']);
    }
    let mut quote = None;
    let mut letters = start.chars();
    let mut before = ' ';
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (None, '#') if before.is_whitespace() || matches!(before, '"' | '\'') => return true,
            (None, '"' | '\'') => quote = Some(letter),
            // In double quotes, a backslash escapes the next character, which may be a quote.
            (Some('"'), '\\') => drop(letters.next()),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        before = letter;
    }
    false
}

#[cfg(test)]
mod tests;
