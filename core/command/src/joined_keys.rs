//! The keys that a request needs on one server, also those that it does not name.

use routing::placement::{KeyPair, UseKind};
use smallvec::SmallVec;

use crate::policy::{LocalCommand, Policy, TransactionCommand};
use crate::sort::{self, SortOption};
use crate::{Args, Command, CommandTable, command_keys};

impl Command {
    /// Whether the command can have several keys, and is never split.
    #[must_use]
    #[inline]
    pub fn may_join_keys(&self) -> bool {
        match self.policy {
            Policy::Keyed => self.key_rule.single().is_none() || self.name() == "move",
            Policy::Blocking | Policy::KeyedUnlessBlocking | Policy::EvalSha | Policy::Sort => true,
            policy => policy == Policy::Local(LocalCommand::Transaction(TransactionCommand::Watch)),
        }
    }

    /// Whether the command adds to a list or a stream. A consumer may then look for other keys at once.
    #[must_use]
    #[inline]
    pub fn feeds_queue(&self) -> bool {
        matches!(
            self.name(),
            "lpush"
                | "rpush"
                | "lpushx"
                | "rpushx"
                | "linsert"
                | "lmove"
                | "blmove"
                | "rpoplpush"
                | "brpoplpush"
                | "xadd"
        )
    }
}

impl CommandTable {
    /// The database and the key that MOVE or COPY with DB writes.
    #[must_use]
    #[inline]
    pub fn destination_key<'a>(&self, args: &Args<'a>) -> Option<(u32, &'a [u8])> {
        if !args.is_word(0, "move") && !args.is_word(0, "copy") {
            return None;
        }
        key_in_other_database(self.resolve(args).ok()?, args)
    }

    /// Visits each further key of a request together with its first one.
    pub fn joined_keys(
        &self,
        command: Option<&Command>,
        args: &Args<'_>,
        database: u32,
        mut visit: impl FnMut(&KeyPair<'_>),
    ) {
        let keys =
            command.map_or_else(|| self.request_keys(args), |command| command_keys(command, args));
        let Some((first, others)) = keys.split_first() else { return };
        let kind = if command.is_some_and(Command::runs_script) {
            UseKind::Declared
        } else {
            UseKind::Atomic
        };
        let name = command.map_or_else(
            || str::from_utf8(args.get(0).unwrap_or_default()).unwrap_or_default(),
            Command::name,
        );
        let pair = |other, key, is_pattern| KeyPair {
            kind,
            command: name,
            databases: [database, other],
            keys: [*first, key],
            is_pattern,
        };
        if let Some((other, key)) = command.and_then(|command| key_in_other_database(command, args))
        {
            return visit(&pair(other, key, false));
        }
        others.iter().for_each(|key| visit(&pair(database, key, false)));
        if let Some(command) = command.filter(|command| command.policy == Policy::Sort) {
            key_patterns(command, args)
                .into_iter()
                .for_each(|beginning| visit(&pair(database, beginning, true)));
        }
    }
}

/// The database and the key that MOVE or COPY writes.
pub(crate) fn key_in_other_database<'a>(
    command: &Command,
    args: &Args<'a>,
) -> Option<(u32, &'a [u8])> {
    let (key, database) = match command.name() {
        "move" => (1, 2),
        "copy" => (2, (3..args.len()).rfind(|index| args.is_word(*index, "db"))? + 1),
        _ => return None,
    };
    Some((str::from_utf8(args.get(database)?).ok()?.parse().ok()?, args.get(key)?))
}

/// The beginnings of the keys that a request selects without naming them.
pub(crate) fn key_patterns<'a>(command: &Command, args: &Args<'a>) -> SmallVec<&'a [u8], 2> {
    let glob = match command.name() {
        "keys" => args.get(1),
        "scan" => (2..args.len())
            .step_by(2)
            .rfind(|index| args.is_word(*index, "match"))
            .and_then(|index| args.get(index + 1)),
        "dbsize" | "randomkey" | "flushdb" | "flushall" => None,
        _ if command.policy == Policy::Sort => {
            let beginning = |option| match option {
                SortOption::By(pattern) | SortOption::Get(pattern) => {
                    <[u8]>::get(pattern, ..pattern.iter().position(|byte| *byte == b'*')?)
                }
                SortOption::Store(_) => None,
            };
            return sort::options(args).filter_map(beginning).collect();
        }
        _ => return SmallVec::new(),
    };
    // The text before the first special character. Without a pattern it is empty: all keys.
    glob.unwrap_or_default().split(|byte| b"*?[\\".contains(byte)).take(1).collect()
}
