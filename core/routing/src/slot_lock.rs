//! The protocol of a slot lock that several proxies share, and how it ends if its owner disappears.
//!
//! Before slots migrate, all proxies lock them (`slot_move`, phase `Preparing`). The proxy that
//! runs the move owns the lock and renews its lease. If the owner disappears, the lease expires,
//! and the participants agree on one outcome: all migrate, or all return to their previous
//! assignment.
//!
//! ```text
//!            Lock            Unlock, Advance
//! Unknown ─────────► Locked ─────────────────► Migrating    requests go to the target
//!    │                 │ Expire                   ▲
//!    │                 ▼           Advance        │
//!    │              Expired ──────────────────────┘
//!    │                 │ Revert
//!    └─────────────────┴─────────────────────► Reverted     requests go to the previous server
//!       Expire, Revert
//! ```
//!
//! Participant 0 is the proxy that runs the move. The owner sends `Unlock` to the others first.
//! Only when one of them is `Migrating` does it send `Advance` to participant 0.
//!
//! This module uses no I/O and no clock. The lease only determines when the participants start to
//! query each other. No invariant below depends on time.
//!
//! Invariants:
//! K-1 the states `Migrating` and `Reverted` of a slot lock are final. A participant saves its state before
//!     it answers.
//! K-2 `Unlock` is sent only by the process that has received `Locked` from every participant, and
//!     only once. After `Revert` it is never sent.
//! K-3 participant 0 becomes `Migrating` only after another participant has. Without others it
//!     decides alone.
//! K-4 a participant that has received `Expire` is no longer `Locked`, and refuses `Unlock`.
//! K-5 the outcome is `Revert` if one participant is `Reverted`, or if all but participant 0 are
//!     `Expired`; it is `Advance` if one is `Migrating`. By K-1 to K-4 both never hold for one
//!     lock.

use std::fmt;
use std::time::Duration;

/// How long a lock stays valid after its last renewal. The owner renews it every [`RENEW_PAUSE`],
/// so three renewals can be lost or late before the lock expires.
pub const LEASE: Duration = Duration::from_secs(4);

/// The interval between renewals.
pub const RENEW_PAUSE: Duration = Duration::from_secs(1);

/// Maximum time that a request waits for a shared slot lock. If a participant does not reply, the others need
/// two rounds of two seconds each after the lease has expired.
pub const LOCKED_WAIT_MAX: Duration = Duration::from_secs(10);

/// The state of a lock at one participant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum LockState {
    /// The participant has no record of the lock.
    #[default]
    Unknown,
    /// Requests wait.
    Locked,
    /// Requests wait, and the participant refuses `Unlock`, because the participants now decide.
    Expired,
    /// Final: the slots migrate.
    Migrating,
    /// Final: the slots have their previous assignment.
    Reverted,
}

/// A request to a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LockOrder {
    /// From the owner: lock the slots.
    Lock,
    /// From the owner: start the migration, unless the lock has expired.
    Unlock,
    /// From a participant that needs the outcome: refuse `Unlock` from now on.
    Expire,
    /// The outcome is known: start the migration.
    Advance,
    /// The outcome is known: restore the previous assignment.
    Revert,
}

impl LockState {
    /// All states.
    pub const ALL: [Self; 5] =
        [Self::Unknown, Self::Locked, Self::Expired, Self::Migrating, Self::Reverted];

    /// Returns the state after a request.
    #[must_use]
    pub const fn after(self, order: LockOrder) -> Self {
        match (self, order) {
            // INVARIANT K-1.
            (Self::Migrating | Self::Reverted, _) => self,
            (_, LockOrder::Advance) => Self::Migrating,
            (_, LockOrder::Revert) => Self::Reverted,
            (Self::Unknown, LockOrder::Lock) => Self::Locked,
            // INVARIANT K-4: the owner's `Lock` may still be in flight. `Reverted` is final, so
            // that request is refused when it arrives.
            (Self::Unknown, LockOrder::Expire) => Self::Reverted,
            (Self::Locked, LockOrder::Unlock) => Self::Migrating,
            (Self::Locked, LockOrder::Expire) => Self::Expired,
            (Self::Unknown, LockOrder::Unlock)
            | (Self::Locked, LockOrder::Lock)
            | (Self::Expired, LockOrder::Lock | LockOrder::Unlock | LockOrder::Expire) => self,
        }
    }

    /// Whether requests wait for the lock.
    #[must_use]
    pub const fn holds_requests(self) -> bool {
        matches!(self, Self::Locked | Self::Expired)
    }

    /// The name of the state.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Locked => "locked",
            Self::Expired => "expired",
            Self::Migrating => "migrating",
            Self::Reverted => "reverted",
        }
    }

    /// Finds a state by its name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }
}

impl LockOrder {
    /// All requests.
    pub const ALL: [Self; 5] =
        [Self::Lock, Self::Unlock, Self::Expire, Self::Advance, Self::Revert];

    /// The name of the request.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Unlock => "unlock",
            Self::Expire => "expire",
            Self::Advance => "advance",
            Self::Revert => "revert",
        }
    }

    /// Finds a request by its name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|order| order.name() == name)
    }
}

impl fmt::Display for LockState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The response of a participant to `Expire`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireResponse {
    /// The new state of the lock at the participant.
    State(LockState),
    /// No response.
    Missing,
    /// An operator has declared that this proxy is permanently lost.
    Gone,
}

/// Determines the outcome of a lock from the responses of all participants in order:
/// [`LockOrder::Advance`], [`LockOrder::Revert`], or `None` if it is not known yet.
#[must_use]
pub fn outcome(answers: &[ExpireResponse]) -> Option<LockOrder> {
    let has = |state| answers.contains(&ExpireResponse::State(state));
    let is_expired = |answer: &ExpireResponse| {
        matches!(answer, ExpireResponse::State(LockState::Expired) | ExpireResponse::Gone)
    };
    // INVARIANT K-5. The response of participant 0 is not required: by K-3 it only migrates after
    // another one has. But at least one participant must have answered `Expired`, because `Gone`
    // alone says nothing about the lock.
    if has(LockState::Migrating) {
        Some(LockOrder::Advance)
    } else if has(LockState::Reverted)
        || has(LockState::Expired) && answers.iter().skip(1).all(is_expired)
    {
        Some(LockOrder::Revert)
    } else {
        None
    }
}

#[cfg(test)]
mod tests;
