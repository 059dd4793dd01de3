//! One set of permissions: commands, keys and channels. A request needs one selector that allows all of it.

use command::{Args, Command, CommandId, CommandTable, KeyAccess, glob_matches};

use crate::catalog::Catalog;

/// A glob pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pattern {
    text: Box<[u8]>,
    /// The pattern's only special character is a star at its end, as in most patterns.
    is_prefix: bool,
}

impl Pattern {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, &'static str> {
        // 0xb is the vertical tab: white space for C, but not for `is_ascii_whitespace`.
        if text.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0xb)) {
            return Err("a pattern cannot contain spaces");
        }
        // In a range like `[a-z]`, servers compare bytes above 127 as signed or unsigned numbers,
        // depending on their processor. So the proxy cannot know what they would match.
        if text.contains(&b'[') && !text.is_ascii() {
            return Err("a pattern with `[` must consist of ASCII characters");
        }
        let is_prefix = text
            .strip_suffix(b"*")
            .is_some_and(|start| !start.iter().any(|byte| b"*?[\\".contains(byte)));
        Ok(Self { text: text.into(), is_prefix })
    }

    /// Whether this pattern clearly matches all names that another pattern matches.
    pub(crate) fn covers(&self, other: &[u8]) -> bool {
        (self.is_prefix || !other.iter().any(|byte| b"*?[\\".contains(byte))) && self.matches(other)
    }

    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        match self.text.split_last() {
            // For servers, not even a star matches an empty name.
            _ if name.is_empty() => self.text.is_empty(),
            Some((_, start)) if self.is_prefix => name.starts_with(start),
            _ => glob_matches(&self.text, name),
        }
    }
}

/// One set of permissions for commands, keys and channels. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    /// Whether each command is allowed, by its id. Empty if none is allowed.
    commands: Vec<bool>,
    /// Commands that are only allowed with a first argument, such as `select|0`.
    first_arguments: Vec<(CommandId, Box<[u8]>)>,
    /// No rule has removed a command since `+@all`.
    has_all_commands: bool,
    /// For commands of modules: the last rule for all commands has allowed them.
    has_other_commands: bool,
    /// The rules after the last rule for all commands that name a module's command or a category, each with
    /// whether it allows them.
    other_commands: Vec<(Box<[u8]>, bool)>,
    pub(crate) has_all_keys: bool,
    keys: Vec<(Pattern, KeyAccess)>,
    has_all_channels: bool,
    channels: Vec<Pattern>,
}

impl Selector {
    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"allkeys" | b"~*", _) => (self.has_all_keys, self.keys) = (true, Vec::new()),
            (b"resetkeys", _) => (self.has_all_keys, self.keys) = (false, Vec::new()),
            (b"allchannels" | b"&*", _) => {
                (self.has_all_channels, self.channels) = (true, Vec::new());
            }
            (b"resetchannels", _) => (self.has_all_channels, self.channels) = (false, Vec::new()),
            (b"allcommands" | b"+@all", _) => self.reset_commands(true),
            (b"nocommands" | b"-@all", _) => self.reset_commands(false),
            // Valkey: as without a rule for databases.
            (b"alldbs", _) => {}
            (b"resetdbs" | [b'd', b'b', b'=', ..], _) => {
                return Err(
                    "rules for databases need users of the servers: see `session_acl_users`",
                );
            }
            (_, [b'~' | b'%', ..]) => self.add_keys(rule)?,
            (_, [b'&', ..]) if self.has_all_channels => {
                return Err("it follows `&*`, so it has no effect");
            }
            (_, [b'&', pattern @ ..]) => self.channels.push(Pattern::parse(pattern)?),
            ([sign @ (b'+' | b'-'), name @ ..], _) => self.change_commands(name, *sign == b'+')?,
            _ => return Err("this is no rule that Keyway knows"),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        if self.has_all_keys {
            return Err("it follows `~*`, so it has no effect");
        }
        let (start, pattern) =
            rule.split_at(rule.iter().position(|byte| *byte == b'~').map_or(0, |at| at + 1));
        let (reads, writes) = match &start.to_ascii_lowercase()[..] {
            b"~" | b"%rw~" | b"%wr~" => (true, true),
            b"%r~" => (true, false),
            b"%w~" => (false, true),
            _ => return Err("it must begin with `~`, `%R~`, `%W~` or `%RW~`"),
        };
        let pattern = Pattern::parse(pattern)?;
        match self.keys.iter_mut().find(|(known, _)| *known == pattern) {
            Some((_, access)) => {
                *access =
                    KeyAccess { reads: access.reads || reads, writes: access.writes || writes }
            }
            None => self.keys.push((pattern, KeyAccess { reads, writes })),
        }
        Ok(())
    }

    fn reset_commands(&mut self, is_allowed: bool) {
        self.commands = vec![is_allowed; Catalog::get().len];
        (self.has_all_commands, self.has_other_commands) = (is_allowed, is_allowed);
        self.first_arguments.clear();
        self.other_commands.clear();
    }

    fn change_commands(&mut self, name: &[u8], is_allowed: bool) -> Result<(), &'static str> {
        let catalog = Catalog::get();
        self.has_all_commands &= is_allowed;
        if let Some(ids) = catalog.ids(name) {
            self.commands.resize(catalog.len, false);
            for id in ids {
                if let Some(allowed) = self.commands.get_mut(id.index()) {
                    *allowed = is_allowed;
                }
            }
            self.first_arguments.retain(|(id, _)| !ids.contains(id));
            if name.starts_with(b"@") {
                self.other_commands.push((name.into(), is_allowed));
            }
            return Ok(());
        }
        let mut parts = name.splitn(2, |byte| *byte == b'|');
        match (parts.next().and_then(|command| catalog.ids(command)), parts.next()) {
            _ if name.starts_with(b"@") => return Err("Keyway does not know this category"),
            (Some(&[id]), Some(first))
                if is_allowed && !first.is_empty() && !first.contains(&b'|') =>
            {
                self.first_arguments.push((id, first.into()));
            }
            // The names of modules' commands have a dot. Others may be misspelled, which must not go unnoticed.
            (None, None) if name.contains(&b'.') => {
                self.other_commands.push((name.into(), is_allowed));
            }
            _ => return Err("Keyway does not know this command"),
        }
        Ok(())
    }

    pub(crate) fn allows_everything(&self) -> bool {
        self.has_all_commands && self.has_all_keys && self.has_all_channels
    }

    /// Whether this selector allows a command with any arguments.
    #[inline]
    pub(crate) fn has_command(&self, id: CommandId) -> bool {
        self.commands.get(id.index()) == Some(&true)
    }

    /// Whether this selector allows the command of a request. `command` is `None` if it is not in the table.
    pub(crate) fn allows_command(
        &self,
        table: &CommandTable,
        command: Option<&Command>,
        args: &Args<'_>,
    ) -> bool {
        let Some(command) = command else {
            let name = args.get(0).unwrap_or_default().to_ascii_lowercase();
            let categories = table.learned_categories(args);
            let named =
                self.other_commands.iter().rev().find(|(other, allows)| match &categories {
                    _ if !other.starts_with(b"@") => **other == *name,
                    Some(all) => all.iter().any(|one| *one.as_bytes() == **other),
                    // The command's categories are unknown, so it may be in any category that is removed.
                    None => !allows,
                });
            // If the name is in the catalog, the request has an unknown subcommand of a known
            // command. Only an unrestricted `+@all` allows that.
            let is_known = Catalog::get().ids(&name).is_some();
            return self.has_all_commands
                || (!is_known && named.map_or(self.has_other_commands, |(_, allowed)| *allowed));
        };
        let is_first = |(id, first): &(CommandId, Box<[u8]>)| {
            *id == command.id()
                && args.get(1).is_some_and(|given| given.eq_ignore_ascii_case(first))
        };
        self.has_command(command.id())
            || command.is_allowed_before_auth()
            || self.first_arguments.iter().any(is_first)
    }

    #[inline]
    pub(crate) fn allows_key(&self, key: &[u8], needed: KeyAccess) -> bool {
        self.has_all_keys
            || self
                .keys
                .iter()
                .any(|(pattern, access)| access.covers(needed) && pattern.matches(key))
    }

    /// Whether a channel is allowed. The pattern of a subscription must equal a pattern of the rules.
    pub(crate) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let allows =
            |own: &Pattern| if is_pattern { *own.text == *channel } else { own.matches(channel) };
        self.has_all_channels || self.channels.iter().any(allows)
    }
}
