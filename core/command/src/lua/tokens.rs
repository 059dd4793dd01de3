//! Splits a script into the tokens of Lua 5.1, without comments.
//!
//! Bounds: the time is linear in the length of the script.

use memchr::memmem;

/// A token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'s> {
    Name(&'s [u8]),
    /// A keyword or a sign.
    Symbol(&'s [u8]),
    /// A number as it is written.
    Number(&'s [u8]),
    /// The value of a string.
    Text(Vec<u8>),
}

const KEYWORDS: [&str; 21] = [
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local",
    "nil", "not", "or", "repeat", "return", "then", "true", "until", "while",
];

/// A token, and the rest of the script after it.
type Split<'s> = (Token<'s>, &'s [u8]);

/// Each token with the number of its line. `None`: a string or a comment does not end.
pub(super) fn tokens(script: &[u8]) -> Option<Vec<(Token<'_>, usize)>> {
    let mut all = Vec::new();
    let mut line = 1;
    let mut rest = script;
    // Since Redis 7, the first line can have flags.
    if rest.starts_with(b"#!lua") {
        rest = split_while(rest, |byte| byte != b'\n').1;
    }
    while !rest.is_empty() {
        let later = match rest {
            [b' ' | b'\t'..=b'\r', later @ ..] => later,
            [b'-', b'-', comment @ ..] => after_comment(comment)?,
            _ => {
                let (token, later) = first_token(rest)?;
                all.push((token, line));
                later
            }
        };
        let read = rest.get(..rest.len() - later.len())?;
        line += memchr::memchr_iter(b'\n', read).count();
        rest = later;
    }
    Some(all)
}

fn first_token(text: &[u8]) -> Option<Split<'_>> {
    match text {
        [b'[', ..] if let Some(level) = level(text) => long_text(text, level),
        [quote @ (b'\'' | b'"'), content @ ..] => quoted_text(content, *quote),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => Some(number(text)),
        [first, ..] if is_in_name(*first) => {
            let (word, later) = split_while(text, is_in_name);
            let is_keyword = KEYWORDS.iter().any(|keyword| keyword.as_bytes() == word);
            Some((if is_keyword { Token::Symbol(word) } else { Token::Name(word) }, later))
        }
        _ => {
            let len = match text {
                [b'.', b'.', b'.', ..] => 3,
                [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => 2,
                _ => 1,
            };
            let (sign, later) = text.split_at_checked(len)?;
            Some((Token::Symbol(sign), later))
        }
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn split_while(text: &[u8], takes: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| takes(**byte)).count())
}

fn after_comment(comment: &[u8]) -> Option<&[u8]> {
    match level(comment) {
        Some(level) => Some(long_text(comment, level)?.1),
        None => Some(split_while(comment, |byte| byte != b'\r' && byte != b'\n').1),
    }
}

fn number(text: &[u8]) -> Split<'_> {
    let mut rest = split_while(text, |byte| byte.is_ascii_digit() || byte == b'.').1;
    if let [b'e' | b'E', b'+' | b'-', exponent @ ..] = rest {
        rest = exponent;
    }
    rest = split_while(rest, is_in_name).1;
    (Token::Number(text.split_at(text.len() - rest.len()).0), rest)
}

/// `rest` follows the opening quote.
fn quoted_text(mut rest: &[u8], quote: u8) -> Option<Split<'_>> {
    let mut value = Vec::new();
    loop {
        let (byte, later) = match rest {
            [] | [b'\r' | b'\n', ..] => return None,
            [byte, later @ ..] if *byte == quote => return Some((Token::Text(value), later)),
            [b'\\', escape @ ..] => escaped_byte(escape)?,
            [byte, later @ ..] => (*byte, later),
        };
        value.push(byte);
        rest = later;
    }
}

/// The byte that follows a backslash, and the rest.
fn escaped_byte(escape: &[u8]) -> Option<(u8, &[u8])> {
    let digits = escape.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
    if digits > 0 {
        let (number, later) = escape.split_at(digits);
        return Some((str::from_utf8(number).ok()?.parse().ok()?, later));
    }
    if let [b'\r', b'\n', later @ ..] | [b'\n', b'\r', later @ ..] = escape {
        return Some((b'\n', later));
    }
    let (letter, later) = escape.split_first()?;
    let byte = match letter {
        b'a' => 7,
        b'b' => 8,
        b't' => b'\t',
        b'n' | b'\r' => b'\n',
        b'v' => 11,
        b'f' => 12,
        b'r' => b'\r',
        other => *other,
    };
    Some((byte, later))
}

/// The number of `=` in a beginning such as `[==[`.
fn level(text: &[u8]) -> Option<usize> {
    let (signs, later) = split_while(text.strip_prefix(b"[")?, |byte| byte == b'=');
    later.starts_with(b"[").then_some(signs.len())
}

fn long_text(text: &[u8], level: usize) -> Option<Split<'_>> {
    let rest = text.get(level + 2..)?;
    let end = [&b"]"[..], &b"=".repeat(level), b"]"].concat();
    let (content, later) = rest.split_at(memmem::find(rest, &end)?);
    // Lua leaves out a line break that follows the opening bracket.
    let content = content.strip_prefix(b"\r\n").or(content.strip_prefix(b"\n")).unwrap_or(content);
    Some((Token::Text(content.to_vec()), later.get(end.len()..)?))
}
