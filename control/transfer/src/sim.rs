//! Defects for the simulation (`integration/sim/`). Only the feature `sim` includes them; a release is never built with it.

use std::cell::Cell;

/// A defect of copies that a simulation can switch on, to prove that it finds the defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyDefect {
    /// Slots switch without the last changes of the source (M-2).
    SwitchWithoutMarker,
    /// The keys of the source are deleted before the switch is stored (M-3).
    EarlyCleanUp,
}

thread_local! {
    static DEFECT: Cell<Option<CopyDefect>> = const { Cell::new(None) };
}

/// Sets the defect of all copies of this thread.
pub fn set_defect(defect: Option<CopyDefect>) {
    DEFECT.set(defect);
}

/// Whether copies have this defect.
#[must_use]
pub fn has_defect(defect: CopyDefect) -> bool {
    DEFECT.get() == Some(defect)
}
