//! What all workers share about the users of clients: the password of the proxy, and the ACL log.
//!
//! The proxy has one user of its own (`session_user`), which may do everything. Clients can also log in as ACL
//! users of the servers: see `logins.rs`, `session/permissions.rs` and ADR 13.
//!
//! Locks are only taken for a new connection, a login or a denied request.

pub(crate) mod acl_log;
pub(crate) mod rules;

use std::sync::{Mutex, PoisonError};

use config::Secret;
use serde::{Deserialize, Serialize};

use acl_log::AclLog;

/// See the module.
#[derive(Debug)]
pub struct ClientUsers {
    /// `session_auth`.
    configured: Secret,
    /// The same, until `CONFIG SET requirepass` changes it.
    password: Mutex<Secret>,
    pub(crate) log: AclLog,
}

/// A password from `CONFIG SET requirepass`, for the proxy that replaces this one.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChangedPassword {
    configured: String,
    current: String,
}

impl ClientUsers {
    pub(crate) fn new(configured: &Secret) -> Self {
        let password = Mutex::new(configured.clone());
        Self { configured: configured.clone(), password, log: AclLog::default() }
    }

    /// The password of the proxy's own user; empty if it has none.
    pub(crate) fn password(&self) -> Secret {
        self.password.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_password(&self, password: Secret) {
        *self.password.lock().unwrap_or_else(PoisonError::into_inner) = password;
    }

    /// Whether new clients must authenticate.
    pub(crate) fn requires_password(&self) -> bool {
        !self.password().is_empty()
    }

    /// The password, unless it is the configured one.
    #[must_use]
    pub fn changed_password(&self) -> Option<ChangedPassword> {
        let current = self.password();
        (current != self.configured).then(|| ChangedPassword {
            configured: self.configured.expose().to_owned(),
            current: current.expose().to_owned(),
        })
    }

    /// Uses the password of the proxy that this one replaces, unless `session_auth` has changed.
    pub fn inherit(&self, changed: Option<&ChangedPassword>) {
        if let Some(changed) = changed
            && changed.configured == self.configured.expose()
        {
            self.set_password(Secret::new(&changed.current));
        }
    }
}

impl std::fmt::Debug for ChangedPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}
