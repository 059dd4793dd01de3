//! A client that increments a key through a proxy as fast as possible, and counts the results.
//!
//! The values on the servers show which server the proxy has used, and until when. The client
//! continues after errors, and connects again when its connection is closed.
//!
//! For a test of lost writes, it sets new keys instead, and records those that were acknowledged.
//!
//! Bounds: one thread, one request in flight.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::proxy::KeywayProxy;
use crate::raw_client::RawClient;
use crate::redis_server::RedisServer;
use crate::wait::{DEADLINE, Deadline, let_pass, wait_until};

/// The pause between new keys: much shorter than the second between two observations of a dashboard.
const PAUSE: Duration = Duration::from_millis(20);

/// A client that writes in its own thread.
#[derive(Debug)]
pub struct CountingClient {
    proxy: SocketAddr,
    key: String,
    has_new_keys: bool,
    /// The acknowledged ones. Locked while a request is in flight.
    new_keys: Mutex<Vec<String>>,
    has_ended: AtomicBool,
    successes: AtomicU64,
    errors: AtomicU64,
}

impl CountingClient {
    /// Creates a client for a proxy and a key.
    #[must_use]
    pub fn new(proxy: &KeywayProxy, key: &str) -> Self {
        Self { has_new_keys: false, ..Self::with_new_keys(proxy.addr(), key) }
    }

    /// Creates a client that sets new keys with this prefix, each to its own name.
    #[must_use]
    pub fn with_new_keys(proxy: SocketAddr, prefix: &str) -> Self {
        Self {
            proxy,
            key: prefix.to_owned(),
            has_new_keys: true,
            new_keys: Mutex::default(),
            has_ended: AtomicBool::new(false),
            successes: AtomicU64::new(0),
            errors: AtomicU64::new(0),
        }
    }

    /// Writes while a function runs.
    ///
    /// # Panics
    /// When that panics.
    pub fn run(&self, happening: impl FnOnce()) {
        thread::scope(|scope| {
            scope.spawn(|| self.count());
            let happened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(happening));
            self.has_ended.store(true, Ordering::SeqCst);
            if let Err(panic) = happened {
                std::panic::resume_unwind(panic);
            }
        });
    }

    /// The new keys that were acknowledged.
    #[must_use]
    pub fn new_keys(&self) -> Vec<String> {
        self.new_keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Runs a function while no request is in flight.
    pub fn while_idle(&self, happening: impl FnOnce()) {
        let _idle = self.new_keys.lock();
        happening();
    }

    fn count(&self) {
        let mut connection: Option<RawClient> = None;
        while !self.has_ended.load(Ordering::SeqCst) {
            let open = connection.take().map_or_else(|| RawClient::try_connect(self.proxy), Ok);
            let written = open.and_then(|mut client| {
                let is_acknowledged = self.write(&mut client)?;
                connection = Some(client);
                Ok(is_acknowledged)
            });
            let number = if written.unwrap_or(false) { &self.successes } else { &self.errors };
            number.fetch_add(1, Ordering::SeqCst);
            if self.has_new_keys {
                let_pass(PAUSE);
            }
        }
    }

    /// True if the write is acknowledged.
    fn write(&self, client: &mut RawClient) -> std::io::Result<bool> {
        let mut new_keys = self.new_keys.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.has_new_keys {
            return Ok(client.try_command(&["INCR", &self.key])?.starts_with(b":"));
        }
        let key = format!("{}{}", self.key, self.successes() + self.errors());
        let reply = client.command(&["SET", &key, &key]);
        let is_acknowledged = reply == b"+OK\r\n";
        new_keys.extend(is_acknowledged.then_some(key));
        Ok(is_acknowledged)
    }

    /// The number of successful requests.
    #[must_use]
    pub fn successes(&self) -> u64 {
        self.successes.load(Ordering::SeqCst)
    }

    /// The number of requests with an error or without a reply.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.errors.load(Ordering::SeqCst)
    }

    /// Waits until this number of further requests has succeeded.
    ///
    /// # Panics
    /// When they are not in time.
    pub fn wait_more(&self, count: u64) {
        let wanted = self.successes() + count;
        wait_until("further requests succeed", DEADLINE, || match self.successes() {
            seen if seen >= wanted => Ok(()),
            seen => Err((seen, self.errors())),
        });
    }

    /// Waits until another request fails, and returns how long it took.
    ///
    /// # Panics
    /// When none does in time.
    pub fn wait_refused(&self, deadline: Duration) -> Duration {
        let (before, clock) = (self.errors(), Deadline::after(deadline));
        wait_until("a request fails", deadline, || match self.errors() {
            seen if seen > before => Ok(()),
            _ => Err(self.successes()),
        });
        clock.elapsed()
    }

    /// Returns the value of the key on a server.
    ///
    /// # Panics
    /// When the server does not answer.
    #[must_use]
    pub fn value(&self, server: &RedisServer) -> String {
        server.client().text(&["GET", &self.key])
    }
}
