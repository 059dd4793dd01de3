//! Compares keys on the source with their copies. A difference ends the copy.
//!
//! ```text
//! watch ─► read the source ─► marker ─► apply up to it ─► read the target ─► compare those without a change
//! ```
//!
//! `proof.rs` chooses the keys before the hold. The keys that were written last are compared during
//! the hold, when no change is in flight. Of a large key, only the number of its elements is compared.
//!
//! Bounds: [`KEYS_MAX`] keys and about [`BYTES_MAX`] at once.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use admin_api::moves::Comparison;
use tokio::time::Instant;

use super::choice::CLOCK_DIFFERENCE_MAX;
use super::expiry::Expiring;
use super::{KeyId, SlotCopy};
use crate::compare::{BYTES_MAX, fingerprints};
use crate::error::{TransferError, failed, key_text, unfit};
use crate::observer::ComparedKey;
use crate::scan::{lengths, sizes};
use crate::server::{Questions, ServerConn, ServerError};

const KEYS_MAX: usize = 256;

/// The limit for the keys whose contents are compared when that has to be quick.
pub(super) const SMALL_BYTES_MAX: u64 = BYTES_MAX / 64;

/// Keys of one database and one target.
struct ComparedKeys {
    /// Their contents are compared.
    small: Vec<Vec<u8>>,
    /// Their lengths are compared.
    large: Vec<Vec<u8>>,
}

impl ComparedKeys {
    fn all(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.small.iter().chain(&self.large)
    }

    /// A number for each key. `None`: it is missing.
    async fn read(&self, conn: &mut ServerConn) -> Result<Vec<Option<u64>>, ServerError> {
        let small: Vec<&[u8]> = self.small.iter().map(Vec::as_slice).collect();
        let mut found = fingerprints(conn, &small).await?;
        found.extend(lengths(conn, &self.large).await?);
        Ok(found)
    }
}

impl SlotCopy {
    /// Compares the keys that were written last. Clients wait meanwhile, so fewer bytes are read.
    pub(super) async fn compare_recent_keys(&mut self) -> Result<(), TransferError> {
        if self.source.transfer.request.options.verify == Comparison::None {
            return Ok(());
        }
        let keys = take(&mut self.replay.recent).into_iter().collect();
        self.compare(keys, SMALL_BYTES_MAX, false).await
    }

    /// Keys above `bytes_max` are large. `is_counted`: the observer also learns of equal keys.
    pub(super) async fn compare(
        &mut self,
        keys: BTreeSet<KeyId>,
        bytes_max: u64,
        is_counted: bool,
    ) -> Result<(), TransferError> {
        let mut groups: BTreeMap<(usize, u32), Vec<Vec<u8>>> = BTreeMap::new();
        for (database, name) in keys {
            if let Some((target, _)) = (self.replay.route)(database, &name) {
                groups.entry((target, database)).or_default().push(name);
            }
        }
        // Redis 5 cannot report the whole state of a stream.
        let versions = self.replay.targets.iter().map(|target| &target.version);
        let is_limited = versions.chain([&self.source.version]).any(|version| version.redis.0 == 5);
        let bytes_max = if is_limited { 0 } else { bytes_max };
        for ((target, database), names) in groups {
            for names in names.chunks(KEYS_MAX) {
                self.source.conn.select(database).await?;
                let sizes = sizes(&mut self.source.conn, names).await?;
                let mut sized = names.iter().cloned().zip(sizes).peekable();
                while sized.peek().is_some() {
                    let (mut keys, mut bytes) =
                        (ComparedKeys { small: Vec::new(), large: Vec::new() }, 0);
                    while let Some((name, size)) = sized.next_if(|_| bytes < BYTES_MAX) {
                        if size > Some(bytes_max) {
                            keys.large.push(name);
                        } else {
                            bytes += size.unwrap_or(0);
                            keys.small.push(name);
                        }
                    }
                    self.compare_batch(target, database, &keys, is_counted).await?;
                }
            }
        }
        Ok(())
    }

    async fn compare_batch(
        &mut self,
        index: usize,
        database: u32,
        keys: &ComparedKeys,
        is_counted: bool,
    ) -> Result<(), TransferError> {
        let begun = Instant::now();
        self.replay.watched = keys.all().map(|name| ((database, name.clone()), false)).collect();
        self.source.conn.select(database).await?;
        let mut questions = Questions::new("PTTL");
        keys.all().for_each(|name| questions.push(&[b"PTTL", name]));
        let ttls = self.source.conn.ask_all(&questions).await?;
        let expected = keys.read(&mut self.source.conn).await?;
        self.advance().await?;
        let watched = take(&mut self.replay.watched);
        let Some(target) = self.replay.targets.get_mut(index) else { return Ok(()) };
        target.conn.select(database).await?;
        let found = keys.read(&mut target.conn).await?;
        let uncertain_ms = (begun.elapsed() + CLOCK_DIFFERENCE_MAX).as_millis();
        for (((name, ttl), expected), found) in keys.all().zip(ttls).zip(expected).zip(found) {
            let key = (database, name.clone());
            let ttl = ttl.as_integer().and_then(|ttl| u128::try_from(ttl).ok());
            let may_have_expired = ttl.is_some_and(|ttl| ttl <= uncertain_ms)
                || self.replay.expiring.contains(Expiring::Fields, &key);
            if watched.get(&key) != Some(&false) || self.replay.suspects.get(&key).is_some() {
                continue;
            }
            if found == expected {
                if is_counted {
                    target.transfer.note_compared(database, name, ComparedKey::Equal);
                }
            } else if !may_have_expired {
                let result =
                    if found.is_none() { ComparedKey::Missing } else { ComparedKey::Changed };
                target.transfer.note_compared(database, name, result);
                let (name, addr) = (key_text(name), target.conn.addr());
                let text = format!(
                    "the key `{name}` of database {database} on {addr} differs from that of the source"
                );
                return Err(self.difference(&text));
            }
        }
        Ok(())
    }

    /// The error for a difference (INVARIANT M-8).
    fn difference(&self, text: &str) -> TransferError {
        let Some(replica) = &self.feed.replica else {
            return unfit(format!("{text}: check whether another program writes to the target"));
        };
        self.source.transfer.attempts(|it| it.needs_primary = true);
        failed(format!(
            "{text}. The replica {replica}, which gave the snapshot, may have other data: the next attempt reads the source itself"
        ))
    }
}
