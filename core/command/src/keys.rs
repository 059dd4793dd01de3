//! Finds the keys of a request.
//!
//! Redis describes the positions of the keys of each command with key specs. They are part of the
//! data file and consist of two steps:
//!
//! ```text
//!   begin: at an index, or after a keyword      find: a range (last key, step, limit)
//!                                                     or a number of keys
//!   BITOP AND dest k1 k2     begin 2, range to 0      and  begin 3, range to the end
//!   EVAL script 2 k1 k2      begin 2, the number of keys is there
//! ```
//!
//! SORT, XREAD and MIGRATE need their own parsers, because a key can have the same name as one of
//! their options. COMMAND GETKEYS and routing use the same code.

#[cfg(test)]
mod tests;

use std::ops::Range;

use serde_json::Value;
use smallvec::SmallVec;

use crate::Args;
use crate::Command;
use crate::CommandTable;
use crate::KeyAccess;
use crate::data;
use crate::sort;
use crate::sort::SortOption;

/// Index of the key spec for the destination of [`SORT`](sort).
const SORT_STORE_SPEC: usize = 2;

/// A key of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyPosition {
    /// The index of the argument.
    pub(crate) index: usize,
    /// The index of its key spec, which has the flags of the key.
    pub(crate) spec: usize,
}

/// The keys could not be found, because the request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeysNotFound;

/// How to find the keys of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRule {
    /// There is only one key, at this index. This is the fast path.
    Single(usize),
    /// With key specs. If there are none, the command has no keys.
    Specs,
    /// By the options of SORT.
    Sort,
    /// By the options of XREAD and XREADGROUP.
    Streams,
    /// By the options of MIGRATE.
    Migrate,
}

/// A key spec: the positions of keys in a request.
#[derive(Clone, Debug)]
pub(crate) struct KeySpec {
    begin: Begin,
    find: Find,
    /// How the command accesses these keys: `RO`, `access`...
    flags: Vec<Box<str>>,
    /// The access to these keys that ACL rules must allow.
    access: KeyAccess,
}

#[derive(Clone, Debug)]
enum Begin {
    Index(usize),
    /// After a keyword. The search starts at `start_from`.
    Keyword {
        word: Box<str>,
        start_from: usize,
    },
    /// Requires a specific parser.
    Unknown,
}

#[derive(Clone, Debug)]
enum Find {
    /// Keys up to `last_key`, relative to the first one. Negative numbers are relative to the end
    /// of the request, or to the end of its first part if `limit` divides it into several.
    Range {
        last_key: i64,
        step: usize,
        limit: i64,
    },
    /// The argument `number` contains the number of keys. All indexes are relative to the start of
    /// the search.
    KeyNum {
        number: usize,
        first_key: usize,
        step: usize,
    },
    Unknown,
}

impl KeyRule {
    /// Chooses the rule for a command with these specs.
    pub(crate) fn of(name: &str, specs: &[KeySpec]) -> Self {
        match (name, specs) {
            ("sort" | "sort_ro", _) => Self::Sort,
            ("xread" | "xreadgroup", _) => Self::Streams,
            ("migrate", _) => Self::Migrate,
            (_, [spec]) if !spec.is_not_key() => match (&spec.begin, &spec.find) {
                (Begin::Index(index), Find::Range { last_key: 0, .. }) => Self::Single(*index),
                _ => Self::Specs,
            },
            _ => Self::Specs,
        }
    }

    /// Returns the index of the only key.
    pub(crate) const fn single(self) -> Option<usize> {
        match self {
            Self::Single(index) => Some(index),
            Self::Specs | Self::Sort | Self::Streams | Self::Migrate => None,
        }
    }
}

impl Command {
    /// Whether the argument with this index is a key in some of its requests. `None`: other arguments decide where its keys are.
    pub(crate) fn may_have_key_at(&self, index: usize) -> Option<bool> {
        // COPY and MOVE can write to another database, so their positions do not tell all keys.
        let has_fixed_keys = matches!(self.key_rule, KeyRule::Single(_) | KeyRule::Specs)
            && !self.key_specs.is_empty()
            && !matches!(self.name(), "copy" | "move");
        if !has_fixed_keys {
            return None;
        }
        self.key_specs.iter().try_fold(false, |is_key, spec| {
            let (Begin::Index(first), Find::Range { last_key, step, .. }) =
                (&spec.begin, &spec.find)
            else {
                return None;
            };
            let is_in_range = |offset: usize| {
                offset.is_multiple_of(*step)
                    && usize::try_from(*last_key).ok().is_none_or(|last| offset <= last)
            };
            Some(is_key || index.checked_sub(*first).is_some_and(is_in_range))
        })
    }
}

impl KeySpec {
    /// Parses a key spec from an entry of `COMMAND`. `None` if its format is unknown.
    pub(crate) fn read(spec: &Value) -> Option<Self> {
        let flags: Vec<Box<str>> =
            data::texts(data::map_value(spec, "flags")?).map(Box::from).collect();
        let begin = part(spec, "begin_search")?;
        let find = part(spec, "find_keys")?;
        let begin = match begin {
            ("index", spec) => Begin::Index(number(spec, "index")?),
            ("keyword", spec) => Begin::Keyword {
                word: data::map_text(spec, "keyword")?.into(),
                // Only MIGRATE has a negative number here, and it has its own rule.
                start_from: number(spec, "startfrom").unwrap_or(1),
            },
            ("unknown", _) => Begin::Unknown,
            _ => return None,
        };
        let find = match find {
            ("range", spec) => Find::Range {
                last_key: data::map_value(spec, "lastkey")?.as_i64()?,
                step: number(spec, "keystep").filter(|step| *step > 0)?,
                limit: data::map_value(spec, "limit")?.as_i64()?,
            },
            ("keynum", spec) => Find::KeyNum {
                number: number(spec, "keynumidx")?,
                first_key: number(spec, "firstkey")?,
                step: number(spec, "keystep").filter(|step| *step > 0)?,
            },
            ("unknown", _) => Find::Unknown,
            _ => return None,
        };
        let access = KeyAccess::of_flags(flags.iter().map(|flag| &**flag));
        Some(Self { begin, find, flags, access })
    }

    /// What a user needs for these keys.
    #[inline]
    pub(crate) fn access(&self) -> KeyAccess {
        self.access
    }

    /// How the command accesses these keys.
    pub(crate) fn flags(&self) -> impl ExactSizeIterator<Item = &str> {
        self.flags.iter().map(|flag| &**flag)
    }

    /// The keys from `first` to `last`, as servers before 7.0 describe them. `None` if there are none.
    pub(crate) fn range(first: i64, last: i64, step: i64) -> Option<Self> {
        let index = usize::try_from(first).ok().filter(|first| *first > 0)?;
        let step = usize::try_from(step).ok().filter(|step| *step > 0)?;
        // A key spec counts the last key from the first one. A negative number counts from the end
        // of the request in both forms, so it stays.
        let last_key = if last >= first { last - first } else { last };
        let find = Find::Range { last_key, step, limit: 0 };
        Some(Self { begin: Begin::Index(index), find, flags: Vec::new(), access: KeyAccess::ALL })
    }

    /// The keys after the argument with this index, which is their number.
    pub(crate) fn counted(index: usize) -> Self {
        let find = Find::KeyNum { number: 0, first_key: 1, step: 1 };
        Self { begin: Begin::Index(index), find, flags: Vec::new(), access: KeyAccess::ALL }
    }

    /// Whether this spec describes the positions of all its keys.
    pub(crate) fn is_complete(&self) -> bool {
        !matches!(self.begin, Begin::Unknown)
            && !matches!(self.find, Find::Unknown)
            && !self.flags().any(|flag| flag == "incomplete")
    }

    /// Whether these arguments are not keys although Redis Cluster hashes them: the channels of
    /// sharded pub/sub.
    pub(crate) fn is_not_key(&self) -> bool {
        self.flags().any(|flag| flag == "not_key")
    }
}

/// Returns the type and the parameters of one step of a key spec.
fn part<'v>(spec: &'v Value, name: &str) -> Option<(&'v str, &'v Value)> {
    let half = data::map_value(spec, name)?;
    Some((data::map_text(half, "type")?, data::map_value(half, "spec")?))
}

fn number(spec: &Value, name: &str) -> Option<usize> {
    usize::try_from(data::map_value(spec, name)?.as_u64()?).ok()
}

/// Appends the positions of all keys to `keys`.
///
/// On error, `keys` contains the keys found so far.
pub(crate) fn find(
    command: &Command,
    args: &Args<'_>,
    keys: &mut SmallVec<KeyPosition, 16>,
) -> Result<(), KeysNotFound> {
    match command.key_rule {
        KeyRule::Single(index) if index < args.len() => keys.push(KeyPosition { index, spec: 0 }),
        KeyRule::Single(_) => return Err(KeysNotFound),
        KeyRule::Specs => find_by_specs(&command.key_specs, args, keys)?,
        KeyRule::Sort if args.len() < 2 => return Err(KeysNotFound),
        KeyRule::Sort => {
            keys.push(KeyPosition { index: 1, spec: 0 });
            // If there are several destinations, Redis uses the last one. SORT_RO does not support
            // the option.
            let stores = sort::options(args).filter_map(|option| match option {
                SortOption::Store(index) => Some(index),
                SortOption::By(_) | SortOption::Get(_) => None,
            });
            if command.key_specs.len() > SORT_STORE_SPEC {
                let store = stores.last();
                keys.extend(store.map(|index| KeyPosition { index, spec: SORT_STORE_SPEC }));
            }
        }
        KeyRule::Streams => {
            let options = stream_options(args);
            let first = options.first_stream.ok_or(KeysNotFound)?;
            // The streams are followed by the same number of ids.
            let count = args.len().saturating_sub(first) / 2;
            if count == 0 {
                return Err(KeysNotFound);
            }
            keys.extend((first..first + count).map(|index| KeyPosition { index, spec: 0 }));
            if options.has_unknown {
                return Err(KeysNotFound);
            }
        }
        KeyRule::Migrate => {
            let migrated = migrated_keys(args).ok_or(KeysNotFound)?;
            keys.extend(migrated.map(|index| KeyPosition { index, spec: 0 }));
        }
    }
    Ok(())
}

/// Like [`find`], but for a command with these specs.
pub(crate) fn find_by_specs(
    specs: &[KeySpec],
    args: &Args<'_>,
    keys: &mut SmallVec<KeyPosition, 16>,
) -> Result<(), KeysNotFound> {
    for (number, spec) in specs.iter().enumerate().filter(|(_, spec)| !spec.is_not_key()) {
        find_by_spec(spec, number, args, keys)?;
    }
    Ok(())
}

fn find_by_spec(
    spec: &KeySpec,
    number: usize,
    args: &Args<'_>,
    keys: &mut SmallVec<KeyPosition, 16>,
) -> Result<(), KeysNotFound> {
    match &spec.begin {
        Begin::Index(index) => find_from(spec, number, *index, args, keys),
        Begin::Keyword { word, start_from } => {
            // COMMAND GETKEYS uses the first occurrence and GEORADIUS itself the last one. All of
            // them are checked here, so that no destination is in another slot. A keyword at the
            // end is a syntax error, which Redis reports.
            for index in *start_from..args.len().saturating_sub(1) {
                if args.is_word(index, word) {
                    find_from(spec, number, index + 1, args, keys)?;
                }
            }
            Ok(())
        }
        Begin::Unknown => Err(KeysNotFound),
    }
}

/// Executes the second step of a key spec, starting at the argument `begin`.
fn find_from(
    spec: &KeySpec,
    number: usize,
    begin: usize,
    args: &Args<'_>,
    keys: &mut SmallVec<KeyPosition, 16>,
) -> Result<(), KeysNotFound> {
    let (first, last, step) = match spec.find {
        Find::Range { last_key, step, limit } => {
            let last = last_of_range(begin, args.len(), last_key, limit).ok_or(KeysNotFound)?;
            (begin, last, step)
        }
        Find::KeyNum { number, first_key, step } => {
            let count = args.get(begin + number).and_then(strict_count).ok_or(KeysNotFound)?;
            let first = begin + first_key;
            // The keys are `step` arguments apart: MSETEX has a value after each key.
            let others = count.checked_sub(1).and_then(|others| others.checked_mul(step));
            let last = others.and_then(|others| first.checked_add(others));
            (first, last.ok_or(KeysNotFound)?, step)
        }
        Find::Unknown => return Err(KeysNotFound),
    };
    if last < first || last >= args.len() {
        return Err(KeysNotFound);
    }
    keys.extend((first..=last).step_by(step).map(|index| KeyPosition { index, spec: number }));
    Ok(())
}

/// Returns the index of the last key of a range.
fn last_of_range(first: usize, args: usize, last_key: i64, limit: i64) -> Option<usize> {
    let first = i64::try_from(first).ok()?;
    let args = i64::try_from(args).ok()?;
    let last = match (last_key, limit) {
        (0.., _) => first.checked_add(last_key)?,
        (_, ..=1) => args.checked_add(last_key)?,
        _ => first.checked_add((args - first) / limit)?.checked_add(last_key)?,
    };
    usize::try_from(last).ok()
}

/// Parses a number of keys like Redis: only digits, without leading zeros.
pub(crate) fn strict_count(text: &[u8]) -> Option<usize> {
    let is_number = match text {
        [b'0'] => true,
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if !is_number {
        return None;
    }
    let text = std::str::from_utf8(text).ok()?;
    text.parse().ok()
}

/// The positions of the keys of `MIGRATE host port key|"" db timeout [options] [KEYS key ...]`.
fn migrated_keys(args: &Args<'_>) -> Option<Range<usize>> {
    const KEY: usize = 3;
    const FIRST_OPTION: usize = 6;
    let mut index = FIRST_OPTION;
    // As in Redis, KEYS at the end is ignored.
    while index + 1 < args.len() {
        if args.is_word(index, "keys") {
            let has_one_key = args.get(KEY).is_some_and(|key| !key.is_empty());
            return (!has_one_key).then_some(index + 1..args.len());
        }
        // The arguments of AUTH and AUTH2 can be any words.
        index += if args.is_word(index, "auth") {
            2
        } else if args.is_word(index, "auth2") {
            3
        } else {
            1
        };
    }
    (KEY < args.len()).then_some(KEY..KEY + 1)
}

/// The options of XREAD and XREADGROUP.
#[derive(Clone, Copy, Debug, Default)]
struct StreamOptions {
    first_stream: Option<usize>,
    blocks: bool,
    has_unknown: bool,
}

/// Parses the options like Redis, up to STREAMS. Unknown words are skipped: they can be options of a newer server,
/// so the request has to go to the server of its keys, and may block.
fn stream_options(args: &Args<'_>) -> StreamOptions {
    let mut found = StreamOptions::default();
    let mut index = 1;
    while index + 1 < args.len() {
        if args.is_word(index, "streams") {
            found.first_stream = Some(index + 1);
            break;
        } else if args.is_word(index, "block") {
            found.blocks = true;
            index += 2;
        } else if args.is_word(index, "count") || args.is_word(index, "claim") {
            index += 2;
        } else if args.is_word(index, "group") {
            index += 3;
        } else {
            found.has_unknown |= !args.is_word(index, "noack");
            index += 1;
        }
    }
    found
}

/// Whether an XREAD or XREADGROUP blocks.
pub(crate) fn has_block_option(args: &Args<'_>) -> bool {
    stream_options(args).blocks
}

/// Whether a BITFIELD only contains GET operations.
pub(crate) fn bitfield_only_reads(args: &Args<'_>) -> bool {
    let mut index = 2;
    while index < args.len() {
        let remaining = args.len() - index - 1;
        if args.is_word(index, "get") && remaining >= 2 {
            index += 3;
        } else if args.is_word(index, "overflow") && remaining >= 1 {
            index += 2;
        } else {
            return false;
        }
    }
    true
}

/// A key of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsedKey {
    /// The index of its argument.
    pub index: usize,
    /// False if the request only reads the key.
    pub is_written: bool,
}

impl CommandTable {
    /// The command of a request that a server has executed, and its keys. `None` if the table does not describe them.
    #[must_use]
    pub fn replicated(&self, args: &Args<'_>) -> Option<(&Command, SmallVec<UsedKey, 4>)> {
        let mut command = self.lookup(args.get(0)?)?;
        if !command.sub_commands.is_empty() {
            command = self.sub_command(command, args.get(1)?)?;
        }
        let mut positions: SmallVec<KeyPosition, 16> = SmallVec::new();
        find(command, args, &mut positions).ok()?;
        let used = positions.iter().map(|position| {
            let spec = command.key_specs.get(position.spec);
            let is_read = spec.is_some_and(|spec| spec.flags().any(|flag| flag == "RO"));
            UsedKey { index: position.index, is_written: !is_read }
        });
        Some((command, used.collect()))
    }
}
