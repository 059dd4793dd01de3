//! Finds slots of the same servers in the default directories of other proxies of this machine.
//!
//! The default `state_dir` depends on `product_name` and `admin_addr`. After a change of one of them, a proxy would
//! start without the slots that have migrated, and clients would miss their keys.
//!
//! | this proxy       | is compared with directories that                          | does not start if a slot      |
//! |------------------|------------------------------------------------------------|-------------------------------|
//! | has no slots yet | have one of its servers                                    | has other servers there       |
//! | has saved slots  | began with its slots, and have changed since it last saved | has migrated completely there |
//!
//! Only one directory decides: the one with the latest slot update. So proxies with the same slots start, also
//! during a migration, and the directory of a retired proxy does not stop the others. A proxy that has
//! migrated slots together with others always restarts, because it gets newer slots from them.
//!
//! Bounds: two files are read for each directory, once at start.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use config::{Config, StatePath};
use routing::{BackendAddr, SlotAssignment, SlotId, SlotTable};
use slog::{Logger, warn};

use super::{RefusedStart, is_same};
use crate::process::state_path::base;
use crate::state::{SLOTS_FILE, SavedSlots, read_joined};

/// A directory with other slots for the servers of this proxy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OtherState {
    dir: PathBuf,
    own_dir: Option<PathBuf>,
    /// The first slot that differs, with its servers there and in this proxy.
    slot: SlotId,
    there: Vec<String>,
    here: Vec<String>,
}

impl std::error::Error for OtherState {}

impl fmt::Display for OtherState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        let slot = self.slot.number();
        let there = self.there.join(" and ");
        let here = self.here.join(" and ");
        writeln!(
            f,
            "`{dir}` has other slots for these servers, so clients could miss keys: slot {slot} \
             is on {there}, but this proxy would use {here}\n\
             each `product_name` and `admin_addr` has its own default `state_dir`"
        )?;
        match &self.own_dir {
            Some(own) => writeln!(
                f,
                "if this proxy replaces the stopped proxy of that directory, take over its \
                 state:\n  \
                 mv \"{dir}\"/*.json \"{}\"",
                own.display()
            )?,
            None => writeln!(
                f,
                "if this proxy replaces the stopped proxy of that directory, set \
                 KEYWAY_STATE_DIR=\"{dir}\""
            )?,
        }
        write!(
            f,
            "to run both proxies, start with the same slots:\n  \
             keyway proxy --fillslots \"{dir}/{SLOTS_FILE}\"\n\
             if that directory is outdated, delete its slots:\n  \
             rm \"{dir}\"/*.json\n\
             to start without access to such keys, set KEYWAY_ALLOW_STRAY_KEYS=true"
        )
    }
}

/// The slots in a directory.
struct Stored {
    dir: PathBuf,
    current: SlotTable,
    first: SlotTable,
    saved_at: Option<SystemTime>,
}

impl Stored {
    /// Reads the slots in a directory. Returns `None` if it has none.
    fn read(dir: PathBuf) -> anyhow::Result<Option<Self>> {
        let SavedSlots { current, first } = SavedSlots::read(&dir)?;
        let saved_at = saved_at(&dir);
        Ok(current.map(|current| {
            let first = first.unwrap_or_else(|| current.clone());
            Self { dir, current, first, saved_at }
        }))
    }

    fn has_changed(&self) -> bool {
        !is_same(&self.first, &self.current)
    }
}

/// Refuses the start with `table` if another directory has other slots. `first`: the slots of the first start, unless
/// this is the first start.
pub(crate) fn check(
    config: &Config,
    own_dir: Option<&Path>,
    table: &SlotTable,
    first: Option<&SlotTable>,
    log: &Logger,
) -> Result<(), RefusedStart> {
    if config.state_dir == StatePath::Off {
        return Ok(());
    }
    let others = others(own_dir, log);
    if first.is_none() && !config.allow_stray_keys {
        check_not_joined(table, &others)?;
        check_rules(table, &others)?;
    }
    let found = match first {
        None => at_first_start(table, &others),
        Some(first) => at_restart(table, first, own_dir.and_then(saved_at), &others),
    };
    let Some((other, slot)) = found else { return Ok(()) };
    if config.allow_stray_keys {
        warn!(log, "another directory has other slots for these servers: clients could miss keys";
            "directory" => %other.dir.display());
        return Ok(());
    }
    Err(RefusedStart::OtherState(Box::new(OtherState {
        dir: other.dir.clone(),
        own_dir: own_dir.map(Path::to_owned),
        slot,
        there: servers(other.current.assignment(slot)),
        here: servers(table.assignment(slot)),
    })))
}

/// Refuses a first start that has the slots of another proxy but other placement rules, because clients could
/// miss keys.
fn check_rules(table: &SlotTable, others: &[Stored]) -> Result<(), RefusedStart> {
    let same = others
        .iter()
        .filter(|other| is_same(&other.current, table))
        .max_by_key(|other| other.saved_at);
    let Some(other) = same.filter(|other| other.current.rules() != table.rules()) else {
        return Ok(());
    };
    let dir = other.dir.display();
    Err(RefusedStart::StrayKeys(format!(
        "`{dir}` has other placement rules for these servers, so clients could miss keys\n\
         to run both proxies, start with the same slots and rules:\n  keyway proxy --fillslots \"{dir}/{SLOTS_FILE}\"\n\
         if that directory is outdated, delete its slots:\n  rm \"{dir}\"/*.json"
    )))
}

/// Refuses a first start over servers that a dashboard manages. Even equal slots would miss its next migration.
fn check_not_joined(table: &SlotTable, others: &[Stored]) -> Result<(), RefusedStart> {
    let own = all_servers(table);
    let has_own =
        |other: &&Stored| all_servers(&other.current).iter().any(|server| own.contains(server));
    let refusal = |other: &Stored| {
        Some(RefusedStart::joined(&other.dir, &read_joined(&other.dir).ok().flatten()?))
    };
    others.iter().filter(has_own).find_map(refusal).map_or(Ok(()), Err)
}

/// All default directories with slots, except that of this proxy.
fn others(own_dir: Option<&Path>, log: &Logger) -> Vec<Stored> {
    let entries = base(|name| std::env::var_os(name)).and_then(|base| fs::read_dir(base).ok());
    let own = own_dir.and_then(|dir| dir.canonicalize().ok());
    let dirs = entries.into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |dir| {
        Stored::read(dir).unwrap_or_else(|error| {
            warn!(log, "the slots of another proxy cannot be compared with those of this one";
                "error" => format!("{error:#}"));
            None
        })
    };
    dirs.filter(|dir| dir.is_dir() && dir.canonicalize().ok() != own).filter_map(read).collect()
}

fn saved_at(dir: &Path) -> Option<SystemTime> {
    fs::metadata(dir.join(SLOTS_FILE)).and_then(|metadata| metadata.modified()).ok()
}

fn at_first_start<'a>(table: &SlotTable, others: &'a [Stored]) -> Option<(&'a Stored, SlotId)> {
    let own = all_servers(table);
    let has_own = |table| all_servers(table).iter().any(|server| own.contains(server));
    let related = others.iter().filter(|other| has_own(&other.current) || has_own(&other.first));
    // A directory whose slots have changed takes precedence; among equals, the latest one decides.
    let other = related.max_by_key(|other| (other.has_changed(), other.saved_at))?;
    let slot = find_slot(table, &other.current, |here, there| servers(here) != servers(there))?;
    Some((other, slot))
}

fn at_restart<'a>(
    table: &SlotTable,
    first: &SlotTable,
    saved_at: Option<SystemTime>,
    others: &'a [Stored],
) -> Option<(&'a Stored, SlotId)> {
    // This proxy has migrated slots together with others, and gets newer slots from them.
    if table.locks().iter().any(|lock| lock.participants.len() > 1) {
        return None;
    }
    // If the slots have never changed, the file only has the time of the first start, and its slots
    // may have been outdated even then. `None` is less than any time, so each changed directory
    // counts as newer.
    let changed_at = if is_same(table, first) { None } else { saved_at };
    let agree = |a, b| find_slot(a, b, |a, b| servers(a) != servers(b)).is_none();
    let is_related = |other: &'a Stored| {
        agree(&other.first, first) || agree(&other.first, table) || agree(&other.current, table)
    };
    let newer = others.iter().filter(|other| other.has_changed() && other.saved_at > changed_at);
    let other = newer.filter(|other| is_related(other)).max_by_key(|other| other.saved_at)?;
    let has_migrated = |here: &SlotAssignment, there: &SlotAssignment| {
        let known = servers(here);
        !servers(there).iter().any(|server| known.contains(server))
    };
    Some((other, find_slot(table, &other.current, has_migrated)?))
}

/// The first slot that differs. An offline slot hides no keys: its requests fail.
fn find_slot(
    a: &SlotTable,
    b: &SlotTable,
    differs: impl Fn(&SlotAssignment, &SlotAssignment) -> bool,
) -> Option<SlotId> {
    let mut pairs = a.assignments().zip(b.assignments());
    let found = pairs.find(|((_, a), (_, b))| !a.is_offline() && !b.is_offline() && differs(a, b));
    found.map(|((slot, _), _)| slot)
}

/// The servers that can have keys of a slot.
fn servers(assignment: &SlotAssignment) -> Vec<String> {
    let source = assignment.source.as_ref().map(|source| &source.addr);
    assignment.primary.iter().chain(source).map(name).collect()
}

fn all_servers(table: &SlotTable) -> Vec<String> {
    super::primaries(table)
        .into_iter()
        .chain(super::sources(table))
        .map(|addr| name(&addr))
        .collect()
}

/// An address, with one spelling for this machine.
fn name(addr: &BackendAddr) -> String {
    let text = addr.to_string().to_ascii_lowercase();
    text.strip_prefix("localhost:").map_or_else(|| text.clone(), |port| format!("127.0.0.1:{port}"))
}

#[cfg(test)]
mod tests;
