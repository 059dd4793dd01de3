//! Decides whether a user may send a request.

use command::{Args, Command, CommandId, CommandTable, KeyAccess};

use crate::selector::Selector;

/// What a user may access without any restriction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum UserScope {
    /// Only what its rules name.
    #[default]
    Limited,
    /// `~*`, without selectors.
    AllKeys,
    /// `+@all ~* &*`, in all databases.
    Everything,
}

/// What a user may not access. Of several selectors, the one that has allowed the most is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial<'a> {
    /// The command.
    Command,
    /// This key. It is empty if the keys cannot be found.
    Key(&'a [u8]),
    /// This channel.
    Channel(&'a [u8]),
}

/// The permissions of a user. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPermissions {
    root: Selector,
    others: Vec<Selector>,
}

impl AclPermissions {
    /// Applies a rule of `ACL SETUSER` that concerns permissions. A selector is one rule with its parentheses.
    ///
    /// # Errors
    /// The rule is invalid, or not understood. The permissions must not be used then.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match rule {
            [b'(', inner @ .., b')'] => {
                // Servers would remove the quotes, and so understand the rule differently.
                if inner.iter().any(|byte| b"\"'".contains(byte)) {
                    return Err("a selector cannot contain quotes");
                }
                let mut selector = Selector::default();
                let words = inner.split(|byte| *byte == b' ');
                words.filter(|word| !word.is_empty()).try_for_each(|word| selector.apply(word))?;
                self.others.push(selector);
            }
            _ if rule.eq_ignore_ascii_case(b"clearselectors") => self.others.clear(),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    /// The permissions of these rules. `None` if one is not understood.
    #[must_use]
    pub fn of(rules: &[Vec<u8>]) -> Option<Self> {
        let mut permissions = Self::default();
        rules.iter().try_for_each(|rule| permissions.apply(rule)).ok().map(|()| permissions)
    }

    /// What the user may access without any restriction.
    #[must_use]
    pub fn scope(&self) -> UserScope {
        if self.root.allows_everything() {
            UserScope::Everything
        } else if self.root.has_all_keys && self.others.is_empty() {
            UserScope::AllKeys
        } else {
            UserScope::Limited
        }
    }

    #[inline]
    fn selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.others)
    }

    /// Checks a request. `command` is the command in the request's plan.
    ///
    /// # Errors
    /// No selector allows the request's command with all its keys and channels.
    pub fn check<'a>(
        &self,
        table: &CommandTable,
        command: Option<&Command>,
        args: &Args<'a>,
    ) -> Result<(), Denial<'a>> {
        let arg = |index| args.get(index).unwrap_or_default();
        let keys: Option<Vec<(&[u8], KeyAccess)>> = match command {
            Some(command) => command
                .needed_keys(args)
                .map(|keys| keys.iter().map(|(at, access)| (arg(*at), *access)).collect()),
            None => Some(
                table.request_keys(args).into_iter().map(|key| (key, KeyAccess::ALL)).collect(),
            ),
        };
        let (channels, are_patterns) =
            command.map(|command| command.needed_channels(args.len())).unwrap_or_default();
        let denial_of = |selector: &Selector| {
            if !selector.allows_command(table, command, args) {
                return Some(Denial::Command);
            }
            let key = match &keys {
                Some(keys) => keys
                    .iter()
                    .find(|(key, needed)| !selector.allows_key(key, *needed))
                    .map(|(key, _)| *key),
                None => (!selector.has_all_keys).then_some(&b""[..]),
            };
            let channel = || {
                channels
                    .clone()
                    .map(arg)
                    .find(|channel| !selector.allows_channel(channel, are_patterns))
            };
            key.map(Denial::Key).or_else(|| channel().map(Denial::Channel))
        };
        // A selector that allows the request has no denial, so `?` ends the search with `None`.
        // Otherwise the greatest denial remains: that of the selector which has allowed the most.
        let denial = self
            .selectors()
            .try_fold(Denial::Command, |most, selector| Some(most.max(denial_of(selector)?)));
        denial.map_or(Ok(()), Err)
    }

    /// Whether a request with one key and no channel is allowed whatever its other arguments are.
    #[must_use]
    #[inline]
    pub fn allows_key(&self, command: CommandId, key: &[u8], needed: KeyAccess) -> bool {
        self.selectors()
            .any(|selector| selector.has_command(command) && selector.allows_key(key, needed))
    }

    /// Whether a subscription may continue.
    #[must_use]
    pub fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.selectors().any(|selector| selector.allows_channel(channel, is_pattern))
    }
}
