//! The elements of encoded arrays, without their headers.

use std::collections::HashSet;

use routing::BackendAddr;

use super::Failure;
use crate::message::client_error::RequestFailure;
use crate::servers::{ServerList, Servers};

/// The encoded elements of arrays, such as the keys that several servers have returned.
#[derive(Debug, Default)]
pub(super) struct Elements {
    len: usize,
    bytes: Vec<u8>,
}

impl Elements {
    /// The elements of an encoded array.
    pub(super) fn of(array: &[u8]) -> Result<Self, Failure> {
        let (len, bytes) = array_parts(array)?;
        Ok(Self { len, bytes: bytes.to_vec() })
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The size of the encoded elements in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn append(&mut self, other: &Self) {
        self.len += other.len;
        self.bytes.extend_from_slice(&other.bytes);
    }

    /// The encoded strings.
    pub(super) fn strings(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let (string, after) = split_string(rest)?;
            rest = after;
            Some(string)
        })
    }

    fn of_strings(strings: &[&[u8]]) -> Self {
        Self { len: strings.len(), bytes: strings.concat() }
    }

    /// Removes duplicate strings, and sorts the others.
    pub(super) fn remove_duplicates(&mut self) {
        let mut strings: Vec<&[u8]> = self.strings().collect();
        strings.sort_unstable();
        strings.dedup();
        *self = Self::of_strings(&strings);
    }

    /// Removes the strings that `other` has.
    pub(super) fn remove_all(&mut self, other: &Self) {
        let other: HashSet<&[u8]> = other.strings().collect();
        let remaining: Vec<_> = self.strings().filter(|string| !other.contains(string)).collect();
        *self = Self::of_strings(&remaining);
    }

    /// Removes the keys of slots that their server does not serve.
    pub(super) fn served_by(
        self,
        servers: &Servers,
        list: &ServerList,
        server: &BackendAddr,
    ) -> Self {
        if list.layout.has_all_slots(server) {
            return self;
        }
        let is_served =
            |key: &&[u8]| text_of(key).is_some_and(|key| servers.is_served(list, server, key));
        Self::of_strings(&self.strings().filter(is_served).collect::<Vec<_>>())
    }

    /// Appends the elements as one array.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        resp::encode::array_header(out, self.len);
        out.extend_from_slice(&self.bytes);
    }
}

/// The number of elements of an encoded array, and the bytes after its header.
pub(super) fn array_parts(array: &[u8]) -> Result<(usize, &[u8]), Failure> {
    header(array, b'*').ok_or(Failure::Proxy(RequestFailure::BackendGarbled))
}

/// The text of an encoded bulk string.
pub(super) fn text_of(string: &[u8]) -> Option<&[u8]> {
    let (len, rest) = header(string, b'$')?;
    rest.get(..len)
}

/// Splits an encoded bulk string from the bytes after it.
fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = header(bytes, b'$')?;
    bytes.split_at_checked(bytes.len() - rest.len() + len + 2)
}

fn header(bytes: &[u8], kind: u8) -> Option<(usize, &[u8])> {
    let line = bytes.strip_prefix(&[kind])?;
    let end = line.iter().position(|byte| *byte == b'\r')?;
    let len = std::str::from_utf8(line.get(..end)?).ok()?.parse().ok()?;
    Some((len, line.get(end + 2..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_are_joined_without_duplicates() {
        let mut joined = Elements::default();
        for array in ["*2\r\n$1\r\nb\r\n$3\r\n\r\na\r\n", "*0\r\n", "*2\r\n$1\r\nb\r\n$0\r\n\r\n"] {
            joined.append(&Elements::of(array.as_bytes()).unwrap());
        }
        assert_eq!((joined.len(), joined.size()), (4, 7 + 9 + 7 + 6));
        joined.remove_duplicates();
        let mut out = Vec::new();
        joined.encode(&mut out);
        assert_eq!(out, b"*3\r\n$0\r\n\r\n$1\r\nb\r\n$3\r\n\r\na\r\n");
    }

    #[test]
    fn other_replies_are_malformed() {
        for reply in ["", "*", "*-1\r\n", "*x\r\n", "+OK\r\n", "*1"] {
            assert!(Elements::of(reply.as_bytes()).is_err(), "{reply}");
        }
    }
}
