//! Checks a register by searching for an order of its requests that is consistent with all replies.
//!
//! Uses the algorithm of Wing and Gong with the memoization of Lowe. It starts with the current
//! value and tries all requests that can be next: those that were sent before any of the remaining
//! ones had ended. Each combination of a set of executed requests and a value is only tried once.
//!
//! A read that can be next and fits the current value has no alternatives: an order that has it later also works with it first.
//! Otherwise, the many reads of a hot key would be tried in every order.
//!
//! Requests without a reply can be executed at any time after they were sent, or never. They are
//! tried last. An outage leaves hundreds of them, so three rules skip orders that cannot be better than another one:
//!
//! * Of several with the same effect (deletes, increments, or setting values that were never read), only the first one is tried.
//! * None is directly followed by a request that does not depend on the value.
//! * A combination is skipped if the same replies and the same value were reached with a subset of them.
//!
//! Bounds: [`STEPS_MAX`] combinations. If this is not enough, the result is undecided.

use std::collections::{BTreeSet, HashMap};

use super::{Answer, Event, Operation, Outcome};

/// Maximum number of combinations.
pub const STEPS_MAX: usize = 200_000;

/// Checks the events of a register, which initially does not exist.
///
/// # Errors
/// When there is no order, or none was found within [`STEPS_MAX`].
pub fn check(events: &[Event]) -> Result<(), String> {
    let has_effect = |event: &&Event| match event.outcome {
        Outcome::Answered(_) => true,
        Outcome::Unknown => !matches!(event.operation, Operation::Get | Operation::Exists),
        Outcome::NotExecuted => false,
    };
    let mut sorted: Vec<&Event> = events.iter().filter(has_effect).collect();
    sorted.sort_by_key(|event| (event.sent_ns, event.client, event.sequence));
    Search::new(sorted).run()
}

/// Requests without a reply that have the same effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Delete,
    Count,
    /// Sets a value that was never read.
    Unseen,
    /// A unique effect.
    Own,
}

/// Represents any value that was never read.
const UNSEEN: i64 = i64::MIN;

/// The next request, and the alternatives.
struct Step {
    candidates: Vec<usize>,
    value: Option<i64>,
}

/// The executed events with a reply, and the value. It is stored with each set of other events that has led to it.
type Reached = (Vec<u64>, Option<i64>);

struct Search<'a> {
    events: Vec<&'a Event>,
    kinds: Vec<Kind>,
    /// One bit for each executed event.
    done: Vec<u64>,
    /// One bit for each event without a reply.
    unanswered: Vec<u64>,
    tried: HashMap<Reached, Vec<Vec<u64>>>,
    /// The number of remaining events with a reply.
    left: usize,
    /// The maximum number of events in an order, for the error message.
    furthest: usize,
}

impl<'a> Search<'a> {
    fn new(events: Vec<&'a Event>) -> Self {
        let left = events.iter().filter(|event| event.answer().is_some()).count();
        let done = vec![0; events.len().div_ceil(64)];
        let bits = |chunk: &[&Event]| {
            chunk.iter().rfold(0, |word, event| word << 1 | u64::from(event.answer().is_none()))
        };
        let unanswered = events.chunks(64).map(bits).collect();
        let kinds = kinds(&events);
        Self { events, kinds, done, unanswered, tried: HashMap::new(), left, furthest: 0 }
    }

    fn run(mut self) -> Result<(), String> {
        let answered = self.left;
        let mut combinations = 0;
        let mut chosen: Vec<usize> = Vec::new();
        let mut steps = vec![Step { candidates: self.choices(None), value: None }];
        while self.left > 0 {
            let Some(step) = steps.last_mut() else {
                return Err(format!(
                    "the replies are inconsistent; at most {} of {answered} can be ordered",
                    self.furthest
                ));
            };
            let value = step.value;
            let Some(next) = step.candidates.pop() else {
                steps.pop();
                if let Some(undone) = chosen.pop() {
                    self.turn(undone, false);
                }
                continue;
            };
            if chosen.last().is_some_and(|last| self.is_overwritten(*last, next)) {
                continue;
            }
            let Some(value) = self.after(value, next) else {
                continue;
            };
            self.turn(next, true);
            if !self.is_new(value) {
                self.turn(next, false);
                continue;
            }
            combinations += 1;
            if combinations > STEPS_MAX {
                return Err(format!("undecided after {STEPS_MAX} steps"));
            }
            self.furthest = self.furthest.max(answered - self.left);
            chosen.push(next);
            steps.push(Step { candidates: self.choices(value), value });
        }
        Ok(())
    }

    /// Records the current combination. False if one was tried that leaves at least the same requests without a reply.
    fn is_new(&mut self, value: Option<i64>) -> bool {
        let words = self.done.iter().zip(&self.unanswered);
        let (answered, used): (Vec<u64>, Vec<u64>) =
            words.map(|(done, unanswered)| (done & !unanswered, done & unanswered)).unzip();
        let tried = self.tried.entry((answered, value)).or_default();
        let is_subset = |other: &Vec<u64>| other.iter().zip(&used).all(|(a, b)| a & !b == 0);
        let is_new = !tried.iter().any(is_subset);
        if is_new {
            tried.push(used);
        }
        is_new
    }

    /// Whether the first request has no reply, and the second one has the same result without it.
    fn is_overwritten(&self, first: usize, second: usize) -> bool {
        let (Some(first), Some(second)) = (self.events.get(first), self.events.get(second)) else {
            return false;
        };
        let ignores_value = match second.operation {
            Operation::Set(_) => true,
            Operation::Swap(_) | Operation::Delete => {
                second.answer().is_none_or(|answer| *answer == Answer::Untold)
            }
            _ => false,
        };
        first.answer().is_none() && ignores_value
    }

    fn turn(&mut self, place: usize, is_done: bool) {
        if let Some(word) = self.done.get_mut(place / 64) {
            *word ^= 1 << (place % 64);
        }
        if self.events.get(place).is_some_and(|event| event.answer().is_some()) {
            self.left = if is_done { self.left - 1 } else { self.left + 1 };
        }
    }

    fn is_done(&self, place: usize) -> bool {
        self.done.get(place / 64).is_some_and(|word| word >> (place % 64) & 1 == 1)
    }

    /// Returns the value after a request. `None` if its reply is impossible, or if it has no reply
    /// and no effect.
    fn after(&self, value: Option<i64>, place: usize) -> Option<Option<i64>> {
        let event = self.events.get(place)?;
        let is_unseen = self.kinds.get(place) == Some(&Kind::Unseen);
        let after = if is_unseen { Some(UNSEEN) } else { after(value, event)? };
        (event.answer().is_some() || after != value).then_some(after)
    }

    /// Returns the requests that must be tried next with this value.
    fn choices(&self, value: Option<i64>) -> Vec<usize> {
        let candidates = self.candidates();
        let is_fitting_read = |place: &&usize| {
            self.events.get(**place).is_some_and(|event| {
                matches!(event.operation, Operation::Get | Operation::Exists)
                    && after(value, event).is_some()
            })
        };
        match candidates.iter().find(is_fitting_read) {
            Some(read) => vec![*read],
            None => candidates,
        }
    }

    /// Returns the requests that can be next, the most likely one last.
    fn candidates(&self) -> Vec<usize> {
        let mut first_end = u64::MAX;
        let mut found: Vec<(usize, &Event)> = Vec::new();
        let mut kinds = Vec::new();
        let all_done = self.done.iter().take_while(|word| **word == u64::MAX).count() * 64;
        for (place, event) in self.events.iter().enumerate().skip(all_done) {
            if event.sent_ns > first_end {
                break;
            }
            if self.is_done(place) {
                continue;
            }
            if event.answer().is_some() {
                first_end = first_end.min(event.ended_ns);
            } else if !is_first(&found, event) {
                // Another request with the same effect may be possible earlier.
                continue;
            } else if let Some(kind) = self.kinds.get(place).filter(|kind| **kind != Kind::Own) {
                if kinds.contains(kind) {
                    continue;
                }
                kinds.push(*kind);
            }
            found.push((place, *event));
        }
        let mut next: Vec<_> = found
            .iter()
            .filter(|(_, event)| event.sent_ns <= first_end && is_first(&found, event))
            .collect();
        next.sort_by_key(|(_, event)| (event.answer().is_some(), u64::MAX - event.ended_ns));
        next.into_iter().map(|(place, _)| *place).collect()
    }
}

/// Whether a request can be the next one of its client. `found` contains the remaining requests that were
/// sent before it. They are executed in order if they have replies.
fn is_first(found: &[(usize, &Event)], event: &Event) -> bool {
    !found.iter().any(|(_, other)| {
        other.client == event.client && other.sequence < event.sequence && other.answer().is_some()
    })
}

/// Groups requests without a reply by their effect.
fn kinds(events: &[&Event]) -> Vec<Kind> {
    let counts = events.iter().filter(|event| event.operation == Operation::Count).count();
    let counts = i64::try_from(counts).unwrap_or(i64::MAX);
    let seen: BTreeSet<i64> = events
        .iter()
        .filter_map(|event| match event.answer()? {
            Answer::Value(value) => *value,
            Answer::Number(number) => Some(*number),
            Answer::Done | Answer::Untold | Answer::Values(_) => None,
        })
        .collect();
    // The value may have been incremented before it was read.
    let is_seen = |value: i64| seen.range(value..=value.saturating_add(counts)).next().is_some();
    let kind = |event: &&Event| match event.operation {
        _ if event.answer().is_some() => Kind::Own,
        Operation::Delete => Kind::Delete,
        Operation::Count => Kind::Count,
        Operation::Set(value) | Operation::Swap(value) if !is_seen(value) => Kind::Unseen,
        _ => Kind::Own,
    };
    events.iter().map(kind).collect()
}

/// Returns the value after a request, if its reply is possible.
fn after(value: Option<i64>, event: &Event) -> Option<Option<i64>> {
    let (after, answer) = match event.operation {
        Operation::Set(new) => (Some(new), Answer::Done),
        Operation::Get => (value, Answer::Value(value)),
        Operation::Exists => (value, Answer::Number(i64::from(value.is_some()))),
        Operation::Swap(new) => (Some(new), Answer::Value(value)),
        Operation::Count => {
            let counted = value.unwrap_or(0).saturating_add(1);
            (Some(counted), Answer::Number(counted))
        }
        Operation::Delete => (None, Answer::Number(i64::from(value.is_some()))),
        Operation::Append(_) | Operation::List => return None,
    };
    match event.answer() {
        Some(given) => (*given == answer || *given == Answer::Untold).then_some(after),
        None => Some(after),
    }
}
