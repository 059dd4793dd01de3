//! The log of all changes: who requested what, and the result.
//!
//! Bounds: the last [`EVENTS_MAX`] events, with at most [`TEXT_CHARS_MAX`] characters per text. They are stored in
//! the coordinator, so that every leader has them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::{SystemTime, UNIX_EPOCH};

use admin_api::product::EventReport;

use crate::order::source_url::{INVALID_SOURCE, SOURCE_FORMS};

/// The user of changes that the dashboard makes by itself, in the event log.
pub(crate) const OWN_NAME: &str = "dashboard";

const EVENTS_MAX: usize = 300;
const TEXT_CHARS_MAX: usize = 500;

/// The number of requests since this dashboard leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Executed requests.
    pub done: u64,
    /// Refused and failed requests.
    pub failed: u64,
}

/// The event log of a product: who requested which change, and the result.
#[derive(Default)]
pub(crate) struct Events {
    last: RefCell<VecDeque<EventReport>>,
    counts: Cell<RequestCounts>,
}

impl Events {
    /// Continues with the events of earlier leaders.
    pub(crate) fn load(mut last: VecDeque<EventReport>) -> Self {
        // Version 0.3.0 quoted an invalid source in its error, with the password. So these stored
        // errors are replaced.
        for event in last.iter_mut().filter(|event| event.action.contains(INVALID_SOURCE)) {
            event.error = Some(SOURCE_FORMS.to_owned());
        }
        Self { last: RefCell::new(last), counts: Cell::default() }
    }

    /// Adds an event with the current time.
    pub(crate) fn add(&self, EventReport { user, action, error, is_queued, .. }: EventReport) {
        self.counts.update(|RequestCounts { done, failed }| RequestCounts {
            done: done + u64::from(error.is_none()),
            failed: failed + u64::from(error.is_some()),
        });
        let event = EventReport {
            time: now(),
            user: cut(user),
            action: cut(action),
            error: error.map(cut),
            is_queued,
        };
        let mut events = self.last.borrow_mut();
        // A client that repeats a refused request must not push the changes out of the log. So an
        // equal error replaces the last event.
        let is_repeated =
            |last: &EventReport| EventReport { time: event.time, ..last.clone() } == event;
        if event.error.is_some() && events.back().is_some_and(is_repeated) {
            events.pop_back();
        }
        events.push_back(event);
        let surplus = events.len().saturating_sub(EVENTS_MAX);
        events.drain(..surplus);
    }

    pub(crate) fn counts(&self) -> RequestCounts {
        self.counts.get()
    }

    /// The events, the oldest one first.
    pub(crate) fn all(&self) -> Vec<EventReport> {
        self.last.borrow().iter().cloned().collect()
    }
}

/// Seconds since 1970.
pub(crate) fn now() -> u64 {
    now_ms() / 1000
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return environment.unix_time_ms();
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Shortens a text to the limit. The text ends after a word, because a part of an address would look like
/// another address.
fn cut(text: String) -> String {
    if text.chars().count() <= TEXT_CHARS_MAX {
        return text;
    }
    let kept: String = text.chars().take(TEXT_CHARS_MAX - 1).collect();
    let words = kept.rsplit_once(' ').map_or(kept.as_str(), |(words, _)| words);
    format!("{words}…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_event_loses_the_password_of_its_source() {
        let stored = br#"[{"time": 1, "user": "a", "action": "import an invalid address",
            "error": "`h:1,password=s3cret` is not an address"}]"#;
        let events = Events::load(serde_json::from_slice(stored).unwrap());
        assert_eq!(events.all()[0].error.as_deref(), Some(SOURCE_FORMS));
    }
}
