//! Commands that the table does not describe, in the replies to COMMAND: those of newer servers and of modules.
//!
//! A server describes them. `request` returns what to ask it next, and `take` reads its reply:
//!
//! ```text
//! COMMAND DOCS    ─► COMMAND LIST ─► COMMAND DOCS hsetex vadd ... ─► reply with all commands
//! COMMAND COUNT   ─► COMMAND LIST ─► reply with the number of all commands
//! COMMAND INFO hsetex get  ─► COMMAND INFO hsetex ─► reply with both
//! COMMAND GETKEYS hsetex k ─► the same request ─► the reply of the server
//! ```
//!
//! The server must reply in the protocol version of the client. If no server replies, or it does not support
//! COMMAND LIST (before Redis 7.0), the client gets the commands of the table.

use std::collections::BTreeMap;

use resp::encode;
use resp::value::Value;

use crate::Args;
use crate::CommandTable;

/// Collects a server's descriptions of the commands that the table does not contain.
#[derive(Debug, Default)]
pub struct OtherCommands {
    step: Step,
    /// What is asked about each command: `INFO` or `DOCS`. `None` if the names are sufficient.
    part: Option<&'static str>,
    /// By name in lower case.
    found: BTreeMap<Box<[u8]>, OtherCommand>,
    /// The reply to the whole request.
    pub(super) reply: Option<Value>,
}

#[derive(Debug, Default)]
enum Step {
    /// The request is sent unchanged.
    Whole(Vec<u8>),
    /// The names are not known yet.
    List(Vec<u8>),
    /// The names are known, but not the descriptions.
    Describe,
    #[default]
    Finished,
}

/// A command that a server has described.
#[derive(Debug)]
pub(super) struct OtherCommand {
    /// The name as the server writes it. Commands of modules can have upper case letters.
    pub(super) name: Vec<u8>,
    /// An element of the reply to `COMMAND INFO` or `COMMAND DOCS`.
    pub(super) description: Value,
}

impl OtherCommand {
    fn new(name: &[u8]) -> (Box<[u8]>, Self) {
        let other = Self { name: name.to_vec(), description: Value::Null };
        (name.to_ascii_lowercase().into(), other)
    }
}

impl OtherCommands {
    /// What a reply to `COMMAND` or one of its subcommands needs from a server. Often nothing.
    #[must_use]
    pub fn of(table: &CommandTable, args: &Args<'_>) -> Self {
        let request = |args: &Args<'_>| {
            let mut request = Vec::new();
            encode::request(&mut request, &args.iter().collect::<Vec<_>>());
            request
        };
        let mut list = Vec::new();
        encode::request(&mut list, &[b"COMMAND", b"LIST"]);
        let sub = args.get(1).unwrap_or_default().to_ascii_lowercase();
        let part = match &*sub {
            b"docs" => Some("DOCS"),
            b"" | b"info" => Some("INFO"),
            _ => None,
        };
        // Only INFO and DOCS take names of commands. Skipping all arguments gives an empty list.
        let named = if part.is_some() { args.skip(2) } else { args.skip(args.len()) };
        let others = named.iter().filter(|name| is_other(table, name)).map(OtherCommand::new);
        let found: BTreeMap<_, _> = others.collect();
        let step = match &*sub {
            b"getkeys" | b"getkeysandflags"
                if args.get(2).is_some_and(|name| is_other(table, name)) =>
            {
                Step::Whole(request(args))
            }
            b"list" => Step::List(request(args)),
            b"count" if args.len() == 2 => Step::List(list),
            _ if part.is_some() && named.is_empty() => Step::List(list),
            _ if !found.is_empty() => Step::Describe,
            _ => Step::Finished,
        };
        Self { step, part, found, reply: None }
    }

    /// The next request to a server, encoded. `None` if nothing is missing.
    #[must_use]
    pub fn request(&self) -> Option<Vec<u8>> {
        match &self.step {
            Step::Whole(request) | Step::List(request) => Some(request.clone()),
            Step::Describe => {
                let start = [&b"COMMAND"[..], self.part?.as_bytes()];
                let words: Vec<&[u8]> =
                    start.into_iter().chain(self.found.keys().map(|name| &**name)).collect();
                let mut request = Vec::new();
                encode::request(&mut request, &words);
                Some(request)
            }
            Step::Finished => None,
        }
    }

    /// Reads the reply to the last request. `None` if there is none.
    pub fn take(&mut self, table: &CommandTable, reply: Option<Value>) {
        match std::mem::take(&mut self.step) {
            Step::Whole(_) => self.reply = reply,
            Step::List(_) => {
                let names = reply.as_ref().and_then(Value::as_array).unwrap_or_default();
                let is_listed = |name: &&[u8]| {
                    // A description of a command includes its subcommands, so these are not asked
                    // for.
                    is_other(table, name) && (self.part.is_none() || !name.contains(&b'|'))
                };
                let names = names.iter().filter_map(Value::as_bytes).filter(is_listed);
                self.found = names.map(OtherCommand::new).collect();
                if self.part.is_some() && !self.found.is_empty() {
                    self.step = Step::Describe;
                }
            }
            Step::Describe => {
                self.describe(reply);
                self.found.retain(|_, other| !other.description.is_null());
            }
            Step::Finished => {}
        }
    }

    fn describe(&mut self, reply: Option<Value>) {
        let pairs: Vec<(Value, Value)> = match reply {
            Some(Value::Map(pairs)) => pairs,
            // INFO answers in the order of the request. DOCS answers with names and values.
            Some(Value::Array(items)) if self.part == Some("INFO") => {
                for (other, description) in self.found.values_mut().zip(items) {
                    other.description = description;
                }
                return;
            }
            Some(Value::Array(items)) => {
                let mut items = items.into_iter();
                std::iter::from_fn(|| Some((items.next()?, items.next()?))).collect()
            }
            _ => return,
        };
        for (name, docs) in pairs {
            let name = name.as_bytes().unwrap_or_default();
            if let Some(other) = self.found.get_mut(&*name.to_ascii_lowercase()) {
                *other = OtherCommand { name: name.to_vec(), description: docs };
            }
        }
    }

    /// Finds a command by its name, ignoring case.
    pub(super) fn get(&self, name: &[u8]) -> Option<&OtherCommand> {
        self.found.get(&*name.to_ascii_lowercase())
    }

    /// All commands and subcommands that were found, sorted by name.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &OtherCommand> {
        self.found.values()
    }
}

/// Whether servers can describe a command or subcommand: it is a newer one or not in the table, and no setting
/// forbids it.
fn is_other(table: &CommandTable, name: &[u8]) -> bool {
    let command = name.split(|byte| *byte == b'|').next().unwrap_or_default();
    let is_described = table.lookup(command).is_some_and(|command| !command.is_newer)
        && table.lookup_full(name).is_none_or(|command| !command.is_newer);
    !is_described
        && !table.dialect().forbids_name(command)
        && !table.is_refused(&String::from_utf8_lossy(name).to_ascii_lowercase())
}
