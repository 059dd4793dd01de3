//! Decides how to handle a request.
//!
//! The checks are in the same order as in Redis, so that an invalid request gets the same error:
//! first the name of the command, then the number of arguments, and only then the policy of the
//! proxy.
//!
//! Planning a single-key command does not allocate.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use routing::KeySpace;
use routing::SlotId;
use routing::placement::KeySlots;
use smallvec::SmallVec;

use crate::Args;
use crate::Command;
use crate::CommandTable;
use crate::Rejection;
use crate::fan_out::FanOut;
use crate::fan_out::FanOutRequest;
use crate::joined_keys::key_in_other_database;
use crate::keys;
use crate::keys::KeyPosition;
use crate::learned::Learned;
use crate::named_slot::named_slot;
use crate::policy::LocalCommand;
use crate::policy::Policy;
use crate::policy::RefusalReason;
use crate::policy::TopicKind;
use crate::sort;
use crate::sort::SortOption;
use crate::stored_values::compares_stored_value;

/// Requests without a key are sent to the backend of slot 0. Any backend could execute them.
const KEYLESS_SLOT: SlotId = match KeySpace::Codis.slot(0) {
    Some(slot) => slot,
    None => unreachable!(),
};

/// Reads whose result the proxy can compute from the values of their keys.
const MERGED: [&str; 9] =
    ["pfcount", "sdiff", "sinter", "sintercard", "sunion", "xread", "zdiff", "zinter", "zunion"];

/// Which servers of a group can execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The primary or a replica.
    Read,
    /// Only the primary.
    Write,
    /// The primary; while the slot migrates, its source. Used for messages to subscribers: every proxy
    /// has subscribed to the source, but maybe not yet to the target.
    Publish,
}

/// How to handle a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The session answers it.
    Local(LocalCommand),
    /// The request is sent unchanged to a backend of this slot.
    Forward {
        /// The slot of its keys.
        slot: SlotId,
        /// Which servers of the slot can execute it.
        access: Access,
    },
    /// The request is sent unchanged to a backend of this slot, with [`Access::Publish`]. The client
    /// receives the number of subscribers of this proxy.
    Publish {
        /// The slot of the channel.
        slot: SlotId,
        /// Whether it is a channel or a shard channel.
        kind: TopicKind,
    },
    /// A script by its digest. The request is sent unchanged, after the script if the backend may not
    /// have it.
    EvalSha {
        /// The slot of its keys, or of the first one.
        slot: SlotId,
        /// The slots of its keys if there are several. One server has all of them.
        keys: Option<Box<FanOutRequest>>,
    },
    /// The first argument is the address of a backend. The request is sent there without this
    /// argument.
    NamedBackend,
    /// The request has keys in several slots. It is split. If the command cannot be split and the
    /// dialect allows it, the server that has all these slots executes it.
    FanOut(FanOutRequest),
    /// The client receives an error.
    Reject(Rejection),
}

/// The plan for a request, and its command.
#[derive(Debug)]
pub struct Planned<'t> {
    /// The command. `None` for an unknown command or subcommand.
    pub command: Option<&'t Command>,
    /// How to handle the request.
    pub plan: Plan,
}

/// Up to this number of keys, comparing all of them is faster than hashing.
const COMPARED_KEYS_MAX: usize = 16;

impl Plan {
    /// The name of the planned command, if it uses a search index.
    #[must_use]
    pub fn search_command(&self) -> Option<&str> {
        match self {
            Self::Reject(Rejection::UnnamedKeys { command })
                if routing::placement::is_search_command(command.as_bytes()) =>
            {
                Some(command)
            }
            _ => None,
        }
    }
}

impl CommandTable {
    /// Decides how to handle a request, as if there were no placement rules.
    #[must_use]
    pub fn plan<'t>(&'t self, args: &Args<'_>) -> Planned<'t> {
        self.plan_in(args, self.key_space().into())
    }

    /// Decides how to handle a request.
    #[must_use]
    pub fn plan_in<'t>(&'t self, args: &Args<'_>, slots: KeySlots<'_>) -> Planned<'t> {
        let command = match self.resolve(args) {
            Ok(command) => command,
            Err(rejection) => {
                return Planned { command: None, plan: plan_unknown(self, rejection, args, slots) };
            }
        };
        let plan = if self.rules.compresses_values && compares_values(command, args) {
            Plan::Reject(refused_because_of_compression(&command.name))
        } else {
            plan_command(self, command, args, slots)
        };
        Planned { command: Some(command), plan }
    }

    /// Plans a request again that was refused because of compression: the server can compare its
    /// [value](crate::compared_value), which is never stored compressed.
    #[cold]
    #[must_use]
    pub fn plan_uncompressed<'t>(
        &self,
        planned: Planned<'t>,
        args: &Args<'_>,
        slots: KeySlots<'_>,
    ) -> Planned<'t> {
        match planned.command {
            Some(command) => Planned { plan: plan_command(self, command, args, slots), ..planned },
            None => planned,
        }
    }

    /// Plans a request again that was refused because of its slots. All slots are on one server, so it
    /// can execute the request.
    #[cold]
    #[must_use]
    pub fn plan_on_one_server<'t>(
        &self,
        planned: Planned<'t>,
        args: &Args<'_>,
        slots: KeySlots<'_>,
    ) -> Planned<'t> {
        match (planned.command, &planned.plan) {
            (Some(command), Plan::Reject(rejection)) if rejection.is_about_slots() => {
                Planned { command: Some(command), plan: unsplit(self, command, args, slots) }
            }
            (None, Plan::Reject(rejection)) if rejection.is_about_slots() => {
                Planned { command: None, plan: Learned::plan_on_one_server(self.key_space()) }
            }
            _ => planned,
        }
    }

    /// Whether the proxy can compute the result of a request from the values of its keys.
    #[must_use]
    pub fn can_merge(&self, planned: &Planned<'_>, args: &Args<'_>) -> bool {
        let is_apart = match &planned.plan {
            Plan::Reject(Rejection::SortBy | Rejection::SortGet) => {
                // The key of STORE is in the same slot, but the proxy only merges reads.
                return !sort::options(args).any(|option| matches!(option, SortOption::Store(_)));
            }
            Plan::Reject(rejection) => *rejection == Rejection::CrossSlot,
            Plan::FanOut(keys) => keys.kind().is_none(),
            _ => false,
        };
        is_apart
            && planned.command.is_some_and(|command| MERGED.contains(&command.name()))
            && !(planned.command.is_some_and(|command| command.name() == "xread")
                && keys::has_block_option(args))
    }

    /// Plans a request again that was refused because of its slots: the proxy reads the keys from their
    /// servers and computes the result.
    #[cold]
    #[must_use]
    pub fn plan_merged<'t>(&self, planned: Planned<'t>, args: &Args<'_>) -> Planned<'t> {
        if self.can_merge(&planned, args) {
            return Planned { plan: Plan::Local(LocalCommand::MergedKeys), ..planned };
        }
        planned
    }

    /// Returns the keys of a request in order, without duplicates.
    #[must_use]
    pub fn request_keys<'a>(&self, args: &Args<'a>) -> SmallVec<&'a [u8], 4> {
        let Ok(command) = self.resolve(args) else {
            return Learned::of(self, args).map(|learned| learned.keys(args)).unwrap_or_default();
        };
        command_keys(command, args)
    }

    /// Prepares a request with several keys for splitting by key. `None` if it has only one key or
    /// cannot be split.
    #[must_use]
    pub fn by_key(&self, args: &Args<'_>, slots: KeySlots<'_>) -> Option<FanOutRequest> {
        let kind = match self.resolve(args).map(Command::policy) {
            Ok(Policy::FanOut(kind)) => kind,
            Ok(_) => return None,
            Err(_) => Learned::of(self, args)?.fan_out()?,
        };
        FanOutRequest::by_key(slots, kind, args)
    }

    /// Finds the command or subcommand of a request. Returns the container if there is no
    /// subcommand.
    pub(crate) fn resolve(&self, args: &Args<'_>) -> Result<&Command, Rejection> {
        let name = args.get(0).unwrap_or_default();
        let command = self.lookup(name).filter(|command| !command.is_unknown());
        let command = command.ok_or_else(|| Rejection::unknown_command(args))?;
        match args.get(1) {
            Some(sub) if !command.sub_commands.is_empty() => self
                .sub_command(command, sub)
                .filter(|command| !command.is_unknown())
                .ok_or_else(|| Rejection::unknown_subcommand(name, sub)),
            _ => Ok(command),
        }
    }
}

/// Returns the keys of a request with this command in order, without duplicates.
#[must_use]
pub fn command_keys<'a>(command: &Command, args: &Args<'a>) -> SmallVec<&'a [u8], 4> {
    let mut keys: SmallVec<&[u8], 4> = SmallVec::new();
    let mut positions: SmallVec<KeyPosition, 16> = SmallVec::new();
    // If some keys cannot be found, use those before them, as in `forward_slot`.
    let _unfindable = keys::find(command, args, &mut positions);
    let named = positions.iter().filter_map(|position| args.get(position.index));
    if positions.len() <= COMPARED_KEYS_MAX {
        keys.reserve(positions.len());
        for key in named {
            // Keys of one request often differ only at their end, so comparing the last byte first
            // is faster.
            if !keys.iter().any(|known| known.last() == key.last() && *known == key) {
                keys.push(key);
            }
        }
    } else {
        let mut seen = HashSet::new();
        keys.extend(named.filter(|key| seen.insert(*key)));
    }
    keys
}

/// Plans a request with a command of the table.
#[inline(always)]
fn plan_command(
    table: &CommandTable,
    command: &Command,
    args: &Args<'_>,
    slots: KeySlots<'_>,
) -> Plan {
    if !command.takes(args.len()) {
        return Plan::Reject(Rejection::wrong_arity(command));
    }
    plan_of(slots, command, args).unwrap_or_else(|rejection| {
        unsplit_if_dialect_allows(table, rejection, command, args, slots)
    })
}

/// Plans a request whose command the table does not contain, if a server has described it.
#[cold]
fn plan_unknown(
    table: &CommandTable,
    rejection: Rejection,
    args: &Args<'_>,
    slots: KeySlots<'_>,
) -> Plan {
    let Some(learned) = Learned::of(table, args) else { return Plan::Reject(rejection) };
    learned.plan(table, args, slots)
}

/// Whether the server would compare compressed values.
fn compares_values(command: &Command, args: &Args<'_>) -> bool {
    match command.policy {
        Policy::Sort => sort::uses_stored_values(args),
        Policy::Keyed => compares_stored_value(args),
        _ => false,
    }
}

#[cold]
fn refused_because_of_compression(command: &str) -> Rejection {
    Rejection::Refused { command: command.into(), refusal: RefusalReason::Compression }
}

/// Plans a request with keys in several slots that cannot be split. Codis proxies send it to
/// the server of the first key. This is correct if that server has all of the keys.
#[cold]
fn unsplit_if_dialect_allows(
    table: &CommandTable,
    rejection: Rejection,
    command: &Command,
    args: &Args<'_>,
    slots: KeySlots<'_>,
) -> Plan {
    let is_allowed = table.dialect().ignores_slots() && !table.is_strict();
    if !is_allowed || !rejection.is_about_slots() {
        return Plan::Reject(rejection);
    }
    unsplit(table, command, args, slots)
}

/// The plan for a request with keys in several slots, if one server has all of them.
fn unsplit(table: &CommandTable, command: &Command, args: &Args<'_>, slots: KeySlots<'_>) -> Plan {
    if matches!(command.policy, Policy::Blocking | Policy::KeyedUnlessBlocking)
        && (command.policy == Policy::Blocking || keys::has_block_option(args))
    {
        return Plan::Local(LocalCommand::Blocking);
    }
    if command.policy == Policy::Sort && sort::check_patterns(slots, args).is_err() {
        // The patterns can name any key.
        return Plan::FanOut(FanOutRequest::unsplittable(slots.key_space().slots()));
    }
    let keys = table.request_keys(args);
    let slots = keys.iter().map(|key| slots.slot_of(key));
    let request = FanOutRequest::unsplittable(slots);
    if command.policy == Policy::EvalSha {
        let slot = request.slots().next().unwrap_or(KEYLESS_SLOT);
        return Plan::EvalSha { slot, keys: Some(Box::new(request)) };
    }
    Plan::FanOut(request)
}

/// Plans a request with a valid number of arguments according to the policy of its command.
#[inline]
fn plan_of(slots: KeySlots<'_>, command: &Command, args: &Args<'_>) -> Result<Plan, Rejection> {
    match command.policy {
        Policy::Keyed if slots.has_rules() && leaves_slot(slots, command, args) => {
            Err(Rejection::CrossSlot)
        }
        Policy::Keyed => forward(slots, command, args),
        Policy::Blocking => blocking(slots, command, args),
        Policy::KeyedUnlessBlocking if keys::has_block_option(args) => {
            blocking(slots, command, args)
        }
        Policy::KeyedUnlessBlocking => forward(slots, command, args),
        Policy::EvalSha => {
            forward_slot(slots, command, args).map(|slot| Plan::EvalSha { slot, keys: None })
        }
        Policy::Sort => {
            let plan = forward(slots, command, args)?;
            sort::check_patterns(slots, args)?;
            Ok(plan)
        }
        Policy::FanOut(kind) => match FanOutRequest::plan(slots, kind, args) {
            FanOut::WrongArity => Err(Rejection::wrong_arity(command)),
            FanOut::Whole => forward(slots, command, args),
            FanOut::OneSlot(slot) => Ok(Plan::Forward { slot, access: command.access }),
            FanOut::ManySlots(request) => Ok(Plan::FanOut(request)),
        },
        Policy::Local(local) => Ok(Plan::Local(local)),
        Policy::Publish(kind) => {
            let [channel, message] = [1, 2].map(|index| args.get(index).unwrap_or_default());
            // Subscribers only get a keyspace notification from the server of its key.
            let slot = if kind == TopicKind::Channel {
                slots.slot_of_notification(channel, message)
            } else {
                None
            };
            let slot = slot.unwrap_or_else(|| slots.slot_of_channel(channel));
            Ok(Plan::Publish { slot, kind })
        }
        Policy::AnyBackend => Ok(Plan::Forward { slot: KEYLESS_SLOT, access: command.access }),
        Policy::NamedSlot => {
            let slot = named_slot(args.get(1).unwrap_or_default())?;
            Ok(Plan::Forward { slot, access: Access::Write })
        }
        Policy::NamedBackend => Ok(Plan::NamedBackend),
        // A container requires a subcommand, so this is an invalid number of arguments.
        Policy::Container => Err(Rejection::wrong_arity(command)),
        Policy::Operator(_) => without_operators(command, args),
        Policy::ClusterSlot if command.is_supported && slots.key_space() == KeySpace::Cluster => {
            // An invalid slot is forwarded, too, so that a node returns its own error text.
            let number = args.get(2).and_then(|slot| std::str::from_utf8(slot).ok()?.parse().ok());
            let slot =
                number.and_then(|number| KeySpace::Cluster.slot(number)).unwrap_or(KEYLESS_SLOT);
            Ok(Plan::Forward { slot, access: Access::Write })
        }
        Policy::Cluster(_) | Policy::ClusterSlot | Policy::ClusterDisabled => {
            Err(Rejection::ClusterDisabled)
        }
        Policy::Refused(refusal) => Err(Rejection::refused(command, refusal)),
    }
}

/// Refuses a command for operators, except a CONFIG SET that may change nothing.
#[cold]
fn without_operators(command: &Command, args: &Args<'_>) -> Result<Plan, Rejection> {
    if command.name() == "config|set" && crate::ServerParameter::assignments(args).is_some() {
        return Ok(Plan::Local(LocalCommand::ConfigCompare));
    }
    Err(Rejection::refused(command, RefusalReason::OperatorCommands))
}

/// Whether MOVE or COPY would write a key that has another slot in its new database.
fn leaves_slot(slots: KeySlots<'_>, command: &Command, args: &Args<'_>) -> bool {
    key_in_other_database(command, args).is_some_and(|(database, key)| {
        slots.in_database(database).slot_of(key) != slots.slot_of(args.get(1).unwrap_or_default())
    })
}

/// Runs a command that may block, if its keys are all in the same slot.
fn blocking(slots: KeySlots<'_>, command: &Command, args: &Args<'_>) -> Result<Plan, Rejection> {
    forward(slots, command, args).map(|_| Plan::Local(LocalCommand::Blocking))
}

/// Forwards a request whose keys are all in the same slot.
fn forward(slots: KeySlots<'_>, command: &Command, args: &Args<'_>) -> Result<Plan, Rejection> {
    let access = command.access;
    if let Some(index) = command.key_rule.single() {
        let slot = args.get(index).map_or(KEYLESS_SLOT, |key| slots.slot_of(key));
        return Ok(Plan::Forward { slot, access });
    }
    forward_slot(slots, command, args).map(|slot| Plan::Forward { slot, access })
}

/// The slot of a request whose keys are all in the same slot.
fn forward_slot(
    slots: KeySlots<'_>,
    command: &Command,
    args: &Args<'_>,
) -> Result<SlotId, Rejection> {
    let mut positions: SmallVec<KeyPosition, 16> = SmallVec::new();
    // If some keys cannot be found, use those before them: PFMERGE is valid with only a
    // destination. In all other cases the request is invalid. It is forwarded anyway, so that Redis
    // 7.0 returns its own error text, before it executes anything.
    let _unfindable = keys::find(command, args, &mut positions);
    let keys = positions.iter().filter_map(|key| args.get(key.index));
    let mut all = keys.map(|key| slots.slot_of(key));
    let slot = all.next().unwrap_or_else(|| slots.slot_without_key());
    if all.any(|other| other != slot) {
        return Err(Rejection::CrossSlot);
    }
    Ok(slot)
}
