//! Hooks for the simulation (`integration/sim/`): files and defects. Only the feature `sim` includes them; a release
//! is never built with it.
//!
//! A simulation sets one [`Environment`] for its thread. All movers of that thread then use it instead of
//! the disk.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// What movers use of the operating system.
pub trait Environment {
    /// Reads a file; `None` when there is none.
    ///
    /// # Errors
    /// The simulated disk fails.
    fn read_file(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a file.
    ///
    /// # Errors
    /// The simulated disk fails; the file is as it was.
    fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Reserves the space that the next replacement of a file needs.
    ///
    /// # Errors
    /// The simulated disk is full.
    fn reserve_file(&self, path: &Path, bytes: usize) -> io::Result<()>;

    /// The duration of the next disk access.
    fn disk_latency(&self) -> Duration;

    /// Whether movers have this defect. A test uses it to prove that the simulation finds the defect.
    fn has_defect(&self, defect: Defect) -> bool;
}

/// A defect that a simulation can switch on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Migrations start although their servers would block each other.
    ServersInCycle,
    /// A lock of slots does not end when its owner disappears.
    EndlessLease,
    /// A proxy serves its saved slots after a restart without comparing them.
    OutdatedSlots,
}

thread_local! {
    static ENVIRONMENT: RefCell<Option<Rc<dyn Environment>>> = const { RefCell::new(None) };
}

/// Sets the environment of this thread; `None`: the operating system.
pub fn set_environment(environment: Option<Rc<dyn Environment>>) {
    ENVIRONMENT.with(|current| current.replace(environment));
}

pub(crate) fn environment() -> Option<Rc<dyn Environment>> {
    ENVIRONMENT.with(|environment| environment.borrow().clone())
}

pub(crate) fn has_defect(defect: Defect) -> bool {
    environment().is_some_and(|environment| environment.has_defect(defect))
}
