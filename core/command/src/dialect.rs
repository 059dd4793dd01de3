//! The commands that other proxies refuse, for compatibility with them.
//!
//! The dialect of a command table is chosen when the table is built, and sets the policy of
//! forbidden commands to refused. So these lists are not searched for every request, but only to
//! choose the error text of a refused one. A dialect never allows commands that Keyway refuses.
//!
//! The lists correct two mistakes of these proxies: Codis 1.9 and RebornDB only compare the first
//! word, and therefore allow `CONFIG SET`, and their lists contain PSUBSCRIBE and PUBLISH as one
//! word.

use crate::Args;
use crate::Command;
use crate::policy::Policy;
use crate::policy::RefusalReason;

/// The proxy whose behavior Keyway imitates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// None: behave like a Redis server.
    #[default]
    Redis,
    /// Codis 3.2. It refuses no additional commands.
    Codis3,
    /// Codis 2.0.
    Codis2,
    /// Codis 1.9.
    Codis1,
    /// RebornDB.
    Reborn,
    /// Samaritan. Keyway supports many commands that it refuses.
    Samaritan,
}

/// Full names of the commands that Codis 1.9 and RebornDB forbid. The last line is not in their
/// lists: it contains similar commands of their servers.
const FORBIDDEN_CODIS1: &[&str] = &[
    "keys move object rename renamenx sort scan bitop msetnx randomkey dbsize flushall flushdb",
    "blpop brpop brpoplpush discard exec multi unwatch watch",
    "psubscribe publish punsubscribe subscribe unsubscribe",
    "script|exists script|flush script|kill script|load",
    "client|kill client|list config|get config|resetstat config|set debug|object debug|segfault",
    "bgrewriteaof bgsave lastsave monitor save shutdown slaveof slowlog sync time",
    "slotsdel slotsmgrt slotsmgrtone",
    "slotscheck slotsinfo slotsmgrtslot slotsmgrttagone slotsmgrttagslot",
];

/// Commands that Codis 2.0 forbids. The last line is not in its list: its servers no longer have
/// this command.
const FORBIDDEN_CODIS2: &[&str] = &[
    "keys move object rename renamenx scan bitop msetnx randomkey dbsize flushall flushdb",
    "migrate restore blpop brpop brpoplpush discard exec multi unwatch watch",
    "psubscribe publish punsubscribe subscribe unsubscribe",
    "script client config debug",
    "bgrewriteaof bgsave lastsave monitor save shutdown slaveof slowlog sync time",
    "slotscheck slotsdel slotsinfo slotsmgrtone slotsmgrtslot slotsmgrttagone slotsmgrttagslot",
    "slotsmgrt",
];

impl Dialect {
    /// Whether the proxy sends a request with keys in several slots to the server of its first key.
    pub(crate) fn ignores_slots(self) -> bool {
        !matches!(self, Self::Redis | Self::Samaritan)
    }

    /// The full names of the forbidden commands.
    fn forbidden(self) -> impl Iterator<Item = &'static str> {
        let lists = match self {
            Self::Redis | Self::Codis3 | Self::Samaritan => &[],
            Self::Codis2 => FORBIDDEN_CODIS2,
            Self::Codis1 | Self::Reborn => FORBIDDEN_CODIS1,
        };
        lists.iter().flat_map(|list| list.split(' '))
    }

    /// Whether the dialect forbids a request, depending on its first one or two words.
    pub(crate) fn forbids(self, args: &Args<'_>) -> bool {
        let is_word = |index, word: &str| args.is_word(index, word);
        self.forbidden().any(|name| match name.split_once('|') {
            Some((container, short)) => is_word(0, container) && is_word(1, short),
            None => is_word(0, name),
        })
    }

    /// Whether the dialect forbids all requests with this command.
    pub(crate) fn forbids_name(self, name: &[u8]) -> bool {
        self.forbidden().any(|forbidden| name.eq_ignore_ascii_case(forbidden.as_bytes()))
    }

    /// Refuses the commands that the dialect forbids and Keyway would support.
    pub(crate) fn restrict(self, commands: &mut [Command]) {
        for name in self.forbidden() {
            let is_forbidden = |command: &&mut Command| {
                let rest = command.name.strip_prefix(name);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
            };
            for command in commands.iter_mut().filter(is_forbidden) {
                if command.policy != Policy::Container {
                    command.policy = Policy::Refused(RefusalReason::Dialect);
                    command.is_supported = false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
