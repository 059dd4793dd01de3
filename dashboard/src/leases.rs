//! The leases of proxies, which exist only with `failover = "on"`.
//!
//! Before a replica takes over, every proxy must have stopped sending requests to the old primary. A proxy that does not
//! answer has stopped if it needs a lease and has none. `discovery/src/lease.rs` describes the nodes.
//!
//! ```text
//! slots are current ──► allow ──► enroll: the proxy gets a lease ──► stored as bound
//!        ▲                                                               │ does not answer
//!        └──── the proxy answers again ◄── revoked ◄── its session ends ─┘
//! ```
//!
//! Invariants:
//! F-6 a proxy is only stored as bound while its process sends no requests without a lease. So a new process is
//!     started after it has a lease, or after it is not bound any more.
//! F-7 a proxy may only have a lease while its slots are current. `Control` allows and revokes leases while it updates
//!     slots, so that nothing comes in between.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::lease::LeaseForm;
use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::proxies::{Patience, Proxies};
use crate::store::{Document, Store};

/// How long a proxy may take for an update before its lease is revoked, if it has none. Also, it may wait for replies.
const REVOKE_DELAY: Duration = Duration::from_millis(500);

/// The pause between two attempts to revoke a lease.
const REVOKE_PAUSE: Duration = Duration::from_millis(100);

/// The coordinator in which proxies get their leases.
#[derive(Clone, Debug)]
pub(crate) struct LeaseSource {
    /// Its kind, as in the settings.
    pub(crate) kind: String,
    /// Its addresses.
    pub(crate) addrs: String,
    /// The session timeout.
    pub(crate) session: Duration,
}

/// Whether a proxy needs a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Binding {
    /// It sends no requests without one.
    Bound,
    /// The same until it receives the order that it needs none.
    Leaving,
}

/// See the module.
pub(crate) struct Leases {
    store: Rc<Store>,
    proxies: Rc<Proxies>,
    /// `None`: proxies need no leases.
    source: Option<LeaseSource>,
    /// By token. Stored.
    bindings: RefCell<BTreeMap<String, Binding>>,
    /// Held while the bindings are stored.
    saving: Mutex<()>,
    /// Proxies that have received the order of this leader.
    informed: RefCell<BTreeSet<String>>,
    /// Proxies whose lease was revoked.
    revoked: RefCell<BTreeSet<String>>,
    /// Proxies for which this leader has sent a revocation. One without an answer may be executed at any later time.
    targeted: RefCell<BTreeSet<String>>,
    /// Why proxies have no lease.
    missing: RefCell<BTreeMap<String, String>>,
}

impl Leases {
    /// With the stored bindings of earlier leaders.
    pub(crate) fn new(
        store: Rc<Store>,
        proxies: Rc<Proxies>,
        source: Option<LeaseSource>,
        stored: &[u8],
    ) -> Self {
        // Damaged ones count as none: then no lease is revoked.
        let bindings = RefCell::new(serde_json::from_slice(stored).unwrap_or_default());
        let (saving, informed, revoked) =
            (Mutex::default(), RefCell::default(), RefCell::default());
        let (targeted, missing) = (RefCell::default(), RefCell::default());
        Self { store, proxies, source, bindings, saving, informed, revoked, targeted, missing }
    }

    /// Whether a proxy sends no requests without a lease.
    pub(crate) fn is_bound(&self, token: &str) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::AssumedLease) {
            return true;
        }
        self.source.is_some() && self.bindings.borrow().get(token) == Some(&Binding::Bound)
    }

    /// Whether a proxy has no lease, and gets none before its slots are current.
    pub(crate) fn is_revoked(&self, token: &str) -> bool {
        self.revoked.borrow().contains(token)
    }

    /// Whether a late revocation may have ended the permission of a proxy to have a lease.
    pub(crate) fn may_be_revoked(&self, token: &str) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnnoticedRevocation) {
            return false;
        }
        self.targeted.borrow().contains(token)
    }

    /// Whether a proxy has to receive an order.
    pub(crate) fn is_open(&self, token: &str) -> bool {
        let is_needed = self.source.is_some() || self.bindings.borrow().contains_key(token);
        is_needed && !self.informed.borrow().contains(token)
    }

    /// Why proxies have no lease, although they need one.
    pub(crate) fn missing(&self) -> BTreeMap<String, String> {
        self.missing.borrow().clone()
    }

    /// The time after which the lease of a lost proxy has ended.
    pub(crate) fn time_to_end(&self) -> Duration {
        // The coordinator checks sessions periodically.
        self.source.as_ref().map_or(Duration::ZERO, |source| source.session * 3 / 2)
    }

    /// The slots of a proxy are current: it may have a lease (INVARIANT F-7).
    pub(crate) async fn allow(&self, token: &str) -> Result<(), CoordinatorError> {
        if self.source.is_some() {
            self.store.allow_lease(token).await?;
        }
        self.revoked.borrow_mut().remove(token);
        Ok(())
    }

    /// Sends a proxy the order whether it needs a lease. `is_new`: its process has not been started, so it may not be bound.
    pub(crate) async fn enroll(&self, proxy: &Proxy, is_new: bool) -> Result<(), CoordinatorError> {
        let token = &proxy.token;
        let Some(source) = &self.source else {
            return self.release(proxy).await;
        };
        let form = LeaseForm {
            kind: source.kind.clone(),
            addrs: source.addrs.clone(),
            directory: self.store.lease(token)?.to_string(),
            session_timeout_ms: u64::try_from(source.session.as_millis()).unwrap_or(u64::MAX),
        };
        match self.proxies.set_lease(proxy, Some(&form)).await {
            Ok(()) => {
                self.bind(token, Some(Binding::Bound)).await?;
                self.missing.borrow_mut().remove(token);
                self.informed.borrow_mut().insert(token.clone());
            }
            Err(error) => {
                // INVARIANT F-6.
                if is_new {
                    self.bind(token, None).await?;
                }
                self.missing.borrow_mut().insert(token.clone(), error);
            }
        }
        Ok(())
    }

    /// Sends a proxy the order that it needs no lease any more.
    async fn release(&self, proxy: &Proxy) -> Result<(), CoordinatorError> {
        let token = &proxy.token;
        if !self.bindings.borrow().contains_key(token) {
            return Ok(());
        }
        self.bind(token, Some(Binding::Leaving)).await?;
        if self.proxies.set_lease(proxy, None).await.is_ok() {
            self.bind(token, None).await?;
        }
        Ok(())
    }

    /// Revokes the lease of a proxy that does not answer, as soon as its session has ended. False if it has not in
    /// time, or if the proxy needs no lease.
    pub(crate) async fn revoke(&self, token: &str, limit: Duration) -> bool {
        if !self.is_bound(token) {
            return false;
        }
        self.targeted.borrow_mut().insert(token.to_owned());
        let deadline = Instant::now() + limit;
        loop {
            let revoked = self.store.revoke_lease(token).await;
            if matches!(revoked, Ok(()) | Err(CoordinatorError::NoNode { .. })) {
                self.revoked.borrow_mut().insert(token.to_owned());
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            sleep(REVOKE_PAUSE).await;
        }
    }

    /// The same for a proxy that may still answer. An update without its own `limit` ends then, too, because that of a
    /// failover would wait for it.
    pub(crate) async fn revoke_later(
        &self,
        token: &str,
        patience: Patience,
        limit: Duration,
    ) -> bool {
        sleep(patience.cut_off_after.unwrap_or_default() + REVOKE_DELAY).await;
        // If the caller cancels a revocation that succeeds, the next comparison of the slots allows the lease again.
        self.informed.borrow_mut().remove(token);
        self.revoke(token, if limit.is_zero() { patience.limit } else { limit }).await
    }

    /// A proxy does not belong to the product any more.
    pub(crate) async fn forget(&self, token: &str) -> Result<(), CoordinatorError> {
        self.revoke(token, Duration::ZERO).await;
        self.targeted.borrow_mut().remove(token);
        self.bind(token, None).await
    }

    /// Stores whether a proxy is bound.
    async fn bind(&self, token: &str, binding: Option<Binding>) -> Result<(), CoordinatorError> {
        let _saving = self.saving.lock().await;
        let mut bindings = self.bindings.borrow().clone();
        let old = match binding {
            Some(binding) => bindings.insert(token.to_owned(), binding),
            None => bindings.remove(token),
        };
        if old == binding {
            return Ok(());
        }
        let encoded = serde_json::to_vec(&bindings).unwrap_or_default();
        self.store.save_document(Document::Leases, encoded).await?;
        self.bindings.replace(bindings);
        Ok(())
    }
}
