//! Computes the new assignments of a round from its order and the current table.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use routing::locked_slots::{Assignments, Refused};
use routing::placement::RuleSet;
use routing::slot_lock::{LockOrder, LockState};
use routing::{BackendAddr, SlotAssignment, SlotId, SlotLock, SlotSource, SlotTable};

use super::{
    ChangeLock, FillError, FillSlots, Order, PrimarySwitch, SWITCH_DRAIN_TIMEOUT, UpdateSlots,
};

/// What one round changes, computed from its order and the current table.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) changes: Arc<[(SlotId, SlotAssignment)]>,
    /// The new records of shared locks, if they change.
    pub(super) locks: Option<Vec<SlotLock>>,
    /// The new state of the lock for a [`ChangeLock`].
    pub(super) lock: Option<LockState>,
    /// The new placement rules, if they change.
    pub(super) rules: Option<Arc<RuleSet>>,
    /// When the connections of requests in flight are closed; `None`: never.
    pub(super) cut_off_after: Option<Duration>,
    /// The time limit of this round, if it has its own.
    pub(super) give_up_after: Option<Duration>,
    /// A fill that follows, and whose limit applies to its own servers.
    pub(super) limited_by: Option<FillSlots>,
    /// The table is saved before the update takes effect instead of after it.
    pub(super) is_saved_first: bool,
}

impl Plan {
    pub(super) fn of(table: &SlotTable, order: Order) -> Result<Self, FillError> {
        let refused = |refused| match refused {
            Refused::Held(slot) => FillError::Locked(slot),
            Refused::Moved(slot) => FillError::Moved(slot),
        };
        let begins_migration = match &order {
            Order::Begin(_) => true,
            Order::Shared(lock) => lock.change.order == LockOrder::Lock,
            _ => false,
        };
        if begins_migration && table.rules().next.is_some() {
            return Err(FillError::RulesPending);
        }
        Ok(match order {
            Order::Rules(set) if set.rules == *table.rules() => {
                // The rules are unchanged. A state of the lock without changes makes
                // `changes_nothing` true, so no round is needed.
                Self { lock: Some(LockState::default()), ..Self::plain(Vec::new(), None) }
            }
            Order::Rules(set) => {
                let mut moving =
                    table.assignments().filter(|(_, slot)| slot.is_migrating() || slot.is_locked);
                if !set.is_from_dashboard
                    && let Some((slot, _)) = moving.next()
                {
                    return Err(FillError::Migrating(slot));
                }
                let all = table.assignments().map(|(slot, same)| (slot, same.clone())).collect();
                let limited_by = set.next_fill;
                Self { rules: Some(Arc::new(set.rules)), limited_by, ..Self::plain(all, None) }
            }
            Order::Fill(fill) | Order::Begin(fill) => {
                let slots: Vec<SlotId> = fill.changes.iter().map(|(slot, _)| *slot).collect();
                table.check_unlocked(slots.iter().copied()).map_err(refused)?;
                let locks = (!table.locks().is_empty()).then(|| table.locks_without(&slots));
                Self { locks, ..Self::plain(fill.changes, fill.cut_off_after) }
            }
            Order::Update(UpdateSlots { changes, give_up_after, .. }) => {
                let all = Self::of(table, Order::Fill(FillSlots { changes, cut_off_after: None }))?;
                let is_changed =
                    |(slot, new): &&(SlotId, SlotAssignment)| table.assignment(*slot) != new;
                // A slot may occur twice, and its last entry counts. So all entries of a slot are
                // kept if any of them differs.
                let changed = BTreeSet::from_iter(
                    all.changes.iter().filter(is_changed).map(|(slot, _)| *slot),
                );
                let changes = all
                    .changes
                    .iter()
                    .filter(|(slot, _)| changed.contains(slot))
                    .cloned()
                    .collect();
                Self { changes, give_up_after, ..all }
            }
            Order::Switch(switches) => {
                let locks = (!table.locks().is_empty())
                    .then(|| table.locks_after(|assignment| switched_one(assignment, &switches)));
                let changes = switched(table, &switches);
                Self { locks, ..Self::plain(changes, Some(SWITCH_DRAIN_TIMEOUT)) }
            }
            Order::Lock(lock) => Self::plain(locked(table), lock.cut_off_after),
            Order::Shared(ChangeLock { change, .. }) => {
                let plan = change.plan(table).map_err(refused)?;
                // When the outcome is certain, clients need not wait for the disk: after a crash, the
                // proxy determines the same outcome again.
                let is_outcome = matches!(change.order, LockOrder::Advance | LockOrder::Revert);
                Self {
                    locks: plan.locks,
                    lock: Some(plan.state),
                    is_saved_first: !is_outcome,
                    ..Self::plain(plan.changes, None)
                }
            }
        })
    }

    fn plain(changes: Assignments, cut_off_after: Option<Duration>) -> Self {
        Self {
            changes: changes.into(),
            locks: None,
            lock: None,
            rules: None,
            limited_by: None,
            cut_off_after,
            give_up_after: None,
            is_saved_first: false,
        }
    }

    /// Whether the lock, or the placement rules, have the requested state already.
    pub(super) fn changes_nothing(&self) -> bool {
        self.lock.is_some() && self.changes.is_empty() && self.locks.is_none()
    }
}

/// Locks every slot that has a primary and is not locked.
fn locked(table: &SlotTable) -> Assignments {
    let served = table.assignments().filter(|(_, slot)| !slot.is_offline() && !slot.is_locked);
    served.map(|(slot, was)| (slot, SlotAssignment { is_locked: true, ..was.clone() })).collect()
}

/// The new assignments of the slots that are affected by switched primaries.
pub(super) fn switched(table: &SlotTable, switches: &[PrimarySwitch]) -> Assignments {
    let changed = table
        .assignments()
        .filter_map(|(slot, assignment)| Some((slot, switched_one(assignment, switches)?)));
    changed.collect()
}

fn switched_one(assignment: &SlotAssignment, switches: &[PrimarySwitch]) -> Option<SlotAssignment> {
    let successor = |group: u32, old: &BackendAddr| {
        let switch = switches.iter().find(|switch| switch.group == group && switch.old == *old)?;
        Some(switch.new.clone())
    };
    let primary = assignment.primary.as_ref();
    let primary = primary.and_then(|primary| successor(assignment.group, primary));
    let source = assignment.source.as_ref().and_then(|source| {
        let addr = successor(source.group, &source.addr)?;
        Some(SlotSource { addr, ..source.clone() })
    });
    if primary.is_none() && source.is_none() {
        return None;
    }
    let mut switched = SlotAssignment { is_switched: true, ..assignment.clone() };
    switched.primary = primary.or(switched.primary);
    switched.source = source.or(switched.source);
    Some(switched)
}
