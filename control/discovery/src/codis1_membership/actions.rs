//! The actions of a product: which are new, which have not taken effect yet, and which slots they concern.
//!
//! An action is new until it has been listed once, even if its number is lower than that of a known one.
//! The contents of an action only say which slots to read: the slots' nodes contain their state, and old
//! dashboards announce the same change with different types.
//!
//! Pure. Bounds: the coordinator's listing limits the number of names. The waiting actions are among them,
//! and only those that name this proxy.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::time::SystemTime;

use coordinator::codis1::{Action, ActionEvent, Sequence};
use routing::SlotId;
use tokio::time::Instant;

use super::KEY_SPACE;
use super::incarnations::Addressee;
use super::predecessor::DRAIN_DELAY;
use super::routes::Groups;

/// The slots that an action may have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// No slots.
    Nothing,
    /// The slots in this range.
    Slots(RangeInclusive<u16>),
    /// The slots that the group serves, and the slots that migrate from it.
    Group(i32),
}

impl Scope {
    /// The scope of an action.
    pub(super) fn of(event: &ActionEvent) -> Self {
        match event {
            ActionEvent::SlotChanged(slot)
            | ActionEvent::SlotPreMigrate(slot)
            | ActionEvent::SlotMigrate(slot) => Self::range(slot.id, slot.id),
            ActionEvent::MultiSlotChanged(slots) => Self::range(slots.from, slots.to),
            ActionEvent::GroupChanged(group) => Self::Group(group.id),
            ActionEvent::GroupRemove(_) => Self::Nothing,
        }
    }

    /// The valid slots between two numbers.
    fn range(from: i32, to: i32) -> Self {
        let from = from.max(0);
        let to = to.min(KEY_SPACE.last_slot().into());
        match (u16::try_from(from), u16::try_from(to)) {
            (Ok(from), Ok(to)) if from <= to => Self::Slots(from..=to),
            _ => Self::Nothing,
        }
    }

    /// The slots to read, given the groups of each slot.
    pub(super) fn slots(&self, groups_of: impl Fn(SlotId) -> Groups) -> BTreeSet<SlotId> {
        match self {
            Self::Nothing => BTreeSet::new(),
            Self::Slots(range) => {
                range.clone().filter_map(|number| KEY_SPACE.slot(number)).collect()
            }
            Self::Group(group) => {
                KEY_SPACE.slots().filter(|slot| groups_of(*slot).have(*group)).collect()
            }
        }
    }
}

/// The name of an action's type.
pub(super) fn kind_of(event: &ActionEvent) -> &'static str {
    match event {
        ActionEvent::SlotChanged(_) => "slot_changed",
        ActionEvent::SlotPreMigrate(_) => "slot_premigrate",
        ActionEvent::SlotMigrate(_) => "slot_migrate",
        ActionEvent::MultiSlotChanged(_) => "multi_slot_changed",
        ActionEvent::GroupChanged(_) => "group_changed",
        ActionEvent::GroupRemove(_) => "group_remove",
    }
}

/// An action that has not taken effect.
#[derive(Clone, Debug)]
pub(super) struct WaitingAction {
    /// The name of the action's node.
    pub(super) name: String,
    pub(super) scope: Scope,
    pub(super) kind: &'static str,
    pub(super) seen: SystemTime,
    pub(super) since: Instant,
    /// The process that has to answer the action.
    pub(super) addressee: Addressee,
}

impl WaitingAction {
    pub(super) fn new(name: String, action: &Action) -> Self {
        let scope = Scope::of(&action.event);
        let kind = kind_of(&action.event);
        let seen = SystemTime::now();
        let since = Instant::now();
        Self { name, scope, kind, seen, since, addressee: Addressee::This }
    }

    /// Whether the action may be answered. An action for a dead predecessor waits until the servers have had
    /// time to execute that process's requests.
    pub(super) fn is_answerable(&self) -> bool {
        self.addressee == Addressee::This || self.since.elapsed() >= DRAIN_DELAY
    }
}

/// The actions of a product.
#[derive(Debug, Default)]
pub(super) struct Actions {
    known: HashSet<String>,
    waiting: BTreeMap<Sequence, WaitingAction>,
}

impl Actions {
    /// Marks these actions as known. None of them is for this process.
    pub(super) fn begin_after(&mut self, names: &[String]) {
        self.known = names.iter().cloned().collect();
        self.waiting.clear();
    }

    /// The last `count` actions of a listing, in order.
    pub(super) fn newest(names: &[String], count: usize) -> Vec<(Sequence, String)> {
        let mut newest = in_order(names.iter());
        newest.split_off(newest.len().saturating_sub(count))
    }

    /// The new actions of a listing, in order. They are not marked as known.
    pub(super) fn unseen(&self, names: &[String]) -> Vec<(Sequence, String)> {
        in_order(names.iter().filter(|name| !self.known.contains(*name)))
    }

    /// Whether the dashboard may have deleted actions that this proxy has never listed. It deletes
    /// the oldest first, so nothing was missed while a known action is still listed.
    pub(super) fn has_gap(&self, names: &[String]) -> bool {
        !self.known.is_empty() && !names.iter().any(|name| self.known.contains(name))
    }

    /// Returns the new actions of a listing, in order, and forgets the deleted ones. Ignores names that no
    /// dashboard gives to an action.
    pub(super) fn take_listing(&mut self, names: &[String]) -> Vec<(Sequence, String)> {
        let new = self.unseen(names);
        if !new.is_empty() || self.known.len() != names.len() {
            self.known = names.iter().cloned().collect();
        }
        self.waiting.retain(|_, action| self.known.contains(&action.name));
        new
    }

    /// Adds a waiting action.
    pub(super) fn enter(&mut self, sequence: Sequence, action: WaitingAction) {
        self.waiting.insert(sequence, action);
    }

    /// The waiting actions, in order.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Sequence, &WaitingAction)> {
        self.waiting.iter().map(|(sequence, action)| (*sequence, action))
    }

    /// Removes a waiting action.
    pub(super) fn remove(&mut self, sequence: Sequence) {
        self.waiting.remove(&sequence);
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }
}

/// The valid names of actions, in the order of their numbers.
fn in_order<'a>(names: impl Iterator<Item = &'a String>) -> Vec<(Sequence, String)> {
    let numbered = names.filter_map(|name| Some((Sequence::of_name(name)?, name.clone())));
    let mut numbered: Vec<_> = numbered.collect();
    numbered.sort();
    numbered
}

#[cfg(test)]
mod tests;
