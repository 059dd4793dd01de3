//! Writes values and changes to the targets, and finds the keys that may be wrong there (INVARIANT M-5).
//!
//! `replay/exactness.rs` decides which keys are *suspects*. A suspect is correct again when it is
//! overwritten, or copied again (`repair.rs`). Large keys cannot be copied again, so they must not expire on
//! the target. Their deadline is [`PLACEHOLDER`] until the hold, so that changes which remove or move a
//! deadline still work. The placeholder is also used for keys with the shape of a key whose expiry has ended
//! an earlier attempt.
//!
//! Bounds: [`REQUESTS_MAX`] and [`BYTES_MAX`] for a pipeline, [`WITHHELD_MAX`] deadlines, [`RECENT_MAX`] names.

mod exactness;
mod key_kind;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::time::Duration;

use resp::value::Value;
use tokio::time::Instant;

use self::key_kind::shape_of;
use super::changes::{Change, Effect, Expiry};
use super::choice::is_temporary;
use super::expiry::{Expiring, ExpiringKeys, Suspects};
use super::records::ValuePiece;
use super::target::CopyTarget;
use super::{KeyId, Route, check_reply};
use crate::confirm::{Replicated, Unconfirmed};
use crate::error::{TransferError, key_text};
use exactness::AwaitedChange;

const REQUESTS_MAX: usize = 1000;
const BYTES_MAX: usize = 128 << 10;

/// The most deadlines that are withheld. Further large keys get their deadlines at once.
const WITHHELD_MAX: usize = 10_000;

/// A deadline in the year 4199. Only this placeholder causes a time to live of [`PLACEHOLDER_TTL_MIN`] or
/// more.
const PLACEHOLDER: u64 = 1 << 46;
const PLACEHOLDER_TTL_MIN: i64 = 1 << 45;

/// How many of the last written keys are compared during the hold.
const RECENT_MAX: usize = 32;

/// Servers round times to milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// What the next replies of a target belong to.
enum Awaited {
    Select,
    /// A request that writes a value.
    Piece(KeyId),
    Change(Box<AwaitedChange>),
}

/// Writes values and changes to the targets, and tracks the keys that may be wrong there.
pub(crate) struct Replay {
    pub(crate) targets: Vec<CopyTarget>,
    pub(crate) route: Route,
    /// The replies that are still expected, in the order of the source, each with the index of its target.
    awaited: Vec<(usize, Awaited)>,
    pub(crate) expiring: ExpiringKeys,
    pub(crate) suspects: Suspects,
    /// Large keys with their real deadlines.
    withheld: BTreeMap<KeyId, Option<u64>>,
    /// The shapes of further keys whose deadlines are withheld.
    withheld_shapes: BTreeSet<u64>,
    /// Keys, and whether a change has written each since it was added.
    pub(crate) watched: BTreeMap<KeyId, bool>,
    pub(crate) recent: VecDeque<KeyId>,
}

impl Replay {
    pub(crate) fn new(
        targets: Vec<CopyTarget>,
        route: Route,
        withheld_shapes: BTreeSet<u64>,
        expiring: ExpiringKeys,
    ) -> Self {
        Self {
            targets,
            route,
            awaited: Default::default(),
            expiring,
            suspects: Default::default(),
            withheld: Default::default(),
            withheld_shapes,
            watched: Default::default(),
            recent: Default::default(),
        }
    }

    pub(crate) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub(crate) fn large_keys(&self) -> impl Iterator<Item = &KeyId> {
        self.withheld.keys()
    }

    /// Whether the collected requests must be sent.
    pub(crate) fn is_full(&self) -> bool {
        self.awaited.len() >= REQUESTS_MAX
            || self.targets.iter().any(|target| {
                let (keys, bytes) = target.copied;
                target.requests.bytes() >= BYTES_MAX
                    || target.may_fill_up()
                    || target.transfer.limits.fills_batch(keys, bytes)
            })
    }

    /// Returns the target of a key and its index, after adding a SELECT to its requests if necessary.
    fn target_of(&mut self, database: u32, key: &[u8]) -> Option<(usize, &mut CopyTarget)> {
        let (index, _) = (self.route)(database, key)?;
        let target = self.targets.get_mut(index)?;
        if target.conn.select_in(&mut target.requests, database) {
            self.awaited.push((index, Awaited::Select));
        }
        Some((index, target))
    }

    /// Adds a request for a key that must succeed.
    pub(crate) fn write_request(&mut self, key: &KeyId, request: &[&[u8]]) {
        if let Some((index, target)) = self.target_of(key.0, &key.1) {
            target.requests.push(request);
            self.awaited.push((index, Awaited::Piece(key.clone())));
        }
    }

    /// Adds a piece of a value. `is_counted`: it belongs to the snapshot.
    pub(crate) fn write(
        &mut self,
        piece: &ValuePiece<'_>,
        is_counted: bool,
    ) -> Result<(), TransferError> {
        let Some((index, target)) = self.target_of(piece.database, piece.key) else {
            return Ok(());
        };
        target.check_length(piece)?;
        target.growth += super::growth::Growth::of_piece(piece);
        if is_counted {
            target.copied.0 += u64::from(piece.end.is_some());
            target.copied.1 += piece.request.len() as u64;
        }
        let key = || (piece.database, piece.key.to_vec());
        if !piece.request.is_empty() {
            target.requests.push_encoded(piece.request);
            self.awaited.push((index, Awaited::Piece(key())));
        }
        let Some(end) = piece.end else { return Ok(()) };
        if end.is_large && self.withheld.len() < WITHHELD_MAX {
            self.withheld.insert(key(), None);
        }
        if end.has_field_deadlines {
            self.expiring.insert(Expiring::Fields, &key());
        }
        if let Some(deadline) = end.deadline {
            self.write_deadline(&key(), deadline);
        }
        Ok(())
    }

    pub(crate) fn write_deadline(&mut self, key: &KeyId, deadline: u64) {
        let deadline = self.deadline_on_target(key, deadline);
        self.write_request(key, &[b"PEXPIREAT", &key.1, deadline.as_bytes()]);
    }

    fn deadline_on_target(&mut self, key: &KeyId, deadline: u64) -> String {
        self.expiring.insert(Expiring::Key, key);
        if self.has_withheld_shape(key) && self.withheld.len() < WITHHELD_MAX {
            self.withheld.entry(key.clone()).or_default();
        }
        let withheld = self.withheld.get_mut(key).map(|withheld| withheld.replace(deadline));
        withheld.map_or(deadline, |_| PLACEHOLDER).to_string()
    }

    fn has_withheld_shape(&self, key: &KeyId) -> bool {
        !self.withheld_shapes.is_empty() && self.withheld_shapes.contains(&shape_of(&key.1))
    }

    /// Whether one target has all keys that a change depends on.
    pub(crate) fn can_repeat(&self, Change { keys, effect, .. }: &Change<'_>) -> bool {
        let mut targets =
            keys.iter().map(|(key, _)| (self.route)(key.0, &key.1).map(|(index, _)| index));
        *effect != Effect::Unknown
            && targets
                .next()
                .flatten()
                .is_some_and(|first| targets.all(|target| target == Some(first)))
    }

    /// Adds a change that the source has executed at `time`, or shortly before. With `is_vague`, it may have
    /// been executed long before.
    pub(crate) fn change(&mut self, change: Change<'_>, time: u64, is_vague: bool) {
        let is_replayed = self.can_repeat(&change);
        let Change { database, command, request, keys, effect, fields, growth } = change;
        let Some((first, _)) = keys.first().cloned() else { return };

        // These deadlines are written by a PEXPIREAT of their own. A time to live would begin too
        // late on the target, and a large key needs the placeholder instead of its deadline.
        let deadline = match effect {
            Effect::Expires(Expiry::At(deadline)) => Some(deadline),
            Effect::Expires(Expiry::After(ttl))
            | Effect::Overwrites(Some(Expiry::After(ttl)))
            | Effect::MayExpire(Some(Expiry::After(ttl))) => Some(time.saturating_add(ttl)),
            _ => None,
        };
        let is_late =
            is_vague && deadline.is_some() && !matches!(effect, Effect::Expires(Expiry::At(_)));
        let request = (!matches!(effect, Effect::Expires(_))).then_some(request);
        let change =
            Change { database, command, request: Cow::default(), keys, effect, fields, growth };
        let mut awaited = Box::new(AwaitedChange::new(change, &self.expiring));
        awaited.has_late_deadline = is_late;
        self.note_effect(&awaited.change);
        if !is_replayed {
            // Nothing is sent, so the index of the target does not matter. `examine` gets no
            // replies, and makes the written keys suspects.
            return self.awaited.push((0, Awaited::Change(awaited)));
        }
        let deadline = deadline.map(|deadline| self.deadline_on_target(&first, deadline));
        let Some((index, target)) = self.target_of(database, &first.1) else { return };
        target.growth += growth;
        awaited.ask(&mut target.requests, |requests| {
            if let Some(request) = &request {
                requests.push_encoded(request);
            }
            if let Some(time) = &deadline {
                requests.push(&[b"PEXPIREAT", &first.1, time.as_bytes()]);
            }
        });
        self.awaited.push((index, Awaited::Change(awaited)));
    }

    /// Notes what a change does to deadlines.
    fn note_effect(&mut self, Change { keys, effect, .. }: &Change<'_>) {
        for (key, _) in keys {
            match effect {
                Effect::Overwrites(Some(_)) | Effect::MayExpire(_) => {
                    self.expiring.insert(Expiring::Key, key);
                }
                Effect::MayExpireFields => self.expiring.insert(Expiring::Fields, key),
                Effect::Deletes if self.has_withheld_shape(key) => drop(self.withheld.remove(key)),
                _ => {}
            }
        }
        if let (Effect::Duplicates, [(old, is_moved), (new, _)]) = (effect, keys.as_slice()) {
            for what in [Expiring::Key, Expiring::Fields] {
                if self.expiring.contains(what, old) {
                    self.expiring.insert(what, new);
                }
            }
            let withheld =
                if *is_moved { self.withheld.remove(old) } else { self.withheld.get(old).copied() };
            self.withheld.extend(withheld.map(|deadline| (new.clone(), deadline)));
        }
    }

    /// Sends the collected requests, and examines their replies.
    pub(crate) async fn flush(&mut self) -> Result<(), TransferError> {
        let begun = Instant::now();
        let mut replies = Vec::with_capacity(self.targets.len());
        for target in &mut self.targets {
            target.post().await?;
        }
        for target in &mut self.targets {
            replies.push(target.collect().await?.into_iter());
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
                    let replies: Vec<Value> = replies.take(change.replies).collect();
                    if let Some(error) =
                        replies.iter().filter_map(Value::as_error).find(|error| is_temporary(error))
                    {
                        return Err(target
                            .conn
                            .refused(&[b"a change of the source"], error)
                            .into());
                    }
                    self.examine(&change, &replies, elapsed_ms);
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

    /// Replaces the placeholders with the real deadlines. A change may have removed or replaced a
    /// placeholder, so PTTL first shows which keys still have one.
    pub(crate) async fn write_withheld_deadlines(&mut self) -> Result<(), TransferError> {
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

    /// Writes the withheld deadlines for good, so that clients can read them while the copy continues.
    pub(crate) async fn release_deadlines(&mut self) -> Result<(), TransferError> {
        if !self.withheld.is_empty() {
            self.write_withheld_deadlines().await?;
            self.withheld.clear();
        }
        Ok(())
    }

    /// The proof for each target, or why one of its replicas might lack writes of the copy.
    pub(crate) async fn confirm(
        &mut self,
    ) -> Result<Result<Vec<Replicated>, Unconfirmed>, TransferError> {
        let mut proofs = Vec::new();
        for target in &mut self.targets {
            match target.confirm().await? {
                Ok(replicated) => proofs.push(replicated),
                Err(unconfirmed) => return Ok(Err(unconfirmed)),
            }
        }
        Ok(Ok(proofs))
    }
}

pub(crate) fn check_piece(
    target: &CopyTarget,
    key: &KeyId,
    reply: Option<&Value>,
) -> Result<(), TransferError> {
    // The reply to EXEC is an array, which may contain errors. "no such key" is not one: a hash
    // under a staging name disappears when its last field expires, and its RENAME then fails.
    let parts = reply.and_then(Value::as_array).unwrap_or_default().iter();
    let inner = parts.filter_map(Value::as_error).find(|error| *error != "ERR no such key");
    match reply.and_then(Value::as_error).filter(|error| !is_temporary(error)).or(inner) {
        Some(error) => Err(TransferError::Unfit {
            text: format!(
                "the key `{}` of database {} cannot {}: {} answers `{error}`. The target may \
                 lack a module, a feature or a permission that the key needs",
                key_text(&key.1),
                key.0,
                target.transfer.verb(),
                target.conn.addr()
            ),
        }),
        None => Ok(check_reply(&target.conn, "a value of the source", reply).map(drop)?),
    }
}
