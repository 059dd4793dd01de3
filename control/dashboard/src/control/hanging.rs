//! Slot updates that wait for a primary that hangs.
//!
//! A proxy completes an update when the requests of its slots have their replies. A primary that hangs would
//! delay the update until `backend_recv_timeout`, and with it all later updates, including the update for its
//! own failover. So with `failover = "on"`, these requests end with an error when the primary has not
//! answered for `failover_after`, plus the time that it gets for a big key. A `codis-proxy` cannot end such
//! requests.
//!
//! Bounds: the time limit of the update; one PING at a time for each of its primaries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_api::SlotForm;
use config::FailoverMode;
use coordinator::codis3::Proxy;
use net::liveness::silent_servers;
use tokio::time::{Instant, sleep, timeout_at};

use super::Control;
use crate::clients::proxies::{Patience, ProxyError, blocked};
use crate::control::graces::Graces;
use crate::product::Cause;

/// The primaries are only checked if an update takes longer.
const CHECK_DELAY: Duration = Duration::from_millis(500);

/// Sends the current state of some slots to a proxy, without waiting for primaries that hang.
pub(super) async fn fill(
    control: &Control,
    proxy: &Proxy,
    slots: &[u16],
    patience: Patience,
) -> Result<(), ProxyError> {
    let client = &control.proxies;
    let failover = control.settings.failover;
    let forms = &control.read(|product| product.forms(slots, proxy));
    let next_number = || control.next_update();
    if failover.mode != FailoverMode::On || patience.cut_off_after.is_some() {
        return client.fill(proxy, forms, next_number, patience).await;
    }
    let deadline = Instant::now() + patience.limit;
    let can_cut_off = async {
        let silent = silent_primaries(forms, failover.after, &control.graces).await;
        // A `codis-proxy` cannot cut off requests, so this branch never ends, and the ordinary
        // update decides.
        if blocked::is_codis(client, proxy).await {
            return std::future::pending().await;
        }
        silent
    };
    let silent = tokio::select! {
        biased;
        filled = client.fill(proxy, forms, &next_number, patience) => return filled,
        silent = can_cut_off => silent,
    };
    let filled = async {
        // The slots of silent primaries are sent separately. To cut off requests, the proxy closes
        // its connections to all servers of an update, which must not hit the healthy ones.
        let is_blocked = |form: &SlotForm| primaries(form).any(|addr| silent.contains_key(addr));
        let (blocked, others): (Vec<_>, Vec<_>) = forms.iter().cloned().partition(is_blocked);
        let cutting = Patience { cut_off_after: Cause::Dead.cut_off_after(), ..patience };
        client.fill(proxy, &blocked, &next_number, cutting).await?;
        if others.is_empty() {
            return Ok(());
        }
        client.fill(proxy, &others, &next_number, patience).await
    };
    timeout_at(deadline, filled).await.unwrap_or(Err(ProxyError::Late(patience.limit)))
}

/// Returns when primaries of these slots have not answered for the time `after`, plus their grace.
async fn silent_primaries(
    forms: &[SlotForm],
    after: Duration,
    graces: &Graces,
) -> BTreeMap<String, String> {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::AwaitedPrimary) {
        return std::future::pending().await;
    }
    let begun = Instant::now();
    loop {
        sleep(CHECK_DELAY).await;
        let addrs: BTreeSet<&String> = forms.iter().flat_map(primaries).collect();
        let addrs: Vec<String> = addrs.into_iter().cloned().collect();
        // A connection may be refused at once. The sleep makes sure that the whole time `after`
        // passes in that case, too.
        let (mut silent, ()) = tokio::join!(silent_servers(&addrs, after), sleep(after));
        silent.retain(|addr, _| begun.elapsed() >= after + graces.of(addr));
        if !silent.is_empty() {
            return silent;
        }
    }
}

fn primaries(form: &SlotForm) -> impl Iterator<Item = &String> {
    [&form.backend_addr, &form.migrate_from].into_iter().filter(|addr| !addr.is_empty())
}
