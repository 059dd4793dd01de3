//! Takes over from the process that ran as this proxy before and has died (`incarnations`): its node, and
//! the actions that still need its answer.
//!
//! A dashboard waits for the answers of all proxies that were online. If one has died, the
//! dashboard waits until its timeout and then marks the proxy with this id offline, which is the
//! next process by then; Codis 1.9.2 continues with healthy proxies. So the next process answers
//! for the dead one:
//!
//! ```text
//! node of the dead process: online  ─► deleted, and this process registers as online
//! action that names it, unanswered  ─► executed as one for this process, and answered under its id
//! ```
//!
//! The answer is correct: a dead process has no routes, and this process reads the action's slots after
//! it has seen the action and before it serves them (A-1). Requests that the dead process had sent to a
//! server get [`DRAIN_DELAY`] to arrive there.
//!
//! Bounds: the newest [`HISTORY_MAX`] actions are read at the start. A dashboard waits for one action at a
//! time, or for a few.

use std::time::Duration;

use coordinator::{CoordinatorError, NodePath};

use super::actions::{Actions, WaitingAction};
use super::incarnations::Addressee;
use super::reading::{BATCH_MAX, read_actions};
use super::session::Session;
use super::task::MembershipTask;

/// The number of actions from before the registration that are searched for unanswered ones.
const HISTORY_MAX: usize = 128;

/// The time for servers to execute the requests that a dead process has sent.
pub(super) const DRAIN_DELAY: Duration = Duration::from_secs(1);

impl MembershipTask {
    /// Takes over the unanswered actions of a predecessor, among those that were listed before the
    /// registration.
    pub(super) async fn take_over_actions(&mut self, session: &Session, listed: &[String]) {
        let newest = Actions::newest(listed, HISTORY_MAX);
        for batch in newest.chunks(BATCH_MAX) {
            for (sequence, name, action) in read_actions(session, &self.paths, batch).await {
                let Some(Ok(action)) = action else { continue };
                let Some(addressee) = self.incarnations.addressee(&action.receivers) else {
                    continue;
                };
                let Ok(path) = self.answer_path(&name, &addressee) else { continue };
                if session
                    .retry_until_ok(async |coordinator| coordinator.read(&path).await)
                    .await
                    .is_some()
                {
                    // The predecessor has answered. If the action announced a migration, the
                    // requests of its slot must still wait in this process.
                    self.slots.hold_announced(&WaitingAction::new(name, &action));
                } else {
                    self.add_action(sequence, name, &action, addressee);
                }
            }
        }
    }

    /// The path of the answer to an action.
    pub(super) fn answer_path(
        &self,
        action: &str,
        addressee: &Addressee,
    ) -> Result<NodePath, CoordinatorError> {
        let id = match addressee {
            Addressee::This => &self.deps.shared.settings.config.proxy_id,
            Addressee::Predecessor(id) => id,
        };
        self.paths.answer(action, id)
    }
}
