//! Whether a replica has refused commands of its primary. Such a replica logs an error, and still advances
//! its offset.
//!
//! Some modules also replicate commands that have failed on the primary. So an error of a module is no refusal if the
//! same module has failed as often there, unless the software of the replica is older.
//!
//! This module does no I/O. The records are part of the stored lineage.
//!
//! Invariants: I-5 a server whose count of refused commands has grown lacks writes until its next full synchronization.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::server_state::{ServerInfo, ServerState, version};

/// The field for all modules of a server, because INFO has the same name for each.
pub(crate) const MODULES_FIELD: &str = "keyway_modules";

/// What decides which commands a server knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Software {
    /// The major and the minor version. Valkey reports both versions.
    redis: Option<(u64, u64)>,
    valkey: Option<(u64, u64)>,
    /// The version of each module.
    modules: BTreeMap<String, u64>,
}

impl Software {
    pub(crate) fn of(info: &ServerInfo) -> Self {
        let module = |line: &str| {
            let field = |name| line.split(',').find_map(|field| field.strip_prefix(name));
            Some((field("name=")?.to_owned(), field("ver=")?.parse().unwrap_or(0)))
        };
        let lines = info.get(MODULES_FIELD).into_iter().flat_map(|all| all.split(';'));
        Self {
            redis: version(info, "redis_version"),
            valkey: version(info, "valkey_version"),
            modules: lines.filter_map(module).collect(),
        }
    }

    /// Whether a primary waits for its replicas before it stops.
    pub(crate) fn awaits_replicas(&self) -> bool {
        self.redis >= Some((7, 0))
    }

    /// Whether the append-only file of this software has a base and further parts.
    pub(crate) fn has_files_in_parts(&self) -> bool {
        self.redis >= Some((7, 0))
    }

    pub(crate) fn modules(&self) -> impl Iterator<Item = &str> {
        self.modules.keys().map(String::as_str)
    }

    /// Whether a primary may replicate commands that this software does not know.
    pub(crate) fn may_refuse(&self, primary: &Self) -> bool {
        self.redis < primary.redis
            || self.valkey < primary.valkey
            || primary.modules.iter().any(|(name, version)| self.modules.get(name) < Some(version))
    }
}

/// The errors of each module, by the prefix of its commands: a module may replicate a command under another
/// name.
pub(crate) type ModuleErrors = BTreeMap<String, u64>;

/// The failed commands of each module, which Redis reports since 6.2. Only the commands of modules have a dot
/// in their names.
pub(super) fn module_errors(info: &ServerInfo) -> ModuleErrors {
    let errors = |(name, line): (&String, &String)| {
        let (module, _) = name.strip_prefix("cmdstat_")?.split_once('.')?;
        let count =
            line.split(',').find_map(|field| field.strip_prefix("failed_calls=")?.parse().ok())?;
        (count > 0).then(|| (module.trim_start_matches('_').to_lowercase(), count))
    };
    let mut sums = ModuleErrors::new();
    for (module, count) in info.iter().filter_map(errors) {
        let sum = sums.entry(module).or_default();
        *sum = sum.saturating_add(count);
    }
    sums
}

/// By how much a count has grown. A lower count has been reset in between, as CONFIG RESETSTAT does.
fn growth(now: u64, before: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}

/// What is known of the refusals of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RefusalRecord {
    run_id: String,
    /// The last count of refused commands of the process `run_id`.
    pub(crate) count: u64,
    /// The errors of modules at the time of `count`. Empty for a primary, where they change too often to be
    /// stored.
    failed_commands: ModuleErrors,
    /// The data of the server lacks writes.
    has_refused: bool,
    /// A module has failed on the server, and the primary that could explain the error has stopped.
    is_unexplained: bool,
    /// The software of the server is older than that of its primary.
    may_refuse: bool,
    full_sync: Option<FullSync>,
}

/// The state of the synchronization that replaces doubtful data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FullSync {
    /// The server has restarted, and may continue from a snapshot that lacks writes.
    Due,
    /// The server cannot receive writes again without a full synchronization.
    Begun,
}

impl RefusalRecord {
    /// The record of a primary, or of a server that is seen for the first time.
    /// `None` before Redis 6, and while it loads.
    pub(crate) fn new(state: &ServerState) -> Option<Self> {
        if state.is_loading {
            return None;
        }
        let count = state.refused_commands?;
        Some(Self { run_id: state.run_id.clone(), count, ..Self::default() })
    }

    /// Compares the count of a server that should be a replica.
    pub(crate) fn note_count(&mut self, state: &ServerState, primary: Option<&ServerState>) {
        let Some(Self { run_id, count, .. }) = Self::new(state) else { return };
        if self.run_id != run_id {
            // The last refusals of the old process may not have been seen. So the data is also
            // doubtful if that process had older software, and could have refused commands.
            let is_doubtful = self.may_lack_writes() || self.may_refuse || self.full_sync.is_some();
            self.full_sync = is_doubtful.then_some(FullSync::Due);
            // The count of a new process includes errors from loading its append-only file, which
            // are no refusals. So it is only compared with 0 if the process has already had a
            // connection to a primary.
            let has_followed = state.link.as_ref().is_some_and(|link| link.down_for.is_some());
            self.count = if has_followed { 0 } else { count };
            self.failed_commands.clear();
            self.run_id = run_id;
        }
        if let Some(primary) = primary {
            self.may_refuse = state.software.may_refuse(&primary.software);
        }
        let is_refusal = self.is_refusal(growth(count, self.count), state, primary);
        self.is_unexplained =
            is_refusal.is_none() && primary.is_none_or(|primary| primary.history != state.history);
        let Some(is_refusal) = is_refusal else { return };
        if is_refusal {
            self.has_refused = true;
            self.full_sync = None;
        }
        self.count = count;
        self.failed_commands.clone_from(&state.module_errors);
    }

    /// Whether some of these new errors are refusals. `None`: only a later answer of the primary shows it.
    fn is_refusal(
        &self,
        errors: u64,
        state: &ServerState,
        primary: Option<&ServerState>,
    ) -> Option<bool> {
        let mut of_modules = 0_u64;
        let mut also_on_primary = 0_u64;
        if !self.may_refuse {
            for (module, count) in &state.module_errors {
                let earlier = self.failed_commands.get(module);
                let new = growth(*count, earlier.copied().unwrap_or(0));
                // A silent primary has had at least the errors that were compared with it, so the
                // earlier count stands in for its own.
                let of_primary =
                    primary.map_or(earlier, |primary| primary.module_errors.get(module));
                of_modules = of_modules.saturating_add(new);
                also_on_primary =
                    also_on_primary.saturating_add(new.min(of_primary.copied().unwrap_or(0)));
            }
        }
        let is_comparable = primary.is_some_and(|primary| {
            primary.history == state.history && primary.offset >= state.offset
        });
        if errors <= also_on_primary {
            return Some(false);
        }
        (errors > of_modules || is_comparable).then_some(true)
    }

    /// Tracks the synchronization of the server with a serving primary. `can_resume`: the server has a
    /// replication id of the group.
    pub(crate) fn note_link(
        &mut self,
        state: &ServerState,
        primary: &ServerState,
        can_resume: bool,
    ) {
        if state.run_id != self.run_id {
            return;
        }
        let is_syncing = state.link.as_ref().is_some_and(|link| link.is_syncing);
        if is_syncing || !(can_resume || state.is_linked() || state.is_loading) {
            let is_doubtful = self.has_refused || self.full_sync.is_some();
            self.full_sync = is_doubtful.then_some(FullSync::Begun);
        } else if state.is_linked()
            && state.history == primary.history
            && self.full_sync == Some(FullSync::Begun)
        {
            self.has_refused = false;
            self.full_sync = None;
        }
    }

    /// Whether the offset of the server may include writes that it has not executed.
    pub(crate) fn may_lack_writes(&self) -> bool {
        self.has_refused || self.is_unexplained
    }

    /// Whether the server has restarted with doubtful data, and has not replaced that data since.
    pub(crate) fn needs_full_sync(&self) -> bool {
        self.full_sync == Some(FullSync::Due)
    }
}
