//! Connects to a coordinator whose kind is in the settings.

use std::fmt;
use std::sync::Arc;

use crate::Coordinator;
use crate::CoordinatorError;
use crate::Timeouts;

/// The kind of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// ZooKeeper.
    ZooKeeper,
    /// etcd, version 3 of its API.
    Etcd,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ZooKeeper => "zookeeper",
            Self::Etcd => "etcd",
        })
    }
}

/// Opens a session with the coordinator at `host:port,host:port`. Credentials are `user:password`.
///
/// # Errors
///
/// The coordinator is not reachable in time or refuses the credentials, or this program was built
/// without support for it.
#[cfg_attr(
    not(any(feature = "etcd", feature = "zookeeper")),
    expect(unused_variables, reason = "no coordinator is supported")
)]
pub async fn connect(
    kind: Kind,
    addrs: &str,
    credentials: Option<&str>,
    timeouts: Timeouts,
) -> Result<Arc<dyn Coordinator>, CoordinatorError> {
    match kind {
        #[cfg(feature = "zookeeper")]
        Kind::ZooKeeper => {
            Ok(Arc::new(crate::ZooKeeperSession::connect(addrs, credentials, timeouts).await?))
        }
        #[cfg(feature = "etcd")]
        Kind::Etcd => {
            Ok(Arc::new(crate::EtcdSession::connect(addrs, credentials, timeouts).await?))
        }
        #[cfg(not(all(feature = "etcd", feature = "zookeeper")))]
        kind => Err(CoordinatorError::Unreachable {
            at: addrs.to_owned(),
            cause: format!(
                "this keyway was built without {kind}: build it with `--features {kind}`"
            ),
        }),
    }
}
