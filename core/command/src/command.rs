//! A command or subcommand of Redis.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::value::RawValue;

use crate::Access;
use crate::data;
use crate::effect::Effect;
use crate::keys::KeyRule;
use crate::keys::KeySpec;
use crate::policy::Policy;
use crate::policy::RefusalReason;

/// The index of a command in its table. Can be used as an index into arrays of counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub(crate) u16);

impl CommandId {
    /// The index, below [`crate::CommandTable::len`].
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The command flags of Redis that the proxy uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags {
    pub(crate) write: bool,
    pub(crate) readonly: bool,
    pub(crate) no_auth: bool,
    pub(crate) no_mandatory_keys: bool,
    pub(crate) no_multi: bool,
    pub(crate) admin: bool,
    /// The data has the command's tips, and none says that its reply can vary.
    pub(crate) deterministic: bool,
}

/// A command (`get`) or a subcommand (`config|get`).
#[derive(Debug)]
pub struct Command {
    pub(crate) name: Box<str>,
    pub(crate) id: CommandId,
    pub(crate) arity: i32,
    pub(crate) flags: Flags,
    pub(crate) policy: Policy,
    /// Whether the proxy supports the command; for a container, any of its subcommands.
    pub(crate) is_supported: bool,
    /// Whether Redis 7.0 does not have the command, and the proxy cannot offer it with every server.
    pub(crate) is_newer: bool,
    /// A newer command is unknown until a server has confirmed that it exists.
    pub(crate) is_unconfirmed: AtomicBool,
    pub(crate) access: Access,
    pub(crate) hides_arguments: bool,
    /// A request with at most this number of arguments has a small reply.
    pub(crate) small_reply_args_max: usize,
    pub(crate) key_rule: KeyRule,
    pub(crate) key_specs: Vec<KeySpec>,
    /// The indexes of the subcommands of a container. Empty for other commands.
    pub(crate) sub_commands: Range<usize>,
    /// The entry in the reply to `COMMAND`, without subcommands, in the format of [`crate::data`].
    pub(crate) info: &'static RawValue,
    /// The entry in the reply to `COMMAND DOCS`, in the same format.
    pub(crate) docs: &'static RawValue,
}

impl Clone for Command {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            is_unconfirmed: AtomicBool::new(self.is_unconfirmed.load(Ordering::Relaxed)),
            key_specs: self.key_specs.clone(),
            sub_commands: self.sub_commands.clone(),
            ..*self
        }
    }
}

impl Command {
    /// The full name in lower case. Subcommands have the form `container|subcommand`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The id of the command.
    #[must_use]
    pub const fn id(&self) -> CommandId {
        self.id
    }

    /// The number of arguments, including the name; `-n` means at least `n`.
    #[must_use]
    pub const fn arity(&self) -> i32 {
        self.arity
    }

    /// How the proxy handles the command.
    #[must_use]
    pub const fn policy(&self) -> Policy {
        self.policy
    }

    /// Which servers of a group can execute the command.
    #[must_use]
    pub const fn access(&self) -> Access {
        self.access
    }

    /// Whether the arguments may contain secrets, which must not be displayed or stored.
    #[must_use]
    pub const fn hides_arguments(&self) -> bool {
        self.hides_arguments
    }

    /// Whether the reply to a request with this number of arguments (including the name) can be
    /// large, because its size depends on the values of the keys.
    #[must_use]
    pub const fn may_have_large_reply(&self, args: usize) -> bool {
        args > self.small_reply_args_max
    }

    /// Whether the command is for administrators, such as CONFIG SET.
    #[must_use]
    pub const fn is_for_administrators(&self) -> bool {
        self.flags.admin
    }

    /// Whether the command runs a script or a function.
    #[must_use]
    pub fn runs_script(&self) -> bool {
        self.name.starts_with("eval") || self.name.starts_with("fcall")
    }

    /// Whether the command can change data.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        self.flags.write
    }

    /// The greatest effect of its requests. [`crate::CommandTable::effect`] also knows other commands.
    #[must_use]
    pub fn effect(&self) -> Effect {
        match &*self.name {
            "eval" | "evalsha" | "fcall" => Effect::Write,
            "pfcount" | "publish" | "spublish" => Effect::Replicated,
            _ if self.flags.write => Effect::Write,
            _ => Effect::Read,
        }
    }

    /// Whether equal requests get the same reply from the same data, apart from the order of its elements.
    #[must_use]
    pub const fn is_deterministic(&self) -> bool {
        self.flags.deterministic
    }

    /// Whether the command never changes data, so that replicas can execute it.
    #[must_use]
    pub const fn is_readonly(&self) -> bool {
        self.flags.readonly
    }

    /// Whether clients can use the command without authentication.
    #[must_use]
    pub const fn is_allowed_before_auth(&self) -> bool {
        self.flags.no_auth
    }

    /// Whether a transaction can contain the command.
    #[must_use]
    pub const fn is_allowed_in_transaction(&self) -> bool {
        !self.flags.no_multi
    }

    /// Whether the command only exists if a server has it. Servers also describe it for COMMAND.
    #[must_use]
    pub const fn is_newer(&self) -> bool {
        self.is_newer
    }

    /// Whether requests get the error for an unknown command, as from the servers.
    #[inline]
    pub(crate) fn is_unknown(&self) -> bool {
        self.is_unconfirmed.load(Ordering::Relaxed)
    }

    /// The version that introduced the command, such as `2.6.0` for Redis, or `Valkey 9.0.0`.
    #[must_use]
    pub fn since(&self) -> String {
        self.doc("since")
    }

    /// A description of the command in one sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        self.doc("summary")
    }

    /// The group in the documentation of Redis, such as `sorted-set`.
    #[must_use]
    pub fn group(&self) -> String {
        self.doc("group")
    }

    fn doc(&self, key: &str) -> String {
        let docs = data::parse(self.docs);
        data::map_text(&docs, key).unwrap_or_default().to_owned()
    }

    /// Whether a setting (`compat`, `session_scripts`, `refused_commands`) disables the command.
    pub(crate) fn is_disabled(&self) -> bool {
        use RefusalReason::{Dialect, Listed, Scripts};
        matches!(self.policy, Policy::Refused(Dialect | Scripts | Listed))
    }

    /// Whether the proxy supports the command.
    #[must_use]
    pub const fn is_supported(&self) -> bool {
        self.is_supported
    }

    /// The name as servers write it: those of modules can have upper case letters.
    pub(crate) fn spelled_name(&self) -> Box<str> {
        let info = self.is_newer.then(|| data::parse(self.info));
        let spelled = info.as_ref().and_then(|info| data::text(data::elements(info)?.first()?));
        spelled.unwrap_or(&self.name).into()
    }

    /// The name without its container: `get` for `config|get`.
    pub(crate) fn short_name(&self) -> &str {
        self.name.split_once('|').map_or(&*self.name, |(_, short)| short)
    }

    /// The index of the only key, if a request with this number of arguments is sent unchanged to the
    /// server of this key. This applies to most requests.
    #[must_use]
    pub fn only_key(&self, args: usize) -> Option<usize> {
        let is_forwarded =
            self.policy == Policy::Keyed && self.sub_commands.is_empty() && self.takes(args);
        // MOVE is excluded: with placement rules, its key may have another slot in the new
        // database, which has to be checked first.
        let single = self.key_rule.single()?;
        if is_forwarded && !self.is_unknown() && self.name() != "move" {
            Some(single)
        } else {
            None
        }
    }

    /// Whether the command accepts this number of arguments.
    pub(crate) fn takes(&self, args: usize) -> bool {
        takes(self.arity, args)
    }

    /// Whether the command can have keys.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.key_specs.iter().any(|spec| !spec.is_not_key())
    }
}

/// Whether a command with this arity accepts this number of arguments.
pub(crate) fn takes(arity: i32, args: usize) -> bool {
    let wanted = arity.unsigned_abs() as usize;
    if arity >= 0 { args == wanted } else { args >= wanted }
}
