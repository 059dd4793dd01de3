//! Slot migrations: requests, reports, and the locks of the proxies that take part.

mod options;

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::slot_set::SlotSet;
use crate::slots::SlotForm;

/// The end of the refusal of a migration because clients use scripts. A client that has the consent of its user repeats the
/// request with `allow_scripts`.
pub const SCRIPTS_ADVICE: &str = "Stop these clients during the migration, or make sure that their \
    scripts declare all keys (docs/reference/slot-moves.md). Then confirm with `--yes`";

/// Precedes [`SCRIPTS_ADVICE`] if the slots are not copied.
pub const SCRIPTS_RISK: &str = "While keys move one by one, a script only finds the keys that it \
    declares. Others seem to be missing, even with the same hash tag, and their data can be lost";

/// The end of the refusal to delete stray keys that may be the only copies. A client that has the consent of its user repeats
/// the request with `allow_key_loss`.
pub const KEY_LOSS_ADVICE: &str =
    "`--stray keep` keeps the keys. To delete them anyway, confirm with `--yes`";

/// The end of the refusal of a move because other programs use its source. A client that has the consent of its user repeats
/// the request with `allow_other_clients`.
pub const OTHER_CLIENTS_ADVICE: &str =
    "Name every proxy with `--proxy`. To move the slots anyway, confirm with `--yes`";

/// The method that moves keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MethodChoice {
    /// `codis-async` or `codis-sync` between Codis servers, otherwise `copy`. If that is not possible, `migrate`.
    #[default]
    Auto,
    /// A snapshot and the changes since, then one switch: Redis 3.2 or later, Valkey.
    Copy,
    /// SCAN and MIGRATE: Redis 3.0.6 or later, Valkey.
    Migrate,
    /// SLOTSMGRTTAGSLOT: codis-server.
    CodisSync,
    /// SLOTSMGRTTAGSLOT-ASYNC: codis-server.
    CodisAsync,
}

/// What a copy of slots is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyPhase {
    /// The copy waits for the snapshot of the source.
    #[default]
    Starting,
    /// The snapshot is written to the target.
    Copying,
    /// The changes since the snapshot are written to the target.
    Following,
    /// The slots are locked for the switch.
    Holding,
    /// The slots have switched, and their keys are deleted on the source.
    Cleaning,
    /// The copy has failed or is cancelled, and is deleted on the target.
    Discarding,
}

/// The state of a copy of slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyReport {
    /// The phase.
    pub phase: CopyPhase,
    /// How far the target is behind the source.
    pub lag_ms: u64,
    /// What the source has sent and the targets have not taken yet.
    pub spool_bytes: u64,
}

impl From<CopyPhase> for CopyReport {
    fn from(phase: CopyPhase) -> Self {
        Self { phase, ..Self::default() }
    }
}

impl fmt::Display for CopyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.lag_ms / 1000;
        let tenths = self.lag_ms % 1000 / 100;
        match self.phase {
            CopyPhase::Starting => f.write_str("waiting for the snapshot"),
            CopyPhase::Copying => write!(f, "copying, lag {seconds}.{tenths} s"),
            CopyPhase::Following => write!(f, "following, lag {seconds}.{tenths} s"),
            CopyPhase::Holding => f.write_str("switching"),
            CopyPhase::Cleaning => f.write_str("cleaning the source"),
            CopyPhase::Discarding => f.write_str("deleting the copy"),
        }
    }
}

/// Which keys are compared on both servers after they were moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Comparison {
    /// None.
    None,
    /// One key in 64.
    #[default]
    Sample,
    /// All.
    All,
}

/// The end of the error of a migration that has moved all other keys.
pub const LARGE_KEYS_ADVICE: &str =
    "repeat `slots move` with a higher `--max-key-bytes` or without one, or cancel it";

/// What to do with stray keys: keys on the target in slots that it does not serve yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StrayKeys {
    /// Refuse the move.
    #[default]
    Refuse,
    /// Keep the stray keys. A key with the same name on the source replaces the stray key.
    Keep,
    /// Delete the stray keys before the slots are locked.
    Delete,
}

/// Method, batch sizes and rate limits of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MoveOptions {
    /// Slots that migrate at the same time.
    pub slots_at_once: usize,
    /// Sources from which keys are moved at the same time.
    pub concurrency: usize,
    /// The rate limit in keys; 0: none.
    pub keys_per_second: u64,
    /// The rate limit in bytes; 0: none.
    pub bytes_per_second: u64,
    /// The time for which one MIGRATE should block the source.
    pub batch_time_ms: u64,
    /// The maximum number of keys in one MIGRATE.
    pub batch_keys_max: usize,
    /// The maximum number of bytes in one MIGRATE.
    pub batch_bytes_max: u64,
    /// Larger keys are reported, and moved one by one after the others.
    pub big_key_bytes: u64,
    /// Larger keys are not moved; 0: no limit.
    pub max_key_bytes: u64,
    /// Which keys are compared.
    pub verify: Comparison,
    /// The method that moves keys.
    pub method: MethodChoice,
    /// What to do with stray keys.
    pub stray: StrayKeys,
    /// Move keys even if the target evicts others for them. Omitted if false: earlier versions refuse unknown fields.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_eviction: bool,
    /// Start even if clients use scripts or functions. Only in requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_scripts: bool,
    /// Start even if a script is known to break. Only in requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_broken_scripts: bool,
    /// With [`StrayKeys::Delete`], also delete keys that the source does not have with the same value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_key_loss: bool,
    /// Start even if other programs use the source. Only in requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_other_clients: bool,
}

impl Default for MoveOptions {
    fn default() -> Self {
        Self {
            slots_at_once: 256,
            concurrency: 2,
            keys_per_second: 0,
            bytes_per_second: 0,
            batch_time_ms: 5,
            batch_keys_max: 1000,
            batch_bytes_max: 1 << 20,
            big_key_bytes: 1 << 20,
            max_key_bytes: 0,
            verify: Comparison::Sample,
            method: MethodChoice::Auto,
            stray: StrayKeys::Refuse,
            allow_eviction: false,
            allow_scripts: false,
            allow_broken_scripts: false,
            allow_key_loss: false,
            allow_other_clients: false,
        }
    }
}

/// A request to move slots to another server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The slots.
    pub slots: SlotSet,
    /// The target, a primary.
    pub to: String,
    /// The group of the target; default: that of other slots on the target, else 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
    /// The admin addresses of the other proxies that serve these slots.
    #[serde(default)]
    pub proxies: Vec<String>,
    /// The options.
    #[serde(default)]
    pub options: MoveOptions,
    /// The move of a lost proxy that this move continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopts: Option<Adopted>,
}

/// The move of a lost proxy that another move continues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Adopted {
    /// The key of the move, which is part of the ids of its locks.
    pub key: String,
    /// The admin address of the proxy that ran it.
    pub proxy: String,
}

/// A lock of slots that several proxies hold together, see docs/internals/slot-locks.md.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockForm {
    /// The id. Every attempt has a new one.
    pub id: String,
    /// The admin addresses of all participants. The first one runs the move.
    pub participants: Vec<String>,
    /// The index of the receiver in `participants`.
    pub own_index: usize,
    /// Higher than that of every earlier lock that the owner has seen.
    #[serde(default)]
    pub sequence: u64,
    /// The slots with their assignments during the migration.
    pub slots: Vec<SlotForm>,
    /// The source of slots that were copied. Their new assignments do not name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<String>,
}

/// The answer of a proxy to another proxy that has restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Included {
    /// All open moves include the restarted proxy. False while slots of a move without it are locked:
    /// ask again.
    pub is_included: bool,
    /// An operator had declared the restarted proxy lost, and no lock has included it since.
    pub was_forgotten: bool,
    /// The sequence of the slot table of the answering proxy.
    pub sequence: u64,
}

/// All moves of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoverReport {
    /// Whether the proxy has a `state_dir`. Without one, the proxy cannot move slots.
    pub has_state_dir: bool,
    /// The slots of unfinished moves.
    pub moving: SlotSet,
    /// The keys of adopted moves: moves of lost proxies that this proxy continues.
    pub adopted: Vec<String>,
    /// The sequence of the newest lock that this proxy has seen.
    pub lock_sequence: u64,
    /// All unfinished moves and the latest finished ones, oldest first.
    pub moves: Vec<MoveReport>,
    /// Keys moved since the proxy started.
    pub keys_moved_total: u64,
    /// The size of these keys.
    pub bytes_moved_total: u64,
    /// Big keys found since the proxy started.
    pub big_keys_found_total: u64,
    /// The address of the dashboard of Keyway that assigns the slots of this proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dashboard: Option<String>,
}

/// One move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveReport {
    /// The id of the move.
    pub id: u64,
    /// One of [`MOVE_STATES`].
    pub state: Cow<'static, str>,
    /// Whether the move was cancelled: its slots return to their sources.
    pub is_cancelled: bool,
    /// The slots.
    pub slots: SlotSet,
    /// The target.
    pub target: String,
    /// The group of the target.
    pub target_group: u32,
    /// The other proxies that take part.
    pub proxies: Vec<String>,
    /// The options.
    pub options: MoveOptions,
    /// The time of the request, in seconds since 1970.
    pub created_at: u64,
    /// The time at which the move ended, in seconds since 1970.
    pub ended_at: Option<u64>,
    /// The progress.
    pub progress: Progress,
    /// The batches.
    pub batches: Vec<BatchReport>,
    /// Keys that are larger than `big_key_bytes`.
    pub big_keys: Vec<BigKeyReport>,
    /// The result of the comparison of keys.
    pub comparison: ComparisonReport,
    /// The error because of which it makes no progress.
    pub error: Option<String>,
    /// The reason why the move waits.
    pub waits_for: Option<String>,
    /// What the operator should know although the move was accepted.
    pub warning: Option<String>,
}

/// The progress of a move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Slots that are on the target with all their keys.
    pub slots_done: usize,
    /// All slots of the move.
    pub slots_total: usize,
    /// Keys on the sources before the move, but at least `keys_moved`; null until they are counted.
    pub keys_total: Option<u64>,
    /// Moved keys, including those that a rollback moved back.
    pub keys_moved: u64,
    /// The size of these keys.
    pub bytes_moved: u64,
    /// The rate over the last seconds.
    pub keys_per_second: f64,
    /// The rate over the last seconds.
    pub bytes_per_second: f64,
    /// The remaining time at this rate; null if unknown.
    pub eta_seconds: Option<u64>,
}

/// Slots that are moved together. They have the same source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchReport {
    /// The slots.
    pub slots: SlotSet,
    /// The source.
    pub source: String,
    /// The phase, see docs/reference/slot-moves.md.
    pub phase: Cow<'static, str>,
    /// Whether the batch is rolled back.
    pub is_turned: bool,
    /// The error because of which it makes no progress.
    pub error: Option<String>,
    /// The reason why the batch waits, or why it cannot be rolled back.
    pub waits_for: Option<String>,
    /// The state of its copy; null if there is none.
    pub copy: Option<CopyReport>,
}

/// A key that is larger than `big_key_bytes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BigKeyReport {
    /// The slot.
    pub slot: u16,
    /// The database.
    pub database: u32,
    /// The key; bytes that are not text are written as `\xNN`.
    pub key: String,
    /// The size, as reported by MEMORY USAGE.
    pub bytes: u64,
    /// `found`, `moved` or `skipped`.
    pub state: Cow<'static, str>,
}

/// The result of the comparison of keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparisonReport {
    /// Keys on the target after their batch was moved.
    pub keys_on_target: u64,
    /// Compared keys.
    pub compared: u64,
    /// Keys that are equal on both servers.
    pub equal: u64,
    /// Keys that differ: changed by a client in the meantime, or damaged.
    pub changed: u64,
    /// Keys that are not on the target: deleted or expired in the meantime, or lost.
    pub missing: u64,
    /// Keys that the target has evicted during the move, of any slot.
    pub evicted: u64,
    /// The first keys that differ or are missing.
    pub differences: Vec<DifferenceReport>,
}

/// A key that differs or is missing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DifferenceReport {
    /// The slot.
    pub slot: u16,
    /// The database.
    pub database: u32,
    /// The key.
    pub key: String,
    /// `changed` or `missing`.
    pub what: Cow<'static, str>,
}

/// All values of [`MoveReport::state`].
pub const MOVE_STATES: [&str; 9] = [
    "queued",
    "running",
    "waiting",
    "paused",
    "cancelling",
    "done",
    "incomplete",
    "cancelled",
    "adopted",
];

impl MoverReport {
    /// The number of moves in each state.
    pub fn states(&self) -> impl Iterator<Item = (&'static str, usize)> + '_ {
        let count = |state| self.moves.iter().filter(|report| report.state == state).count();
        MOVE_STATES.into_iter().map(move |state| (state, count(state)))
    }
}
