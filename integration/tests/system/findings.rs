//! What the clients of a round have seen, with the slots and times that `judge.rs` needs.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

/// A period by the clock that dashboards use for their reports.
#[derive(Clone, Copy)]
pub(crate) struct Span {
    pub(crate) start: SystemTime,
    pub(crate) end: SystemTime,
}

impl Span {
    pub(crate) fn since(start: SystemTime) -> Self {
        Self { start, end: SystemTime::now() }
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", time_of_hour(self.start), time_of_hour(self.end))
    }
}

/// Minutes and seconds, as the logs have them.
pub(crate) fn time_of_hour(time: SystemTime) -> String {
    let ms = time.duration_since(UNIX_EPOCH).unwrap().as_millis();
    format!("{:02}:{:02}.{:03}", ms / 60_000 % 60, ms / 1000 % 60, ms % 1000)
}

/// Why requests have no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    NotExecuted,
    /// An error says that they may have been executed.
    Unknown,
    Disconnected,
}

/// The text of the error that a scan notes.
pub(crate) const MISSED_KEY: &str = "a scan has missed a key";

/// An error that only a fault explains.
#[derive(Clone, Debug)]
pub(crate) struct ClientError {
    pub(crate) proxy: usize,
    /// Empty if the request can need any server.
    pub(crate) slots: Vec<usize>,
    pub(crate) span: Span,
    pub(crate) text: String,
}

/// What a plain server would not have done. Only a loss of writes explains it.
pub(crate) struct Difference {
    pub(crate) slot: usize,
    /// Contains all writes on which the result depends.
    pub(crate) span: Span,
    pub(crate) text: String,
}

/// An acknowledged write with a number of its own.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) key: String,
    pub(crate) number: usize,
    pub(crate) slot: usize,
    pub(crate) span: Span,
    pub(crate) is_lost: bool,
}

/// The jobs of a queue that have neither arrived nor stayed in it.
pub(crate) struct LostJobs {
    pub(crate) pushes: Vec<Write>,
    /// The pops with an unknown outcome.
    pub(crate) failed_pops: Vec<ClientError>,
}

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) requests: usize,
    pub(crate) errors: Vec<ClientError>,
    pub(crate) differences: Vec<Difference>,
    /// Each write of a ledger was sent after the reply to the previous one.
    pub(crate) ledgers: Vec<crate::clients::ledger::Ledger>,
    pub(crate) lost_jobs: Vec<LostJobs>,
    /// Acknowledged messages that a subscriber has missed while it stayed connected.
    pub(crate) missed_messages: Vec<ClientError>,
}
