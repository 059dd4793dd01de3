//! How often clients use each slot.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::Control;
use crate::clients::proxies::SlotRequests;
use crate::product::KEY_SPACE;

impl Control {
    /// The sum of the requests of each slot, over all proxies that count them.
    pub(crate) async fn slot_requests(&self) -> SlotRequests {
        let proxies = self.all_proxies();
        let answers = join_all(proxies.iter().map(|proxy| self.proxies.slot_requests(proxy))).await;
        let (mut runs, mut activity) = (BTreeSet::new(), BTreeMap::new());
        let mut sums = vec![0_u64; usize::from(KEY_SPACE.slot_count())];
        for answer in answers.into_iter().flatten() {
            activity.extend(answer.activity);
            runs.insert(answer.run_id);
            for (sum, count) in sums.iter_mut().zip(answer.slot_requests) {
                *sum = sum.saturating_add(count);
            }
        }
        // The sums are only comparable while the same proxies answer.
        let run_id = runs.into_iter().collect::<Vec<_>>().join(" ");
        SlotRequests { run_id, slot_requests: sums, activity }
    }
}
