//! How often clients use each slot.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::task::JoinSet;

use super::Control;
use crate::clients::proxies::SlotRequests;
use crate::product::KEY_SPACE;

impl Control {
    /// The sum of the requests of each slot, over all proxies that count them.
    pub(crate) async fn slot_requests(&self) -> SlotRequests {
        let proxies = self.all_proxies();
        let mut answers = JoinSet::new();
        for proxy in proxies {
            let client = Rc::clone(&self.proxies);
            answers.spawn_local(async move { client.slot_requests(&proxy).await });
        }
        let (mut runs, mut activity) = (BTreeSet::new(), BTreeMap::new());
        let mut sums = vec![0_u64; usize::from(KEY_SPACE.slot_count())];
        while let Some(answer) = answers.join_next().await {
            let Ok(Some(answer)) = answer else { continue };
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
