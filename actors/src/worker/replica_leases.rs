//! The time until which each replica of a Redis Cluster may serve reads.
//!
//! A check proves that a replica has all writes until some time. Its lease ends `replica_lag_max` after that time, unless a later
//! check extends it. The router checks the lease for every read, so the limit also holds if a check or a slot update is late.
//!
//! Bounds: the replicas of the cluster, and those that still have connections.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use routing::BackendAddr;
use tokio::time::Instant;

use crate::worker::lease::Lease;

/// The time until which each replica of a Redis Cluster may serve reads.
#[derive(Debug)]
pub struct ReplicaLeases {
    /// The start of the proxy.
    began: Instant,
    leases: Mutex<HashMap<BackendAddr, Arc<Lease>>>,
}

impl ReplicaLeases {
    pub(crate) fn new(began: Instant) -> Self {
        Self { began, leases: Mutex::default() }
    }

    /// The lease of a replica. A new lease starts as expired. A lease is kept while a connection or a check
    /// uses it.
    pub fn of(&self, replica: &BackendAddr) -> Arc<Lease> {
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lease) = leases.get(replica) {
            return Arc::clone(lease);
        }
        // A lease that only the map refers to is not used any more.
        leases.retain(|_, lease| Arc::strong_count(lease) > 1);
        let lease = Arc::new(Lease::endless(self.began));
        lease.end();
        leases.insert(replica.clone(), Arc::clone(&lease));
        lease
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_shared_while_it_is_used() {
        let leases = ReplicaLeases::new(Instant::now());
        let [a, b] = ["a:1", "b:1"].map(|addr| addr.parse().unwrap());
        let lease = leases.of(&a);
        assert!(lease.is_over(0));
        lease.set_endless();
        assert!(!leases.of(&a).is_over(0));
        drop(lease);
        assert!(leases.of(&b).is_over(0));
        assert!(leases.of(&a).is_over(0));
    }
}
