//! Updates the proxies.
//!
//! ```text
//! fill             the current slots ─► all proxies
//! lock             apply ─► all proxies ─► store         (a refusal restores the previous slots)
//! ```
//!
//! A proxy always receives the current state of a slot, and one update at a time. Updates are numbered, and
//! proxies refuse updates that arrive late, also from an earlier leader. A proxy that does not accept an
//! update is marked, and the leader updates it as soon as it answers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use futures_util::future::join_all;
use slog::warn;
use thiserror::Error;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{Control, hanging};
use crate::clients::proxies::{Patience, ProxyError};
use crate::error::{DashboardError, Result};
use crate::product::ProductChange;

/// The timeout for locking slots. If one proxy hangs, the clients of the other proxies wait for this time.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const LOCK: Patience =
    Patience { limit: LOCK_TIMEOUT, cut_off_after: None, give_up_after: Some(LOCK_TIMEOUT) };

/// The timeout for locking slots whose server does not answer.
const LOCK_OF_LOST_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for other updates. A proxy waits for the requests in flight, up to its `fill_timeout`.
const FILL: Patience =
    Patience { limit: Duration::from_secs(15), cut_off_after: None, give_up_after: None };

/// What a leader has sent to the proxies.
#[derive(Default)]
pub(super) struct Updates {
    /// Held while a proxy is updated, by token. So a proxy that does not answer delays no other proxy.
    turns: RefCell<BTreeMap<String, Arc<Mutex<()>>>>,
    sent: Cell<u64>,
    /// The tokens of proxies that may have an older version of the slots.
    outdated: RefCell<BTreeSet<String>>,
    /// Held during a hold of all slots.
    pub(super) holding_all: Mutex<()>,
}

impl Control {
    /// Updates all proxies before the change is stored. If one does not accept it, all get the old slots again.
    /// The caller owns the slots: they migrate, or their group promotes a replica. If the server of the slots does not
    /// answer, proxies wait for its replies until `cut_off_after`.
    pub(crate) async fn lock(
        &self,
        slots: &[u16],
        new: &[ProductChange],
        old: &[ProductChange],
        cut_off_after: Option<Duration>,
    ) -> Result<()> {
        self.check_current()?;
        self.apply(new);
        let (patience, lease_limit) = match cut_off_after {
            Some(_) => {
                let patience =
                    Patience { limit: LOCK_OF_LOST_TIMEOUT, cut_off_after, give_up_after: None };
                (patience, self.leases.time_to_end())
            }
            None => (LOCK, Duration::ZERO),
        };
        if let Err(error) = self.fill_within(slots, patience, lease_limit).await {
            self.apply(old);
            if let Err(second) = self.fill(slots).await {
                warn!(self.log, "slots stay locked on a proxy until it answers";
                    "error" => %second);
            }
            return Err(error);
        }
        let _turn = self.turn.lock().await;
        self.store(new, &[]).await
    }

    /// Sends the current state of some slots to all proxies.
    pub(crate) async fn fill(&self, slots: &[u16]) -> Result<()> {
        self.fill_within(slots, FILL, Duration::ZERO).await
    }

    /// Sends the current state of the slots of a group to all proxies.
    pub(crate) async fn fill_group(&self, group: u16) -> Result<()> {
        self.fill(&self.slots_of_group(group)).await
    }

    /// Sends what belongs to every update, without any slot: the rules, the in-sync sets, and what clients may do.
    pub(crate) async fn send_settings(&self) -> Result<()> {
        self.fill(&[]).await
    }

    /// Sends the current state of some slots to all proxies.
    ///
    /// Proxies that do not answer and have no lease count as updated: they send no requests before they have
    /// the current slots. Waits up to `lease_limit` for the end of a lease.
    pub(super) async fn fill_within(
        &self,
        slots: &[u16],
        patience: Patience,
        lease_limit: Duration,
    ) -> Result<()> {
        if !self.store_check.is_current() {
            return self.check_current();
        }
        let update = async |proxy: Proxy| {
            // ORDER: the slots are read, and leases revoked, while no other update of the proxy is in progress.
            let filling = self.filling(&proxy.token).lock_owned();
            let turn = if lease_limit.is_zero() {
                timeout(patience.limit, filling).await.ok()
            } else {
                Some(filling.await)
            };
            let filled = match turn {
                None => Err(ProxyError::Busy),
                Some(_) if self.leases.is_revoked(&proxy.token) => Ok(()),
                Some(_) => tokio::select! {
                    biased;
                    filled = hanging::fill(self, &proxy, slots, patience) => filled,
                    true = self.leases.revoke_later(&proxy.token, patience, lease_limit) => {
                        Err(ProxyError::Revoked)
                    }
                },
            };
            let error = filled.err()?;
            self.updates.outdated.borrow_mut().insert(proxy.token.clone());
            // INVARIANT F-7. A proxy without a lease sends no requests, so it cannot use its old
            // slots, and counts as updated.
            if turn.is_some() && self.leases.revoke(&proxy.token, lease_limit).await {
                warn!(self.log, "a proxy that does not answer has no lease: it sends no requests \
                                 until its slots are updated";
                    "proxy" => &proxy.admin_addr, "error" => %error);
                return None;
            }
            Some(format!("the proxy {} has not updated its slots: {error}", proxy.admin_addr))
        };
        let errors = join_all(self.all_proxies().into_iter().map(update)).await;
        let mut errors = Vec::from_iter(errors.into_iter().flatten());
        if errors.is_empty() {
            return Ok(());
        }
        errors.push("remove a proxy that does not run any more".to_owned());
        Err(DashboardError::Unfinished(errors.join("; ")))
    }

    /// Sends all slots to one proxy.
    pub(crate) async fn fill_proxy(&self, proxy: &Proxy) -> Result<(), UpdateError> {
        let _turn = self.filling(&proxy.token).lock_owned().await;
        self.check_current().map_err(UpdateError::OutdatedStore)?;
        if self.read(|product| product.proxy(&proxy.token).is_none()) {
            // A removed proxy would never receive later updates, so it must not get slots with
            // which it could serve clients.
            return Err(UpdateError::Removed);
        }
        let forms = self.read(|product| product.all_forms(proxy));
        self.proxies.fill(proxy, &forms, || self.next_update(), FILL).await?;
        self.updates.outdated.borrow_mut().remove(&proxy.token);
        // INVARIANT F-7. Only now that the proxy has all current slots may it get a lease again.
        Ok(self.leases.allow(&proxy.token).await?)
    }

    /// Sends a proxy the order whether it needs a lease. `is_new`: its process has not been started yet.
    pub(crate) async fn enroll(&self, proxy: &Proxy, is_new: bool) -> Result<(), CoordinatorError> {
        let enrolled = self.leases.enroll(proxy, is_new, || self.next_update()).await;
        enrolled.inspect_err(|_| {
            // After a failed write, it is unknown what is stored.
            self.resign();
        })
    }

    /// The number of the next update.
    pub(crate) fn next_update(&self) -> (u64, u64) {
        self.updates.sent.update(|sent| sent + 1);
        (self.term_number(), self.updates.sent.get())
    }

    /// Held while a proxy is updated.
    pub(crate) fn filling(&self, token: &str) -> Arc<Mutex<()>> {
        Arc::clone(self.updates.turns.borrow_mut().entry(token.to_owned()).or_default())
    }

    /// Whether a proxy has not accepted an update.
    pub(crate) fn is_outdated(&self, token: &str) -> bool {
        self.updates.outdated.borrow().contains(token)
    }

    /// Compares the slots of a proxy with those of the product, unless an update is in progress. Updates the
    /// proxy if they differ.
    pub(crate) async fn compare_proxy(&self, proxy: &Proxy) -> Result<(), UpdateError> {
        let needs_order = self.leases.needs_order(&proxy.token);
        let differs = {
            let Ok(_turn) = self.filling(&proxy.token).try_lock_owned() else { return Ok(()) };
            let slots = self.proxies.slots(proxy).await?;
            let expected = self.read(|product| product.all_forms(proxy));
            let key = |form: &admin_api::SlotForm| {
                let source = form.migrate_from.clone();
                (form.id, form.locked, form.backend_addr.clone(), source)
            };
            let differs = !slots.iter().map(key).eq(expected.iter().map(key));
            if !differs && (needs_order || self.leases.may_be_revoked(&proxy.token)) {
                self.send_sets(proxy).await?;
                self.leases.allow(&proxy.token).await?;
            }
            differs || self.is_outdated(&proxy.token)
        };
        if differs {
            if self.is_outdated(&proxy.token) {
                warn!(self.log, "updating a proxy whose slots are out of date";
                    "proxy" => &proxy.admin_addr);
            } else {
                // No update has failed here. The slots also differ after an ordinary change that is
                // stored, and whose update has not begun yet. So this is no warning.
                slog::info!(self.log, "updating a proxy whose slots are out of date";
                    "proxy" => &proxy.admin_addr);
            }
            self.fill_proxy(proxy).await?;
        }
        if needs_order {
            self.enroll(proxy, false).await?;
        }
        Ok(())
    }
}

/// Why a proxy was not brought up to date. The text does not name the proxy.
#[derive(Debug, Error)]
pub(crate) enum UpdateError {
    /// [`Control::check_current`] has refused the update.
    #[error(transparent)]
    OutdatedStore(DashboardError),
    #[error("it was removed from the product")]
    Removed,
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// A change of the proxy's lease may not have been stored.
    #[error(transparent)]
    Lease(#[from] CoordinatorError),
}
