//! Runs in which the dashboards copy slots.

use std::collections::BTreeSet;
use std::rc::Rc;

use transfer::sim::{CopyDefect, set_defect};

use super::{Course, Site, operator, run_site};
use crate::driver::Report;

/// Runs a seed.
pub(crate) fn run_copies(seed: u64, course: Course, defect: Option<CopyDefect>) -> Report {
    set_defect(defect);
    let report = run_site(seed, async |world| {
        let site = Site::start(course, None, world);
        site.dashboards.iter().for_each(|dashboard| dashboard.copies_slots.set(true));
        let counts = Rc::clone(&site).run().await;
        site.check_leftovers().await;
        counts
    });
    set_defect(None);
    report
}

impl Site {
    /// Checks that each primary only has keys of its own slots.
    async fn check_leftovers(&self) {
        let Some((_, overview)) = operator::leader(self).await else { return };
        let product = &overview.product;
        for group in product.groups() {
            let primary = product.primary(group.id).and_then(|addr| self.network.server(addr));
            let slots =
                self.slots.iter().filter(|slot| product.slots()[slot.index()].group_id != group.id);
            let others: BTreeSet<_> = slots.copied().collect();
            let left = primary
                .map(|server| server.look(|store| store.places_of(&others)))
                .unwrap_or_default();
            if !left.is_empty() {
                self.stage
                    .world
                    .violate("leftovers", format_args!("group {} has {left:?}", group.id));
            }
        }
    }
}
