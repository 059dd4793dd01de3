//! Writes values and changes to the targets, and finds the keys that may be wrong there (INVARIANT M-5).
//!
//! A key becomes a *suspect* if a change of it:
//!
//! * is refused by the target, which may be another version;
//! * has keys on another server, keys that it does not name, or a suspect among its keys;
//! * may have found a key or a field missing, because the target has expired it. `PTTL` before the change shows that.
//!
//! A part of a key can be a suspect by itself: such a field, or the count of a consumer group.
//!
//! A suspect is correct again when it is overwritten, or copied again (`repair.rs`). Large keys cannot be copied again. They
//! have [`PLACEHOLDER`] as their deadline until the hold, so that changes which remove or move a deadline still work.
//!
//! Bounds: [`REQUESTS_MAX`] and [`BYTES_MAX`] for a pipeline, [`WITHHELD_MAX`] deadlines, [`RECENT_MAX`] names.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use resp::value::Value;
use tokio::time::Instant;

use super::changes::{Change, Effect, Expiry};
use super::choice::is_temporary;
use super::expiry::{Expiring, ExpiringKeys, Suspects, ValuePart};
use super::records::ValuePiece;
use super::target::CopyTarget;
use super::{KeyId, Route, check_reply};
use crate::error::{TransferError, key_text};

const REQUESTS_MAX: usize = 1000;
const BYTES_MAX: usize = 128 << 10;

/// Further large keys get their deadlines at once.
const WITHHELD_MAX: usize = 10_000;

/// A deadline in the year 4199, and the time to live that only it causes.
const PLACEHOLDER: u64 = 1 << 46;
const PLACEHOLDER_TTL_MIN: i64 = 1 << 45;

/// The last written keys, which are compared during the hold.
const RECENT_MAX: usize = 32;

/// Servers round times to milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// What the next replies of a target belong to.
enum Awaited {
    Select,
    /// A request that writes a value.
    Piece(KeyId),
    Change(AwaitedChange),
}

/// The replies for a change: PTTL for some keys, HPTTL if it has fields, and its requests.
#[derive(Default)]
struct AwaitedChange {
    keys: Vec<(KeyId, bool)>,
    checks: usize,
    fields: Vec<Vec<u8>>,
    /// 0: it is not replayed.
    requests: usize,
    effect: Effect,
}

/// See the module.
pub(super) struct Replay {
    pub(super) targets: Vec<CopyTarget>,
    pub(super) route: Route,
    /// In the order of the source, with the index of the target.
    awaited: Vec<(usize, Awaited)>,
    pub(super) expiring: ExpiringKeys,
    pub(super) suspects: Suspects,
    /// Large keys with their real deadlines.
    withheld: BTreeMap<KeyId, Option<u64>>,
    /// Keys, and whether a change has written each since it was added.
    pub(super) watched: BTreeMap<KeyId, bool>,
    pub(super) recent: VecDeque<KeyId>,
}

impl Replay {
    pub(super) fn new(targets: Vec<CopyTarget>, route: Route) -> Self {
        let (awaited, expiring, suspects, withheld, watched, recent) = Default::default();
        Self { targets, route, awaited, expiring, suspects, withheld, watched, recent }
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub(super) fn large_keys(&self) -> impl Iterator<Item = &KeyId> {
        self.withheld.keys()
    }

    /// Whether the collected requests must be sent.
    pub(super) fn is_full(&self) -> bool {
        self.awaited.len() >= REQUESTS_MAX
            || self.targets.iter().any(|target| {
                let (keys, bytes) = target.copied;
                target.requests.bytes() >= BYTES_MAX
                    || target.may_fill_up()
                    || target.transfer.limits.is_batch(keys, bytes)
            })
    }

    /// Selects a database on the target of a key.
    fn target_of(&mut self, database: u32, key: &[u8]) -> Option<(usize, &mut CopyTarget)> {
        let (index, _) = (self.route)(database, key)?;
        let target = self.targets.get_mut(index)?;
        if target.conn.select_in(&mut target.requests, database) {
            self.awaited.push((index, Awaited::Select));
        }
        Some((index, target))
    }

    /// Adds a request for a key that must succeed.
    pub(super) fn write_request(&mut self, key: &KeyId, request: &[&[u8]]) {
        if let Some((index, target)) = self.target_of(key.0, &key.1) {
            target.requests.push(request);
            self.awaited.push((index, Awaited::Piece(key.clone())));
        }
    }

    /// Adds a piece of a value. `is_counted`: it belongs to the snapshot.
    pub(super) fn write(&mut self, piece: &ValuePiece<'_>, is_counted: bool) {
        let Some((index, target)) = self.target_of(piece.database, piece.key) else { return };
        target.growth.named = target.growth.named.saturating_add(piece.allocates);
        if is_counted {
            target.copied.0 += u64::from(piece.end.is_some());
            target.copied.1 += piece.request.len() as u64;
        }
        let key = || (piece.database, piece.key.to_vec());
        if !piece.request.is_empty() {
            target.requests.push_encoded(piece.request);
            self.awaited.push((index, Awaited::Piece(key())));
        }
        let Some(end) = piece.end else { return };
        if end.is_large && self.withheld.len() < WITHHELD_MAX {
            self.withheld.insert(key(), None);
        }
        if end.has_field_deadlines {
            self.expiring.insert(Expiring::Fields, piece.key);
        }
        if let Some(deadline) = end.deadline {
            self.write_deadline(&key(), deadline);
        }
    }

    pub(super) fn write_deadline(&mut self, key: &KeyId, deadline: u64) {
        let deadline = self.deadline_on_target(key, deadline);
        self.write_request(key, &[b"PEXPIREAT", &key.1, deadline.as_bytes()]);
    }

    fn deadline_on_target(&mut self, key: &KeyId, deadline: u64) -> String {
        self.expiring.insert(Expiring::Key, &key.1);
        let withheld = self.withheld.get_mut(key).map(|withheld| withheld.replace(deadline));
        withheld.map_or(deadline, |_| PLACEHOLDER).to_string()
    }

    /// Adds a change that the source has executed at this time, or shortly before.
    pub(super) fn change(&mut self, change: Change<'_>, time: u64) {
        let Change { database, request, keys, effect, mut fields, growth } = change;
        let Some((first, _)) = keys.first().cloned() else { return };
        let checked = self.note_effect(&keys, &effect);
        let target = |key: &KeyId| (self.route)(key.0, &key.1).map(|(index, _)| index);
        let is_apart = keys.iter().any(|(key, _)| target(key) != target(&first));
        if is_apart || effect == Effect::Unknown || target(&first).is_none() {
            let awaited = AwaitedChange { keys, ..AwaitedChange::default() };
            return self.awaited.push((0, Awaited::Change(awaited)));
        }
        if !self.expiring.contains(Expiring::Fields, &first.1) {
            fields.clear();
        }
        // A time to live would begin late, and a large key must not expire.
        let deadline = match effect {
            Effect::Expires(Expiry::At(deadline)) => Some(deadline),
            Effect::Expires(Expiry::After(ttl))
            | Effect::Overwrites(Some(Expiry::After(ttl)))
            | Effect::MayExpire(Some(Expiry::After(ttl))) => Some(time.saturating_add(ttl)),
            _ => None,
        };
        let deadline = deadline.map(|deadline| self.deadline_on_target(&first, deadline));
        let Some((index, target)) = self.target_of(database, &first.1) else { return };
        target.growth += growth;
        let requests = &mut target.requests;
        let checked: Vec<_> =
            checked.iter().filter(|key| key.0 == database && !effect.is_independent()).collect();
        checked.iter().for_each(|key| requests.push(&[b"PTTL", &key.1]));
        if !fields.is_empty() {
            let count = fields.len().to_string();
            let head = [b"HPTTL".as_slice(), &first.1, b"FIELDS", count.as_bytes()].into_iter();
            requests.push(&head.chain(fields.iter().map(Vec::as_slice)).collect::<Vec<_>>());
        }
        let before = requests.count();
        if !matches!(effect, Effect::Expires(_)) {
            requests.push_encoded(&request);
        }
        if let Some(deadline) = deadline {
            requests.push(&[b"PEXPIREAT", &first.1, deadline.as_bytes()]);
        }
        let (checks, requests) = (checked.len(), requests.count() - before);
        let awaited = AwaitedChange { keys, checks, fields, requests, effect };
        self.awaited.push((index, Awaited::Change(awaited)));
    }

    /// Notes what a change does to deadlines. Returns its keys that may have expired on the target before it.
    fn note_effect(&mut self, keys: &[(KeyId, bool)], effect: &Effect) -> Vec<KeyId> {
        let mut checked = Vec::new();
        for (key, is_written) in keys {
            let is_new = *is_written && self.expiring.note_write(key, *effect == Effect::Deletes);
            if !is_new && self.expiring.contains(Expiring::Key, &key.1) {
                checked.push(key.clone());
            }
            match effect {
                Effect::Overwrites(Some(_)) | Effect::MayExpire(_) => {
                    self.expiring.insert(Expiring::Key, &key.1);
                }
                Effect::MayExpireFields => self.expiring.insert(Expiring::Fields, &key.1),
                _ => {}
            }
        }
        if let (Effect::Duplicates, [(old, is_moved), (new, _)]) = (effect, keys) {
            for what in [Expiring::Key, Expiring::Fields] {
                if self.expiring.contains(what, &old.1) {
                    self.expiring.insert(what, &new.1);
                }
            }
            let withheld =
                if *is_moved { self.withheld.remove(old) } else { self.withheld.get(old).copied() };
            self.withheld.extend(withheld.map(|deadline| (new.clone(), deadline)));
        }
        checked
    }

    /// Sends the collected requests, and examines their replies.
    pub(super) async fn flush(&mut self) -> Result<(), TransferError> {
        let (begun, mut replies) = (Instant::now(), Vec::with_capacity(self.targets.len()));
        for target in &mut self.targets {
            replies.push(target.send().await?.into_iter());
        }
        let elapsed_ms =
            i64::try_from((begun.elapsed() + ROUNDING).as_millis()).unwrap_or(i64::MAX);
        for (index, awaited) in take(&mut self.awaited) {
            let Some((target, replies)) = self.targets.get(index).zip(replies.get_mut(index))
            else {
                continue;
            };
            match awaited {
                Awaited::Select => {
                    check_reply(&target.conn, "SELECT", replies.next().as_ref())?;
                }
                Awaited::Piece(key) => check_piece(target, &key, replies.next().as_ref())?,
                Awaited::Change(change) => {
                    let count =
                        change.checks + usize::from(!change.fields.is_empty()) + change.requests;
                    let replies: Vec<Value> = replies.take(count).collect();
                    if let Some(error) =
                        replies.iter().filter_map(Value::as_error).find(|error| is_temporary(error))
                    {
                        return Err(target
                            .conn
                            .refused(&[b"a change of the source"], error)
                            .into());
                    }
                    self.examine(change, &replies, elapsed_ms);
                }
            }
        }
        match self.targets.first() {
            Some(first)
                if self.suspects.is_overfull() || self.withheld.len() > 2 * WITHHELD_MAX =>
            {
                Err(first
                    .transfer
                    .cannot_copy("too many keys expire while the copy lags".to_owned()))
            }
            _ => Ok(()),
        }
    }

    fn examine(&mut self, change: AwaitedChange, replies: &[Value], elapsed_ms: i64) {
        // -1: it has no deadline. -2: it is missing.
        let may_have_expired =
            |ttl: &Value| ttl.as_integer().is_none_or(|ttl| ttl != -1 && ttl <= elapsed_ms);
        let AwaitedChange { keys, checks, fields, requests, effect } = change;
        let is_independent = effect.is_independent();
        let is_suspect = |(key, _): &(KeyId, bool)| {
            self.suspects.get(key).is_some_and(|parts| parts.is_empty() || keys.len() > 1)
        };
        let is_exact = requests > 0
            && replies.iter().all(|reply| reply.as_error().is_none())
            && !replies.iter().take(checks).any(may_have_expired)
            && (is_independent || !keys.iter().any(is_suspect));
        let field_ttls = replies.get(checks).and_then(Value::as_array).unwrap_or_default();
        for (key, _) in keys.into_iter().filter(|(_, is_written)| *is_written) {
            if (self.route)(key.0, &key.1).is_none() {
                continue;
            }
            if let Some(is_written) = self.watched.get_mut(&key) {
                *is_written = true;
            }
            if !is_exact {
                self.suspects.add_key(key);
                continue;
            }
            match &effect {
                _ if is_independent => self.suspects.remove(&key),
                Effect::Delivers(group) => {
                    self.suspects.add_part(&key, ValuePart::Group(group.clone()));
                }
                Effect::Counts(group) => {
                    self.suspects.remove_part(&key, &ValuePart::Group(group.clone()));
                }
                _ => {}
            }
            for (index, field) in fields.iter().enumerate() {
                if field_ttls.get(index).is_none_or(may_have_expired) {
                    self.suspects.add_part(&key, ValuePart::Field(field.clone()));
                }
            }
            if self.recent.len() >= RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(key);
        }
    }

    /// Replaces the placeholders with the real deadlines.
    pub(super) async fn write_withheld_deadlines(&mut self) -> Result<(), TransferError> {
        let with_deadline =
            |(key, deadline): (&KeyId, &Option<u64>)| Some((key.clone(), (*deadline)?));
        let withheld: Vec<_> = self.withheld.iter().filter_map(with_deadline).collect();
        for (key, _) in &withheld {
            self.write_request(key, &[b"PTTL", &key.1]);
        }
        let mut replies = Vec::with_capacity(self.targets.len());
        for target in &mut self.targets {
            replies.push(target.send().await?.into_iter());
        }
        for (index, awaited) in take(&mut self.awaited) {
            let Some((target, replies)) = self.targets.get(index).zip(replies.get_mut(index))
            else {
                continue;
            };
            let ttl = check_reply(&target.conn, "PTTL", replies.next().as_ref())?.as_integer();
            if let Awaited::Piece(key) = awaited
                && let Some(Some(deadline)) = self.withheld.get(&key).copied()
                && ttl >= Some(PLACEHOLDER_TTL_MIN)
            {
                self.write_request(&key, &[b"PEXPIREAT", &key.1, deadline.to_string().as_bytes()]);
            }
        }
        self.flush().await
    }

    /// Why a replica of a target might lack writes of the copy.
    pub(super) async fn unconfirmed(&mut self) -> Result<Option<String>, TransferError> {
        for target in &mut self.targets {
            if let Some(reason) = target.unconfirmed().await? {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }
}

fn check_piece(
    target: &CopyTarget,
    key: &KeyId,
    reply: Option<&Value>,
) -> Result<(), TransferError> {
    match reply.and_then(Value::as_error).filter(|error| !is_temporary(error)) {
        Some(error) => Err(TransferError::Unfit {
            text: format!(
                "the key `{}` of database {} cannot move: {} answers `{error}`. The target may lack a module, a feature or a \
                 permission that the key needs",
                key_text(&key.1),
                key.0,
                target.conn.addr()
            ),
        }),
        None => Ok(check_reply(&target.conn, "a value of the source", reply).map(drop)?),
    }
}
