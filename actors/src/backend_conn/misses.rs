//! Recognizes replies that a server sends for a key that it does not have.
//!
//! A replica in a Redis Cluster does not know that a slot migrates, and answers for a key that has moved as if it did not exist. So
//! with `cluster_check_misses`, such a read is repeated on the primary, which redirects it if necessary. Any other reply proves that
//! the replica has the key. The session only lets reads with one key use replicas (`session/replica_reads.rs`).
//!
//! Pure.

/// Whether a reply to a read with one key is possible if the key does not exist: it has only errors and empty values.
pub(super) fn may_be_miss(reply: &[u8]) -> bool {
    reply.split(|byte| *byte == b'\n').all(|line| match line.trim_ascii_end() {
        // Aggregates, and errors such as "no such key".
        [b'*' | b'%' | b'~' | b'-', ..] => true,
        b"$-1" | b"_" | b"$0" | b"" | b":0" | b"#f" => true,
        // BITPOS, TTL and TYPE.
        b":-1" | b":-2" | b"+none" => true,
        // The cursor of HSCAN.
        b"$1" | b"0" => true,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_with_any_value_is_no_miss() {
        for miss in [
            "$-1\r\n",
            "_\r\n",
            "$0\r\n\r\n",
            "%0\r\n",
            "*2\r\n$-1\r\n$-1\r\n",
            "*2\r\n$1\r\n0\r\n*0\r\n",
            "-ERR no such key\r\n",
        ] {
            assert!(may_be_miss(miss.as_bytes()), "{miss:?}");
        }
        for hit in [
            "$1\r\nv\r\n",
            "$3\r\n$-1\r\n",
            ":1\r\n",
            "+string\r\n",
            ",0\r\n",
            "*2\r\n$-1\r\n$2\r\nab\r\n",
        ] {
            assert!(!may_be_miss(hit.as_bytes()), "{hit:?}");
        }
    }
}
