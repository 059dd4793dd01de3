//! Replaces the connections from before an [`Expectation`]: always before the proxy has started, and later if their server has
//! another process than the expected one.
//!
//! Bounds: one question for each primary whose expected process has changed.

use std::sync::Arc;

use net::client::within;
use net::{ClientError, Connector};
use routing::BackendAddr;

use crate::server_state::expected_primaries::Expectation;
use crate::worker::Shared;

/// The limit for the reply to INFO.
const REPLY_BYTES_MAX: usize = 64 * 1024;

impl Shared {
    /// Sets the expectation of a proxy that may have connections. Returns whether the run ids have changed.
    pub fn expect_primaries(self: &Arc<Self>, new: Expectation) -> bool {
        let mut changed = new.run_ids.clone();
        changed.retain(|addr, id| self.expected_primaries.run_id_of(addr).as_ref() != Some(id));
        if !self.expected_primaries.set(new) {
            return false;
        }
        for addr in changed.into_keys() {
            if self.lifecycle.has_started() {
                net::spawn(Arc::clone(self).check_process(addr));
            } else {
                self.redirects.demotions.outdate(&addr);
            }
        }
        true
    }

    /// Checks on a new connection whether a server is the expected process. Open connections lead
    /// to the same process as a new one.
    async fn check_process(self: Arc<Self>, addr: BackendAddr) {
        let checked = within(self.settings.config.backend_connect_timeout, async {
            let connector =
                Connector::new(&addr).with_credentials(self.settings.credentials_of(&addr));
            self.expected_primaries
                .check(&addr, &mut connector.connect(REPLY_BYTES_MAX).await?)
                .await
        });
        if matches!(checked.await, Err(ClientError::Restarted)) {
            self.redirects.demotions.outdate(&addr);
        }
    }
}
