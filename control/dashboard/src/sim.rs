//! Hooks for the simulation (`integration/sim/`): the coordinator, the clock and defects. Only the feature `sim` includes them; a
//! release is never built with it. Requests to proxies and servers are simulated by `admin_api` and `net`.
//!
//! A simulation sets one [`Environment`] for its thread. All dashboards of that thread then use it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use coordinator::{Coordinator, PendingAnswer, Timeouts};

/// What dashboards use of their machine.
pub trait Environment {
    /// Opens a session with the coordinator.
    fn connect(&self, timeouts: Timeouts) -> PendingAnswer<'static, Arc<dyn Coordinator>>;

    /// Milliseconds since 1970, by the simulated clock.
    fn unix_time_ms(&self) -> u64;

    /// How far the clock of a machine that stands for election is ahead of the simulated one.
    fn clock_lead_ms(&self) -> u64;
}

/// A rule that is switched off, to prove that the simulation detects this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Proxies wait for no replica (I-1).
    UnawaitedMembers,
    /// A replica takes over although it is not in sync (I-2).
    AnySuccessor,
    /// A replica leaves its set on the proxies before it does in the store (I-3).
    UnstoredLeave,
    /// A replica is a member at once (I-4).
    HastyJoin,
    /// A replica that has refused a command counts as complete (I-5).
    TrustedOffset,
    /// A member leaves although most observers do not reach its primary (I-6).
    LoneLeave,
    /// The leader ignores what proxies have seen of the servers (I-6).
    NoWitnesses,
    /// A leader stays although most observers cannot connect to it (I-6).
    UnreachableLeader,
    /// A proxy that blocks a failover is not asked to give up its lease (I-6).
    KeptLease,
    /// After a restart of all members, the primary serves whatever its file has (I-8).
    ShorterFile,
    /// A new leader counts the silence of servers again (F-23).
    ForgottenSilence,
    /// A primary that refuses connections is replaced although it feeds its replica (F-24).
    TrustedRefusal,
    /// A primary with an append-only file is replaced before it can restart (F-25).
    UnawaitedFile,
    /// Observers that do not respond are not counted (F-1).
    MajorityOfResponses,
    /// A server counts as silent while the leader is suspended (F-1).
    CountedSuspension,
    /// A promotion begins although the group has one already (F-5).
    ConcurrentPromotions,
    /// Every proxy counts as one that needs a lease (F-6).
    AssumedLease,
    /// The next leader completes a planned promotion without its primary (F-8).
    AcceptedLoss,
    /// Proxies read from an old primary before it is a replica (F-11).
    EarlyReads,
    /// Keys move while their source or target promotes a replica (D-6).
    MovesDuringPromotion,
    /// The transfers of a source continue while its offset is compared (D-6).
    ContinuedDepartures,
    /// A target is replaced without waiting for the commands of its sources (D-6).
    UnawaitedSource,
    /// A migration finishes before a replica of its source has deleted the keys (D-8).
    UnconfirmedDeletions,
    /// A copy uses a source that has restarted since the check of its batch (M-10).
    UnconfirmedProcess,
    /// Slot updates wait for a primary that hangs.
    AwaitedPrimary,
    /// The dashboard replaces primaries although the product has Sentinels.
    IgnoredSentinels,
    /// A lease is not allowed again after a revocation that was executed late.
    UnnoticedRevocation,
    /// Every process at the address of a primary is accepted (F-13).
    TrustedAddress,
    /// Every server of a group is made a replica, whatever data it has (D-9).
    UnguardedReplica,
    /// A lease counts as revoked although dashboards extend it (F-21).
    IgnoredGrants,
    /// A dashboard that has restarted reports that it has extended no lease (F-20).
    ForgottenGrants,
}

thread_local! {
    static DEFECT: Cell<Option<Defect>> = const { Cell::new(None) };
    static ENVIRONMENT: RefCell<Option<Rc<dyn Environment>>> = const { RefCell::new(None) };
}

/// Sets the environment of this thread; `None`: the operating system.
pub fn set_environment(environment: Option<Rc<dyn Environment>>) {
    ENVIRONMENT.with(|current| current.replace(environment));
}

/// Adds a defect to the dashboards of this thread; `None` removes it.
pub fn set_defect(defect: Option<Defect>) {
    DEFECT.set(defect);
}

pub(crate) fn has_defect(defect: Defect) -> bool {
    DEFECT.get() == Some(defect)
}

pub(crate) fn environment() -> Option<Rc<dyn Environment>> {
    ENVIRONMENT.with(|environment| environment.borrow().clone())
}
