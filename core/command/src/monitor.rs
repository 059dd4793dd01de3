//! Reads the lines of MONITOR. Only they show the keys that a script really uses.

use resp::request::{Framed, RequestFramer, RequestLimits};
use routing::placement::{KeyPair, UseKind};
use sha1::{Digest as _, Sha1};
use smallvec::SmallVec;

use crate::joined_keys::{key_in_other_database, key_patterns};
use crate::{Args, Command, CommandTable};

/// The digest of a script in small letters, or the name of a function. Longer names are shortened.
pub type ScriptName = SmallVec<u8, NAME_BYTES_MAX>;

const NAME_BYTES_MAX: usize = 64;

/// A request that a server has executed.
pub struct MonitorLine<'a> {
    /// The database of the request.
    pub database: u32,
    /// The address of the client, or `lua`.
    pub client: &'a str,
    /// The arguments of the request.
    pub args: Args<'a>,
}

/// Reads a line such as `+1339518083.107412 [0 lua] "get" "k"`. The quotes are those of inline requests.
pub fn parse<T>(line: &[u8], visit: impl FnOnce(&MonitorLine<'_>) -> T) -> Option<T> {
    let mut words = line.splitn(4, |byte| *byte == b' ').skip(1);
    let database = std::str::from_utf8(words.next()?.get(1..)?).ok()?.parse().ok()?;
    let client = std::str::from_utf8(words.next()?).ok()?.strip_suffix(']')?;
    let limits = RequestLimits { inline_bytes_max: line.len(), ..RequestLimits::default() };
    let mut spans = Vec::new();
    let Ok(Framed::Inline { encoded, .. }) =
        RequestFramer::new(limits).next(words.next()?, &mut spans)
    else {
        return None;
    };
    Some(visit(&MonitorLine { database, client, args: Args::new(&encoded, &spans) }))
}

/// Whether a line may be a script or one of its commands. This is much cheaper than [`parse`].
#[must_use]
pub fn may_concern_script(line: &[u8]) -> bool {
    let mut words = line.splitn(4, |byte| *byte == b' ').skip(2);
    // The four letters after the opening quote cover all forms of EVAL and FCALL.
    words.next() == Some(b"lua]")
        || words.next().and_then(|request| request.get(1..5)).is_some_and(|name| {
            name.eq_ignore_ascii_case(b"eval") || name.eq_ignore_ascii_case(b"fcal")
        })
}

/// The name of the script that a request runs. `digest_of` computes the digest of a text.
pub fn script_name(
    command: &Command,
    args: &Args<'_>,
    digest_of: impl FnOnce(&[u8]) -> [u8; 20],
) -> ScriptName {
    let given = args.get(1).unwrap_or_default();
    if matches!(command.name(), "eval" | "eval_ro") {
        // Two hex digits in lower case for each byte.
        let digits = digest_of(given).map(|byte| {
            [byte >> 4, byte & 15].map(|nibble| nibble + if nibble < 10 { b'0' } else { b'a' - 10 })
        });
        return ScriptName::from(digits.as_flattened());
    }
    let mut name = ScriptName::from(given.get(..NAME_BYTES_MAX).unwrap_or(given));
    name.make_ascii_lowercase();
    name
}

/// A call of a script, whose commands follow.
#[derive(Debug)]
pub struct ScriptCall {
    /// The name of the script.
    pub name: ScriptName,
    /// The first declared key; empty if there is none.
    pub first_key: Vec<u8>,
    shown_name: String,
    database: u32,
    /// The declared keys, sorted.
    declared: Vec<Vec<u8>>,
}

impl ScriptCall {
    /// The call of a script in a line. `None` if the line is another request.
    #[must_use]
    pub fn of(table: &CommandTable, line: &MonitorLine<'_>) -> Option<Self> {
        let command = table.resolve(&line.args).ok().filter(|command| command.runs_script())?;
        let mut declared =
            Vec::from_iter(table.request_keys(&line.args).into_iter().map(Vec::from));
        let first_key = declared.first().cloned().unwrap_or_default();
        declared.sort_unstable();
        let name = script_name(command, &line.args, |text| Sha1::digest(text).into());
        Some(Self {
            shown_name: name.escape_ascii().to_string(),
            name,
            first_key,
            database: line.database,
            declared,
        })
    }

    /// Visits each undeclared key in one of the script's commands, with whether that command may be a write.
    pub fn undeclared_keys(
        &self,
        table: &CommandTable,
        line: &MonitorLine<'_>,
        mut visit: impl FnMut(&KeyPair<'_>, bool),
    ) {
        let args = &line.args;
        let command = line.args.get(0).and_then(|name| table.lookup(name));
        let keys = match table.resolve(args).ok().or(command) {
            Some(command) => crate::command_keys(command, args),
            // Most commands of modules begin with their key.
            None => Some(table.request_keys(args))
                .filter(|keys| !keys.is_empty())
                .unwrap_or_else(|| args.get(1).into_iter().collect()),
        };
        let named = keys
            .into_iter()
            .map(|key| (line.database, key))
            .chain(command.and_then(|command| key_in_other_database(command, args)));
        let named = named.filter(|(database, key)| {
            *database != self.database
                || self.declared.binary_search_by(|declared| declared[..].cmp(key)).is_err()
        });
        let patterns = command
            .into_iter()
            .flat_map(|command| key_patterns(command, args))
            .map(|key| ((line.database, key), true));
        for ((database, key), is_pattern) in named.map(|key| (key, false)).chain(patterns) {
            let databases = [self.database, database];
            let keys = [&self.first_key[..], key];
            let pair = KeyPair {
                kind: UseKind::Undeclared,
                command: &self.shown_name,
                databases,
                keys,
                is_pattern,
            };
            visit(&pair, !is_pattern && table.effect(args).is_write());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undeclared_keys_of_a_call_are_found() {
        let (table, line) =
            (CommandTable::load().unwrap(), |text| format!("+1.2 {text}\r\n").into_bytes());
        let start = line(r#"[2 [::1]:1] "EVAL" "return 1" "2" "q\x06" "a" "argument""#);
        let call = parse(&start, |line| ScriptCall::of(&table, line)).flatten().unwrap();
        assert_eq!(
            (&call.name[..], &call.first_key[..]),
            (&b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db"[..], &b"q\x06"[..])
        );
        assert!(
            may_concern_script(&start) && !may_concern_script(&line(r#"[0 a:1] "get" "lua]""#))
        );
        for (text, expected) in [
            (r#"[2 lua] "get" "a""#, ""),
            (r#"[3 lua] "get" "a""#, "3 a;"),
            (r#"[2 lua] "DEL" "a" "b c""#, "2 b c written;"),
            (r#"[2 lua] "scan" "0" "MATCH" "job:?*""#, "2 job:*;"),
            (r#"[2 lua] "json.get" "doc" "$""#, "2 doc written;"),
            (r#"[2 lua] "publish" "news" "1""#, ""),
            ("[x lua] ", ""),
        ] {
            let mut found = String::new();
            parse(&line(text), |line| {
                call.undeclared_keys(&table, line, |pair, is_write| {
                    let end = if pair.is_pattern {
                        "*"
                    } else if is_write {
                        " written"
                    } else {
                        ""
                    };
                    found +=
                        &format!("{} {}{end};", pair.databases[1], pair.keys[1].escape_ascii());
                });
            });
            assert_eq!(found, expected, "{text}");
        }
    }
}
