//! The key that a keyspace notification is about.
//!
//! | channel                                | message          |
//! |----------------------------------------|------------------|
//! | `__keyspace@DB__:KEY`                  |                  |
//! | `__keyevent@DB__:EVENT`                | `KEY`            |
//! | `__subkeyspace@DB__:KEY`               |                  |
//! | `__subkeyevent@DB__:EVENT`             | `LEN:KEY\|FIELDS` |
//! | `__subkeyspaceitem@DB__:KEY\nFIELD`    |                  |
//! | `__subkeyspaceevent@DB__:EVENT\|KEY`   |                  |
//!
//! The last four are about the fields of hashes, since Redis 8.8.

use memchr::memchr;

/// The database and the key that a keyspace notification is about. `None` for other messages.
#[inline]
pub(crate) fn notified_key<'m>(channel: &'m [u8], message: &'m [u8]) -> Option<(u32, &'m [u8])> {
    let (kind, rest) = split(channel.strip_prefix(b"__")?, b'@')?;
    let (digits, rest) =
        rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let add = |sum: u32, digit: &u8| sum.saturating_mul(10).saturating_add(u32::from(digit - b'0'));
    Some((digits.iter().fold(0, add), key_of(kind, rest.strip_prefix(b"__:")?, message)?))
}

fn key_of<'m>(kind: &[u8], rest: &'m [u8], message: &'m [u8]) -> Option<&'m [u8]> {
    match kind {
        b"keyspace" | b"subkeyspace" => Some(rest),
        b"keyevent" => Some(message),
        b"subkeyevent" => {
            let (len, key) = split(message, b':')?;
            key.get(..std::str::from_utf8(len).ok()?.parse().ok()?)
        }
        b"subkeyspaceitem" => Some(split(rest, b'\n')?.0),
        b"subkeyspaceevent" => Some(split(rest, b'|')?.1),
        _ => None,
    }
}

/// The bytes before and after the first separator.
fn split(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = memchr(separator, bytes)?;
    Some((bytes.get(..at)?, bytes.get(at + 1..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(channel: &str, message: &str, key: Option<&str>) {
        let found = notified_key(channel.as_bytes(), message.as_bytes());
        assert_eq!(found.map(|(_, key)| key), key.map(str::as_bytes), "{channel}");
    }

    #[test]
    fn the_key_is_found_in_each_kind_of_notification() {
        check("__keyspace@0__:a__:b", "set", Some("a__:b"));
        check("__keyevent@15__:set", "a", Some("a"));
        assert_eq!(notified_key(b"__keyevent@15__:set", b"a"), Some((15, &b"a"[..])));
        check("__subkeyspace@0__:a|b", "hset|2:f1", Some("a|b"));
        check("__subkeyevent@0__:hset", "4:a|:b|2:f1,2:f2", Some("a|:b"));
        check("__subkeyspaceitem@0__:a\nf\n1", "hset", Some("a"));
        check("__subkeyspaceevent@0__:hset|a|b", "2:f1", Some("a|b"));
    }

    #[test]
    fn other_messages_have_no_key() {
        for channel in ["", "news", "__keyspace@", "__keyspace@x__:a", "__other@0__:a"] {
            check(channel, "a", None);
        }
        check("__subkeyevent@0__:hset", "9:a", None);
    }
}
