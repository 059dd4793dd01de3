//! Since when a server has not answered the observers: all dashboards and proxies.
//!
//! ```text
//! observer 1   answers ── silent ────────────────────── silent     counts
//! observer 2   answers ── silent ── answers ── silent ─ silent     does not count yet
//! observer 3   (does not respond to the leader)                    does not count
//! ```
//!
//! This module does no I/O: the caller asks the observers and passes the time.
//!
//! Invariants:
//! F-1 a server is dead only if more than half of all known observers have had no answer from it for the required
//!     time, without one in between. An observer without a report counts as one that had an answer. If no observer was
//!     asked for a while, because this process was suspended, the time begins again.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The longest time between two rounds. After a longer gap, this process was probably suspended,
/// and the silence begins again (F-1).
const ROUND_MAX: Duration = Duration::from_millis(2300);

/// The questions to a server that one observer has sent without an answer.
#[derive(Clone, Copy, Debug)]
struct Unanswered {
    first: Instant,
    last: Instant,
}

/// Since when one server has not answered each of the observers.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    observers: BTreeMap<String, Unanswered>,
    known: usize,
    /// When the last questions were sent.
    last_round: Option<Instant>,
}

impl Silence {
    /// Notes one round of questions, which were sent at `sent`: the observers without an answer, and the number of all
    /// known ones.
    pub fn note<'o>(
        &mut self,
        sent: Instant,
        silent: impl IntoIterator<Item = &'o str>,
        known: usize,
    ) {
        let mut before = std::mem::take(&mut self.observers);
        let last = self.last_round.replace(sent);
        #[cfg(feature = "sim")]
        let last =
            if crate::sim::has_defect(crate::sim::Defect::CountedSuspension) { None } else { last };
        if last.is_some_and(|last| sent.duration_since(last) > ROUND_MAX) {
            before.clear();
        }
        for observer in silent {
            let first = before.get(observer).map_or(sent, |unanswered| unanswered.first);
            self.observers.insert(observer.to_owned(), Unanswered { first, last: sent });
        }
        self.known = known;
    }

    /// Whether the server is dead (INVARIANT F-1). The time is between two unanswered questions, because a server may
    /// answer the first one late: a script blocks Redis for five seconds before it replies with BUSY.
    #[must_use]
    pub fn is_dead(&self, after: Duration) -> bool {
        self.observers_silent_for(after) * 2 > self.known
    }

    /// The number of observers that have had no answer for at least `time`.
    #[must_use]
    pub fn observers_silent_for(&self, time: Duration) -> usize {
        let times = self
            .observers
            .values()
            .map(|unanswered| unanswered.last.duration_since(unanswered.first));
        times.filter(|silent| *silent >= time).count()
    }

    /// The number of all known observers.
    #[must_use]
    pub fn observers(&self) -> usize {
        self.known
    }

    /// The time for which the server has been silent, to at least one observer.
    #[must_use]
    pub fn time(&self) -> Duration {
        let times = self
            .observers
            .values()
            .map(|unanswered| unanswered.last.duration_since(unanswered.first));
        times.max().unwrap_or_default()
    }

    /// Whether the server has answered every observer that responds.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.observers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const AFTER: Duration = Duration::from_secs(5);

    /// Rounds of one second each, with the observers that had no answer.
    fn silence(rounds: &[Vec<&str>], known: usize) -> Silence {
        let (begun, mut silence) = (Instant::now(), Silence::default());
        for (second, silent) in (0..).zip(rounds) {
            let sent = begun + Duration::from_secs(second);
            silence.note(sent, silent.iter().copied(), known);
        }
        silence
    }

    #[test]
    fn most_observers_must_be_without_an_answer() {
        assert!(silence(&vec![vec!["a", "b"]; 6], 3).is_dead(AFTER));
        assert!(!silence(&vec![vec!["a", "b"]; 6], 4).is_dead(AFTER));
        assert!(!silence(&vec![vec!["a", "b"]; 5], 3).is_dead(AFTER));
        assert!(!silence(&[], 0).is_dead(AFTER));
    }

    #[test]
    fn one_answer_begins_the_time_again() {
        let mut rounds = vec![vec!["a", "b"]; 7];
        rounds.insert(3, vec!["a"]);
        assert!(!silence(&rounds, 3).is_dead(AFTER));
        assert_eq!(silence(&rounds, 3).observers_silent_for(AFTER), 1);
    }

    #[test]
    fn a_pause_between_two_rounds_begins_the_time_again() {
        let (begun, mut silence) = (Instant::now(), Silence::default());
        for second in [0, 1, 2, 3, 6, 7] {
            silence.note(begun + Duration::from_secs(second), ["a"], 1);
        }
        assert_eq!(silence.time(), Duration::from_secs(1));
    }

    proptest! {
        /// INVARIANT F-1, compared with a search through all rounds.
        #[test]
        fn a_dead_server_was_silent_to_most_observers(
            rounds in proptest::collection::vec(proptest::collection::vec(any::<bool>(), 5), 0..12),
        ) {
            let names = ["a", "b", "c", "d", "e"];
            let silent: Vec<Vec<&str>> = rounds
                .iter()
                .map(|round| names.iter().zip(round).filter(|(_, is)| **is).map(|(n, _)| *n).collect())
                .collect();
            let last = rounds.len().saturating_sub(6)..;
            let is_silent = |observer: usize| {
                let mut last = rounds.get(last.clone()).unwrap_or_default().iter();
                rounds.len() >= 6 && last.all(|round| round.get(observer) == Some(&true))
            };
            let expected = (0..5).filter(|observer| is_silent(*observer)).count() > 2;
            prop_assert_eq!(silence(&silent, 5).is_dead(AFTER), expected);
        }
    }
}
