//! The order that sets the mode for durable writes.

use std::time::Duration;

use admin_api::stats::Stats;
use config::FailoverMode;
use coordinator::codis3::Proxy;
use routing::durability::DurabilityMode;
use tokio::time::timeout;

use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::order::OrderResult;
use crate::product::fitness::{Flaw, Severity, joined};
use crate::product::{Product, ProductChange, Refusal};

/// How long the order waits for the replicas to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Refuses a proxy that would acknowledge writes at once.
pub(crate) fn check_proxy(
    proxy: &Proxy,
    stats: &Stats,
    mode: DurabilityMode,
) -> Result<(), Refusal> {
    if mode.is_off()
        || stats.registration.as_ref().is_some_and(|registration| registration.durability.is_some())
    {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "the proxy {} is a codis-proxy or an earlier version of Keyway, which cannot wait for \
         replicas: durable writes need its upgrade",
        proxy.admin_addr
    )))
}

/// Sets the mode for durable writes. `strict` begins as `on`, so that no write is refused while the replicas
/// join.
pub(crate) async fn set(control: &Control, mode: DurabilityMode) -> Result<OrderResult> {
    let store = async |mode| {
        control
            .change_one(|product| {
                Ok(ProductChange::Durability(product.durability().with_mode(mode)))
            })
            .await?;
        control.send_settings().await
    };
    let before = control.read(|product| product.durability().mode);
    if before.is_off() && !mode.is_off() {
        let unknown = check_product(control).await?;
        store(DurabilityMode::On).await?;
        let joined = async {
            while !unprotected_groups_text(control).is_empty() {
                control.changed.notified().await;
            }
        };
        // A timeout is no error here: the result of the order names the groups that are late.
        let _ = timeout(JOIN_TIMEOUT, joined).await;
        control.warn(unknown).await;
    }
    let missing = unprotected_groups_text(control);
    if mode == DurabilityMode::Strict && before != mode && !missing.is_empty() {
        return Err(DashboardError::Unfinished(format!(
            "durability is on, but not strict: that would refuse all writes of the groups \
             without an in-sync replica ({missing})"
        )));
    }
    store(mode).await?;
    Ok(OrderResult::Text(match mode {
        DurabilityMode::Off => {
            "durability is off: a failover can lose acknowledged writes".to_owned()
        }
        _ if missing.is_empty() => {
            format!("durability is {mode}: each group with slots has an in-sync replica")
        }
        _ => {
            format!("durability is {mode}, but these groups have no in-sync replica yet: {missing}")
        }
    }))
}

/// Checks that the settings, proxies and primaries allow durable writes. Returns a warning about the
/// primaries that could not be checked.
async fn check_product(control: &Control) -> Result<Option<String>> {
    if control.settings.failover.mode != FailoverMode::On {
        return Err(Refusal::new(
            "durable writes need `failover = \"on\"`, because a replica must take over from a \
             primary that restarts",
        )
        .into());
    }
    for proxy in control.all_proxies() {
        let stats = control.proxies.stats(&proxy).await;
        let stats = stats
            .map_err(|error| Refusal::new(format!("the proxy {}: {error}", proxy.admin_addr)))?;
        check_proxy(&proxy, &stats, DurabilityMode::On)?;
    }
    let mut unknown = Vec::new();
    for addr in control.read(Product::used_groups).into_iter().filter_map(|id| control.primary(id))
    {
        match control.refuse_flaw(&addr, Severity::Contested).await {
            Err(refusal @ DashboardError::Refused(_)) => return Err(refusal),
            // A silent primary only causes a warning. It gets no in-sync set while it is silent,
            // and `status` reports its Sentinels when it answers.
            Err(_) => unknown.push(Flaw::silent(&addr)),
            Ok(()) => {}
        }
    }
    Ok(joined(unknown))
}

/// The numbers of the groups with slots that have no in-sync replica.
fn unprotected_groups_text(control: &Control) -> String {
    control.read(|product| {
        let groups = product
            .used_groups()
            .into_iter()
            .filter(|id| product.awaited(*id).is_some_and(|replicas| !replicas.is_protected));
        Vec::from_iter(groups.map(|id| id.to_string())).join(", ")
    })
}
