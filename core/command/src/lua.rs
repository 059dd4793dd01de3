//! Recognizes scripts that can only use their declared keys. Such a script need not be observed.
//!
//! Each mention of the Redis API must be a call such as `redis.call('get', KEYS[1])`, and nothing may change `KEYS`. Comments and
//! strings count as code. Any other script may be harmless, too, but that is unknown.
//!
//! Bounds: the time is linear in the length of the script.

use crate::CommandTable;

/// The parts of the Redis API that run no command.
const HARMLESS: [&[u8]; 7] = [
    b"error_reply",
    b"status_reply",
    b"log",
    b"sha1hex",
    b"replicate_commands",
    b"setresp",
    b"set_repl",
];

/// With these, a script can reach the API without naming it.
const INDIRECT: [&[u8]; 5] = [b"_G", b"getfenv", b"load", b"loadstring", b"debug"];

/// Longer scripts are not examined.
const BYTES_MAX: usize = 64 * 1024;

fn is_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

impl CommandTable {
    /// See the module.
    #[must_use]
    pub fn uses_only_declared_keys(&self, script: &[u8]) -> bool {
        if script.len() > BYTES_MAX {
            return false;
        }
        let tokens = Vec::from_iter(
            script
                .chunk_by(|one, other| is_name(*one) && is_name(*other))
                .filter(|token| !token.trim_ascii().is_empty()),
        );
        let mut rest = &tokens[..];
        loop {
            rest = match rest {
                [] => return true,
                [
                    b"redis" | b"server",
                    b".",
                    b"call" | b"pcall",
                    b"(",
                    b"'" | b"\"",
                    name,
                    b"'" | b"\"",
                    later @ ..,
                ] => match later {
                    [b")", ..] if name.eq_ignore_ascii_case(b"time") => later,
                    [b",", ..] if name.eq_ignore_ascii_case(b"publish") => later,
                    [b",", b"KEYS", b"[", _, b"]", end @ (b"," | b")"), later @ ..]
                        if self.has_only_first_key(name, *end == b")") =>
                    {
                        later
                    }
                    _ => return false,
                },
                [b"redis" | b"server", b".", name, later @ ..]
                    if HARMLESS.contains(name) || name.starts_with(b"LOG_") =>
                {
                    later
                }
                [b"#", b"KEYS", later @ ..] => later,
                [b"redis" | b"server" | b"KEYS", ..] => return false,
                [name, ..] if INDIRECT.contains(name) => return false,
                [_, later @ ..] => later,
            };
        }
    }

    /// Whether the first argument of a command is its only key. `is_last`: it has no further argument.
    fn has_only_first_key(&self, name: &[u8], is_last: bool) -> bool {
        self.lookup(name).is_some_and(|command| {
            (is_last && command.has_keys())
                || (command.key_rule.single() == Some(1) && !command.may_join_keys())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_calls_with_declared_keys_are_recognized() {
        let table = CommandTable::load().unwrap();
        for (script, expected) in [
            ("return 1", true),
            (
                "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) end",
                true,
            ),
            (
                "for i = 1, #KEYS do server.pcall('set', KEYS[i], redis.call('time')[1]) end return redis.status_reply('OK')",
                true,
            ),
            ("return redis.call('del', KEYS[1], ARGV[1])", false),
            ("return redis.call('get', KEYS[1] .. ':a')", false),
            ("return redis.call('keys', KEYS[1])", false),
            ("return redis.call('sort_ro', KEYS[1], 'by', 'w*')", false),
            ("return redis.call('move', KEYS[1], 1)", false),
            ("KEYS[1] = 'a' return redis.call('get', KEYS[1])", false),
            ("local call = redis.call return call('get', 'a')", false),
            ("return _G['red' .. 'is'].call('get', 'a')", false),
        ] {
            assert_eq!(table.uses_only_declared_keys(script.as_bytes()), expected, "{script}");
        }
    }
}
