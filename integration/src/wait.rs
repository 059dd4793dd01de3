//! Deadlines and waiting.
//!
//! [`wait_until`] checks a condition repeatedly, with short pauses, and fails with the last state
//! when the time is over. [`poll`] does the same without failing; no other function in the tests sleeps.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The limit for every wait. It is far above the time that a busy machine needs, and costs a passing test nothing.
pub const DEADLINE: Duration = Duration::from_secs(60);

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A deadline.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    started: Instant,
    length: Duration,
}

impl Deadline {
    /// Creates a deadline after `length`.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "real processes run on the real clock")]
    pub fn after(length: Duration) -> Self {
        Self { started: Instant::now(), length }
    }

    /// Returns the time since the deadline was created.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the remaining time, or `None` if the deadline has passed.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.length.checked_sub(self.elapsed()).filter(|left| !left.is_zero())
    }
}

/// Calls `probe` until it returns `Ok`, and returns the value. `Err` contains the current state.
///
/// # Panics
/// When the deadline passes. The message contains `what` and the last `Err`.
pub fn wait_until<T, E: Debug>(
    what: &str,
    deadline: Duration,
    probe: impl FnMut() -> Result<T, E>,
) -> T {
    poll(deadline, probe)
        .unwrap_or_else(|seen| panic!("not within {deadline:?}: {what}; last seen: {seen:?}"))
}

/// Calls `probe` until it returns `Ok`, or the time is over. Returns its last result.
///
/// # Errors
/// The last `Err`.
#[expect(
    clippy::disallowed_methods,
    reason = "the pause between two attempts, limited by the deadline"
)]
pub fn poll<T, E>(limit: Duration, mut probe: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let deadline = Deadline::after(limit);
    loop {
        let result = probe();
        if result.is_ok() || deadline.remaining().is_none() {
            return result;
        }
        // Frequent attempts in a long wait would take CPU time from what it waits for.
        let pause = (deadline.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX);
        std::thread::sleep(pause.min(deadline.remaining().unwrap_or_default()));
    }
}

/// Lets time pass, where its length is part of the situation: the duration of a fault, or the rate of a client.
pub fn let_pass(time: Duration) {
    let _ = poll(time, || Err::<(), ()>(()));
}

#[cfg(test)]
mod tests;
