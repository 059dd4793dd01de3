//! The backends of the router, and their connections.
//!
//! A backend keeps its index as long as a slot needs it. Then its connections are closed, and another
//! backend may get the index.
//!
//! Bounds: three connections per backend of the slot table, database and protocol version in use: the shared
//! one, and on first use those for large replies and for deep pipelines (`expected_reply`).

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use actix::prelude::*;
use routing::BackendAddr;

use super::routes::BackendIndex;
use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{
    BackendConnActor, BackendRole, CloseConn, ConnMode, ConnStatus, ForwardBatch, PutFence,
    RetryBatch, Target,
};
use crate::io::local_queue::LocalQueue;
use crate::message::conn_mode::TrackingId;
use crate::message::expected_reply::ReplyClass;
use crate::worker::Worker;

/// A connection and its status.
pub(super) struct Conn {
    pub(super) addr: Addr<BackendConnActor>,
    /// The queue through which the connection gets its requests.
    pub(super) batches: Rc<LocalQueue<ForwardBatch>>,
    pub(super) status: Rc<ConnStatus>,
}

/// A backend and its connections.
struct Backend {
    addr: BackendAddr,
    role: BackendRole,
    /// The shared connections, in the order of [`ConnMode::conn_index`].
    conns: Vec<Option<Conn>>,
    /// The connections of clients that have enabled tracking.
    tracking: Vec<Conn>,
}

impl Backend {
    fn all_conns(&self) -> impl Iterator<Item = &Conn> {
        self.conns.iter().flatten().chain(&self.tracking)
    }

    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per connection")]
    fn close_all(&mut self) {
        for conn in self.conns.drain(..).flatten().chain(self.tracking.drain(..)) {
            conn.addr.do_send(CloseConn);
        }
    }

    /// The connection to this backend for a client that has enabled tracking.
    fn tracking_conn(
        &mut self,
        mode: ConnMode,
        open: impl FnOnce(Target) -> Conn,
    ) -> Option<&Conn> {
        let has_this_mode = |conn: &Conn| conn.status.target.mode.is_same_conn(mode);
        let index = self.tracking.iter().position(has_this_mode).unwrap_or(self.tracking.len());
        if index == self.tracking.len() {
            // The mark of CLIENT CACHING belongs to one batch, not to the connection.
            let mode = ConnMode { is_marked: false, ..mode };
            self.tracking.push(open(Target { addr: self.addr.clone(), role: self.role, mode }));
        }
        self.tracking.get(index)
    }
}

#[derive(Default)]
pub(super) struct Backends {
    /// The backends by their index; `None` if the index is free.
    list: Vec<Option<Backend>>,
    indices: HashMap<(BackendAddr, BackendRole), BackendIndex>,
}

impl Backends {
    /// The index of a backend. A new backend gets a free one.
    pub(super) fn index_of(&mut self, addr: &BackendAddr, role: BackendRole) -> BackendIndex {
        if let Some(index) = self.indices.get(&(addr.clone(), role)) {
            return *index;
        }
        let backend =
            Some(Backend { addr: addr.clone(), role, conns: Vec::new(), tracking: Vec::new() });
        let index = match self.list.iter().position(Option::is_none) {
            Some(free) => {
                if let Some(place) = self.list.get_mut(free) {
                    *place = backend;
                }
                free
            }
            None => {
                self.list.push(backend);
                self.list.len() - 1
            }
        };
        self.indices.insert((addr.clone(), role), BackendIndex(index));
        BackendIndex(index)
    }

    /// Finds a backend by its address. If it has several roles: as a primary, then as a replica.
    pub(super) fn find(&self, addr: &BackendAddr) -> Option<BackendIndex> {
        let in_role = |role| self.indices.get(&(addr.clone(), role)).copied();
        in_role(BackendRole::Primary)
            .or_else(|| in_role(BackendRole::Replica))
            .or_else(|| in_role(BackendRole::Source))
    }

    /// All indices are below this number.
    pub(super) fn places(&self) -> usize {
        self.list.len()
    }

    /// The connection to a backend for a mode and a class of replies. It is opened if there is none. `None` if the configuration does not have this database.
    pub(super) fn conn(
        &mut self,
        backend: BackendIndex,
        mode: ConnMode,
        class: ReplyClass,
        worker: &Rc<Worker>,
        retry_to: &Recipient<RetryBatch>,
    ) -> Option<&Conn> {
        let entry = self.list.get_mut(backend.0)?.as_mut()?;
        if usize::from(mode.database) >= worker.settings.config.backend_number_databases {
            return None;
        }
        let open = |target: Target| {
            let has_lease = worker.servers.is_cluster && target.role == BackendRole::Replica;
            let lease = has_lease.then(|| worker.shared.replica_leases.of(&target.addr));
            let status = Rc::new(ConnStatus::new(target).with_lease(lease));
            let batches = Rc::new(LocalQueue::default());
            let worker = Rc::clone(worker);
            let retry_to = retry_to.clone();
            let actor =
                BackendConnActor::new(worker, retry_to, Rc::clone(&status), Rc::clone(&batches));
            Conn { addr: actor.start(), batches, status }
        };
        if mode.tracking.is_some() {
            return entry.tracking_conn(mode, open);
        }
        let index = mode.conn_index(class);
        if entry.conns.len() <= index {
            entry.conns.resize_with(index + 1, || None);
        }
        let place = entry.conns.get_mut(index)?;
        if place.is_none() {
            let target = Target { addr: entry.addr.clone(), role: entry.role, mode };
            *place = Some(open(target));
        }
        place.as_ref()
    }

    /// Opens a connection to every backend that has none. Its keepalive checks the backend while no
    /// client uses it.
    pub(super) fn connect_unused(&mut self, worker: &Rc<Worker>, retry_to: &Recipient<RetryBatch>) {
        for index in 0..self.list.len() {
            let backend = self.list.get(index).and_then(Option::as_ref);
            if backend.is_some_and(|backend| backend.conns.iter().all(Option::is_none)) {
                let mode = ConnMode::own(worker.settings.database_initial);
                self.conn(BackendIndex(index), mode, ReplyClass::Small, worker, retry_to);
            }
        }
    }

    /// Opens a connection of this class beside each shared one that is ready. Returns whether all these
    /// further connections are ready, too.
    pub(super) fn connect_beside_shared(
        &mut self,
        class: ReplyClass,
        worker: &Rc<Worker>,
        retry_to: &Recipient<RetryBatch>,
    ) -> bool {
        let mut shared = Vec::new();
        for (index, backend) in self.list.iter().enumerate() {
            let Some(backend) = backend else { continue };
            for (position, conn) in backend.conns.iter().enumerate() {
                let Some(Conn { status, .. }) = conn else { continue };
                let mode = status.target.mode;
                if position == mode.conn_index(ReplyClass::Small) && status.is_ready() {
                    shared.push((BackendIndex(index), mode));
                }
            }
        }
        let mut are_ready = true;
        for (backend, mode) in shared {
            let conn = self.conn(backend, mode, class, worker, retry_to);
            are_ready &= conn.is_some_and(|conn| conn.status.is_ready());
        }
        are_ready
    }

    /// Every open connection.
    pub(super) fn conns(&self) -> impl Iterator<Item = &Conn> {
        self.list.iter().flatten().flat_map(Backend::all_conns)
    }

    /// Each primary with the state of its connections.
    pub(super) fn primaries(
        &self,
    ) -> impl Iterator<Item = (BackendIndex, &BackendAddr, Vec<&ConnStatus>)> {
        self.list.iter().enumerate().filter_map(|(index, backend)| {
            let backend =
                backend.as_ref().filter(|backend| backend.role == BackendRole::Primary)?;
            let conns = backend.all_conns().map(|conn| &*conn.status).collect();
            Some((BackendIndex(index), &backend.addr, conns))
        })
    }

    /// Puts a token of a fence behind all requests to some backends. The fence resolves when every
    /// connection has dropped its token, so that none of these requests is in flight any more.
    #[expect(clippy::disallowed_methods, reason = "BOUND: one fence per connection and fill")]
    pub(super) fn put_fence(&self, backends: &BTreeSet<BackendIndex>, token: &FenceToken) {
        for backend in backends {
            let entry = self.list.get(backend.0).and_then(Option::as_ref);
            for conn in entry.iter().flat_map(|entry| entry.all_conns()) {
                conn.addr.do_send(PutFence(token.clone()));
            }
        }
    }

    /// Closes the connections of some backends; with `only`, of those at these addresses. The next
    /// request opens new connections.
    pub(super) fn cut_off(
        &mut self,
        backends: &BTreeSet<BackendIndex>,
        only: Option<&[BackendAddr]>,
    ) {
        for backend in backends {
            let entry = self.list.get_mut(backend.0).and_then(Option::as_mut);
            let entry = entry.filter(|entry| only.is_none_or(|only| only.contains(&entry.addr)));
            if let Some(entry) = entry {
                entry.close_all();
            }
        }
    }

    /// Calls `run` for each connection of a client that has enabled tracking. Removes these connections if
    /// `is_ended`.
    pub(super) fn for_tracking(&mut self, id: TrackingId, run: impl Fn(&Conn), is_ended: bool) {
        for backend in self.list.iter_mut().flatten() {
            backend.tracking.retain(|conn| {
                let is_own = conn.status.target.mode.tracking == Some(id);
                if is_own {
                    run(conn);
                }
                !(is_own && is_ended)
            });
        }
    }

    /// Removes the backends that are not in `needed`, and closes their connections.
    pub(super) fn retain(&mut self, needed: &BTreeSet<BackendIndex>) {
        for (index, place) in self.list.iter_mut().enumerate() {
            if needed.contains(&BackendIndex(index)) {
                continue;
            }
            if let Some(mut backend) = place.take() {
                backend.close_all();
                self.indices.remove(&(backend.addr, backend.role));
            }
        }
    }
}
