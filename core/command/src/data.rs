//! Reads the data files and converts their values to RESP.
//!
//! A data file contains the replies of a server to `COMMAND` and `COMMAND DOCS`, so that the proxy
//! can return the same. JSON cannot distinguish simple strings from bulk strings, or sets and maps
//! from arrays, so they are written as follows:
//!
//! ```text
//! "+text"  simple string      [..]           array
//! "$text"  bulk string        {"set": [..]}  set, in RESP2 an array
//! 5        integer            {"map": [..]}  map as key, value, key, value; in RESP2 an array
//! ```
//!
//! `cargo run -p keyway-xtask -- gen-commands` writes `redis-7.0.json`, and `newer.json` with the other
//! commands of Redis 8 and Valkey 9. That file only has what planning needs: servers describe these
//! commands to clients. `additions.json` is written by hand and contains the newer commands that the
//! proxy answers with every server, and the commands of Codis.

use std::collections::BTreeMap;

use resp::encode;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Protocol;
use crate::TableError;

#[cfg(test)]
mod tests;

const REDIS: &str = include_str!("../data/redis-7.0.json");
const ADDITIONS: &str = include_str!("../data/additions.json");
const NEWER: &str = include_str!("../data/newer.json");

/// A data file.
#[derive(Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
struct DataFile {
    /// The version of the server that returned the data.
    server: String,
    /// The replies to `HELP` for the containers that the proxy answers itself.
    #[serde(default)]
    help: BTreeMap<String, Vec<String>>,
    commands: Vec<Entry>,
}

/// The content of all data files.
pub(crate) struct Data {
    pub(crate) server_version: String,
    pub(crate) help: BTreeMap<String, Vec<String>>,
    /// Sorted by name.
    pub(crate) entries: Vec<Entry>,
}

/// A command or subcommand of a data file. The replies are not parsed until they are needed:
/// parsed, they would use 16 MB of memory.
#[derive(Deserialize)]
#[serde(bound(deserialize = "'de: 'static"))]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) info: &'static RawValue,
    pub(crate) docs: &'static RawValue,
    /// Whether it is from `newer.json`.
    #[serde(skip)]
    pub(crate) is_newer: bool,
}

/// Parses a part of an entry. This cannot fail, because loading the table has already parsed all of
/// them.
pub(crate) fn parse(raw: &RawValue) -> Value {
    serde_json::from_str(raw.get()).unwrap_or_default()
}

/// Parses all data files.
pub(crate) fn read() -> Result<Data, TableError> {
    let redis: DataFile = serde_json::from_str(REDIS)?;
    let additions: DataFile = serde_json::from_str(ADDITIONS)?;
    let mut entries = redis.commands;
    entries.extend(additions.commands);
    let newer: DataFile = serde_json::from_str(NEWER)?;
    entries.extend(newer.commands.into_iter().map(|entry| Entry { is_newer: true, ..entry }));
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some([first, _]) = entries.array_windows().find(|[a, b]| a.name == b.name) {
        return Err(TableError::Duplicate { command: first.name.clone() });
    }
    let mut help = redis.help;
    for (container, lines) in additions.help {
        let known = help.entry(container).or_default();
        // Insert before the last subcommand, which is always HELP.
        let end = known.iter().position(|line| line == "HELP").unwrap_or(known.len());
        known.splice(end..end, lines);
    }
    Ok(Data { server_version: redis.server, help, entries })
}

/// Returns the text of a simple or bulk string.
pub(crate) fn text(value: &Value) -> Option<&str> {
    value.as_str()?.strip_prefix(['+', '$'])
}

/// Returns the elements of an array or a set, or the alternating keys and values of a map.
pub(crate) fn elements(value: &Value) -> Option<&[Value]> {
    let list = match value {
        Value::Object(object) => object.get("set").or_else(|| object.get("map"))?,
        other => other,
    };
    list.as_array().map(Vec::as_slice)
}

/// Returns the value of `key` in a map.
pub(crate) fn map_value<'v>(map: &'v Value, key: &str) -> Option<&'v Value> {
    let (pairs, _) = elements(map)?.as_chunks();
    let [_, value] = pairs.iter().find(|[name, _]| text(name) == Some(key))?;
    Some(value)
}

/// Returns the string value of `key` in a map.
pub(crate) fn map_text<'v>(map: &'v Value, key: &str) -> Option<&'v str> {
    map_value(map, key).and_then(text)
}

/// Iterates over the strings of a list and skips other elements.
pub(crate) fn texts(list: &Value) -> impl Iterator<Item = &str> {
    elements(list).unwrap_or_default().iter().filter_map(text)
}

/// Appends a value as a reply.
pub(crate) fn encode(value: &Value, protocol: Protocol, out: &mut Vec<u8>) {
    match value {
        Value::String(text) => match text.split_at_checked(1) {
            Some(("+", text)) => encode::simple_string(out, text),
            Some((_, text)) => encode::bulk(out, text.as_bytes()),
            None => encode_null(protocol, out),
        },
        Value::Number(number) => encode::integer(out, number.as_i64().unwrap_or_default()),
        Value::Array(_) => encode_elements(value, Aggregate::Array, protocol, out),
        Value::Object(object) if object.contains_key("map") => {
            encode_elements(value, Aggregate::Map, protocol, out);
        }
        Value::Object(_) => encode_elements(value, Aggregate::Set, protocol, out),
        Value::Bool(_) | Value::Null => encode_null(protocol, out),
    }
}

fn encode_elements(value: &Value, kind: Aggregate, protocol: Protocol, out: &mut Vec<u8>) {
    let elements = elements(value).unwrap_or_default();
    encode_header(kind, elements.len(), protocol, out);
    for element in elements {
        encode(element, protocol, out);
    }
}

/// The type of a reply with several elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aggregate {
    Array,
    Set,
    /// Alternating keys and values. Both are counted.
    Map,
}

/// Appends the header of an aggregate with `count` elements.
pub(crate) fn encode_header(kind: Aggregate, count: usize, protocol: Protocol, out: &mut Vec<u8>) {
    let (byte, count) = match (protocol, kind) {
        (Protocol::Resp3, Aggregate::Set) => (b'~', count),
        (Protocol::Resp3, Aggregate::Map) => (b'%', count / 2),
        (Protocol::Resp2, _) | (Protocol::Resp3, Aggregate::Array) => (b'*', count),
    };
    // The three headers differ only in their first byte, so that of an array is overwritten.
    let start = out.len();
    encode::array_header(out, count);
    if let Some(first) = out.get_mut(start) {
        *first = byte;
    }
}

/// Appends a null.
pub(crate) fn encode_null(protocol: Protocol, out: &mut Vec<u8>) {
    match protocol {
        Protocol::Resp2 => encode::null_bulk(out),
        Protocol::Resp3 => encode::null(out),
    }
}
