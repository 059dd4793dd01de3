//! Proxies that have stopped in order: they are removed from the product, so that they block nothing.
//!
//! A proxy that an operator has added does not register when it starts again. So its address is kept and queried.
//!
//! Invariants: G-3 a proxy is only signed off after its process has reported that its last request has ended.
//!
//! Bounds: the last [`DEPARTED_MAX`] such proxies, each with one query per [`PERIOD`].

use std::rc::Rc;
use std::time::Duration;

use admin_api::stats::Stats;
use coordinator::CoordinatorError;
use coordinator::codis3::Proxy;
use slog::{debug, info};
use tokio::time::sleep;

use super::add_proxy;
use crate::control::Control;
use crate::error::DashboardError;
use crate::events::OWN_NAME;
use crate::guard::Consent;
use crate::product::{ProductChange, Refusal};
use crate::store::Document;

const DEPARTED_MAX: usize = 64;
const PERIOD: Duration = Duration::from_secs(1);

/// Reads the departed proxies, and adds them again when they return.
pub(super) async fn begin(control: &Rc<Control>) -> Result<(), CoordinatorError> {
    let stored = control.store.load_document(Document::Departed).await?;
    control.departed.proxies.replace(serde_json::from_slice(&stored).unwrap_or_default());
    let term = Rc::clone(control);
    control.spawn(async move {
        loop {
            sleep(PERIOD).await;
            add_returned(&term).await;
        }
    });
    Ok(())
}

async fn add_returned(control: &Control) {
    let departed = control.departed.proxies.borrow().clone();
    for (proxy, _) in control.answering(departed, PERIOD).await.iter().filter(|it| !it.1.closed) {
        let addr = &proxy.admin_addr;
        match add_proxy(control, addr, false, Consent::Missing).await {
            Ok(()) => control.note(OWN_NAME, format!("add the proxy {addr} again"), None).await,
            Err(error) => {
                debug!(control.log, "cannot add a proxy again"; "proxy" => addr, "error" => %error);
            }
        }
    }
}

/// Executes the request of a proxy that stops.
pub(super) async fn sign_off(control: &Control, addr: &str) -> Result<(), DashboardError> {
    let proxies: Vec<Proxy> = control.read(|product| {
        product.proxies().into_iter().filter(|proxy| proxy.admin_addr == addr).cloned().collect()
    });
    if proxies.is_empty() {
        return Ok(());
    }
    // INVARIANT G-3: the request may be late, and a new process may have the address.
    let answers = control.answering(proxies, PERIOD).await;
    match answers.iter().find(|(_, stats)| has_ended(stats)) {
        Some((proxy, stats)) => remove(control, proxy, stats).await,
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
pub(super) async fn remove(
    control: &Control,
    proxy: &Proxy,
    stats: &Stats,
) -> Result<(), DashboardError> {
    let token = &proxy.token;
    let _membership = control.departed.membership(token).lock_owned().await;
    // INVARIANT G-3: a new process may have been started since the report.
    if control.answering(vec![proxy.clone()], PERIOD).await.iter().any(|(_, now)| !has_ended(now)) {
        return Ok(());
    }
    let returns = stats.registration.as_ref().is_some_and(|it| it.has_dashboard_argument);
    if !returns && !stats.draining {
        update(control, |departed| {
            // An operator may have removed it.
            if control.read(|product| product.proxy(token).is_some()) {
                departed.retain(|other| other.admin_addr != proxy.admin_addr);
                departed.push(proxy.clone());
                departed.drain(..departed.len().saturating_sub(DEPARTED_MAX));
            }
        })
        .await?;
    }
    let removal = |_: &Proxy| ProductChange::RemoveProxy(token.clone());
    control.change(|product| Ok(product.proxy(token).map(removal).into_iter().collect())).await?;
    info!(control.log, "a proxy has signed off"; "proxy" => &proxy.admin_addr);
    control.leases.forget(token).await.map_err(DashboardError::Store)
}

/// Stops waiting for a proxy: it has returned, or an operator has removed it.
pub(super) async fn forget(control: &Control, proxy: &Proxy) -> Result<(), DashboardError> {
    update(control, |departed| departed.retain(|other| other.admin_addr != proxy.admin_addr)).await
}

async fn update(
    control: &Control,
    change: impl FnOnce(&mut Vec<Proxy>),
) -> Result<(), DashboardError> {
    let _saving = control.departed.saving.lock().await;
    let mut departed = control.departed.proxies.borrow().clone();
    change(&mut departed);
    if departed != *control.departed.proxies.borrow() {
        let stored = serde_json::to_vec(&departed).unwrap_or_default();
        control.store_document(Document::Departed, stored).await?;
        control.departed.proxies.replace(departed);
    }
    Ok(())
}
