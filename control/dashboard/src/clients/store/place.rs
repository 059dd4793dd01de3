//! Where a product is stored, and how to open it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::Secret;
use coordinator::{Coordinator, CoordinatorError, Directory, Filesystem, Kind, Timeouts};
use net::tls::Tls;
use routing::BackendAddr;

/// Where the product is stored.
#[derive(Clone, Debug)]
pub enum Place {
    /// A coordinator.
    Coordinator {
        /// Its kind.
        kind: Kind,
        /// Its addresses.
        addrs: String,
        /// `user:password`, if required.
        credentials: Option<Secret>,
    },
    /// A local directory.
    Directory(PathBuf),
    /// A local directory in the format of Codis.
    Filesystem(PathBuf),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinator { kind, addrs, .. } => write!(f, "{kind} at {addrs}"),
            Self::Directory(path) | Self::Filesystem(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The maximum number of nodes in a transaction. etcd allows 128 operations, and a node needs up to three.
const CHANGES_MAX_OF_ETCD: usize = 32;

/// ZooKeeper needs milliseconds per node when it has just started. Its client gives up after a part of the session
/// timeout.
const CHANGES_MAX_OF_ZOOKEEPER: usize = 64;

/// The time limit for a slow disk. A leader that gave up earlier would only have to read everything again.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

impl Place {
    /// Each member of a coordinator that has several.
    pub(crate) fn members(&self) -> Vec<Self> {
        let Self::Coordinator { kind, addrs, credentials } = self else { return Vec::new() };
        let root_at = if *kind == Kind::ZooKeeper { addrs.find('/') } else { None };
        let (hosts, root) = addrs.split_at(root_at.unwrap_or(addrs.len()));
        let member = |host| Self::Coordinator {
            kind: *kind,
            addrs: format!("{host}{root}"),
            credentials: credentials.clone(),
        };
        if !hosts.contains(',') {
            return Vec::new();
        }
        hosts.split(',').map(member).collect()
    }

    /// The host and the port of a coordinator with one member, without a scheme or a root.
    pub(crate) fn member_addr(&self) -> Option<String> {
        let Self::Coordinator { addrs, .. } = self else { return None };
        let place = addrs.split_once("://").map_or(addrs.as_str(), |(_, place)| place);
        place.trim().split('/').next().map(str::to_owned)
    }

    /// The members of a coordinator that are reached with TLS.
    pub(crate) fn tls_addrs(&self) -> Vec<BackendAddr> {
        let Self::Coordinator { addrs, .. } = self else { return Vec::new() };
        let is_enabled = Tls::installed().coordinator.is_enabled();
        let members = addrs
            .split(',')
            .map(str::trim)
            .filter(|addr| is_enabled || addr.starts_with("https://"));
        let places = members.map(|addr| addr.split_once("://").map_or(addr, |(_, place)| place));
        places.filter_map(|place| place.split('/').next()?.parse().ok()).collect()
    }

    pub(crate) fn changes_max(&self) -> usize {
        match self {
            Self::Coordinator { kind: Kind::Etcd, .. } => CHANGES_MAX_OF_ETCD,
            Self::Coordinator { kind: Kind::ZooKeeper, .. } => CHANGES_MAX_OF_ZOOKEEPER,
            // Local directories have no limit.
            Self::Directory(_) | Self::Filesystem(_) => usize::MAX,
        }
    }

    /// Opens a session.
    pub(crate) async fn connect(
        &self,
        timeouts: Timeouts,
    ) -> Result<Arc<dyn Coordinator>, CoordinatorError> {
        #[cfg(feature = "sim")]
        if let Some(environment) = crate::sim::environment() {
            return environment.connect(timeouts).await;
        }
        let patient = Timeouts {
            call: DISK_TIMEOUT,
            session: timeouts.session.max(DISK_TIMEOUT * 2),
            ..timeouts
        };
        match self {
            Self::Coordinator { kind, addrs, credentials } => {
                let credentials = credentials.as_ref().map(Secret::expose);
                coordinator::connect(*kind, addrs, credentials, timeouts).await
            }
            Self::Directory(path) => Ok(Arc::new(Directory::open(path, patient).await?)),
            Self::Filesystem(path) => Ok(Arc::new(Filesystem::open(path, patient).await?)),
        }
    }
}
