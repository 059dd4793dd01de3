//! Replication as in Redis 7: `SLAVEOF`, partial and full synchronizations, and `WAIT`.
//!
//! ```text
//!            ┌────── the primary has the history of the replica ──────┐
//!   Down ────┤                                                        ├──► Up
//!            └──► Waiting (the diskless delay) ──► Receiving ─────────┘
//! ```
//!
//! A replica receives the state of its primary, in order and with a delay. It keeps its old data until it has received
//! the new data.

use std::rc::Rc;

use super::{Cause, Server};
use crate::dashboards::Defect;
use crate::wire::Reply;
use crate::world::pause;

/// How often a replica looks for changes of its primary.
const POLL_MS: u64 = 4;

/// How far a replica can be behind its primary.
const LAG_MS_MAX: u64 = 300;

/// How long a replica needs to connect to its primary.
const CONNECT_MS_MAX: u64 = 150;

/// How often a server hangs when it has just received keys, and the shortest time.
const HANGS_PERCENT: u64 = 50;
const HANGS_MS: u64 = 9000;

/// The origin of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    /// A request over a connection, or a model of a dashboard.
    Dashboard,
    /// A fault: a mistake of an operator, or the configuration at the start.
    Fault,
}

/// The role of a server.
#[derive(Default)]
pub(super) struct Replication {
    /// The host and port that it follows; `None`: it is a primary.
    pub(super) primary: Option<(String, u16)>,
    /// Changes with each new role, which ends the old link.
    role: u64,
    /// Changes when it disconnects its own replicas.
    pub(super) stream: u64,
    pub(super) link: Link,
    /// The last existing server that it has followed. A parked replica keeps it.
    pub(super) source: Option<usize>,
    /// A fault has chosen that server.
    is_astray: bool,
    /// The primary that it has replaced.
    pub(super) replaces: Option<usize>,
    /// The event until which it has all changes of its primary.
    complete_at: u64,
    /// When it has last received data, in milliseconds.
    pub(super) received_ms: u64,
    /// When it has lost its link, in milliseconds; `None`: it had none since it was a primary or has started.
    pub(super) lost_ms: Option<u64>,
    /// When it has last sent a PING to its replicas, in milliseconds.
    pinged_ms: u64,
}

/// The connection of a replica with its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Link {
    #[default]
    Down,
    /// It needs a full synchronization, which the primary begins at this time, in milliseconds.
    Waiting(u64),
    Receiving,
    Up,
}

/// One connection of a replica.
struct Connection<'s> {
    replica: &'s Server,
    primary: &'s Server,
    role: u64,
    stream: u64,
    /// See [`Cause::Synchronization`].
    ordered_ms: Option<u64>,
}

impl Server {
    pub(crate) fn is_replica(&self) -> bool {
        self.state.borrow().replication.primary.is_some()
    }

    /// Whether it is connected to this primary, and has its data.
    pub(crate) fn replicates(&self, primary: &Self) -> bool {
        let replication = &self.state.borrow().replication;
        replication.source == Some(primary.index) && replication.link == Link::Up
    }

    /// `SLAVEOF host port` and `SLAVEOF NO ONE`.
    pub(super) fn change_role(self: &Rc<Self>, host: &str, port: &str, sender: Sender) -> Reply {
        let is_ignored = match port {
            "0" => self.has_defect(Defect::IgnoredParking),
            _ => {
                self.has_defect(Defect::IgnoredRepair) && self.state.borrow().replication.is_astray
            }
        };
        if is_ignored {
            return Reply::ok();
        }
        if host.eq_ignore_ascii_case("NO") && port.eq_ignore_ascii_case("ONE") {
            self.lead(sender);
            return Reply::ok();
        }
        let Ok(port) = port.parse() else { return Reply::error("ERR Invalid master port") };
        if self.state.borrow().replication.primary == Some((host.to_owned(), port)) {
            return Reply::Status("OK Already connected to specified master".to_owned());
        }
        if !self.is_replica() {
            self.state.borrow_mut().lineage.is_resumable = true;
        }
        self.connect_to(host, port, sender);
        Reply::ok()
    }

    /// Makes it a replica of a server.
    pub(crate) fn follow(self: &Rc<Self>, primary: &Self, sender: Sender) {
        self.change_role(primary.addr.host(), &primary.addr.port().to_string(), sender);
    }

    /// Makes it a primary.
    pub(crate) fn lead(&self, sender: Sender) {
        if sender == Sender::Dashboard {
            self.replaced_ms.set(None);
        }
        if !self.is_replica() {
            if sender == Sender::Dashboard {
                self.note_return();
            }
            return;
        }
        let (id, mut state) = (self.new_id(), self.state.borrow_mut());
        self.world.event(format_args!("server {} is a primary: {sender:?}", self.index));
        let changes = state.store.changes();
        state.lineage.shift(id, changes);
        state.store.begin_branch(id);
        let Replication { source, is_astray, complete_at, .. } = state.replication;
        let replaces = source.filter(|_| sender == Sender::Dashboard && !is_astray);
        state.replication =
            Replication { role: id, stream: id, replaces, complete_at, ..Replication::default() };
        drop(state);
        if sender == Sender::Dashboard {
            self.note_takeover(source, complete_at);
        }
    }

    /// Ends the link, and begins one to this address. Its own replicas stay connected.
    pub(super) fn connect_to(self: &Rc<Self>, host: &str, port: u16, sender: Sender) {
        let (network, role) = (self.network(), self.new_id());
        self.world.event(format_args!("server {} follows {host}:{port}: {sender:?}", self.index));
        // As a replica, it can be promoted again, also in another group.
        self.replaced_ms.set(None);
        for server in &network.servers {
            server.state.borrow_mut().replication.replaces.take_if(|old| *old == self.index);
        }
        self.lose_link();
        let replication = &mut self.state.borrow_mut().replication;
        replication.primary = Some((host.to_owned(), port));
        replication.role = role;
        replication.replaces = None;
        if let Some(primary) = network.server(&format!("{host}:{port}")) {
            replication.source = Some(primary.index);
            replication.is_astray = sender == Sender::Fault;
            self.world.spawn(Rc::clone(self).replicate(Rc::clone(primary), role, sender));
        }
    }

    fn lose_link(&self) {
        let replication = &mut self.state.borrow_mut().replication;
        if std::mem::take(&mut replication.link) == Link::Up {
            replication.lost_ms = Some(self.world.elapsed_ms());
        }
    }

    /// Closes the connections of its replicas.
    pub(super) fn end_stream(&self) {
        self.state.borrow_mut().replication.stream = self.new_id();
    }

    /// Connects to the primary until the role changes.
    async fn replicate(self: Rc<Self>, primary: Rc<Self>, role: u64, sender: Sender) {
        let has_role = || self.state.borrow().replication.role == role;
        let (begun_ms, first) =
            (self.world.elapsed_ms(), primary.state.borrow().replication.stream);
        while has_role() {
            pause(1 + self.world.random.below(CONNECT_MS_MAX)).await;
            let stream = primary.state.borrow().replication.stream;
            let ordered_ms = (sender == Sender::Dashboard && stream == first).then_some(begun_ms);
            let connection =
                Connection { replica: &self, primary: &primary, role, stream, ordered_ms };
            if connection.is_open() && connection.is_flowing() && primary.has_stream() {
                connection.run().await;
            }
            if has_role() {
                self.lose_link();
            }
        }
    }

    /// Whether it accepts replicas: a replica without a link does not.
    pub(super) fn has_stream(&self) -> bool {
        !self.is_loading() && (!self.is_replica() || self.link() == Link::Up)
    }

    pub(super) fn link(&self) -> Link {
        self.state.borrow().replication.link
    }

    /// The replication offset.
    pub(super) fn offset(&self) -> u64 {
        let state = self.state.borrow();
        state.lineage.offset(state.store.changes())
    }

    /// A primary with replicas sends a PING from time to time, which increases the offset.
    fn ping_replicas(&self) {
        let (now, mut state) = (self.world.elapsed_ms(), self.state.borrow_mut());
        let is_due = now >= state.replication.pinged_ms + 1000 * self.ping_period.get();
        if is_due && state.replication.primary.is_none() {
            state.replication.pinged_ms = now;
            state.lineage.add_ping();
        }
    }

    /// `WAIT`: replies when a replica has all changes, or after the timeout. Does not block other connections.
    pub(super) fn wait_for_replica(self: &Rc<Self>, conn: u64, request: &[String]) {
        let (server, request) = (Rc::clone(self), request.to_vec());
        let now = self.world.position();
        let deadline = self.world.elapsed_ms() + request[2].parse::<u64>().unwrap();
        self.world.spawn(async move {
            let count = loop {
                let complete = server.replicas().filter(|one| one.has_all_until(now)).count();
                let count = if server.has_defect(Defect::UnconfirmedKeys) { 1 } else { complete };
                if count > 0 || server.world.elapsed_ms() >= deadline {
                    break count;
                }
                pause(POLL_MS).await;
            };
            server.reply(conn, &request, &Reply::count(count));
            server.hang_sometimes(count).await;
        });
    }

    /// Lets the server hang for longer than a failover takes, after it has received keys.
    async fn hang_sometimes(&self, replicas: usize) {
        let network = self.network();
        if replicas > 0 && network.loses_targets.get() && self.world.random.percent(HANGS_PERCENT) {
            self.become_frozen(true);
            pause(HANGS_MS + self.world.random.below(HANGS_MS)).await;
            self.become_frozen(false);
        }
    }

    /// Whether too few replicas are connected for a write.
    pub(super) fn lacks_replicas(&self) -> bool {
        let replicas_min = self.state.borrow().replicas_min;
        replicas_min > 0 && self.replicas().count() < replicas_min
    }

    /// The connected replicas that have its data.
    fn replicas(&self) -> impl Iterator<Item = Rc<Self>> {
        self.followers().filter(|server| server.link() == Link::Up)
    }

    /// The same with those that wait for its data.
    pub(super) fn followers(&self) -> impl Iterator<Item = Rc<Self>> {
        self.network().servers.clone().into_iter().filter(|server| {
            let replication = &server.state.borrow().replication;
            replication.source == Some(self.index) && replication.link != Link::Down
        })
    }

    fn has_all_until(&self, event: u64) -> bool {
        self.state.borrow().replication.complete_at >= event
    }
}

impl Connection<'_> {
    fn has_role(&self) -> bool {
        self.replica.state.borrow().replication.role == self.role
    }

    fn is_open(&self) -> bool {
        self.has_role()
            && self.primary.listens()
            && self.primary.state.borrow().replication.stream == self.stream
            && self.primary.is_isolated.get() == self.replica.is_isolated.get()
    }

    fn is_flowing(&self) -> bool {
        let Self { replica, primary, .. } = self;
        !(replica.is_frozen.get() || primary.is_frozen.get() || replica.is_lagging.get())
    }

    /// Synchronizes the replica, and copies changes until the connection ends.
    async fn run(&self) {
        let Self { replica, primary, .. } = self;
        if !self.resume() && !self.copy_all().await {
            return;
        }
        while self.is_open() {
            if self.is_flowing() {
                primary.ping_replicas();
                self.copy_changes().await;
            }
            pause(POLL_MS).await;
        }
        replica.world.event(format_args!("server {} has lost its link", replica.index));
    }

    /// A partial synchronization, if the primary has the history of the replica.
    fn resume(&self) -> bool {
        let Self { replica, primary, .. } = self;
        let (offset, end) = (replica.offset(), primary.offset());
        let theirs = primary.state.borrow().lineage.clone();
        let mut state = replica.state.borrow_mut();
        if !theirs.continues(end, &state.lineage, offset) {
            return false;
        }
        let changes = state.store.changes();
        let is_new = state.lineage.resume(theirs.id, changes);
        drop(state);
        if is_new {
            replica.end_stream();
        }
        replica.world.event(format_args!("server {} resumes at {offset}", replica.index));
        self.note_data();
        true
    }

    /// A full synchronization. Returns whether it was completed.
    async fn copy_all(&self) -> bool {
        let Self { replica, primary, .. } = self;
        let (world, since_ms) = (&replica.world, replica.world.elapsed_ms());
        world.event(format_args!("server {} needs all data of {}", replica.index, primary.index));
        let (id, changes) = (primary.new_id(), primary.look(|store| store.changes()));
        primary.state.borrow_mut().lineage.begin_backlog(id, changes);
        let begins_ms = self.transfer_time();
        replica.state.borrow_mut().replication.link = Link::Waiting(begins_ms);
        while self.is_open() && (world.elapsed_ms() < begins_ms || !self.is_flowing()) {
            pause(10 * POLL_MS).await;
        }
        if !self.is_open() {
            return false;
        }
        replica.state.borrow_mut().replication.link = Link::Receiving;
        let (now, store) = (world.position(), primary.look(|store| store.clone()));
        let lineage = primary.state.borrow().lineage.copy(store.changes());
        self.travel().await;
        if !self.is_open() || replica.is_frozen.get() {
            return false;
        }
        let mut state = replica.state.borrow_mut();
        (state.store, state.lineage, state.replication.complete_at) = (store, lineage, now);
        drop(state);
        replica.end_stream();
        replica.rewrite_files();
        world.event(format_args!("server {} has all data of {}", replica.index, primary.index));
        self.note_data();
        replica.note_copy();
        let (primary, ordered_ms) = (primary.index, self.ordered_ms);
        replica.note_destruction(Cause::Synchronization { primary, ordered_ms, since_ms });
        true
    }

    /// When the primary sends its data: together to all replicas that wait. Redis counts the delay in whole seconds.
    fn transfer_time(&self) -> u64 {
        let world = &self.primary.world;
        let planned = self.primary.followers().find_map(|server| match server.link() {
            Link::Waiting(ms) => Some(ms),
            _ => None,
        });
        planned.unwrap_or_else(|| match self.primary.sync_delay.get() {
            0 => 0,
            seconds => world.elapsed_ms() + 1000 * (seconds - 1) + world.random.below(2000),
        })
    }

    async fn copy_changes(&self) {
        let Self { replica, primary, .. } = self;
        let (now, offset) = (replica.world.position(), primary.offset());
        if offset > replica.offset() {
            let mut store = primary.look(|store| store.clone());
            self.travel().await;
            if !self.has_role() || replica.is_frozen.get() {
                return;
            }
            let mut state = replica.state.borrow_mut();
            if replica.machine.borrow().refuses_writes {
                replica.machine.borrow_mut().refusals = store.changes() - state.store.changes();
                store = state.store.clone();
            }
            state.lineage.advance(offset, store.changes());
            state.store = store;
            drop(state);
            self.note_data();
            replica.note_copy();
        }
        replica.state.borrow_mut().replication.complete_at = now;
    }

    async fn travel(&self) {
        let world = &self.replica.world;
        world.delay().await;
        if world.random.percent(20) {
            pause(world.random.below(LAG_MS_MAX)).await;
        }
    }

    fn note_data(&self) {
        let (now, mut state) = (self.replica.world.elapsed_ms(), self.replica.state.borrow_mut());
        state.replication.link = Link::Up;
        state.replication.received_ms = now;
    }
}
