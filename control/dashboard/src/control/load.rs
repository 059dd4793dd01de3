//! The load of all proxies together: by slot, by key and by client.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::client_load::ClientsReport;
use admin_api::hot_keys::{HotKeysReport, hottest};
use coordinator::codis3::Proxy;
use futures_util::future::join_all;

use super::Control;
use crate::clients::proxies::SlotRequests;
use crate::product::KEY_SPACE;

/// A key may be hot in the sum although it is not among the hottest of each proxy, so each one reports more.
const SPARE_HOT_KEYS: usize = 50;

impl Control {
    /// The keys with the most requests on all proxies together.
    pub(crate) async fn hot_keys(&self, count: usize, window_seconds: u64) -> HotKeysReport {
        let ask = async |proxy: &Proxy| {
            self.proxies.hot_keys(proxy, count + SPARE_HOT_KEYS, window_seconds).await
        };
        let (reports, missing_proxies) = self.ask_all(ask).await;
        let keys = hottest(reports.into_iter().flat_map(|report| report.keys), count);
        HotKeysReport { window_seconds, keys, missing_proxies }
    }

    /// Lets all proxies measure the load of their clients, which takes a second.
    pub(crate) async fn client_load(&self) -> ClientsReport {
        let (reports, missing_proxies) =
            self.ask_all(async |proxy| self.proxies.client_load(proxy).await).await;
        ClientsReport { missing_proxies, ..ClientsReport::sum(reports) }
    }

    /// The answers of all proxies, and the admin addresses of those without one.
    async fn ask_all<T>(&self, ask: impl AsyncFn(&Proxy) -> Option<T>) -> (Vec<T>, Vec<String>) {
        let proxies = self.all_proxies();
        let results = join_all(proxies.iter().map(|proxy| ask(proxy))).await;
        let mut answers = Vec::new();
        let mut missing = Vec::new();
        for (proxy, result) in proxies.into_iter().zip(results) {
            match result {
                Some(answer) => answers.push(answer),
                None => missing.push(proxy.admin_addr),
            }
        }
        (answers, missing)
    }

    /// The sum of the requests of each slot, over all proxies that count them.
    pub(crate) async fn slot_requests(&self) -> SlotRequests {
        let proxies = self.all_proxies();
        let answers = join_all(proxies.iter().map(|proxy| self.proxies.slot_requests(proxy))).await;
        let mut runs = BTreeSet::new();
        let mut activity = BTreeMap::new();
        let mut sums = vec![0_u64; usize::from(KEY_SPACE.slot_count())];
        for answer in answers.into_iter().flatten() {
            activity.extend(answer.activity);
            runs.insert(answer.run_id);
            for (sum, count) in sums.iter_mut().zip(answer.slot_requests) {
                *sum = sum.saturating_add(count);
            }
        }
        // The sums are only comparable while the same proxies answer. The joined run ids change
        // whenever a proxy is added, restarts or is missing, which tells the reader so.
        let run_id = runs.into_iter().collect::<Vec<_>>().join(" ");
        SlotRequests { run_id, slot_requests: sums, activity }
    }
}
