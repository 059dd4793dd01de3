//! Asks proxies that block a failover to give up their leases.
//!
//! A proxy whose machine accepts no connections gets no slot updates, but keeps its session. So the request is sent through the store.
//!
//! Only a proxy that most observers cannot reach is asked (INVARIANT I-6). The end of its lease is then proved like any other.
//!
//! Bounds: one question per observer at a time, and only during a failover with a silent proxy.

use std::rc::Rc;

use coordinator::codis3::{PromotingState, Proxy};
use net::liveness::Ports;
use slog::warn;
use tokio::time::sleep;

use super::Failover;
use crate::clients::detector::ALARMED_PAUSE;
use crate::clients::observers::ask_observers;
use crate::control::Control;

impl Failover {
    /// Asks blocking proxies to give up their leases, until the task is aborted.
    pub(super) async fn dismiss_proxies(self: Rc<Self>) {
        let control = &self.control;
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::KeptLease) {
            return;
        }
        loop {
            while !has_failover(control) {
                control.changed.notified().await;
            }
            let blocking = self.blocking_proxies();
            let addrs = Vec::from_iter(blocking.iter().map(|proxy| proxy.admin_addr.clone()));
            let answers =
                ask_observers(&control.proxies, self.observers(), &addrs, Ports::Admin).await;
            for proxy in blocking {
                // After an error, the next round tries again.
                if answers.silent_to(&proxy.admin_addr) * 2 > answers.known
                    && matches!(control.leases.dismiss(&proxy.token).await, Ok(true))
                {
                    warn!(
                        control.log,
                        "a proxy that does not answer blocks a failover, and has to give up its \
                         lease";
                        "proxy" => &proxy.admin_addr
                    );
                }
            }
            sleep(ALARMED_PAUSE).await;
        }
    }

    /// The proxies that do not answer the leader, and may have a lease.
    fn blocking_proxies(&self) -> Vec<Proxy> {
        let control = &self.control;
        let is_blocking = |proxy: &&Proxy| {
            let token = &proxy.token;
            control.leases.is_bound(token)
                && !control.leases.is_revoked(token)
                && self
                    .observer
                    .read(|last| last.proxies.get(token).is_none_or(|stats| stats.answer.is_err()))
        };
        control.read(|product| product.proxies().into_iter().filter(is_blocking).cloned().collect())
    }
}

/// Whether a replica is being promoted without its primary.
fn has_failover(control: &Control) -> bool {
    control.read(|product| {
        product.groups().any(|group| {
            group.promoting.state != PromotingState::Nothing
                && control.losses.has_pending_record(group.id)
        })
    })
}
