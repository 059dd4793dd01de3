//! Finds the keys of slots on a server with SCAN.
//!
//! A scan returns every key that exists from its beginning to its end, even if other keys are moved
//! away in the meantime. If no client writes keys of the slots to the server, a scan without
//! results proves that there are none. It may return a key twice.

use admin_api::SlotSet;
use net::probe::Database;
use resp::value::Value;
use routing::placement::Placement;

use crate::checks::trial::is_trial_key;
use crate::server::{Questions, ServerConn, ServerError};

/// Keys per SCAN. The server is busy with them for less than a millisecond.
const SCAN_COUNT: u64 = 1000;

/// The assumed size of an element, for servers that do not report sizes.
const ELEMENT_BYTES: u64 = 64;

/// A scan of the selected database.
#[derive(Debug)]
pub(crate) struct Scan {
    placement: Placement,
    cursor: Vec<u8>,
    pattern: Option<Vec<u8>>,
    kind: Option<String>,
    is_over: bool,
    /// The number of keys that were scanned so far, of all slots.
    pub(crate) seen: u64,
}

impl Scan {
    pub(crate) fn new(placement: &Placement) -> Self {
        Self {
            placement: placement.clone(),
            cursor: b"0".to_vec(),
            pattern: None,
            kind: None,
            is_over: false,
            seen: 0,
        }
    }

    /// Lets the server leave out the keys that do not match a glob pattern. [`Self::seen`] is then an estimate.
    pub(crate) fn matching(self, pattern: Vec<u8>) -> Self {
        Self { pattern: Some(pattern), ..self }
    }

    /// Lets the server leave out the keys of other types. That needs Redis 6.
    pub(crate) fn of_type(self, kind: Option<&str>) -> Self {
        Self { kind: kind.map(str::to_owned), ..self }
    }

    /// True at the end of the scan.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// The next keys of all slots.
    pub(crate) async fn next(&mut self, conn: &mut ServerConn) -> Result<Vec<Value>, ServerError> {
        let count = SCAN_COUNT.to_string();
        let mut request: Vec<&[u8]> = vec![b"SCAN", &self.cursor, b"COUNT", count.as_bytes()];
        request.extend(self.pattern.iter().flat_map(|pattern| [b"MATCH", &pattern[..]]));
        request.extend(self.kind.iter().flat_map(|kind| [b"TYPE", kind.as_bytes()]));
        let answer = conn.expect(&request).await?;
        let Value::Array(parts) = answer else {
            return Err(conn.odd("SCAN"));
        };
        let mut parts = parts.into_iter();
        let (Some(Value::Bulk(cursor)), Some(Value::Array(keys))) = (parts.next(), parts.next())
        else {
            return Err(conn.odd("SCAN"));
        };
        self.is_over = cursor == b"0";
        self.cursor = cursor;
        // With a pattern, the reply does not show how many keys the server has looked at.
        self.seen += if self.pattern.is_some() { SCAN_COUNT } else { keys.len() as u64 };
        Ok(keys)
    }

    /// The next keys of the scan, without trial keys.
    pub(crate) async fn next_keys(
        &mut self,
        conn: &mut ServerConn,
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        let keys = self.next(conn).await?.into_iter().filter_map(|key| match key {
            Value::Bulk(key) if !is_trial_key(&key) => Some(key),
            _ => None,
        });
        Ok(keys.collect())
    }

    /// The next keys of these slots, without trial keys.
    pub(crate) async fn next_of(
        &mut self,
        conn: &mut ServerConn,
        slots: &SlotSet,
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        let mut keys = self.next_keys(conn).await?;
        keys.retain(|key| slots.contains(self.placement.of(conn.database()).slot_of(key)));
        Ok(keys)
    }
}

/// Estimates a sum over all keys of some databases from its value after `seen` keys.
pub(crate) fn extrapolate(sum: u64, seen: u64, databases: &[Database]) -> u64 {
    let all = databases.iter().map(|database| database.keys).sum::<u64>();
    let seen = seen.max(1);
    u64::try_from(u128::from(sum) * u128::from(all.max(seen)) / u128::from(seen))
        .unwrap_or(u64::MAX)
}

/// The sizes of keys in the selected database, in bytes. `None`: the key does not exist.
pub(crate) async fn sizes(
    conn: &mut ServerConn,
    keys: &[Vec<u8>],
) -> Result<Vec<Option<u64>>, ServerError> {
    let mut questions = Questions::new("MEMORY USAGE");
    for key in keys {
        questions.push(&[b"MEMORY", b"USAGE", key]);
    }
    let answers = conn.ask_all(&questions).await?;
    let is_unknown = |reply: &str| {
        let reply = reply.to_ascii_lowercase();
        reply.contains("unknown") || reply.starts_with("noperm")
    };
    if answers.iter().filter_map(Value::as_error).any(is_unknown) {
        return lengths(conn, keys).await;
    }
    if let Some(reply) = answers.iter().find_map(Value::as_error) {
        return Err(conn.refused(&[b"MEMORY"], reply));
    }
    Ok(answers.iter().map(|answer| answer.as_integer()?.try_into().ok()).collect())
}

/// Estimates the sizes of keys from their numbers of elements, for servers without MEMORY USAGE.
pub(crate) async fn lengths(
    conn: &mut ServerConn,
    keys: &[Vec<u8>],
) -> Result<Vec<Option<u64>>, ServerError> {
    let mut questions = Questions::new("TYPE");
    for key in keys {
        questions.push(&[b"TYPE", key]);
    }
    let kinds = conn.ask_all(&questions).await?;
    let mut questions = Questions::new("length");
    for (key, kind) in keys.iter().zip(&kinds) {
        let command: &[u8] = match kind.as_str().unwrap_or_default() {
            "string" => b"STRLEN",
            "hash" => b"HLEN",
            "set" => b"SCARD",
            "list" => b"LLEN",
            "zset" => b"ZCARD",
            "stream" => b"XLEN",
            // Other types have no length. EXISTS also replies with a number, so they count as one
            // element.
            _ => b"EXISTS",
        };
        questions.push(&[command, key]);
    }
    let lengths = conn.ask_all(&questions).await?;
    let size = |(kind, length): (&Value, &Value)| {
        let length = u64::try_from(length.as_integer()?).ok()?;
        match kind.as_str()? {
            "none" => None,
            "string" => Some(length),
            _ => Some(length.saturating_mul(ELEMENT_BYTES)),
        }
    };
    Ok(kinds.iter().zip(&lengths).map(size).collect())
}
