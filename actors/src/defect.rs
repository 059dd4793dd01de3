//! Defects that a simulation (`integration/sim/`) can add, to prove that it finds them. This module exists only with the
//! feature `sim`, which no release of the proxy has.

use std::cell::Cell;

thread_local! {
    static DEFECT: Cell<Option<Defect>> = const { Cell::new(None) };
}

/// A deliberate bug that a simulation can switch on, to prove that it finds the bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Several requests of a client are redirected at the same time.
    RedirectedTogether,
    /// Requests do not wait for earlier ones with the same key.
    NoKeyOrder,
    /// A refused request is sent again although its node has executed a later one with the same key.
    OvertakenIsSent,
    /// New requests of a client do not wait for those that were parked behind its redirected ones.
    ParkedIsOvertaken,
    /// A read of a hot key shares the reply of an equal one that was sent before.
    ReadJoinsSent,
}

/// Adds a defect to the proxies of this thread; `None` removes it.
pub fn set_defect(defect: Option<Defect>) {
    DEFECT.set(defect);
}

pub(crate) fn has_defect(defect: Defect) -> bool {
    DEFECT.get() == Some(defect)
}
