//! The services of a `samaritan.yaml` with `protocol: TCP`. Their bytes pass unchanged, and never meet the path for Redis.
//!
//! ```text
//! client ──► service.rs: accepts ──► connection.rs: connects ──► copy.rs: relays both ways ──► endpoint
//!                                         │ asks                                                  ▲
//!                                    endpoints.rs: chooses ◄── health.rs: checks, with probe.rs ──┘
//! ```
//!
//! Each service has one thread. Its owner controls it with a [`Relay`], and other threads read its [`RelayStats`].
//!
//! Bounds: [`Limits`] for the number of connections. An idle connection has no buffer, and a busy one at most one read per
//! direction. Every wait ends with the `connect_timeout` or the `idle_timeout` of the service.

mod connection;
mod copy;
mod endpoint_watch;
mod endpoints;
mod health;
mod probe;
mod service;
mod stats;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;

use samaritan::Service;
use slog::Logger;
use tokio::sync::watch;
use tokio::task::LocalSet;
use tokio::time::Instant;

pub use self::stats::{EndpointStats, RelayStats, SideStats};

/// What the process allows each service.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The most connections, whatever the `connection_limit` of the service is.
    pub connections_max: usize,
    /// A client with this file descriptor or a higher one is closed, so that all services together leave some free.
    pub descriptor_end: RawFd,
    /// The period of TCP keepalive towards clients. Zero turns it off.
    pub client_keepalive: Duration,
    /// The period of TCP keepalive towards endpoints. Zero turns it off.
    pub server_keepalive: Duration,
}

/// What a service takes over from the process that this one replaces.
#[derive(Default)]
pub struct Inherited {
    /// The service accepts no client until this is true. So the old process loses none if this one fails.
    pub is_serving: Option<watch::Receiver<bool>>,
    /// The endpoints that it has found unhealthy.
    pub unhealthy: Vec<SocketAddr>,
}

/// What the thread of a service should do.
#[derive(Clone)]
enum Order {
    Serve(Arc<Service>, Arc<TcpListener>),
    /// Close the port now, and the remaining connections at this time.
    Stop(Instant),
}

/// A running service. Dropping it closes all its connections at once.
pub struct Relay {
    orders: watch::Sender<Order>,
    stats: Arc<RelayStats>,
}

impl Relay {
    /// Starts the thread of a service, which accepts the clients of a bound socket.
    ///
    /// # Errors
    /// The system has no further thread or file.
    pub fn start(
        service: Service,
        listener: Arc<TcpListener>,
        limits: Limits,
        inherited: Inherited,
        log: Logger,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (orders, mut receiver) = watch::channel(Order::Serve(Arc::new(service), listener));
        let stats = Arc::<RelayStats>::default();
        let own_stats = Arc::clone(&stats);
        let run = move || {
            let tasks = LocalSet::new();
            tasks
                .block_on(&runtime, service::run(&mut receiver, limits, inherited, own_stats, log));
            // ORDER: the process may exit when the receiver is gone, so the connections are closed before.
            drop(tasks);
            drop(receiver);
        };
        std::thread::Builder::new().name("relay".to_owned()).spawn(run)?;
        Ok(Self { orders, stats })
    }

    /// Changes its settings, its endpoints or its socket. Open connections stay as they are.
    pub fn update(&self, service: Service, listener: Arc<TcpListener>) {
        self.orders.send_replace(Order::Serve(Arc::new(service), listener));
    }

    /// Closes its port, and serves the open connections for at most this long. A later call can only shorten that time.
    pub fn stop(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        self.orders.send_modify(|order| match order {
            Order::Stop(earlier) => *earlier = deadline.min(*earlier),
            Order::Serve(..) => *order = Order::Stop(deadline),
        });
    }

    /// Waits until it has stopped, and its last connection has ended.
    pub async fn ended(&self) {
        self.orders.closed().await;
    }

    /// Its counters.
    #[must_use]
    pub fn stats(&self) -> &Arc<RelayStats> {
        &self.stats
    }
}
