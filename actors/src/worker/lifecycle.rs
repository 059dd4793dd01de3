//! The lifecycle of the proxy: starting, online, draining, stopping.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// The state of the proxy: waiting for its slots, online, or stopping.
#[derive(Debug, Default)]
pub struct Lifecycle {
    /// The proxy has gone online. It stays set while the proxy stops.
    has_started: AtomicBool,
    is_draining: AtomicBool,
    is_closed: AtomicBool,
    online: Notify,
    draining: Notify,
    closed: Notify,
}

impl Lifecycle {
    /// True between [`Lifecycle::go_online`] and [`Lifecycle::stop`]. Clients that connect earlier get
    /// an error.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.has_started() && !self.is_closed()
    }

    /// True after [`Lifecycle::go_online`], also while the proxy stops. The proxy accepts clients until it
    /// has stopped, because other programs may still direct clients to it.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// True after [`Lifecycle::stop`].
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Accepts clients from now on. Further calls have no effect.
    pub fn go_online(&self) {
        self.has_started.store(true, Ordering::Relaxed);
        self.online.notify_waiters();
    }

    /// Waits for [`Lifecycle::go_online`]; returns at once if it was already called.
    pub async fn started(&self) {
        // ORDER: the wait begins before the check, so that no notification in between is missed.
        let notified = self.online.notified();
        if !self.has_started() {
            notified.await;
        }
    }

    /// Lets clients use other proxies: this one is not listed for them any more, but serves those that it has.
    pub fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        self.draining.notify_waiters();
    }

    /// True after [`Lifecycle::drain`].
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Waits until draining begins ([`Lifecycle::drain`]), not until the clients have left. Returns
    /// at once if it has begun.
    pub async fn wait_for_draining(&self) {
        // ORDER: the wait begins before the check, so that no notification in between is missed.
        let notified = self.draining.notified();
        if !self.is_draining() {
            notified.await;
        }
    }

    /// Stops the proxy.
    pub fn stop(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.closed.notify_one();
    }

    /// Waits for [`Lifecycle::stop`].
    pub async fn stopped(&self) {
        self.closed.notified().await;
    }
}
