//! Applies a transaction of the source so that the readers of a target do not see a state in its middle.
//!
//! Each target executes its part at once. If one change of a key cannot be repeated, its other changes are
//! left out, too: the key keeps its old value until it is copied again.
//!
//! Bounds: after [`BYTES_MAX`], the rest of a transaction is applied like other changes.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::changes::{Change, Effect};
use super::{Follower, KeyId};
use crate::error::TransferError;

const BYTES_MAX: usize = 16 << 20;

/// The requests so far, with their databases.
#[derive(Default)]
pub(super) struct Transaction {
    requests: Vec<(u32, Bytes)>,
    bytes: usize,
}

fn written<'c>(change: &'c Change<'_>) -> impl Iterator<Item = &'c KeyId> {
    change.keys.iter().filter(|(_, is_written)| *is_written).map(|(key, _)| key)
}

impl Follower {
    pub(super) async fn queue(
        &mut self,
        database: u32,
        request: Bytes,
    ) -> Result<(), TransferError> {
        let transaction = self.transaction.get_or_insert_default();
        transaction.bytes += request.len();
        transaction.requests.push((database, request));
        if transaction.bytes > BYTES_MAX { self.apply_transaction().await } else { Ok(()) }
    }

    pub(super) async fn apply_transaction(&mut self) -> Result<(), TransferError> {
        let requests = self.transaction.take().unwrap_or_default().requests;
        let mut skipped_keys = BTreeSet::new();
        // Backwards: finds the keys with a change that cannot be repeated. The earlier changes of
        // such a key are skipped, too, and so are the other keys that these write.
        if requests.len() > 1 {
            for (database, request) in requests.iter().rev() {
                for change in self.read(*database, request).await? {
                    if !self.replay.can_repeat(&change)
                        || written(&change).any(|key| skipped_keys.contains(key))
                    {
                        skipped_keys.extend(written(&change).cloned());
                    }
                }
            }
        }
        // The form of a change can depend on the earlier ones, so each is read again.
        for (database, request) in &requests {
            let mut changes = self.read(*database, request).await?;
            for change in &mut changes {
                if change.keys.iter().any(|(key, _)| skipped_keys.contains(key)) {
                    skipped_keys.extend(written(change).cloned());
                    // Such a change is not sent, and its written keys are copied again.
                    change.effect = Effect::Unknown;
                }
            }
            self.apply(changes);
        }
        self.replay
            .targets
            .iter_mut()
            .for_each(|target| target.is_atomic = target.has_transactions);
        Ok(())
    }
}
