//! Compares keys on the source with their copies. A difference ends the copy.
//!
//! ```text
//! watch ─► read the source ─► marker ─► apply up to it ─► read the target ─► compare those without a change
//! ```
//!
//! A sample of the snapshot, or every key, is compared before the hold. The keys that were written last are compared during
//! the hold, when no change is in flight. Of a large key, only the number of its elements is compared.
//!
//! Bounds: [`SAMPLE_BYTES_MAX`] for the names of the sample; [`KEYS_MAX`] keys and about [`BYTES_MAX`] at once.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use admin_api::moves::Comparison;
use tokio::time::Instant;

use super::choice::CLOCK_DIFFERENCE_MAX;
use super::expiry::Expiring;
use super::records::ValuePiece;
use super::{KeyId, SlotCopy};
use crate::compare::{BYTES_MAX, fingerprints, is_in_sample};
use crate::error::{TransferError, failed, key_text};
use crate::key_transfer::KeyTransfer;
use crate::observer::ComparedKey;
use crate::scan::{Scan, lengths, sizes};
use crate::server::{Questions, ServerConn, ServerError};

const SAMPLE_BYTES_MAX: usize = 512 << 10;
const KEYS_MAX: usize = 256;

/// The keys of the snapshot that are compared.
#[derive(Default)]
pub(super) struct Samples {
    keys: BTreeSet<KeyId>,
    bytes: usize,
    pub(super) are_compared: bool,
}

impl Samples {
    pub(super) fn note_copied(&mut self, piece: &ValuePiece<'_>, transfer: &KeyTransfer) {
        if piece.end.is_some()
            && self.bytes < SAMPLE_BYTES_MAX
            && transfer.request.options.verify == Comparison::Sample
            && is_in_sample(piece.key)
        {
            self.bytes += piece.key.len() + size_of::<KeyId>();
            self.keys.insert((piece.database, piece.key.to_vec()));
        }
    }
}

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
    /// Compares the keys that the options demand.
    pub(super) async fn compare_copied_keys(&mut self) -> Result<(), TransferError> {
        self.samples.are_compared = true;
        let comparison = self.source.transfer.request.options.verify;
        if comparison == Comparison::Sample {
            let mut keys = take(&mut self.samples.keys);
            keys.extend(self.replay.large_keys().cloned());
            return self.compare(keys, BYTES_MAX, true).await;
        }
        let mut databases = Vec::new();
        if comparison == Comparison::All {
            databases = self.source.conn.databases().await?;
        }
        for database in databases {
            let mut scan = Scan::new(&self.source.transfer.context.placement);
            while !scan.is_over() {
                self.source.conn.select(database).await?;
                let keys = scan.next_keys(&mut self.source.conn).await?;
                self.compare(
                    keys.into_iter().map(|key| (database, key)).collect(),
                    BYTES_MAX,
                    true,
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Compares the keys that were written last. Clients wait meanwhile, so fewer bytes are read.
    pub(super) async fn compare_recent_keys(&mut self) -> Result<(), TransferError> {
        if self.source.transfer.request.options.verify == Comparison::None {
            return Ok(());
        }
        let keys = take(&mut self.replay.recent).into_iter().collect();
        self.compare(keys, BYTES_MAX / 64, false).await
    }

    /// Keys above `bytes_max` are large. `is_counted`: the observer also learns of equal keys.
    async fn compare(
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
                || self.replay.expiring.contains(Expiring::Fields, name);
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
                return Err(failed(format!(
                    "the key `{}` of database {database} on {} differs from that of the source, so the copy starts again. \
                     Another program may write to the target",
                    key_text(name),
                    target.conn.addr()
                )));
            }
        }
        Ok(())
    }
}
