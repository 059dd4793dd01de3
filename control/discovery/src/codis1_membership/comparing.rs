//! Compares the slots' nodes with the routes that are in use.
//!
//! Nodes and routes differ only during an operation, because a dashboard writes the nodes first and then
//! publishes the action. If the action fails, or a proxy had no session, the proxies of a product can keep
//! using different servers. This proxy does not change its routes in that case, because the other proxies may
//! use the same ones. An alarm names the slots and both addresses until the dashboard repeats the operation.
//!
//! Bounds: all slots are read every [`PERIOD`]. If some differ, they are read again after
//! [`CONFIRM_DELAY`]; only a difference that was found twice is an alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use routing::{SlotAssignment, SlotId};
use tokio::time::Instant;

use super::KEY_SPACE;
use super::reading::read_slots;
use super::session::Session;
use super::slots::MemberSlots;

/// The time between two comparisons.
const PERIOD: Duration = Duration::from_secs(30);

/// The time until a difference is confirmed. A dashboard writes all slots of a range in less time.
const CONFIRM_DELAY: Duration = Duration::from_secs(10);

/// The route of a slot, and the route in its nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference {
    route: String,
    nodes: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { route, nodes } = self;
        write!(
            f,
            "requests go to {route}, but the nodes say {nodes}, and no action announced that: \
             other proxies may use either; repeat the operation in the dashboard"
        )
    }
}

/// The results of the comparisons.
#[derive(Debug)]
pub(super) struct Comparisons {
    /// The differences that the last comparison found.
    last: BTreeMap<SlotId, Difference>,
    /// When the next comparison begins.
    pub(super) next: Instant,
}

impl Comparisons {
    /// No results yet. The first comparison begins soon.
    pub(super) fn begin() -> Self {
        Self { last: BTreeMap::new(), next: Instant::now() + CONFIRM_DELAY }
    }

    /// Forgets the differences of slots that an action has changed.
    pub(super) fn forget(&mut self, slots: &BTreeSet<SlotId>) {
        self.last.retain(|slot, _| !slots.contains(slot));
    }
}

impl MemberSlots {
    /// Compares all slots if the time for the next comparison has come. A difference becomes an
    /// alarm only if the previous comparison has found it, too.
    pub(super) async fn compare(&mut self, session: &Session) {
        if Instant::now() < self.comparisons.next {
            return;
        }
        let paths = self.paths.clone();
        let all = session
            .retry_until_ok(async |coordinator| {
                read_slots(coordinator, &paths, KEY_SPACE.slots()).await
            })
            .await;
        let Some(table) = self.table().await else { return };
        let mut found = BTreeMap::new();
        for reading in all {
            let route = text_of(table.assignment(reading.slot));
            let nodes = reading.route.as_ref().map_or_else(|fault| format!("{fault:#}"), text_of);
            // Faults in the nodes have their own alarm.
            if route != nodes && !self.status.is_faulty(reading.slot) {
                found.insert(reading.slot, Difference { route, nodes });
            }
        }
        let last = std::mem::take(&mut self.comparisons.last);
        self.status.set_differences(KEY_SPACE.slots().map(|slot| {
            let difference = found.get(&slot).filter(|found| last.get(&slot) == Some(found));
            (slot, difference.cloned())
        }));
        let delay = if found.is_empty() { PERIOD } else { CONFIRM_DELAY };
        self.comparisons = Comparisons { last: found, next: Instant::now() + delay };
    }
}

/// The servers of a slot. Whether its requests wait is ignored, because nodes do not always contain it.
fn text_of(slot: &SlotAssignment) -> String {
    match (&slot.primary, &slot.source) {
        (None, _) => "no server".to_owned(),
        (Some(primary), None) => format!("`{primary}`"),
        (Some(primary), Some(source)) => {
            format!("`{primary}`, to which the slot migrates from `{}`", source.addr)
        }
    }
}
