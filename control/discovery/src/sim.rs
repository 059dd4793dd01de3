//! Hooks for the simulation (`integration/sim/`). This module exists only with the feature `sim`, which no release
//! of the proxy has.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coordinator::Timeouts;

use crate::coordination::Connecting;

thread_local! {
    static PROCESSES: RefCell<Option<Rc<dyn Processes>>> = const { RefCell::new(None) };
    static COORDINATOR: RefCell<Option<LeaseConnector>> = const { RefCell::new(None) };
    static DEFECT: Cell<Option<Defect>> = const { Cell::new(None) };
}

/// A defect that a simulation can add, to prove that it finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A member does not answer the actions that were meant for its predecessor, which has ended.
    UnansweredAction,
    /// A member starts a migration that it finds in a slot's node, without an action about it.
    UnannouncedMigration,
}

/// Adds a defect to the members of this thread; `None` removes it.
pub fn set_defect(defect: Option<Defect>) {
    DEFECT.set(defect);
}

pub(crate) fn has_defect(defect: Defect) -> bool {
    DEFECT.get() == Some(defect)
}

/// Opens the session in which the running proxy gets its lease.
pub type LeaseConnector = Rc<dyn Fn(Timeouts) -> Connecting>;

/// Sets the coordinator of this thread; `None` restores the real ones.
pub fn set_coordinator(connector: Option<LeaseConnector>) {
    COORDINATOR.with(|current| current.replace(connector));
}

pub(crate) fn coordinator() -> Option<LeaseConnector> {
    COORDINATOR.with(|connector| connector.borrow().clone())
}

/// The processes of the simulated proxies, which share one real process.
pub trait Processes {
    /// The id of the process that is running.
    fn own_id(&self) -> i64;

    /// Whether the process with this id has ended.
    fn has_ended(&self, id: i64) -> bool;
}

/// Sets the processes of this thread; `None` restores the real ones.
pub fn set_processes(processes: Option<Rc<dyn Processes>>) {
    PROCESSES.with(|current| current.replace(processes));
}

pub(crate) fn processes() -> Option<Rc<dyn Processes>> {
    PROCESSES.with(|processes| processes.borrow().clone())
}
