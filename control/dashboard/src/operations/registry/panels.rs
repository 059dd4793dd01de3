//! Keeps the panels of the proxies equal to the running dashboards, and notes the end of lost leases.

use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::Proxy;
use futures_util::future::join_all;
use slog::warn;
use tokio::time::sleep;

use crate::control::Control;

/// How often the running dashboards are read.
const PERIOD: Duration = Duration::from_secs(2);

/// Follows the running dashboards until the task is aborted.
pub(crate) async fn follow_dashboards(control: Rc<Control>) {
    let leases = &control.leases;
    while leases.are_possible() {
        leases.read_panel().await;
        let proxies = control.all_proxies();
        let with_panel = proxies.iter().filter(|proxy| leases.has_panel(&proxy.token));
        join_all(with_panel.map(|proxy| end_lost_lease(&control, proxy))).await;
        sleep(PERIOD).await;
    }
}

/// Stores that the lease of a lost proxy has ended, while its panel can still confirm that. Later, its dashboards may all
/// have other addresses.
async fn end_lost_lease(control: &Control, proxy: &Proxy) {
    let leases = &control.leases;
    let token = &proxy.token;
    let is_lost = leases.is_revoked(token)
        || (leases.has_old_panel(token) && control.proxies.stats(proxy).await.is_err());
    // INVARIANT F-7. The lock keeps an update of the proxy from allowing the lease again between
    // the revocation and the write.
    if is_lost
        && let Ok(_turn) = control.filling(token).try_lock_owned()
        && leases.revoke(token, Duration::ZERO).await
        && let Err(error) = leases.store_end(token).await
    {
        warn!(control.log, "cannot store that a lease has ended";
            "proxy" => &proxy.admin_addr, "error" => %error);
    }
}
