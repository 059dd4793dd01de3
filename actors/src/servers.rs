//! Requests that the proxy itself sends to servers, for commands that need more than one request.
//!
//! ```text
//! SessionActor ─► async function of a command ─┬─ forward ───► RouterActor ─► BackendConnActor
//!                        │                     ├─ ask_all ───► the same, for every server
//!                        ▼                     ├─ ask_apart ─► a new connection to every server
//!                 Reply::Local                  └─ reserve ───► RouterActor
//!                                                  connect ───► a connection for this client alone
//! ```
//!
//! * [`Servers::forward`] and [`Servers::ask_all`] use the shared connections. Such a request must
//!   not change the state of a connection.
//! * [`Servers::ask_apart`] is for requests that block, or that a server must execute while a script runs.
//! * [`Servers::connect`] returns a connection for one client, for transactions and blocking
//!   commands. Its [`Reservation`] makes sure that no slot gets another server in between: see
//!   `router/reservations.rs`.
//!
//! Bounds: every request on a shared connection has the deadlines of the requests of clients. A
//! session runs one such command at a time.

mod answers;
mod apart;
mod conversation;
mod dedicated;
mod processes;
mod replicas;
pub(crate) mod script_monitor;
pub(crate) mod script_observer;
mod scripts;
pub(crate) mod survey;
mod unchecked_conns;
pub(crate) mod unit_check;

use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use bytes::Bytes;
use command::{Access, Command};
use net::ClientError;
use routing::placement::Placement;
use routing::{BackendAddr, SlotId};
use smallvec::SmallVec;
use tokio::time::{Instant, sleep};

use crate::backend_conn::{ASKING, ConnMode, DISCARDED};
use crate::message::client_error::RequestFailure;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::ReplyTo;
use crate::message::reply::Ticket;
pub(crate) use crate::message::request_keys::RequestKeys;
use crate::message::route_batch::{RouteBatch, RouteRequest};
use crate::router::RouterActor;
use crate::router::named::AskBackend;
use crate::router::outages::QueryHold;
use crate::router::reservations::ReserveSlots;
use crate::router::server_list::QueryServers;
use crate::worker::Worker;
use answers::{AnswerLimits, Answers};
pub(crate) use conversation::Conversation;
pub(crate) use dedicated::DedicatedConn;
pub(crate) use replicas::ReservedServers;

pub(crate) use crate::router::reservations::{Recall, Reservation};
pub(crate) use crate::server_state::slot_owners::ServerList;

/// The pause before the router is asked again for a slot that is held.
const HELD_PAUSE: Duration = Duration::from_millis(5);

/// How long to wait for a slot that is held, for example while it gets another server. `failover_hold` is
/// added to this time.
const HELD_TIMEOUT: Duration = Duration::from_secs(10);

/// A request that has waited this long for its connection, such as in the queue of TLS handshakes,
/// counts as held. A shorter wait is a part of sending it, which a client may not await.
const SLOW_OPENING: Duration = Duration::from_secs(1);

/// The pause before a request that a node of a Redis Cluster has refused is sent again.
const REDIRECTED_PAUSE: Duration = Duration::from_millis(100);

/// The errors of a replica for requests without keys, which it does not redirect.
const REPLICA_ERRORS: [&[u8]; 2] = [b"-READONLY ", b"-ERR WAIT cannot be used with replica"];

/// How many times a request waits [`REDIRECTED_PAUSE`] for the new primary after one of the
/// [`REPLICA_ERRORS`].
const FAILOVER_TRIES_MAX: usize = 30;

/// How often a redirected request is sent.
pub(crate) const REDIRECTED_TRIES_MAX: usize = 100;

/// The errors of a node that does not have the slot, or not all of its keys.
const REDIRECTIONS: [&[u8]; 3] = [b"MOVED ", b"ASK ", b"TRYAGAIN "];

/// The servers of this proxy, from the view of one client.
#[derive(Clone)]
pub(crate) struct Servers {
    worker: Rc<Worker>,
    router: Addr<RouterActor>,
    /// The selected database and the protocol version of the client.
    mode: ConnMode,
    /// The client, if its requests are to be dropped when it gives up while their slots are held.
    client: Option<ReplyTo>,
    /// When the command began. The client has waited since then, also in a second attempt.
    begun_ms: u64,
}

impl Servers {
    pub(crate) fn new(worker: &Rc<Worker>, router: &Addr<RouterActor>, mode: ConnMode) -> Self {
        let begun_ms = worker.clock.now_ms();
        Self { worker: Rc::clone(worker), router: router.clone(), mode, client: None, begun_ms }
    }

    pub(crate) fn for_client(self, client: &ReplyTo) -> Self {
        Self { client: Some(client.clone()), ..self }
    }

    /// Sends an encoded request to a server of its slot, like a request of a client. Returns the encoded
    /// reply in RESP2, which may be an error of the server or of the proxy.
    pub(crate) async fn forward(&self, slot: SlotId, access: Access, request: Bytes) -> Bytes {
        self.forward_in(ConnMode::own(self.mode.database), slot, access, request).await
    }

    /// Sends encoded requests to the servers of their slots at the same time. Returns their encoded replies
    /// in RESP2.
    pub(crate) async fn forward_each<'r>(
        &self,
        access: Access,
        requests: impl Iterator<Item = (SlotId, &'r [u8])>,
    ) -> Vec<Bytes> {
        self.forward_each_in(ConnMode::own(self.mode.database), access, requests).await
    }

    /// As [`Servers::forward_each`], on the connections of a mode.
    pub(crate) async fn forward_each_in<'r>(
        &self,
        mode: ConnMode,
        access: Access,
        requests: impl Iterator<Item = (SlotId, &'r [u8])>,
    ) -> Vec<Bytes> {
        let mut data = Vec::new();
        let requests: SmallVec<_, 1> = (0_u32..)
            .zip(requests)
            .map(|(number, (slot, request))| {
                let start = u32::try_from(data.len()).unwrap_or(u32::MAX);
                data.extend_from_slice(request);
                RouteRequest {
                    ticket: Ticket::from_number(number),
                    start,
                    len: u32::try_from(request.len()).unwrap_or(u32::MAX),
                    slot,
                    access,
                    reply: ExpectedReply::FIRST,
                    is_script: false,
                    is_unit: false,
                    more_replies: 0,
                    fan_out: None,
                }
            })
            .collect();
        let (reply_to, answers) = Answers::collect(requests.len(), self.answer_limits());
        self.worker.io.batches.send(RouteBatch {
            reply_to,
            mode,
            data: Bytes::from(data),
            requests,
        });
        answers.await
    }

    /// Sends a request of the client to the primary of its slot. Returns the encoded reply in the protocol
    /// version of the client.
    pub(crate) async fn forward_for_client(&self, slot: SlotId, request: Bytes) -> Bytes {
        self.forward_in(self.mode, slot, Access::Write, request).await
    }

    async fn forward_in(
        &self,
        mode: ConnMode,
        slot: SlotId,
        access: Access,
        request: Bytes,
    ) -> Bytes {
        let (reply_to, answers) = Answers::collect(1, self.answer_limits());
        let request_len = u32::try_from(request.len()).unwrap_or(u32::MAX);
        let commands = &self.worker.commands;
        let command = self.worker.with_args(&request, |args| commands.lookup(args.get(0)?));
        self.worker.io.batches.send(RouteBatch {
            reply_to,
            mode,
            data: request,
            requests: SmallVec::from([RouteRequest {
                ticket: Ticket::from_number(0),
                start: 0,
                len: request_len,
                slot,
                access,
                is_script: command.flatten().is_some_and(Command::runs_script),
                is_unit: false,
                more_replies: 0,
                reply: ExpectedReply::FIRST,
                fan_out: None,
            }]),
        });
        answers.await.pop().unwrap_or_default()
    }

    /// The servers that have slots.
    ///
    /// # Errors
    /// Some slots are held for too long.
    pub(crate) async fn list(&self) -> Result<ServerList, RequestFailure> {
        self.until_not_held(|| QueryServers).await
    }

    /// Like [`Self::list`], but waits while keys move for new placement rules. A command over all
    /// keys would miss those keys.
    pub(crate) async fn list_for_keys(&self) -> Result<ServerList, RequestFailure> {
        loop {
            let list = self.list().await?;
            match self.worker.servers.rules_wait_end_ms.get() {
                None => return Ok(list),
                Some(_) if self.worker.waits_for_rules() => sleep(HELD_PAUSE).await,
                Some(_) => return Err(RequestFailure::RulesChange),
            }
        }
    }

    /// Sends an encoded request to some servers at the same time. Returns their encoded replies in the
    /// same order.
    pub(crate) async fn ask_all(&self, servers: &[BackendAddr], request: &Bytes) -> Vec<Bytes> {
        self.ask_in_mode(ConnMode::own(self.mode.database), servers, request, 0).await
    }

    /// As [`Servers::ask_all`], with replies in the protocol version of the client.
    pub(crate) async fn ask_all_for_client(
        &self,
        servers: &[BackendAddr],
        request: &Bytes,
    ) -> Vec<Bytes> {
        self.ask_in_mode(self.mode, servers, request, 0).await
    }

    /// Sends several encoded requests to the connection that this client alone uses, because it has enabled
    /// tracking. They are sent completely or not at all. Returns their replies, back to back, or one error.
    pub(crate) async fn ask_on_tracking_conn(
        &self,
        server: &BackendAddr,
        requests: &Bytes,
        requests_len: u16,
    ) -> Bytes {
        debug_assert!(self.mode.tracking.is_some(), "other connections are shared");
        let servers = std::slice::from_ref(server);
        let more = requests_len.saturating_sub(1);
        self.ask_in_mode(self.mode, servers, requests, more).await.pop().unwrap_or_default()
    }

    /// Sends ASKING and an encoded request to a node of a Redis Cluster. Returns both replies, or one error.
    pub(crate) async fn ask_importing(&self, node: &BackendAddr, request: &[u8]) -> Bytes {
        let mode = ConnMode::own(self.mode.database);
        let requests = [ASKING, request].concat().into();
        self.ask_in_mode(mode, std::slice::from_ref(node), &requests, 1)
            .await
            .pop()
            .unwrap_or_default()
    }

    /// Whether a node of a Redis Cluster has refused a request because another one has its slot. If
    /// so, this requests a query of the slots and pauses, so that the caller's next attempt can use
    /// the new table.
    pub(crate) async fn is_redirected(&self, reply: &[u8]) -> bool {
        let refusal = reply.strip_prefix(DISCARDED).or_else(|| reply.strip_prefix(b"-"));
        let is_redirected = self.worker.servers.is_cluster
            && refusal.is_some_and(|text| REDIRECTIONS.iter().any(|code| text.starts_with(code)));
        if is_redirected {
            self.worker.shared.redirects.suspect();
            sleep(REDIRECTED_PAUSE).await;
        }
        is_redirected
    }

    /// If a reply says that a primary of a Redis Cluster has become a replica, waits until the servers differ from `list`. Returns
    /// whether they do.
    pub(crate) async fn follow_failover(&self, list: &ServerList, reply: &[u8]) -> bool {
        if !self.worker.servers.is_cluster
            || !REPLICA_ERRORS.iter().any(|text| reply.starts_with(text))
        {
            return false;
        }
        for _ in 0..FAILOVER_TRIES_MAX {
            self.worker.shared.redirects.suspect();
            sleep(REDIRECTED_PAUSE).await;
            if self.list().await.is_ok_and(|new| new.digest != list.digest) {
                return true;
            }
        }
        false
    }

    /// Empties the cache of a client that has enabled tracking.
    pub(crate) fn invalidate_all(&self) {
        if let Some(client) = self.mode.tracking.and_then(|id| self.worker.tracking.get(id)) {
            client.invalidate_all();
        }
    }

    /// Whether the client has a connection of its own, because it has enabled tracking.
    pub(crate) fn is_tracking(&self) -> bool {
        self.mode.tracking.is_some()
    }

    #[expect(clippy::disallowed_methods, reason = "BOUND: one request per server")]
    async fn ask_in_mode(
        &self,
        mode: ConnMode,
        servers: &[BackendAddr],
        request: &Bytes,
        more_replies: u16,
    ) -> Vec<Bytes> {
        let (reply_to, answers) = Answers::collect(servers.len(), self.answer_limits());
        for (number, addr) in (0_u32..).zip(servers) {
            self.router.do_send(AskBackend {
                reply_to: reply_to.clone(),
                ticket: Ticket::from_number(number),
                mode,
                reply: ExpectedReply::FIRST,
                addr: Bytes::copy_from_slice(addr.as_str().as_bytes()),
                frame: request.clone(),
                more_replies,
            });
        }
        answers.await
    }

    /// Sends an encoded request to one server. Returns its encoded reply.
    pub(crate) async fn ask(&self, server: &BackendAddr, request: &Bytes) -> Bytes {
        self.ask_all(std::slice::from_ref(server), request).await.pop().unwrap_or_default()
    }

    /// The maximum size of a reply to the client.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.worker.settings.config.session_output_bytes_max
    }

    fn answer_limits(&self) -> AnswerLimits {
        AnswerLimits { dialect: self.worker.commands.dialect(), bytes_max: self.reply_bytes_max() }
    }

    /// Reserves the server of some slots for requests on a connection of its own.
    ///
    /// # Errors
    /// A slot has no server, is held for too long, or is on another server than the others.
    pub(crate) async fn reserve(&self, slots: &[SlotId]) -> Result<Reservation, RequestFailure> {
        let reserve =
            || ReserveSlots { slots: slots.to_vec(), rule_changes: None, may_split: false };
        self.until_not_held(reserve).await?.pop().ok_or(RequestFailure::SlotOffline)
    }

    pub(crate) fn worker(&self) -> &Worker {
        &self.worker
    }

    /// Where keys lie at the moment.
    pub(crate) fn placement(&self) -> Placement {
        self.worker.servers.placement.borrow().clone()
    }

    /// The current slot of a key in the database of the client.
    pub(crate) fn slot_of(&self, key: &[u8]) -> SlotId {
        self.worker.slot_of(self.mode.database, key)
    }

    /// Whether a server of the list serves a key that it has.
    pub(crate) fn is_served(&self, list: &ServerList, server: &BackendAddr, key: &[u8]) -> bool {
        list.layout.of(self.worker.current_slot_of(self.mode.database, key)).contains(server)
    }

    /// The current slot of each key.
    pub(crate) fn slots_of(&self, keys: &RequestKeys) -> Vec<SlotId> {
        keys.with_databases(self.mode.database)
            .map(|(database, key)| self.worker.slot_of(database, key))
            .collect()
    }

    /// Reserves the server of some keys, or each of their servers if the request `may_split`.
    ///
    /// # Errors
    /// A slot has no server, is held for too long, or is on another server than the others.
    pub(crate) async fn reserve_keys(
        &self,
        keys: &RequestKeys,
        may_split: bool,
    ) -> Result<Vec<Reservation>, RequestFailure> {
        let rule_changes = || Some(self.worker.servers.rule_changes.get());
        let reserve = || ReserveSlots {
            slots: if keys.names.is_empty() {
                vec![self.worker.with_slots(self.mode.database, |slots| slots.slot_without_key())]
            } else {
                self.slots_of(keys)
            },
            rule_changes: rule_changes(),
            may_split,
        };
        let reservations = self.until_not_held(reserve).await?;
        self.check_client()?;
        Ok(reservations)
    }

    /// Fails if the client has given up while its request was waiting.
    fn check_client(&self) -> Result<(), RequestFailure> {
        // INVARIANT R-8: a request is not sent if its client has given up while it was held.
        if self.client.as_ref().is_some_and(|client| client.has_given_up(self.begun_ms)) {
            self.worker.counters.abandoned_requests_total.add(1);
            return Err(RequestFailure::HeldTooLong);
        }
        Ok(())
    }

    /// The database and the protocol version that the client has selected.
    pub(crate) fn mode(&self) -> ConnMode {
        self.mode.untracked()
    }

    /// The time limit for a reply on a connection of its own.
    pub(crate) fn reply_timeout(&self) -> Duration {
        self.worker.reply_timeout()
    }

    /// Opens a connection to the server of a reservation, for this client alone.
    ///
    /// # Errors
    /// The server cannot be reached, or the client has given up.
    pub(crate) async fn connect(
        &self,
        reservation: Reservation,
    ) -> Result<DedicatedConn, RequestFailure> {
        let begun = Instant::now();
        let conn = DedicatedConn::open(&self.worker, reservation, self.mode()).await?;
        if begun.elapsed() >= SLOW_OPENING {
            self.check_client()?;
        }
        Ok(conn)
    }

    /// How long a request may wait for the successor of a primary that it cannot reach.
    pub(crate) async fn remaining_hold(&self, primary: &BackendAddr) -> Duration {
        self.router.send(QueryHold(primary.clone())).await.unwrap_or_default()
    }

    /// Asks the router until the slots are not held any more.
    async fn until_not_held<M, T>(&self, message: impl Fn() -> M) -> Result<T, RequestFailure>
    where
        M: actix::Message<Result = Result<T, RequestFailure>> + Send + 'static,
        T: Send + 'static,
        RouterActor: actix::Handler<M>,
    {
        let mut deadline = None;
        loop {
            match self.router.send(message()).await {
                Ok(Err(RequestFailure::SlotHeld)) => {}
                Ok(answer) => return answer,
                Err(_) => return Err(RequestFailure::ProxyTimeout),
            }
            let deadline = *deadline.get_or_insert_with(|| {
                let hold_ms = self.worker.shared.expected_primaries.longest_hold_ms();
                Instant::now() + HELD_TIMEOUT + Duration::from_millis(hold_ms)
            });
            if Instant::now() >= deadline && !self.worker.waits_for_rules() {
                return Err(RequestFailure::HeldTooLong);
            }
            sleep(HELD_PAUSE).await;
        }
    }
}

/// The failure of a request that was sent.
pub(crate) fn failed(error: &ClientError) -> RequestFailure {
    match error {
        ClientError::Timeout(_) => RequestFailure::BackendTimeout,
        ClientError::Protocol(_) | ClientError::ReplyTooLarge(_) => RequestFailure::BackendGarbled,
        ClientError::Io(_)
        | ClientError::Closed
        | ClientError::NoData(_)
        | ClientError::Restarted
        | ClientError::Refused { .. } => RequestFailure::BackendLost,
    }
}
