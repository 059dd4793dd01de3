//! The registration of the proxy for Jodis clients, which find the proxies of a product in a coordinator.
//!
//! The proxy's node is `/jodis/PRODUCT/proxy-TOKEN`, or with `jodis_compatible` that of Codis 2. It exists
//! while the proxy takes clients. It is created with all its data, because clients read it immediately, and
//! disappears with the proxy's session.
//!
//! [`JodisRegistration::start`] starts one task (`registration`) and returns a handle to it. The task
//! writes the status (`status`), which the admin server reads. Nothing here is on the data path: the proxy
//! serves requests whether or not the coordinator is reachable.
//!
//! Supervision: the task runs until the proxy shuts down.
//!
//! Bounds: one session and one call at a time, each with a time limit; delays between attempts.

mod registration;
mod status;

use std::sync::Arc;
use std::time::Duration;

use actors::worker::Shared;
use config::{Config, Topology};
use coordinator::codis3::{Jodis, Paths};
use coordinator::{CoordinatorError, Kind, NodePath, Timeouts};
use slog::Logger;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

use self::registration::{Dependencies, RegistrationTask};
use self::status::RegistrationStatus;
use crate::coordination::{CoordinatorStatus, connect_by};

/// The limit for connecting to the coordinator.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit for one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The session's timeout if the setting is 0.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the proxy cannot register.
#[derive(Debug, Error)]
pub enum JodisError {
    /// The kind of coordinator does not exist.
    #[error("`jodis_name` is `{name}`; Jodis clients find proxies in `zookeeper` or `etcd`")]
    Name {
        /// The setting.
        name: String,
    },
    /// The product's name or the token cannot be part of a path.
    #[error(transparent)]
    Path(#[from] CoordinatorError),
}

/// The node of the proxy with this token; `None` if the settings do not ask for a registration.
///
/// # Errors
/// The product's name or the token cannot be part of a path.
pub fn node_path(config: &Config, token: &str) -> Result<Option<NodePath>, CoordinatorError> {
    if config.topology != Topology::Codis3 || config.jodis_addr.is_empty() {
        return Ok(None);
    }
    Paths::new(&config.product_name)?.jodis(token, config.jodis_compatible).map(Some)
}

fn kind_of(name: &str) -> Result<Kind, JodisError> {
    match name {
        "zookeeper" | "zk" => Ok(Kind::ZooKeeper),
        "etcd" => Ok(Kind::Etcd),
        _ => Err(JodisError::Name { name: name.to_owned() }),
    }
}

/// How long this process waits until the process that replaces it has registered.
const REPLACED_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the node stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stay {
    /// As long as the proxy runs.
    Running,
    /// Until another process has replaced the node.
    Replaced,
    Ended,
}

/// The handle to the task that keeps the proxy registered.
pub struct JodisRegistration {
    status: Arc<RegistrationStatus>,
    stay: watch::Sender<Stay>,
}

impl JodisRegistration {
    /// Starts the task, which registers the proxy with the data in `record`. Returns `None` if the settings
    /// do not ask for a registration.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn start(
        shared: &Shared,
        record: &Jodis,
        log: &Logger,
    ) -> Result<Option<Self>, JodisError> {
        let config = &shared.settings.config;
        let Some(path) = node_path(config, &record.token)? else {
            return Ok(None);
        };
        let kind = kind_of(&config.jodis_name)?;
        let session = Some(config.jodis_timeout).filter(|timeout| !timeout.is_zero());
        let timeouts = Timeouts {
            connect: CONNECT_TIMEOUT,
            call: CALL_TIMEOUT,
            session: session.unwrap_or(SESSION_TIMEOUT),
        };
        let addrs = config.jodis_addr.clone();
        let auth = config.jodis_auth.clone();
        let deps = Dependencies {
            kind,
            addrs: config.jodis_addr.clone(),
            connect: connect_by(kind, addrs, auth, timeouts),
            lifecycle: Arc::clone(&shared.lifecycle),
            log: log.clone(),
        };
        Ok(Some(Self::spawn(path, record, deps)))
    }

    fn spawn(path: NodePath, record: &Jodis, deps: Dependencies) -> Self {
        let (stay, stays) = watch::channel(Stay::Running);
        let task = RegistrationTask::new(path, record, deps, stays);
        let status = Arc::clone(&task.status);
        net::spawn(task.run());
        Self { status, stay }
    }

    /// The status of the registration.
    #[must_use]
    pub fn status(&self) -> Arc<dyn CoordinatorStatus> {
        self.status.clone()
    }

    /// Deletes the node and ends the session. Returns when that is done or has failed.
    pub async fn leave(&self) {
        self.stay.send_replace(Stay::Ended);
        // The task drops the receiver when it ends. It ends within a deadline, so no timeout is
        // needed here.
        self.stay.closed().await;
    }

    /// From now on, the process that replaces this one may replace the node. The future waits until the node
    /// is replaced, so that clients always find a node, but at most for `REPLACED_TIMEOUT`.
    pub fn replaced(&self) -> impl Future<Output = ()> {
        self.stay.send_replace(Stay::Replaced);
        async {
            let _ = timeout(REPLACED_TIMEOUT, self.stay.closed()).await;
        }
    }
}

#[cfg(test)]
mod tests;
