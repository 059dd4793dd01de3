//! The router: has the slot table of its worker and sends each request to the backend of its slot.
//!
//! A batch of a session becomes at most one batch per backend connection. A request whose keys belong
//! to several backends is split into one part per backend (`command::FanOutRequest`). The session
//! receives the rule for merging the replies before the first part is sent.
//!
//! The router opens connections on first use: one per backend, role, database and protocol version, and
//! further ones for sessions with large replies or deep pipelines (`expected_reply`). Requests of a slot that is held,
//! because it is locked or its assignment changes, are parked and sent later in the same order, as are those
//! for a lost or silent primary (`outages`, `returned`). Requests of a migrating slot go to the migrator, which returns them when their keys have arrived at the target.
//!
//! | message        | from            | effect                                                     |
//! |----------------|-----------------|------------------------------------------------------------|
//! | `RouteBatch`   | SessionActor    | requests are split and forwarded                           |
//! | `AskBackend`   | SessionActor    | the request is sent to the backend that the client names   |
//! | `RetryBatch`   | BackendConnActor| reads that a replica has not served go to the primary      |
//! | `PrepareFill`  | TopologyActor   | slots are held; answered when none of their requests is in flight |
//! | `CutOff`       | TopologyActor   | closes the connections that a round waits for              |
//! | `CommitFill`   | TopologyActor   | installs new assignments and sends the parked requests     |
//! | `AbortFill`    | TopologyActor   | restores the old assignments and sends the parked requests |
//! | `ForwardFor`   | MigratorActor   | forwards requests to the source or target of a migration   |
//! | `SlotsDrained` | MigratorActor   | the fence of a round is put into the connections           |
//! | `QueryTable`   | SessionActor    | returns the slot table, for SLOTSMAPPING                   |
//! | `QueryServers` | SessionActor    | returns the servers that have slots                        |
//! | `ReserveSlots` | SessionActor    | keeps the server of slots for a connection of one client  |
//! | `QueryHold`    | SessionActor    | returns how long such a connection may wait for a successor |
//! | `QueryBackends`| Workers         | returns the state of all connections                       |
//! | `Tick`         | SupervisorActor | passed on to every connection                              |
//!
//! Supervision: started by the worker's supervisor, stops with it. A panic ends the process.
//!
//! Bounds: at most three connections per backend of the table, role, database and protocol version. The
//! windows of the sessions bound the requests in flight; `parking` bounds the parked ones.
//!
//! Invariants: R-1 the requests of a batch that use the same connection keep their order; the parts of a
//! split request take its place. R-2 a part of a split request has only keys of slots with the same
//! assignment. This is checked again when a replica does not serve the part (`retry`). R-3 a write is never
//! sent to a replica. R-4 no request is sent after the lease of the slots has expired (`worker::Lease`),
//! because the slots may have other servers by then.

mod backends;
mod batch;
pub(crate) mod fill;
mod holding;
mod incoming;
mod migrating;
pub(crate) mod named;
pub(crate) mod outages;
mod own_writes;
mod parking;
mod placement;
mod redirect;
pub(crate) mod reservations;
mod retry;
mod returned;
mod routes;
pub(crate) mod server_list;
mod slot_load;
mod split;
pub(crate) mod tracking;

use std::collections::HashSet;
use std::rc::Rc;

use actix::prelude::*;
use command::Access;
use routing::SlotTable;

use crate::backend_conn::{
    BackendStatus, ConnMode, Elsewhere, ForwardBatch, ForwardRequest, RetryBatch,
};
use crate::message::client_error::RequestFailure;
use crate::message::expected_reply::ReplyClass;
use crate::message::reply::{Reply, ReplyTo};
use crate::message::route_batch::{RouteBatch, RouteRequest};
use crate::migrator::{MigratorActor, MoveRequest};
use crate::server_state::slot_owners::ServerList;
use crate::stats::slow_log::Stamps;
use crate::worker::{Settings, Tick, Worker};
use backends::{Backends, Conn};
use batch::BatchContext;
use fill::Filling;
use incoming::{TakeBatches, take_batches};
use outages::Outages;
use own_writes::OwnWrites;
use parking::{Parking, ParkingLimits};
use redirect::{Redirected, redirect};
use reservations::Reservations;
use routes::{BackendIndex, RouteIndex, RoutePolicy, Routes, SlotRoute};
use server_list::publish_table;
use slot_load::SlotLoad;
use tracking::connect_broadcasting;

/// The number of ticks between two notices to a session that its requests are still parked. Without
/// these notices, the session would be closed because of lost replies. Idle dedicated connections
/// and old entries of `own_writes` are removed at the same interval.
const TICKS_PER_NOTICE: u32 = 20;

/// This worker connects to every backend, also to unused ones, so that the proxy detects backends
/// that are down before a client needs them. If requests wait for failovers, all workers do that.
const CHECKING_WORKER: usize = 0;

/// Returns the state of every backend connection of this worker.
#[derive(Message)]
#[rtype(result = "Vec<BackendStatus>")]
pub struct QueryBackends;

/// Returns the slot table of this worker.
#[derive(Message)]
#[rtype(result = "SlotTable")]
pub(crate) struct QueryTable;

/// Has the slot table of one worker, and sends each request to the backend of its slot.
pub struct RouterActor {
    worker: Rc<Worker>,
    /// Set when the actor starts.
    me: Option<Addr<Self>>,
    /// The address of the router for its connections. Set when the actor starts.
    retry_to: Option<Recipient<RetryBatch>>,
    table: SlotTable,
    /// Compiled from `table`.
    routes: Routes,
    /// Some slots have a lock that expires.
    has_leased_lock: bool,
    backends: Backends,
    parking: Parking<ReplyTo>,
    outages: Outages,
    /// Connections have returned requests since the parked ones were last routed.
    has_returned_requests: bool,
    /// The round of the slot update in progress, which holds slots: see `fill`.
    filling: Option<Filling>,
    /// The slots that are kept on their server for requests on dedicated connections.
    reservations: Reservations,
    /// Requests that a node of a Redis Cluster has redirected.
    redirected: Redirected,
    /// The servers of `table`.
    server_list: ServerList,
    /// The batches that are being routed. Empty between turns.
    batches: Vec<RouteBatch>,
    /// Requests of the current batch, by backend. Empty between batches.
    pending: Vec<Vec<ForwardRequest>>,
    /// The backends with pending requests.
    touched: Vec<BackendIndex>,
    /// Started with the first slot that migrates.
    migrator: Option<Addr<MigratorActor>>,
    /// Requests of the current batch whose slots migrate. Empty between batches.
    moving: Vec<MoveRequest>,
    /// The lease of the slots had expired at the last check: requests are parked.
    is_lease_over: bool,
    /// Recent writes of the sessions, if the choice of replicas depends on them.
    own_writes: Option<OwnWrites>,
    /// Grows with every batch, so that reads alternate between equal replicas.
    replica_rotation: usize,
    load: SlotLoad,
    ticks: u32,
}

impl RouterActor {
    pub(crate) fn new(worker: Rc<Worker>, table: SlotTable) -> Self {
        let limits = ParkingLimits {
            requests_max: worker.settings.config.slot_parked_max,
            bytes_max: worker.settings.config.slot_parked_bytes_max,
        };
        debug_assert_eq!(table.key_space(), worker.commands.key_space(), "slots of one key space");
        let mut backends = Backends::default();
        let policy = worker.settings.route_policy();
        let routes = Routes::compile(&table, policy, |addr, role| backends.index_of(addr, role));
        let mut router = Self {
            worker,
            me: None,
            retry_to: None,
            has_leased_lock: has_leased_lock(&table),
            table,
            routes,
            backends,
            parking: Parking::new(limits),
            outages: Outages::default(),
            has_returned_requests: false,
            filling: None,
            reservations: Reservations::default(),
            redirected: Redirected::default(),
            server_list: ServerList::default(),
            batches: Vec::new(),
            pending: Vec::new(),
            touched: Vec::new(),
            migrator: None,
            moving: Vec::new(),
            is_lease_over: false,
            own_writes: None,
            replica_rotation: 0,
            load: SlotLoad::default(),
            ticks: 0,
        };
        publish_table(&mut router);
        router.update_own_writes();
        router
    }
}

impl Actor for RouterActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.me = Some(ctx.address());
        self.retry_to = Some(ctx.address().recipient());
        ctx.spawn(TakeBatches);
    }
}

impl Handler<RetryBatch> for RouterActor {
    type Result = ();

    fn handle(&mut self, retry: RetryBatch, ctx: &mut Self::Context) {
        let ForwardBatch { reply_to, data, parts, requests, .. } = retry.batch;
        self.check_lease();
        let mut context = BatchContext::new(reply_to, retry.mode, data);
        context.parts = parts;
        match (retry.elsewhere, &requests[..]) {
            (Elsewhere::Node(refusal), [request]) => {
                redirect(self, &mut context, *request, *refusal, ctx);
            }
            (Elsewhere::Answered, _) => redirect::end(self, context.reply_to.id()),
            _ => requests.into_iter().for_each(|request| self.retry(&mut context, request)),
        }
        self.finish(context);
    }
}

impl Handler<QueryBackends> for RouterActor {
    type Result = MessageResult<QueryBackends>;

    fn handle(&mut self, _: QueryBackends, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.backends.conns().map(|conn| conn.status.to_status()).collect())
    }
}

impl Handler<QueryTable> for RouterActor {
    type Result = MessageResult<QueryTable>;

    fn handle(&mut self, _: QueryTable, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.table.clone())
    }
}

impl Handler<Tick> for RouterActor {
    type Result = ();

    #[expect(clippy::disallowed_methods, reason = "BOUND: one per connection and period")]
    fn handle(&mut self, _: Tick, _ctx: &mut Self::Context) {
        let is_checking = self.worker.index == CHECKING_WORKER
            || self.worker.shared.expected_primaries.has_holds();
        if is_checking && let Some(retry_to) = &self.retry_to {
            self.backends.connect_unused(&self.worker, retry_to);
        }
        if let Some(retry_to) = &self.retry_to {
            let open = |class| self.backends.connect_beside_shared(class, &self.worker, retry_to);
            self.worker.servers.bulk_conns.update(open);
        }
        for conn in self.backends.conns() {
            conn.addr.do_send(Tick);
        }
        if let Some(migrator) = &self.migrator {
            migrator.do_send(Tick);
        }
        self.load.tick();
        self.check_lease();
        if self.outages.awaits_any_successor() {
            self.update_outages();
        }
        if self.has_returned_requests {
            self.release();
        }
        self.end_wait_for_rules();
        self.fail_expired();
        if self.worker.servers.is_cluster {
            redirect::tick(self);
        }
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(TICKS_PER_NOTICE) {
            self.worker
                .servers
                .idle_conns
                .close_idle(|server| self.backends.find(server).is_some());
            if let Some(writes) = &mut self.own_writes {
                writes.remove_expired(self.worker.clock.now_ms());
            }
            let mut notified = HashSet::new();
            for reply_to in self.parking.sessions() {
                if notified.insert(reply_to.id()) {
                    reply_to.send(Reply::StillParked);
                }
            }
        }
    }
}

impl RouterActor {
    /// Adds a request to those pending for its backend, splits it, parks it, or fails it.
    fn route(&mut self, batch: &mut BatchContext, mut request: RouteRequest) {
        let session = batch.reply_to.id();
        if self.own_writes.is_some() {
            request.access = self.access_after_writes(session, &request);
        }
        let must_follow = (!self.parking.is_empty() && self.parking.must_follow(session))
            || self.redirected.must_follow(session);
        let route = self.route_of(&request);
        if self.outages.is_holding()
            && !matches!(route, SlotRoute::Offline)
            && self.waits_for_outage(batch, &request)
        {
            return self.hold_request(batch, request);
        }
        match route {
            SlotRoute::Offline if self.worker.waits_for_rules() => {
                self.park_request(batch, request);
            }
            SlotRoute::Offline => batch.fail(request.ticket, 0, self.offline_failure()),
            SlotRoute::Held => self.park_request(batch, request),
            _ if must_follow => self.park_request(batch, request),
            SlotRoute::Migrating(route) => self.migrate(batch, request, route),
            SlotRoute::Backends(route) => match &request.fan_out {
                Some(keys)
                    if self.worker.servers.is_cluster
                        || !self.routes.are_same(keys.slots(), SlotRoute::Backends(route))
                        || split::needs_exists_by_key(&self.worker, keys) =>
                {
                    self.fan_out(batch, &request, keys);
                }
                _ => {
                    let backend = self.choose(route, batch.mode, request.access);
                    self.add_pending(backend, request.to_forward());
                }
            },
        }
    }

    /// The route of a request: held if any of its slots is held or the lease has expired; otherwise
    /// offline if any slot is offline.
    fn route_of(&self, request: &RouteRequest) -> SlotRoute {
        if self.is_lease_over {
            return SlotRoute::Held;
        }
        let Some(keys) = &request.fan_out else {
            return self.routes.of_slot(request.slot);
        };
        let mut found = self.routes.of_slot(request.slot);
        if self.routes.have_backends(keys.slots()) {
            return found;
        }
        for slot in keys.slots() {
            match self.routes.of_slot(slot) {
                SlotRoute::Held => return SlotRoute::Held,
                SlotRoute::Offline => found = SlotRoute::Offline,
                SlotRoute::Backends(_) | SlotRoute::Migrating(_) => {}
            }
        }
        found
    }

    /// The backend for a request: for reads a replica if one is connected, otherwise the primary.
    #[inline(always)]
    fn choose(&mut self, route: RouteIndex, mode: ConnMode, access: Access) -> BackendIndex {
        if access == Access::Read
            && self.routes.has_replicas(route)
            && let Some(replica) = ready_replica(self, route, mode)
        {
            return replica;
        }
        self.routes.primary(route)
    }

    #[inline(always)]
    fn add_pending(&mut self, backend: BackendIndex, request: ForwardRequest) {
        if self.pending.len() <= backend.0 {
            self.pending.resize_with(self.backends.places(), Vec::new);
        }
        if let Some(pending) = self.pending.get_mut(backend.0) {
            if pending.is_empty() {
                self.touched.push(backend);
            }
            pending.push(request);
        }
    }

    /// Ends a batch: reports its results and sends the pending requests.
    fn finish(&mut self, mut batch: BatchContext) {
        batch.report(&self.worker);
        while let Some(backend) = self.touched.pop() {
            let Some(pending) = self.pending.get_mut(backend.0) else { continue };
            // The list keeps its memory for the next batch.
            let mut requests = self.worker.io.spares.forwarded.take_for_batch(pending.len());
            requests.extend_from_slice_copy(pending);
            pending.clear();
            let mode = batch.mode;
            // The last recipient takes the bytes and the address, which saves cloning them.
            if self.touched.is_empty() && self.moving.is_empty() {
                return self.send(backend, mode, batch.into_forward(requests));
            }
            self.send(backend, mode, batch.to_forward(requests));
        }
        self.send_moving(batch);
    }

    /// Sends requests to a backend.
    #[inline(always)]
    fn send(&mut self, backend: BackendIndex, mode: ConnMode, batch: ForwardBatch) {
        // Requests of one batch have one class.
        let class = batch.requests.first().map_or(ReplyClass::Small, |first| first.reply.class());
        match self.conn(backend, mode, class) {
            Some(conn) => conn.batches.send(batch),
            None => self.fail(&batch, RequestFailure::NoSuchDatabase),
        }
    }

    /// Fails requests that were not sent.
    fn fail(&self, batch: &ForwardBatch, failure: RequestFailure) {
        let failed = batch.requests.iter().map(|request| (request.ticket, request.part, failure));
        batch.reply_to.fail(failed.collect(), Stamps::unsent(self.worker.clock.now_us()));
    }

    fn conn(&mut self, backend: BackendIndex, mode: ConnMode, class: ReplyClass) -> Option<&Conn> {
        let retry_to = self.retry_to.as_ref()?;
        self.backends.conn(backend, mode, class, &self.worker, retry_to)
    }

    /// Derives the routes from the slot table, and updates everything else that depends on it.
    fn compile(&mut self) {
        self.has_leased_lock = has_leased_lock(&self.table);
        let backends = &mut self.backends;
        let policy = self.worker.settings.route_policy();
        self.routes =
            Routes::compile(&self.table, policy, |addr, role| backends.index_of(addr, role));
        self.update_own_writes();
        publish_table(self);
        self.publish_holding();
        connect_broadcasting(self);
    }
}

impl Settings {
    fn route_policy(&self) -> RoutePolicy {
        RoutePolicy {
            is_primary_only: self.is_primary_only,
            migration_method: self.config.migration_method,
        }
    }
}

/// A connected replica of the first replica group that has one.
#[inline(never)]
fn ready_replica(
    router: &mut RouterActor,
    route: RouteIndex,
    mode: ConnMode,
) -> Option<BackendIndex> {
    let now_us = router.worker.clock.now_us();
    for group in 0..router.routes.replica_groups(route).len() {
        let replicas = router.routes.replica_groups(route).get(group).map_or(0, Vec::len);
        for offset in 0..replicas {
            let place = (router.replica_rotation + offset) % replicas;
            if let Some(replica) = router.routes.replica(route, group, place)
                && router.conn(replica, mode, ReplyClass::Small).is_some_and(|conn| {
                    conn.status.is_ready() && !conn.status.is_lease_over(now_us)
                })
            {
                return Some(replica);
            }
        }
    }
    None
}

fn has_leased_lock(table: &SlotTable) -> bool {
    table.assignments().any(|(_, slot)| slot.is_locked && slot.has_lease)
}

#[cfg(test)]
mod tests;
