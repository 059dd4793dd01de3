//! The slot forms that the mover sends to proxies and receives from them.

use admin_api::{SlotForm, SlotSet};
use routing::{BackendAddr, SlotId};
use thiserror::Error;

use crate::record::{Batch, MoveRecord};

/// Why the slots that the proxies report do not allow a move.
///
/// A `state` is a text of [`describe`].
#[derive(Debug, Error)]
pub(crate) enum SlotError {
    #[error("no proxy was asked")]
    NoProxy,
    #[error("{proxy} does not report slot {slot}")]
    NotReported { slot: SlotId, proxy: String },
    #[error(
        "slot {slot} is {state} for {proxy} and {other_state} for {other}: fill it alike first"
    )]
    Differs { slot: SlotId, proxy: String, state: String, other: String, other_state: String },
    #[error("slot {0} is offline: fill it first, there is nothing to move")]
    Offline(SlotId),
    #[error(
        "slot {slot} is locked at {proxy}: the dashboard or operator that locked it has to \
         unlock it first"
    )]
    Locked { slot: SlotId, proxy: String },
    #[error("slot {slot} is already {state}: finish that first")]
    MigratesElsewhere { slot: SlotId, state: String },
    #[error("slot {0} has no usable address")]
    InvalidSource(SlotId),
    #[error("some proxies have another primary than {0} by now, others not")]
    PartlyReplaced(BackendAddr),
    #[error("no address")]
    InvalidReplacement,
    #[error(
        "slot {slot} is {state} for {proxy}, but this move has filled it differently: fill it \
         back or cancel the move"
    )]
    Changed { slot: u16, proxy: String, state: String },
}

/// Where the keys of a slot are, according to all proxies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The keys are on this server of this group. Some may be on the target already.
    Source(BackendAddr, u32),
    /// All keys are on the target.
    Target,
}

/// Finds the server that has the keys of a slot.
///
/// # Errors
/// Why the slot cannot be moved, and what to do.
pub(crate) fn origin(
    slot: SlotId,
    seen: &[(&str, &SlotForm)],
    target: &BackendAddr,
) -> Result<Origin, SlotError> {
    // If the proxy that ran a move was lost while it finished the slots, some proxies have removed the
    // source and others have not. A new move to the same target can finish the slots.
    let is_on_target = seen.iter().all(|(_, form)| form.backend_addr == target.as_str());
    let has_source = |(_, form): &&(&str, &SlotForm)| !form.migrate_from.is_empty();
    let with_source = if is_on_target { seen.iter().find(has_source) } else { None };
    let Some((first_name, first)) = with_source.or(seen.first()) else {
        return Err(SlotError::NoProxy);
    };
    let differs = |(_, other): &&(&str, &SlotForm)| {
        let is_finished = is_on_target && other.migrate_from.is_empty();
        let has_other_source = other.migrate_from != first.migrate_from && !is_finished;
        other.backend_addr != first.backend_addr || has_other_source
    };
    if let Some((name, other)) = seen.iter().find(differs) {
        return Err(SlotError::Differs {
            slot,
            proxy: (*first_name).to_owned(),
            state: describe(first),
            other: (*name).to_owned(),
            other_state: describe(other),
        });
    }
    if first.backend_addr.is_empty() {
        return Err(SlotError::Offline(slot));
    }
    let (text, group) = if first.migrate_from.is_empty() {
        if let Some((name, _)) = seen.iter().find(|(_, form)| form.locked) {
            return Err(SlotError::Locked { slot, proxy: (*name).to_owned() });
        }
        if is_on_target {
            return Ok(Origin::Target);
        }
        (&first.backend_addr, first.backend_addr_group_id)
    } else if is_on_target {
        // An earlier move has ended before all keys had moved.
        (&first.migrate_from, first.migrate_from_group_id)
    } else {
        return Err(SlotError::MigratesElsewhere { slot, state: describe(first) });
    };
    let source = text.parse().map_err(|_| SlotError::InvalidSource(slot))?;
    Ok(Origin::Source(source, u32::try_from(group).unwrap_or(0)))
}

/// Where a slot is, in words for an error.
fn describe(form: &SlotForm) -> String {
    match (form.backend_addr.as_str(), form.migrate_from.as_str()) {
        ("", _) => "offline".to_owned(),
        (primary, "") => format!("on {primary}"),
        (primary, source) => format!("migrating from {source} to {primary}"),
    }
}

/// The result of comparing the slots of the proxies with what this move has filled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Agreed {
    /// The proxies have the slots that this move has filled.
    Yes,
    /// Sentinels have replaced the target, and every proxy uses the new one.
    Replaced(BackendAddr),
}

/// Compares the slots of the proxies with `source` and `target` of the keys. `may_be_finished`: some
/// proxies may use the target alone already.
///
/// # Errors
/// Another program has changed a slot.
pub(crate) fn agreed<'f>(
    forms: impl Iterator<Item = (&'f str, &'f SlotForm)>,
    source: &BackendAddr,
    target: &BackendAddr,
    group: u32,
    may_be_finished: bool,
) -> Result<Agreed, SlotError> {
    let mut replaced: Option<&str> = None;
    let mut has_old_target = false;
    for (name, form) in forms {
        let is_migrating = form.migrate_from == source.as_str() && !form.locked;
        let is_finished = may_be_finished && form.migrate_from.is_empty() && !form.locked;
        let is_of_group = group > 0 && form.backend_addr_group_id == i64::from(group);
        let is_new = is_of_group && replaced.is_none_or(|seen| seen == form.backend_addr);
        if !(is_migrating || is_finished) {
            return Err(changed(name, form));
        } else if form.backend_addr == target.as_str() {
            has_old_target = true;
        } else if is_new && !form.backend_addr.is_empty() {
            replaced = Some(&form.backend_addr);
        } else {
            return Err(changed(name, form));
        }
    }
    match replaced {
        None => Ok(Agreed::Yes),
        Some(_) if has_old_target => Err(SlotError::PartlyReplaced(target.clone())),
        Some(text) => text.parse().map(Agreed::Replaced).map_err(|_| SlotError::InvalidReplacement),
    }
}

fn changed(name: &str, form: &SlotForm) -> SlotError {
    let locked = if form.locked { ", locked" } else { "" };
    let state = format!("{}{locked}", describe(form));
    SlotError::Changed { slot: form.id, proxy: name.to_owned(), state }
}

/// The forms that the slots of a batch get when their lock ends: migrating from the source to the
/// target, or on the target alone if the slots are copied.
pub(crate) fn migrating_forms(record: &MoveRecord, batch: &Batch) -> Vec<SlotForm> {
    let (to, from) = target_and_source(record, batch);
    if batch.is_copy {
        return batch.slots.iter().map(|slot| settled(slot, to, 0)).collect();
    }
    let form = |slot: SlotId| SlotForm {
        migrate_from: from.0.to_string(),
        migrate_from_group_id: from.1.into(),
        migrate_keeps_target: batch.keeps_target && !batch.is_rolling_back,
        migrate_allows_eviction: record.request.options.allow_eviction,
        ..settled(slot, to, batch.forward_method)
    };
    batch.slots.iter().map(form).collect()
}

/// The slots of a batch at the end of its move, for one proxy. After a rollback they are as they were
/// before the move, with their replicas.
pub(crate) fn final_forms(record: &MoveRecord, batch: &Batch, proxy: &str) -> Vec<SlotForm> {
    let before = batch.before.get(proxy);
    let form = |slot: SlotId| {
        let before = before.and_then(|forms| forms.iter().find(|form| form.id == slot.number()));
        match before {
            Some(before) if batch.is_rolling_back && before.migrate_from.is_empty() => {
                before.clone()
            }
            _ => {
                let forward_method = before.map_or(0, |before| before.forward_method);
                settled(slot, target_and_source(record, batch).0, forward_method)
            }
        }
    };
    batch.slots.iter().map(form).collect()
}

/// A server and the id of its group.
type End<'j> = (&'j BackendAddr, u32);

/// The target and the source of a batch.
fn target_and_source<'j>(record: &'j MoveRecord, batch: &'j Batch) -> (End<'j>, End<'j>) {
    let source = (&batch.source, batch.source_group);
    let target = (&record.target, record.target_group);
    if batch.is_rolling_back { (source, target) } else { (target, source) }
}

/// The form of a slot that one server serves alone, without a migration.
fn settled(slot: SlotId, (addr, group): End<'_>, forward_method: u8) -> SlotForm {
    SlotForm {
        id: slot.number(),
        backend_addr: addr.to_string(),
        backend_addr_group_id: group.into(),
        forward_method,
        ..SlotForm::default()
    }
}

/// Groups slots by their source.
pub(crate) fn by_source(
    origins: impl IntoIterator<Item = (SlotId, BackendAddr, u32)>,
) -> Vec<(BackendAddr, u32, SlotSet)> {
    let mut sources: Vec<(BackendAddr, u32, Vec<SlotId>)> = Vec::new();
    for (slot, addr, group) in origins {
        match sources.iter_mut().find(|(known, of, _)| *known == addr && *of == group) {
            Some((.., slots)) => slots.push(slot),
            None => sources.push((addr, group, vec![slot])),
        }
    }
    sources.into_iter().map(|(addr, group, slots)| (addr, group, SlotSet::of(slots))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &str) -> SlotForm {
        serde_json::from_str(text).unwrap()
    }

    #[expect(clippy::needless_pass_by_value, reason = "shorter calls")]
    fn check(seen: &[&str], expected: Result<Origin, &str>) {
        let forms: Vec<SlotForm> = seen.iter().map(|text| form(text)).collect();
        let names = ["p:1", "p:2"];
        let seen: Vec<(&str, &SlotForm)> = names.into_iter().zip(&forms).collect();
        let origin = origin(SlotId::new(7).unwrap(), &seen, &"t:1".parse().unwrap());
        let origin = origin.map_err(|error| error.to_string());
        assert_eq!(
            origin.as_ref().map_err(String::as_str),
            expected.as_ref().map_err(|text| *text)
        );
    }

    #[test]
    fn all_proxies_must_agree_on_the_source() {
        let source = |addr: &str, group| Ok(Origin::Source(addr.parse().unwrap(), group));
        let plain = r#"{"id":7,"backend_addr":"s:1","backend_addr_group_id":3}"#;
        let migrating =
            r#"{"id":7,"backend_addr":"t:1","migrate_from":"s:1","migrate_from_group_id":3}"#;
        check(&[plain, plain], source("s:1", 3));
        check(&[migrating, migrating], source("s:1", 3));
        check(&[r#"{"id":7,"backend_addr":"t:1"}"#], Ok(Origin::Target));
        check(&[r#"{"id":7,"backend_addr":"t:1"}"#, migrating], source("s:1", 3));
        let text = "slot 7 is on s:1 for p:1 and migrating from s:1 to t:1 for p:2: \
                    fill it alike first";
        check(&[plain, migrating], Err(text));
    }

    #[test]
    fn errors_for_slots_that_cannot_be_moved_say_what_to_do() {
        check(&[r#"{"id":7}"#], Err("slot 7 is offline: fill it first, there is nothing to move"));
        let other = r#"{"id":7,"backend_addr":"u:1","migrate_from":"s:1"}"#;
        check(&[other], Err("slot 7 is already migrating from s:1 to u:1: finish that first"));
        let locked = r#"{"id":7,"backend_addr":"s:1","locked":true}"#;
        let text = "slot 7 is locked at p:1: the dashboard or operator that locked it has to \
             unlock it first";
        check(&[locked], Err(text));
    }

    #[test]
    fn slots_that_others_have_changed_are_found() {
        let (source, target) = ("s:1".parse().unwrap(), "t:1".parse().unwrap());
        let check = |forms: &[&str], may_be_finished, expected: Result<Agreed, &str>| {
            let forms: Vec<SlotForm> = forms.iter().map(|text| form(text)).collect();
            let named = forms.iter().map(|form| ("p:1", form));
            let agreed = agreed(named, &source, &target, 3, may_be_finished);
            let expected = expected.map_err(str::to_owned);
            assert_eq!(agreed.map_err(|error| error.to_string()), expected);
        };
        let migrating = r#"{"id":7,"backend_addr":"t:1","migrate_from":"s:1"}"#;
        let finished = r#"{"id":7,"backend_addr":"t:1"}"#;
        let new = r#"{"id":7,"backend_addr":"u:1","backend_addr_group_id":3,"migrate_from":"s:1"}"#;
        check(&[migrating, migrating], false, Ok(Agreed::Yes));
        check(&[migrating, finished], true, Ok(Agreed::Yes));
        let text = "slot 7 is on t:1 for p:1, but this move has filled it differently: fill it \
             back or cancel the move";
        check(&[migrating, finished], false, Err(text));
        check(&[new, new], false, Ok(Agreed::Replaced("u:1".parse().unwrap())));
        let text = "some proxies have another primary than t:1 by now, others not";
        check(&[migrating, new], false, Err(text));
        let other = r#"{"id":7,"backend_addr":"u:1","migrate_from":"s:1"}"#;
        let text = "slot 7 is migrating from s:1 to u:1 for p:1, but this move has filled it \
             differently: fill it back or cancel the move";
        check(&[other], false, Err(text));
    }
}
