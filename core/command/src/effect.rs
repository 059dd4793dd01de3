//! What a request may do to the data: the only definition of a write.
//!
//! Durable writes, imports and CLIENT PAUSE use it on every path. A request counts as a write unless it is known not to be one.

use crate::learned::Learned;
use crate::{Args, CommandTable};

/// What a request may do. A transaction has the greatest effect of its requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The request changes nothing.
    #[default]
    Read,
    /// Replicas repeat the request, but it changes no value that clients can read. CLIENT PAUSE WRITE delays
    /// it.
    Replicated,
    /// The request may change keys or functions.
    Write,
}

impl Effect {
    /// Whether the request may change keys or functions.
    #[must_use]
    pub fn is_write(self) -> bool {
        self == Self::Write
    }
}

impl CommandTable {
    /// What a request may do.
    #[must_use]
    pub fn effect(&self, args: &Args<'_>) -> Effect {
        match self.resolve(args) {
            Ok(command) if command.name() == "eval" && args.get(1).is_some_and(has_no_writes) => {
                Effect::Read
            }
            Ok(command) => command.effect(),
            Err(_) if Learned::is_read(self, args) => Effect::Read,
            Err(_) => Effect::Write,
        }
    }
}

/// Whether the first line of a script has the flag `no-writes`: `#!lua flags=no-writes,allow-stale`.
fn has_no_writes(script: &[u8]) -> bool {
    let line = script.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.starts_with(b"#!")
        && line
            .split(u8::is_ascii_whitespace)
            .filter_map(|word| word.strip_prefix(b"flags="))
            .any(|flags| flags.split(|byte| *byte == b',').any(|flag| flag == b"no-writes"))
}

#[cfg(test)]
mod tests {
    use super::{Effect, has_no_writes};
    use crate::testing::{Request, table};

    #[test]
    fn a_request_is_a_write_unless_it_is_known_not_to_be_one() {
        for (effect, lines) in [
            (Effect::Read, "GET k;XREAD STREAMS k 0;EVAL_RO x 0;PING"),
            (Effect::Replicated, "PUBLISH c m;PFCOUNT k"),
            (
                Effect::Write,
                "SET k 1;BLPOP k 0;EVAL x 0;FUNCTION FLUSH;JSON.SET k $ 1;XGROUP NEWER k",
            ),
        ] {
            for line in lines.split(';') {
                assert_eq!(table().effect(&Request::words(line).args()), effect, "{line}");
            }
        }
    }

    #[test]
    fn a_script_can_declare_that_it_does_not_write() {
        assert!(has_no_writes(b"#!lua flags=no-writes\nreturn 1"));
        assert!(has_no_writes(b"#!lua name=x flags=allow-stale,no-writes\r\nreturn 1"));
        for script in ["", "#!lua", "#!lua\n flags=no-writes", "return 1 -- flags=no-writes"] {
            assert!(!has_no_writes(script.as_bytes()), "{script}");
        }
    }
}
