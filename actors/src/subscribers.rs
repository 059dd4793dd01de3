//! The subscriptions of the clients of a worker.
//!
//! ```text
//! SUBSCRIBE c ─► session ─► Subscribers ─► one connection per server: SUBSCRIBE c
//! PUBLISH c m ─► router ─► the server of the channel's slot ─► its connection ─► Subscribers ─► sessions
//! ```
//!
//! Each topic is subscribed on the primaries of all slots. So a message arrives exactly once, whichever
//! server it is published on, and the keyspace notifications of all servers arrive. All clients of the
//! worker share the connections (`server_conn`). The nodes of a Redis Cluster pass on messages, so fewer
//! subscriptions are needed there (`cluster`). The `filter` of a connection removes duplicates, and notifications
//! about keys that requests do not reach.
//!
//! Proxies do not all switch a slot at the same moment. So before a server gets its first slots, each proxy
//! subscribes there ([`Subscribers::expect`]).
//!
//! A client receives messages as soon as all reachable servers have confirmed its subscription. If the client
//! may have missed a message, it is closed (`gap`). `client::topic_totals` counts the subscriptions of all
//! workers, for PUBLISH and PUBSUB.
//!
//! Bounds: one connection per server, and for a moment a second one. Each session limits its topics, and the bytes that its client has
//! not read yet.

pub(crate) mod client_topics;
mod cluster;
mod filter;
mod gap;
pub(crate) mod marker;
mod overlap;
mod received;
mod server_conn;
mod succession;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use routing::BackendAddr;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::topic::Topic;
use crate::message::reply::{Reply, ReplyTo};
use crate::stats::slow_log::BackendId;
use crate::worker::Worker;
use server_conn::{Change, Confirmation, Link, ServerConn};
use succession::Succession;

/// How long a client waits until the servers confirm its subscription. Servers that have not confirmed it
/// then get it as soon as they are reachable.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection is kept after its server has lost its slots, or without any topics. Another
/// proxy may still publish there.
const UNUSED_TIME: Duration = Duration::from_secs(2);

/// How often the connections are checked if no slots change.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The subscriptions of all clients of a worker, and the connections on which their messages arrive.
pub(crate) struct Subscribers {
    worker: Rc<Worker>,
    state: RefCell<State>,
    /// The node of a Redis Cluster that sends the messages of all nodes.
    source: Cell<Option<BackendId>>,
    /// A node has refused or ended a subscription because its slot has moved.
    is_outdated: Cell<bool>,
}

#[derive(Default)]
struct State {
    topics: HashMap<Topic, Audience>,
    /// Open while there are topics.
    conns: Vec<ServerConn>,
    /// A task updates the connections.
    is_following: bool,
    /// Since when there have been no topics.
    idle_since: Option<Instant>,
}

/// The clients of a topic, by id.
struct Audience {
    /// When its first client subscribed.
    since: Instant,
    clients: BTreeMap<u64, Subscription>,
    /// All servers have confirmed the subscription.
    is_confirmed: bool,
}

impl Audience {
    fn new() -> Self {
        Self { since: Instant::now(), clients: BTreeMap::new(), is_confirmed: false }
    }
}

/// The subscription of one client to one topic.
struct Subscription {
    reply_to: ReplyTo,
    /// The client receives the messages of the topic.
    is_active: bool,
    /// Receives the messages instead of the session while the client changes to another process.
    tap: Option<Tap>,
}

/// Receives a message with its server and its topic.
type Tap = Rc<dyn Fn(BackendId, &Topic, &Bytes)>;

impl Subscribers {
    /// The subscriptions of a new worker.
    pub(crate) fn new(worker: &Rc<Worker>) -> Rc<Self> {
        Rc::new(Self {
            worker: Rc::clone(worker),
            state: RefCell::default(),
            source: Cell::default(),
            is_outdated: Cell::default(),
        })
    }

    /// Subscribes on servers that are about to get slots. Returns a confirmation for each server that had no
    /// subscriptions yet.
    pub(crate) fn expect(self: &Rc<Self>, servers: &[BackendAddr]) -> Vec<Confirmation> {
        let known = self.servers(false);
        self.worker.servers.slot_owners.expect(servers);
        if !self.state.borrow().is_following {
            return Vec::new();
        }
        self.connect(&self.servers(false));
        let conns = &self.state.borrow().conns;
        let is_new =
            |conn: &&ServerConn| servers.contains(&conn.addr) && !known.contains(&conn.addr);
        let confirm = |conn: &ServerConn| {
            // The server may be a recently replaced primary. It is about to get slots again, so its
            // messages no longer count as repetitions.
            conn.link.replaced_in.take();
            conn.link.add(Change::Slots(self.worker.servers.slot_owners.layout()));
            let (confirmed, confirmation) = oneshot::channel();
            conn.link.add(Change::Confirm(confirmed));
            confirmation
        };
        conns.iter().filter(is_new).map(confirm).collect()
    }

    /// Opens and closes connections when slots get other servers, until there are no topics.
    async fn follow_slots(self: Rc<Self>) {
        let mut table = self.worker.servers.with_slots.subscribe();
        let mut nodes = self.worker.shared.redirects.primaries.subscribe();
        // The table may have changed since the first connections were opened.
        let mut is_changed = true;
        loop {
            let has_all_nodes = self.needs_all_nodes(self.state.borrow().topics.keys());
            let servers = self.servers(has_all_nodes);
            if self.connect(&servers) || is_changed {
                for conn in &self.state.borrow().conns {
                    conn.link.add(Change::Slots(self.worker.servers.slot_owners.layout()));
                }
            }
            if self.close_unused(&servers) {
                return;
            }
            self.choose_source();
            if self.is_outdated.take() || is_changed {
                self.update_conns(&self.state.borrow());
            }
            // The worker keeps both senders, so `changed` never fails.
            is_changed = tokio::select! {
                biased;
                _ = table.changed() => true,
                _ = nodes.changed() => false,
                () = sleep(CHECK_PERIOD) => false,
            };
        }
    }

    /// The servers that have or expect slots, and optionally the other primaries of a Redis Cluster.
    fn servers(&self, has_all_nodes: bool) -> Vec<BackendAddr> {
        let mut servers = self.worker.servers.with_slots.borrow().clone();
        servers.extend(self.worker.servers.slot_owners.expected());
        if has_all_nodes {
            let nodes = self.worker.shared.redirects.primaries.borrow();
            let others: Vec<_> = nodes.values().filter(|node| !servers.contains(node)).collect();
            servers.extend(others.into_iter().cloned());
        }
        servers
    }

    /// Opens the missing connections, and notes which servers have slots. Returns whether some
    /// servers have replaced others as primaries.
    fn connect(self: &Rc<Self>, servers: &[BackendAddr]) -> bool {
        let worker = &self.worker;
        let conns = &mut self.state.borrow_mut().conns;
        let with_slots = worker.servers.with_slots.borrow();
        for conn in conns.iter() {
            if worker.shared.redirects.demotions.of(&conn.addr).is_outdated(conn.opened) {
                conn.link.is_outdated.set(true);
            }
        }
        for addr in servers {
            if !conns.iter().any(|conn| conn.addr == *addr && !conn.link.is_outdated.get()) {
                conns.push(ServerConn::open(self, addr.clone()));
            }
        }
        let mut old = Vec::new();
        let mut new = Vec::new();
        for conn in conns.iter() {
            let has_slots = with_slots.contains(&conn.addr) && !conn.link.is_outdated.get();
            match (conn.link.has_slots.replace(has_slots), has_slots) {
                (true, false) => old.push(conn),
                (false, true) => new.push(conn),
                _ => {}
            }
        }
        let is_succession = !old.is_empty() && !new.is_empty() && !worker.servers.is_cluster;
        if is_succession {
            self.begin_succession(&old, &new);
        }
        for conn in &new {
            conn.link.replaced_in.take();
            conn.link.is_announced.set(false);
        }
        is_succession
    }

    /// Lets the filters of the old and the new primaries remove the messages that both send.
    fn begin_succession(self: &Rc<Self>, old: &[&ServerConn], new: &[&ServerConn]) {
        let is_announced = new.iter().all(|conn| conn.link.is_announced.get());
        let marker = (!is_announced).then(|| marker::new_topic(&self.worker));
        let succession = Rc::new(Succession::new(marker));
        for conn in old {
            conn.link.replaced_in.replace(Some(Rc::clone(&succession)));
        }
        for conn in new {
            conn.link.successor_in.replace(Rc::downgrade(&succession));
        }

        let servers = |conns: &[&ServerConn]| {
            conns.iter().map(|conn| (conn.addr.clone(), Rc::clone(&conn.link))).collect()
        };
        net::spawn(overlap::end_with_marker(
            Rc::clone(self),
            succession,
            servers(old),
            servers(new),
        ));
    }

    /// Closes connections that are not needed any more. Returns whether the task is done.
    fn close_unused(&self, servers: &[BackendAddr]) -> bool {
        let state = &mut *self.state.borrow_mut();
        let now = Instant::now();
        let is_over =
            |since: Option<Instant>| since.is_some_and(|since| now >= since + UNUSED_TIME);
        state.idle_since = state.topics.is_empty().then(|| state.idle_since.unwrap_or(now));
        state.is_following = !is_over(state.idle_since);
        state.conns.retain(|conn| {
            let is_unused = !servers.contains(&conn.addr) || conn.link.is_outdated.get();
            conn.unused_since.set(is_unused.then(|| conn.unused_since.get().unwrap_or(now)));
            state.is_following
                && (!is_over(conn.unused_since.get()) || conn.link.overlaps.get() > 0)
        });
        !state.is_following
    }

    /// Adds a client to topics, and returns when the servers have confirmed them. Until then, the client
    /// receives no messages of new topics.
    ///
    /// # Errors
    /// A server refuses a topic.
    async fn join(
        self: &Rc<Self>,
        client: u64,
        reply_to: &ReplyTo,
        topics: &[Topic],
    ) -> Result<(), Box<str>> {
        let confirmations = self.add(client, reply_to, topics);
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        let mut has_confirmed_all = true;
        let mut late = Vec::new();
        for (link, mut confirmation) in confirmations {
            // Only the first clients wait for a server that hangs.
            if link.is_late.get() {
                late.push(confirmation);
                continue;
            }
            match timeout_at(deadline, &mut confirmation).await {
                Ok(Ok(Some(error))) => return Err(error),
                Ok(Ok(None)) => {}
                // The server is not reachable.
                Ok(Err(_)) => has_confirmed_all = false,
                Err(_) => {
                    link.is_late.set(true);
                    late.push(confirmation);
                }
            }
        }
        if !late.is_empty() {
            has_confirmed_all = false;
            net::spawn(Rc::clone(self).await_late(client, topics.to_vec(), late));
        }
        let state = &mut *self.state.borrow_mut();
        for topic in topics {
            if let Some(audience) = state.topics.get_mut(topic) {
                audience.is_confirmed |= has_confirmed_all;
                if let Some(subscription) = audience.clients.get_mut(&client) {
                    subscription.is_active = true;
                }
            }
        }
        Ok(())
    }

    /// Waits for slow servers. A server that recovers may execute a PUBLISH before the subscription.
    async fn await_late(self: Rc<Self>, client: u64, topics: Vec<Topic>, late: Vec<Confirmation>) {
        for confirmation in late {
            // An error: the connection has ended, which is a gap for all clients, or its server has been replaced.
            if confirmation.await.is_ok() {
                return self.report_late_subscription(client, &topics);
            }
        }
    }

    /// Removes a client from a topic.
    fn leave(&self, client: u64, topic: &Topic) {
        let state = &mut *self.state.borrow_mut();
        let Some(audience) = state.topics.get_mut(topic) else { return };
        audience.clients.remove(&client);
        if audience.clients.is_empty() {
            state.topics.remove(topic);
            for conn in &state.conns {
                conn.link.add(Change::Unsubscribe(topic.clone()));
            }
        }
    }

    /// The topics that have to be subscribed on a server.
    fn topics_of(&self, server: BackendId) -> Vec<Topic> {
        let state = self.state.borrow();
        state.topics.keys().filter(|topic| self.needs(topic, server)).cloned().collect()
    }

    /// Sends a message to the clients of its topic.
    fn deliver(&self, server: BackendId, topic: &Topic, message: &Bytes) {
        let state = self.state.borrow();
        let Some(audience) = state.topics.get(topic) else { return };
        for subscription in audience.clients.values().filter(|subscription| subscription.is_active)
        {
            match &subscription.tap {
                Some(tap) => tap(server, topic, message),
                None => subscription.reply_to.send(Reply::Push(message.clone())),
            }
        }
    }

    fn add(
        self: &Rc<Self>,
        client: u64,
        reply_to: &ReplyTo,
        topics: &[Topic],
    ) -> Vec<(Rc<Link>, Confirmation)> {
        let is_first = !std::mem::replace(&mut self.state.borrow_mut().is_following, true);
        let has_all_nodes = self.needs_all_nodes(topics.iter());
        if is_first || has_all_nodes {
            self.connect(&self.servers(has_all_nodes));
            self.choose_source();
        }
        if is_first {
            net::spawn(Rc::clone(self).follow_slots());
        }
        let state = &mut *self.state.borrow_mut();
        let mut confirmations = Vec::new();
        for topic in topics {
            let audience = state.topics.entry(topic.clone()).or_insert_with(Audience::new);
            let subscription =
                || Subscription { reply_to: reply_to.clone(), is_active: false, tap: None };
            audience.clients.entry(client).or_insert_with(subscription);
            if audience.is_confirmed {
                continue;
            }
            for conn in state.conns.iter().filter(|conn| self.needs(topic, conn.id)) {
                let (confirmed, confirmation) = oneshot::channel();
                conn.link.add(Change::Subscribe(topic.clone(), confirmed));
                confirmations.push((Rc::clone(&conn.link), confirmation));
            }
        }
        confirmations
    }
}
