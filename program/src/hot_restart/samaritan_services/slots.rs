//! The slots of a service with a Redis Cluster, for a new process that cannot get them from the configured nodes.
//!
//! Only the primaries are sent, in ranges: a process can have hundreds of services. Pure.

use routing::{KeySpace, SlotAssignment, SlotTable};
use serde::{Deserialize, Serialize};

/// The slots of a service with a Redis Cluster, as ranges with their primaries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SlotRanges(Vec<SlotRange>);

/// Consecutive slots of one primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct SlotRange {
    first: u16,
    last: u16,
    primary: String,
    group: u32,
}

impl SlotRanges {
    pub(crate) fn of(table: &SlotTable) -> Self {
        let slots: Vec<_> = table.assignments().collect();
        let ranges = slots.chunk_by(|(_, one), (_, next)| one.primary == next.primary);
        let ranges = ranges.filter_map(|range| {
            let (first, assignment) = range.first()?;
            let (last, _) = range.last()?;
            Some(SlotRange {
                first: first.number(),
                last: last.number(),
                primary: assignment.primary.as_ref()?.to_string(),
                group: assignment.group,
            })
        });
        Self(ranges.collect())
    }

    /// The table with these slots. `None` if they are invalid.
    pub(crate) fn table(&self) -> Option<SlotTable> {
        let mut slots = Vec::new();
        for range in &self.0 {
            let assignment = SlotAssignment::primary_only(range.primary.parse().ok()?, range.group);
            for number in range.first..=range.last {
                slots.push((KeySpace::Cluster.slot(number)?, assignment.clone()));
            }
        }
        let mut table = SlotTable::offline_in(KeySpace::Cluster);
        table.fill(1, slots).ok()?;
        Some(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_primaries_of_all_slots_are_restored() {
        let mut table = SlotTable::offline_in(KeySpace::Cluster);
        table.fill(1, Vec::new()).unwrap();
        assert_eq!(SlotRanges::of(&table).table().as_ref(), Some(&table));
        let slots = [(0, 1), (1, 1), (2, 2), (4, 2), (16383, 1)].map(|(number, group)| {
            let primary = format!("10.0.0.{group}:7000").parse().unwrap();
            (KeySpace::Cluster.slot(number).unwrap(), SlotAssignment::primary_only(primary, group))
        });
        let mut table = SlotTable::offline_in(KeySpace::Cluster);
        table.fill(1, slots.to_vec()).unwrap();
        let ranges = SlotRanges::of(&table);
        assert_eq!((ranges.0.len(), ranges.table()), (4, Some(table)));
    }
}
