//! The leases of proxies, which exist only with `failover = "on"`.
//!
//! Before a replica takes over, every proxy must have stopped sending requests to the old primary. A proxy that does not
//! answer has stopped if it needs a lease and has none. `control/discovery/src/lease.rs` describes the nodes, and
//! docs/internals/decisions/0016 how dashboards extend a lease (`leases/grants.rs`, `leases/panels.rs`).
//!
//! ```text
//! slots are current ──► allow ──► enroll: the proxy gets a lease ──► stored as bound
//!        ▲                                                               │ does not answer
//!        └──── the proxy answers again ◄── revoked ◄── its session ends ─┘
//! ```
//!
//! Invariants:
//! F-6 a proxy is only stored as bound to a lease while its process sends no requests without a lease. So a
//! new process is started after it has a lease, or after it is not bound any more.
//! F-7 a proxy may only have a lease while its slots are current. `Control` allows and revokes leases while
//! it updates slots, so that nothing comes in between.
//! F-21 a lease is revoked when its node is deleted, and afterwards the proxy has a moment without a grant.
//! F-22 the stored panels of a bound proxy include the panel of dashboards that the proxy asks to extend its
//! lease.

mod grants;
mod panels;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::lease::{DISMISSAL, LeaseForm};
use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub(crate) use self::grants::Grants;
use self::panels::Panel;
use super::{Patience, Proxies};
use crate::clients::store::{Document, Store};
use crate::settings::DashboardSettings;

/// How long a proxy may take for an update before the leader tries to revoke its lease. The time for which
/// the proxy may wait for replies is added.
const REVOKE_DELAY: Duration = Duration::from_millis(500);

/// The pause between two attempts to revoke a lease.
const REVOKE_PAUSE: Duration = Duration::from_millis(100);

/// An order is repeated after this time: a hot restart from an older version does not pass on the dashboards.
const ORDER_PERIOD: Duration = Duration::from_secs(60);

/// The coordinator in which proxies get their leases.
pub(crate) struct LeaseSource {
    /// The kind of the coordinator, as in the settings.
    pub(crate) kind: String,
    /// The addresses of the coordinator.
    pub(crate) addrs: String,
    /// The session timeout that the coordinator has chosen for this dashboard. Proxies request the same
    /// timeout.
    pub(crate) session: Duration,
    pub(crate) settings: Rc<DashboardSettings>,
    /// The grants of this dashboard.
    pub(crate) grants: Rc<Grants>,
}

/// Whether a proxy needs a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Binding {
    /// The proxy sends no requests without a lease.
    Bound,
    /// The proxy sends no requests without a lease, and dashboards extend that lease. Older versions cannot
    /// read this variant, and so revoke no lease.
    Extended {
        /// The panel that the proxy has confirmed, and perhaps a newer panel.
        panels: Vec<Panel>,
        /// The lease has ended, and the proxy has not been allowed a new one.
        has_ended: bool,
    },
    /// The proxy needs a lease until it receives the order that it needs none.
    Leaving,
}

impl Binding {
    fn with_end(self, has_ended: bool) -> Self {
        match self {
            Self::Extended { panels, .. } => Self::Extended { panels, has_ended },
            other => other,
        }
    }

    /// A bound proxy with these panels.
    fn with_panels(old: Option<&Self>, panels: Vec<Panel>) -> Self {
        let has_ended = matches!(old, Some(Self::Extended { has_ended: true, .. }));
        if panels == [Panel::default()] {
            Self::Bound
        } else {
            Self::Extended { panels, has_ended }
        }
    }
}

/// The leases of the proxies. They keep a proxy that does not answer from sending requests to a
/// primary that has been replaced.
pub(crate) struct Leases {
    store: Rc<Store>,
    proxies: Rc<Proxies>,
    /// `None`: proxies need no leases.
    source: Option<LeaseSource>,
    /// The stored binding of each proxy, by token.
    bindings: RefCell<BTreeMap<String, Binding>>,
    /// Held while the bindings are stored.
    saving: Mutex<()>,
    /// When proxies have last confirmed an order of this leader.
    informed: RefCell<BTreeMap<String, Instant>>,
    /// Held while a proxy gets an order, by token.
    ordering: RefCell<BTreeMap<String, Rc<Mutex<()>>>>,
    /// The running dashboards, once they are known.
    panel: RefCell<Option<Panel>>,
    /// Proxies whose lease was revoked.
    revoked: RefCell<BTreeSet<String>>,
    /// Proxies for which this leader has sent a revocation. A revocation without an answer may be executed at
    /// any later time.
    targeted: RefCell<BTreeSet<String>>,
    /// Why proxies have no lease.
    missing: RefCell<BTreeMap<String, String>>,
}

impl Leases {
    /// Loads the bindings that earlier leaders have stored. Without them, no lease is revoked.
    pub(crate) async fn load(
        store: Rc<Store>,
        proxies: Rc<Proxies>,
        source: Option<LeaseSource>,
    ) -> Result<Self, CoordinatorError> {
        let bindings = RefCell::new(store.load_optional(Document::Leases).await?);
        Ok(Self {
            store,
            proxies,
            source,
            bindings,
            saving: Mutex::default(),
            informed: RefCell::default(),
            ordering: RefCell::default(),
            panel: RefCell::default(),
            revoked: RefCell::default(),
            targeted: RefCell::default(),
            missing: RefCell::default(),
        })
    }

    /// Whether a proxy sends no requests without a lease.
    pub(crate) fn is_bound(&self, token: &str) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::AssumedLease) {
            return true;
        }
        self.source.is_some()
            && self.binding(token).is_some_and(|binding| binding != Binding::Leaving)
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

    /// Whether a proxy has to receive an order about its lease: it has confirmed none lately, or
    /// has an old panel.
    pub(crate) fn needs_order(&self, token: &str) -> bool {
        let is_needed = self.source.is_some() || self.bindings.borrow().contains_key(token);
        let informed = self.informed.borrow().get(token).copied();
        let is_due = informed.is_none_or(|at| at.elapsed() >= ORDER_PERIOD);
        is_needed && (is_due || self.has_old_panel(token))
    }

    /// Why proxies have no lease, although they need one.
    pub(crate) fn missing(&self) -> BTreeMap<String, String> {
        self.missing.borrow().clone()
    }

    /// The time after which the lease of a lost proxy has ended.
    pub(crate) fn time_to_end(&self) -> Duration {
        // The coordinator only checks sessions periodically, so a session can outlast its timeout.
        // Half a timeout is added for that.
        self.source.as_ref().map_or(Duration::ZERO, |source| source.session * 3 / 2)
    }

    /// Allows a lease to a proxy whose slots are current (INVARIANT F-7).
    pub(crate) async fn allow(&self, token: &str) -> Result<(), CoordinatorError> {
        // ORDER: the proxy stops counting as revoked first, because a write that fails may still
        // have been executed, and have allowed the lease.
        self.revoked.borrow_mut().remove(token);
        if let Some(Binding::Extended { has_ended: true, .. }) = self.binding(token) {
            self.bind(token, |old| old.map(|old| old.with_end(false))).await?;
        }
        if self.source.is_some() {
            self.store.allow_lease(token).await?;
        }
        Ok(())
    }

    /// Tells a proxy whether it needs a lease. `is_new`: its process has not been started, so the proxy must
    /// not stay bound if it does not confirm the order.
    pub(crate) async fn enroll(
        &self,
        proxy: &Proxy,
        is_new: bool,
        next_number: impl FnOnce() -> (u64, u64),
    ) -> Result<(), CoordinatorError> {
        let token = &proxy.token;
        let Some(source) = &self.source else {
            return self.release(proxy).await;
        };
        let ordering = Rc::clone(self.ordering.borrow_mut().entry(token.clone()).or_default());
        let _turn = ordering.lock().await;
        let panel = self.announce_panel(token).await?;
        let requested = source.settings.timeouts.session;
        let form = LeaseForm {
            kind: source.kind.clone(),
            addrs: source.addrs.clone(),
            directory: self.store.lease(token)?.to_string(),
            session_timeout_ms: u64::try_from(requested.as_millis()).unwrap_or(u64::MAX),
            grantors: Some(panel.grantors(source, token, next_number())),
        };
        match self.proxies.set_lease(proxy, Some(&form)).await {
            Ok(()) => {
                self.bind(token, |old| Some(Binding::with_panels(old.as_ref(), vec![panel])))
                    .await?;
                self.missing.borrow_mut().remove(token);
                self.informed.borrow_mut().insert(token.clone(), Instant::now());
            }
            Err(error) => {
                // INVARIANT F-6. The new process would send requests without a lease, while a failover relies
                // on the lease.
                if is_new {
                    self.bind(token, |_| None).await?;
                }
                self.informed.borrow_mut().remove(token);
                self.missing.borrow_mut().insert(token.clone(), error.to_string());
            }
        }
        Ok(())
    }

    /// The panel for the next order, which is stored first (INVARIANT F-22). A panel that the proxy has not
    /// confirmed is repeated, so a proxy has at most two panels.
    async fn announce_panel(&self, token: &str) -> Result<Panel, CoordinatorError> {
        let mut panels = match self.binding(token) {
            Some(Binding::Extended { panels, .. }) => panels,
            Some(Binding::Bound) => Vec::new(),
            // No panel has to be stored yet, because the lease of a proxy is not revoked before the
            // proxy has confirmed an order.
            Some(Binding::Leaving) | None => {
                return Ok(self.panel.borrow().clone().unwrap_or_default());
            }
        };
        let current = self.panel.borrow().clone();
        if let Some(current) = current.filter(|panel| panels.len() < 2 && !panels.contains(panel)) {
            panels.push(current);
            self.bind(token, |old| old.map(|old| Binding::with_panels(Some(&old), panels.clone())))
                .await?;
        }
        Ok(panels.pop().unwrap_or_default())
    }

    /// The panels that may extend the lease of a proxy.
    fn panels(&self, token: &str) -> Vec<Panel> {
        match self.binding(token) {
            Some(Binding::Extended { panels, has_ended: false }) => panels,
            _ => Vec::new(),
        }
    }

    /// Whether a proxy may have other dashboards than the running ones.
    pub(crate) fn has_old_panel(&self, token: &str) -> bool {
        let Some(panel) = self.panel.borrow().clone() else { return false };
        let binding = self.binding(token).map(|binding| binding.with_end(false));
        binding != Some(Binding::with_panels(None, vec![panel]))
    }

    /// Stores that a revoked lease has ended. The caller makes sure that the lease is not allowed again
    /// meanwhile.
    pub(crate) async fn store_end(&self, token: &str) -> Result<(), CoordinatorError> {
        let _saving = self.saving.lock().await;
        // ORDER: the binding changes in memory first. A write that fails may still have been
        // executed, and `allow` only undoes an end that it finds in memory.
        if let Some(binding) = self.bindings.borrow_mut().get_mut(token) {
            *binding = binding.clone().with_end(true);
        }
        let encoded = serde_json::to_vec(&*self.bindings.borrow()).unwrap_or_default();
        self.store.overwrite_document(Document::Leases, encoded).await
    }

    /// Sends a proxy the order that it needs no lease any more.
    async fn release(&self, proxy: &Proxy) -> Result<(), CoordinatorError> {
        let token = &proxy.token;
        if !self.bindings.borrow().contains_key(token) {
            return Ok(());
        }
        self.bind(token, |_| Some(Binding::Leaving)).await?;
        if self.proxies.set_lease(proxy, None).await.is_ok() {
            self.bind(token, |_| None).await?;
        }
        Ok(())
    }

    /// Asks a proxy through the store to give up its lease, until it is allowed a new one. Returns false if
    /// the proxy was asked before.
    pub(crate) async fn dismiss(&self, token: &str) -> Result<bool, CoordinatorError> {
        self.targeted.borrow_mut().insert(token.to_owned());
        self.store.write_lease(token, DISMISSAL).await
    }

    /// Revokes the lease of a proxy that does not answer, as soon as its session and its grants have ended.
    /// Returns false if they have not ended in time, or if the proxy needs no lease.
    pub(crate) async fn revoke(&self, token: &str, limit: Duration) -> bool {
        if !self.is_bound(token) {
            return false;
        }
        self.targeted.borrow_mut().insert(token.to_owned());
        let deadline = Instant::now() + limit;
        loop {
            let revoked = self.store.revoke_lease(token).await;
            // INVARIANT F-21. The deleted node is not enough, because a grant of the dashboards
            // keeps the lease alive without the coordinator.
            if matches!(revoked, Ok(()) | Err(CoordinatorError::NoNode { .. }))
                && (self.is_revoked(token) || self.has_no_grant(token, &self.panels(token)).await)
            {
                self.revoked.borrow_mut().insert(token.to_owned());
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            sleep(REVOKE_PAUSE).await;
        }
    }

    /// Like [`Self::revoke`], but first waits, because the proxy may still answer. An update
    /// without its own `limit` ends then, too, because the update of a failover would wait for it.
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

    /// Forgets a proxy that does not belong to the product any more.
    pub(crate) async fn forget(&self, token: &str) -> Result<(), CoordinatorError> {
        self.revoke(token, Duration::ZERO).await;
        self.targeted.borrow_mut().remove(token);
        self.ordering.borrow_mut().remove(token);
        self.bind(token, |_| None).await
    }

    fn binding(&self, token: &str) -> Option<Binding> {
        self.bindings.borrow().get(token).cloned()
    }

    /// Changes and stores whether a proxy is bound.
    async fn bind(
        &self,
        token: &str,
        change: impl FnOnce(Option<Binding>) -> Option<Binding>,
    ) -> Result<(), CoordinatorError> {
        let _saving = self.saving.lock().await;
        let mut bindings = self.bindings.borrow().clone();
        let binding = change(bindings.remove(token));
        if binding == self.binding(token) {
            return Ok(());
        }
        bindings.extend(binding.map(|binding| (token.to_owned(), binding)));
        let encoded = serde_json::to_vec(&bindings).unwrap_or_default();
        self.store.overwrite_document(Document::Leases, encoded).await?;
        self.bindings.replace(bindings);
        Ok(())
    }
}
