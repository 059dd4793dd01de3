//! The commands that make a source release keys, and their replies: `MIGRATE` of Redis and `SLOTSMGRT...`
//! of Codis' servers.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use command::Args;
use command::Dialect;
use net::migrate::{Deadlines, Migrate};
use resp::encode;
use resp::value::Value;
use routing::BackendAddr;

use super::queues::Key;

/// Returns which of these commands a source supports.
pub(super) const CAPABILITIES: [&[u8]; 6] = [
    b"COMMAND",
    b"INFO",
    b"MIGRATE",
    b"SLOTSMGRTTAGONE",
    b"SLOTSMGRT-EXEC-WRAPPER",
    Deadlines::COMMAND.as_bytes(),
];

/// The method for moving a key from its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum MoveMethod {
    /// `MIGRATE`: stock servers.
    Migrate,
    /// `SLOTSMGRTTAGONE`: Codis servers, in sync mode.
    Sync,
    /// `SLOTSMGRT-EXEC-WRAPPER`: Codis servers, in semi-async mode.
    SemiAsync,
}

/// The methods that a source supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Capabilities {
    migrate: bool,
    sync: bool,
    semi_async: bool,
    /// The source has reported that it lacks the command for deadlines. A source that refuses to answer may
    /// still have the command.
    pub(super) lacks_deadlines: bool,
}

impl Capabilities {
    /// Decodes the reply to [`CAPABILITIES`]. Only old Codis servers do not know this command.
    pub(super) fn decode(reply: &[u8]) -> Self {
        let codis = Self { migrate: false, sync: true, semi_async: true, lacks_deadlines: false };
        let Ok(Some((value, _))) = Value::decode(reply) else {
            return codis;
        };
        let Some([migrate, sync, semi_async, rest @ ..]) = value.as_array() else {
            return codis;
        };
        Self {
            migrate: !migrate.is_null(),
            sync: !sync.is_null(),
            semi_async: !semi_async.is_null(),
            lacks_deadlines: rest.first().is_none_or(Value::is_null),
        }
    }

    /// Selects the method: Codis' commands if the server has them, in the mode of the slot's assignment.
    pub(super) fn method(self, is_semi_async: bool) -> MoveMethod {
        if is_semi_async && self.semi_async {
            MoveMethod::SemiAsync
        } else if self.sync {
            MoveMethod::Sync
        } else {
            MoveMethod::Migrate
        }
    }
}

impl fmt::Display for Capabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { migrate, sync, semi_async, .. } = *self;
        let methods = [(migrate, "migrate"), (sync, "sync"), (semi_async, "semi-async")];
        let supported =
            methods.into_iter().filter_map(|(is_supported, name)| is_supported.then_some(name));
        f.write_str(&supported.collect::<Vec<_>>().join(" "))
    }
}

/// `MIGRATE` for some keys.
pub(super) fn migrate(migrate: &Migrate<'_>, keys: &[Key]) -> Vec<u8> {
    let args = migrate.args();
    let args = args.iter().map(Vec::as_slice).chain(keys.iter().map(|(_, key)| key.as_ref()));
    let mut out = Vec::new();
    encode::request(&mut out, &args.collect::<Vec<_>>());
    out
}

/// `SLOTSMGRTTAGONE`: moves a key and all keys with the same tag.
pub(super) fn tag_one(target: &BackendAddr, timeout: Duration, key: &[u8]) -> Vec<u8> {
    let host = target.host().as_bytes();
    let port = target.port().to_string();
    let timeout_ms = timeout.as_millis().to_string();
    let mut out = Vec::new();
    encode::request(
        &mut out,
        &[b"SLOTSMGRTTAGONE", host, port.as_bytes(), timeout_ms.as_bytes(), key],
    );
    out
}

/// `SLOTSMGRT-EXEC-WRAPPER`: a request that the source executes if it has the key.
pub(super) fn exec_wrapper(key: &[u8], request: &Args<'_>) -> Vec<u8> {
    let args: Vec<&[u8]> =
        [b"SLOTSMGRT-EXEC-WRAPPER".as_slice(), key].into_iter().chain(request.iter()).collect();
    let mut out = Vec::new();
    encode::request(&mut out, &args);
    out
}

/// The reply to a command that moves keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MoveReply {
    /// The source does not have the keys, or not any more.
    Released,
    /// The target has the key, and the command does not replace it.
    TargetHasKey,
    /// The source could not reach the target in time. The target may have a copy.
    Unreachable(String),
    /// Another error, with the text of the server.
    Failed(String),
}

impl MoveReply {
    pub(super) fn decode(method: MoveMethod, reply: &[u8]) -> Self {
        match (reply.first(), method) {
            (Some(b'-'), _) => {
                let text = error_text(reply);
                if text.starts_with("IOERR") {
                    Self::Unreachable(text)
                } else if text.contains("BUSYKEY") {
                    Self::TargetHasKey
                } else {
                    Self::Failed(text)
                }
            }
            (Some(b'+'), MoveMethod::Migrate) | (Some(b':'), MoveMethod::Sync) => Self::Released,
            (first, _) => Self::Failed(format!("should be integer, but got {}", type_name(first))),
        }
    }
}

/// The reply to a wrapped request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ExecReply {
    /// The source does not have the key.
    Released,
    /// The key is being moved: retry.
    Moving,
    /// The source has executed the request. Its reply is this part of the wrapper's reply.
    Executed(Range<usize>),
    /// Another error, with the text of the server.
    Failed(String),
}

impl ExecReply {
    pub(super) fn decode(reply: &[u8]) -> Self {
        if reply.first() == Some(&b'-') {
            return Self::Failed(error_text(reply));
        }
        let Some(rest) = reply.strip_prefix(b"*2\r\n:") else {
            return Self::Failed(format!("should be array, but got {}", type_name(reply.first())));
        };
        let line = rest.iter().position(|byte| *byte == b'\r').unwrap_or(rest.len());
        // The second element follows the CRLF of the first one.
        let second = reply.len() - rest.len() + line + 2..reply.len();
        match rest.get(..line) {
            Some(b"0") => Self::Released,
            Some(b"1") => Self::Moving,
            // -1: the server has not executed it; the second element is the error.
            Some(b"2" | b"-1") if !second.is_empty() => Self::Executed(second),
            _ => Self::Failed(format!("type(array[0]) = <int>, len(array[0].value) = {line}")),
        }
    }
}

/// The error text for a client when a key was not moved. The request was not executed.
pub(super) fn refusal_text(dialect: Dialect, method: MoveMethod, text: &str) -> String {
    match (dialect, method) {
        (Dialect::Codis3, MoveMethod::SemiAsync) => {
            format!("ERR handle request, bad slotsmgrt-exec-wrapper resp: {text}")
        }
        (Dialect::Codis3, _) => format!("ERR handle request, bad slotsmgrt resp: {text}"),
        (_, _) => format!(
            "TRYAGAIN key could not be moved from its source, the request was not executed: {text}"
        ),
    }
}

/// The first line of an error reply.
pub(super) fn error_text(reply: &[u8]) -> String {
    let line = reply.get(1..).unwrap_or_default();
    let end = line.iter().position(|byte| *byte == b'\r').unwrap_or(line.len());
    String::from_utf8_lossy(line.get(..end).unwrap_or_default()).into_owned()
}

/// The name of a reply type in the error texts of Codis.
fn type_name(first: Option<&u8>) -> &'static str {
    match first {
        Some(b'+') => "<string>",
        Some(b'-') => "<error>",
        Some(b'$') => "<bulkbytes>",
        Some(b':') => "<int>",
        Some(b'*') => "<array>",
        _ => "<unknown>",
    }
}

#[cfg(test)]
mod tests;
