//! Implements COMMAND, its subcommands, and HELP for the containers that the proxy answers itself.
//!
//! COMMAND describes every command of Redis 7.0, also those that the proxy refuses, unless a setting disables them: libraries and
//! tools use it to find the keys of a request. Servers describe newer commands (`others`). HELP lists only subcommands that
//! the proxy supports. Redis lists commands in random order; here they are sorted.

mod others;
#[cfg(test)]
mod tests;

use resp::encode;
use smallvec::SmallVec;

use crate::Args;
use crate::Command;
use crate::CommandTable;
use crate::Protocol;
use crate::Rejection;
use crate::data;
use crate::data::Aggregate;
use crate::glob::glob_matches;
use crate::keys;
use crate::keys::KeyPosition;

pub use others::OtherCommands;

/// Index of the ACL categories in an entry of `COMMAND`.
pub(crate) const CATEGORIES: usize = 6;

/// Whether the table describes the command, and the settings allow it or some of its subcommands.
fn is_enabled(table: &CommandTable, command: &Command) -> bool {
    !command.is_disabled()
        && !command.is_newer
        && (command.sub_commands.is_empty()
            || enabled_sub_commands(table, command).next().is_some())
}

fn enabled_sub_commands<'t>(
    table: &'t CommandTable,
    container: &Command,
) -> impl Iterator<Item = &'t Command> {
    table
        .sub_commands(container)
        .iter()
        .filter(|command| !command.is_disabled() && !command.is_newer)
}

impl CommandTable {
    /// Appends the reply to `COMMAND` or one of its subcommands. `others` are the commands that only the
    /// servers know.
    pub fn answer_command(
        &self,
        args: &Args<'_>,
        others: &OtherCommands,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) {
        let planned = self.plan(args);
        let Some(command) = planned.command.filter(|command| command.takes(args.len())) else {
            return match planned.plan {
                crate::Plan::Reject(rejection) => rejection.encode(out),
                _ => Rejection::Syntax.encode(out),
            };
        };
        if let Some(reply) = &others.reply {
            return reply.encode(out);
        }
        let names = args.skip(2);
        let mut answer = Answer { table: self, others, protocol, out };
        match command.name() {
            "command" | "command|info" => answer.info(&names),
            "command|count" => {
                let others = others.iter().filter(|other| !other.name.contains(&b'|'));
                let count = top_level(self).count() + others.count();
                encode::integer(out, i64::try_from(count).unwrap_or(i64::MAX));
            }
            "command|docs" => answer.docs(&names),
            "command|list" => answer.list(&names),
            "command|getkeys" => answer.keys(&names, false),
            "command|getkeysandflags" => answer.keys(&names, true),
            _ => self.answer_help(command, out),
        }
    }

    /// Appends the reply to HELP for a container, given as the container or one of its subcommands.
    pub fn answer_help(&self, command: &Command, out: &mut Vec<u8>) {
        let container = command.name().split('|').next().unwrap_or_default();
        let lines = self.help.get(container).map(Vec::as_slice).unwrap_or_default();
        let mut shown: SmallVec<&str, 64> = SmallVec::new();
        // The first line describes the container. Each subcommand has a line that starts with its
        // name, followed by indented lines.
        let mut is_shown = true;
        for (number, line) in lines.iter().enumerate() {
            if number > 0 && !line.starts_with(' ') {
                let name = line.split(' ').next().unwrap_or_default();
                let sub = self.lookup_full(format!("{container}|{name}").as_bytes());
                is_shown = sub.is_none_or(Command::is_supported);
            }
            if is_shown {
                shown.push(line);
            }
        }
        encode::array_header(out, shown.len());
        for line in shown {
            encode::simple_string(out, line);
        }
    }
}

/// The enabled commands that are not subcommands.
fn top_level(table: &CommandTable) -> impl Iterator<Item = &Command> {
    table.commands().filter(|command| !command.name().contains('|') && is_enabled(table, command))
}

/// Writes a reply whose types depend on the protocol.
struct Answer<'t, 'o> {
    table: &'t CommandTable,
    others: &'t OtherCommands,
    protocol: Protocol,
    out: &'o mut Vec<u8>,
}

impl Answer<'_, '_> {
    /// Returns the names of all commands and subcommands, optionally filtered. The servers have already
    /// filtered the names that they add.
    fn list(&mut self, options: &Args<'_>) {
        let filter = match options.len() {
            0 => Some(ListFilter::All),
            3 if options.is_word(0, "filterby") => ListFilter::read(options),
            _ => None,
        };
        let Some(filter) = filter else {
            return Rejection::Syntax.encode(self.out);
        };
        let is_shown =
            |command: &&Command| filter.matches(command) && is_enabled(self.table, command);
        let names = self.table.commands().filter(is_shown).map(|command| command.name().as_bytes());
        let others = self.others.iter().map(|other| &*other.name);
        let names: Vec<&[u8]> = names.chain(others).collect();
        encode::array_header(self.out, names.len());
        for name in names {
            encode::bulk(self.out, name);
        }
    }

    /// Returns all commands, or the given ones. Unknown names result in null.
    fn info(&mut self, names: &Args<'_>) {
        let table = self.table;
        let others = self.others;
        if names.is_empty() {
            encode::array_header(self.out, top_level(table).count() + others.iter().len());
            top_level(table).for_each(|command| self.command_info(command));
            return others.iter().for_each(|other| other.description.encode(self.out));
        }
        encode::array_header(self.out, names.len());
        for name in names.iter() {
            let command = table.lookup_full(name).filter(|command| is_enabled(table, command));
            match (command, others.get(name)) {
                (Some(command), _) => self.command_info(command),
                (None, Some(other)) => other.description.encode(self.out),
                (None, None) => data::encode_null(self.protocol, self.out),
            }
        }
    }

    fn command_info(&mut self, command: &Command) {
        let info = data::parse(command.info);
        let elements = data::elements(&info).unwrap_or_default();
        // The stored entry lacks its last element, the subcommands.
        encode::array_header(self.out, elements.len() + 1);
        for element in elements {
            data::encode(element, self.protocol, self.out);
        }
        match enabled_sub_commands(self.table, command).count() {
            // Redis returns the subcommands as a set if there are none, and as an array otherwise.
            0 => data::encode_header(Aggregate::Set, 0, self.protocol, self.out),
            count => encode::array_header(self.out, count),
        }
        for sub_command in enabled_sub_commands(self.table, command) {
            self.command_info(sub_command);
        }
    }

    /// Returns the documentation of all commands, or of the given ones. Ignores unknown names.
    fn docs(&mut self, names: &Args<'_>) {
        let table = self.table;
        let commands: Vec<&Command> = if names.is_empty() {
            top_level(table).collect()
        } else {
            names
                .iter()
                .filter_map(|name| table.lookup_full(name))
                .filter(|command| is_enabled(table, command))
                .collect()
        };
        let count = commands.len() + self.others.iter().len();
        data::encode_header(Aggregate::Map, 2 * count, self.protocol, self.out);
        for command in commands {
            self.command_docs(command);
        }
        for other in self.others.iter() {
            encode::bulk(self.out, &other.name);
            other.description.encode(self.out);
        }
    }

    /// Appends the name of a command and its documentation.
    fn command_docs(&mut self, command: &Command) {
        encode::bulk(self.out, command.name().as_bytes());
        let docs = data::parse(command.docs);
        let pairs = data::elements(&docs).unwrap_or_default();
        let sub_commands = enabled_sub_commands(self.table, command).count();
        // The count includes keys and values, so the entry `subcommands` adds two.
        let sub_pairs = if sub_commands == 0 { 0 } else { 2 };
        data::encode_header(Aggregate::Map, pairs.len() + sub_pairs, self.protocol, self.out);
        for element in pairs {
            data::encode(element, self.protocol, self.out);
        }
        if sub_commands > 0 {
            encode::bulk(self.out, b"subcommands");
            data::encode_header(Aggregate::Map, 2 * sub_commands, self.protocol, self.out);
            for sub_command in enabled_sub_commands(self.table, command) {
                self.command_docs(sub_command);
            }
        }
    }

    /// Returns the keys of the request `inner`, optionally with the flags of each key.
    fn keys(&mut self, inner: &Args<'_>, with_flags: bool) {
        let mut positions = SmallVec::new();
        let command = match keys_of(self.table, inner, &mut positions) {
            Ok(command) => command,
            Err(rejection) => return rejection.encode(self.out),
        };
        encode::array_header(self.out, positions.len());
        for position in positions {
            let key = inner.get(position.index).unwrap_or_default();
            if with_flags {
                encode::array_header(self.out, 2);
                encode::bulk(self.out, key);
                encode_key_flags(command, position, inner, self.protocol, self.out);
            } else {
                encode::bulk(self.out, key);
            }
        }
    }
}

/// Finds the keys of a request for `COMMAND GETKEYS`.
fn keys_of<'t>(
    table: &'t CommandTable,
    inner: &Args<'_>,
    positions: &mut SmallVec<KeyPosition, 16>,
) -> Result<&'t Command, Rejection> {
    let command = table.resolve(inner).map_err(|_| Rejection::GetKeysUnknownCommand)?;
    if !command.has_keys() {
        return Err(Rejection::GetKeysNoKeys);
    }
    if !command.takes(inner.len()) {
        return Err(Rejection::GetKeysWrongArity);
    }
    if keys::find(command, inner, positions).is_err() {
        positions.clear();
    }
    if positions.is_empty() && !command.flags.no_mandatory_keys {
        return Err(Rejection::GetKeysInvalidArguments);
    }
    Ok(command)
}

/// Appends the flags of a key: how the request accesses it.
fn encode_key_flags(
    command: &Command,
    position: KeyPosition,
    inner: &Args<'_>,
    protocol: Protocol,
    out: &mut Vec<u8>,
) {
    // The flags of SET and BITFIELD depend on their options.
    let by_options: &[&str] = match command.name() {
        "set" if (3..inner.len()).any(|index| inner.is_word(index, "get")) => {
            &["RW", "access", "update"]
        }
        "set" => &["OW", "update"],
        "bitfield" if keys::bitfield_only_reads(inner) => &["RO", "access"],
        "bitfield" => &["RW", "access", "update"],
        _ => &[],
    };
    let spec = command.key_specs.get(position.spec);
    let flags: SmallVec<&str, 4> = match (by_options, spec) {
        ([], Some(spec)) => spec.flags().collect(),
        (flags, _) => flags.iter().copied().collect(),
    };
    data::encode_header(Aggregate::Set, flags.len(), protocol, out);
    for flag in flags {
        encode::simple_string(out, flag);
    }
}

/// The filter of `COMMAND LIST`.
enum ListFilter<'a> {
    All,
    /// `MODULE name`. Matches nothing in the table, which contains no commands of modules.
    Module,
    /// `ACLCAT category`
    Category(&'a [u8]),
    /// `PATTERN pattern`
    Pattern(&'a [u8]),
}

impl<'a> ListFilter<'a> {
    /// Parses `FILTERBY type argument`.
    fn read(options: &Args<'a>) -> Option<Self> {
        let argument = options.get(2)?;
        if options.is_word(1, "module") {
            Some(Self::Module)
        } else if options.is_word(1, "aclcat") {
            Some(Self::Category(argument))
        } else if options.is_word(1, "pattern") {
            Some(Self::Pattern(argument))
        } else {
            None
        }
    }

    fn matches(&self, command: &Command) -> bool {
        match self {
            Self::All => true,
            Self::Module => false,
            Self::Category(category) => command
                .categories()
                .iter()
                .any(|name| name.as_bytes().eq_ignore_ascii_case(category)),
            Self::Pattern(pattern) => {
                glob_matches(&pattern.to_ascii_lowercase(), command.name().as_bytes())
            }
        }
    }
}
