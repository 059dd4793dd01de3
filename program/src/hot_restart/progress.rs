//! Whether this process can be replaced now: only one replacement runs at a time.
//!
//! ```text
//!        has started, and has all clients          a new process serves clients
//! Busy ─────────────────────────────────► Ready ◄──► Busy ────────────────────► Replaced
//!        of the process before it              a new process prepares
//! ```
//!
//! A shutdown leads from each stage but `Replaced` to `Stopped`. The proxy or the supervisor of the services reports
//! the steps, and [`super::spawn`] follows them.

use tokio::sync::watch;

/// The stage of this process in a replacement, which decides whether it can be replaced now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Busy,
    Ready,
    /// The process with this id has replaced this one.
    Replaced(i32),
    Stopped,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The process has started, and no clients are left in the one that it has replaced.
    is_alone: bool,
    /// A new process prepares to replace this one.
    is_offering: bool,
    /// The last process that SIGUSR2 has started.
    spawned: Option<i32>,
    /// The final stage, once it is reached: `Replaced` or `Stopped`.
    final_stage: Option<Stage>,
}

impl State {
    pub(super) fn stage(&self) -> Stage {
        let is_ready = self.is_alone && !self.is_offering;
        self.final_stage.unwrap_or(if is_ready { Stage::Ready } else { Stage::Busy })
    }
}

/// The stage of this process. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(watch::Sender<State>);

impl Progress {
    /// Reports that the process has started, and that no clients are left in the one that it has replaced.
    pub(crate) fn set_alone(&self) {
        self.0.send_modify(|state| state.is_alone = true);
    }

    /// Returns after [`Self::set_alone`].
    pub(crate) async fn alone(&self) {
        let _ = self.subscribe().wait_for(|state| state.is_alone).await;
    }

    /// Reports that a new process prepares, until the result is dropped.
    pub(super) fn offering(&self) -> Offering<'_> {
        self.0.send_modify(|state| state.is_offering = true);
        Offering(self)
    }

    /// Reports that a new process serves the clients.
    pub(super) fn set_replaced(&self, pid: i32) {
        self.0.send_modify(|state| state.final_stage = Some(Stage::Replaced(pid)));
    }

    /// Reports that the process ends. No effect if it was replaced.
    pub(crate) fn set_stopped(&self) {
        self.0.send_modify(|state| state.final_stage = state.final_stage.or(Some(Stage::Stopped)));
    }

    /// Reports that SIGUSR2 has started a new process.
    pub(super) fn set_spawned(&self, pid: i32) {
        self.0.send_modify(|state| state.spawned = Some(pid));
    }

    /// Whether a process that SIGUSR2 has started has replaced this one.
    pub(crate) fn is_reloaded(&self) -> bool {
        let state = self.0.borrow();
        state.spawned.is_some_and(|pid| state.stage() == Stage::Replaced(pid))
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<State> {
        self.0.subscribe()
    }
}

/// Keeps the stage at `Busy` while a new process prepares. [`Progress::offering`] returns it.
pub(super) struct Offering<'a>(&'a Progress);

impl Drop for Offering<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| state.is_offering = false);
    }
}
