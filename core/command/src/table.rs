//! The table of all commands, with lookup by name.
//!
//! It is built once from the data files and the policies, which must contain the same commands.
//! After that it is shared by all sessions, and only learns which other commands the servers have
//! (`learned.rs`).
//!
//! Every request needs a lookup. For speed, the name is packed into three machine words in lower
//! case, which are the key of an open-addressing hash table that is less than half full.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::HashMap;
use std::ops::Range;

use routing::KeySpace;
use serde_json::Value;

use crate::Access;
use crate::Command;
use crate::CommandId;
use crate::Dialect;
use crate::TableError;
use crate::command::Flags;
use crate::data;
use crate::keys::KeyRule;
use crate::keys::KeySpec;
use crate::learned::LearnedCommands;
use crate::policy::LocalCommand;
use crate::policy::OperatorCommand;
use crate::policy::OperatorPolicy;
use crate::policy::Policy;
use crate::policy::RefusalReason;
use crate::policy::table::POLICIES;
use crate::small_replies;
use crate::stored_values::is_incompatible;

/// The size of the hash table: a power of two, at least twice the number of commands.
const PLACES: usize = 1024;

/// Commands whose arguments can contain passwords.
const WITH_SECRETS: &[&str] =
    &["auth", "hello", "migrate", "config|set", "acl|setuser", "acl|genpass", "module|loadex"];

/// Read-only commands that must not be sent to a replica.
const PRIMARY_ONLY: [&str; 3] = [
    // The replica may not have the script.
    "evalsha_ro",
    // It stores its result in the key. The append-only file of a replica would grow by itself, and
    // its size would no longer show which server has the latest writes after a power failure.
    "pfcount",
    // It must change the access time on the primary.
    "touch",
];

/// Commands that run or load scripts.
const SCRIPTS: &[&str] = &[
    "eval",
    "eval_ro",
    "evalsha",
    "evalsha_ro",
    "fcall",
    "fcall_ro",
    "function|load",
    "function|restore",
    "script|load",
];

/// How a table handles its commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandRules {
    /// The proxy whose behavior is imitated. It may forbid commands.
    pub dialect: Dialect,
    /// Determines the slots of keys.
    pub key_space: KeySpace,
    /// Requests with keys in several slots that cannot be split are refused, even if one server has all
    /// their slots.
    pub is_strict: bool,
    /// Commands that run or load scripts are refused.
    pub refuses_scripts: bool,
    /// Values may be compressed, so commands that use a part of a value are refused.
    pub compresses_values: bool,
    /// The commands for operators are allowed.
    pub allows_operators: bool,
    /// Clients may treat the proxy as the only node of a Redis Cluster.
    pub is_cluster_node: bool,
}

/// The table of all commands and subcommands.
#[derive(Clone, Debug)]
pub struct CommandTable {
    commands: Vec<Command>,
    places: Box<[Place]>,
    pub(crate) rules: CommandRules,
    server_version: String,
    /// Commands that are not in the table.
    pub(crate) learned: LearnedCommands,
    /// The full names in the setting `refused_commands`.
    refused: Vec<String>,
    /// The lines of the reply to `HELP`, by container.
    pub(crate) help: BTreeMap<String, Vec<String>>,
}

/// An entry of the hash table.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    name: PackedName,
    command: Option<CommandId>,
}

/// A name in lower case, padded with zeros. The last byte is the length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PackedName([u64; 3]);

impl PackedName {
    /// Maximum length of a name. The last byte is used for the length.
    const NAME_BYTES_MAX: usize = 23;

    /// Packs a name. `None` if it is longer than the name of any command.
    #[inline]
    fn new(name: &[u8]) -> Option<Self> {
        if name.len() > Self::NAME_BYTES_MAX {
            return None;
        }
        let mut bytes = [0_u8; 24];
        bytes.get_mut(..name.len())?.copy_from_slice(name);
        bytes.make_ascii_lowercase();
        if let Some(last) = bytes.last_mut() {
            *last = u8::try_from(name.len()).ok()?;
        }
        let mut words = [0_u64; 3];
        for (word, bytes) in words.iter_mut().zip(bytes.as_chunks().0) {
            *word = u64::from_le_bytes(*bytes);
        }
        Some(Self(words))
    }

    #[inline]
    fn hash(self) -> usize {
        let [a, b, c] = self.0;
        let mixed = (a ^ b.rotate_left(23) ^ c.rotate_left(47)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        // Use the upper bits of the product, which depend on all bits of the name.
        usize::from((mixed >> 48) as u16)
    }
}

impl CommandTable {
    /// Builds the table from the embedded data.
    ///
    /// # Errors
    ///
    /// When the embedded data is invalid or does not match the policies. A test ensures that this
    /// does not happen.
    pub fn load() -> Result<Self, TableError> {
        let mut policies = policies()?;
        let data = data::read()?;
        let mut commands = Vec::with_capacity(data.entries.len());
        for entry in data.entries {
            let id = CommandId(u16::try_from(commands.len()).map_err(|_| TableError::TooMany)?);
            let policy = policies
                .remove(entry.name.as_str())
                .ok_or_else(|| TableError::NoPolicy { command: entry.name.clone() })?;
            commands.push(command(id, entry, policy)?);
        }
        if let Some(name) = policies.into_keys().min() {
            return Err(TableError::NoCommand { command: name.to_owned() });
        }
        link_sub_commands(&mut commands);
        let places = places(&commands)?;
        let server_version = data.server_version;
        let help = data.help;
        let rules = CommandRules::default();
        let learned = LearnedCommands::default();
        Ok(Self { commands, places, rules, server_version, learned, refused: Vec::new(), help })
    }

    /// Returns this table with other rules.
    #[must_use]
    pub fn with_rules(mut self, rules: CommandRules) -> Self {
        rules.dialect.restrict(&mut self.commands);
        for command in &mut self.commands {
            if rules.refuses_scripts && SCRIPTS.contains(&&*command.name) {
                command.policy = Policy::Refused(RefusalReason::Scripts);
                command.is_supported = false;
            }
            if rules.compresses_values && is_incompatible(&command.name) {
                command.policy = Policy::Refused(RefusalReason::Compression);
                command.is_supported = false;
            }
            if rules.allows_operators {
                command.policy = for_operators(command.policy);
            }
            match command.policy {
                Policy::Cluster(answered) if rules.is_cluster_node => {
                    command.policy = Policy::Local(LocalCommand::Cluster(answered));
                    command.is_supported = true;
                }
                Policy::ClusterSlot if rules.is_cluster_node => command.is_supported = true,
                _ => {}
            }
        }
        link_sub_commands(&mut self.commands);
        self.rules = rules;
        self
    }

    /// Returns this table with the named commands refused. A name can be that of a subcommand, such
    /// as `config|get`, or of a command that is not in the table.
    #[must_use]
    pub fn with_refused<'n>(mut self, names: impl Iterator<Item = &'n str>) -> Self {
        self.refused = names.map(str::to_ascii_lowercase).collect();
        for command in &mut self.commands {
            if command.policy != Policy::Container && is_listed(&self.refused, &command.name) {
                command.policy = Policy::Refused(RefusalReason::Listed);
            }
        }
        link_sub_commands(&mut self.commands);
        self
    }

    /// The names of [`Self::with_refused`] that are not in the table.
    pub fn unknown_refused(&self) -> impl Iterator<Item = &str> {
        let names = self.refused.iter().map(String::as_str);
        names.filter(|name| self.lookup_full(name.as_bytes()).is_none())
    }

    /// Whether [`Self::with_refused`] has named a command or its container.
    #[must_use]
    pub fn is_refused(&self, full_name: &str) -> bool {
        is_listed(&self.refused, full_name)
    }

    /// Whether requests with keys in several slots that cannot be split are always refused.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.rules.is_strict
    }

    /// The dialect of the table.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        self.rules.dialect
    }

    /// The key space that determines the slots of requests.
    #[must_use]
    #[inline]
    pub fn key_space(&self) -> KeySpace {
        self.rules.key_space
    }

    /// Finds a command by its name, ignoring case. Does not find subcommands.
    #[must_use]
    #[inline]
    pub fn lookup(&self, name: &[u8]) -> Option<&Command> {
        let name = PackedName::new(name)?;
        let mut at = name.hash() % PLACES;
        loop {
            let place = self.places.get(at)?;
            let id = place.command?;
            if place.name == name {
                return self.commands.get(id.index());
            }
            at = (at + 1) % PLACES;
        }
    }

    /// Finds a command, or a subcommand by `container|subcommand`.
    #[must_use]
    pub fn lookup_full(&self, name: &[u8]) -> Option<&Command> {
        match name.iter().position(|byte| *byte == b'|') {
            None => self.lookup(name),
            Some(bar) => self.sub_command(self.lookup(name.get(..bar)?)?, name.get(bar + 1..)?),
        }
    }

    /// Finds a subcommand by its short name, ignoring case.
    pub(crate) fn sub_command(&self, container: &Command, name: &[u8]) -> Option<&Command> {
        self.sub_commands(container)
            .iter()
            .find(|command| command.short_name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// The subcommands of a container, sorted by name.
    pub(crate) fn sub_commands(&self, container: &Command) -> &[Command] {
        self.commands.get(container.sub_commands.clone()).unwrap_or_default()
    }

    /// Returns the command with this id.
    #[must_use]
    pub fn get(&self, id: CommandId) -> Option<&Command> {
        self.commands.get(id.index())
    }

    /// All commands and subcommands, sorted by name and id.
    pub fn commands(&self) -> impl ExactSizeIterator<Item = &Command> {
        self.commands.iter()
    }

    /// The number of commands and subcommands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.commands.len()
    }

    /// Always false.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The version of Redis that the data comes from.
    #[must_use]
    pub fn server_version(&self) -> &str {
        &self.server_version
    }
}

fn is_listed(names: &[String], full_name: &str) -> bool {
    let container = full_name.split('|').next().unwrap_or_default();
    names.iter().any(|name| name == full_name || name == container)
}

/// The policy of a command if operators are allowed to use theirs.
fn for_operators(policy: Policy) -> Policy {
    match policy {
        Policy::Operator(OperatorPolicy::Keyed) => Policy::Keyed,
        Policy::Operator(OperatorPolicy::AnyServer) => Policy::AnyBackend,
        Policy::Operator(OperatorPolicy::Local(command)) => {
            Policy::Local(LocalCommand::Operator(command))
        }
        Policy::Local(LocalCommand::ConfigGet) => {
            Policy::Local(LocalCommand::Operator(OperatorCommand::ConfigGet))
        }
        other => other,
    }
}

/// Commands without options in Redis 7.0, but with options in newer servers.
const WITH_NEWER_OPTIONS: [&str; 2] = ["zrank", "zrevrank"];

/// Returns the policies by name of the command.
fn policies() -> Result<HashMap<&'static str, Policy>, TableError> {
    let mut policies = HashMap::new();
    for (policy, names) in POLICIES {
        for name in names.split_whitespace() {
            if policies.insert(name, *policy).is_some() {
                return Err(TableError::Duplicate { command: name.to_owned() });
            }
        }
    }
    Ok(policies)
}

fn command(id: CommandId, entry: data::Entry, policy: Policy) -> Result<Command, TableError> {
    let wrong = |part| TableError::Form { command: entry.name.clone(), part };
    let info = data::parse(entry.info);
    let info = data::elements(&info).unwrap_or_default();
    if data::elements(&data::parse(entry.docs)).is_none() {
        return Err(wrong("docs"));
    }
    let arity = info
        .get(1)
        .and_then(Value::as_i64)
        .and_then(|arity| i32::try_from(arity).ok())
        .ok_or_else(|| wrong("arity"))?;
    // A negative arity allows more arguments. An older server refuses them itself, with the same
    // error that the proxy would return.
    let takes_more = WITH_NEWER_OPTIONS.contains(&entry.name.as_str());
    let arity = if takes_more { -arity.abs() } else { arity };
    let mut flags = Flags::default();
    for flag in data::texts(info.get(2).ok_or_else(|| wrong("flags"))?) {
        match flag {
            "write" => flags.write = true,
            "readonly" => flags.readonly = true,
            "no_auth" => flags.no_auth = true,
            "no_mandatory_keys" => flags.no_mandatory_keys = true,
            "no_multi" => flags.no_multi = true,
            "admin" => flags.admin = true,
            _ => {}
        }
    }
    // The data of newer commands has no tips, so they cannot be known to be deterministic.
    let mut tips = info.get(7).into_iter().flat_map(data::texts);
    flags.deterministic = !entry.is_newer && tips.all(|tip| tip != "nondeterministic_output");
    let key_specs = info
        .get(8)
        .and_then(data::elements)
        .and_then(|specs| specs.iter().map(KeySpec::read).collect::<Option<Vec<_>>>())
        .ok_or_else(|| wrong("key specs"))?;
    let is_for_replicas = flags.readonly && !PRIMARY_ONLY.contains(&entry.name.as_str());
    Ok(Command {
        id,
        arity,
        flags,
        policy,
        is_supported: policy.is_supported(),
        is_newer: entry.is_newer,
        is_unconfirmed: entry.is_newer.into(),
        access: if is_for_replicas { Access::Read } else { Access::Write },
        hides_arguments: WITH_SECRETS.contains(&entry.name.as_str()),
        small_reply_args_max: small_replies::args_max(&entry.name),
        key_rule: KeyRule::of(&entry.name, &key_specs),
        key_specs,
        sub_commands: 0..0,
        name: entry.name.into(),
        info: entry.info,
        docs: entry.docs,
    })
}

/// Sets the range of subcommands of each container: the commands whose names start with the name of
/// the container and `|`. They are consecutive, because the commands are sorted by name.
fn link_sub_commands(commands: &mut [Command]) {
    let ranges: Vec<Range<usize>> = commands
        .iter()
        .map(|container| {
            let prefix = format!("{}|", container.name);
            let start = commands.partition_point(|command| *command.name < *prefix);
            let rest = commands.get(start..).unwrap_or_default();
            let count = rest.partition_point(|command| command.name.starts_with(&prefix));
            start..start + count
        })
        .collect();
    for (index, range) in ranges.into_iter().enumerate() {
        let has_supported =
            commands.get(range.clone()).is_some_and(|subs| subs.iter().any(|sub| sub.is_supported));
        if let Some(command) = commands.get_mut(index) {
            command.is_supported = match command.policy {
                Policy::Container => has_supported,
                // `with_rules` has set this from `cluster_clients`; the policy alone does not show
                // it.
                Policy::ClusterSlot => command.is_supported,
                _ => command.policy.is_supported(),
            };
            command.sub_commands = range;
        }
    }
}

fn places(commands: &[Command]) -> Result<Box<[Place]>, TableError> {
    let mut places = vec![Place::default(); PLACES];
    if commands.len() > PLACES / 2 {
        return Err(TableError::TooMany);
    }
    // Newer commands are inserted last. After a collision they then move to a later entry, and the
    // common ones are found at the first attempt.
    let (newer, older): (Vec<_>, Vec<_>) = commands.iter().partition(|command| command.is_newer);
    for command in older.into_iter().chain(newer).filter(|command| !command.name.contains('|')) {
        let wrong = || TableError::Form { command: command.name.to_string(), part: "name" };
        let name = PackedName::new(command.name.as_bytes()).ok_or_else(wrong)?;
        let mut at = name.hash() % PLACES;
        // At most half of the entries are used, so there is always a free one.
        while let Some(Place { command: Some(_), .. }) = places.get(at) {
            at = (at + 1) % PLACES;
        }
        if let Some(place) = places.get_mut(at) {
            *place = Place { name, command: Some(command.id) };
        }
    }
    Ok(places.into_boxed_slice())
}
