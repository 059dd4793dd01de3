//! Decides about a new connection, makes its handshakes, and passes it to the worker with the least load.
//!
//! ```text
//! connection ─► header of a load balancer ─► TLS ─► online, and below the limit of clients? ─► worker
//! ```
//!
//! Bounds: both handshakes together have `session_auth_timeout`. Above [`HANDSHAKES_MAX`], a new handshake
//! replaces the oldest, so connections that stay silent cannot lock clients out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Addr;
use config::Networks;
use net::acceptor::Accepted;
use net::proxy_header;
use net::socket::{self, AcceptedSocket};
use net::tls::{Tls, TlsServer};
use slog::{Logger, debug, info, warn};
use smallvec::SmallVec;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use crate::audit::{AuditEntry, RefusalKind};
use crate::client::handed_client::Arrival;
use crate::message::client_error::text;
use crate::stats::log_limit::{LinesPerSecond, LogLimit};
use crate::supervisor::places::FreePlace;
use crate::supervisor::{NewClient, SupervisorActor};
use crate::worker::load::least_loaded;
use crate::worker::{ClientSlot, Shared};

const HANDSHAKES_MAX: usize = 1024;

/// The time for the handshakes if `session_auth_timeout` is 0.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

const FAILURES_LOGGED_PER_SECOND: u32 = 10;

/// The kind of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Plain,
    Tls,
    Unix,
}

/// A connection that is ready for a session.
pub(super) struct Admitted {
    pub(super) io: AcceptedSocket,
    pub(super) peer: SocketAddr,
    /// `None` for a Unix socket.
    pub(super) local: Option<SocketAddr>,
    /// The user that the certificate of the client names.
    pub(super) user: Option<String>,
}

/// Admits or refuses new connections, and chooses the worker of each admitted client.
pub(super) struct Admission {
    pub(super) shared: Arc<Shared>,
    /// The supervisors of the workers, in the order of their counters.
    workers: Vec<Addr<SupervisorActor>>,
    tls: Option<TlsServer>,
    load_balancers: Networks,
    /// The running handshakes, by the id of their clients.
    handshakes: RefCell<BTreeMap<u64, AbortHandle>>,
    handshake_ended: Notify,
    descriptor_refusals: RefCell<LogLimit>,
    limit_refusals: RefCell<LogLimit>,
    failures: RefCell<LinesPerSecond>,
    pub(super) log: Logger,
}

impl Admission {
    pub(super) fn new(
        shared: Arc<Shared>,
        workers: Vec<Addr<SupervisorActor>>,
        log: Logger,
    ) -> Self {
        let config = &shared.settings.config;
        let tls = if config.tls_listen.is_empty() {
            None
        } else {
            Tls::installed().server(config.tls_auth_clients)
        };
        Self {
            tls,
            load_balancers: config.load_balancers(),
            handshakes: RefCell::default(),
            handshake_ended: Notify::new(),
            descriptor_refusals: RefCell::default(),
            limit_refusals: RefCell::default(),
            failures: RefCell::default(),
            shared,
            workers,
            log,
        }
    }

    pub(super) fn take(self: &Rc<Self>, client: Accepted, port: Port) {
        let peer = client.peer;
        let is_balanced = port != Port::Unix && self.load_balancers.contains(peer.ip());
        let has_handshake = is_balanced || port == Port::Tls;
        // A client with a handshake is refused only after it, in `admit`, because only then can it
        // read the reason.
        let refusal = if has_handshake { None } else { self.refusal(peer) };
        if let Some(text) = refusal.or_else(|| self.lack_of_descriptors(client.io.as_raw_fd())) {
            if port != Port::Tls {
                // The socket is new, so its buffer has space for these few bytes.
                let _ = (&client.io).write(&encoded(text));
            }
            return;
        }
        let id = self.shared.next_client_id.fetch_add(1, Ordering::Relaxed);
        if !has_handshake {
            let Accepted { io, local, .. } = client;
            return self.start_session(
                Admitted { io: io.into(), peer, local, user: None },
                id,
                None,
            );
        }
        let task = net::spawn(Rc::clone(self).admit(client, id, (is_balanced, port)));
        let mut handshakes = self.handshakes.borrow_mut();
        handshakes.insert(id, task.abort_handle());
        if handshakes.len() > HANDSHAKES_MAX
            && let Some((_, oldest)) = handshakes.pop_first()
        {
            oldest.abort();
            self.shared.handshakes_failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until no handshake is running.
    pub(super) async fn handshakes_ended(&self) {
        while !self.handshakes.borrow().is_empty() {
            self.handshake_ended.notified().await;
        }
    }

    async fn admit(
        self: Rc<Self>,
        Accepted { io, mut peer, local }: Accepted,
        id: u64,
        (is_balanced, port): (bool, Port),
    ) {
        let config = &self.shared.settings.config;
        let limit = Some(config.session_auth_timeout)
            .filter(|limit| !limit.is_zero())
            .unwrap_or(HANDSHAKE_TIMEOUT);
        let handshakes = async {
            let mut io = TcpStream::from_std(io)?;
            if is_balanced {
                peer = proxy_header::read(&mut io).await?.unwrap_or(peer);
            }
            let (mut io, name) = match (port, &self.tls) {
                (Port::Tls, Some(tls)) => tls.accept(io, &encoded(text::TLS_REQUIRED)).await?,
                (Port::Tls, None) => return Err(io::Error::other("there is no certificate")),
                (Port::Plain | Port::Unix, _) => (io.into(), None),
            };
            match self.refusal(peer) {
                Some(text) => io.write_all(&encoded(text)).await?,
                None => {
                    let user = if config.tls_auth_clients_user { name } else { None };
                    let io = socket::hand_over(io)?;
                    self.start_session(Admitted { io, peer, local, user }, id, None);
                }
            }
            Ok(())
        };
        let late = |_| {
            Err(io::Error::other(format!(
                "it has not ended within {}",
                config::duration_text(limit)
            )))
        };
        match timeout(limit, handshakes).await.unwrap_or_else(late) {
            // `NotConnected` means that the peer has left without sending anything. Health checks
            // do that, so it is no failure.
            Err(error) if error.kind() != io::ErrorKind::NotConnected => {
                self.note_failure(peer, &error);
            }
            _ => {}
        }
        self.handshakes.borrow_mut().remove(&id);
        self.handshake_ended.notify_waiters();
    }

    fn note_failure(&self, peer: SocketAddr, error: &io::Error) {
        self.shared.handshakes_failed.fetch_add(1, Ordering::Relaxed);
        if let Some(omitted) = self.failures.borrow_mut().admit(FAILURES_LOGGED_PER_SECOND) {
            info!(self.log, "client refused: its handshake has failed";
                "peer" => %peer, "error" => %error, "omitted_before" => omitted);
        }
        if let Some(audit) = &self.shared.settings.audit {
            let entry = AuditEntry {
                from: peer.to_string(),
                action: "connect".to_owned(),
                ..AuditEntry::default()
            };
            audit.queue(&entry.ended(Some(error.to_string())), Some(RefusalKind::Login));
        }
    }

    /// The error for a client that cannot have a session now.
    fn refusal(&self, peer: SocketAddr) -> Option<&'static str> {
        if !self.shared.lifecycle.has_started() {
            debug!(self.log, "client refused: not online"; "peer" => %peer);
            // A load balancer may not have noticed the restart of this proxy, and still send
            // clients. LOADING is what they would get from a Redis that restarts.
            let is_loading = self.shared.disconnects_on_failure();
            return Some(if is_loading { text::LOADING_NOT_ONLINE } else { text::NOT_ONLINE });
        }
        let limit = self.shared.settings.config.proxy_max_clients;
        let clients = self.shared.clients();
        // A client whose place was claimed still counts until its worker has closed it. So the
        // count may exceed the limit for a moment, by at most half.
        if clients < limit || (clients <= limit + limit / 2 && self.claim_place()) {
            return None;
        }
        if let Some(refused) = self.limit_refusals.borrow_mut().occurred(Instant::now()) {
            warn!(self.log, "clients refused: raise `proxy_max_clients`"; "clients" => refused,
                "limit" => limit, "peer" => %peer);
        }
        self.shared.clients_refused.fetch_add(1, Ordering::Relaxed);
        Some(text::MAX_CLIENTS)
    }

    /// Lets a worker close a client that waits for a slow server. Returns false if there is none.
    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per offered place")]
    fn claim_place(&self) -> bool {
        let Some(worker) = self.shared.places.claim().and_then(|index| self.workers.get(index))
        else {
            return false;
        };
        worker.do_send(FreePlace);
        true
    }

    /// The error for a client whose descriptor is a reserved one. If descriptors are scarce, this
    /// also closes a waiting client or the oldest handshake to free one.
    fn lack_of_descriptors(&self, descriptor: RawFd) -> Option<&'static str> {
        let are_few_left = self.shared.places.note_descriptor(descriptor);
        if are_few_left {
            self.claim_place();
        }
        if !self.shared.places.is_reserved(descriptor) {
            return None;
        }
        if let Some(refused) = self.descriptor_refusals.borrow_mut().occurred(Instant::now()) {
            warn!(self.log, "clients refused: the remaining file descriptors are reserved for \
                backends and the admin api; raise the limit of open files or lower \
                `proxy_max_clients`"; "clients" => refused);
        }
        // The next client gets the descriptor of the oldest handshake.
        if let Some((_, oldest)) = self.handshakes.borrow_mut().pop_first() {
            oldest.abort();
        }
        self.shared.clients_refused.fetch_add(1, Ordering::Relaxed);
        Some(text::MAX_CLIENTS)
    }

    /// Starts a session on the worker with the least load.
    #[expect(clippy::disallowed_methods, reason = "BOUND: proxy_max_clients")]
    pub(super) fn start_session(&self, client: Admitted, id: u64, handed: Option<Box<Arrival>>) {
        let Admitted { io, peer, local, user } = client;
        let loads = self
            .shared
            .counters
            .iter()
            .map(|worker| (worker.clients.load(Ordering::Relaxed) as u64, worker.busy.value()));
        // A worker receives the messages of a Redis Cluster from one node. For a subscriber that is
        // handed over, this node must stay the same, so it gets the worker with its old index.
        let subscriber = handed.as_ref().and_then(|handed| handed.subscriber.as_ref());
        let index = subscriber
            .filter(|subscriber| subscriber.subscriptions.source.is_some())
            .and_then(|subscriber| subscriber.subscriptions.worker.checked_rem(self.workers.len()))
            .unwrap_or_else(|| least_loaded(&loads.collect::<SmallVec<_, 16>>()));
        let counters = self.shared.counters.get(index).map(Arc::clone);
        if let (Some(worker), Some(counters)) = (self.workers.get(index), counters) {
            let slot = ClientSlot::take(counters);
            let local = local.unwrap_or(self.shared.listen);
            worker.do_send(NewClient { io, peer, local, id, slot, user, handed });
        }
    }
}

fn encoded(error: &str) -> Vec<u8> {
    let mut reply = Vec::new();
    resp::encode::error(&mut reply, error);
    reply
}
