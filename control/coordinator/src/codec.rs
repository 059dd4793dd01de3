//! The JSON format of Codis' programs.
//!
//! Codis' programs escape `&`, `<`, `>` and the separators U+2028 and U+2029. They read leniently:
//! a missing or `null` member has its zero value, and unknown members are ignored.

use serde::Serialize;
use serde::Serializer;
use serde::de::DeserializeOwned;
use serde::de::Error;
use serde_json::Value;
use serde_json::ser::PrettyFormatter;

use crate::CoordinatorError;
use crate::NodePath;

/// A value that is stored in nodes.
pub trait Stored: Serialize + DeserializeOwned {
    /// The name of the type for error messages: "a slot".
    const WHAT: &'static str;

    /// Whether the value is written in several lines, indented by four spaces.
    const IS_PRETTY: bool;

    /// Encodes the value.
    ///
    /// # Panics
    ///
    /// Never, because these types have no maps with keys that are not strings.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = if Self::IS_PRETTY {
            let formatter = PrettyFormatter::with_indent(b"    ");
            self.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter))
        } else {
            self.serialize(&mut serde_json::Serializer::new(&mut bytes))
        };
        written.expect("plain values can be written as JSON");
        escape(bytes)
    }

    /// Decodes the data of a node.
    ///
    /// # Errors
    ///
    /// The data is invalid; the error contains the cause.
    fn decode(path: &NodePath, bytes: &[u8]) -> Result<Self, CoordinatorError> {
        parse(bytes).map_err(|cause| CoordinatorError::Value {
            path: path.clone(),
            expected: Self::WHAT,
            cause: cause.to_string(),
        })
    }
}

/// Parses a JSON object. A member that is `null` counts as missing.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let mut value: Value = serde_json::from_slice(bytes)?;
    if !value.is_object() {
        // serde would also accept a list, and assign its elements to the fields in their order.
        return Err(serde_json::Error::custom("it is JSON, but not an object"));
    }
    forget_nulls(&mut value);
    serde_json::from_value(value)
}

/// Removes members that are `null`, at any depth. The parser limits the depth.
fn forget_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(forget_nulls);
        }
        Value::Array(elements) => elements.iter_mut().for_each(forget_nulls),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Escapes the characters that Codis' programs escape. In JSON, these characters occur only in strings.
fn escape(bytes: Vec<u8>) -> Vec<u8> {
    // 0xe2 is the first byte of both separators in UTF-8.
    let is_plain = |byte: &u8| !matches!(byte, b'&' | b'<' | b'>' | 0xe2);
    if bytes.iter().all(is_plain) {
        return bytes;
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("\\u0026"),
            '<' => escaped.push_str("\\u003c"),
            '>' => escaped.push_str("\\u003e"),
            '\u{2028}' => escaped.push_str("\\u2028"),
            '\u{2029}' => escaped.push_str("\\u2029"),
            c => escaped.push(c),
        }
    }
    escaped.into_bytes()
}

/// Whether a value is the zero value of its type. Such members are left out when a node is written.
pub(crate) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes a list; an empty one as `null`.
pub(crate) fn null_if_empty<T: Serialize, S: Serializer>(
    list: &Vec<T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if list.is_empty() { serializer.serialize_none() } else { list.serialize(serializer) }
}
