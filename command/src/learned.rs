//! Commands that the table does not contain: those of modules and of newer servers.
//!
//! The servers describe them in the reply to `COMMAND INFO`, from which [`Learned`] is read. A session asks
//! for each unknown name once; all workers share the result.
//!
//! ```text
//! JSON.SET k $ 1 ─► plan: unknown ─► must_learn ─► COMMAND INFO json.set ─► learn ─► plan: forward to the slot of k
//! ```
//!
//! Only commands whose keys are known and that do not concern the connection are forwarded. If one server
//! has all slots, their keys may be unknown.
//!
//! This crate has no clock, so the callers pass the time.
//!
//! Bounds: [`NAMES_MAX`] names of at most [`NAME_BYTES_MAX`] bytes.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::PoisonError;
use std::sync::RwLock;

use resp::value::Value as Reply;
use routing::KeySpace;
use serde_json::Value;
use smallvec::SmallVec;

use crate::Access;
use crate::Args;
use crate::FanOutRequest;
use crate::Plan;
use crate::Rejection;
use crate::command::takes;
use crate::data;
use crate::keys;
use crate::keys::KeyPosition;
use crate::keys::KeySpec;
use crate::policy::RefusalReason;

/// The most names that are remembered. If there are more, all are forgotten and asked for again.
const NAMES_MAX: usize = 1024;

/// Longer names are never asked for.
const NAME_BYTES_MAX: usize = 64;

/// How long a name is considered unknown. After that, the servers are asked again.
const UNKNOWN_MS: u64 = 10_000;

/// Commands with these flags or categories may change the connection, which clients share, or block it. A renamed
/// command for scripts would bypass the rules for scripts.
const UNFIT: [&str; 9] = [
    "admin",
    "blocking",
    "pubsub",
    "@admin",
    "@blocking",
    "@connection",
    "@pubsub",
    "@scripting",
    "@transaction",
];

/// A command as a server describes it.
#[derive(Debug)]
pub(crate) struct Learned {
    name: Box<str>,
    arity: i32,
    access: Access,
    is_fit: bool,
    /// `None` if the positions of its keys are unknown.
    key_specs: Option<Vec<KeySpec>>,
    sub_commands: Vec<Learned>,
}

/// What is known about a name.
#[derive(Debug)]
enum Entry {
    Known(Arc<Learned>),
    /// No server knows it.
    Unknown {
        until_ms: u64,
    },
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct LearnedCommands(RwLock<HashMap<Box<[u8]>, Entry>>);

impl LearnedCommands {
    pub(crate) fn find(&self, args: &Args<'_>) -> Option<Arc<Learned>> {
        let name = args.get(0).filter(|name| name.len() <= NAME_BYTES_MAX)?.to_ascii_lowercase();
        match self.0.read().unwrap_or_else(PoisonError::into_inner).get(&*name)? {
            Entry::Known(learned) => Some(Arc::clone(learned)),
            Entry::Unknown { .. } => None,
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.0.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(crate) fn must_learn(&self, name: &[u8], now_ms: u64) -> bool {
        let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.iter().all(u8::is_ascii_graphic)
            && !name.contains(&b'|');
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        is_name
            && match entries.get(&*name.to_ascii_lowercase()) {
                None => true,
                Some(Entry::Known(_)) => false,
                Some(Entry::Unknown { until_ms }) => *until_ms <= now_ms,
            }
    }

    pub(crate) fn learn(&self, name: &[u8], info: Option<&Reply>, now_ms: u64) {
        let learned = info.and_then(|info| Learned::read(&json(info)));
        let entry = match learned {
            Some(learned) => Entry::Known(Arc::new(learned)),
            None => Entry::Unknown { until_ms: now_ms.saturating_add(UNKNOWN_MS) },
        };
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
    /// Reads an entry of the reply to `COMMAND INFO`. Servers before 7.0 have no key specs.
    fn read(info: &Value) -> Option<Self> {
        let fields = data::elements(info)?;
        let number = |index: usize| fields.get(index).and_then(Value::as_i64);
        let flags: Vec<&str> = data::texts(fields.get(2)?).collect();
        let categories = fields.get(6).into_iter().flat_map(data::texts);
        let is_fit = !flags.iter().copied().chain(categories).any(|flag| UNFIT.contains(&flag));
        let key_specs = match fields.get(8).and_then(data::elements) {
            Some(specs) => specs.iter().map(KeySpec::read).collect::<Option<Vec<_>>>(),
            None => KeySpec::range(number(3)?, number(4)?, number(5)?)
                .map(|spec| Vec::from_iter([spec])),
        };
        // With this flag, a module computes the positions itself.
        let is_computed = flags.contains(&"movablekeys") && flags.contains(&"module");
        let key_specs = key_specs.filter(|specs| {
            !specs.is_empty() && !is_computed && specs.iter().all(KeySpec::is_complete)
        });
        let sub_commands = fields.get(9).and_then(data::elements).unwrap_or_default();
        Some(Self {
            name: data::text(fields.first()?)?.to_ascii_lowercase().into(),
            arity: i32::try_from(number(1)?).ok()?,
            access: if flags.contains(&"readonly") { Access::Read } else { Access::Write },
            is_fit,
            key_specs,
            sub_commands: sub_commands.iter().filter_map(Self::read).collect(),
        })
    }

    /// The command or its subcommand.
    fn called(&self, args: &Args<'_>) -> Result<&Self, Rejection> {
        let Some(sub) = args.get(1).filter(|_| !self.sub_commands.is_empty()) else {
            return Ok(self);
        };
        let is_called = |known: &&Self| {
            let short = known.name.split_once('|').map_or(&*known.name, |(_, short)| short);
            short.as_bytes().eq_ignore_ascii_case(sub)
        };
        let found = self.sub_commands.iter().find(is_called);
        found.ok_or_else(|| Rejection::unknown_subcommand(args.get(0).unwrap_or_default(), sub))
    }

    /// The keys of a request, as far as they are known.
    pub(crate) fn keys<'a>(&self, args: &Args<'a>) -> SmallVec<[&'a [u8]; 4]> {
        let mut positions: SmallVec<[KeyPosition; 16]> = SmallVec::new();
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

    /// How to handle a request.
    pub(crate) fn plan(&self, key_space: KeySpace, args: &Args<'_>) -> Plan {
        let called = match self.called(args) {
            Ok(called) => called,
            Err(rejection) => return Plan::Reject(rejection),
        };
        let command = called.name.clone();
        if !takes(called.arity, args.len()) {
            return Plan::Reject(Rejection::WrongArity { command });
        }
        if !called.is_fit {
            return Plan::Reject(Rejection::Refused {
                command,
                refusal: RefusalReason::SharedConnection,
            });
        }
        let keys = self.keys(args);
        let mut slots = keys.iter().map(|key| key_space.slot_of(key));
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
