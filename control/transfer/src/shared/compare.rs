//! Compares keys on the source and on the target.
//!
//! A fingerprint is a hash of the type, the content and whether the key expires. It does not use
//! DUMP, which depends on the version of the server and, for many types, on how the key was created. The
//! members of sets and hashes are sorted. For streams, it contains the entries and the state of the groups.
//! The proxy does not know the content of other types, such as those of modules.
//!
//! The source is read right before a key moves, and the target right after. A client may write to
//! the key in between, so a difference can be correct. It is reported as `changed`, and a key that
//! does not exist on the target as `missing`.

pub(crate) mod details;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use resp::value::Value;

use crate::server::scan::sizes;
use crate::server::{Questions, ServerConn, ServerError};

/// Larger keys are not compared, because reading them would block the server.
pub(crate) const BYTES_MAX: u64 = 1 << 20;

/// A sample contains one of this many keys.
const SAMPLE: u64 = 64;

/// Whether a key belongs to the sample. The result for a key is always the same.
pub(crate) fn is_in_sample(key: &[u8]) -> bool {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish().is_multiple_of(SAMPLE)
}

/// The types whose content is part of the fingerprint.
pub(crate) const COMPARED_TYPES: [&str; 6] = ["string", "hash", "set", "list", "zset", "stream"];

/// What another server has of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counterpart {
    Missing,
    /// The key is too large, or has a type whose content is unknown.
    Incomparable,
    Comparable,
}

/// Looks up keys of a server on another one. Both have the same database selected. Expired keys are omitted.
pub(crate) async fn counterparts<'k>(
    conn: &mut ServerConn,
    other: &mut ServerConn,
    keys: &'k [Vec<u8>],
) -> Result<Vec<(&'k [u8], Counterpart)>, ServerError> {
    debug_assert_eq!(
        conn.database(),
        other.database(),
        "a key of another database would be taken for a copy"
    );
    let mut questions = Questions::new("TYPE");
    keys.iter().for_each(|key| questions.push(&[b"TYPE", key]));
    let kinds = conn.ask_all(&questions).await?;
    let sizes = sizes(conn, keys).await?.into_iter().zip(sizes(other, keys).await?);
    let found =
        keys.iter().zip(kinds).zip(sizes).filter_map(|((key, kind), (size, other_size))| {
            let is_known = kind.as_str().is_some_and(|kind| COMPARED_TYPES.contains(&kind));
            let counterpart = match (size?, other_size) {
                (_, None) => Counterpart::Missing,
                (size, Some(other)) if is_known && size.max(other) <= BYTES_MAX => {
                    Counterpart::Comparable
                }
                _ => Counterpart::Incomparable,
            };
            Some((key.as_slice(), counterpart))
        });
    Ok(found.collect())
}

/// Whether a key is known to be equal on both servers.
pub(crate) async fn has_copy(
    conn: &mut ServerConn,
    other: &mut ServerConn,
    (key, counterpart): (&[u8], Counterpart),
) -> Result<bool, ServerError> {
    Ok(counterpart == Counterpart::Comparable
        && fingerprints(conn, &[key]).await? == fingerprints(other, &[key]).await?)
}

/// The first key of a server that is not known to be equal on another one. Both have the same database selected.
pub(crate) async fn first_without_copy<'k>(
    conn: &mut ServerConn,
    other: &mut ServerConn,
    keys: &'k [Vec<u8>],
) -> Result<Option<&'k [u8]>, ServerError> {
    for found in counterparts(conn, other, keys).await? {
        if !has_copy(conn, other, found).await? {
            return Ok(Some(found.0));
        }
    }
    Ok(None)
}

/// The fingerprints of keys in the selected database. `None`: the key does not exist.
pub(crate) async fn fingerprints(
    conn: &mut ServerConn,
    keys: &[&[u8]],
) -> Result<Vec<Option<u64>>, ServerError> {
    let mut questions = Questions::new("TYPE");
    for key in keys {
        questions.push(&[b"TYPE", key]);
        questions.push(&[b"PTTL", key]);
    }
    let answers = conn.ask_all(&questions).await?;
    let mut questions = Questions::new("read for comparison");
    let mut kinds = Vec::with_capacity(keys.len());
    for (key, answers) in keys.iter().zip(answers.chunks(2)) {
        let [kind, expiry] = answers else {
            return Err(conn.odd("TYPE"));
        };
        for answer in [kind, expiry] {
            if let Some(reply) = answer.as_error() {
                return Err(conn.refused(&[b"TYPE"], reply));
            }
        }
        let kind = kind.as_str().ok_or_else(|| conn.odd("TYPE"))?.to_owned();
        match kind.as_str() {
            "string" => questions.push(&[b"GET", key]),
            "hash" => questions.push(&[b"HGETALL", key]),
            "set" => questions.push(&[b"SMEMBERS", key]),
            "list" => questions.push(&[b"LRANGE", key, b"0", b"-1"]),
            "zset" => questions.push(&[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"]),
            // A count of 0 means all entries.
            "stream" => questions.push(&[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"]),
            _ => questions.push(&[b"EXISTS", key]),
        }
        kinds.push((kind, expiry.as_integer().unwrap_or(-1) >= 0));
    }
    let contents = conn.ask_all(&questions).await?;
    let mut fingerprints = Vec::with_capacity(keys.len());
    for ((kind, expires), content) in kinds.iter().zip(&contents) {
        if let Some(reply) = content.as_error() {
            // WRONGTYPE: the key was replaced since TYPE, and counts as missing. Any other error,
            // such as a missing permission, ends the comparison.
            if reply.starts_with("WRONGTYPE") {
                fingerprints.push(None);
                continue;
            }
            return Err(conn.refused(&[b"read for comparison"], reply));
        }
        fingerprints.push(fingerprint(kind, *expires, content));
    }
    Ok(fingerprints)
}

fn fingerprint(kind: &str, expires: bool, content: &Value) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    (kind, expires).hash(&mut hasher);
    match kind {
        "none" => return None,
        // The bytes of a HyperLogLog depend on the settings of its server.
        "string" if let Some(registers) = details::registers(content.as_bytes()?) => {
            registers.hash(&mut hasher);
        }
        "string" => content.as_bytes()?.hash(&mut hasher),
        "hash" => {
            let items = texts(content);
            let mut fields: Vec<&[&[u8]]> = items.chunks(2).collect();
            fields.sort_unstable();
            fields.hash(&mut hasher);
        }
        "set" => {
            let mut members = texts(content);
            members.sort_unstable();
            members.hash(&mut hasher);
        }
        "list" => texts(content).hash(&mut hasher),
        "zset" => {
            for [member, score] in texts(content).as_chunks().0 {
                (member, score_bits(score)).hash(&mut hasher);
            }
        }
        "stream" => {
            format!("{:?}", field(content, "entries")?).hash(&mut hasher);
            for group in field(content, "groups")?.as_array()? {
                for name in ["name", "last-delivered-id", "pel-count"] {
                    format!("{:?}", field(group, name)?).hash(&mut hasher);
                }
            }
        }
        _ => {}
    }
    // A key without content was deleted between the two commands.
    let is_deleted = content.is_null()
        || content.as_array().is_some_and(<[Value]>::is_empty)
        || *content == Value::Integer(0);
    (!is_deleted).then(|| hasher.finish())
}

/// The bits of a score, for comparing it. Its text cannot be compared, because versions differ in the number
/// of digits, and in the sign of zero.
pub(crate) fn score_bits(score: &[u8]) -> Option<u64> {
    // Adding 0.0 turns -0.0 into 0.0.
    String::from_utf8_lossy(score).parse::<f64>().ok().map(|score| (score + 0.0).to_bits())
}

/// A field of a list of names and values.
fn field<'v>(content: &'v Value, name: &str) -> Option<&'v Value> {
    let (pairs, _) = content.as_array()?.as_chunks();
    let [_, value] = pairs.iter().find(|[key, _]| key.as_str() == Some(name))?;
    Some(value)
}

fn texts(content: &Value) -> Vec<&[u8]> {
    content.as_array().unwrap_or_default().iter().filter_map(Value::as_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(items: &[&str]) -> Value {
        Value::Array(items.iter().map(|item| Value::Bulk(item.as_bytes().to_vec())).collect())
    }

    fn check(kind: &str, one: &[&str], two: &[&str], is_equal: bool) {
        let of = |items| fingerprint(kind, false, &list(items));
        assert_eq!(of(one) == of(two), is_equal, "{kind} {one:?} {two:?}");
    }

    #[test]
    fn order_matters_only_for_ordered_types() {
        check("set", &["a", "b"], &["b", "a"], true);
        check("hash", &["a", "1", "b", "2"], &["b", "2", "a", "1"], true);
        check("hash", &["a", "1", "b", "2"], &["a", "2", "b", "1"], false);
        check("list", &["a", "b"], &["b", "a"], false);
        check("zset", &["a", "1", "b", "2"], &["b", "2", "a", "1"], false);
        check("zset", &["a", "0.1"], &["a", "0.10000000000000001"], true);
        check("zset", &["a", "0.1"], &["a", "0.10000000000000002"], false);
    }

    #[test]
    fn streams_differ_by_entries_and_groups() {
        let stream = |keys: i64, entry: &str, delivered: &str| {
            let text = |text: &str| Value::Bulk(text.as_bytes().to_vec());
            let group = ["name", "g", "last-delivered-id", delivered, "pel-count", "0", "lag", "7"];
            let groups = Value::Array(vec![list(&group)]);
            let fields = [text("radix-tree-keys"), Value::Integer(keys), text("groups"), groups];
            let entries = [text("entries"), list(&[entry])];
            fingerprint("stream", false, &Value::Array([&fields[..], &entries].concat()))
        };
        let one = stream(1, "1-1", "0-0");
        assert!(one.is_some());
        assert_eq!(one, stream(2, "1-1", "0-0"), "the server decides how it stores entries");
        assert_ne!(one, stream(1, "1-2", "0-0"));
        assert_ne!(one, stream(1, "1-1", "1-1"));
    }

    #[test]
    fn fingerprints_contain_type_and_expiry() {
        let value = Value::Bulk(b"a".to_vec());
        let mut seen: Vec<_> = [("string", false), ("string", true), ("vectorset", false)]
            .iter()
            .map(|(kind, expires)| fingerprint(kind, *expires, &value))
            .collect();
        seen.dedup();
        assert_eq!(seen.len(), 3);
        assert!(seen.iter().all(Option::is_some));
    }

    #[test]
    fn a_zero_is_a_value() {
        assert!(fingerprint("string", false, &Value::Bulk(b"0".to_vec())).is_some());
    }

    #[test]
    fn a_missing_key_has_no_fingerprint() {
        assert_eq!(fingerprint("none", false, &Value::NullBulk), None);
        assert_eq!(fingerprint("string", false, &Value::NullBulk), None);
        assert_eq!(fingerprint("set", false, &list(&[])), None);
        assert_eq!(fingerprint("vectorset", false, &Value::Integer(0)), None);
    }

    #[test]
    fn a_sample_has_about_one_of_64_keys() {
        let keys = (0..64_000).filter(|number| is_in_sample(format!("key:{number}").as_bytes()));
        let count = keys.count();
        assert!((800..1200).contains(&count), "{count}");
    }
}
