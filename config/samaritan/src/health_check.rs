//! How the servers of a TCP service are checked, and the texts that such a check sends and expects.
//!
//! Pure. Bounds: [`PAYLOAD_BYTES_MAX`], [`USER_BYTES_MAX`].

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config::Secret;
use serde::{Serialize, Serializer};
use thiserror::Error;

use crate::service::{is_default, seconds};

/// The longest text that a check sends or expects, as in Samaritan.
pub const PAYLOAD_BYTES_MAX: usize = 2048;

/// The longest name of a user of MySQL. MariaDB allows 128 characters.
const USER_BYTES_MAX: usize = 512;

/// The section `health_check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheck {
    /// The time from one check of a server to the next.
    #[serde(serialize_with = "seconds")]
    pub interval: Duration,
    /// The time limit for a whole check.
    #[serde(serialize_with = "seconds")]
    pub timeout: Duration,
    /// A healthy server stays healthy through this many failures in a row. The next one makes it unhealthy.
    #[serde(skip_serializing_if = "is_default")]
    pub fall_threshold: u32,
    /// An unhealthy server stays unhealthy through this many successes in a row. The next one makes it
    /// healthy.
    #[serde(skip_serializing_if = "is_default")]
    pub rise_threshold: u32,
    /// What a check does.
    #[serde(flatten)]
    pub checker: Checker,
}

/// What a check does after it has connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Checker {
    /// Nothing more.
    #[serde(rename = "tcpChecker")]
    Connect {},
    /// The check sends texts, and expects others.
    #[serde(rename = "atcpChecker")]
    Exchange {
        /// The steps, of which there is at least one.
        #[serde(rename = "action")]
        steps: Vec<Exchange>,
    },
    /// The check logs in to MySQL, without a password.
    #[serde(rename = "mysqlChecker")]
    Mysql {
        /// The user.
        username: String,
    },
    /// The check sends PING to Redis.
    #[serde(rename = "redisChecker")]
    Redis {
        /// The password for AUTH, unless it is empty. `GET /config` does not show it.
        #[serde(skip)]
        password: Secret,
    },
}

impl Checker {
    /// The check of MySQL for a user. `None`: no user can have this name.
    #[must_use]
    pub fn mysql(username: &str) -> Option<Self> {
        let is_valid = (1..=USER_BYTES_MAX).contains(&username.len()) && !username.contains('\0');
        is_valid.then(|| Self::Mysql { username: username.to_owned() })
    }
}

/// One step of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Exchange {
    /// The text that the step sends.
    pub send: Payload,
    /// The text that the step then searches for in the answers, after the text that the previous step has
    /// found.
    pub expect: Payload,
}

/// A text of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    /// The literal as it is written in the settings.
    literal: Vec<u8>,
    bytes: Vec<u8>,
}

/// Why a text of a check is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PayloadError {
    /// The text is not a string literal.
    #[error(
        r#"must be a text in quotes, such as "PING\r\n", or hexadecimal digits, such as b"0d0a""#
    )]
    Form,
    /// The text has a backslash without a known meaning.
    #[error(r"has an invalid escape: write a backslash as \\, and any byte as \xHH")]
    Escape,
    /// The text is empty or too long.
    #[error("must have 1 to {PAYLOAD_BYTES_MAX} bytes")]
    Length,
}

impl Payload {
    /// Reads a string literal of Go, such as `"PING\r\n"`. With `b` in front, it contains hexadecimal digits.
    ///
    /// # Errors
    /// The literal has another form, or an invalid length.
    pub fn parse(literal: &[u8]) -> Result<Self, PayloadError> {
        let bytes = match literal.strip_prefix(b"b") {
            Some(quoted) => from_hex(&unquoted(quoted)?).ok_or(PayloadError::Form)?,
            None => unquoted(literal)?,
        };
        if !(1..=PAYLOAD_BYTES_MAX).contains(&bytes.len()) {
            return Err(PayloadError::Length);
        }
        Ok(Self { literal: literal.to_owned(), bytes })
    }

    /// The bytes that the literal stands for.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.literal))
    }
}

/// The content of a literal in double quotes, single quotes or backticks.
fn unquoted(literal: &[u8]) -> Result<Vec<u8>, PayloadError> {
    let [quote @ (b'"' | b'\'' | b'`'), content @ .., last] = literal else {
        return Err(PayloadError::Form);
    };
    if quote != last {
        return Err(PayloadError::Form);
    }
    let is_raw = *quote == b'`';
    let mut bytes = Vec::new();
    let mut rest = content;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            _ if byte == *quote => return Err(PayloadError::Form),
            // As in Go, a raw literal drops carriage returns.
            b'\r' if is_raw => {}
            b'\n' if !is_raw => return Err(PayloadError::Form),
            b'\\' if !is_raw => rest = unescape(rest, &mut bytes).ok_or(PayloadError::Escape)?,
            _ => bytes.push(byte),
        }
    }
    Ok(bytes)
}

/// Adds the bytes of the escape at the start of `text`, which follows a backslash. Returns the remaining text.
fn unescape<'t>(text: &'t [u8], bytes: &mut Vec<u8>) -> Option<&'t [u8]> {
    let (&letter, after) = text.split_first()?;
    let (byte, rest) = match letter {
        b'a' => (0x07, after),
        b'b' => (0x08, after),
        b'f' => (0x0c, after),
        b'n' => (b'\n', after),
        b'r' => (b'\r', after),
        b't' => (b'\t', after),
        b'v' => (0x0b, after),
        b'\\' | b'"' | b'\'' => (letter, after),
        b'x' => number_at(after, 2, 16)?,
        b'0'..=b'7' => number_at(text, 3, 8)?,
        b'u' | b'U' => {
            let (code, rest) = number_at::<u32>(after, if letter == b'u' { 4 } else { 8 }, 16)?;
            bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
            return Some(rest);
        }
        _ => return None,
    };
    bytes.push(byte);
    Some(rest)
}

/// The number in the first `count` digits of a text, and the remaining text.
fn number_at<N: TryFrom<u32>>(text: &[u8], count: usize, radix: u32) -> Option<(N, &[u8])> {
    let (digits, rest) = text.split_at_checked(count)?;
    let mut number = 0;
    for digit in digits {
        // This cannot overflow: the longest escape has eight hexadecimal digits, which fit in a
        // `u32`.
        number = number * radix + char::from(*digit).to_digit(radix)?;
    }
    Some((N::try_from(number).ok()?, rest))
}

fn from_hex(digits: &[u8]) -> Option<Vec<u8>> {
    digits.chunks(2).map(|pair| number_at(pair, 2, 16).map(|(byte, _)| byte)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(literal: &str, expected: Result<&[u8], PayloadError>) {
        let parsed = Payload::parse(literal.as_bytes());
        assert_eq!(
            parsed.as_ref().map(Payload::bytes).map_err(|error| *error),
            expected,
            "{literal}"
        );
    }

    #[test]
    fn payloads_are_string_literals_of_go() {
        check(r#""PING\r\n""#, Ok(b"PING\r\n"));
        check(r#""\a\b\f\t\v\\\"\x00\xfF\101""#, Ok(b"\x07\x08\x0c\t\x0b\\\"\x00\xffA"));
        check(r#""é\u00e9\U0001f600""#, Ok("éé😀".as_bytes()));
        check("`a\\n\r\n`", Ok(b"a\\n\n"));
        check("'x'", Ok(b"x"));
        check(r#"b"0d0A""#, Ok(b"\r\n"));
    }

    #[test]
    fn invalid_payloads_are_refused() {
        for literal in
            ["", "b", "\"", "PING", "\"a'", "\"a\"b\"", "\"a\nb\"", r#"b"0""#, r#"b"zz""#]
        {
            check(literal, Err(PayloadError::Form));
        }
        for literal in
            [r#""\q""#, r#""\x1""#, r#""\400""#, r#""\ud800""#, r#""\Uffffffff""#, r#""a\""#]
        {
            check(literal, Err(PayloadError::Escape));
        }
        check("\"\"", Err(PayloadError::Length));
        check(&format!("\"{}\"", "x".repeat(PAYLOAD_BYTES_MAX + 1)), Err(PayloadError::Length));
    }
}
