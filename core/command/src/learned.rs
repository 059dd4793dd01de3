//! Commands that the table does not contain: those of modules and of future servers.
//!
//! The servers describe them in the reply to `COMMAND INFO`, from which [`Learned`] is read. A session asks
//! for each unknown name once; all workers share the result.
//!
//! ```text
//! JSON.SET k $ 1 ─► plan: unknown ─► name_to_learn ─► COMMAND INFO json.set ─► learn ─► plan: forward to the slot of k
//! ```
//!
//! Only commands whose keys are known and that do not concern the connection are forwarded. If one server
//! has all slots, their keys may be unknown. `modules.rs` corrects the descriptions of some modules.
//!
//! The newer commands of the table are confirmed in the same way. Until then they are unknown, so clients of an
//! older server get the errors of that server, also for a wrong number of arguments and in transactions.
//!
//! This crate has no clock, so the callers pass the time.
//!
//! Bounds: [`NAMES_MAX`] names of at most [`NAME_BYTES_MAX`] bytes.

mod modules;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::PoisonError;
use std::sync::RwLock;
use std::sync::atomic::Ordering;

use resp::value::Value as Reply;
use routing::KeySpace;
use routing::placement::KeySlots;
use serde_json::Value;
use smallvec::SmallVec;

use crate::Access;
use crate::Args;
use crate::CommandTable;
use crate::FanOutRequest;
use crate::Plan;
use crate::Rejection;
use crate::command::takes;
use crate::data;
use crate::fan_out::FanOut;
use crate::keys;
use crate::keys::KeyPosition;
use crate::keys::KeySpec;
use crate::policy::FanOutKind;
use crate::policy::RefusalReason;
use modules::Correction;
pub use modules::module_keys;

/// The maximum number of names that are remembered. At the limit, the names that no server has
/// described are forgotten first. If that frees no room, all are, and are asked for again.
const NAMES_MAX: usize = 1024;

/// Longer names are never asked for.
const NAME_BYTES_MAX: usize = 64;

/// How long a name is considered unknown. After that, the servers are asked again.
const UNKNOWN_MS: u64 = 10_000;

/// How long a name is considered unknown if no server has answered.
const UNANSWERED_MS: u64 = 500;

/// Commands with these flags or categories may change the connection, which clients share, or block it. A renamed
/// command for scripts would bypass the rules for scripts.
const UNFIT: [&str; 7] =
    ["blocking", "pubsub", "@blocking", "@connection", "@pubsub", "@scripting", "@transaction"];

/// The flag and the category of commands for administrators.
const FOR_ADMINISTRATORS: [&str; 2] = ["admin", "@admin"];

/// What the servers have replied to `COMMAND INFO` with one name.
#[derive(Debug)]
pub enum Description {
    /// The entry of a server that has the command.
    Found(Reply),
    /// The servers do not have the command.
    Missing,
    /// There are no servers, or they refuse the request.
    Unavailable,
    /// No server has answered.
    Unanswered,
}

impl CommandTable {
    /// The name that the servers should describe before this request is planned. `None` if the dialect
    /// forbids it: the servers of Codis know commands such as SLOTSDEL.
    #[must_use]
    pub fn name_to_learn<'a>(&'a self, args: &Args<'a>, now_ms: u64) -> Option<&'a [u8]> {
        let given = args.get(0)?;
        let name = match self.lookup(given) {
            None => Learned::is_name(given).then_some(given)?,
            Some(command) if command.is_unknown() => command.name.as_bytes(),
            Some(container) => {
                let command = self.sub_command(container, args.get(1)?)?;
                command.is_unknown().then_some(command.name.as_bytes())?
            }
        };
        (!self.dialect().forbids_name(given) && self.learned.must_learn(name, now_ms))
            .then_some(name)
    }

    /// Whether it is not known if the servers have the command of a request, because none has answered.
    #[must_use]
    pub fn is_unanswered(&self, args: &Args<'_>) -> bool {
        let entries = self.learned.0.read().unwrap_or_else(PoisonError::into_inner);
        let name = args.get(0).filter(|name| name.len() <= NAME_BYTES_MAX).unwrap_or_default();
        matches!(entries.get(&*name.to_ascii_lowercase()), Some(Entry::Unanswered { .. }))
    }

    /// The ACL categories, with their `@`, of a request whose command is not in the table. `None` if no server has named them.
    #[must_use]
    pub fn learned_categories(&self, args: &Args<'_>) -> Option<Vec<Box<str>>> {
        let learned = Learned::of(self, args)?;
        Some(
            [learned.categories.as_deref()?, learned.called(args).ok()?.categories.as_deref()?]
                .concat(),
        )
    }

    /// Stores what the servers have replied about a name. Without a reply, a command of the table is
    /// assumed to exist: a server that lacks it returns the error itself.
    pub fn learn(&self, name: &[u8], description: &Description, now_ms: u64) {
        match (self.lookup_full(name), description) {
            (
                Some(command),
                Description::Found(_) | Description::Unavailable | Description::Unanswered,
            ) => {
                for command in self.sub_commands(command).iter().chain([command]) {
                    command.is_unconfirmed.store(false, Ordering::Relaxed);
                }
            }
            (None, Description::Found(info)) => self.learned.learn(name, Some(info), now_ms),
            (None, Description::Unanswered) => {
                self.learned.insert(
                    name,
                    Entry::Unanswered { until_ms: now_ms.saturating_add(UNANSWERED_MS) },
                );
            }
            (_, Description::Missing | Description::Unavailable) => {
                self.learned.learn(name, None, now_ms);
            }
        }
    }
}

/// A command as a server describes it.
#[derive(Debug)]
pub(crate) struct Learned {
    name: Box<str>,
    arity: i32,
    access: Access,
    /// The ACL categories. `None` before Redis 6.
    categories: Option<Vec<Box<str>>>,
    /// Why the command is never forwarded.
    refusal: Option<RefusalReason>,
    correction: Option<Correction>,
    /// `None` if the positions of its keys are unknown.
    key_specs: Option<Vec<KeySpec>>,
    sub_commands: Vec<Learned>,
}

/// What is known about a name.
#[derive(Clone, Debug)]
enum Entry {
    Known(Arc<Learned>),
    /// No server knows the name.
    Unknown {
        until_ms: u64,
    },
    /// No server has answered.
    Unanswered {
        until_ms: u64,
    },
}

/// What the servers have said about commands that the table does not contain, by name.
#[derive(Debug, Default)]
pub(crate) struct LearnedCommands(RwLock<HashMap<Box<[u8]>, Entry>>);

impl Clone for LearnedCommands {
    fn clone(&self) -> Self {
        Self(RwLock::new(self.0.read().unwrap_or_else(PoisonError::into_inner).clone()))
    }
}

impl LearnedCommands {
    pub(crate) fn find(&self, args: &Args<'_>) -> Option<Arc<Learned>> {
        let name = args.get(0).filter(|name| name.len() <= NAME_BYTES_MAX)?.to_ascii_lowercase();
        match self.0.read().unwrap_or_else(PoisonError::into_inner).get(&*name)? {
            Entry::Known(learned) => Some(Arc::clone(learned)),
            Entry::Unknown { .. } | Entry::Unanswered { .. } => None,
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.0.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(crate) fn must_learn(&self, name: &[u8], now_ms: u64) -> bool {
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        match entries.get(&*name.to_ascii_lowercase()) {
            None => true,
            Some(Entry::Known(_)) => false,
            Some(Entry::Unknown { until_ms } | Entry::Unanswered { until_ms }) => {
                *until_ms <= now_ms
            }
        }
    }

    pub(crate) fn learn(&self, name: &[u8], info: Option<&Reply>, now_ms: u64) {
        let learned = info.and_then(|info| Learned::read(&json(info)));
        let entry = match learned {
            Some(learned) => Entry::Known(Arc::new(learned)),
            None => Entry::Unknown { until_ms: now_ms.saturating_add(UNKNOWN_MS) },
        };
        self.insert(name, entry);
    }

    fn insert(&self, name: &[u8], entry: Entry) {
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= NAMES_MAX {
            entries.retain(|_, entry| matches!(entry, Entry::Known(_)));
        }
        if entries.len() >= NAMES_MAX {
            entries.clear();
        }
        entries.insert(name.to_ascii_lowercase().into(), entry);
    }
}

impl Learned {
    /// Whether the servers have described the command of a request as one that only reads.
    pub(crate) fn is_read(table: &CommandTable, args: &Args<'_>) -> bool {
        Self::of(table, args).is_some_and(|learned| {
            learned.called(args).is_ok_and(|called| called.access == Access::Read)
        })
    }

    /// The description of a request's command, if that is not in the table.
    pub(crate) fn of(table: &CommandTable, args: &Args<'_>) -> Option<Arc<Self>> {
        args.get(0).filter(|name| table.lookup(name).is_none())?;
        table.learned.find(args)
    }

    /// Whether a command can have this name.
    fn is_name(name: &[u8]) -> bool {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.iter().all(u8::is_ascii_graphic)
            && !name.contains(&b'|')
    }

    /// Reads an entry of the reply to `COMMAND INFO`. Servers before 7.0 have no key specs.
    fn read(info: &Value) -> Option<Self> {
        // The fields: 0 name, 1 arity, 2 flags, 3 to 5 the first key, the last key and the step, 6
        // ACL categories, 8 key specs, 9 subcommands.
        let fields = data::elements(info)?;
        let number = |index: usize| fields.get(index).and_then(Value::as_i64);
        let flags: Vec<&str> = data::texts(fields.get(2)?).collect();
        let categories = fields.get(6).into_iter().flat_map(data::texts);
        let marks: Vec<&str> = flags.iter().copied().chain(categories).collect();
        let has_any = |wanted: &[&str]| marks.iter().any(|mark| wanted.contains(mark));
        let refusal = if has_any(&FOR_ADMINISTRATORS) {
            Some(RefusalReason::OperatorOnly)
        } else {
            has_any(&UNFIT).then_some(RefusalReason::SharedConnection)
        };
        let name = data::text(fields.first()?)?.to_ascii_lowercase();
        let correction = Correction::of(&name);
        let key_specs = match fields.get(8).and_then(data::elements) {
            Some(specs) => specs.iter().map(KeySpec::read).collect::<Option<Vec<_>>>(),
            None => KeySpec::range(number(3)?, number(4)?, number(5)?)
                .map(|spec| Vec::from_iter([spec])),
        };
        // With `movablekeys`, a module computes the positions of its keys itself, so the described
        // ones cannot be trusted.
        let is_computed = flags.contains(&"movablekeys") && flags.contains(&"module");
        let key_specs = key_specs.filter(|specs| {
            !specs.is_empty() && !is_computed && specs.iter().all(KeySpec::is_complete)
        });
        let key_specs = correction.and_then(corrected_keys).or(key_specs);
        let sub_commands = fields.get(9).and_then(data::elements).unwrap_or_default();
        Some(Self {
            name: name.into(),
            arity: i32::try_from(number(1)?).ok()?,
            access: if flags.contains(&"readonly") { Access::Read } else { Access::Write },
            categories: fields.get(6).map(|all| data::texts(all).map(Box::from).collect()),
            refusal,
            correction,
            key_specs,
            sub_commands: sub_commands.iter().filter_map(Self::read).collect(),
        })
    }

    /// The command or its subcommand.
    fn called(&self, args: &Args<'_>) -> Result<&Self, Rejection> {
        if self.sub_commands.is_empty() {
            return Ok(self);
        }
        let Some(sub) = args.get(1) else { return Ok(self) };
        let is_called = |known: &&Self| {
            let short = known.name.split_once('|').map_or(&*known.name, |(_, short)| short);
            short.as_bytes().eq_ignore_ascii_case(sub)
        };
        let found = self.sub_commands.iter().find(is_called);
        found.ok_or_else(|| Rejection::unknown_subcommand(args.get(0).unwrap_or_default(), sub))
    }

    /// The keys of a request, as far as they are known.
    pub(crate) fn keys<'a>(&self, args: &Args<'a>) -> SmallVec<&'a [u8], 4> {
        let mut positions: SmallVec<KeyPosition, 16> = SmallVec::new();
        let specs = self.called(args).ok().and_then(|called| called.key_specs.as_ref());
        // An invalid request has no keys, or only some. The server returns the error.
        let _unfindable = specs.map(|specs| keys::find_by_specs(specs, args, &mut positions));
        let mut found = SmallVec::new();
        for key in positions.iter().filter_map(|position| args.get(position.index)) {
            if !found.contains(&key) {
                found.push(key);
            }
        }
        found
    }

    /// How the command is split, if it can be.
    pub(crate) fn fan_out(&self) -> Option<FanOutKind> {
        (self.correction == Some(Correction::JsonMget)).then_some(FanOutKind::JsonMget)
    }

    /// How to handle a request.
    pub(crate) fn plan(&self, table: &CommandTable, args: &Args<'_>, slots: KeySlots<'_>) -> Plan {
        let called = match self.called(args) {
            Ok(called) => called,
            Err(rejection) => return Plan::Reject(rejection),
        };
        let command = called.name.clone();
        if !takes(called.arity, args.len()) {
            return Plan::Reject(Rejection::WrongArity { command });
        }
        let listed = table.is_refused(&command).then_some(RefusalReason::Listed);
        let blocks = called.correction.is_some_and(|correction| correction.blocks(args));
        let blocks = blocks.then_some(RefusalReason::SharedConnection);
        if let Some(refusal) = listed.or(called.refusal).or(blocks) {
            return Plan::Reject(Rejection::Refused { command, refusal });
        }
        if called.correction == Some(Correction::AllKeys) {
            return Plan::Reject(Rejection::UnnamedKeys { command });
        }
        if let Some(kind) = called.fan_out()
            && let FanOut::ManySlots(request) = FanOutRequest::plan(slots, kind, args)
        {
            return Plan::FanOut(request);
        }
        let keys = self.keys(args);
        let mut slots = keys.iter().map(|key| slots.slot_of(key));
        let Some(slot) = slots.next() else {
            return Plan::Reject(Rejection::UnknownKeys { command });
        };
        if slots.any(|other| other != slot) {
            return Plan::Reject(Rejection::CrossSlot);
        }
        Plan::Forward { slot, access: called.access }
    }

    /// How to handle a request that was refused because of its slots, if one server has all slots.
    pub(crate) fn plan_on_one_server(key_space: KeySpace) -> Plan {
        Plan::FanOut(FanOutRequest::unsplittable(key_space.slots()))
    }
}

/// The positions of the keys according to a correction. `None` if the description of the server applies.
fn corrected_keys(correction: Correction) -> Option<Vec<KeySpec>> {
    Some(match correction {
        Correction::AllKeys => Vec::new(),
        Correction::JsonMget => vec![KeySpec::range(1, -2, 1)?],
        Correction::Keys(first, last, step) => vec![KeySpec::range(first, last, step)?],
        Correction::Merge => vec![KeySpec::range(1, 1, 1)?, KeySpec::counted(2)],
        Correction::BlockOption => return None,
    })
}

/// Converts a reply to the format of the data files.
fn json(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) => Value::String(format!("+{text}")),
        Reply::Bulk(text) => Value::String(format!("${}", String::from_utf8_lossy(text))),
        Reply::Integer(number) => Value::from(*number),
        Reply::Array(items) | Reply::Set(items) => Value::Array(items.iter().map(json).collect()),
        _ => Value::Null,
    }
}
