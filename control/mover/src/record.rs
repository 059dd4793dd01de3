//! A move as it is saved: the request, and the phase of each batch.
//!
//! Bounds: at most one batch for each slot. Up to [`BIG_KEYS_MAX`] big keys and
//! [`DIFFERENCES_MAX`] differences are listed; all are counted.

use std::collections::BTreeMap;
use std::fmt;

use admin_api::SlotForm;
use admin_api::SlotSet;
use admin_api::moves::{CopyReport, MoveRequest};
use routing::BackendAddr;
use routing::slot_move::{BatchMove, MovePhase};
use serde::{Deserialize, Serialize};

/// The most big keys to list.
pub(crate) const BIG_KEYS_MAX: usize = 1000;

/// The most different keys to list.
pub(crate) const DIFFERENCES_MAX: usize = 100;

/// The name of this proxy among those of a move. Its address may change with a restart.
pub(crate) const OWN: &str = "";

/// What an operator can do with a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveControl {
    /// Stop moving keys for now.
    Pause,
    /// Continue.
    Resume,
    /// Roll back the unfinished slots.
    Cancel,
    /// Continue, even if the target evicts keys.
    AllowEviction,
}

impl fmt::Display for MoveControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
            Self::AllowEviction => "allow-eviction",
        })
    }
}

/// A move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MoveRecord {
    pub(crate) id: u64,
    pub(crate) request: MoveRequest,
    #[serde(with = "as_text")]
    pub(crate) target: BackendAddr,
    pub(crate) target_group: u32,
    pub(crate) created_at: u64,
    pub(crate) ended_at: Option<u64>,
    pub(crate) is_paused: bool,
    pub(crate) is_cancelled: bool,
    /// Another proxy has adopted the move.
    #[serde(default)]
    pub(crate) is_adopted: bool,
    pub(crate) batches: Vec<Batch>,
    pub(crate) counts: Counts,
    pub(crate) big_keys: Vec<BigKey>,
    pub(crate) differences: Vec<Difference>,
}

/// Slots with the same source that move together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) slots: SlotSet,
    #[serde(with = "as_text")]
    pub(crate) source: BackendAddr,
    pub(crate) source_group: u32,
    #[serde(with = "as_name")]
    pub(crate) phase: MovePhase,
    #[serde(rename = "is_turned")]
    pub(crate) is_rolling_back: bool,
    pub(crate) is_cancelled: bool,
    /// The rollback was impossible, so the batch migrates to the target again.
    #[serde(default)]
    pub(crate) is_turned_again: bool,
    /// The slots are copied, instead of moving their keys one by one.
    #[serde(default)]
    pub(crate) is_copy: bool,
    /// The keys and bytes of the batch's copy. They no longer count when the copy is deleted.
    #[serde(default)]
    pub(crate) copied: (u64, u64),
    /// The run ids of the batch's servers when the copy began.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) run_ids: transfer::RunIds,
    /// Where the batch's last switch is in the history of the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) switch: Option<transfer::SwitchMark>,
    /// The warning if the source has kept its keys after the switch, because the target may have lost them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_keys: Option<String>,
    /// The state of the batch's copy. Not saved.
    #[serde(skip)]
    pub(crate) copy: Option<CopyReport>,
    /// How requests move their keys: the `forward_method` of the slot forms. It is 1 for
    /// `codis-async`, and 0 for the other methods.
    pub(crate) forward_method: u8,
    /// Where both servers have a key, the target's copy is the current one: the target had no key
    /// of the slots before the first one moved. Does not apply to a rollback.
    pub(crate) keeps_target: bool,
    /// The slots of each proxy before the move.
    pub(crate) before: BTreeMap<String, Vec<SlotForm>>,
    /// The number of locks, including the current one.
    #[serde(default)]
    pub(crate) attempt: u64,
    /// This process has taken every step of the current lock, so it may take the next one (K-2 of
    /// `routing::slot_lock`). Not saved.
    #[serde(skip)]
    pub(crate) is_lock_owner: bool,
    /// Why the batch is stalled. Not saved.
    #[serde(skip)]
    pub(crate) error: Option<String>,
    /// What the batch waits for, or why it does not roll back (`direction.rs`). Not saved.
    #[serde(skip)]
    pub(crate) waits_for: Option<String>,
    /// The move is cancelled, but this batch cannot roll back now: it is finished on the target.
    #[serde(skip)]
    pub(crate) must_finish: bool,
}

/// The counts of a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Keys of the slots on their sources before the move. `None` until they are counted.
    pub(crate) keys_total: Option<u64>,
    pub(crate) keys_moved: u64,
    pub(crate) bytes_moved: u64,
    /// Keys of the slots on the target, counted at the end of their batch.
    pub(crate) keys_on_target: u64,
    pub(crate) compared: u64,
    pub(crate) equal: u64,
    pub(crate) changed: u64,
    pub(crate) missing: u64,
    /// Keys that the target has evicted.
    #[serde(default)]
    pub(crate) evicted: u64,
}

/// The state of a big key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BigKeyState {
    Found,
    Moved,
    Skipped,
}

/// A key above `big_key_bytes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BigKey {
    pub(crate) slot: u16,
    pub(crate) database: u32,
    /// Bytes that are not text are written as `\xNN`.
    pub(crate) key: String,
    pub(crate) bytes: u64,
    pub(crate) state: BigKeyState,
}

/// A key that differs between source and target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Difference {
    pub(crate) slot: u16,
    pub(crate) database: u32,
    pub(crate) key: String,
    /// The target does not have the key.
    pub(crate) is_missing: bool,
}

impl Batch {
    pub(crate) fn new(slots: SlotSet, source: BackendAddr, source_group: u32) -> Self {
        let BatchMove { phase, is_rolling_back, is_cancelled, is_copy } = BatchMove::default();
        Self {
            slots,
            source,
            source_group,
            phase,
            is_rolling_back,
            is_cancelled,
            is_turned_again: false,
            is_copy,
            copied: (0, 0),
            run_ids: BTreeMap::new(),
            switch: None,
            kept_keys: None,
            copy: None,
            forward_method: 0,
            keeps_target: false,
            before: BTreeMap::new(),
            attempt: 0,
            is_lock_owner: false,
            error: None,
            waits_for: None,
            must_finish: false,
        }
    }

    /// The batch's position in the state machine.
    pub(crate) fn position(&self) -> BatchMove {
        let Self { phase, is_rolling_back, is_cancelled, is_copy, .. } = *self;
        BatchMove { phase, is_rolling_back, is_cancelled, is_copy }
    }

    /// Whether a cancelled move can roll this batch back. With `codis-async` that is impossible: a failed
    /// move leaves a copy at the target while the source continues to write to the key, so a rollback could
    /// restore old values.
    pub(crate) fn can_be_rolled_back(&self) -> bool {
        let may_turn = self.forward_method == 0 || !self.has_migrating_keys();
        may_turn && !self.is_cancelled && !self.must_finish && !self.is_turned_again
    }

    /// Whether the batch's slots have migrated in the opposite direction before. Both servers have keys from
    /// its first phase on.
    pub(crate) fn has_turned(&self) -> bool {
        self.is_rolling_back || self.is_turned_again
    }

    /// Whether the batch's keys may be on both servers.
    pub(crate) fn has_migrating_keys(&self) -> bool {
        matches!(self.phase, MovePhase::Migrating | MovePhase::Moving | MovePhase::Verifying)
    }

    pub(crate) fn set_position(&mut self, position: BatchMove) {
        let BatchMove { phase, is_rolling_back, is_cancelled, is_copy } = position;
        if self.is_rolling_back && !is_rolling_back {
            self.is_turned_again = true;
            self.keeps_target = false;
        }
        self.attempt += u64::from(phase == MovePhase::Preparing);
        // Each of these two phases begins with an order that may be sent only once (`lock.rs`).
        self.is_lock_owner = matches!(phase, MovePhase::Preparing | MovePhase::Migrating);
        self.phase = phase;
        self.is_rolling_back = is_rolling_back;
        self.is_cancelled = is_cancelled;
        self.is_copy = is_copy;
        if phase.is_final() || matches!(phase, MovePhase::Pending | MovePhase::Discarding) {
            self.copy = None;
        }
        if phase == MovePhase::Discarding {
            self.waits_for = None;
        }
        if phase.is_final() {
            // A batch that has ended does not need its earlier slots and its errors.
            self.before.clear();
            self.error = None;
            self.waits_for = None;
        }
    }
}

impl MoveRecord {
    /// The key of the move, unique among all proxies of the product.
    pub(crate) fn key(&self, mover: &str) -> String {
        format!("{mover}-{}-{}", self.id, self.created_at)
    }

    /// The slots that belong to the move: those of the request, without slots that newer moves have
    /// migrated.
    pub(crate) fn slots(&self) -> SlotSet {
        let dropped = self.batches.iter().filter(|batch| batch.phase == MovePhase::Dropped);
        let dropped = SlotSet::of(dropped.flat_map(|batch| batch.slots.iter()).collect());
        let slots = self.request.slots.iter();
        SlotSet::of(slots.filter(|slot| !dropped.contains(*slot)).collect())
    }

    /// Whether this move continues the lost move with this key.
    pub(crate) fn adopts(&self, key: &str) -> bool {
        self.request.adopts.as_ref().is_some_and(|adopted| adopted.key == key)
    }

    /// True when all batches have ended.
    pub(crate) fn is_over(&self) -> bool {
        self.batches.iter().all(|batch| batch.phase.is_final())
    }

    /// Whether proxies may have changed slots for an open batch.
    pub(crate) fn has_begun(&self) -> bool {
        self.batches.iter().any(|batch| {
            !batch.phase.is_final() && (batch.phase != MovePhase::Pending || batch.has_turned())
        })
    }

    /// Whether slots have been locked for this move.
    pub(crate) fn has_locked(&self) -> bool {
        self.batches.iter().any(|batch| batch.attempt > 0 || batch.phase != MovePhase::Pending)
    }

    /// Whether all open batches wait, at least one of them for other moves.
    pub(crate) fn is_waiting(&self) -> bool {
        let mut open = self.batches.iter().filter(|batch| !batch.phase.is_final());
        let is_waiting = self.batches.iter().any(|batch| batch.waits_for.is_some());
        is_waiting && open.all(|batch| batch.phase == MovePhase::Pending)
    }

    /// Applies an operator's change.
    pub(crate) fn control(&mut self, control: MoveControl) {
        // Every other change also ends a pause. A cancelled move would otherwise not roll back.
        self.is_paused = control == MoveControl::Pause;
        self.is_cancelled |= control == MoveControl::Cancel;
        self.request.options.allow_eviction |= control == MoveControl::AllowEviction;
    }

    /// Ends the move. An adopted move may have open batches.
    pub(crate) fn end(&mut self, now: u64) {
        self.ended_at = Some(now);
        for batch in &mut self.batches {
            batch.error = None;
            batch.waits_for = None;
        }
    }

    /// The state, one of [`admin_api::moves::MOVE_STATES`].
    pub(crate) fn state(&self, is_running: bool) -> &'static str {
        let has = |phase| self.batches.iter().any(|batch| batch.phase == phase);
        if self.ended_at.is_some() {
            let has_kept_keys = self.batches.iter().any(|batch| batch.kept_keys.is_some());
            if self.is_adopted {
                "adopted"
            } else if has(MovePhase::Incomplete) {
                "incomplete"
            } else if self.is_cancelled {
                "cancelled"
            } else if has(MovePhase::Dropped) || has_kept_keys {
                // A batch is dropped if a newer move has migrated its slots to another server.
                "incomplete"
            } else {
                "done"
            }
        } else if self.is_paused {
            // Checked before the cancellation, because a cancelled move may be paused while it rolls back.
            "paused"
        } else if self.is_cancelled {
            "cancelling"
        } else if !is_running {
            "queued"
        } else if self.is_waiting() {
            "waiting"
        } else {
            "running"
        }
    }

    /// The source and the target of a batch, in the current direction.
    pub(crate) fn servers(&self, batch: &Batch) -> (BackendAddr, BackendAddr) {
        let source = batch.source.clone();
        let target = self.target.clone();
        if batch.is_rolling_back { (target, source) } else { (source, target) }
    }

    /// Counts the keys of a copy that has switched, or takes back those of one that is deleted.
    pub(crate) fn count_copy(&mut self, index: usize) {
        let Some(batch) = self.batches.get_mut(index) else { return };
        let counts = &mut self.counts;
        match batch.phase {
            MovePhase::Discarding => {
                let (keys, bytes) = std::mem::take(&mut batch.copied);
                counts.keys_moved = counts.keys_moved.saturating_sub(keys);
                counts.bytes_moved = counts.bytes_moved.saturating_sub(bytes);
            }
            MovePhase::Cleaning => counts.keys_on_target += std::mem::take(&mut batch.copied).0,
            _ => {}
        }
        // Before a copy, the keys are only estimated. At the end, the real count replaces that.
        if self.batches.iter().all(|batch| batch.is_copy && batch.phase == MovePhase::Done) {
            self.counts.keys_total = Some(self.counts.keys_moved);
        }
    }

    /// Records a big key. Returns true if it is new.
    pub(crate) fn note_big_key(&mut self, key: BigKey) -> bool {
        let is_same =
            |known: &&mut BigKey| (known.database, &known.key) == (key.database, &key.key);
        match self.big_keys.iter_mut().find(is_same) {
            Some(known) => {
                *known = key;
                false
            }
            None => {
                if self.big_keys.len() < BIG_KEYS_MAX {
                    self.big_keys.push(key);
                }
                true
            }
        }
    }
}

/// Addresses in JSON.
mod as_text {
    use routing::BackendAddr;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(addr: &BackendAddr, json: S) -> Result<S::Ok, S::Error> {
        json.serialize_str(addr.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(json: D) -> Result<BackendAddr, D::Error> {
        String::deserialize(json)?.parse().map_err(D::Error::custom)
    }
}

/// Phases in JSON.
mod as_name {
    use routing::slot_move::MovePhase;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature is serde's")]
    pub(super) fn serialize<S: Serializer>(phase: &MovePhase, json: S) -> Result<S::Ok, S::Error> {
        json.serialize_str(phase.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(json: D) -> Result<MovePhase, D::Error> {
        let name = String::deserialize(json)?;
        let unknown = || D::Error::custom(format!("`{name}` is no phase of a move"));
        MovePhase::of_name(&name).ok_or_else(unknown)
    }
}
