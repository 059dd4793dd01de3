//! How many changes a server keeps for a replica that is still receiving its snapshot.

/// The name of the setting. Its value has a class and three numbers for each kind of client.
pub const REPLICA_BUFFER_SETTING: &str = "client-output-buffer-limit";

/// The limits for replicas, in bytes. 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaBufferLimit {
    /// Above this limit, the server closes the connection at once.
    pub hard: u64,
    /// Above this limit, the server closes the connection after some time.
    pub soft: u64,
}

impl Default for ReplicaBufferLimit {
    /// The default limits of Redis and Valkey.
    fn default() -> Self {
        Self { hard: 256 << 20, soft: 64 << 20 }
    }
}

impl ReplicaBufferLimit {
    /// Reads the value of the setting.
    #[must_use]
    pub fn parse(setting: &str) -> Option<Self> {
        let mut words = setting.split(' ');
        words.find(|word| matches!(*word, "slave" | "replica"))?;
        Some(Self { hard: words.next()?.parse().ok()?, soft: words.next()?.parse().ok()? })
    }

    /// The size from which the server may close the connection. `None`: it never does.
    #[must_use]
    pub fn lowest(self) -> Option<u64> {
        [self.hard, self.soft].into_iter().filter(|bytes| *bytes > 0).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_limits_of_replicas_count() {
        let lowest = |text| ReplicaBufferLimit::parse(text).map(ReplicaBufferLimit::lowest);
        assert_eq!(lowest("normal 0 0 0 slave 900 200 60 pubsub 32 8 60"), Some(Some(200)));
        assert_eq!(lowest("normal 1 1 1 replica 900 0 0"), Some(Some(900)));
        assert_eq!(lowest("slave 0 0 0"), Some(None));
        assert_eq!(lowest("normal 0 0 0"), None);
    }
}
