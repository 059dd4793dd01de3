//! Gives primaries time for a big key: `MIGRATE` blocks the source and the target, so that they answer no observer.
//!
//! A proxy may move a key at any time while its slot migrates. So both servers of a batch have a grace while the source
//! has a blocking key (`transfer::BlockingKeys`). These keys move first. A server that refuses connections has no grace.

use std::rc::Rc;
use std::time::Duration;

use config::FailoverMode;
use net::ClientError;
use net::Connector;
use net::client::within;
use routing::BackendAddr;
use slog::debug;
use tokio::time::sleep;
use transfer::{KeyTransfer, TransferObserver};

use super::Migrations;
use super::running::Running;
use crate::control::graces::{Graces, LINGER};

/// How often a batch renews its graces, and the time limit for a connection.
const RENEWAL_PERIOD: Duration = Duration::from_millis(250);

/// The observer of a transfer that is only checked.
pub(super) struct Checked(pub(super) Rc<Graces>);

impl TransferObserver for Checked {
    fn measures(&self, source: &BackendAddr, bytes: u64, is_over: bool) {
        self.0.for_measurement(source, bytes, is_over);
    }
}

impl Migrations {
    /// Searches the source of a batch for blocking keys, once, if dead primaries are replaced. The size of the largest one
    /// is stored, because the next leader cannot search a source that is blocked.
    pub(super) async fn find_blocking_keys(&self, transfer: &KeyTransfer, running: &Running) {
        let control = &self.control;
        let blocking = &running.notes.blocking;
        if control.settings.failover.mode != FailoverMode::On || blocking.is_searched() {
            return;
        }
        // The error is only logged, because the next step of the batch reports a source that fails.
        if let Err(error) = transfer.find_blocking_keys().await {
            debug!(control.log, "cannot search for big keys"; "error" => %error);
        }
        if blocking.largest() > self.largest_key(running) {
            self.largest_keys.borrow_mut().insert(running.groups(), blocking.largest());
            self.save().await;
        }
    }

    /// Forgets the largest key of a batch that has ended.
    pub(super) async fn forget_blocking_keys(&self, running: &Running) {
        if self.largest_keys.borrow_mut().remove(&running.groups()).is_some() {
            self.save().await;
        }
    }

    /// Renews the graces of both servers of a batch, until the future is dropped.
    pub(super) async fn renew_graces(&self, running: &Running) {
        let (low, high) = running.groups();
        let mut refusing: [Option<BackendAddr>; 2] = [None, None];
        loop {
            let blocking = &running.notes.blocking;
            // Until this leader has searched the source itself, the size that an earlier leader has
            // stored applies.
            let earlier = if blocking.is_searched() { 0 } else { self.largest_key(running) };
            let bytes = if running.has_begun() { blocking.largest().max(earlier) } else { 0 };
            for (group, refusing) in [low, high].into_iter().zip(&mut refusing) {
                let Some(addr) = self.control.primary_addr(group) else { continue };
                if bytes > 0 && refusing.as_ref() != Some(&addr) {
                    self.control.graces.grant(&addr, bytes, LINGER);
                }
                let has_grace = bytes > 0 || !self.control.graces.of(addr.as_str()).is_zero();
                *refusing = (has_grace && refuses_connections(&addr).await).then_some(addr);
                if let Some(addr) = refusing {
                    self.control.graces.revoke(addr);
                }
            }
            sleep(RENEWAL_PERIOD).await;
        }
    }

    fn largest_key(&self, running: &Running) -> u64 {
        self.largest_keys.borrow().get(&running.groups()).copied().unwrap_or(0)
    }
}

/// Whether a server refuses connections. The operating system of a blocked server still accepts connections,
/// or lets them wait.
async fn refuses_connections(addr: &BackendAddr) -> bool {
    let connected = async { Ok(Connector::new(addr).open().await?) };
    matches!(within(RENEWAL_PERIOD, connected).await, Err(ClientError::Io(_)))
}
