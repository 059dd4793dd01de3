//! What runs in a product, and what may begin beside it.
//!
//! This module does no I/O. Every change of a leader passes [`Product::admit_changes`], so an operation
//! cannot skip the table of conflicts.
//!
//! Invariants: O-1 only [`Operation::waits_for`] decides which operations exclude each other. A failover waits for nothing but
//! another promotion in its group.

use std::collections::BTreeSet;
use std::fmt;

use coordinator::codis3::{ActionState, PromotingState};

use super::{Product, ProductChange, Refusal};

/// The last words of a refusal whose cause ends by itself. The command line of 0.3.0 recognizes such a
/// refusal only by these words.
pub const LATER: &str = "try again afterwards";

/// Something that has begun in a product, and has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Foreign servers are copied into the product.
    Import,
    /// Keys move one by one, so both groups have some of them.
    MoveByKey {
        /// The old group of the slots; 0 if they were offline.
        source: u16,
        /// The new group of the slots.
        target: u16,
        /// All keys have arrived, but not all proxies know that.
        has_arrived: bool,
    },
    /// Slots wait for their move, or are being copied.
    Move,
    /// A copy has left keys in a group that does not serve them.
    CleanUp,
    /// New placement rules are pending.
    RuleChange,
    /// This group gets another primary.
    Promotion(u16),
    /// A command saves all keys.
    Save,
    /// A command loads keys.
    Load,
    /// The product is closed for a load, which may not have begun, or may have failed.
    ClosedForLoad,
}

/// Something that is about to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Slots get another group, with or without their keys.
    Move,
    RuleChange,
    /// The promotion of a replica whose primary serves.
    PlannedPromotion(u16),
    /// Every other change of the servers of a group, including a failover.
    GroupChange(u16),
    Import,
    Save,
    Load,
    /// A backup without a reservation and a hold. Its command finds out if slots have switched.
    BestEffortSave,
    /// The next step of an import, a save or a load.
    KeyStep,
    /// The mode for durable writes stops being `off`.
    DurableWrites,
    /// A backup of groups and slots.
    StateBackup,
    /// The restore of a backup of groups and slots. `is_later`: the store has never had the generation of the
    /// backup, so an import that the store shows may have ended since.
    Restore {
        is_later: bool,
    },
}

impl Operation {
    /// The table of conflicts (INVARIANT O-1). Each row names all activities, so a new one needs a decision in each.
    fn waits_for(self, activity: Activity, product: &Product) -> bool {
        use Activity::{
            CleanUp, ClosedForLoad, Import, Load, Move, MoveByKey, Promotion, RuleChange, Save,
        };
        match self {
            Self::Move => match activity {
                RuleChange | Import | Save | Load => true,
                // `ClosedForLoad` does not block a move, so that the operator can set up the groups
                // and the rules that the load needs.
                Move | MoveByKey { .. } | CleanUp | Promotion(_) | ClosedForLoad => false,
            },
            Self::RuleChange => match activity {
                Move | MoveByKey { .. } | CleanUp | Import | Save | Load => true,
                Promotion(group) => product.used_groups().contains(&group),
                // A change of rules completes an earlier change first.
                RuleChange | ClosedForLoad => false,
            },
            Self::PlannedPromotion(own) => match activity {
                Promotion(group) => group == own,
                MoveByKey { source, target, .. } => source == own || target == own,
                Move | CleanUp | RuleChange | Import | Save | Load | ClosedForLoad => false,
            },
            Self::GroupChange(own) => activity == Promotion(own),
            Self::Import | Self::Save | Self::Load | Self::KeyStep => match activity {
                Move | MoveByKey { .. } | RuleChange => true,
                Promotion(group) => product.used_groups().contains(&group),
                Import | Load => self != Self::KeyStep,
                // A load may continue an earlier one.
                ClosedForLoad => matches!(self, Self::Import | Self::Save),
                Save => matches!(self, Self::Import | Self::Load),
                CleanUp => false,
            },
            Self::BestEffortSave => match activity {
                MoveByKey { .. } | RuleChange | Import | Load | ClosedForLoad => true,
                Move | CleanUp | Promotion(_) | Save => false,
            },
            // During these activities, keys may be leaving their servers without a confirmation by
            // replicas. A change of rules only moves keys if several groups are in use;
            // `range(1..)` skips the 0 that stands for no group.
            Self::DurableWrites => match activity {
                MoveByKey { source, has_arrived, .. } => source != 0 && !has_arrived,
                RuleChange => product.used_groups().range(1..).count() > 1,
                Move | CleanUp | Promotion(_) | Import | Save | Load | ClosedForLoad => false,
            },
            Self::StateBackup => match activity {
                Promotion(_) | RuleChange => true,
                Move | MoveByKey { .. } | CleanUp | Import | Save | Load | ClosedForLoad => false,
            },
            Self::Restore { is_later } => match activity {
                Move | MoveByKey { .. } | RuleChange | Promotion(_) => true,
                Import | Save | Load | ClosedForLoad => !is_later,
                CleanUp => false,
            },
        }
    }
}

impl Activity {
    /// Whether the activity ends without an operator, so that a refused request can be repeated.
    #[must_use]
    pub fn ends_by_itself(self) -> bool {
        !matches!(self, Self::Import | Self::ClosedForLoad)
    }

    /// What a new leader does with this activity.
    pub(crate) fn succession(self) -> &'static str {
        match self {
            Self::MoveByKey { .. } | Self::CleanUp => "continues",
            Self::Move | Self::Import => "begins again",
            Self::RuleChange | Self::Promotion(_) => "is completed or undone",
            Self::Save | Self::Load => "is reserved again by its command",
            Self::ClosedForLoad => "stays until its command or an operator opens the product",
        }
    }

    /// The advice at the end of a refusal that this activity causes.
    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Import => "finish or cancel it first",
            Self::ClosedForLoad => "let it end, repeat it, or run `keyway admin keys open --yes`",
            _ => LATER,
        }
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Import => write!(f, "an import runs"),
            Self::MoveByKey { source, target, .. } => {
                write!(
                    f,
                    "slots migrate {}, and their keys move one by one",
                    super::route_text(*source, *target)
                )
            }
            Self::Move => write!(f, "slots migrate"),
            Self::CleanUp => write!(f, "a group still has keys of slots that it does not serve"),
            Self::RuleChange => write!(f, "the placement rules are being changed"),
            Self::Promotion(group) => write!(f, "group {group} promotes a replica"),
            Self::Save => write!(f, "keys are being saved"),
            Self::Load => write!(f, "keys are being loaded"),
            Self::ClosedForLoad => write!(f, "the product is closed for a load"),
        }
    }
}

impl Product {
    /// Everything that runs.
    pub(crate) fn activities(&self) -> BTreeSet<Activity> {
        let mut all = self.reserved.clone();
        for slot in &self.slots {
            let source = slot.group_id;
            let target = slot.action.target_id;
            all.extend(match slot.action.state {
                ActionState::Nothing => None,
                ActionState::Pending => Some(Activity::Move),
                state => Some(Activity::MoveByKey {
                    source,
                    target,
                    has_arrived: state == ActionState::Finished,
                }),
            });
            all.extend((!slot.leftovers.is_empty()).then_some(Activity::CleanUp));
        }
        let promoting =
            self.groups().filter(|group| group.promoting.state != PromotingState::Nothing);
        all.extend(promoting.map(|group| Activity::Promotion(group.id)));
        all.extend(self.placement.next.is_some().then_some(Activity::RuleChange));
        if !self.access.is_open() {
            all.insert(if self.is_load_exclusive {
                Activity::ClosedForLoad
            } else {
                Activity::Import
            });
        }
        all
    }

    /// Whether keys are leaving a group one by one.
    pub(crate) fn sends_keys(&self, group: u16) -> bool {
        self.activities().iter().any(|activity| match activity {
            Activity::MoveByKey { source, .. } => *source == group,
            _ => false,
        })
    }

    /// Whether keys are arriving in a group one by one. Each request of a client then moves its key.
    pub(crate) fn receives_keys(&self, group: u16) -> bool {
        self.activities().iter().any(|activity| match activity {
            Activity::MoveByKey { source, target, .. } => *target == group && *source != 0,
            _ => false,
        })
    }

    /// Refuses an operation that has to wait.
    pub(crate) fn admit(&self, operation: Operation) -> Result<(), Refusal> {
        #[cfg(feature = "sim")]
        if matches!(operation, Operation::GroupChange(_) | Operation::PlannedPromotion(_))
            && crate::sim::has_defect(crate::sim::Defect::ConcurrentPromotions)
        {
            return Ok(());
        }
        let obstacle =
            self.activities().into_iter().find(|activity| operation.waits_for(*activity, self));
        obstacle.map_or(Ok(()), |activity| Err(Refusal::Busy(activity)))
    }

    /// Refuses changes that begin an operation which has to wait.
    pub(crate) fn admit_changes(&self, changes: &[ProductChange]) -> Result<(), Refusal> {
        let mut begun = Vec::from_iter(changes.iter().filter_map(|change| self.begun_by(change)));
        begun.dedup();
        begun.into_iter().try_for_each(|operation| self.admit(operation))
    }

    /// The operation that a change begins. `None` if it only continues one, or needs no check here.
    fn begun_by(&self, change: &ProductChange) -> Option<Operation> {
        match change {
            ProductChange::Slot(new) => {
                let old = self
                    .slot(new.id)
                    .ok()
                    .filter(|old| old.action.state == ActionState::Nothing)?;
                (old.group_id != new.group_id || old.action != new.action)
                    .then_some(Operation::Move)
            }
            ProductChange::Placement(new) => (self.placement.next.is_none()
                && *new != self.placement)
                .then_some(Operation::RuleChange),
            ProductChange::Access(new) => {
                // The load has reserved the product already. As an `Import` it would wait for its
                // own reservation, so closing the product counts as its next step.
                let operation =
                    if self.is_load_exclusive { Operation::KeyStep } else { Operation::Import };
                (self.access.is_open() && !new.is_open()).then_some(operation)
            }
            ProductChange::Durability(new) => (self.durability.mode.is_off() && !new.mode.is_off())
                .then_some(Operation::DurableWrites),
            // A change of a group is admitted earlier: it begins with `idle_group`, which checks
            // the table. The steps of a running promotion must not wait for that promotion.
            ProductChange::Group(_)
            | ProductChange::RemoveGroup(_)
            | ProductChange::Proxy(_)
            | ProductChange::RemoveProxy(_)
            | ProductChange::Sentinels(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use routing::durability::ClientAccess;

    use super::*;

    const BY_KEY: Activity = Activity::MoveByKey { source: 1, target: 2, has_arrived: false };

    /// Group 1 has slot 0, and group 2 has slot 1.
    fn product_with(activity: Option<Activity>) -> Product {
        let mut product = Product::default();
        for id in [1, 2] {
            product.apply(&[product.create_group(id).unwrap()]);
            product.apply(&[product.add_server(id, &format!("h:{id}"), "").unwrap()]);
        }
        product.apply(&product.assign(&[(0, 1), (1, 2)]).unwrap());
        let Some(activity) = activity else { return product };
        let slot = &mut product.slots[0];
        match activity {
            Activity::Import => product.access = ClientAccess::Loading,
            Activity::ClosedForLoad => {
                product.access = ClientAccess::Loading;
                product.is_load_exclusive = true;
            }
            Activity::Move => slot.action.state = ActionState::Pending,
            Activity::MoveByKey { target, .. } => {
                (slot.action.state, slot.action.target_id) = (ActionState::Migrating, target);
            }
            Activity::CleanUp => slot.leftovers = [2].into(),
            Activity::RuleChange => product.placement.next = Some(Vec::new()),
            Activity::Promotion(_) => {
                product.groups.values_mut().next().unwrap().promoting.state =
                    PromotingState::Prepared;
            }
            Activity::Save | Activity::Load => product.reserved = [activity].into(),
        }
        product
    }

    #[test]
    fn each_operation_waits_for_the_activities_of_its_row() {
        use Activity::{CleanUp, ClosedForLoad, Import, Load, Move, Promotion, RuleChange, Save};
        let columns =
            [Move, BY_KEY, CleanUp, RuleChange, Promotion(1), Import, Save, Load, ClosedForLoad];
        for (operation, row) in [
            (Operation::Move, "...x.xxx."),
            (Operation::RuleChange, "xxx.xxxx."),
            (Operation::PlannedPromotion(1), ".x..x...."),
            (Operation::PlannedPromotion(3), "........."),
            (Operation::GroupChange(1), "....x...."),
            (Operation::GroupChange(2), "........."),
            (Operation::Import, "xx.xxxxxx"),
            (Operation::Save, "xx.xxx.xx"),
            (Operation::Load, "xx.xxxxx."),
            (Operation::BestEffortSave, ".x.x.x.xx"),
            (Operation::KeyStep, "xx.xx...."),
            (Operation::DurableWrites, ".x.x....."),
            (Operation::StateBackup, "...xx...."),
            (Operation::Restore { is_later: false }, "xx.xxxxxx"),
            (Operation::Restore { is_later: true }, "xx.xx...."),
        ] {
            assert_eq!(product_with(None).admit(operation), Ok(()));
            for (activity, mark) in columns.into_iter().zip(row.chars()) {
                let expected = if mark == 'x' { Err(Refusal::Busy(activity)) } else { Ok(()) };
                assert_eq!(
                    product_with(Some(activity)).admit(operation),
                    expected,
                    "{operation:?}"
                );
            }
        }
    }

    #[test]
    fn a_change_that_begins_an_operation_cannot_skip_the_table() {
        let moved = product_with(None).request_migrations(&[(1, 1)]).unwrap();
        let closed = [ProductChange::Access(ClientAccess::Loading)];
        for changes in [moved.as_slice(), &closed] {
            assert_eq!(product_with(None).admit_changes(changes), Ok(()));
            let refusal = product_with(Some(Activity::Save)).admit_changes(changes).unwrap_err();
            assert_eq!(refusal.to_string(), "keys are being saved: try again afterwards");
        }
    }
}
