//! The phases in which a batch of slots migrates from one server to another.
//!
//! ```text
//!            (1)              (2)             (5)          (6)              (8)
//! Pending ───────► Preparing ─────► Migrating ───► Moving ─────► Verifying ─────► Finishing ─► Done
//!    ▲                 │ (3)            │            ▲   (7)         │ (9)           (10)
//!    └── Releasing ◄───┴────────────────┘            └───────────────┴──► Incomplete
//!      (4)                   (12)
//! ```
//!
//! | phase     | new assignment on all proxies           | next                                      |
//! |-----------|-----------------------------------------|-------------------------------------------|
//! | Preparing | target, migrating from source, *locked* | all proxies have confirmed: Migrating     |
//! | Releasing | the one before Preparing                | all have confirmed: Pending, or Dropped   |
//! | Migrating | target, migrating from source           | all have confirmed: Moving                |
//! | Moving    |                                         | all keys have been moved: Verifying       |
//! | Verifying |                                         | check that the source has no more keys    |
//! | Finishing | target                                  | all have confirmed: Done, or Dropped      |
//!
//! When a move is cancelled, the keys that have been moved are rolled back: source and target are
//! swapped, and the batch starts again with Preparing (step 11). This depends on the phase: a Pending
//! batch is dropped, a Preparing one is released, and a Finishing one continues. A Migrating batch
//! is rolled back after all proxies have confirmed this phase. If preparing the rollback fails, the
//! batch returns to the assignment before the rollback. If the keys turn out to be unable to return,
//! the batch changes its direction once more in the same way, and ends on the target (step 14).
//!
//! Slots that are copied stay on their source until the proxies unlock them. So the locked assignment has no source, and
//! nothing has to roll back (`control/transfer/src/copy.rs`):
//!
//! ```text
//! Pending ──► Copying ──► Preparing ──► Migrating ──► Cleaning ──► Done
//!    ▲         │   ▲          │             │
//!    │         ▼   └──── Releasing ◄────────┘
//!    └─── Discarding ──► Dropped, if it was cancelled
//! ```
//!
//! The locked assignment is a lock that the proxies share (`slot_lock`). If the driver has not
//! renewed its lease and the proxies have ended the lock, the batch starts again (step 12). If another
//! move has changed the slots, the batch ends (step 13).
//!
//! This module uses no I/O. The driver executes [`BatchMove::step`] and reports the result. It
//! saves each phase before it executes the step. All steps can be repeated, so after a crash the
//! driver continues with the saved phase.
//!
//! Invariants:
//! V-20 two proxies never use different servers for a slot: the slots are only unlocked after all
//!      proxies have confirmed the lock.
//! V-21 no key is moved before all proxies have unlocked the slots.
//! V-22 the source is only removed from the assignment after a check that it has no keys of the
//!      slots.

use std::fmt;

use thiserror::Error;

/// The phase of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MovePhase {
    /// Not started.
    Pending,
    /// The driver copies the slots, which the source serves.
    Copying,
    /// The driver deletes a copy that has failed or was cancelled.
    Discarding,
    /// Proxies lock the slots.
    Preparing,
    /// Some proxies could not lock the slots: all restore the previous assignment.
    Releasing,
    /// Proxies unlock the slots. Each request moves its keys first.
    Migrating,
    /// The driver moves all keys.
    Moving,
    /// The driver checks that the source has no more keys.
    Verifying,
    /// Proxies remove the source from the assignment.
    Finishing,
    /// The target serves slots that were copied. The driver deletes their keys on the source.
    Cleaning,
    /// The slots are on the target.
    Done,
    /// The slots remain in migration, because some keys were intentionally not moved.
    Incomplete,
    /// The slots have their original assignment, or that of another move.
    Dropped,
}

impl MovePhase {
    /// All phases.
    pub const ALL: [Self; 13] = [
        Self::Pending,
        Self::Copying,
        Self::Discarding,
        Self::Cleaning,
        Self::Preparing,
        Self::Releasing,
        Self::Migrating,
        Self::Moving,
        Self::Verifying,
        Self::Finishing,
        Self::Done,
        Self::Incomplete,
        Self::Dropped,
    ];

    /// The name of the phase.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Copying => "copying",
            Self::Discarding => "discarding",
            Self::Cleaning => "cleaning",
            Self::Preparing => "preparing",
            Self::Releasing => "releasing",
            Self::Migrating => "migrating",
            Self::Moving => "moving",
            Self::Verifying => "verifying",
            Self::Finishing => "finishing",
            Self::Done => "done",
            Self::Incomplete => "left",
            Self::Dropped => "dropped",
        }
    }

    /// Finds a phase by its name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.name() == name)
    }

    /// Whether the batch has ended.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Incomplete | Self::Dropped)
    }
}

impl fmt::Display for MovePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The assignment of the slots of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveForm {
    /// The assignment before the move.
    Before,
    /// The target, migrating from the source; requests wait.
    Locked,
    /// The target, migrating from the source.
    Migrating,
    /// The assignment that [`MoveForm::Migrating`] had before the rollback.
    BeforeRollback,
    /// The target.
    Target,
}

/// The next step of the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// Wait until the batch can start.
    Wait,
    /// Send this assignment to all proxies, and report whether all have confirmed it.
    Fill(MoveForm),
    /// Move all keys of the slots.
    MoveKeys,
    /// Check whether the source has keys of the slots.
    CheckSource,
    /// Copy the slots until a switch would be quick.
    Copy,
    /// Delete the keys of the slots on the server that does not serve them.
    Delete,
    /// Nothing: the batch has ended.
    Nothing,
}

/// The result of a step, or another event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveEvent {
    /// The batch can start.
    Begun,
    /// The batch can start as a copy.
    CopyBegun,
    /// The copy has nearly all changes.
    CaughtUp,
    /// The copy cannot continue.
    CopyFailed,
    /// The server that does not serve the slots has no keys of them.
    KeysDeleted,
    /// The slots are on the target, because another move has finished them.
    FoundOnTarget,
    /// The slots no longer migrate between source and target, because another move has changed them.
    FoundElsewhere,
    /// All proxies have confirmed the assignment.
    AllAgreed,
    /// Some proxies have not confirmed it.
    NotAllAgreed,
    /// The proxies have ended the lock without the driver, and no request was sent to the target.
    LockReverted,
    /// All keys that were found on the source have been moved.
    KeysMoved,
    /// The source still has keys of the slots.
    KeysFound,
    /// The source has no key of the slots.
    SourceEmpty,
    /// The source only has keys that are intentionally not moved.
    OnlyBigKeysFound,
    /// The move was cancelled.
    Cancelled,
    /// The keys of a batch that rolls back cannot return to the source.
    RollbackImpossible,
}

/// An event is not possible in this phase. This is a bug in the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("unexpected event `{event:?}` while slots are `{phase}`")]
pub struct IllegalMove {
    /// The phase.
    pub phase: MovePhase,
    /// The event.
    pub event: MoveEvent,
}

/// The state of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMove {
    /// The current phase.
    pub phase: MovePhase,
    /// The batch is rolling back: source and target are swapped.
    pub is_rolling_back: bool,
    /// The move was cancelled, so the slots must return to their original assignment.
    pub is_cancelled: bool,
    /// The slots are copied. A pending batch may still move its keys one by one instead.
    pub is_copy: bool,
}

impl Default for BatchMove {
    fn default() -> Self {
        Self {
            phase: MovePhase::Pending,
            is_rolling_back: false,
            is_cancelled: false,
            is_copy: false,
        }
    }
}

impl BatchMove {
    /// Returns the next step.
    #[must_use]
    pub const fn step(&self) -> MoveStep {
        match self.phase {
            MovePhase::Pending => MoveStep::Wait,
            MovePhase::Copying => MoveStep::Copy,
            // INVARIANT M-3: these phases follow the answers of all proxies, or no lock at all.
            MovePhase::Discarding | MovePhase::Cleaning => MoveStep::Delete,
            MovePhase::Preparing => MoveStep::Fill(MoveForm::Locked),
            MovePhase::Releasing if self.is_rolling_back => {
                MoveStep::Fill(MoveForm::BeforeRollback)
            }
            MovePhase::Releasing => MoveStep::Fill(MoveForm::Before),
            // INVARIANT V-20: this phase only follows `Preparing` (step 2).
            MovePhase::Migrating => MoveStep::Fill(MoveForm::Migrating),
            // INVARIANT V-21: this phase only follows `Migrating` and `Verifying`.
            MovePhase::Moving => MoveStep::MoveKeys,
            MovePhase::Verifying => MoveStep::CheckSource,
            // INVARIANT V-22: this phase only follows `Verifying` (step 8). After a rollback the
            // proxies restore the original assignment, including replicas.
            MovePhase::Finishing if self.is_rolling_back => MoveStep::Fill(MoveForm::Before),
            MovePhase::Finishing => MoveStep::Fill(MoveForm::Target),
            MovePhase::Done | MovePhase::Incomplete | MovePhase::Dropped => MoveStep::Nothing,
        }
    }

    /// Whether the driver can pause in this phase, because no requests wait.
    #[must_use]
    pub const fn may_pause(&self) -> bool {
        matches!(
            self.phase,
            MovePhase::Pending | MovePhase::Copying | MovePhase::Moving | MovePhase::Verifying
        ) || self.phase.is_final()
    }

    /// Applies an event.
    ///
    /// # Errors
    /// When the event is not possible in this phase. Nothing changes in this case.
    pub fn apply(&mut self, event: MoveEvent) -> Result<(), IllegalMove> {
        use MoveEvent as E;
        use MovePhase as P;
        if event == E::Cancelled {
            self.cancel();
            return Ok(());
        }
        self.phase = match (self.phase, event) {
            (P::Pending, E::Begun) => {
                self.is_copy = false;
                P::Preparing
            }
            (P::Pending, E::CopyBegun) if self.is_copy => P::Copying,
            (P::Copying, E::CaughtUp) => P::Preparing,
            (P::Copying, E::CopyFailed) => P::Discarding,
            (P::Releasing, E::AllAgreed) if self.is_copy && self.is_cancelled => P::Discarding,
            (P::Releasing, E::AllAgreed) if self.is_copy => P::Copying,
            (P::Migrating, E::AllAgreed) if self.is_copy => P::Cleaning,
            (P::Discarding, E::KeysDeleted) if self.is_cancelled => P::Dropped,
            (P::Discarding, E::KeysDeleted) => P::Pending,
            (P::Cleaning, E::KeysDeleted) => P::Done,
            (P::Moving, E::RollbackImpossible) if self.is_rolling_back => {
                (self.is_rolling_back, self.is_cancelled) = (false, false);
                P::Preparing
            }
            (P::Pending | P::Moving | P::Verifying, E::FoundOnTarget) => P::Done,
            (P::Pending | P::Moving | P::Verifying, E::FoundElsewhere) => P::Dropped,
            (P::Preparing, E::AllAgreed) => P::Migrating,
            (P::Preparing, E::NotAllAgreed) => P::Releasing,
            (P::Migrating, E::LockReverted) => P::Releasing,
            (P::Releasing, E::AllAgreed) if self.is_cancelled && !self.is_rolling_back => {
                P::Dropped
            }
            (P::Releasing, E::AllAgreed) => P::Pending,
            (P::Migrating, E::AllAgreed) => P::Moving,
            (P::Moving, E::KeysMoved) => P::Verifying,
            (P::Verifying, E::KeysFound) => P::Moving,
            (P::Verifying, E::SourceEmpty) => P::Finishing,
            (P::Verifying, E::OnlyBigKeysFound) => P::Incomplete,
            (P::Finishing, E::AllAgreed) if self.is_rolling_back => P::Dropped,
            (P::Finishing, E::AllAgreed) => P::Done,
            // Repeated until all proxies have confirmed.
            (P::Releasing | P::Migrating | P::Finishing, E::NotAllAgreed) => self.phase,
            (phase, event) => return Err(IllegalMove { phase, event }),
        };
        Ok(())
    }

    fn cancel(&mut self) {
        // While proxies unlock the slots, some may still be locked, and a new lock requires that
        // all are unlocked. The driver cancels again later.
        let must_finish_phase =
            matches!(self.phase, MovePhase::Migrating | MovePhase::Finishing | MovePhase::Cleaning);
        if self.is_cancelled || self.phase.is_final() || must_finish_phase {
            return;
        }
        self.is_cancelled = true;
        match self.phase {
            MovePhase::Pending => self.phase = MovePhase::Dropped,
            MovePhase::Copying => self.phase = MovePhase::Discarding,
            // No proxy has unlocked the slots, so no key has been moved.
            MovePhase::Preparing => self.phase = MovePhase::Releasing,
            MovePhase::Moving | MovePhase::Verifying => {
                self.is_rolling_back = true;
                self.phase = MovePhase::Preparing;
            }
            MovePhase::Releasing
            | MovePhase::Discarding
            | MovePhase::Cleaning
            | MovePhase::Migrating
            | MovePhase::Finishing
            | MovePhase::Done
            | MovePhase::Incomplete
            | MovePhase::Dropped => {}
        }
    }
}

#[cfg(test)]
mod tests;
