//! The configuration in the types of the actors.

use std::sync::{Arc, OnceLock};

use acl::AclUser;
use command::Dialect;
use config::{Compat, Config};
use net::Credentials;
use net::watched::{Watched, WatchedFiles};
use resp::request::RequestLimits;
use routing::BackendAddr;

use crate::audit::AuditLog;
use crate::client::window::WindowLimits;
use crate::users::file::AclFile;

/// The configuration of the actors.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The credentials that clients must send.
    pub session_credentials: Credentials,
    /// The credentials for backends without an entry in `backend_credentials`.
    pub product_credentials: Credentials,
    /// The credentials for single backends.
    pub backend_credentials: Vec<(BackendAddr, Credentials)>,
    /// The database of a new session.
    pub database_initial: u16,
    /// The Redis version that INFO and HELLO report: the lowest one of the backends.
    pub redis_version: String,
    /// Whether replicas serve no reads.
    pub is_primary_only: bool,
    /// The number of databases of a Redis Cluster, once a node has answered. Clones share it.
    pub cluster_databases: Arc<OnceLock<usize>>,
    /// The users of `acl_file`.
    pub acl_file: Option<Arc<Watched<AclFile>>>,
    /// All files that are read again when they change.
    pub files: WatchedFiles,
    /// The log of `audit_log_file`.
    pub audit: Option<Arc<AuditLog>>,
    /// The whole configuration, for limits and time limits.
    pub config: Config,
}

impl Settings {
    /// A user of `acl_file`.
    pub(crate) fn file_user(&self, name: &str) -> Option<Arc<AclUser>> {
        self.acl_file.as_ref()?.get().0.get(name).cloned()
    }

    /// The user of `acl_file` that replaces the user of the proxy.
    #[must_use]
    pub fn default_user(&self) -> Option<Arc<AclUser>> {
        let user = self.file_user("default")?;
        if self.session_credentials.password.is_empty() { Some(user) } else { None }
    }

    /// The limits of request framing for an authenticated client.
    #[must_use]
    pub fn request_limits(&self) -> RequestLimits {
        RequestLimits {
            bulk_bytes_max: self.config.session_bulk_bytes_max,
            elements_max: self.config.session_elements_max,
            inline_bytes_max: self.config.session_inline_bytes_max,
            request_bytes_max: self.config.session_request_bytes_max,
        }
    }

    /// The number of databases that clients can select.
    #[must_use]
    pub fn databases(&self) -> usize {
        // Until a cluster has answered, the configured number counts. Refusing SELECT instead would
        // let the next requests of a pipeline use database 0.
        self.cluster_databases.get().copied().unwrap_or(self.config.backend_number_databases)
    }

    /// The limits of a session's window.
    #[must_use]
    pub fn window_limits(&self) -> WindowLimits {
        WindowLimits {
            requests_max: self.config.session_max_pipeline,
            bytes_max: self.config.session_window_bytes_max,
        }
    }

    /// The credentials for a backend.
    #[must_use]
    pub fn credentials_of(&self, addr: &BackendAddr) -> &Credentials {
        self.backend_credentials
            .iter()
            .find_map(|(known, credentials)| (known == addr).then_some(credentials))
            .unwrap_or(&self.product_credentials)
    }
}

/// The dialect that the setting `compat` selects.
pub(super) fn dialect_of(config: &Config) -> Dialect {
    match config.compat {
        // Loading the settings replaces `auto`.
        Compat::Auto | Compat::Redis => Dialect::Redis,
        Compat::Codis => Dialect::Codis3,
        Compat::Codis1 => Dialect::Codis1,
        Compat::Codis2 => Dialect::Codis2,
        Compat::Reborn => Dialect::Reborn,
        Compat::Samaritan => Dialect::Samaritan,
    }
}
