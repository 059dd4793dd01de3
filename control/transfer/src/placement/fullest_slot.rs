//! Finds the slot that has most keys of a server, from a sample.
//!
//! Bounds: about [`SAMPLE_KEYS`] keys, within [`SAMPLE_TIMEOUT`].

use std::collections::BTreeMap;
use std::time::Duration;

use routing::placement::{PlacementRule, StoredKey};
use routing::{BackendAddr, SlotId};
use tokio::time::timeout;

use super::advice::stored_keys;
use crate::request::TransferContext;

const SAMPLE_KEYS: usize = 1000;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The slot with the most keys of a server.
#[derive(Clone, Debug, PartialEq)]
pub struct FullestSlot {
    /// The slot.
    pub slot: SlotId,
    /// Its part of the keys of the server, from 0 to 1.
    pub share: f64,
    /// The rule that places most of its keys. `None`: they have no rule, and so share a hash tag.
    pub rule: Option<PlacementRule>,
}

impl FullestSlot {
    /// Samples the keys of a server. Returns `None` if it has no keys, or has not answered.
    pub async fn of(server: &BackendAddr, context: &TransferContext) -> Option<Self> {
        let sample = timeout(SAMPLE_TIMEOUT, stored_keys(server, context, SAMPLE_KEYS));
        let keys = sample.await.ok()?.ok()?;
        let placement = &context.placement;
        let slot_of = |key: &StoredKey| placement.of(key.database).current_slot_of(&key.name);
        let (slot, weight) = heaviest(keys.iter().map(|key| (slot_of(key), key.weight)))?;

        let in_slot = keys.iter().filter(|key| slot_of(key) == slot);
        let rule_texts = in_slot.map(|key| {
            let rule = placement.of(key.database).rule_of(&key.name);
            (rule.map(ToString::to_string), key.weight)
        });
        let rule = heaviest(rule_texts)?.0.and_then(|text| text.parse().ok());
        let total: f64 = keys.iter().map(|key| key.weight as f64).sum();
        Some(Self { slot, share: weight as f64 / total, rule })
    }
}

/// The item with the largest sum of weights, and that sum.
fn heaviest<T: Ord>(items: impl Iterator<Item = (T, u64)>) -> Option<(T, u64)> {
    let mut sums = BTreeMap::<T, u64>::new();
    for (item, weight) in items {
        let sum = sums.entry(item).or_default();
        *sum = sum.saturating_add(weight);
    }
    sums.into_iter().max_by_key(|(_, sum)| *sum)
}
