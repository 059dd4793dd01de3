//! Decides with which slots the proxy starts: the given ones (from the command line or the settings), or those
//! that an earlier run saved.
//!
//! | given                                                        | with saved slots                 |
//! |--------------------------------------------------------------|----------------------------------|
//! | the same as at the first start, or the same as the saved ones | the saved slots                 |
//! | servers, among them all that have slots                      | the saved slots                  |
//! | a slot file, and no slot has changed since the first start   | the slots of the file            |
//! | nothing: a dashboard assigns the slots                       | the saved slots, offline until it does |
//! | anything else                                                | the proxy does not start         |
//!
//! Without saved slots, this is the first start. The given slots are used, and saved when the ports are bound.
//!
//! A proxy that has joined a dashboard only starts without given slots, because it would miss later migrations.
//!
//! The proxy also does not start if [`other_states`] finds other slots for the same servers.

pub(crate) mod other_states;
pub(crate) mod slots;
pub(crate) mod stray_keys;

use std::fmt;
use std::path::{Path, PathBuf};

use admin_api::SlotForm;
use admin_api::generation::Joined;
use anyhow::Context as _;
use config::Config;
use net::state_file::StateError;
use routing::{BackendAddr, SlotTable};
use slog::{Logger, info, warn};
use thiserror::Error;
use web::{FirstSlots, Registration};

use self::other_states::OtherState;
use crate::hot_restart::new::OldProcess;
use crate::process::state_path::{Place, place};
use crate::start::slots::Source;
use crate::state::{JOINED_FILE, SLOTS_FILE, SavedSlots, State, read_joined};

/// The settings do not match the saved slots or the data of the servers. An operator has to decide.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum RefusedStart {
    /// Servers that have slots are not given.
    #[error(
        "servers with slots are missing on the command line or in the settings: {}\n\
         to use the saved slots, start with all servers:\n  keyway proxy {}\n\
         to use only the given servers, delete the saved slots:\n  rm \"{}\"/*.json",
        Listed(missing, ", "), Listed(all, " "), dir.display()
    )]
    MissingServers {
        /// The servers that are not given.
        missing: Vec<BackendAddr>,
        /// The missing servers and the given ones.
        all: Vec<BackendAddr>,
        /// The directory with the saved slots.
        dir: PathBuf,
    },
    /// Both the slot file and the saved slots have changed.
    #[error(
        "the slot file has changed since the first start, but slots have also changed while the \
         proxy was running\n\
         to use the saved slots, start with them:\n  \
         keyway proxy --fillslots \"{0}/slots.json\"\n\
         to use the slot file, delete the saved slots:\n  \
         rm \"{0}\"/*.json", dir.display()
    )]
    ChangedFile {
        /// The directory with the saved slots.
        dir: PathBuf,
    },
    /// A dashboard may have migrated slots since the proxy of a directory has stopped.
    #[error(
        "the proxy of `{0}` has joined a dashboard, so its saved slots may be outdated and \
         clients could miss keys\n\
         start without servers, and with the dashboard:\n  \
         keyway proxy --dashboard {dashboard}\n\
         to leave the dashboard permanently, and use the last slots that it has sent:\n  \
         rm \"{0}/{JOINED_FILE}\"",
        dir.display()
    )]
    Joined {
        /// The directory with the saved slots.
        dir: PathBuf,
        /// The address of the dashboard.
        dashboard: String,
    },
    /// Another directory has other slots for the same servers.
    #[error(transparent)]
    OtherState(Box<OtherState>),
    /// Clients could not access some keys.
    #[error("{0}")]
    StrayKeys(String),
    /// The servers or the store of `keyway serve` belong to another product.
    #[error("{0}")]
    OtherProduct(String),
}

impl RefusedStart {
    fn joined(dir: &Path, Joined { dashboard, .. }: &Joined) -> Self {
        let dashboard = if dashboard.is_empty() { "HOST:PORT" } else { dashboard };
        Self::Joined { dir: dir.to_owned(), dashboard: dashboard.to_owned() }
    }
}

/// Servers with a separator.
pub(crate) struct Listed<'a>(pub(crate) &'a [BackendAddr], pub(crate) &'static str);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, addr) in self.0.iter().enumerate() {
            let separator = if index > 0 { self.1 } else { "" };
            write!(f, "{separator}{addr}")?;
        }
        Ok(())
    }
}

/// The slots with which a proxy starts, and its state.
pub(crate) struct Start {
    pub(crate) table: SlotTable,
    pub(crate) is_saved: bool,
    /// Given servers without slots.
    pub(crate) unused: Vec<BackendAddr>,
    /// Whether clients can access all keys of the servers. Otherwise the next start is a first start again.
    pub(crate) is_checked: bool,
    /// `None` if nothing is saved.
    pub(crate) state: Option<State>,
    /// Whether the proxy may run moves, also those of its journal.
    pub(crate) has_mover: bool,
    first_slots: FirstSlots,
    joined: Option<Joined>,
    place: Place,
    source: Source,
}

impl Start {
    /// Opens the state of the proxy and chooses the slots.
    pub(crate) fn choose(
        config: &Config,
        source: Source,
        given: SlotTable,
        old: Option<&mut OldProcess>,
        log: &Logger,
    ) -> anyhow::Result<Self> {
        let place = used_place(config, source);
        let replaces = old.is_some();
        let lock = match (old, place.path()) {
            (Some(old), Some(path)) => old.take_state_lock(path)?.map(|lock| (path, lock)),
            _ => None,
        };
        let (state, saved) = match lock {
            Some((path, lock)) => (Some(State::with_lock(path, lock)), SavedSlots::read(path)?),
            None => open(&place, log)?,
        };
        let dir = place.path().unwrap_or(Path::new(""));
        let servers = primaries(&given);
        let joined = place.path().map(read_joined).transpose()?.flatten();
        // In a hot restart, the saved slots do not matter: the old process has the current ones,
        // and passes its registration on. So only other starts are refused.
        if source != Source::Dashboard
            && !replaces
            && let Some(joined) = &joined
        {
            return Err(RefusedStart::joined(dir, joined).into());
        }
        let first = saved.first.clone();
        let first_slots = match source {
            Source::Dashboard if first.is_some() => FirstSlots::Kept,
            Source::Dashboard => FirstSlots::Missing,
            Source::Servers | Source::File | Source::Cluster => FirstSlots::Given,
        };
        let has_mover = joined.is_none()
            && (source != Source::Dashboard || matches!(place, Place::Configured(_)));
        let chosen = choose(source, &given, saved, dir)?;
        let is_saved = chosen.is_some();
        let first_rules = given.rules().rules.clone();
        let table = chosen.unwrap_or(given);
        if first_rules.iter().any(|rule| !table.rules().rules.contains(rule)) {
            warn!(
                log,
                "the given placement rules only apply to a first start: use `keyway admin \
                 placement add`"
            );
        }
        if !replaces && matches!(source, Source::Servers | Source::File) {
            let first = is_saved.then(|| first.as_ref().unwrap_or(&table));
            other_states::check(config, place.path(), &table, first, log)?;
        }
        let used = primaries(&table);
        let unused: Vec<_> = servers.into_iter().filter(|addr| !used.contains(addr)).collect();
        if is_saved {
            info!(log, "using the saved slots instead of those of the command line";
                "state_dir" => %dir.display());
        }
        for addr in &unused {
            info!(
                log,
                "backend has no slots: `keyway admin slots move` adds some";
                "backend" => %addr
            );
        }
        // Only the search for stray keys, which runs later at a first start, can set this to false.
        let is_checked = true;
        Ok(Self {
            table,
            is_saved,
            unused,
            is_checked,
            state,
            has_mover,
            first_slots,
            joined,
            place,
            source,
        })
    }

    /// The registration of the proxy with a dashboard, as it was saved.
    pub(crate) fn registration(&self, has_dashboard_argument: bool) -> Registration {
        let save = self.state.as_ref().map(State::save_joined);
        let registration = Registration::new(self.first_slots, has_dashboard_argument, save)
            .reporting(self.state.as_ref().map(State::disk_problem));
        registration.inherit(self.joined.clone());
        registration
    }

    /// Whether the slots were distributed over servers without knowing which keys these have.
    pub(crate) fn is_first_over_servers(&self) -> bool {
        !self.is_saved && self.source == Source::Servers
    }

    /// Saves the slots of a first start.
    pub(crate) fn save(&mut self, log: &Logger) -> anyhow::Result<()> {
        let is_first = !self.is_saved && self.source != Source::Dashboard;
        if !is_first {
            return Ok(());
        }
        let Some(state) = &self.state else { return Ok(()) };
        match (state.save_first(&self.table, self.is_checked), &self.place) {
            (Err(error), Place::Default(path)) => {
                warn_unusable(path, &error, log);
                self.state = None;
                Ok(())
            }
            (result, _) => result.context("use `state_dir`"),
        }
    }
}

/// The directory of the proxy. One without given slots only uses its default directory if it had slots before.
fn used_place(config: &Config, source: Source) -> Place {
    let is_used = |dir: &Path| {
        !config.topology.is_in_coordinator()
            && [SLOTS_FILE, JOINED_FILE].iter().any(|name| dir.join(name).exists())
    };
    match (source, place(config, |name| std::env::var_os(name))) {
        (Source::Cluster, _) => Place::Nowhere,
        (Source::Dashboard, Place::Default(dir)) if !is_used(&dir) => Place::Nowhere,
        (_, place) => place,
    }
}

/// Opens the state and reads the saved slots.
fn open(place: &Place, log: &Logger) -> anyhow::Result<(Option<State>, SavedSlots)> {
    let path = match place {
        Place::Nowhere => return Ok((None, SavedSlots::default())),
        Place::Configured(path) | Place::Default(path) => path,
    };
    match (State::open(path), place) {
        (Ok(state), _) => Ok((Some(state), SavedSlots::read(path)?)),
        (Err(StateError::InUse { path }), Place::Default(_)) => anyhow::bail!(
            "a proxy with the same `product_name` and `admin_addr` is running: it uses `{}`",
            path.display()
        ),
        (Err(error), Place::Default(_)) => {
            warn_unusable(path, &error.into(), log);
            // The directory may still be readable, and its slots may have changed since the first start.
            let saved = SavedSlots::read(path);
            let saved = saved.or_else(|error| match error.downcast_ref() {
                Some(StateError::Io { .. }) => Ok(SavedSlots::default()),
                _ => Err(error),
            });
            Ok((None, saved?))
        }
        (Err(error), _) => Err(error).context("use `state_dir`"),
    }
}

fn warn_unusable(path: &Path, error: &anyhow::Error, log: &Logger) {
    warn!(
        log,
        "the default `state_dir` cannot be used: slot updates are lost after a restart, and this \
         proxy cannot migrate slots";
        "path" => %path.display(),
        "error" => format!("{error:#}")
    );
}

/// Returns the saved slots, or `None` if the given ones have to be used. Fails if the given slots contradict
/// the saved ones; the table at the top of this file lists the cases.
fn choose(
    source: Source,
    given: &SlotTable,
    saved: SavedSlots,
    dir: &Path,
) -> Result<Option<SlotTable>, RefusedStart> {
    let Some(current) = saved.current else { return Ok(None) };
    if source == Source::Dashboard {
        return Ok(Some(current));
    }
    let Some(first) = saved.first else { return Ok(Some(current)) };
    if is_same(given, &first) || is_same(given, &current) {
        return Ok(Some(current));
    }
    if source == Source::File {
        let dir = dir.to_owned();
        return if is_same(&current, &first) && current.rules() == given.rules() {
            Ok(None)
        } else {
            Err(RefusedStart::ChangedFile { dir })
        };
    }
    let mut all = primaries(given);
    let with_slots = primaries(&current).into_iter().chain(sources(&current));
    let mut missing: Vec<BackendAddr> = Vec::new();
    for addr in with_slots {
        if !all.contains(&addr) {
            all.push(addr.clone());
            missing.push(addr);
        }
    }
    if missing.is_empty() {
        return Ok(Some(current));
    }
    Err(RefusedStart::MissingServers { missing, all, dir: dir.to_owned() })
}

/// Whether both tables would be the same in a slot file.
fn is_same(a: &SlotTable, b: &SlotTable) -> bool {
    let form = |(slot, assignment)| SlotForm::new(slot, assignment);
    a.assignments().map(form).eq(b.assignments().map(form))
}

/// All primaries, without duplicates.
pub(crate) fn primaries(table: &SlotTable) -> Vec<BackendAddr> {
    let mut addrs: Vec<BackendAddr> = Vec::new();
    for (_, assignment) in table.assignments() {
        if let Some(primary) = assignment.primary.as_ref().filter(|addr| !addrs.contains(addr)) {
            addrs.push(primary.clone());
        }
    }
    addrs
}

/// The sources of migrating slots, which may still have keys.
fn sources(table: &SlotTable) -> impl Iterator<Item = BackendAddr> {
    table.assignments().filter_map(|(_, assignment)| Some(assignment.source.as_ref()?.addr.clone()))
}

#[cfg(test)]
mod tests;
