//! The script users that this process has created on servers (`script_user.rs`).
//!
//! A connection that is logged in as such a user holds a reference to the user. So if the list of
//! all users has the only reference, the user is unused and can be deleted.
//!
//! Bounds: one script user per server, client user and version of its rules, and one per script that was
//! running when this script user was created.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net::Credentials;
use routing::BackendAddr;
use tokio::time::Instant;

/// What a script user is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Purpose {
    pub(crate) server: BackendAddr,
    /// The user of the clients.
    pub(crate) user: Box<str>,
    /// The rules of the client's user, and the rules of the proxy's user.
    pub(crate) rules: [Vec<u8>; 2],
}

/// The users for scripts that this process has created on servers.
#[derive(Debug, Default)]
pub(crate) struct CreatedUsers(Mutex<Users>);

#[derive(Debug, Default)]
struct Users {
    /// The users for new scripts, with the time of their last use.
    current: HashMap<Purpose, (Arc<Credentials>, Instant)>,
    /// All users that may exist on a server, by name.
    all: HashMap<String, (BackendAddr, Arc<Credentials>)>,
}

impl CreatedUsers {
    fn locked(&self) -> MutexGuard<'_, Users> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self, purpose: &Purpose) -> Option<Arc<Credentials>> {
        let mut users = self.locked();
        let (user, used) = users.current.get_mut(purpose)?;
        *used = Instant::now();
        Some(Arc::clone(user))
    }

    /// Notes a user before the server gets it, because the reply may be lost.
    pub(crate) fn add(&self, server: &BackendAddr, user: Credentials) -> Arc<Credentials> {
        let user = Arc::new(user);
        self.locked().all.insert(user.user.clone(), (server.clone(), Arc::clone(&user)));
        user
    }

    /// Forgets a user that the server has refused.
    pub(crate) fn forget(&self, user: &Credentials) {
        self.locked().all.remove(&user.user);
    }

    pub(crate) fn make_current(&self, purpose: Purpose, user: Arc<Credentials>) {
        self.locked().current.insert(purpose, (user, Instant::now()));
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.locked().all.contains_key(name)
    }

    /// Forgets the users that are not needed, and returns their names by server. `is_needed` gets the time since the last use.
    pub(crate) fn take_unused(
        &self,
        is_needed: impl Fn(&Purpose, Duration) -> bool,
    ) -> BTreeMap<BackendAddr, Vec<String>> {
        let mut users = self.locked();
        let mut unused = BTreeMap::<_, Vec<_>>::new();
        users.current.retain(|purpose, (_, used)| is_needed(purpose, used.elapsed()));
        for (name, (server, _)) in users.all.extract_if(|_, (_, user)| Arc::strong_count(user) == 1)
        {
            unused.entry(server).or_default().push(name);
        }
        unused
    }
}
