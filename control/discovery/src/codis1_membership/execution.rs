//! Executes actions: reads their slots, changes the routes, and answers.
//!
//! ```text
//! new names ─► read ─► for this proxy? ─► wait ─► read slots ─► fill and drain ─► answer
//!                                          ▲          │
//!                                          └──────────┘ invalid nodes: the last valid route remains
//! ```
//!
//! An answer means that this proxy uses the new routes and has no request in flight on the old ones. An
//! action whose slots have invalid nodes gets no answer. It is executed again until the nodes are valid
//! or the dashboard has deleted the action.
//!
//! Bounds: at most [`BATCH_MAX`] actions are read at once; a fill has a time limit.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator::codis1::{Action, Proxy, ProxyState, Sequence, Stored as _, is_receiver};
use coordinator::{CoordinatorError, Lifetime, Permissions};
use routing::SlotId;
use slog::{debug, info};
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};

use super::actions::WaitingAction;
use super::incarnations::Addressee;
use super::reading::{BATCH_MAX, read_actions};
use super::session::{Listing, Session};
use super::status::AlarmSubject;
use super::task::MembershipTask;
use crate::coordination::ActionReport;

/// The time between a dashboard forbidding answers to an old action and deleting that action.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest delay before unsettled slots are read again. It doubles while nothing changes.
const READ_DELAY_MIN: Duration = Duration::from_millis(250);

/// The longest delay before unsettled slots are read again.
const READ_DELAY_MAX: Duration = Duration::from_secs(4);

/// The longest delay before unsettled slots are read again while requests or a dashboard wait.
const URGENT_READ_DELAY_MAX: Duration = Duration::from_secs(1);

impl MembershipTask {
    /// Executes actions until the proxy is put offline.
    pub(super) async fn execute_actions(
        &mut self,
        session: &Session,
        me: &Proxy,
        state: &mut watch::Receiver<ProxyState>,
        listing: &mut Listing,
    ) {
        let actions = self.paths.actions();
        let mut delay = READ_DELAY_MIN;
        while *state.borrow_and_update() != ProxyState::Offline {
            let new = self.actions.take_listing(&listing.names);
            let mut has_progress = !new.is_empty();
            for batch in new.chunks(BATCH_MAX) {
                self.read_new_actions(session, me, batch).await;
                has_progress |= self.update_slots(session, me, BTreeSet::new()).await;
            }
            let unsettled = self.slots.unsettled();
            if !unsettled.is_empty() || self.actions.waiting_count() > 0 {
                has_progress |= self.update_slots(session, me, unsettled).await;
            }
            delay = if has_progress { READ_DELAY_MIN } else { READ_DELAY_MAX.min(delay * 2) };
            self.slots.compare(session).await;
            let next_update = self.next_update(delay);
            tokio::select! {
                biased;
                () = &mut listing.changed => *listing = session.list(&actions).await,
                _ = state.changed() => {}
                () = next_update => {}
                () = sleep_until(self.slots.comparisons.next) => {}
            }
        }
    }

    /// Waits until unsettled slots have to be read again; forever if there are none.
    fn next_update(&self, delay: Duration) -> impl Future<Output = ()> + use<> {
        let is_urgent = self.actions.waiting_count() > 0 || self.slots.is_any_locked();
        let delay = if is_urgent { URGENT_READ_DELAY_MAX.min(delay) } else { delay };
        let is_needed = is_urgent || !self.status.faulty().is_empty();
        async move {
            if is_needed {
                sleep(delay).await;
            } else {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Answers actions immediately. While the proxy is offline it has no old routes, and it reads the
    /// slots before it serves them.
    pub(super) async fn answer_while_offline(
        &mut self,
        session: &Session,
        me: &Proxy,
        names: &[String],
    ) {
        for batch in self.actions.take_listing(names).chunks(BATCH_MAX) {
            self.read_new_actions(session, me, batch).await;
        }
        let answerable = self.actions.waiting().filter(|(_, action)| action.is_answerable());
        for sequence in answerable.map(|(sequence, _)| sequence).collect::<Vec<_>>() {
            self.answer(session, me, sequence).await;
        }
        self.status.set_actions_waiting(self.actions.waiting_count());
    }

    /// Reads new actions and adds those for this proxy to the waiting ones.
    async fn read_new_actions(
        &mut self,
        session: &Session,
        me: &Proxy,
        batch: &[(Sequence, String)],
    ) {
        for (sequence, name, action) in read_actions(session, &self.paths, batch).await {
            match action {
                Some(Ok(action)) => {
                    // Very old dashboards name proxies only by their id.
                    let by_id = || is_receiver(&action.receivers, me).then_some(Addressee::This);
                    if let Some(addressee) =
                        self.incarnations.addressee(&action.receivers).or_else(by_id)
                    {
                        self.add_action(sequence, name, &action, addressee);
                    }
                }
                // Deleted since it was listed.
                None => {}
                Some(Err(error)) => {
                    let text = format!("an action gets no answer: {error}");
                    self.status.raise_alarm(AlarmSubject::Action, text);
                }
            }
        }
    }

    /// Adds an action to the waiting ones.
    pub(super) fn add_action(
        &mut self,
        sequence: Sequence,
        name: String,
        action: &Action,
        addressee: Addressee,
    ) {
        if let Addressee::Predecessor(id) = &addressee {
            info!(self.deps.log, "an action names a dead process of this proxy: this one answers";
                "action" => &name, "id" => id);
        }
        let waiting = WaitingAction { addressee, ..WaitingAction::new(name, action) };
        self.status.set_action(waiting.report(None), self.actions.waiting_count() + 1);
        self.slots.hold_announced(&waiting);
        self.actions.enter(sequence, waiting);
    }

    /// Updates the slots of waiting actions and `others`, and answers the actions that have taken
    /// effect. Returns whether anything has changed.
    async fn update_slots(
        &mut self,
        session: &Session,
        me: &Proxy,
        others: BTreeSet<SlotId>,
    ) -> bool {
        let groups_of = |slot| self.slots.groups_of(slot);
        let scopes: Vec<(Sequence, BTreeSet<SlotId>, bool)> = self
            .actions
            .waiting()
            .map(|(number, action)| (number, action.scope.slots(groups_of), action.is_answerable()))
            .collect();
        let named_by_actions: BTreeSet<SlotId> =
            scopes.iter().flat_map(|(_, slots, _)| slots.clone()).collect();
        self.slots.comparisons.forget(&named_by_actions);
        let mut slots = others;
        slots.extend(&named_by_actions);
        let mut has_progress = false;
        if !slots.is_empty() {
            match self.slots.update(session, &slots, &named_by_actions).await {
                Ok(is_changed) => has_progress |= is_changed,
                Err(()) => return has_progress,
            }
        }
        for (sequence, slots, is_answerable) in scopes {
            if is_answerable && !slots.iter().any(|slot| self.status.is_faulty(*slot)) {
                has_progress |= self.answer(session, me, sequence).await;
            }
        }
        self.status.set_actions_waiting(self.actions.waiting_count());
        has_progress
    }

    /// Answers an action. Returns `false` if that has to be repeated.
    async fn answer(&mut self, session: &Session, me: &Proxy, sequence: Sequence) -> bool {
        let waiting = self.actions.waiting().find(|(known, _)| *known == sequence);
        let Some((_, action)) = waiting else { return false };
        debug_assert!(
            action.is_answerable(),
            "a dead predecessor's requests must have had time to reach the servers"
        );
        let Ok(path) = self.answer_path(&action.name, &action.addressee) else { return false };
        let created =
            session.coordinator.create(&path, me.encode(), Lifetime::Persistent, Permissions::File);
        match created.await {
            Ok(()) | Err(CoordinatorError::NodeExists { .. }) => {
                let took = action.since.elapsed();
                info!(self.deps.log, "action answered"; "action" => &action.name,
                    "type" => action.kind, "took_ms" => took.as_millis());
                let waiting = self.actions.waiting_count() - 1;
                self.status.set_action(action.report(Some(took)), waiting);
                self.status.clear_alarm(AlarmSubject::Action);
            }
            Err(CoordinatorError::NoNode { .. }) => {
                debug!(self.deps.log, "action was withdrawn"; "action" => &action.name);
            }
            // A dashboard that cleans up old actions forbids new answers before it deletes them. So
            // this error is expected for a while, and raises no alarm.
            Err(CoordinatorError::Denied { .. }) if action.since.elapsed() < COLLECTION_TIMEOUT => {
                return false;
            }
            Err(error) => {
                session.pause_after(&error).await;
                return false;
            }
        }
        self.actions.remove(sequence);
        true
    }
}

impl WaitingAction {
    fn report(&self, answered_after: Option<Duration>) -> ActionReport {
        ActionReport {
            sequence: self.name.clone(),
            kind: self.kind,
            seen: self.seen,
            answered_after,
        }
    }
}
