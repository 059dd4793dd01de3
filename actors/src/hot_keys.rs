//! The hot keys of the whole proxy.
//!
//! ```text
//! session ─► Sampler of the worker ── every second ──► HotKeys ─► HOTKEYS, admin API, page, metrics
//! ```
//!
//! A request is counted once, when it arrives, even if it is redirected or split. The crate `hot_keys`
//! counts; HOTKEYS START records a longer period (`recording`).
//!
//! Bounds: those of the crate and of the recording. Each worker holds the lock once per second.

mod recording;

use std::sync::{Mutex, MutexGuard, PoisonError};

use hot_keys::{HotKey, HotKeyRate, Window, Windows};
use tokio::time::Instant;

pub(crate) use recording::{Recording, RecordingOptions, Report};

/// The hot keys of the whole proxy, merged from the samples of all workers.
#[derive(Debug)]
pub struct HotKeys {
    started: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    windows: Windows,
    recording: Option<Recording>,
}

impl HotKeys {
    pub(crate) fn new(workers: usize, started: Instant) -> Self {
        let state = State { windows: Windows::new(workers, 0), recording: None };
        Self { started, state: Mutex::new(state) }
    }

    /// The keys with the most requests, the hottest first. The requests of the last second may be missing, see
    /// [`Workers::hot_keys`](crate::queries::Workers::hot_keys).
    pub fn top(&self, count: usize, window: Window) -> Vec<HotKeyRate> {
        let now_ms = self.now_ms();
        self.state().windows.top(count, window, now_ms)
    }

    /// Adds the requests of a worker since the last call.
    pub(crate) fn add(&self, worker: usize, found: &[HotKey]) {
        let now_ms = self.now_ms();
        let state = &mut *self.state();
        state.windows.add(worker, found, now_ms);
        if let Some(recording) = &mut state.recording {
            recording.add(found);
        }
    }

    /// Runs a function on the current recording, which is `None` if there is no recording.
    pub(crate) fn with_recording<T>(&self, run: impl FnOnce(&mut Option<Recording>) -> T) -> T {
        run(&mut self.state().recording)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
