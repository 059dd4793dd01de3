//! The thread of a service: follows the orders of its owner, and accepts clients.
//!
//! ```text
//! waits until the old process has stopped accepting ──► serves ──► closes its port, and waits for its connections ──► ends
//! ```

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use net::acceptor::Acceptor;
use samaritan::Service;
use slog::{Logger, info, warn};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::copy::Buffer;
use crate::endpoints::Endpoints;
use crate::health::Checks;
use crate::stats::{RelayStats, count};
use crate::{Inherited, Limits, Order, connection};

/// The pause after a failure to accept, for example without free files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The log has at most one line about clients that were not accepted in this time.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// What all connections of a service use.
pub(crate) struct Shared {
    pub(crate) endpoints: RefCell<Endpoints>,
    pub(crate) buffer: Buffer,
    pub(crate) limits: Limits,
    pub(crate) stats: Arc<RelayStats>,
    pub(crate) log: Logger,
}

struct Running {
    shared: Rc<Shared>,
    checks: Checks,
    connections: JoinSet<()>,
    warned_at: Option<Instant>,
}

/// Runs a service until it has stopped, or its owner is gone.
pub(crate) async fn run(
    orders: &mut watch::Receiver<Order>,
    limits: Limits,
    inherited: Inherited,
    stats: Arc<RelayStats>,
    log: Logger,
) {
    let shared = Rc::new(Shared {
        endpoints: RefCell::default(),
        buffer: Buffer::default(),
        limits,
        stats,
        log,
    });
    let mut running =
        Running { shared, checks: Checks::default(), connections: JoinSet::new(), warned_at: None };
    let Inherited { mut is_serving, mut unhealthy } = inherited;
    loop {
        let order = orders.borrow_and_update().clone();
        let follow = async {
            match order {
                Order::Serve(service, listener) => {
                    running.update(&service, &std::mem::take(&mut unhealthy));
                    if let Some(is_serving) = &mut is_serving
                        && is_serving.wait_for(|is_serving| *is_serving).await.is_err()
                    {
                        // This process has failed to replace the old one.
                        return;
                    }
                    running.serve(&service, &listener).await;
                }
                Order::Stop(deadline) => running.finish(deadline).await,
            }
        };
        tokio::select! {
            biased;
            changed = orders.changed() => if changed.is_err() { return },
            () = follow => return,
        }
    }
}

impl Running {
    /// Uses other endpoints and checks. The `unhealthy` ones begin with that verdict.
    fn update(&mut self, service: &Service, unhealthy: &[SocketAddr]) {
        let mut endpoints = self.shared.endpoints.borrow_mut();
        endpoints.update(&service.endpoints);
        let all = endpoints.stats();
        for endpoint in all.iter().filter(|endpoint| unhealthy.contains(&endpoint.addr)) {
            endpoint.set_healthy(Some(false));
        }
        self.checks.update(service.config.health_check.as_ref(), &all, &self.shared.log);
        self.shared.stats.set_endpoints(all);
    }

    /// Accepts clients, without end.
    async fn serve(&mut self, service: &Arc<Service>, listener: &TcpListener) {
        loop {
            let Err(error) = self.accept_all(service, listener).await;
            self.warn_rarely(&error.to_string());
            sleep(ACCEPT_PAUSE).await;
        }
    }

    async fn accept_all(
        &mut self,
        service: &Arc<Service>,
        listener: &TcpListener,
    ) -> io::Result<!> {
        let listener = tokio::net::TcpListener::from_std(listener.try_clone()?)?;
        let mut acceptor = Acceptor::new(listener, self.shared.limits.client_keepalive)?;
        loop {
            tokio::select! {
                // Ended connections are removed first, so that they do not count against the limit
                // for the next client.
                biased;
                Some(_) = self.connections.join_next() => {}
                accepted = poll_fn(|cx| acceptor.poll_accept(cx)) => {
                    self.admit(accepted?.io, service)?;
                }
            }
        }
    }

    /// Serves a new client, or closes it at a limit.
    fn admit(&mut self, client: std::net::TcpStream, service: &Arc<Service>) -> io::Result<()> {
        let limits = self.shared.limits;
        let open = self.connections.len();
        let own_limit = service.config.listener.connection_limit as usize;
        let refusal = if own_limit > 0 && open >= own_limit {
            "the service has reached its `connection_limit`"
        } else if open >= limits.connections_max || client.as_raw_fd() >= limits.descriptor_end {
            "too few open files: raise the hard limit (`ulimit -Hn`, `LimitNOFILE=` of systemd)"
        } else {
            let client = TcpStream::from_std(client)?;
            let shared = Rc::clone(&self.shared);
            let service = Arc::clone(service);
            self.connections.spawn_local(async move {
                connection::serve(client, &shared, &service.config).await;
            });
            return Ok(());
        };
        count(&self.shared.stats.restricted, 1);
        self.warn_rarely(refusal);
        Ok(())
    }

    fn warn_rarely(&mut self, reason: &str) {
        if self.warned_at.is_none_or(|warned| warned.elapsed() >= WARNING_PERIOD) {
            self.warned_at = Some(Instant::now());
            warn!(self.shared.log, "clients are not accepted"; "reason" => reason);
        }
    }

    /// Waits until the last connection has ended, or the deadline.
    async fn finish(&mut self, deadline: Instant) {
        self.checks = Checks::default();
        let log = &self.shared.log;
        if !self.connections.is_empty() {
            let seconds = deadline.saturating_duration_since(Instant::now()).as_secs_f64().round();
            info!(log, "the port is closed, and the open connections are served until they end";
                "connections" => self.connections.len(), "seconds_max" => seconds);
        }
        loop {
            tokio::select! {
                biased;
                ended = self.connections.join_next() => if ended.is_none() { return },
                () = sleep_until(deadline) => break,
            }
        }
        info!(log, "the remaining connections are closed"; "connections" => self.connections.len());
    }
}
