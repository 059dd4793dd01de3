//! Checks the operations on a key with the crate `history`, which needs numbers as values.

use std::collections::HashMap;

use history::{Answer, Event, appends, lines_of, registers};

use crate::history::{Action, Operation, Outcome};

/// Checks the operations on a register.
pub(crate) fn check_register(operations: &[Operation]) -> Result<(), String> {
    let events = events(operations);
    registers::check(&events).map_err(|wrong| format!("{wrong}\n{}", lines_of(&events)))
}

/// Checks the operations on a list. The longest one that was read must have all acknowledged pushes.
pub(crate) fn check_list(operations: &[Operation]) -> Result<(), String> {
    let events = events(operations);
    let lists = events.iter().filter_map(|event| match event.answer()? {
        Answer::Values(values) => Some(&values[..]),
        _ => None,
    });
    appends::check_against(&events, lists.max_by_key(|list| list.len()).unwrap_or_default())
}

/// Each value becomes the position of its write, and one that was never written the largest number. Times are shown as microseconds.
fn events(operations: &[Operation]) -> Vec<Event> {
    let written = operations.iter().zip(0..).filter_map(|(one, place)| match &one.action {
        Action::Write(value) | Action::Push(value) => Some((value, place)),
        _ => None,
    });
    let written = HashMap::<_, _>::from_iter(written);
    let number = |value: &String| written.get(value).copied().unwrap_or(u64::MAX);
    let event = |one: &Operation| {
        use history::Outcome::{Answered, NotExecuted, Unknown};
        let operation = match &one.action {
            Action::Read => history::Operation::Get,
            Action::Exists => history::Operation::Exists,
            Action::Write(value) => history::Operation::Set(number(value).cast_signed()),
            Action::Delete => history::Operation::Delete,
            Action::Push(value) => history::Operation::Append(number(value)),
            Action::List => history::Operation::List,
        };
        let outcome = match &one.outcome {
            Outcome::Unknown => Unknown,
            Outcome::NotExecuted => NotExecuted,
            Outcome::Done => Answered(Answer::Untold),
            Outcome::Text(text) => {
                Answered(Answer::Value(text.as_ref().map(|it| number(it).cast_signed())))
            }
            Outcome::Found(is_found) => Answered(Answer::Number((*is_found).into())),
            Outcome::Len(len) => Answered(Answer::Number(*len as i64)),
            Outcome::Items(items) => Answered(Answer::Values(items.iter().map(number).collect())),
        };
        let [sent_ns, ended_ns] = [one.invoked, one.ended].map(|time| time.saturating_mul(1000));
        let client = one.client.try_into().expect("a small number");
        Event { client, sequence: one.invoked, sent_ns, ended_ns, operation, outcome }
    };
    operations.iter().map(event).collect()
}

#[cfg(test)]
mod tests;
