//! Records the requests and replies of clients, and checks whether a single server without faults
//! could have returned these replies.
//!
//! Clients record an [`Event`] for each key of a request, with the times of the request and the
//! reply. The checkers check the events of each key:
//!
//! * [`appends`]: lists that only grow. The final list contains the order of the appends.
//! * [`registers`]: values that are set, read, incremented and deleted. The requests must be
//!   linearizable: there must be an order that is consistent with all replies and times.
//!
//! ```text
//!   SET 1   |--------------|          the read of 1 can be after SET 1 and before
//!   SET 2          |------------|     SET 2, whose times overlap, but a read of 1
//!   GET -> 1         |------|         must not start after SET 2 has ended
//! ```
//!
//! Requests of a client for the same key must be executed in order, also within a pipeline.
//! Requests with an unknown outcome may have been executed at any time after they were sent.
//! Requests must not have been executed if the proxy has returned an error which states that.
//!
//! The clients provide the times.

pub mod appends;
pub mod registers;

use std::collections::BTreeMap;
use std::fmt;

/// A key with its database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HistoryKey {
    /// The database.
    pub database: u16,
    /// The key.
    pub name: Vec<u8>,
}

impl fmt::Display for HistoryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` in database {}", self.name.escape_ascii(), self.database)
    }
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Appends a unique value to a list.
    Append(u64),
    /// Reads a list.
    List,
    /// Sets a register.
    Set(i64),
    /// Reads a register.
    Get,
    /// Returns 1 if a register exists, and otherwise 0.
    Exists,
    /// Sets a register and returns its old value.
    Swap(i64),
    /// Increments a register.
    Count,
    /// Deletes a register.
    Delete,
}

/// The reply to an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Success.
    Done,
    /// Success, but the reply does not contain the result for this key.
    Untold,
    /// A length, a count, or the new value of a counter.
    Number(i64),
    /// The value of a register.
    Value(Option<i64>),
    /// The values of a list.
    Values(Vec<u64>),
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With a reply.
    Answered(Answer),
    /// With an error which states that the request was not executed.
    NotExecuted,
    /// With another error, a closed connection, or without a reply. It may have been executed, or
    /// may be executed later.
    Unknown,
}

/// A request for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The client.
    pub client: u32,
    /// The sequence number of the request. A new connection counts as a new client, because there
    /// is no order between the requests of both.
    pub sequence: u64,
    /// The time when it was sent. All clients must use the same clock.
    pub sent_ns: u64,
    /// The time when it ended.
    pub ended_ns: u64,
    /// The operation.
    pub operation: Operation,
    /// The outcome.
    pub outcome: Outcome,
}

impl Event {
    /// Returns the reply, if any.
    #[must_use]
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Answered(answer) => Some(answer),
            Outcome::NotExecuted | Outcome::Unknown => None,
        }
    }
}

/// The events of all keys.
#[derive(Clone, Debug, Default)]
pub struct History {
    events: BTreeMap<HistoryKey, Vec<Event>>,
}

impl History {
    /// Adds an event.
    pub fn record(&mut self, key: &HistoryKey, event: Event) {
        if let Some(events) = self.events.get_mut(key) {
            events.push(event);
        } else {
            self.events.insert(key.clone(), vec![event]);
        }
    }

    /// Adds the events of another client.
    pub fn merge(&mut self, other: Self) {
        for (key, events) in other.events {
            self.events.entry(key).or_default().extend(events);
        }
    }

    /// Iterates over all keys and their events.
    pub fn keys(&self) -> impl Iterator<Item = (&HistoryKey, &[Event])> {
        self.events.iter().map(|(key, events)| (key, events.as_slice()))
    }

    /// Returns the number of events.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.values().map(Vec::len).sum()
    }

    /// Whether there are no events.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Checks the events of all keys.
    ///
    /// # Errors
    /// For the first key with impossible replies. The error contains all events of this key.
    pub fn check(&self) -> Result<(), String> {
        for (key, events) in self.keys() {
            let is_list = events
                .iter()
                .any(|event| matches!(event.operation, Operation::Append(_) | Operation::List));
            let checked = if is_list { appends::check(events) } else { registers::check(events) };
            checked.map_err(|wrong| format!("{key}: {wrong}\n{}", lines_of(events)))?;
        }
        Ok(())
    }
}

/// Formats the events in the order in which they were sent.
#[must_use]
pub fn lines_of(events: &[Event]) -> String {
    let mut sorted: Vec<&Event> = events.iter().collect();
    sorted.sort_by_key(|event| event.sent_ns);
    let line = |event: &&Event| {
        let Event { client, sequence, sent_ns, ended_ns, operation, outcome } = event;
        let (sent_us, ended_us) = (sent_ns / 1000, ended_ns / 1000);
        format!(
            "  {sent_us:>9} .. {ended_us:>9} µs  {client}/{sequence}  {operation:?}  {outcome:?}\n"
        )
    };
    sorted.iter().map(line).collect()
}

#[cfg(test)]
mod tests;
