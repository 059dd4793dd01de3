//! Compares a reply of the proxy with that of a single server.
//!
//! Most replies must be equal. The other relations are for replies that also differ between two
//! single servers, because they contain times, random values or an arbitrary order.

/// The required relation between two replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The same bytes.
    Equal,
    /// The same values in any order.
    Sorted,
    /// The same types and array lengths. Errors and simple strings must be equal.
    Shape,
    /// Two numbers that differ by up to 0.1 %, such as remaining times.
    About,
    /// The single server does not know the subcommand yet. The proxy accepts it, as newer servers do.
    Newer,
}

impl Relation {
    /// Returns the relation with this name in the script.
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "sorted" => Some(Self::Sorted),
            "shape" => Some(Self::Shape),
            "about" => Some(Self::About),
            "newer" => Some(Self::Newer),
            _ => None,
        }
    }

    /// Returns whether the replies have this relation.
    pub(crate) fn holds(self, expected: &[u8], seen: &[u8]) -> bool {
        match self {
            Self::Equal => expected == seen,
            Self::Sorted => sorted(expected) == sorted(seen),
            Self::Shape => shape(&without_modules(expected)) == shape(seen),
            Self::About => match (number(expected), number(seen)) {
                (Some(expected), Some(seen)) => {
                    expected.abs_diff(seen) <= seen.unsigned_abs() / 1000
                }
                _ => false,
            },
            Self::Newer => expected.starts_with(b"-ERR unknown subcommand ") && seen == b"+OK\r\n",
        }
    }
}

/// The reply to HELLO ends with the modules of a server. The proxy has none.
fn without_modules(reply: &[u8]) -> Vec<u8> {
    const FIELD: &[u8] = b"$6\r\nmaster\r\n$7\r\nmodules\r\n";
    match reply.windows(FIELD.len()).position(|bytes| bytes == FIELD) {
        Some(start) => [reply.split_at(start).0, FIELD, b"*0\r\n"].concat(),
        None => reply.to_vec(),
    }
}

fn sorted(reply: &[u8]) -> Vec<&[u8]> {
    let mut values = values(reply);
    values.sort_unstable();
    values
}

fn shape(reply: &[u8]) -> Vec<&[u8]> {
    values(reply).into_iter().map(shape_of).collect()
}

fn shape_of(value: &[u8]) -> &[u8] {
    match value {
        // Null has another type than strings.
        [b'$', digit, ..] if *digit != b'-' => b"$",
        [b'=', ..] => b"=",
        [b',', ..] => b",",
        [b':', ..] => b":",
        other => other,
    }
}

fn number(reply: &[u8]) -> Option<i64> {
    let digits = reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Splits a reply into its values. An array becomes its header followed by its elements.
pub(crate) fn values(reply: &[u8]) -> Vec<&[u8]> {
    let mut values = Vec::new();
    let mut rest = reply;
    while let Some(line_end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        let (line, _) = rest.split_at(line_end);
        let text_len = match line {
            [b'$' | b'=', digits @ ..] => {
                std::str::from_utf8(digits).ok().and_then(|len| len.parse().ok())
            }
            _ => None,
        };
        let len = line_end + 2 + text_len.map_or(0, |len: usize| len + 2);
        let (value, after) = rest.split_at(len);
        values.push(value);
        rest = after;
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(relation: Relation, expected: &str, seen: &str, holds: bool) {
        let judged = relation.holds(expected.as_bytes(), seen.as_bytes());
        assert_eq!(judged, holds, "{relation:?} of {expected:?} and {seen:?}");
    }

    #[test]
    fn relations_accept_only_matching_replies() {
        check(Relation::Equal, ":1\r\n", ":1\r\n", true);
        check(Relation::Equal, ":1\r\n", ":2\r\n", false);
        let (ab, ba) = ("*2\r\n$1\r\na\r\n$1\r\nb\r\n", "*2\r\n$1\r\nb\r\n$1\r\na\r\n");
        check(Relation::Sorted, ab, ba, true);
        check(Relation::Sorted, ab, "*2\r\n$1\r\nb\r\n$1\r\nb\r\n", false);
        check(Relation::Shape, ab, "*2\r\n$2\r\nxy\r\n$0\r\n\r\n", true);
        check(Relation::Shape, ab, "*2\r\n$1\r\na\r\n$-1\r\n", false);
        check(Relation::Shape, "=5\r\ntxt:a\r\n", "=4\r\ntxt:\r\n", true);
        check(Relation::Shape, "=5\r\ntxt:a\r\n", "$1\r\na\r\n", false);
        check(Relation::Shape, "-ERR a\r\n", "-ERR b\r\n", false);
        check(Relation::About, ":100000\r\n", ":99999\r\n", true);
        check(Relation::About, ":100000\r\n", ":-1\r\n", false);
        check(Relation::About, ":-2\r\n", ":-1\r\n", false);
        let unknown = "-ERR unknown subcommand 'SETINFO'. Try CLIENT HELP.\r\n";
        check(Relation::Newer, unknown, "+OK\r\n", true);
        check(Relation::Newer, "+OK\r\n", "+OK\r\n", false);
    }
}
