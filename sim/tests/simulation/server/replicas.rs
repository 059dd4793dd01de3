//! Replicas: `SLAVEOF`, which dashboards send in a transaction, and the part of INFO about it.
//!
//! A replica receives the state of its primary, in order and with a delay. The offset is the number of changes.

use std::rc::Rc;

use routing::BackendAddr;

use super::Server;
use crate::dashboards::Defect;
use crate::store::{Place, is_read, is_write};
use crate::wire::Reply;
use crate::world::pause;

/// How often a replica looks for changes of its primary.
const POLL_MS: u64 = 4;

/// How far a replica can be behind its primary.
const LAG_MS_MAX: u64 = 300;

/// How long a replica needs for its first synchronization, and for the next attempt without its primary.
const SYNC_MS_MAX: u64 = 150;

/// How long a request may be on its way to a server, in milliseconds.
const LATE_MS_MAX: u64 = 60;

/// How often a server hangs when it has just received keys, and the shortest time.
const HANGS_PERCENT: u64 = 50;
const HANGS_MS: u64 = 9000;

/// Other processes have higher numbers.
const PROXIES_MAX: usize = 100;

/// The process with this name.
pub(super) fn number_of(peer: &str) -> Option<usize> {
    peer.strip_prefix("proxy ")?.parse().ok()
}

/// The role of a server.
#[derive(Default)]
pub(super) struct Replication {
    /// The server that it follows; `None`: it is a primary.
    primary: Option<BackendAddr>,
    /// Increases with each new role, which ends the old link.
    role: u64,
    /// The primary whose data it has, and the role of that primary; `None`: it never had another role.
    history: Option<(usize, u64)>,
    link: Link,
    /// The primary that it has replaced.
    replaces: Option<BackendAddr>,
    /// The event until which it has all changes of its primary.
    complete_at: u64,
    /// When it has last had contact with its primary, in milliseconds.
    contact_ms: u64,
    /// `min-replicas-to-write`, until the next change of its role.
    replicas_min: usize,
}

/// A replica that has become a primary.
#[derive(Clone, Debug)]
pub(crate) struct Takeover {
    /// The primary that it has replaced.
    pub(crate) old: Option<usize>,
    pub(crate) new: usize,
    /// The number of changes that it had.
    pub(crate) offset: u64,
    /// Whether the old primary had more.
    pub(crate) is_behind: bool,
    /// Whether proxies have used it as a primary. Otherwise the promotion was undone.
    pub(crate) is_used: bool,
    /// The event until which it had all changes.
    pub(crate) since: u64,
    /// The event before which it has become a primary.
    pub(crate) at: u64,
}

impl Takeover {
    /// Whether the old primary has received a key too late for the replica.
    pub(crate) fn loses(&self, arrival: &Arrival) -> bool {
        self.old == Some(arrival.server) && (self.since..=self.at).contains(&arrival.at)
    }
}

/// A key that has moved for a request of a client, so no replica has confirmed it.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    server: usize,
    pub(crate) place: Place,
    at: u64,
}

/// The connection of a replica with its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Link {
    /// It has never received the data.
    #[default]
    New,
    Up,
    Down,
}

impl Server {
    pub(crate) fn is_replica(&self) -> bool {
        self.state.borrow().replication.primary.is_some()
    }

    /// Notes a request of a transaction. `None`: it is to be executed.
    pub(super) fn queue(&self, conn: u64, name: &str, request: &[String]) -> Option<Reply> {
        let mut state = self.state.borrow_mut();
        let transaction = &mut state.conns.get_mut(&conn)?.transaction;
        if name == "MULTI" {
            *transaction = Some(Vec::new());
            return Some(Reply::ok());
        }
        transaction.as_mut().filter(|_| name != "EXEC")?.push(request.to_vec());
        Some(Reply::Status("QUEUED".to_owned()))
    }

    /// `EXEC`, for the commands that change the role of a server.
    pub(super) fn execute_queued(self: &Rc<Self>, conn: u64) -> Reply {
        let mut state = self.state.borrow_mut();
        let queued = state.conns.get_mut(&conn).and_then(|conn| conn.transaction.take());
        drop(state);
        let execute = |request: Vec<String>| match &request[..] {
            [name, host, port] if name == "SLAVEOF" => self.follow(host, port),
            _ => self.client(conn, &request),
        };
        Reply::Array(Some(queued.unwrap_or_default().into_iter().map(execute).collect()))
    }

    /// `SLAVEOF host port` and `SLAVEOF NO ONE`.
    pub(crate) fn follow(self: &Rc<Self>, host: &str, port: &str) -> Reply {
        let network = self.network.upgrade().expect("the network exists during a run");
        let primary = network.server(&format!("{host}:{port}")).cloned();
        self.replaced_ms.set(None);
        // As a replica, it can be promoted again, also in another group.
        for server in network.servers.iter().filter(|_| primary.is_some()) {
            server.state.borrow_mut().replication.replaces.take_if(|old| *old == self.addr);
        }
        let mut state = self.state.borrow_mut();
        let offset = state.store.changes();
        let replication = &mut state.replication;
        let old = replication.primary.clone().filter(|_| primary.is_none());
        let addr = primary.as_ref().map(|primary| primary.addr.clone());
        if replication.primary != addr {
            let role = replication.role + 1;
            if old.is_some() {
                // Writes that this server has not received are lost.
                let (since, at) = (replication.complete_at, self.world.position());
                let old = old.as_ref().and_then(|addr| network.server(addr.as_str()));
                let is_behind = old.is_some_and(|old| old.look(|store| store.changes()) > offset);
                let (old, new) = (old.map(|server| server.index), self.index);
                let takeover = Takeover { old, new, offset, is_behind, is_used: false, since, at };
                network.takeovers.borrow_mut().push(takeover);
            }
            // A primary has its own history; a replica gets that of its primary.
            let history =
                if addr.is_none() { Some((self.index, role)) } else { replication.history };
            let replaces = old;
            *replication =
                Replication { primary: addr, role, history, replaces, ..Default::default() };
            if let Some(primary) = primary {
                self.world.spawn(Rc::clone(self).replicate(primary, role));
            }
        }
        Reply::ok()
    }

    /// Copies the changes of the primary until the role changes.
    async fn replicate(self: Rc<Self>, primary: Rc<Self>, role: u64) {
        let has_role = || self.state.borrow().replication.role == role;
        let set_link = |link| self.state.borrow_mut().replication.link = link;
        while has_role() {
            pause(1 + self.world.random.below(SYNC_MS_MAX)).await;
            let is_cut = || primary.is_isolated.get() != self.is_isolated.get();
            while has_role() && !primary.is_unreachable.get() && !is_cut() {
                if self.is_frozen.get() || primary.is_frozen.get() || self.is_lagging.get() {
                    pause(POLL_MS).await;
                    continue;
                }
                let is_up = self.state.borrow().replication.link == Link::Up;
                let now = self.world.position();
                let own = self.look(|store| store.changes());
                if !is_up || primary.look(|store| store.changes()) != own {
                    let store = primary.look(|store| store.clone());
                    let history = primary.state.borrow().replication.history;
                    let history = history.or(Some((primary.index, 0)));
                    self.world.delay().await;
                    if self.world.random.percent(20) {
                        pause(self.world.random.below(LAG_MS_MAX)).await;
                    }
                    if !has_role() || self.is_frozen.get() {
                        continue;
                    }
                    self.look(|own| *own = store);
                    self.state.borrow_mut().replication.history = history;
                    set_link(Link::Up);
                }
                self.note_contact(now);
                pause(POLL_MS).await;
            }
            if has_role() && self.state.borrow().replication.link == Link::Up {
                set_link(Link::Down);
            }
        }
    }

    /// Notes that the server has all changes of its primary until this event.
    fn note_contact(&self, event: u64) {
        let replication = &mut self.state.borrow_mut().replication;
        replication.complete_at = event;
        replication.contact_ms = self.world.elapsed_ms();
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
            server.has_skipped_wait.set(server.has_defect(Defect::UnconfirmedKeys));
            server.reply(conn, &request, &Reply::count(count));
            server.hang_sometimes(count).await;
        });
    }

    /// Lets the server hang for longer than a failover takes, after it has received keys.
    async fn hang_sometimes(&self, replicas: usize) {
        let network = self.network.upgrade().expect("the network exists during a run");
        if replicas > 0 && network.loses_targets.get() && self.world.random.percent(HANGS_PERCENT) {
            self.become_frozen(true);
            pause(HANGS_MS + self.world.random.below(HANGS_MS)).await;
            self.become_frozen(false);
        }
    }

    /// The server that answers a dashboard instead of this one, with [`Defect::UnawaitedSource`].
    pub(super) fn substitute_for(&self, peer: &str) -> Option<Rc<Self>> {
        let is_dashboard = number_of(peer).is_some_and(|process| process >= PROXIES_MAX);
        let is_replaced = self.hangs_in_migrate.get() && self.has_defect(Defect::UnawaitedSource);
        self.network.upgrade()?.servers.last().filter(|_| is_dashboard && is_replaced).cloned()
    }

    /// `CONFIG`: only `min-replicas-to-write` has an effect.
    pub(super) fn configure(&self, request: &[String]) -> Reply {
        if let [_, _, name, value] = request
            && name == "min-slaves-to-write"
        {
            self.state.borrow_mut().replication.replicas_min = value.parse().unwrap();
        }
        Reply::ok()
    }

    /// Whether too few replicas are connected for a write.
    pub(super) fn lacks_replicas(&self) -> bool {
        self.replicas().count() < self.state.borrow().replication.replicas_min
    }

    /// The connected replicas.
    fn replicas(&self) -> impl Iterator<Item = Rc<Self>> {
        let network = self.network.upgrade().expect("the network exists during a run");
        let (addr, servers) = (self.addr.clone(), network.servers.clone());
        servers.into_iter().filter(move |server| {
            let replication = &server.state.borrow().replication;
            replication.primary.as_ref() == Some(&addr) && replication.link == Link::Up
        })
    }

    fn has_all_until(&self, event: u64) -> bool {
        self.state.borrow().replication.complete_at >= event
    }

    pub(super) fn is_of_proxy(&self, conn: u64) -> bool {
        let state = self.state.borrow();
        let process = state.conns.get(&conn).and_then(|conn| number_of(&conn.peer));
        process.is_some_and(|process| process < PROXIES_MAX)
    }

    /// Notes that a key has left this server for a request of a client.
    pub(super) fn note_arrival(&self, conn: u64, place: &Place) {
        let network = self.network.upgrade().expect("the network exists during a run");
        let is_proxy = self.is_of_proxy(conn);
        let has_key = |server: &&Rc<Self>| server.index != self.index && server.has(place);
        for server in network.servers.iter().filter(has_key).filter(|_| is_proxy) {
            let (server, place, at) = (server.index, place.clone(), self.world.position());
            network.arrivals.borrow_mut().push(Arrival { server, place, at });
        }
    }

    /// Checks that no proxy uses a primary after its replica has replaced it.
    pub(super) fn check_use(&self, conn: u64, request: &[String]) {
        let name = request[0].to_ascii_uppercase();
        let peer = self.state.borrow().conns.get(&conn).map(|conn| conn.peer.clone());
        let peer = peer.unwrap_or_default();
        let is_proxy = number_of(&peer).is_some_and(|process| process < PROXIES_MAX);
        if !(is_write(&name) || is_read(&name)) || !is_proxy || self.is_replica() {
            return;
        }
        let now = self.world.elapsed_ms();
        if self.replaced_ms.get().is_some_and(|since| now > since + LATE_MS_MAX) {
            let what = format_args!("{peer} uses server {}, which was replaced", self.index);
            self.world.violate("primaries", what);
        }
        let replaced = self.state.borrow().replication.replaces.clone();
        let network = self.network.upgrade();
        if let Some(network) = &network
            && let Some(own) =
                network.takeovers.borrow_mut().iter_mut().rfind(|one| one.new == self.index)
        {
            own.is_used = true;
        }
        let replaced = replaced.as_ref().and_then(|addr| network.as_ref()?.server(addr.as_str()));
        if let Some(old) = replaced.filter(|old| old.replaced_ms.get().is_none()) {
            old.replaced_ms.set(Some(now));
        }
    }

    /// The section `replication` of INFO.
    pub(super) fn replication_info(&self) -> String {
        let state = self.state.borrow();
        let mut offset = state.store.changes();
        let (server, role) = state.replication.history.unwrap_or((self.index, 0));
        let id = format!("master_replid:{server}-{role}\r\n");
        let Some(primary) = &state.replication.primary else {
            let replicas = self.replicas().count();
            let online: Vec<_> =
                (0..replicas).map(|at| format!("slave{at}:state=online\r\n")).collect();
            let online = online.concat();
            return format!(
                "role:master\r\nconnected_slaves:{replicas}\r\n{online}master_repl_offset:{offset}\r\n{id}"
            );
        };
        let network = self.network.upgrade().expect("the network exists during a run");
        let followed = network.server(primary.as_str()).expect("a known server");
        if self.has_defect(Defect::UnawaitedReplica) || followed.has_skipped_wait.take() {
            offset = followed.look(|store| store.changes());
        }
        let seconds = self.world.elapsed_ms().saturating_sub(state.replication.contact_ms) / 1000;
        let down =
            |seconds: &str| ("down", format!("master_link_down_since_seconds:{seconds}\r\n"));
        let (status, since) = match state.replication.link {
            Link::New | Link::Down if self.has_defect(Defect::UnreportedDisconnection) => down("1"),
            Link::New => down("-1"),
            Link::Down => down(&seconds.to_string()),
            Link::Up if self.has_defect(Defect::UnreportedContact) => ("up", String::new()),
            Link::Up => ("up", format!("master_last_io_seconds_ago:{seconds}\r\n")),
        };
        let priority = if self.is_preferred.get() { 10 } else { 100 };
        format!(
            "role:slave\r\nmaster_host:{}\r\nmaster_port:{}\r\nmaster_link_status:{status}\r\n{since}\
             slave_priority:{priority}\r\nslave_repl_offset:{offset}\r\nmaster_repl_offset:{offset}\r\n{id}",
            primary.host(),
            primary.port(),
        )
    }
}
