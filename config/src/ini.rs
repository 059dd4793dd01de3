//! Parses `.ini` files, which Codis 1.9, Codis 2.0 and RebornDB use.
//!
//! ```text
//! # a comment; lines starting with a semicolon are also comments
//! product=orders
//! zk = 10.0.0.1:2181,10.0.0.2:2181
//! password = " # not a comment"
//! store_auth=
//! ```
//!
//! White space around keys and values is ignored. A value may be in quotes and is then used
//! unchanged; there are no escape sequences. Sections and comments after a value are not supported.
//!
//! Errors do not quote the line, because it may contain a password.

/// A key and its value with their byte offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry<'t> {
    pub(crate) key: &'t str,
    pub(crate) key_at: usize,
    pub(crate) value: &'t str,
    pub(crate) value_at: usize,
}

/// An invalid line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The byte offset of the error.
    pub(crate) at: usize,
    /// The error.
    pub(crate) text: &'static str,
}

/// Parses all lines. Skips empty lines and comments.
pub(crate) fn parse(text: &str) -> impl Iterator<Item = Result<Entry<'_>, Fault>> {
    let mut next = 0;
    text.split('\n').filter_map(move |line| {
        let at = next;
        next += line.len() + 1;
        let (at, line) = trimmed(at, line);
        if line.is_empty() || line.starts_with(['#', ';']) { None } else { Some(entry(at, line)) }
    })
}

fn entry(at: usize, line: &str) -> Result<Entry<'_>, Fault> {
    let Some((key, value)) = line.split_once('=') else {
        let text = if line.starts_with('[') {
            "sections are not supported in this file"
        } else {
            "expected `key = value`"
        };
        return Err(Fault { at, text });
    };
    let (value_at, value) = trimmed(at + key.len() + 1, value);
    let (key_at, key) = trimmed(at, key);
    if key.is_empty() {
        return Err(Fault { at, text: "missing key before `=`" });
    }
    let (value_at, value) = unquoted(value_at, value)?;
    Ok(Entry { key, key_at, value, value_at })
}

fn unquoted(at: usize, value: &str) -> Result<(usize, &str), Fault> {
    let Some(quote) = value.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        return Ok((at, value));
    };
    match value.get(1..).and_then(|rest| rest.strip_suffix(quote)) {
        Some(inner) => Ok((at + 1, inner)),
        None => Err(Fault { at, text: "missing closing quote" }),
    }
}

/// Trims a string and adjusts its offset.
fn trimmed(at: usize, text: &str) -> (usize, &str) {
    let start = text.trim_start();
    (at + text.len() - start.len(), start.trim_end())
}

#[cfg(test)]
mod tests;
