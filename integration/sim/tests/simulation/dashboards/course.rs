//! The faults of a run with dashboards, and the rules that it can switch off.

use config::FailoverMode;

use super::Scenario;

/// The faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Course {
    /// None: no request may fail.
    Quiet,
    /// Dashboards crash, hang or lose their connections, often between two steps.
    Leaders,
    /// Dashboards sometimes fail, and many of their requests and writes arrive late.
    Delays,
    /// Proxies and servers, too. No promotions: they accept the loss of writes if a primary does not answer.
    All,
    /// Primaries die or are isolated together with a proxy, and the dashboards replace them.
    Failovers,
    /// The same while slots migrate.
    MovingFailovers,
    /// For so many minutes, faults that are too short for a failover, or that only some observers see.
    Disturbances(u64),
    /// With this setting, servers restart with other data or roles, and operators change roles by hand.
    Restarts(FailoverMode),
    /// Only the faults and requests of a scenario.
    Fixed(Scenario),
}

impl Course {
    /// How many steps of a dashboard are followed by its failure, in percent.
    pub(super) fn failing_steps(self) -> u64 {
        if self == Self::Leaders { 8 } else { 2 }
    }

    /// Whether the dashboards replace dead primaries.
    pub(super) fn has_failovers(self) -> bool {
        matches!(
            self,
            Self::Failovers
                | Self::MovingFailovers
                | Self::Disturbances(_)
                | Self::Restarts(FailoverMode::On)
                | Self::Fixed(_)
        )
    }

    /// How many requests and writes of a dashboard are late, in percent.
    pub(super) fn late_messages(self) -> u64 {
        if self == Self::Delays { 8 } else { 2 }
    }
}

/// A rule of dashboards that is switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// The coordinator does not check the epoch of a write.
    UncheckedEpoch,
    /// Proxies accept updates in any order.
    UnnumberedUpdates,
    /// A state is stored after its step.
    UnstoredSteps,
    /// Proxies confirm locks without locking.
    UnlockedSlots,
    /// Replicas report the offset of their primary, so no promotion waits for them.
    UnawaitedReplica,
    /// Proxies confirm that they need a lease, and continue without one.
    IgnoredLease,
    /// Servers confirm that a replica has the keys that have moved, although none has.
    UnconfirmedKeys,
    /// All observers confirm the suspicion of a dashboard without asking the server.
    SingleObserver,
    /// A primary is dead after one check.
    SingleCheck,
    /// Replicas do not report their last contact with the primary.
    UnreportedContact,
    /// Replicas report the replication id and the offset of their primary, even if they never had a connection.
    FeignedHistory,
    /// There is no pause between two failovers of a group.
    NoPause,
    /// The coordinator confirms that a lease is revoked, although its proxy still has it.
    UnrevokedLease,
    /// The coordinator confirms the records of failovers without storing them.
    UnstoredLoss,
    /// Targets accept the keys of users without permissions.
    UncheckedSource,
    /// The coordinator lists no dashboards, so a leader has no reason to resign.
    UnknownDashboards,
    /// Replicas do not report their priority.
    UnreportedPriority,
    /// The operator does not name the data center of a replica.
    UnknownDatacenter,
    /// Primaries accept writes without replicas.
    NoMinReplicas,
    /// Replicas confirm that they are parked, and still follow their primary. It does not disconnect them, which would
    /// protect them, too.
    IgnoredParking,
    /// A replica that a fault has sent to another primary confirms each new role, and keeps its old one.
    IgnoredRepair,
    /// Proxies neither report the generation of their slots, nor check that of updates.
    UnreportedGeneration,
    /// The code of the dashboards skips the rule.
    Skipped(dashboard::sim::Defect),
}
