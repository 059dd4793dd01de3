//! Compares keys on the source with their copies. A difference ends a copy of slots, and an import reports it.
//!
//! ```text
//! watch ─► read the source ─► marker ─► apply up to it ─► read the target ─► compare those without a change
//! ```
//!
//! `proof.rs` chooses the keys before the hold. The keys that were written last are compared during
//! the hold, when no change is in flight.
//!
//! Bounds: [`KEYS_MAX`] keys and about [`BYTES_MAX`] at once.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use admin_api::moves::Comparison;
use resp::value::Value;
use tokio::time::Instant;

use super::choice::CLOCK_DIFFERENCE_MAX;
use super::expiry::Expiring;
use super::{Follower, KeyId};
use crate::error::{TransferError, failed, key_text, unfit};
use crate::observer::ComparedKey;
use crate::server::scan::{lengths, sizes};
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::compare::{BYTES_MAX, COMPARED_TYPES, details, fingerprints};

const KEYS_MAX: usize = 256;

/// The limit for the keys whose contents are compared when that has to be quick.
pub(crate) const SMALL_BYTES_MAX: u64 = BYTES_MAX / 64;

/// How much of a key is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The content of a key and whether it expires. For a key above this many bytes, only its length.
    Quick(u64),
    /// Everything, whatever its size: see `shared/compare/details.rs`.
    Full,
}

/// The result for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Equal,
    /// Both sides have the same type, and the content cannot be read.
    EqualInType,
    /// The key has changed during the comparison, or may have expired.
    Undecided,
    Missing,
    Changed,
    OtherDeadline,
}

/// Keys of one database and one target.
#[derive(Default)]
struct ComparedKeys {
    /// The keys whose contents are read at once.
    small: Vec<Vec<u8>>,
    /// The keys of which only the lengths are compared, or the details page by page.
    large: Vec<Vec<u8>>,
    /// The keys in `small` whose contents cannot be read.
    opaque: BTreeSet<Vec<u8>>,
}

impl ComparedKeys {
    fn all(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.small.iter().chain(&self.large)
    }

    /// The time to live of each key, and a fingerprint of its value. The fingerprint is `None` for a missing
    /// key.
    async fn read(
        &self,
        conn: &mut ServerConn,
        depth: Depth,
    ) -> Result<Vec<(Option<u128>, Option<u64>)>, ServerError> {
        let mut questions = Questions::new("PTTL");
        self.all().for_each(|name| questions.push(&[b"PTTL", name]));
        let ttls = conn.ask_all(&questions).await?;
        let small: Vec<&[u8]> = self.small.iter().map(Vec::as_slice).collect();
        let mut found = fingerprints(conn, &small).await?;
        match depth {
            Depth::Quick(_) => found.extend(lengths(conn, &self.large).await?),
            Depth::Full => {
                for name in &self.large {
                    found.push(details::fingerprint(conn, name).await?);
                }
            }
        }
        Ok(ttls.iter().map(|ttl| ttl.as_integer()?.try_into().ok()).zip(found).collect())
    }
}

impl Follower {
    /// Compares the keys that were written last. Clients wait meanwhile, so fewer bytes are read.
    pub(crate) async fn compare_recent_keys(&mut self) -> Result<(), TransferError> {
        if self.source.transfer.request.options.verify == Comparison::None {
            return Ok(());
        }
        let keys = take(&mut self.replay.recent).into_iter().collect();
        self.compare(keys, SMALL_BYTES_MAX, false).await
    }

    /// Fails for a difference. Keys above `bytes_max` are large. `is_counted`: the observer also learns of equal keys.
    pub(crate) async fn compare(
        &mut self,
        keys: BTreeSet<KeyId>,
        bytes_max: u64,
        is_counted: bool,
    ) -> Result<(), TransferError> {
        for ((database, name), verdict) in self.judge(keys, Depth::Quick(bytes_max)).await? {
            let index = (self.replay.route)(database, &name).map(|(index, _)| index);
            let Some(target) = index.and_then(|index| self.replay.targets.get(index)) else {
                continue;
            };
            let result = match verdict {
                Verdict::Equal | Verdict::EqualInType if is_counted => ComparedKey::Equal,
                Verdict::Equal | Verdict::EqualInType | Verdict::Undecided => continue,
                Verdict::Missing => ComparedKey::Missing,
                Verdict::Changed | Verdict::OtherDeadline => ComparedKey::Changed,
            };
            target.transfer.note_compared(database, &name, result);
            if result != ComparedKey::Equal {
                let name = key_text(&name);
                let addr = target.conn.addr();
                return Err(self.difference(&format!(
                    "the key `{name}` of database {database} on {addr} differs from that of the \
                     source"
                )));
            }
        }
        Ok(())
    }

    /// The verdict for each key that has a target.
    pub(crate) async fn judge(
        &mut self,
        keys: BTreeSet<KeyId>,
        mut depth: Depth,
    ) -> Result<Vec<(KeyId, Verdict)>, TransferError> {
        let mut groups: BTreeMap<(usize, u32), Vec<Vec<u8>>> = BTreeMap::new();
        for (database, name) in keys {
            if let Some((target, _)) = (self.replay.route)(database, &name) {
                groups.entry((target, database)).or_default().push(name);
            }
        }
        // Redis 5 cannot report the whole state of a stream. With a limit of 0, every key counts as
        // large, so only lengths are compared.
        let versions = self.replay.targets.iter().map(|target| &target.version);
        let is_limited = versions.chain([&self.source.version]).any(|version| version.redis.0 == 5);
        if is_limited && depth != Depth::Full {
            depth = Depth::Quick(0);
        }
        let mut verdicts = Vec::new();
        for ((target, database), names) in groups {
            for names in names.chunks(KEYS_MAX) {
                for keys in self.batches(database, names, depth).await? {
                    verdicts.extend(self.judge_batch(target, database, &keys, depth).await?);
                }
            }
        }
        Ok(verdicts)
    }

    async fn batches(
        &mut self,
        database: u32,
        names: &[Vec<u8>],
        depth: Depth,
    ) -> Result<Vec<ComparedKeys>, ServerError> {
        let conn = &mut self.source.conn;
        let mut questions = Questions::new("TYPE");
        conn.select(database).await?;
        let sizes = sizes(conn, names).await?;
        if depth == Depth::Full {
            for name in names {
                questions.push(&[b"TYPE", name]);
            }
        }
        let mut kinds = conn.ask_all(&questions).await?.into_iter();
        let mut batches = Vec::<ComparedKeys>::new();
        // Begins as full, so that the first key opens a batch.
        let mut bytes = BYTES_MAX;
        for (name, size) in names.iter().cloned().zip(sizes) {
            if bytes >= BYTES_MAX {
                batches.push(ComparedKeys::default());
                bytes = 0;
            }
            let (Some(keys), kind) = (batches.last_mut(), kinds.next()) else { break };
            let is_large = match (depth, kind.as_ref().and_then(Value::as_str)) {
                (Depth::Quick(bytes_max), _) => size > Some(bytes_max),
                (_, Some("stream")) => true,
                (_, Some(kind)) if kind != "none" && !COMPARED_TYPES.contains(&kind) => {
                    // Notes the key as opaque. The result is false: such a key counts as small.
                    !keys.opaque.insert(name.clone())
                }
                _ => {
                    size > Some(BYTES_MAX)
                        || self
                            .replay
                            .expiring
                            .contains(Expiring::Fields, &(database, name.clone()))
                }
            };
            if is_large {
                keys.large.push(name);
            } else {
                bytes += size.unwrap_or(0);
                keys.small.push(name);
            }
        }
        Ok(batches)
    }

    async fn judge_batch(
        &mut self,
        index: usize,
        database: u32,
        keys: &ComparedKeys,
        depth: Depth,
    ) -> Result<Vec<(KeyId, Verdict)>, TransferError> {
        let begun = Instant::now();
        self.replay.watched = keys.all().map(|name| ((database, name.clone()), false)).collect();
        self.source.conn.select(database).await?;
        let expected = keys.read(&mut self.source.conn, depth).await?;
        self.advance().await?;
        let watched = take(&mut self.replay.watched);
        let Some(target) = self.replay.targets.get_mut(index) else { return Ok(Vec::new()) };
        target.conn.select(database).await?;
        let found = keys.read(&mut target.conn, depth).await?;
        let uncertain_ms = (begun.elapsed() + CLOCK_DIFFERENCE_MAX).as_millis();
        let verdicts = keys.all().zip(expected).zip(found).map(|((name, expected), found)| {
            let key = (database, name.clone());
            let may_have_expired = expected.0.is_some_and(|ttl| ttl <= uncertain_ms)
                || (depth != Depth::Full && self.replay.expiring.contains(Expiring::Fields, &key));
            let has_other_deadline = match (expected.0, found.0) {
                (Some(expected), Some(found)) => expected.abs_diff(found) > uncertain_ms,
                (expected, found) => expected != found,
            };
            let is_unsettled =
                watched.get(&key) != Some(&false) || self.replay.suspects.get(&key).is_some();
            let has_other_value = found.1 != expected.1;
            let verdict = if is_unsettled || (has_other_value && may_have_expired) {
                Verdict::Undecided
            } else if found.1.is_none() && expected.1.is_some() {
                Verdict::Missing
            } else if depth == Depth::Full && has_other_deadline {
                Verdict::OtherDeadline
            } else if has_other_value {
                Verdict::Changed
            } else if keys.opaque.contains(name) {
                Verdict::EqualInType
            } else {
                Verdict::Equal
            };
            (key, verdict)
        });
        Ok(verdicts.collect())
    }

    /// The error for a difference (INVARIANT M-8).
    fn difference(&self, text: &str) -> TransferError {
        let Some(replica) = &self.feed.replica else {
            return unfit(format!("{text}: check whether another program writes to the target"));
        };
        self.source.transfer.attempts(|attempts| attempts.needs_primary = true);
        failed(format!(
            "{text}. The replica {replica}, which gave the snapshot, may have other data: the \
             next attempt reads the source itself"
        ))
    }
}
