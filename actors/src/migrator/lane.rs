//! Decides which keys a source moves to a target next, and when. A *lane* is the queue of keys for
//! one migration, database and method.
//!
//! A `MIGRATE` blocks its source, so only one is in flight. Keys that are requested meanwhile are moved
//! together by the next one. When a source cannot reach the target, it gets no further commands for a
//! while. Otherwise a target that hangs would also block the other slots of the source.
//!
//! Pure. Bounds: [`KEYS_PER_MOVE_MAX`], [`MOVES_IN_FLIGHT_MAX`]. Waiting keys belong to requests, which
//! the windows of the sessions bound.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::migration::Migration;
use super::queues::Key;
use super::wire::MoveMethod;

/// The most keys in one `MIGRATE`.
pub(super) const KEYS_PER_MOVE_MAX: usize = 64;

/// The most `SLOTSMGRTTAGONE` commands in flight, each for one key.
pub(super) const MOVES_IN_FLIGHT_MAX: usize = 16;

/// The shortest pause after a source could not reach the target.
pub(super) const MOVE_PAUSE_MS: u64 = 500;

/// Identifies a lane.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LaneId {
    pub(super) migration: Arc<Migration>,
    pub(super) database: u16,
    pub(super) method: MoveMethod,
}

#[derive(Debug)]
struct Pause {
    until_ms: u64,
    text: String,
}

/// What is known about the target of a lane (`target.rs`).
#[derive(Debug, Default)]
pub(super) enum TargetState {
    #[default]
    Unknown,
    /// A check is in flight.
    Asked { sent_ms: u64 },
    /// The target accepts keys.
    Open { until_ms: u64, is_for_one_move: bool },
    /// The target serves requests, but no keys can move to it. `text` is the reason.
    Closed { until_ms: u64, text: String },
}

/// The keys that wait to move from one source to one target, and the state of their moves.
#[derive(Debug, Default)]
pub(super) struct Lane {
    waiting: VecDeque<Key>,
    /// Keys of a failed command for several keys. Each is moved by a command of its own, so that one
    /// bad key does not affect the others.
    single: VecDeque<Key>,
    in_flight: usize,
    pause: Option<Pause>,
    pub(super) target: TargetState,
    /// The next command waits for a turn (`turns.rs`).
    pub(super) waits_for_turn: bool,
    /// The source could not log in as its own user, so the next move uses the credentials of the proxy.
    pub(super) lacks_source_user: bool,
}

impl Lane {
    pub(super) fn add(&mut self, key: Key) {
        self.waiting.push_back(key);
    }

    pub(super) fn add_single(&mut self, keys: Vec<Key>) {
        self.single.extend(keys);
    }

    /// The error of the source if the lane pauses now.
    pub(super) fn paused(&self, now_ms: u64) -> Option<&str> {
        let pause = self.pause.as_ref().filter(|pause| now_ms < pause.until_ms)?;
        Some(&pause.text)
    }

    /// Whether keys are waiting and the limits allow another command.
    pub(super) fn is_ready(&self, method: MoveMethod) -> bool {
        let has_keys = !self.waiting.is_empty() || !self.single.is_empty();
        has_keys && self.in_flight < limits(method).0
    }

    /// Begins the next command and returns its keys. Keys without a waiting request are skipped.
    pub(super) fn next(
        &mut self,
        method: MoveMethod,
        is_waited_for: impl Fn(&Key) -> bool,
    ) -> Option<Vec<Key>> {
        let (in_flight_max, keys_max) = limits(method);
        if self.in_flight >= in_flight_max {
            return None;
        }
        let mut keys = Vec::new();
        while let Some(key) = self.single.pop_front() {
            if is_waited_for(&key) {
                self.in_flight += 1;
                return Some(vec![key]);
            }
        }
        while let Some(key) = self.waiting.pop_front() {
            if is_waited_for(&key) {
                keys.push(key);
            }
            if keys.len() >= keys_max {
                break;
            }
        }
        if keys.is_empty() {
            return None;
        }
        self.in_flight += 1;
        Some(keys)
    }

    /// Applies the last check of the target to a command, which uses up a check that is valid for
    /// one move. Returns the reason if no keys can move.
    pub(super) fn use_target(&mut self) -> Option<String> {
        match &self.target {
            TargetState::Closed { text, .. } => return Some(text.clone()),
            TargetState::Open { is_for_one_move: true, .. } => self.target = TargetState::Unknown,
            _ => {}
        }
        None
    }

    /// Counts a command that was not returned by `next`.
    pub(super) fn begin_command(&mut self) {
        self.in_flight += 1;
    }

    /// Ends a command that has its reply or has failed.
    pub(super) fn end_command(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Pauses the lane after a command that took `took_ms`. Removes and returns all waiting keys.
    pub(super) fn pause(&mut self, now_ms: u64, took_ms: u64, text: &str) -> Vec<Key> {
        let until_ms = now_ms + took_ms.max(MOVE_PAUSE_MS);
        self.pause = Some(Pause { until_ms, text: text.to_owned() });
        self.single.drain(..).chain(self.waiting.drain(..)).collect()
    }

    /// Whether the lane can be removed.
    pub(super) fn is_idle(&self, now_ms: u64) -> bool {
        self.in_flight == 0
            && self.waiting.is_empty()
            && self.single.is_empty()
            && self.paused(now_ms).is_none()
            && !self.waits_for_turn
            && !matches!(self.target, TargetState::Asked { .. })
    }
}

/// All lanes of a migrator.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    lanes: HashMap<LaneId, Lane>,
    /// Lanes that may be able to send a command. Empty between messages.
    changed: Vec<LaneId>,
}

impl Lanes {
    /// A lane, which may be new.
    pub(super) fn entry(&mut self, id: &LaneId) -> &mut Lane {
        self.lanes.entry(id.clone()).or_default()
    }

    pub(super) fn get_mut(&mut self, id: &LaneId) -> Option<&mut Lane> {
        self.lanes.get_mut(id)
    }

    /// Ends a command of a lane.
    pub(super) fn end_command(&mut self, id: &LaneId) {
        if let Some(lane) = self.lanes.get_mut(id) {
            lane.end_command();
        }
    }

    pub(super) fn mark_changed(&mut self, id: LaneId) {
        if !self.changed.contains(&id) {
            self.changed.push(id);
        }
    }

    /// Marks the lanes that wait for a turn as changed.
    pub(super) fn retry_turns(&mut self) {
        let waiting = self.lanes.iter().filter(|(_, lane)| lane.waits_for_turn);
        let waiting: Vec<LaneId> = waiting.map(|(id, _)| id.clone()).collect();
        waiting.into_iter().for_each(|id| self.mark_changed(id));
    }

    /// The lanes whose keys wait for a check of the target that is late, by the time at which it was sent.
    pub(super) fn with_late_check(&self, is_late: impl Fn(u64) -> bool) -> Vec<LaneId> {
        let late = self.lanes.iter().filter(|(id, lane)| {
            matches!(lane.target, TargetState::Asked { sent_ms } if is_late(sent_ms))
                && lane.is_ready(id.method)
        });
        late.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn pop_changed(&mut self) -> Option<LaneId> {
        self.changed.pop()
    }

    pub(super) fn remove_idle(&mut self, now_ms: u64) {
        self.lanes.retain(|_, lane| !lane.is_idle(now_ms));
    }
}

/// The maximum number of commands in flight, and of keys per command.
fn limits(method: MoveMethod) -> (usize, usize) {
    match method {
        MoveMethod::Migrate | MoveMethod::SemiAsync => (1, KEYS_PER_MOVE_MAX),
        MoveMethod::Sync => (MOVES_IN_FLIGHT_MAX, 1),
    }
}

#[cfg(test)]
mod tests;
