//! What all workers share about the users of clients: the password of the proxy, their accounts, and the ACL log.
//!
//! The proxy has one user of its own (`session_user`), which may do everything. Clients can also log in as ACL
//! users, of `acl_file` or of the servers: see `logins.rs`, `session/entry/permissions.rs` and ADR 13.
//!
//! Locks are only taken for a new connection, a login, a restricted script or a denied request.

pub mod accounts;
pub(crate) mod acl_log;
pub(crate) mod created_users;
pub(crate) mod failed_logins;
pub mod file;
pub(crate) mod rules;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use config::Secret;
use serde::{Deserialize, Serialize};

use crate::users::accounts::Accounts;
use crate::users::created_users::CreatedUsers;
use acl_log::AclLog;

/// What all workers share about the users of clients.
#[derive(Debug)]
pub struct ClientUsers {
    /// The password in the setting `session_auth`.
    configured: Secret,
    password: Mutex<Password>,
    pub(crate) log: AclLog,
    /// The limits and counters of ACL users.
    pub accounts: Accounts,
    pub(crate) created: CreatedUsers,
    changes: AtomicU64,
}

#[derive(Debug)]
struct Password {
    /// `session_auth`, until `CONFIG SET requirepass` changes it.
    current: Secret,
    /// Whether changes are refused. A new proxy has received the password, and would miss a change.
    is_frozen: bool,
}

/// A password from `CONFIG SET requirepass`, for the proxy that replaces this one.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChangedPassword {
    #[serde(serialize_with = "Secret::serialize_exposed")]
    configured: Secret,
    #[serde(serialize_with = "Secret::serialize_exposed")]
    current: Secret,
}

impl ClientUsers {
    pub(crate) fn new(configured: &Secret) -> Self {
        let password = Mutex::new(Password { current: configured.clone(), is_frozen: false });
        Self {
            configured: configured.clone(),
            password,
            log: AclLog::default(),
            accounts: Accounts::default(),
            created: CreatedUsers::default(),
            changes: AtomicU64::new(0),
        }
    }

    /// How often clients have changed the users of the servers.
    #[inline]
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Makes the rules that were read from the servers outdated.
    pub(crate) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Release);
    }

    fn locked(&self) -> MutexGuard<'_, Password> {
        self.password.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The password of the proxy's own user; empty if it has none.
    #[must_use]
    pub fn password(&self) -> Secret {
        self.locked().current.clone()
    }

    /// Changes the password. Returns false if it is frozen.
    pub(crate) fn set_password(&self, new: Secret) -> bool {
        let mut password = self.locked();
        if !password.is_frozen {
            password.current = new;
        }
        !password.is_frozen
    }

    /// Whether the user of the proxy has a password.
    pub(crate) fn requires_password(&self) -> bool {
        !self.locked().current.is_empty()
    }

    /// Refuses changes of the password, because a new proxy replaces this one. Returns the password, unless it is
    /// the configured one.
    #[must_use]
    pub fn freeze_password(&self) -> Option<ChangedPassword> {
        let mut password = self.locked();
        password.is_frozen = true;
        (password.current != self.configured).then(|| ChangedPassword {
            configured: self.configured.clone(),
            current: password.current.clone(),
        })
    }

    /// Allows changes of the password again, because the new proxy has failed.
    pub fn thaw_password(&self) {
        self.locked().is_frozen = false;
    }

    /// Uses the password of the proxy that this one replaces, unless `session_auth` has changed.
    pub fn inherit(&self, changed: Option<&ChangedPassword>) {
        if let Some(changed) = changed
            && changed.configured == self.configured
        {
            self.locked().current = changed.current.clone();
        }
    }
}

impl std::fmt::Debug for ChangedPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_does_not_change_after_a_new_proxy_has_received_it() {
        let configured = Secret::new("configured");
        let (old, new) = (ClientUsers::new(&configured), ClientUsers::new(&configured));
        assert!(old.set_password(Secret::new("first")));
        new.inherit(old.freeze_password().as_ref());
        assert!(!old.set_password(Secret::new("second")));
        assert!(old.password().matches(b"first") && new.password().matches(b"first"));
        old.thaw_password();
        assert!(old.set_password(Secret::new("second")));
    }
}
