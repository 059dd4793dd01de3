//! Stale fences of Codis 1.9, Codis 2.0 and RebornDB.
//!
//! A proxy that crashes leaves its fence in ZooKeeper. The old dashboard then stores a promotion, but
//! notifies no proxy. Its API names the fences only in the error of such a promotion. With the address of
//! ZooKeeper, stale fences are found before a primary dies.
//!
//! Invariants:
//! F-9 a fence is only removed if its proxy is not registered, and its machine refuses connections to its port. A machine
//!     that does not answer may still run the proxy.
//!
//! Bounds: [`CHECKS`] connections per fence and round, each with [`CONNECT_TIMEOUT`].

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use coordinator::{Coordinator, CoordinatorError, Kind, Timeouts, connect};
use net::Connector;
use slog::{Logger, info, warn};
use thiserror::Error;
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

use super::api::{Api, ChangeError};
use super::{READ_PERIOD, RETRY_DELAY};
use crate::clients::old_product::{ImportError, find};

/// The number of connections that must be refused, with a pause between them.
const CHECKS: usize = 3;
const CHECK_PAUSE: Duration = Duration::from_millis(300);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the fences that block a promotion stay.
#[derive(Debug, Error)]
pub(super) enum FenceError {
    #[error("the proxy {addr} may still run, so its fence stays")]
    ProxyMayRun { addr: String },
    #[error("the dashboard does not remove fences ({0}); Codis 1.9 needs --zookeeper")]
    NotRemoved(ChangeError),
}

/// Removes the fences that have blocked a promotion. The API can only remove all of them.
pub(super) async fn remove_all(
    api: &Api,
    fences: &[String],
    log: &Logger,
) -> Result<(), FenceError> {
    for addr in fences {
        if !is_dead(api, addr).await {
            return Err(FenceError::ProxyMayRun { addr: addr.clone() });
        }
    }
    api.remove_fences().await.map_err(FenceError::NotRemoved)?;
    info!(log, "the fences of dead proxies were removed"; "proxies" => fences.join(" "));
    Ok(())
}

/// Reports the stale fences in ZooKeeper, and removes those of dead proxies.
pub(super) async fn watch(api: &Api, zookeeper: Option<&str>, log: &Logger) -> ! {
    let Some(addrs) = zookeeper else { std::future::pending::<!>().await };
    let mut last_error = String::new();
    loop {
        let error = match connect(Kind::ZooKeeper, addrs, None, Timeouts::default()).await {
            Ok(coordinator) => {
                let Err(error) = watch_in_session(api, &*coordinator, log).await;
                let _ = coordinator.close().await;
                error.to_string()
            }
            Err(error) => error.to_string(),
        };
        if error != last_error {
            warn!(log, "cannot check the fences"; "error" => &error);
        }
        last_error = error;
        sleep(RETRY_DELAY).await;
    }
}

async fn watch_in_session(
    api: &Api,
    coordinator: &dyn Coordinator,
    log: &Logger,
) -> Result<!, ImportError> {
    let paths = find(coordinator, &api.product_name).await?;
    let mut reported = BTreeSet::new();
    loop {
        // ORDER: the fences are read before the registrations. A proxy registers before it creates
        // its fence, so the fence of a proxy that is just starting never seems stale.
        let mut stale = coordinator.list(&paths.fences()).await?.unwrap_or_default();
        let registered = api.registered_proxies().await;
        stale.retain(|addr| registered.as_ref().is_ok_and(|all| !all.contains(addr)));
        reported.retain(|addr| stale.contains(addr));
        for addr in stale {
            if is_dead(api, &addr).await {
                match coordinator.delete(&paths.fence(&addr)?, None).await {
                    Ok(()) => info!(log, "the fence of a dead proxy was removed"; "proxy" => addr),
                    Err(CoordinatorError::NoNode { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            } else if reported.insert(addr.clone()) {
                warn!(log, "a stale fence blocks promotions, and its proxy may still run";
                    "proxy" => addr,
                    "help" => "docs/switching/codis1-2-reborn.md#stale-fences");
            }
        }
        sleep(READ_PERIOD).await;
    }
}

/// Whether the process of a proxy has certainly ended. Without its fence, a proxy that still runs would miss
/// a promotion, and keep writing to the old primary.
///
/// INVARIANT F-9.
async fn is_dead(api: &Api, addr: &str) -> bool {
    for _ in 0..CHECKS {
        sleep(CHECK_PAUSE).await;
        if timeout(CONNECT_TIMEOUT, is_refused(addr)).await != Ok(true) {
            return false;
        }
    }
    // ORDER: the registration is checked last. A new process registers before it opens the port, so
    // it is noticed although its port still refuses connections.
    api.registered_proxies().await.is_ok_and(|all| all.iter().all(|proxy| proxy != addr))
}

/// Whether all IP addresses of a host refuse a connection.
async fn is_refused(addr: &str) -> bool {
    let Ok(resolved) = lookup_host(addr).await else { return false };
    for addr in resolved {
        let Ok(addr) = addr.to_string().parse() else { return false };
        let connected = Connector::new(&addr).open().await;
        if !connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
            return false;
        }
    }
    true
}
