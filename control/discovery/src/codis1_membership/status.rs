//! The status of the membership: written by its task, read by the admin server.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use actors::worker::Lifecycle;
use config::Config;
use routing::SlotId;
use slog::{Logger, info, warn};

use super::comparing::Difference;
use super::routes::Fault;
use crate::coordination::{
    ALARMS_REPORTED_MAX, ActionReport, Alarm, Contact, CoordinatorReport, CoordinatorStatus,
    MembershipState, kind_of,
};

/// The subject of an alarm that does not concern particular slots. Each has at most one alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AlarmSubject {
    /// There is no session.
    Session,
    /// A call keeps failing.
    Call,
    /// Another proxy has the id or the address of this one.
    Registration,
    /// The node of this proxy does not contain a proxy.
    OwnNode,
    /// An action cannot be read.
    Action,
    /// Slots could not be filled.
    Fill,
}

/// The problem of each slot, and when it was first seen.
type SlotAlarms<T> = BTreeMap<SlotId, (T, SystemTime)>;

/// The status of the membership. Its task writes it, and the admin server reads it.
pub(super) struct MembershipStatus {
    state: Mutex<State>,
    lifecycle: Arc<Lifecycle>,
    log: Logger,
}

struct State {
    /// Everything except the alarms.
    report: CoordinatorReport,
    alarms: BTreeMap<AlarmSubject, Alarm>,
    faults: SlotAlarms<Fault>,
    differences: SlotAlarms<Difference>,
}

impl CoordinatorStatus for MembershipStatus {
    fn report(&self) -> CoordinatorReport {
        let state = self.state();
        let mut report = state.report.clone();
        let mut alarms: Vec<Alarm> = state.alarms.values().cloned().collect();
        alarms.extend(slot_alarms(&state.faults));
        alarms.extend(slot_alarms(&state.differences));
        report.alarm_count = alarms.len();
        alarms.truncate(ALARMS_REPORTED_MAX);
        report.alarms = alarms;
        if self.lifecycle.is_closed() {
            report.membership = MembershipState::Leaving;
        }
        report
    }
}

impl MembershipStatus {
    pub(super) fn new(config: &Config, lifecycle: Arc<Lifecycle>, log: Logger) -> Self {
        let report = CoordinatorReport {
            topology: config.topology,
            kind: kind_of(config),
            addrs: config.coordinator_addr.clone(),
            contact: Contact::Connecting,
            session_since: None,
            sessions: 0,
            membership: MembershipState::Unregistered,
            node: None,
            last_action: None,
            actions_answered: 0,
            actions_waiting: 0,
            alarms: Vec::new(),
            alarm_count: 0,
        };
        let alarms = BTreeMap::new();
        let faults = BTreeMap::new();
        let differences = BTreeMap::new();
        let state = Mutex::new(State { report, alarms, faults, differences });
        Self { state, lifecycle, log }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin_session(&self, timeout: Duration) {
        info!(
            self.log,
            "session with the coordinator";
            "timeout" => config::duration_text(timeout)
        );
        let report = &mut self.state().report;
        report.contact = Contact::Connected;
        report.session_since = Some(SystemTime::now());
        report.sessions += 1;
    }

    /// Notes that the session has ended. The proxy may keep serving clients.
    pub(super) fn end_session(&self, keeps_serving: bool) {
        let report = &mut self.state().report;
        report.contact = Contact::Connecting;
        report.session_since = None;
        report.node = None;
        report.actions_waiting = 0;
        if !keeps_serving {
            report.membership = MembershipState::Unregistered;
        }
    }

    pub(super) fn set_contact(&self, contact: Contact) {
        self.state().report.contact = contact;
    }

    pub(super) fn set_node(&self, node: Option<String>) {
        self.state().report.node = node;
    }

    pub(super) fn set_membership(&self, membership: MembershipState) {
        let before = std::mem::replace(&mut self.state().report.membership, membership);
        if before != membership {
            info!(self.log, "membership of the product"; "is" => membership.as_str(),
                "was" => before.as_str());
        }
    }

    pub(super) fn set_action(&self, action: ActionReport, waiting: usize) {
        let report = &mut self.state().report;
        report.actions_answered += u64::from(action.answered_after.is_some());
        report.actions_waiting = waiting;
        report.last_action = Some(action);
    }

    pub(super) fn set_actions_waiting(&self, waiting: usize) {
        self.state().report.actions_waiting = waiting;
    }

    /// Raises the alarm of a subject, or changes its text.
    pub(super) fn raise_alarm(&self, subject: AlarmSubject, text: String) {
        let alarms = &mut self.state().alarms;
        let before = alarms.get(&subject);
        if before.is_some_and(|alarm| alarm.text == text) {
            return;
        }
        warn!(self.log, "alarm"; "alarm" => &text);
        let since = before.map_or_else(SystemTime::now, |alarm| alarm.since);
        alarms.insert(subject, Alarm { text, since });
    }

    pub(super) fn clear_alarm(&self, subject: AlarmSubject) {
        if let Some(alarm) = self.state().alarms.remove(&subject) {
            info!(self.log, "alarm is over"; "alarm" => alarm.text);
        }
    }

    /// Sets or clears the faults in the nodes of slots.
    pub(super) fn set_faults(&self, found: impl IntoIterator<Item = (SlotId, Option<Fault>)>) {
        self.update(&mut self.state().faults, found);
    }

    /// Sets or clears the differences between the nodes of slots and their routes.
    pub(super) fn set_differences(
        &self,
        found: impl IntoIterator<Item = (SlotId, Option<Difference>)>,
    ) {
        self.update(&mut self.state().differences, found);
    }

    /// Updates the alarms of slots, and logs those that are new or cleared.
    fn update<T: Clone + Ord + Display>(
        &self,
        known: &mut SlotAlarms<T>,
        found: impl IntoIterator<Item = (SlotId, Option<T>)>,
    ) {
        let mut new = BTreeMap::new();
        let mut cleared = Vec::new();
        for (slot, cause) in found {
            let Some(cause) = cause else {
                if known.remove(&slot).is_some() {
                    cleared.push(slot);
                }
                continue;
            };
            let before = known.get(&slot);
            if before.is_none_or(|(known, _)| *known != cause) {
                let now = SystemTime::now();
                let since = before.map_or(now, |(_, since)| *since);
                new.insert(slot, (cause.clone(), now));
                known.insert(slot, (cause, since));
            }
        }
        for alarm in slot_alarms(&new) {
            warn!(self.log, "alarm"; "alarm" => alarm.text);
        }
        if !cleared.is_empty() {
            info!(self.log, "alarm is over, nodes are in order again"; "slots" => ranges(&cleared));
        }
    }

    /// The slots whose nodes are invalid.
    pub(super) fn faulty(&self) -> Vec<SlotId> {
        self.state().faults.keys().copied().collect()
    }

    pub(super) fn is_faulty(&self, slot: SlotId) -> bool {
        self.state().faults.contains_key(&slot)
    }
}

/// Returns one alarm for all slots with the same problem.
fn slot_alarms<T: Ord + Display>(causes: &SlotAlarms<T>) -> Vec<Alarm> {
    let mut by_cause: BTreeMap<&T, (Vec<SlotId>, SystemTime)> = BTreeMap::new();
    for (slot, (cause, since)) in causes {
        let entry = by_cause.entry(cause).or_insert((Vec::new(), *since));
        entry.0.push(*slot);
        entry.1 = entry.1.min(*since);
    }
    let alarms = by_cause.into_iter().map(|(cause, (slots, since))| {
        let text = format!("slots {}: {cause}", ranges(&slots));
        Alarm { text, since }
    });
    alarms.collect()
}

/// Formats sorted slots as ranges: `0-511 600`.
fn ranges(slots: &[SlotId]) -> String {
    let are_neighbours = |a: &SlotId, b: &SlotId| a.number() + 1 == b.number();
    let ranges = slots.chunk_by(are_neighbours).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        [one] => one.to_string(),
        [] => String::new(),
    });
    ranges.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
