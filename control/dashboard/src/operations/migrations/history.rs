//! Adds finished migrations to the event log: one event for all batches between two groups.

use super::Migrations;
use crate::product::{Batch, Product, route_text, slots_text};

impl Migrations {
    /// Remembers a batch that has finished.
    pub(super) fn add_arrival(&self, batch: &Batch) {
        let mut arrived = self.arrived.borrow_mut();
        let slots = arrived.entry((batch.source, batch.target)).or_default();
        slots.extend(&batch.slots);
    }

    /// Notes the slots that have migrated between two groups, if no further ones will.
    pub(super) async fn note_arrivals(&self) {
        let is_over = |product: &Product, groups: (u16, u16)| {
            product.slots().iter().all(|slot| (slot.group_id, slot.action.target_id) != groups)
        };
        let ended: Vec<_> = self.control.read(|product| {
            let mut arrived = self.arrived.borrow_mut();
            arrived.extract_if(.., |groups, _| is_over(product, *groups)).collect()
        });
        for ((source, target), slots) in ended {
            let slots = slots_text(&Vec::from_iter(slots));
            let route = route_text(source, target);
            self.control.report(format!("migrate slots {slots} {route}")).await;
        }
    }
}
