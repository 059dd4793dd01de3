//! Delays a promotion in Codis 1.9 while a registered proxy does not answer.
//!
//! If one proxy does not acknowledge a promotion, the dashboard of Codis 1.9 also stops healthy proxies. The
//! registration of a dead proxy ends with its session. Codis 2.0 and RebornDB only stop the silent proxy, so
//! their promotions do not wait.
//!
//! Bounds: [`WAIT_MAX`]; one PING per proxy and attempt.

use std::cell::Cell;
use std::time::Duration;

use net::liveness::silent_servers;
use tokio::time::Instant;

use super::api::Api;

/// The longest wait, which is longer than a session of ZooKeeper with its default settings. A proxy that
/// stays registered for this time runs, and only this process cannot reach it.
const WAIT_MAX: Duration = Duration::from_secs(45);

const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// The wait of a promotion in Codis 1.9 for registered proxies that do not answer.
#[derive(Default)]
pub(super) struct Receivers {
    /// The first and the last attempt of the current wait.
    waiting: Cell<Option<(Instant, Instant)>>,
}

impl Receivers {
    /// A proxy that a promotion has to wait for.
    pub(super) async fn awaited(&self, api: &Api, online: &[String]) -> Option<String> {
        let earlier = self.waiting.take().filter(|(_, last)| last.elapsed() < WAIT_MAX);
        let silent = silent_servers(online, PING_TIMEOUT).await.into_keys().next()?;
        if !api.is_codis_1().await {
            return None;
        }
        let first = earlier.map_or_else(Instant::now, |(first, _)| first);
        self.waiting.set(Some((first, Instant::now())));
        (first.elapsed() < WAIT_MAX).then_some(silent)
    }
}
