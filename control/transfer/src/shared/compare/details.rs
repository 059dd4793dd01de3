//! Fingerprints that also contain the deadlines of fields and the pending entries of consumer groups.
//!
//! A value is read in pages, so its size does not matter. A value that changes meanwhile gets an arbitrary
//! fingerprint.
//!
//! Bounds: about [`PAGE_ELEMENTS`] elements or [`PAGE_BYTES`] bytes at once.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use resp::value::Value;

use super::{field, score_bits, texts};
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};

const PAGE_ELEMENTS: usize = 500;
const PAGE_BYTES: usize = 1 << 20;

/// The header and the registers of a HyperLogLog.
const HEADER_BYTES: usize = 16;
const REGISTERS: usize = 1 << 14;

/// A sum of hashes, which does not depend on their order.
#[derive(Default)]
struct Sum(u64);

impl Sum {
    fn add(&mut self, part: impl Hash) {
        let mut hasher = DefaultHasher::new();
        part.hash(&mut hasher);
        self.0 = self.0.wrapping_add(hasher.finish());
    }
}

/// The fingerprint of a key in the selected database. `None`: it does not exist, or has just got another type.
pub(crate) async fn fingerprint(
    conn: &mut ServerConn,
    key: &[u8],
) -> Result<Option<u64>, ServerError> {
    let kind = conn.expect(&[b"TYPE", key]).await?;
    let kind = kind.as_str().ok_or_else(|| conn.odd("TYPE"))?;
    let mut sum = Sum::default();
    sum.add(kind);
    let read = match kind {
        "none" => return Ok(None),
        "string" => add_ranges(conn, b"GETRANGE", key, PAGE_BYTES, &mut sum).await,
        "list" => add_ranges(conn, b"LRANGE", key, PAGE_ELEMENTS, &mut sum).await,
        "hash" => add_scan(conn, b"HSCAN", key, &mut sum).await,
        "set" => add_scan(conn, b"SSCAN", key, &mut sum).await,
        "zset" => add_scan(conn, b"ZSCAN", key, &mut sum).await,
        "stream" => add_stream(conn, key, &mut sum).await,
        _ => Ok(()),
    };
    let is_replaced = |reply: &str| {
        ["WRONGTYPE", "NOGROUP", "ERR no such key"].iter().any(|start| reply.starts_with(start))
    };
    match read {
        Err(ServerError::Refused { reply, .. }) if is_replaced(&reply) => Ok(None),
        read => read.map(|()| Some(sum.0)),
    }
}

async fn add_ranges(
    conn: &mut ServerConn,
    command: &[u8],
    key: &[u8],
    page: usize,
    sum: &mut Sum,
) -> Result<(), ServerError> {
    for start in (0..).step_by(page) {
        let [first, last] = [start, start + page - 1].map(|index: usize| index.to_string());
        let reply = conn.expect(&[command, key, first.as_bytes(), last.as_bytes()]).await?;
        let bytes = reply.as_bytes().unwrap_or_default();
        let items = texts(&reply);
        sum.add((start, bytes, &items));
        if bytes.len().max(items.len()) < page {
            break;
        }
    }
    Ok(())
}

async fn add_scan(
    conn: &mut ServerConn,
    command: &[u8],
    key: &[u8],
    sum: &mut Sum,
) -> Result<(), ServerError> {
    let mut cursor = b"0".to_vec();
    let count = PAGE_ELEMENTS.to_string();
    loop {
        let reply = conn.expect(&[command, key, &cursor, b"COUNT", count.as_bytes()]).await?;
        let Some([next, items]) = reply.as_array() else { return Err(conn.odd("SCAN")) };
        let items = texts(items);
        let (pairs, _) = items.as_chunks();
        match command {
            b"SSCAN" => items.iter().for_each(|member| sum.add(member)),
            b"ZSCAN" => {
                pairs.iter().for_each(|[member, score]| sum.add((member, score_bits(score))));
            }
            _ if pairs.is_empty() => {}
            _ => {
                let count = pairs.len().to_string();
                let head = [b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()].into_iter();
                let request = Vec::from_iter(head.chain(pairs.iter().map(|[name, _]| *name)));
                // A server without deadlines of fields refuses this request.
                let deadlines = conn.ask(&request, ANSWER_TIMEOUT).await?;
                let mut deadlines = deadlines.as_array().unwrap_or_default().iter();
                for pair in pairs {
                    sum.add((pair, deadlines.next().and_then(Value::as_integer).unwrap_or(-1)));
                }
            }
        }
        cursor = next.as_bytes().ok_or_else(|| conn.odd("SCAN"))?.to_vec();
        if cursor == b"0" {
            return Ok(());
        }
    }
}

async fn add_stream(conn: &mut ServerConn, key: &[u8], sum: &mut Sum) -> Result<(), ServerError> {
    let text = |value: Option<&Value>| format!("{value:?}");
    let info = conn.expect(&[b"XINFO", b"STREAM", key]).await?;
    sum.add(text(field(&info, "last-generated-id")));
    add_ids(conn, &[b"XRANGE", key], &[b"COUNT"], sum).await?;
    let groups = conn.expect(&[b"XINFO", b"GROUPS", key]).await?;
    for group in groups.as_array().ok_or_else(|| conn.odd("XINFO"))? {
        let name = field(group, "name").and_then(Value::as_bytes).unwrap_or_default();
        sum.add((name, text(field(group, "last-delivered-id"))));
        add_ids(conn, &[b"XPENDING", key, name], &[], sum).await?;
    }
    Ok(())
}

/// Adds entries, or pending entries, with their ids and their fields or consumers. Servers do not replicate each delivery.
async fn add_ids(
    conn: &mut ServerConn,
    head: &[&[u8]],
    option: &[&[u8]],
    sum: &mut Sum,
) -> Result<(), ServerError> {
    let mut first = b"-".to_vec();
    let count = PAGE_ELEMENTS.to_string();
    loop {
        let reply =
            conn.expect(&[head, &[&first, b"+"], option, &[count.as_bytes()]].concat()).await?;
        let entries = reply.as_array().ok_or_else(|| conn.odd("XRANGE"))?;
        let mut last = None;
        for entry in entries {
            let Some([Value::Bulk(id), content, ..]) = entry.as_array() else { continue };
            // Exclusive ranges need Redis 6.2. So a page begins with the last id of the previous
            // one, which is skipped here.
            if *id != first {
                sum.add((head, id, content.as_bytes(), texts(content)));
                last = Some(id);
            }
        }
        let is_full_page = entries.len() == PAGE_ELEMENTS;
        match last {
            Some(id) if is_full_page => first.clone_from(id),
            _ => return Ok(()),
        }
    }
}

/// The registers of a string that is a HyperLogLog. Its bytes depend on the settings of its server, and on its readers.
#[must_use]
pub fn registers(text: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = text.split_at_checked(HEADER_BYTES)?;
    let mut registers = Vec::new();
    match header.strip_prefix(b"HYLL")?.first()? {
        // The dense form: four registers of 6 bits in three bytes, from the lowest bit on.
        0 => {
            for &[low, middle, high] in rest.get(..REGISTERS * 6 / 8)?.as_chunks().0 {
                let four =
                    [low, (low >> 6) | (middle << 2), (middle >> 4) | (high << 4), high >> 2];
                registers.extend(four.map(|bits| bits & 0x3f));
            }
        }
        // The sparse form has runs of equal registers. `00xxxxxx` and `01xxxxxx yyyyyyyy` are runs
        // of zeros; `1vvvvvxx` is a run of the value v + 1. Each length is stored minus 1.
        _ => {
            while let Some(&code) = rest.split_off_first()
                && registers.len() <= REGISTERS
            {
                let (value, further) = match code >> 6 {
                    0 => (0, usize::from(code)),
                    1 => {
                        (0, (usize::from(code & 0x3f) << 8) | usize::from(*rest.split_off_first()?))
                    }
                    _ => (((code >> 2) & 0x1f) + 1, usize::from(code & 3)),
                };
                registers.extend(std::iter::repeat_n(value, further + 1));
            }
        }
    }
    (registers.len() == REGISTERS).then_some(registers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_hyperloglog_have_the_same_registers() {
        let header = |form| [b"HYLL".as_slice(), &[form], &[0; 11]].concat();
        // One empty register, two with the value 5, and 16381 empty ones.
        let sparse = [header(1), vec![0x00, 0x80 | (4 << 2) | 1, 0x7f, 0xfc]].concat();
        let mut dense = [header(0), vec![0x40, 0x51]].concat();
        dense.resize(HEADER_BYTES + REGISTERS * 6 / 8, 0);
        assert_eq!(registers(&sparse).unwrap()[..4], [0, 5, 5, 0]);
        assert_eq!(registers(&sparse), registers(&dense));
        assert_eq!(registers(&sparse[..sparse.len() - 1]), None);
        assert_eq!(registers(b"HYLL is only the beginning of this text"), None);
    }
}
