//! Which commands write and read the values of strings and hashes, for the setting `compression`.
//!
//! The proxy stores these values compressed, and expands them in replies. Everything else is stored as it
//! is. Commands that change or read a part of a value, and scripts, would see compressed bytes. They are
//! refused, see [`is_incompatible`].

use crate::Args;
use crate::keys::strict_count;
use crate::sort::{self, SortOption};

/// Where the values are in a request and in its reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredValues {
    /// The values in the request.
    pub written: Option<WrittenValues>,
    /// The values in the reply.
    pub read: Option<ReadValues>,
    /// The command to send instead, because the server would return the length of the compressed value.
    pub replacement: Option<&'static str>,
}

/// The arguments that are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrittenValues {
    /// Only the argument with this index.
    At(usize),
    /// The argument with this index, and every second argument after it.
    EverySecondFrom(usize),
    /// The second argument of each pair. The argument before the pairs is their number, and options follow
    /// them.
    CountedPairs {
        /// The index of the number.
        index: usize,
        /// The number of pairs.
        count: usize,
    },
}

/// The values in a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadValues {
    /// The reply is a value.
    Whole,
    /// All elements.
    All,
    /// The second of each two elements, also if they are pairs.
    EverySecond,
    /// The values in the second element, after the cursor.
    Scanned,
    /// The reply is a value, but the client wants its length.
    Length,
    /// The values that the GET options of SORT have read from other keys.
    Sorted(SortPatterns),
}

/// The GET options of SORT. The reply has one element for each of them and each sorted element.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortPatterns {
    len: usize,
    /// A bit for each `#` among the first 64 patterns. It returns the sorted element, which is never compressed.
    elements: u64,
}

impl SortPatterns {
    fn of(args: &Args<'_>) -> Self {
        let mut patterns = Self::default();
        for option in sort::options(args) {
            if let SortOption::Get(pattern) = option {
                patterns.elements |= if pattern == b"#" { bit(patterns.len) } else { 0 };
                patterns.len += 1;
            }
        }
        patterns
    }

    /// Whether the element of the reply with this index is the value of a key.
    #[must_use]
    pub fn is_value(self, index: usize) -> bool {
        index.checked_rem(self.len).is_some_and(|pattern| self.elements & bit(pattern) == 0)
    }
}

/// The mask for the bit with this index; 0 beyond the last bit.
fn bit(index: usize) -> u64 {
    u32::try_from(index).ok().and_then(|index| 1_u64.checked_shl(index)).unwrap_or(0)
}

/// These commands do not work with compressed values.
const INCOMPATIBLE: &str = "\
    append bitcount bitfield bitfield_ro bitop bitpos digest eval eval_ro evalsha evalsha_ro fcall fcall_ro \
    getbit getrange lcs setbit setrange substr";

/// The options of SET and DELEX that compare the stored value. The last two compare its digest.
const CONDITIONS: [&str; 4] = ["ifeq", "ifne", "ifdeq", "ifdne"];

/// Whether a command in lower case does not work with compressed values.
pub(crate) fn is_incompatible(name: &str) -> bool {
    INCOMPATIBLE.split_whitespace().any(|known| known == name)
}

/// The indexes of the [`CONDITIONS`] of a SET.
fn conditions_of_set(args: &Args<'_>) -> impl Iterator<Item = usize> {
    (3..args.len()).filter(|index| CONDITIONS.iter().any(|word| args.is_word(*index, word)))
}

/// Whether the result of a request depends on a comparison with the stored value.
#[must_use]
pub fn compares_stored_value(args: &Args<'_>) -> bool {
    (args.is_word(0, "set") && conditions_of_set(args).next().is_some())
        || (args.len() > 2 && (args.is_word(0, "delex") || args.is_word(0, "delifeq")))
}

/// The value that the server compares with the stored one, if that is the only condition of a request.
#[must_use]
pub fn compared_value<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    let condition = if args.is_word(0, "set") {
        let mut conditions = conditions_of_set(args);
        let first = conditions.next()?;
        if conditions.next().is_some() {
            return None;
        }
        first
    } else if args.is_word(0, "delex") && args.len() == 4 {
        2
    } else if args.is_word(0, "delifeq") {
        return args.get(2);
    } else {
        return None;
    };
    let is_of_value = args.is_word(condition, "ifeq") || args.is_word(condition, "ifne");
    if is_of_value { args.get(condition + 1) } else { None }
}

/// The values in the replies to a command in lower case, unless they depend on its arguments.
#[must_use]
pub fn values_in_reply(name: &[u8]) -> Option<ReadValues> {
    Some(match name {
        b"get" | b"set" | b"getset" | b"getdel" | b"getex" | b"hget" => ReadValues::Whole,
        b"mget" | b"hmget" | b"hgetex" | b"hgetdel" | b"hvals" => ReadValues::All,
        b"hgetall" => ReadValues::EverySecond,
        b"hscan" => ReadValues::Scanned,
        _ => return None,
    })
}

/// Finds the values in a request and its reply.
#[must_use]
pub fn stored_values(args: &Args<'_>) -> StoredValues {
    use ReadValues::{EverySecond, Length, Sorted};
    use WrittenValues::{At, CountedPairs, EverySecondFrom};
    // A buffer on the stack for the name in lower case. All commands below fit into it.
    let mut name = [0; 12];
    let given = args.get(0).unwrap_or_default();
    let Some(name) = name.get_mut(..given.len()) else { return StoredValues::default() };
    name.copy_from_slice(given);
    name.make_ascii_lowercase();
    let writes = |written| StoredValues { written: Some(written), ..StoredValues::default() };
    let reads = |read| StoredValues { read: Some(read), ..StoredValues::default() };
    let pairs_after = |index: Option<usize>| {
        let count = index.and_then(|index| strict_count(args.get(index)?));
        let written = index.zip(count).map(|(index, count)| CountedPairs { index, count });
        StoredValues { written, ..StoredValues::default() }
    };
    let has_option = |option| (2..args.len()).any(|index| args.is_word(index, option));
    match &*name {
        b"set" | b"getset" => StoredValues { read: values_in_reply(name), ..writes(At(2)) },
        b"setnx" => writes(At(2)),
        b"setex" | b"psetex" | b"hsetnx" => writes(At(3)),
        b"mset" | b"msetnx" => writes(EverySecondFrom(2)),
        b"hset" | b"hmset" => writes(EverySecondFrom(3)),
        b"msetex" => pairs_after(Some(1)),
        b"hsetex" => pairs_after((3..args.len()).find(|index| args.is_word(index - 1, "FIELDS"))),
        b"hrandfield" if has_option("WITHVALUES") => reads(EverySecond),
        b"sort" | b"sort_ro" if has_option("GET") => reads(Sorted(SortPatterns::of(args))),
        b"strlen" => StoredValues { replacement: Some("GET"), ..reads(Length) },
        b"hstrlen" => StoredValues { replacement: Some("HGET"), ..reads(Length) },
        name => StoredValues { read: values_in_reply(name), ..StoredValues::default() },
    }
}

impl WrittenValues {
    /// Whether the argument with this index is stored.
    #[must_use]
    pub const fn contains(self, index: usize) -> bool {
        match self {
            Self::At(value) => index == value,
            Self::EverySecondFrom(first) => index >= first && (index - first).is_multiple_of(2),
            Self::CountedPairs { index: before, count } => {
                index > before
                    && (index - before).is_multiple_of(2)
                    && (index - before) / 2 <= count
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommandTable;
    use crate::testing::Request;

    #[test]
    fn names_are_commands() {
        let table = CommandTable::load().unwrap();
        for name in INCOMPATIBLE.split_whitespace() {
            assert!(table.lookup(name.as_bytes()).is_some(), "{name}");
        }
        assert!(is_incompatible("append") && !is_incompatible("get"));
    }

    /// A new command for strings or hashes needs a decision, or it would return compressed bytes.
    #[test]
    fn every_command_for_strings_and_hashes_is_decided() {
        const WITHOUT_VALUES: &str = "decr decrby hdel hexists hexpire hexpireat hexpiretime hincrby \
            hincrbyfloat hkeys hlen hpersist hpexpire hpexpireat hpexpiretime hpttl httl incr incrby \
            incrbyfloat increx";
        let table = CommandTable::load().unwrap();
        let undecided = table.commands().filter(|command| {
            let request = Request::words(&format!("{} 1 FIELDS 1 WITHVALUES", command.name()));
            ["string", "hash"].contains(&&*command.group())
                && !is_incompatible(command.name())
                && !compares_stored_value(&request.args())
                && stored_values(&request.args()) == StoredValues::default()
        });
        assert!(undecided.map(crate::Command::name).eq(WITHOUT_VALUES.split_whitespace()));
    }

    #[test]
    fn compared_values_are_found() {
        for (line, compares, value) in [
            ("SET ifeq ifeq EX 1", false, None),
            ("SET k v GET IFEQ old EX 1", true, Some("old")),
            ("SET k v IFEQ a IFEQ b", true, None),
            ("SET k v IFDNE 00", true, None),
            ("DELEX k", false, None),
            ("DELEX k IFNE old", true, Some("old")),
            ("DELEX k IFDEQ 00", true, None),
            ("DELIFEQ k old", true, Some("old")),
        ] {
            let request = Request::words(line);
            assert_eq!(compares_stored_value(&request.args()), compares, "{line}");
            assert_eq!(compared_value(&request.args()), value.map(str::as_bytes), "{line}");
        }
    }

    #[track_caller]
    fn check(request: &str, written: &[usize], read: Option<ReadValues>) {
        let words = Request::words(request);
        let args = words.args();
        let values = stored_values(&args);
        let is_written = |index: &usize| values.written.is_some_and(|all| all.contains(*index));
        let found: Vec<usize> = (0..args.len()).filter(is_written).collect();
        assert_eq!((&found[..], values.read), (written, read), "{request}");
    }

    #[test]
    fn values_are_found_by_command() {
        check("SET k v EX 10", &[2], Some(ReadValues::Whole));
        check("mset a 1 b 2", &[2, 4], None);
        check("HSET k f 1 g 2", &[3, 5], None);
        check("psetex k 10 v", &[3], None);
        check("hgetall k", &[], Some(ReadValues::EverySecond));
        check("HRANDFIELD k 2", &[], None);
        check("HRANDFIELD k 2 withvalues", &[], Some(ReadValues::EverySecond));
        let patterns = SortPatterns { len: 2, elements: 1 };
        check("sort k by w_* get # get v_*", &[], Some(ReadValues::Sorted(patterns)));
        assert_eq!([0, 1, 2, 3].map(|index| patterns.is_value(index)), [false, true, false, true]);
        check("MSETEX 2 a 1 b 2 EX 10", &[3, 5], None);
        check("MSETEX x a 1", &[], None);
        check("HSETEX fields EX 10 FIELDS 2 fields 1 b 2 PX 5", &[7, 9], None);
        check("HGETDEL k FIELDS 1 a", &[], Some(ReadValues::All));
        check("lpush k v", &[], None);
        check("a-very-long-name k", &[], None);
    }
}
