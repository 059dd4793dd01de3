//! Checks whether a migration in a slot's node was announced to the proxies that are online.
//!
//! A proxy that goes online has received no action, but it has to use the same routes as the other
//! proxies, and those follow actions. So the last action about the slot decides. If it does not
//! mention the migration, the slot is still served by the group that it is supposed to migrate from, and
//! its requests wait if the action announces a migration.
//!
//! Bounds: at most the newest [`HISTORY_MAX`] actions are read, and only if a slot's node says `migrate`.
//! A slot without an action among them migrates: its last action was deleted long ago, and a migration
//! that has failed has recent actions.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::codis1::{ActionEvent, SlotStatus};
use routing::{SlotAssignment, SlotId};
use slog::warn;

use super::actions::Actions;
use super::filling::begins_migration;
use super::reading::{BATCH_MAX, Reading, read_actions};
use super::session::Session;
use super::slots::MemberSlots;

/// The number of actions that are searched. Dashboards keep at least the newest five hundred.
const HISTORY_MAX: usize = 1024;

impl MemberSlots {
    /// Returns the slots as the other proxies know them: without migrations that were not announced.
    pub(super) async fn as_announced(
        &self,
        session: &Session,
        mut all: Vec<Reading>,
    ) -> Vec<Reading> {
        let Some(table) = self.table().await else { return all };
        let is_uncertain = |reading: &Reading| {
            let was = table.assignment(reading.slot);
            reading.route.as_ref().is_ok_and(|new| begins_migration(was, new))
        };
        let uncertain: BTreeSet<SlotId> = all
            .iter()
            .filter(|reading| is_uncertain(reading))
            .map(|reading| reading.slot)
            .collect();
        if uncertain.is_empty() {
            return all;
        }
        let last = self.last_announced(session, uncertain).await;
        for reading in &mut all {
            let Some(status) = last.get(&reading.slot) else { continue };
            if let Ok(route) = &mut reading.route
                && *status != SlotStatus::Migrate
                && let Some(source) = route.source.take()
            {
                warn!(
                    self.deps.log,
                    "the slot's node says that it migrates, but no action does: its source \
                     serves it";
                    "slot" => reading.slot.number()
                );
                let is_locked = *status == SlotStatus::PreMigrate;
                *route = SlotAssignment::primary_only(source.addr, source.group);
                route.is_locked = is_locked;
            }
        }
        all
    }

    /// Returns the status of each slot in the last action about it. Slots without an action are missing.
    async fn last_announced(
        &self,
        session: &Session,
        mut slots: BTreeSet<SlotId>,
    ) -> BTreeMap<SlotId, SlotStatus> {
        let names = session
            .retry_until_ok(async |coordinator| coordinator.list(&self.paths.actions()).await)
            .await;
        let newest = Actions::newest(&names.unwrap_or_default(), HISTORY_MAX);
        let mut last = BTreeMap::new();
        // From the newest action to the oldest, so the first one found for a slot is its last.
        for batch in newest.rchunks(BATCH_MAX) {
            for (_, _, action) in read_actions(session, &self.paths, batch).await.into_iter().rev()
            {
                let Some(Ok(action)) = action else { continue };
                let found =
                    slots.iter().filter_map(|slot| Some((*slot, status_in(&action.event, *slot)?)));
                let found: Vec<_> = found.collect();
                slots.retain(|slot| found.iter().all(|(known, _)| known != slot));
                last.extend(found);
            }
            if slots.is_empty() {
                break;
            }
        }
        last
    }
}

/// The status of a slot in an action.
fn status_in(event: &ActionEvent, slot: SlotId) -> Option<SlotStatus> {
    let number = i32::from(slot.number());
    match event {
        ActionEvent::SlotChanged(slot)
        | ActionEvent::SlotPreMigrate(slot)
        | ActionEvent::SlotMigrate(slot) => (slot.id == number).then_some(slot.state.status),
        ActionEvent::MultiSlotChanged(slots) => {
            // An action about a range never begins a migration, so any status other than `Migrate`
            // and `PreMigrate` will do. Whether the slots are served is in their nodes.
            (slots.from..=slots.to).contains(&number).then_some(SlotStatus::Online)
        }
        ActionEvent::GroupChanged(_) | ActionEvent::GroupRemove(_) => None,
    }
}
