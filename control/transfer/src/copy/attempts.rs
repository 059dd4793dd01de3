//! What the attempts to copy the slots of a source have found out.
//!
//! Each attempt forks a server, so attempts must not repeat for ever. An attempt that fails because of the
//! data or the traffic either changes how the next one works, or is counted. After two failures for the same
//! reason, no attempt begins until an operator resumes the migration (INVARIANT M-8). Outages of servers and
//! connections are not counted.
//!
//! Bounds: [`SHAPES_MAX`] shapes of keys. A *shape* is a hash of a key's name without its ids
//! (`replay/key_kind.rs`). The number of reasons is that of the error messages.

use std::collections::BTreeSet;

use routing::BackendAddr;

use crate::checks::memory::{Obstacle, TransferNotes};
use crate::error::{TransferError, unfit};
use crate::key_transfer::KeyTransfer;

const SHAPES_MAX: usize = 4;

/// What earlier attempts to copy the slots of a source have found out, for the next attempt.
#[derive(Debug, Default)]
pub(crate) struct CopyAttempts {
    /// Why the last copy has turned out to be impossible.
    pub(super) refusal: Option<String>,
    /// Replicas that have failed to give a snapshot or the changes.
    pub(super) failed_replicas: BTreeSet<BackendAddr>,
    /// The function libraries that the source has had during this attempt.
    pub(super) libraries: BTreeSet<String>,
    /// Whether a copy from a replica has differed from the source, so that the source itself must be read.
    pub(super) needs_primary: bool,
    /// The shapes of keys that have expired on a target, and have spoiled a large key. Keys of these shapes
    /// get their deadlines only in the hold.
    pub(super) withheld_shapes: BTreeSet<u64>,
    /// The errors that count, without their keys and numbers.
    reasons: BTreeSet<String>,
    /// The error that has occurred twice.
    stop: Option<(String, Option<Obstacle>)>,
}

impl CopyAttempts {
    /// Withholds the deadlines of keys with this shape from the next attempt on. Returns false if the shape
    /// was withheld already, or if there are too many shapes.
    pub(super) fn withhold(&mut self, shape: u64) -> bool {
        self.withheld_shapes.len() < SHAPES_MAX && self.withheld_shapes.insert(shape)
    }
}

impl TransferNotes {
    /// Allows another attempt for copies that have stopped.
    pub fn resume_copies(&self) {
        self.copies.borrow_mut().values_mut().for_each(|attempts| attempts.stop = None);
    }
}

impl KeyTransfer {
    /// Reads or changes the notes about the source.
    pub(super) fn attempts<T>(&self, access: impl FnOnce(&mut CopyAttempts) -> T) -> T {
        access(self.notes.copies.borrow_mut().entry(self.request.source.clone()).or_default())
    }

    /// Notes the error with which an attempt has ended. Returns the error for the operator.
    pub(super) fn count_failure(&self, error: TransferError) -> TransferError {
        let TransferError::Unfit { text } = &error else { return error };
        // Names in backticks and all digits are dropped, so that the same cause gives the same
        // reason for another key or size.
        let unquoted = text.split('`').step_by(2).flat_map(str::chars);
        let reason = unquoted.filter(|letter| !letter.is_ascii_digit()).collect();
        if self.attempts(|attempts| attempts.reasons.insert(reason)) {
            return error;
        }
        let text = format!(
            "{text}. The copy has failed twice in this way, and is stopped: correct the \
             cause, then run `keyway admin slots resume`"
        );
        self.attempts(|attempts| {
            attempts.stop = Some((text.clone(), self.notes.obstacle.borrow().clone()));
        });
        unfit(text)
    }

    /// Fails while no attempt may begin.
    pub(super) fn check_not_stopped(&self) -> Result<(), TransferError> {
        let Some((text, obstacle)) = self.attempts(|attempts| attempts.stop.clone()) else {
            return Ok(());
        };
        self.notes.obstacle.replace(obstacle);
        Err(unfit(text))
    }
}
