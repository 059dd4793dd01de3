//! Parses replies, for fixtures that need their content.
//!
//! Nulls, doubles, maps, sets and pushes of RESP3 become the nearest type of RESP2.
//! Independent of the decoder of the proxy, so that both do not have the same
//! bugs. Tests of single replies compare bytes instead.

use crate::reply::reply_len;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A simple string.
    Text(String),
    /// An error.
    Error(String),
    /// An integer.
    Number(i64),
    /// A bulk string or null.
    Bulk(Option<Vec<u8>>),
    /// An array. Null is returned as an empty array.
    Array(Vec<Value>),
}

impl Value {
    /// Parses a complete reply. An invalid one is returned as an error value.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        decode(bytes).map_or_else(
            || Self::Error(format!("no known value: {}", bytes.escape_ascii())),
            |(value, _)| value,
        )
    }

    /// Returns the bytes of a bulk string. Empty for other types.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Bulk(Some(bytes)) => bytes,
            Self::Text(text) => text.into_bytes(),
            Self::Bulk(None) | Self::Error(_) | Self::Number(_) | Self::Array(_) => Vec::new(),
        }
    }
}

/// Parses the first value and returns its length.
fn decode(bytes: &[u8]) -> Option<(Value, usize)> {
    let whole = reply_len(bytes).ok()??;
    let line_len = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (kind, line) = bytes.get(..line_len)?.split_first()?;
    let text = String::from_utf8_lossy(line).into_owned();
    let mut at = line_len + 2;
    let value = match kind {
        b'_' => Value::Bulk(None),
        b'+' | b',' => Value::Text(text),
        b'-' => Value::Error(text),
        b':' => Value::Number(text.parse().ok()?),
        b'$' if text == "-1" => Value::Bulk(None),
        b'$' => Value::Bulk(Some(bytes.get(at..at + text.parse::<usize>().ok()?)?.to_vec())),
        b'*' | b'~' | b'>' | b'%' => {
            let mut values = Vec::new();
            while at < whole {
                let (value, len) = decode(bytes.get(at..)?)?;
                values.push(value);
                at += len;
            }
            Value::Array(values)
        }
        _ => return None,
    };
    Some((value, whole))
}

#[cfg(test)]
mod tests;
