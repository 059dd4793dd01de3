//! Checks a list to which clients append unique values.
//!
//! The longest list that was read contains the order of all appends, so no search is necessary.
//! Each append has the length after it as its level, and each read the length that it returned. The
//! level must never decrease from a request to another one that was sent after its end, or from a
//! request of a client to its next one.
//!
//! The last event must be a read that started after all others had ended, to detect lost appends.

use std::collections::{HashMap, HashSet};

use super::{Answer, Event, Operation, Outcome};

/// Checks the events of a list.
///
/// # Errors
/// What is wrong.
pub fn check(events: &[Event]) -> Result<(), String> {
    check_against(events, final_list(events)?)
}

/// The same for a list that has these values in the end.
///
/// # Errors
/// What is wrong.
pub fn check_against(events: &[Event], last: &[u64]) -> Result<(), String> {
    let mut levels = HashMap::new();
    for (place, value) in last.iter().enumerate() {
        if levels.insert(*value, place as u64 + 1).is_some() {
            return Err(format!("`{value}` is in the list twice"));
        }
    }
    let appended: HashSet<u64> = events
        .iter()
        .filter_map(|event| match event.operation {
            Operation::Append(value) => Some(value),
            _ => None,
        })
        .collect();
    if let Some(value) = last.iter().find(|value| !appended.contains(value)) {
        return Err(format!("`{value}` was never appended"));
    }
    let mut placed = Vec::new();
    for event in events {
        if let Some(level) = level(event, last, &levels)? {
            placed.push((event, level));
        }
    }
    check_clock(&placed)?;
    check_clients(&mut placed)
}

/// Returns the result of the last read.
fn final_list(events: &[Event]) -> Result<&[u64], String> {
    let last = events.iter().max_by_key(|event| event.sent_ns).ok_or("no events")?;
    let ended = events.iter().filter(|event| event != &last).map(|event| event.ended_ns).max();
    match last.answer() {
        Some(Answer::Values(list)) if ended <= Some(last.sent_ns) => Ok(list),
        _ => Err("the list was not read at the end".into()),
    }
}

/// Returns the level of an event. `None` if it was not executed, or has no result and no effect.
fn level(event: &Event, last: &[u64], levels: &HashMap<u64, u64>) -> Result<Option<u64>, String> {
    match &event.operation {
        Operation::Append(value) => {
            let level = levels.get(value).copied();
            match (&event.outcome, level) {
                (Outcome::Answered(Answer::Number(len)), Some(level)) => {
                    if u64::try_from(*len) == Ok(level) {
                        return Ok(Some(level));
                    }
                    Err(format!(
                        "the append of `{value}` returned length {len}, but its position is {level}"
                    ))
                }
                (Outcome::Answered(Answer::Number(_)), None) => {
                    Err(format!("the append of `{value}` was acknowledged and is lost"))
                }
                (Outcome::NotExecuted, Some(_)) => {
                    Err(format!("the append of `{value}` was executed in spite of an error"))
                }
                (Outcome::NotExecuted, None) => Ok(None),
                (Outcome::Unknown, level) => Ok(level),
                (Outcome::Answered(other), _) => {
                    Err(format!("unexpected reply {other:?} to an append"))
                }
            }
        }
        Operation::List => match &event.outcome {
            Outcome::Answered(Answer::Values(list)) if last.starts_with(list) => {
                Ok(Some(list.len() as u64))
            }
            Outcome::Answered(answer) => Err(format!("{answer:?} is not a prefix of the list")),
            Outcome::NotExecuted | Outcome::Unknown => Ok(None),
        },
        other => Err(format!("{other:?} is not an operation on a list")),
    }
}

/// Checks that no event has a lower level than one that had ended before it was sent.
fn check_clock(placed: &[(&Event, u64)]) -> Result<(), String> {
    let mut by_sent: Vec<_> = placed.to_vec();
    by_sent.sort_by_key(|(event, _)| event.sent_ns);
    // Requests without a reply may have been executed at any time.
    let mut by_end: Vec<_> = placed.iter().filter(|(event, _)| event.answer().is_some()).collect();
    by_end.sort_by_key(|(event, _)| event.ended_ns);
    let mut ended = by_end.into_iter().peekable();
    let mut highest: Option<(&Event, u64)> = None;
    for (event, level) in by_sent {
        while let Some(before) = ended.next_if(|(before, _)| before.ended_ns < event.sent_ns) {
            if highest.is_none_or(|(_, level)| level < before.1) {
                highest = Some(*before);
            }
        }
        if let Some((before, reached)) = highest
            && is_lower(event, level, reached)
        {
            return Err(format!("level {level} of {event:?} after level {reached} of {before:?}"));
        }
    }
    Ok(())
}

/// Checks that the requests of each client were executed in order.
fn check_clients(placed: &mut [(&Event, u64)]) -> Result<(), String> {
    placed.sort_by_key(|(event, _)| (event.client, event.sequence));
    let mut answered: Option<(&Event, u64)> = None;
    for &(event, level) in &*placed {
        if let Some((before, reached)) = answered
            && before.client == event.client
            && is_lower(event, level, reached)
        {
            return Err(format!("level {level} of {event:?} after level {reached} of {before:?}"));
        }
        answered = event.answer().map(|_| (event, level)).or(answered);
    }
    Ok(())
}

/// An append always increases the level. A read may have the same level as before.
fn is_lower(event: &Event, level: u64, reached: u64) -> bool {
    match event.operation {
        Operation::Append(_) => level <= reached,
        _ => level < reached,
    }
}
