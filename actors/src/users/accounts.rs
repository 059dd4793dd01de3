//! The limits and the counters of each ACL user, for all workers.
//!
//! Bounds: one account per user that has logged in. Above [`KEPT_MAX`], accounts without connections are
//! dropped.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use config::{Config, user_limit};

const KEPT_MAX: usize = 1024;

/// After a pause, a user may send as many requests at once as its limit allows in this time.
const BURST_NS: u64 = 100_000_000;

/// The account of each ACL user, by name: its limits and its counters.
#[derive(Debug, Default)]
pub struct Accounts(Mutex<BTreeMap<String, Arc<Account>>>);

/// The limits and the counters of one user.
#[derive(Debug, Default)]
pub(crate) struct Account {
    connections_max: Option<u64>,
    /// The time that one request costs.
    request_ns: Option<u64>,
    /// When all requests so far are paid for, by the clock of the workers. Each request moves this
    /// time on by `request_ns`, and the user has credit while it is at most [`BURST_NS`] ahead.
    paid_at_ns: AtomicU64,
    connections: AtomicU64,
    requests: AtomicU64,
    pub(crate) denied: AtomicU64,
    delays: AtomicU64,
    refused_logins: AtomicU64,
}

/// The counters of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserCounts {
    /// The name of the user.
    pub user: String,
    /// The current connections of the user.
    pub connections: u64,
    /// The requests of the user, including denied ones.
    pub requests: u64,
    /// The requests that the rules of the user have not allowed.
    pub denied: u64,
    /// How often a client has waited because of `user_max_requests`.
    pub delays: u64,
    /// Logins above `user_max_connections`.
    pub refused_logins: u64,
}

/// Counts a connection of a user until it is dropped.
#[derive(Debug)]
pub(crate) struct UserConnection(pub(crate) Arc<Account>);

impl Accounts {
    /// Adds a connection. `None` if `is_limited` and the user has too many.
    pub(crate) fn connect(
        &self,
        user: &str,
        config: &Config,
        is_limited: bool,
    ) -> Option<UserConnection> {
        let mut accounts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if accounts.len() >= KEPT_MAX && !accounts.contains_key(user) {
            accounts.retain(|_, account| account.connections.load(Relaxed) > 0);
        }
        let account = accounts.entry(user.into()).or_insert_with(|| {
            Arc::new(Account {
                connections_max: user_limit(&config.user_max_connections, user),
                request_ns: user_limit(&config.user_max_requests, user)
                    .map(|rate| 1_000_000_000 / rate),
                ..Account::default()
            })
        });
        if is_limited
            && account.connections_max.is_some_and(|max| account.connections.load(Relaxed) >= max)
        {
            account.refused_logins.fetch_add(1, Relaxed);
            return None;
        }
        account.connections.fetch_add(1, Relaxed);
        Some(UserConnection(Arc::clone(account)))
    }

    /// The counters of all users.
    #[must_use]
    pub fn counts(&self) -> Vec<UserCounts> {
        let counts = |(user, account): (&String, &Arc<Account>)| UserCounts {
            user: user.clone(),
            connections: account.connections.load(Relaxed),
            requests: account.requests.load(Relaxed),
            denied: account.denied.load(Relaxed),
            delays: account.delays.load(Relaxed),
            refused_logins: account.refused_logins.load(Relaxed),
        };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().map(counts).collect()
    }
}

impl Account {
    /// Whether the limit allows another request.
    #[inline]
    pub(crate) fn has_credit(&self, now_us: u64) -> bool {
        self.request_ns.is_none() || self.paid_at_ns.load(Relaxed) <= now_us * 1000 + BURST_NS
    }

    /// Counts a delay, and returns how long a client without credit waits: until half a burst is
    /// available, so that it need not wait again after one request.
    pub(crate) fn delay(&self, now_us: u64) -> Duration {
        self.delays.fetch_add(1, Relaxed);
        Duration::from_nanos(
            self.paid_at_ns.load(Relaxed).saturating_sub(now_us * 1000 + BURST_NS / 2),
        )
    }

    /// Takes the credit for one request.
    #[inline]
    pub(crate) fn pay(&self, now_us: u64) {
        if let Some(cost) = self.request_ns {
            self.paid_at_ns.update(Relaxed, Relaxed, |paid_at| paid_at.max(now_us * 1000) + cost);
        }
    }

    #[inline]
    pub(crate) fn count(&self, requests: u64) {
        self.requests.fetch_add(requests, Relaxed);
    }
}

impl Drop for UserConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_its_rate_and_a_short_burst() {
        let config = Config { user_max_requests: "a=1000".to_owned(), ..Config::default() };
        let account = &Accounts::default().connect("a", &config, true).unwrap().0;
        let (mut now_us, mut requests) = (60_000_000, 0);
        while now_us < 70_000_000 {
            if account.has_credit(now_us) {
                account.pay(now_us);
                requests += 1;
            } else {
                now_us += u64::try_from(account.delay(now_us).as_micros()).unwrap();
            }
        }
        assert!((10_000..=10_101).contains(&requests), "{requests}");
    }
}
