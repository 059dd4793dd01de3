//! The rules of failover: who serves a group, and whose data may be replaced. docs/internals/failover.md explains them.
//!
//! ```text
//! the group, its lineage, the last answers ──► observe ──► the next lineage, the states ──► decide ──► steps
//!                                                 └──► judge ──► order ◄─────────────────────┘
//! ```
//!
//! The rules do no I/O, and remember no earlier step: a step that has failed is part of the next comparison
//! again. `operations/roles.rs` executes the steps. `status`, the page, the metrics and `drill` show the same
//! comparison.
//!
//! | file                        | question                                                |
//! |-----------------------------|---------------------------------------------------------|
//! | `situation.rs`, `comparison.rs` | what goes into a comparison, and what comes out?        |
//! | `lineage.rs`, `recent.rs`   | what is stored about a group, and what is only in memory? |
//! | `silence.rs`                | is a primary dead?                                      |
//! | `observe.rs`                | what has changed since the lineage was stored?          |
//! | `judge.rs`                  | what is the state of each server?                       |
//! | `order.rs`                  | does one server have the writes of another one?         |
//! | `decide.rs`                 | what happens next?                                      |
//! | `obstacle.rs`               | what prevents a failover?                               |
//! | `heir.rs`                   | whose data does a promoted replica replace?             |
//! | `in_sync.rs`                | who leaves the in-sync set, and who joins it?           |

mod comparison;
mod decide;
mod heir;
pub(crate) mod in_sync;
mod judge;
mod lineage;
mod observe;
pub(crate) mod obstacle;
mod order;
mod recent;
mod silence;
mod situation;

use std::time::Duration;

use coordinator::codis3::{GroupServer, SyncState};

pub(crate) use self::comparison::{Comparison, PrimaryState, ReplicaState, RoleStep};
pub use self::decide::choice::Candidate;
pub(crate) use self::decide::choice::NoCandidate;
pub(crate) use self::heir::Succession;
pub use self::lineage::RestartLoss;
pub(crate) use self::lineage::{Heir, Lineage, Standing, is_clearly_more};
pub(crate) use self::order::Permit;
pub(crate) use self::recent::{Loss, Recents};
pub use self::silence::Silence;
pub(crate) use self::situation::{Observation, Policy, Situation};

/// How long a restarted server waits for a silent server, if it is able to serve without the silent one.
const RETURN_PATIENCE: Duration = Duration::from_secs(10);

/// Compares a group with what its servers report. Returns `None` for a group without servers.
pub(crate) fn compare<'a>(situation: &'a Situation<'a>, stored: &Lineage) -> Option<Comparison> {
    observe::observe(situation, stored).map(decide::decide)
}

/// Whether proxies may read from a server, and migrations wait for it.
fn is_synced(server: &GroupServer) -> bool {
    matches!(server.action.state, SyncState::Nothing | SyncState::Synced)
}

#[cfg(test)]
mod tests;
