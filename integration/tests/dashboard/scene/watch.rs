//! One query of the product for all cases that wait for it. A query of each one would overload the dashboard.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayDashboard, wait_until};
use serde_json::Value;

const QUERY_PAUSE: Duration = Duration::from_millis(300);

/// See the module.
pub(super) struct Watch<'a> {
    pub(super) dashboard: &'a KeywayDashboard,
    clock: Deadline,
    /// The last response, and when its query began.
    last: Mutex<(Duration, Arc<Value>)>,
}

impl<'a> Watch<'a> {
    pub(super) fn new(dashboard: &'a KeywayDashboard) -> Self {
        Self { dashboard, clock: Deadline::after(DEADLINE), last: Mutex::default() }
    }

    /// The product, from a query that begins after this call.
    pub(super) fn product(&self) -> Arc<Value> {
        let called = self.clock.elapsed();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0 <= called {
            let_pass(QUERY_PAUSE);
            let begun = self.clock.elapsed();
            let product =
                wait_until("the dashboard answers", DEADLINE, || self.dashboard.product());
            *last = (begun, Arc::new(product));
        }
        Arc::clone(&last.1)
    }
}
