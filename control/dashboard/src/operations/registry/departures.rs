//! Proxies that have shut down cleanly: they are removed from the product, so that they block nothing.
//!
//! A proxy that an operator has added does not register when it starts again. So its address is kept and queried.
//!
//! A proxy that returns from a crash with another address replaces its former entry.
//!
//! Invariants: G-3 a proxy is only signed off after its process has reported that its last request has ended,
//! or if the lock of the store or the end of its lease shows that this process cannot serve clients any more.
//!
//! Bounds: the last [`DEPARTED_MAX`] such proxies, each with one query per [`PERIOD`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::generation::process_name;
use admin_api::stats::Stats;
use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use slog::{debug, info};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{ProxyRegistry, add_proxy};
use crate::clients::store::Document;
use crate::control::guard::Consent;
use crate::error::{DashboardError, Result};
use crate::product::{Product, ProductChange, Refusal};

const DEPARTED_MAX: usize = 64;
const PERIOD: Duration = Duration::from_secs(1);

/// The proxies that are added again when they answer, the oldest first.
#[derive(Default)]
pub(super) struct DepartedProxies {
    proxies: RefCell<Vec<Proxy>>,
    /// Held while the list of departed proxies is stored.
    saving: Mutex<()>,
    /// The locks of [`Self::start_or_removal_lock`], by the token of the proxy.
    locks: RefCell<BTreeMap<String, Weak<Mutex<()>>>>,
}

impl DepartedProxies {
    /// The lock that is held while a proxy is started or removed. A proxy that stops may return at once. If
    /// it were started before its removal is stored, it would serve clients without ever getting another
    /// update.
    pub(super) fn start_or_removal_lock(&self, token: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.borrow_mut();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(token).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(token.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// Reads the departed proxies, and adds them again when they return.
pub(super) async fn begin(registry: Rc<ProxyRegistry>) -> Result<(), CoordinatorError> {
    let control = Rc::clone(&registry.control);
    registry.departed.proxies.replace(control.store.load_optional(Document::Departed).await?);
    control.spawn(async move {
        loop {
            sleep(PERIOD).await;
            add_returned(&registry).await;
        }
    });
    Ok(())
}

async fn add_returned(registry: &ProxyRegistry) {
    let control = &registry.control;
    let departed = registry.departed.proxies.borrow().clone();
    for (proxy, _) in
        control.answering(departed, PERIOD).await.iter().filter(|(_, stats)| !stats.closed)
    {
        let addr = &proxy.admin_addr;
        match add_proxy(registry, addr, false, Consent::Missing).await {
            Ok(()) => control.report(format!("add the proxy {addr} again")).await,
            Err(error) => {
                debug!(control.log, "cannot add a proxy again"; "proxy" => addr, "error" => %error);
            }
        }
    }
}

/// Executes the request of a proxy that stops.
pub(super) async fn sign_off(registry: &ProxyRegistry, addr: &str) -> Result<()> {
    let control = &registry.control;
    let proxies: Vec<Proxy> = control.read(|product| {
        product.proxies().into_iter().filter(|proxy| proxy.admin_addr == addr).cloned().collect()
    });
    if proxies.is_empty() {
        return Ok(());
    }
    // INVARIANT G-3: the request may be late, and a new process may have the address. So the proxy
    // itself has to confirm its end.
    let answers = control.answering(proxies, PERIOD).await;
    match answers.iter().find(|(_, stats)| has_ended(stats)) {
        Some((proxy, stats)) => remove(registry, proxy, stats).await,
        None => {
            Err(Refusal::new(format!("the proxy {addr} does not confirm that it stops")).into())
        }
    }
}

/// Whether a proxy stops, and its last request has ended.
pub(super) fn has_ended(stats: &Stats) -> bool {
    stats.registration.as_ref().is_some_and(|registration| registration.has_ended)
}

/// Removes a proxy that has reported its end.
pub(super) async fn remove(registry: &ProxyRegistry, proxy: &Proxy, stats: &Stats) -> Result<()> {
    let control = &registry.control;
    let token = &proxy.token;
    let _turn = registry.departed.start_or_removal_lock(token).lock_owned().await;
    // INVARIANT G-3: a new process may have been started since the report.
    if control.answering(vec![proxy.clone()], PERIOD).await.iter().any(|(_, now)| !has_ended(now)) {
        return Ok(());
    }
    let registers_itself =
        stats.registration.as_ref().is_some_and(|registration| registration.has_dashboard_argument);
    if !registers_itself && !stats.draining {
        update(registry, |departed| {
            // An operator may have removed the proxy meanwhile. Then it must not be added again
            // when it returns.
            if control.read(|product| product.proxy(token).is_some()) {
                departed.retain(|other| other.admin_addr != proxy.admin_addr);
                departed.push(proxy.clone());
                departed.drain(..departed.len().saturating_sub(DEPARTED_MAX));
            }
        })
        .await?;
    }
    let removal = |_: &Proxy| ProductChange::RemoveProxy(token.clone());
    control.change_if(|product| product.proxy(token).map(removal)).await?;
    info!(control.log, "a proxy has signed off"; "proxy" => &proxy.admin_addr);
    control.leases.forget(token).await.map_err(DashboardError::Store)
}

/// Removes the entries that a proxy had with other addresses. They would count as observers, and block every update.
pub(super) async fn remove_former(
    registry: &ProxyRegistry,
    proxy: &Proxy,
    stats: &Stats,
) -> Result<()> {
    let control = &registry.control;
    let leases = &registry.control.leases;
    let names =
        stats.registration.as_ref().map_or(&[][..], |registration| &registration.former_processes);
    if names.is_empty() {
        return Ok(());
    }
    // The lock of the store proves that the former process of this dashboard's own proxy has ended.
    // Any other one needs a lease that can be revoked: its name may come from a copied state
    // directory, and belong to a process that still runs.
    let has_lock =
        control.store.is_exclusive && proxy.admin_addr == control.settings.model.own_proxy;
    let is_former = |other: &Proxy| {
        other.token != proxy.token
            && names.contains(&process_name(&other.token, &other.start_time))
            && (has_lock || leases.is_bound(&other.token))
    };
    for former in control.all_proxies().into_iter().filter(is_former) {
        let token = &former.token;
        let _turn = registry.departed.start_or_removal_lock(token).lock_owned().await;
        if !control.answering(vec![former.clone()], PERIOD).await.is_empty() {
            continue;
        }
        // INVARIANT F-7, G-3. The lease is only revoked while no update of the proxy runs, which
        // could allow it again.
        let Ok(_filling) = control.filling(token).try_lock_owned() else { continue };
        let removal = |product: &Product| {
            let is_same = product.proxy(token)?.start_time == former.start_time;
            is_same.then(|| ProductChange::RemoveProxy(token.clone()))
        };
        if (has_lock || leases.revoke(token, Duration::ZERO).await)
            && control.change_if(removal).await?
        {
            leases.forget(token).await.map_err(DashboardError::Store)?;
            let old = &former.admin_addr;
            let new = &proxy.admin_addr;
            control.report(format!("remove the proxy {old}, which has returned as {new}")).await;
        }
    }
    Ok(())
}

/// Stops waiting for a proxy: it has returned, or an operator has removed it.
pub(super) async fn forget(registry: &ProxyRegistry, proxy: &Proxy) -> Result<()> {
    update(registry, |departed| {
        departed.retain(|other| other.admin_addr != proxy.admin_addr);
    })
    .await
}

async fn update(registry: &ProxyRegistry, change: impl FnOnce(&mut Vec<Proxy>)) -> Result<()> {
    let control = &registry.control;
    let _saving = registry.departed.saving.lock().await;
    let mut departed = registry.departed.proxies.borrow().clone();
    change(&mut departed);
    if departed != *registry.departed.proxies.borrow() {
        control.store_document(Document::Departed, &departed).await?;
        registry.departed.proxies.replace(departed);
    }
    Ok(())
}
