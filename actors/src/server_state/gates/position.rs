//! Reads and compares the replication positions in the INFO of servers. Pure.

use net::client::info_field;

/// A place in a replication stream.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    pub(crate) id: String,
    offset: u64,
}

impl Position {
    /// The position in the INFO of a primary. A server that was just made a replica keeps its
    /// position until it has reached its new primary, unless it accepts writes, which its offset
    /// would not count.
    pub(crate) fn of_primary(info: &str) -> Option<Self> {
        let has = |name, value| info_field(info, name) == Some(value);
        // -1 means that the link to the new primary has never been up.
        let is_unchanged =
            has("master_link_down_since_seconds", "-1") && has("slave_read_only", "1");
        if has("role", "master") || is_unchanged { Self::of(info) } else { None }
    }

    /// The current position in the INFO of a former primary that had this position. If the server
    /// still has this position, it has loaded no snapshot since, so its current position includes
    /// all writes that it has executed.
    pub(crate) fn continued(&self, info: &str) -> Option<Self> {
        let is_read_only = info_field(info, "slave_read_only") == Some("1");
        if is_read_only && self.is_in(info) { Self::of(info) } else { None }
    }

    fn of(info: &str) -> Option<Self> {
        let offset = info_field(info, "master_repl_offset")?.parse().ok()?;
        Some(Self { id: info_field(info, "master_replid")?.to_owned(), offset })
    }

    /// Whether the server with this INFO has reached this position. After a promotion, the id of
    /// the position is the server's second replication id.
    pub(crate) fn is_in(&self, info: &str) -> bool {
        let end = |id, offset| {
            info_field(info, id).filter(|id| *id == self.id)?;
            info_field(info, offset)?.parse::<u64>().ok()
        };
        // `None`, for another id, is less than any offset. `second_repl_offset` is one past the
        // last byte of the earlier history, hence `>`.
        end("master_replid", "master_repl_offset") >= Some(self.offset)
            || end("master_replid2", "second_repl_offset") > Some(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_only_count_within_one_history() {
        let info = "role:slave\r\nmaster_replid:b\r\nmaster_replid2:a\r\nmaster_repl_offset:90\r\nsecond_repl_offset:51\r\n";
        for (id, offset, is_in) in
            [("b", 90, true), ("b", 91, false), ("a", 50, true), ("a", 51, false), ("c", 0, false)]
        {
            assert_eq!(Position { id: id.into(), offset }.is_in(info), is_in, "{id} {offset}");
        }
        assert!(Position::of_primary(info).is_none());
    }

    #[test]
    fn a_former_primary_has_a_position_unless_it_has_loaded_a_snapshot() {
        let known = Position { id: "a".into(), offset: 40 };
        for (earlier, is_read_only, offset) in [("a", 1, Some(90)), ("0", 1, None), ("a", 0, None)]
        {
            let info = format!(
                "slave_read_only:{is_read_only}\r\nmaster_replid:b\r\nmaster_replid2:{earlier}\r\nmaster_repl_offset:90\r\nsecond_repl_offset:51\r\n"
            );
            assert_eq!(known.continued(&info).map(|position| position.offset), offset, "{info}");
        }
    }

    #[test]
    fn a_demoted_primary_has_its_position_until_it_follows_or_accepts_writes() {
        for (down_since, is_read_only, has_position) in
            [(-1, 1, true), (0, 1, false), (-1, 0, false)]
        {
            let info = format!(
                "role:slave\r\nmaster_link_down_since_seconds:{down_since}\r\nslave_read_only:{is_read_only}\r\nmaster_replid:a\r\nmaster_repl_offset:90\r\n"
            );
            assert_eq!(Position::of_primary(&info).is_some(), has_position, "{info}");
        }
    }
}
