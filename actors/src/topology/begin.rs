//! Refuses migrations that would make servers migrate slots in a cycle.
//!
//! Several movers may start migrations at the same time, each on all proxies. This check runs between
//! two rounds. So if two directions exclude each other, a proxy accepts only the first one. A mover
//! continues only when all proxies have accepted.
//!
//! While a slot reverses its migration, it is locked and its old direction stays reserved: if the
//! reversal is cancelled, the slot migrates in the old direction again.
//!
//! This check never refuses the fills of dashboards.

use std::collections::{BTreeMap, BTreeSet};

use actix::prelude::*;
use routing::directions::CYCLE_REFUSAL;
use routing::slot_lock::LockOrder;
use routing::{Direction, Directions, SlotAssignment, SlotId, SlotTable};
use slog::info;

use super::{ChangeLock, FillError, FillSlots, Filled, Order, TopologyActor, WaitingOrder};

/// Assigns slots like [`FillSlots`], but fails if their migration would close a cycle of servers (N-7).
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct BeginMigration(pub FillSlots);

/// The old directions of locked slots that are reversing their migration.
#[derive(Debug, Default)]
pub(super) struct Reversing(BTreeMap<SlotId, Direction>);

impl Handler<BeginMigration> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, begin: BeginMigration, ctx: &mut Self::Context) -> Self::Result {
        self.take(Order::Begin(begin.0), ctx)
    }
}

impl Reversing {
    /// Called with the new assignments before they are in the table.
    pub(super) fn update(&mut self, table: &SlotTable, changes: &[(SlotId, SlotAssignment)]) {
        for (slot, new) in changes {
            let before = direction(table.assignment(*slot));
            match (before, direction(new)) {
                (Some(before), Some(now)) if new.is_locked && before != now => {
                    self.0.insert(*slot, before);
                }
                // The slot stays locked.
                (_, Some(_)) if new.is_locked => {}
                _ => {
                    self.0.remove(slot);
                }
            }
        }
    }
}

impl TopologyActor {
    /// The next order that is not refused.
    pub(super) fn next_order(&mut self) -> Option<WaitingOrder> {
        while let Some((order, answer)) = self.waiting.pop_front() {
            let refused = match &order {
                Order::Begin(fill) => closes_cycle(&self.table, &self.reversing, &fill.changes),
                Order::Shared(ChangeLock { change, refuses_cycle: true })
                    if change.order == LockOrder::Lock =>
                {
                    closes_cycle(&self.table, &self.reversing, &change.migrating)
                }
                Order::Fill(_)
                | Order::Update(_)
                | Order::Switch(_)
                | Order::Lock(_)
                | Order::Shared(_)
                | Order::Rules(_) => None,
            };
            let Some(slot) = refused else {
                return Some((order, answer));
            };
            info!(self.log, "slot migration refused"; "slot" => %slot,
                "reason" => CYCLE_REFUSAL);
            // The receiver may be closed.
            let _ = answer.send(Err(FillError::Cycle(slot)));
        }
        None
    }
}

fn direction(assignment: &SlotAssignment) -> Option<Direction> {
    let source = assignment.source.as_ref()?.addr.clone();
    Some(Direction { source, target: assignment.primary.clone()? })
}

/// The first of some slots whose migration would close a cycle of servers.
fn closes_cycle(
    table: &SlotTable,
    reversing: &Reversing,
    changes: &[(SlotId, SlotAssignment)],
) -> Option<SlotId> {
    let changed: BTreeSet<SlotId> = changes.iter().map(|(slot, _)| *slot).collect();
    let is_changed = |slot: &SlotId| changed.contains(slot);
    let migrating = table.assignments().filter_map(|(slot, now)| Some((slot, direction(now)?)));
    let migrating = migrating.filter(|(slot, _)| !is_changed(slot)).map(|(_, direction)| direction);
    let reversing =
        reversing.0.iter().filter(|(slot, _)| !is_changed(slot)).map(|(_, old)| old.clone());
    let new = changes.iter().filter_map(|(_, new)| direction(new));
    let all: Directions = migrating.chain(reversing).chain(new).collect();
    // Usually all slots of an order have the same direction, which is checked once.
    let mut last = None;
    changes.iter().find_map(|(slot, new)| {
        let direction = direction(new)?;
        if last.as_ref() == Some(&direction) {
            return None;
        }
        let cycle = all.cycle_with(&direction);
        last = Some(direction);
        cycle.map(|_| *slot)
    })
}

#[cfg(test)]
mod tests {
    use routing::SlotSource;

    use super::*;

    /// A slot that migrates, such as `12`: from server 1 to server 2.
    fn migrating(number: u16, name: &str, is_locked: bool) -> (SlotId, SlotAssignment) {
        let server = |place: usize| format!("h:{}", &name[place..=place]).parse().unwrap();
        let source = SlotSource {
            addr: server(0),
            group: 0,
            keeps_target: false,
            has_user: false,
            allows_eviction: false,
        };
        let assignment = SlotAssignment {
            source: Some(source),
            is_locked,
            ..SlotAssignment::primary_only(server(1), 0)
        };
        (SlotId::new(number).unwrap(), assignment)
    }

    /// A table after some updates.
    fn after(changes: &[(SlotId, SlotAssignment)]) -> (SlotTable, Reversing) {
        let (mut table, mut reversing) = (SlotTable::offline(), Reversing::default());
        for (epoch, change) in (1..).zip(changes) {
            reversing.update(&table, std::slice::from_ref(change));
            table.fill(epoch, [change.clone()]).unwrap();
        }
        (table, reversing)
    }

    #[test]
    fn a_direction_is_refused_when_it_closes_a_cycle_with_other_slots() {
        let (table, reversing) = after(&[migrating(1, "12", false), migrating(2, "23", true)]);
        let check = |new: &str, expected: Option<u16>| {
            let new = [migrating(7, new, true), migrating(8, new, true)];
            let refused = closes_cycle(&table, &reversing, &new).map(SlotId::number);
            assert_eq!(refused, expected);
        };
        check("21", Some(7));
        check("31", Some(7));
        check("13", None);
        check("12", None);
        // A single slot may reverse its migration.
        assert_eq!(closes_cycle(&table, &reversing, &[migrating(1, "21", true)]), None);
    }

    #[test]
    fn a_slot_that_reverses_reserves_its_old_direction_until_it_is_unlocked() {
        let reversed =
            [migrating(1, "12", false), migrating(1, "21", true), migrating(1, "21", true)];
        let (table, reversing) = after(&reversed);
        let other = [migrating(2, "21", true)];
        assert!(closes_cycle(&table, &reversing, &other).is_some());
        let unlocked = [&reversed[..], &[migrating(1, "21", false)]].concat();
        let (table, reversing) = after(&unlocked);
        assert_eq!(closes_cycle(&table, &reversing, &other), None);
    }
}
