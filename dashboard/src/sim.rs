//! Hooks for the simulation (`sim/`): the coordinator and the clock. Only the feature `sim` includes them; the
//! dashboard is never built with it. Requests to proxies and servers are simulated by `admin_api` and `net`.
//!
//! A simulation sets one [`Environment`] for its thread. All dashboards of that thread then use it.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use coordinator::{Coordinator, PendingAnswer, Timeouts};

/// What dashboards use of their machine.
pub trait Environment {
    /// Opens a session with the coordinator.
    fn connect(&self, timeouts: Timeouts) -> PendingAnswer<'static, Arc<dyn Coordinator>>;

    /// Milliseconds since 1970, by the clock of the machine.
    fn unix_time_ms(&self) -> u64;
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
