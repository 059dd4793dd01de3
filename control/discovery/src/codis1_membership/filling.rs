//! Turns the nodes of slots into fills: decides which nodes to follow and which requests wait.
//!
//! | node says                   | read because of an action | read for another reason               |
//! |-----------------------------|---------------------------|---------------------------------------|
//! | online, pre_migrate, offline | followed                 | followed                              |
//! | migrate                     | followed                  | only if the slot already migrates so  |
//! | invalid                     | last valid route          | last valid route                      |
//!
//! Dashboards write the node first and then publish the action. If that fails (the fence of a proxy that
//! is not online is enough), the node says `migrate` and every proxy still uses the source. A proxy that
//! followed the node would move keys away from the others, and writes would be lost.
//!
//! Invariant A-3: a migration begins only with an action about the slot. Otherwise one proxy could move keys
//! away from the others, and writes would be lost. A proxy that goes online searches for the last action
//! (`announced`).

use std::collections::BTreeSet;
use std::time::Duration;

use actors::topology::FillSlots;
use routing::{SlotAssignment, SlotId};
use tokio::time::{Instant, sleep};

use super::KEY_SPACE;
use super::actions::{Actions, Scope};
use super::reading::{BATCH_MAX, Reading, read_actions, read_slots};
use super::session::{RETRY_DELAY, Session};
use super::slots::MemberSlots;
use super::status::AlarmSubject;

/// How long a fill waits for requests in flight on old routes. Dashboards wait at least 10 s for an answer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// The reason for reading slots.
#[derive(Clone, Copy, Debug)]
enum Reason<'a> {
    /// The proxy goes online: all slots are filled, and older routes are not used (L-3).
    GoingOnline,
    /// There are actions about these slots. Other slots may have been read with them.
    Actions(&'a BTreeSet<SlotId>),
}

impl MemberSlots {
    /// Reads and fills all slots.
    pub(super) async fn fill_all(&mut self, session: &Session) {
        loop {
            let paths = self.paths.clone();
            let all = session
                .retry_until_ok(async |coordinator| {
                    read_slots(coordinator, &paths, KEY_SPACE.slots()).await
                })
                .await;
            let all = self.as_announced(session, all).await;
            match self.apply(all, Reason::GoingOnline).await {
                Ok(_) => return,
                Err(()) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Updates the routes that were in use while there was no session, for slots that an action has
    /// changed in the meantime. Nodes that changed without an action are not followed, because the other
    /// proxies do not follow them either; [`compare`](Self::compare) reports them.
    pub(super) async fn catch_up(
        &mut self,
        session: &Session,
        actions: &Actions,
        listed: &[String],
    ) {
        // Deleted actions may have changed any slot.
        if actions.has_gap(listed) {
            return self.fill_all(session).await;
        }
        let mut ordered = BTreeSet::new();
        for batch in actions.unseen(listed).chunks(BATCH_MAX) {
            for (_, _, action) in read_actions(session, &self.paths, batch).await {
                if let Some(Ok(action)) = action {
                    ordered.extend(Scope::of(&action.event).slots(|slot| self.groups_of(slot)));
                }
            }
        }
        while self.update(session, &ordered, &ordered).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }

    /// Reads slots, and fills those that have changed. `ordered` has the slots that an action names. Returns
    /// whether any slot was filled.
    pub(super) async fn update(
        &mut self,
        session: &Session,
        slots: &BTreeSet<SlotId>,
        ordered: &BTreeSet<SlotId>,
    ) -> Result<bool, ()> {
        let paths = self.paths.clone();
        let readings = session
            .retry_until_ok(async |coordinator| {
                read_slots(coordinator, &paths, slots.iter().copied()).await
            })
            .await;
        self.apply(readings, Reason::Actions(ordered)).await
    }

    /// Fills the slots that have changed; all slots if the proxy goes online. Returns whether any slot was
    /// filled.
    async fn apply(&mut self, readings: Vec<Reading>, reason: Reason<'_>) -> Result<bool, ()> {
        let Some(table) = self.table().await else { return Err(()) };
        let is_going_online = matches!(reason, Reason::GoingOnline);
        let mut changes = Vec::new();
        let mut faults = Vec::new();
        for reading in readings {
            let was = table.assignment(reading.slot);
            let assignment = self.next_assignment(&reading, was, reason);
            if is_going_online || assignment != *was {
                changes.push((reading.slot, assignment));
            }
            faults.push((reading.slot, reading.route.err()));
        }
        self.status.set_faults(faults);
        if changes.is_empty() {
            return Ok(false);
        }
        let fill = FillSlots { changes, cut_off_after: Some(DRAIN_TIMEOUT) };
        match self.deps.topology.send(fill).await {
            Ok(Ok(_)) => {
                self.status.clear_alarm(AlarmSubject::Fill);
                Ok(true)
            }
            Ok(Err(error)) => {
                self.status.raise_alarm(
                    AlarmSubject::Fill,
                    format!("slots could not be changed: {error}"),
                );
                Err(())
            }
            // The proxy is stopping.
            Err(_) => Err(()),
        }
    }

    /// The next assignment of a slot, given its nodes and its current assignment.
    fn next_assignment(
        &mut self,
        reading: &Reading,
        was: &SlotAssignment,
        reason: Reason<'_>,
    ) -> SlotAssignment {
        let Reading { slot, groups, route } = reading;
        let notes = self.notes.entry(*slot).or_default();
        let may_begin_migration = match reason {
            Reason::GoingOnline => true,
            Reason::Actions(slots) => slots.contains(slot),
        };
        let mut assignment = match route {
            // INVARIANT A-3.
            Ok(new) if !may_begin_migration && begins_migration(was, new) => was.clone(),
            Ok(new) => {
                notes.is_blocked = new.is_locked;
                notes.groups = groups.unwrap_or(notes.groups);
                new.clone()
            }
            Err(_) => {
                if matches!(reason, Reason::GoingOnline) {
                    // INVARIANT L-3: the last valid route may be outdated, so the requests of the
                    // slot wait until its nodes are valid.
                    notes.is_blocked = !was.is_offline();
                }
                notes.groups = groups.unwrap_or(notes.groups);
                was.clone()
            }
        };
        let is_held = !assignment.is_offline()
            && self.held_until.get(slot).is_some_and(|until| *until > Instant::now());
        if !is_held {
            self.held_until.remove(slot);
        }
        notes.is_locked = notes.is_blocked || is_held;
        // `was` may still have the lock from a lost session, so the flag is always overwritten.
        assignment.is_locked = notes.is_locked;
        assignment
    }
}

/// Whether the new assignment begins a migration, or changes the groups of the current one.
pub(super) fn begins_migration(was: &SlotAssignment, new: &SlotAssignment) -> bool {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::UnannouncedMigration) {
        return false;
    }
    let groups = |slot: &SlotAssignment| slot.source.as_ref().map(|from| (from.group, slot.group));
    new.is_migrating() && groups(was) != groups(new)
}
