//! Decides which target gets a key.

use std::rc::Rc;

use rdb::RdbFormat;
use routing::placement::Placement;

use super::target::CopyTarget;

/// Returns the index and the format of the target of a key. `None`: it is not copied.
pub(crate) type Route = Rc<dyn Fn(u32, &[u8]) -> Option<(usize, RdbFormat)>>;

/// Each target gets the keys of the slots of its transfer.
pub(crate) fn by_slots(placement: &Placement, targets: &[CopyTarget]) -> Route {
    let placement = placement.clone();
    let of_slot = |slot| {
        let mut targets = targets.iter().enumerate();
        let found = targets.find(|(_, target)| target.transfer.request.slots.contains(slot));
        found.map(|(index, target)| (index, target.version.format()))
    };
    let by_slot: Vec<_> = placement.key_space().slots().map(of_slot).collect();
    Rc::new(move |database, key| *by_slot.get(placement.of(database).slot_of(key).index())?)
}

/// Restricts `route` to the keys that `is_wanted` accepts. Other keys have no target.
pub(crate) fn only(route: Route, is_wanted: impl Fn(u32, &[u8]) -> bool + 'static) -> Route {
    Rc::new(move |database, key| if is_wanted(database, key) { route(database, key) } else { None })
}
