//! A simulated server with connections, one thread that executes commands, and faults.
//!
//! ```text
//!  proxy ─ pipe ─► reader ─ delay ─► queue of the connection ┐  cycle   ┌─► executor ─► store
//!  proxy ◄─ pipe ─ writer ◄─ delay ─ replies ◄───────────────┼──────────┴─► replies
//!  other server's copies of keys ─────────► queue of its link ┘
//! ```
//!
//! Like a real server, it works in cycles: it executes the requests that have arrived, connection
//! by connection, in the order in which the connections became readable, and then checks for new
//! ones. So a frozen server later executes the requests in its sockets before newer ones, even if
//! their connections have been closed.

mod clients;
mod commands;
mod copies;
mod faults;
mod feeds;
mod info;
mod lineage;
mod migrate;
mod replicas;
mod restarts;
mod slots;
mod takeovers;
mod talk;
mod users;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::rc::{Rc, Weak};

use routing::BackendAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

pub(crate) use copies::{Cause, Destruction};
pub(crate) use replicas::Sender;
pub(crate) use restarts::{Disk, Start};
pub(crate) use slots::SlotOrder;
pub(crate) use talk::Talk;

use crate::dashboards::Defect;
use crate::store::{Place, Store, Value};
use crate::wire::{Reply, take_request};
use crate::world::{World, pause};
use copies::Copies;
use lineage::Lineage;
use migrate::CopyOptions;
use replicas::Replication;
use restarts::Machine;
use slots::View;
use takeovers::{Arrival, Takeover};

/// Buffer size of a pipe in each direction.
const PIPE_BYTES: usize = 64 * 1024;

/// The migration commands that a server supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Redis and Valkey: MIGRATE.
    Stock,
    /// codis-server: also the SLOTSMGRT commands.
    Codis,
    /// A node of a Redis Cluster: MIGRATE, and redirections.
    Cluster,
}

/// The result of copying a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restored {
    InPlace,
    /// The target already has the key, and REPLACE was not set.
    Busy,
    /// The target is a replica.
    ReadOnly,
    /// The user of the source has no permission.
    Forbidden,
    /// The user of the source does not exist. The target may have stored the copy.
    UnknownUser,
}

/// A task of a server.
enum Work {
    Request {
        conn: u64,
        request: Vec<String>,
    },
    /// A copy of a key from another server. The sender is notified when it has been stored.
    Restore {
        place: Place,
        value: Value,
        options: CopyOptions,
        done: oneshot::Sender<Restored>,
    },
}

/// The requests that have arrived on a connection, and the time of the first.
#[derive(Default)]
struct Queue {
    since: u64,
    work: VecDeque<Work>,
}

impl Queue {
    fn push(&mut self, work: Work, world: &World) {
        if self.work.is_empty() {
            self.since = world.event(format_args!("server: input"));
        }
        self.work.push_back(work);
    }
}

struct Conn {
    peer: String,
    /// The name set with CLIENT SETNAME.
    name: String,
    database: u16,
    /// The last request was ASKING.
    is_asking: bool,
    /// The requests since MULTI.
    transaction: Option<Vec<Vec<String>>>,
    /// After SYNC: whether the reader has acknowledged its snapshot.
    is_acknowledged: Option<bool>,
    unread: Vec<u8>,
    work: Queue,
    replies: Vec<u8>,
    has_replies: Rc<Notify>,
    tasks: Vec<JoinHandle<()>>,
    /// The peer has closed its side.
    is_closing: bool,
    /// How long the network delays the next replies, in milliseconds.
    reply_delay_ms: u64,
}

/// What happens to requests in flight when a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// They do not arrive.
    BeforeExecution,
    /// They are executed, but their replies are lost.
    AfterExecution,
}

/// The memory of the process.
#[derive(Default)]
struct State {
    store: Store,
    lineage: Lineage,
    replication: Replication,
    view: View,
    conns: BTreeMap<u64, Conn>,
    last_conn: u64,
    /// Connections for copies of keys, by the index of the other server.
    links: BTreeMap<usize, Queue>,
    cycle: VecDeque<Work>,
    /// Keys of background migrations.
    moving: BTreeSet<Place>,
    /// A fault for the next copy that this server sends.
    next_cut: Option<Cut>,
    /// How long the network delays the next `MIGRATE` for this server, in milliseconds.
    migrate_delay_ms: u64,
    /// The target of the `MIGRATE` whose keys it serializes.
    awaited: Option<usize>,
    /// ACL users, and whether they may send keys.
    users: BTreeMap<String, bool>,
    /// `min-replicas-to-write`.
    replicas_min: usize,
}

/// See the module.
pub(crate) struct Server {
    pub(crate) index: usize,
    pub(crate) addr: BackendAddr,
    kind: Kind,
    world: Rc<World>,
    network: Weak<Network>,
    state: RefCell<State>,
    machine: RefCell<Machine>,
    is_frozen: Cell<bool>,
    is_slow: Cell<bool>,
    is_unreachable: Cell<bool>,
    /// A defect: the server reports success although the target has not confirmed the copies.
    pub(crate) hides_lost_copies: Cell<bool>,
    /// Other servers do not reach it.
    pub(crate) is_isolated: Cell<bool>,
    /// When the replica that has replaced this primary got its first request, in milliseconds.
    replaced_ms: Cell<Option<u64>>,
    /// It freezes when it begins to move the next key.
    pub(crate) hangs_in_migrate: Cell<bool>,
    /// How long it is blocked before it sends the keys of a `MIGRATE`, in milliseconds.
    pub(crate) serialize_ms: Cell<u64>,
    /// It freezes before it executes the next change of its role.
    pub(crate) hangs_before_role: Cell<bool>,
    /// How long the network delays the reply to the next change of its role, in milliseconds.
    pub(crate) role_reply_delay_ms: Cell<u64>,
    /// Copies of its writes only count on servers with the same number.
    pub(crate) group: Cell<u16>,
    /// `appendonly`. Otherwise it saves snapshots.
    pub(crate) is_append_only: Cell<bool>,
    /// `repl-diskless-sync-delay`, in seconds.
    pub(crate) sync_delay: Cell<u64>,
    /// `repl-ping-replica-period`, in seconds.
    pub(crate) ping_period: Cell<u64>,
    /// As a replica, it stays connected, but receives no changes.
    pub(crate) is_lagging: Cell<bool>,
    /// It has a better `replica-priority` than the default.
    pub(crate) is_preferred: Cell<bool>,
    /// Proxies may not execute INFO.
    pub(crate) hides_info: Cell<bool>,
    woken: Notify,
}

/// Whether a process reaches a server.
pub(crate) type Reach = dyn Fn(usize, usize) -> bool;

/// All servers.
pub(crate) struct Network {
    pub(crate) servers: Vec<Rc<Server>>,
    /// `None`: all processes reach all servers.
    pub(crate) reach: RefCell<Option<Box<Reach>>>,
    /// Replicas that have become primaries.
    pub(crate) takeovers: RefCell<Vec<Takeover>>,
    /// Keys that requests of clients have moved.
    pub(crate) arrivals: RefCell<Vec<Arrival>>,
    /// The writes that replicas have received, and those that no server has any more.
    pub(crate) copies: RefCell<Copies>,
    /// Servers sometimes hang when they have just received keys.
    pub(crate) loses_targets: Cell<bool>,
    /// The rule of dashboards that is switched off.
    pub(crate) defect: Cell<Option<Defect>>,
}

impl Network {
    /// Starts this number of servers.
    pub(crate) fn start(world: &Rc<World>, servers: usize, kind: Kind) -> Rc<Self> {
        Rc::new_cyclic(|network| Self {
            servers: (0..servers)
                .map(|index| Server::start(index, kind, world, network.clone()))
                .collect(),
            reach: RefCell::default(),
            takeovers: RefCell::default(),
            arrivals: RefCell::default(),
            copies: RefCell::default(),
            loses_targets: Cell::default(),
            defect: Cell::default(),
        })
    }

    pub(crate) fn reaches(&self, process: usize, server: usize) -> bool {
        self.reach.borrow().as_ref().is_none_or(|reach| reach(process, server))
    }

    pub(crate) fn server(&self, addr: &str) -> Option<&Rc<Server>> {
        self.servers.iter().find(|server| server.addr.as_str() == addr)
    }
}

impl Server {
    fn start(index: usize, kind: Kind, world: &Rc<World>, network: Weak<Network>) -> Rc<Self> {
        let server = Rc::new(Self {
            index,
            addr: format!("10.0.0.{}:6379", index + 1).parse().unwrap(),
            kind,
            world: Rc::clone(world),
            network,
            state: RefCell::default(),
            machine: RefCell::default(),
            is_frozen: Cell::default(),
            is_slow: Cell::default(),
            is_unreachable: Cell::default(),
            hides_lost_copies: Cell::default(),
            hangs_in_migrate: Cell::default(),
            serialize_ms: Cell::default(),
            hangs_before_role: Cell::default(),
            role_reply_delay_ms: Cell::default(),
            group: Cell::default(),
            is_append_only: Cell::default(),
            sync_delay: Cell::default(),
            ping_period: Cell::new(10),
            is_lagging: Cell::default(),
            is_preferred: Cell::default(),
            hides_info: Cell::default(),
            is_isolated: Cell::default(),
            replaced_ms: Cell::default(),
            woken: Notify::new(),
        });
        server.boot();
        server
    }

    /// Connects a client. The sender is dropped if the server is not reachable.
    pub(crate) fn connect(self: &Rc<Self>, peer: String, answer: oneshot::Sender<DuplexStream>) {
        let server = Rc::clone(self);
        self.world.spawn(async move {
            server.world.delay().await;
            if server.listens() {
                let (near, far) = duplex(PIPE_BYTES);
                server.accept(peer, near);
                // If the client does not wait any longer, the connection ends immediately.
                let _ = answer.send(far);
            }
        });
    }

    fn accept(self: &Rc<Self>, peer: String, io: DuplexStream) {
        let mut state = self.state.borrow_mut();
        state.last_conn += 1;
        let conn = state.last_conn;
        self.world.event(format_args!("server {} has conn {conn} of {peer}", self.index));
        let (reading, writing) = split(io);
        let has_replies = Rc::new(Notify::new());
        let tasks = vec![
            self.world.spawn(Rc::clone(self).read(conn, reading)),
            self.world.spawn(Rc::clone(self).write(conn, writing, Rc::clone(&has_replies))),
        ];
        state.conns.insert(
            conn,
            Conn {
                peer,
                name: String::new(),
                database: 0,
                is_asking: false,
                transaction: None,
                is_acknowledged: None,
                unread: Vec::new(),
                work: Queue::default(),
                replies: Vec::new(),
                has_replies,
                tasks,
                is_closing: false,
                reply_delay_ms: 0,
            },
        );
    }

    async fn read(self: Rc<Self>, conn: u64, mut io: ReadHalf<DuplexStream>) {
        loop {
            let mut buffer = vec![0; *self.world.random.choose(&[9, 100, 4096])];
            let count = io.read(&mut buffer).await.unwrap_or(0);
            self.world.delay().await;
            self.delay_migrate(conn, &buffer[..count]).await;
            if !self.is_reached_by(conn) {
                return self.cut(conn, Cut::AfterExecution);
            }
            let mut state = self.state.borrow_mut();
            let Some(entry) = state.conns.get_mut(&conn) else {
                return;
            };
            entry.is_closing = count == 0;
            entry.unread.extend_from_slice(&buffer[..count]);
            let mut requests = Vec::new();
            while let Some(request) = take_request(&mut entry.unread) {
                requests.push(request.clone());
                entry.work.push(Work::Request { conn, request }, &self.world);
            }
            drop(state);
            requests.iter().for_each(|request| self.check_use(conn, request));
            self.woken.notify_one();
            if count == 0 {
                return;
            }
        }
    }

    async fn write(
        self: Rc<Self>,
        conn: u64,
        mut io: WriteHalf<DuplexStream>,
        has_replies: Rc<Notify>,
    ) {
        loop {
            let (replies, delay_ms) = match self.state.borrow_mut().conns.get_mut(&conn) {
                Some(entry) if entry.replies.is_empty() => (Vec::new(), 0),
                Some(entry) => (take(&mut entry.replies), take(&mut entry.reply_delay_ms)),
                None => return,
            };
            if replies.is_empty() {
                has_replies.notified().await;
                continue;
            }
            if delay_ms > 0 {
                pause(delay_ms).await;
            }
            self.world.delay().await;
            if io.write_all(&replies).await.is_err() {
                return;
            }
        }
    }

    async fn run(self: Rc<Self>) {
        loop {
            let Some(work) = self.next_work() else {
                self.woken.notified().await;
                continue;
            };
            let ms = match self.is_slow.get() {
                true => self.world.random.below(30),
                false => u64::from(self.world.random.percent(5)),
            };
            if ms > 0 {
                pause(ms).await;
            }
            self.wait_while_frozen().await;
            match work {
                Work::Restore { place, value, options, done } => {
                    let restored = self.restore(place, value, &options);
                    // The sender may not wait any longer. The copy exists anyway.
                    let _ = done.send(restored);
                }
                Work::Request { conn, request } => {
                    if let Some(reply) = self.execute(conn, &request).await {
                        self.reply(conn, &request, &reply);
                    }
                }
            }
        }
    }

    async fn wait_while_frozen(&self) {
        while self.is_frozen.get() {
            self.woken.notified().await;
        }
    }

    fn network(&self) -> Rc<Network> {
        self.network.upgrade().expect("the network exists during a run")
    }

    fn has_defect(&self, defect: Defect) -> bool {
        self.network.upgrade().is_some_and(|network| network.defect.get() == Some(defect))
    }

    fn next_work(&self) -> Option<Work> {
        if self.is_frozen.get() {
            return None;
        }
        let mut state = self.state.borrow_mut();
        if state.cycle.is_empty() {
            self.begin_cycle(&mut state);
        }
        state.cycle.pop_front()
    }

    /// Takes the requests that have arrived, in the order in which the connections became readable.
    fn begin_cycle(&self, state: &mut State) {
        // All requests of a closed connection have been executed.
        for conn in
            state.conns.extract_if(.., |_, conn| conn.is_closing && conn.work.work.is_empty())
        {
            self.world.event(format_args!("server {} lost conn {}", self.index, conn.0));
            for task in conn.1.tasks {
                task.abort();
            }
        }
        let conns = state.conns.values_mut().map(|conn| take(&mut conn.work));
        let links = state.links.values_mut().map(take);
        let mut queues: Vec<_> = conns.chain(links).collect();
        queues.sort_by_key(|queue| queue.since);
        state.cycle.extend(queues.into_iter().flat_map(|queue| queue.work));
    }

    fn reply(&self, conn: u64, request: &[String], reply: &Reply) {
        let (index, line) = (self.index, request.join(" "));
        // The text of INFO is long, and follows from other events.
        if request[0] == "INFO" {
            self.world.event(format_args!("server {index} conn {conn}: {line}"));
            self.world.explain(format_args!("{reply:?}"));
        } else {
            self.world.event(format_args!("server {index} conn {conn}: {line} -> {reply:?}"));
        }
        if let Some(entry) = self.state.borrow_mut().conns.get_mut(&conn) {
            reply.encode(&mut entry.replies);
            entry.has_replies.notify_one();
        }
    }

    /// Whether there are background migrations.
    pub(crate) fn is_moving(&self) -> bool {
        !self.state.borrow().moving.is_empty()
    }

    /// Accesses the data directly.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&mut Store) -> T) -> T {
        look(&mut self.state.borrow_mut().store)
    }
}

#[cfg(test)]
mod tests;
