//! The endpoints of a service, and the choice of one for a new connection. No I/O.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use samaritan::{EndpointType, Policy};
use tokio::time::Instant;

use crate::stats::{EndpointStats, count};

/// After a failed attempt to connect, the other endpoints are tried first for so long. Otherwise each client that is sent to a
/// silent machine would wait for `connect_timeout`, until a health check notices.
const AVOIDED_FOR: Duration = Duration::from_secs(5);

/// A server of a service.
pub(crate) struct Endpoint {
    pub(crate) stats: Arc<EndpointStats>,
    kind: Cell<EndpointType>,
    failed_at: Cell<Option<Instant>>,
}

impl Endpoint {
    pub(crate) fn addr(&self) -> SocketAddr {
        self.stats.addr
    }

    /// Notes a failed attempt to connect. Returns true if the one before has not failed.
    pub(crate) fn note_failure(&self, now: Instant) -> bool {
        count(&self.stats.connect_failures, 1);
        self.failed_at.replace(Some(now)).is_none()
    }

    pub(crate) fn note_connected(&self) {
        self.failed_at.set(None);
    }

    fn is_usable_as(&self, kind: EndpointType) -> bool {
        self.kind.get() == kind && self.stats.is_healthy() != Some(false)
    }

    fn is_avoided(&self, now: Instant) -> bool {
        self.failed_at.get().is_some_and(|failed| now < failed + AVOIDED_FOR)
    }
}

/// An endpoint that counts one more connection, until this is dropped.
pub(crate) struct Chosen(pub(crate) Rc<Endpoint>);

impl Drop for Chosen {
    fn drop(&mut self) {
        self.0.stats.active.fetch_sub(1, Ordering::Relaxed);
    }
}

/// All endpoints of a service.
#[derive(Default)]
pub(crate) struct Endpoints {
    by_addr: BTreeMap<SocketAddr, Rc<Endpoint>>,
    /// The removed ones that had connections at the last update. If one returns, these count for it again.
    removed: BTreeMap<SocketAddr, Rc<Endpoint>>,
    /// The number of choices so far.
    turn: usize,
}

impl Endpoints {
    /// Replaces the list. The endpoints that stay keep their health and their counters.
    pub(crate) fn update(&mut self, wanted: &[samaritan::Endpoint]) {
        let mut known = std::mem::take(&mut self.removed);
        known.append(&mut self.by_addr);
        for endpoint in wanted {
            let addr = endpoint.address.into();
            let kept = known.get(&addr).cloned().unwrap_or_else(|| {
                let stats = Arc::new(EndpointStats::new(addr));
                Rc::new(Endpoint { stats, kind: Cell::default(), failed_at: Cell::default() })
            });
            kept.kind.set(endpoint.kind);
            self.by_addr.insert(addr, kept);
        }
        for (addr, endpoint) in known {
            if !self.by_addr.contains_key(&addr)
                && endpoint.stats.active.load(Ordering::Relaxed) > 0
            {
                // Nothing checks a removed endpoint, so its verdict would be outdated if it
                // returns.
                endpoint.stats.set_healthy(None);
                self.removed.insert(addr, endpoint);
            }
        }
    }

    pub(crate) fn stats(&self) -> Vec<Arc<EndpointStats>> {
        self.by_addr.values().map(|endpoint| Arc::clone(&endpoint.stats)).collect()
    }

    /// The endpoint for the next attempt of a client. `None`: there is no usable one that it has not `tried`.
    pub(crate) fn choose(
        &mut self,
        policy: Policy,
        tried: &[SocketAddr],
        now: Instant,
    ) -> Option<Chosen> {
        // Only the health check lets backups serve. If one refused connection did, two databases would take writes at once.
        let has_main =
            self.by_addr.values().any(|endpoint| endpoint.is_usable_as(EndpointType::Main));
        let kind = if has_main { EndpointType::Main } else { EndpointType::Backup };
        let mut candidates: Vec<_> = self.by_addr.values().collect();
        candidates
            .retain(|endpoint| endpoint.is_usable_as(kind) && !tried.contains(&endpoint.addr()));
        if candidates.iter().any(|endpoint| !endpoint.is_avoided(now)) {
            candidates.retain(|endpoint| !endpoint.is_avoided(now));
        }
        if policy == Policy::LeastConnection {
            let active = |endpoint: &Endpoint| endpoint.stats.active.load(Ordering::Relaxed);
            let fewest = candidates.iter().map(|endpoint| active(endpoint)).min();
            candidates.retain(|endpoint| Some(active(endpoint)) == fewest);
        }
        self.turn = self.turn.wrapping_add(1);
        let place = if policy == Policy::Random { fastrand::usize(..) } else { self.turn };
        let endpoint = candidates.get(place.checked_rem(candidates.len())?)?;
        count(&endpoint.stats.active, 1);
        Some(Chosen(Rc::clone(endpoint)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use samaritan::Address;

    use super::*;

    /// The main endpoints with the ports 1 to 3, and the backup 4.
    fn endpoints() -> Endpoints {
        let endpoint = |port| samaritan::Endpoint {
            address: Address { ip: Ipv4Addr::LOCALHOST.into(), port },
            kind: if port == 4 { EndpointType::Backup } else { EndpointType::Main },
        };
        let mut endpoints = Endpoints::default();
        endpoints.update(&[3, 4, 1, 2].map(endpoint));
        endpoints
    }

    fn ports(endpoints: &mut Endpoints, policy: Policy, count: usize, now: Instant) -> Vec<u16> {
        (0..count)
            .filter_map(|_| endpoints.choose(policy, &[], now))
            .map(|chosen| chosen.0.addr().port())
            .collect()
    }

    #[test]
    fn each_policy_chooses_among_the_main_endpoints() {
        let now = Instant::now();
        let mut endpoints = endpoints();
        assert_eq!(ports(&mut endpoints, Policy::RoundRobin, 4, now), [2, 3, 1, 2]);
        fastrand::seed(1);
        assert_eq!(
            BTreeSet::from_iter(ports(&mut endpoints, Policy::Random, 50, now)),
            [1, 2, 3].into()
        );
        let open = [(); 2].map(|()| endpoints.choose(Policy::LeastConnection, &[], now).unwrap());
        let free = 6 - open[0].0.addr().port() - open[1].0.addr().port();
        assert_eq!(ports(&mut endpoints, Policy::LeastConnection, 3, now), [free; 3]);
    }

    #[test]
    fn only_the_health_check_lets_a_backup_serve() {
        let now = Instant::now();
        let mut endpoints = endpoints();
        let all = endpoints.stats();
        let mains: Vec<_> = all[..3].iter().map(|stats| stats.addr).collect();
        assert!(endpoints.choose(Policy::RoundRobin, &mains, now).is_none());
        all[..3].iter().for_each(|stats| stats.set_healthy(Some(false)));
        assert_eq!(ports(&mut endpoints, Policy::RoundRobin, 2, now), [4, 4]);
        all[3].set_healthy(Some(false));
        assert!(endpoints.choose(Policy::RoundRobin, &[], now).is_none());
    }

    #[test]
    fn an_endpoint_that_has_just_failed_is_tried_last() {
        let now = Instant::now();
        let mut endpoints = endpoints();
        let all = endpoints.stats();
        endpoints.by_addr[&all[0].addr].note_failure(now);
        assert!(!ports(&mut endpoints, Policy::LeastConnection, 6, now).contains(&1));
        let last = endpoints.choose(Policy::RoundRobin, &[all[1].addr, all[2].addr], now);
        assert_eq!(last.map(|chosen| chosen.0.addr().port()), Some(1));
        assert!(ports(&mut endpoints, Policy::RoundRobin, 3, now + AVOIDED_FOR).contains(&1));
    }
}
