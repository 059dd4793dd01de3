//! What follows from the settings for reads in a Redis Cluster.

use crate::{ClusterReads, Config};

impl Config {
    /// Whether replicas of a Redis Cluster serve reads.
    #[inline]
    #[must_use]
    pub fn uses_cluster_replicas(&self) -> bool {
        self.cluster_reads != ClusterReads::Primary && !self.cluster.is_empty()
    }

    /// Whether reads are repeated on the primary if a replica of a Redis Cluster may not have their key.
    #[inline]
    #[must_use]
    pub fn checks_misses(&self) -> bool {
        self.uses_cluster_replicas() && self.cluster_check_misses
    }
}
