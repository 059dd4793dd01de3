//! The connection to one server on which a worker receives messages.
//!
//! The connection speaks RESP2, which all servers know. Every request names one topic, so it has one reply: a
//! confirmation or an error. Messages arrive between the replies. After a reconnect, the connection
//! subscribes to all topics again. Messages that the server has published meanwhile are lost: see `gap`. So
//! the connection waits for a slow server as long as PUBLISH does.
//!
//! Bounds: changes wait only until the next write. A client waits for the confirmation of its changes.
//! While the filter asks the server, the connection holds [`HELD_BYTES_MAX`] and reads no more.

use std::cell::{Cell, RefCell};
use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use net::client::{info_field, within};
use net::{Backoff, ClientError, RedisClient};
use routing::BackendAddr;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::Subscribers;
use super::filter::Filter;
use super::gap::Gap;
use super::received::Received;
use super::succession::Succession;
use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::client::topic::Topic;
use crate::server_state::slot_owners::Layout;
use crate::stats::slow_log::BackendId;
use crate::worker::Worker;

/// The delays between attempts to connect.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

/// After this time without data, the server is asked for a reply.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// The bytes of the messages that one question to the server decides.
const HELD_BYTES_MAX: usize = 1 << 20;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The sender of a confirmation: `None`, or the error of the server. Dropped if the connection is lost.
type Confirmed = oneshot::Sender<Option<Box<str>>>;

/// The receiver of a confirmation: `None`, or the error of the server.
pub(super) type Confirmation = oneshot::Receiver<Option<Box<str>>>;

/// A change of the subscriptions.
pub(super) enum Change {
    Subscribe(Topic, Confirmed),
    Unsubscribe(Topic),
    /// Confirmed when the server has executed all earlier changes.
    Confirm(Confirmed),
    /// The server has to send other topics than before, see `cluster`.
    Update,
    /// The slots have been updated, see `filter`.
    Slots(Layout),
}

/// What the connection shares with its owner.
#[derive(Default)]
pub(super) struct Link {
    /// The changes that the connection has not sent yet.
    changes: RefCell<Vec<Change>>,
    added: Notify,
    /// The last attempt to connect has failed, or the connection was lost.
    pub(super) is_down: Cell<bool>,
    /// A client has waited in vain for a confirmation, and the server has sent nothing since.
    pub(super) is_late: Cell<bool>,
    /// The server has slots in the slot table.
    pub(super) has_slots: Cell<bool>,
    /// The address of this connection leads to another server now, to which there is another connection.
    pub(super) is_outdated: Cell<bool>,
    /// The server has confirmed all subscriptions before it gets slots.
    pub(super) is_announced: Cell<bool>,
    /// The number of tasks that wait for the server to send a marker, and keep the connection open: see
    /// `overlap`.
    pub(super) overlaps: Cell<usize>,
    /// Set if other servers have replaced this server.
    pub(super) replaced_in: RefCell<Option<Rc<Succession>>>,
    /// Set while the servers that this server has replaced are connected.
    pub(super) successor_in: RefCell<Weak<Succession>>,
}

impl Link {
    pub(super) fn add(&self, change: Change) {
        self.changes.borrow_mut().push(change);
        self.added.notify_one();
    }
}

/// A reply that the server has not sent yet.
enum Expected {
    Pong(Option<Confirmed>),
    /// The reply to the PING after an update of the slots.
    Slots(Layout),
    Subscribed(Topic, Option<Confirmed>),
    Unsubscribed(Topic),
}

/// The connection on which a worker receives the messages of one server. Dropping it closes the
/// connection.
pub(super) struct ServerConn {
    pub(super) addr: BackendAddr,
    pub(super) id: BackendId,
    pub(super) link: Rc<Link>,
    /// Since when the connection has not been needed.
    pub(super) unused_since: Cell<Option<Instant>>,
    pub(super) opened: Instant,
    task: AbortHandle,
}

impl ServerConn {
    pub(super) fn open(subscribers: &Rc<Subscribers>, addr: BackendAddr) -> Self {
        let id = subscribers.worker.stats.backends.id_of(&addr);
        let link = Rc::<Link>::default();
        let task = run(Rc::clone(subscribers), addr.clone(), Rc::clone(&link));
        let task = net::spawn(task).abort_handle();
        Self { addr, id, link, unused_since: Cell::default(), opened: Instant::now(), task }
    }
}

impl Drop for ServerConn {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Receives the messages of a server, and reconnects after each loss, until the task is aborted.
async fn run(subscribers: Rc<Subscribers>, addr: BackendAddr, link: Rc<Link>) {
    let [delay_min, delay_max] = RETRY_DELAYS;
    let mut backoff = Backoff::new(delay_min, delay_max);
    let worker = &subscribers.worker;
    let mut gap: Option<Gap> = None;
    let mut last_run_id = None;
    loop {
        let error = match open_identified(worker, &addr).await {
            Ok((client, run_id)) => {
                backoff.reset();
                link.is_down.set(false);
                link.is_late.set(false);
                if let Some(gap) = gap.take()
                    && link.has_slots.get()
                {
                    gap.end(&subscribers, run_id.as_deref());
                }
                last_run_id = run_id;
                subscribers.choose_source();
                let mut conn = Conn {
                    subscribers: &subscribers,
                    link: &link,
                    id: worker.stats.backends.id_of(&addr),
                    filter: Filter::new(&subscribers, &link, &addr),
                    client,
                    expected: VecDeque::new(),
                    topics: HashSet::new(),
                };
                conn.serve().await
            }
            Err(error) => error,
        };
        link.is_down.set(true);
        link.is_announced.set(false);
        let gap = gap.get_or_insert_with(|| Gap::new(&subscribers, &addr, last_run_id.take()));
        if link.has_slots.get() {
            gap.note_failure(&subscribers, &error);
        }
        subscribers.choose_source();
        let delay = sleep(backoff.next_delay());
        tokio::pin!(delay);
        loop {
            // No client waits for a server that is down. The next connection subscribes to all topics.
            link.changes.borrow_mut().clear();
            tokio::select! {
                () = &mut delay => break,
                () = link.added.notified() => {}
            }
        }
    }
}

pub(super) async fn open(worker: &Worker, addr: &BackendAddr) -> Result<RedisClient, ClientError> {
    let config = &worker.settings.config;
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode: ConnMode::own(0) };
    let opened = connect::open(&target, &worker.shared);
    let (client, _) = within(config.backend_connect_timeout, opened).await?;
    Ok(client.with_reply_limit(config.session_output_bytes_max))
}

/// Opens a connection, and returns it with the run id of its server, if the server tells it.
async fn open_identified(
    worker: &Worker,
    addr: &BackendAddr,
) -> Result<(RedisClient, Option<Box<str>>), ClientError> {
    let mut client = open(worker, addr).await?;
    let run_id = match within(worker.reply_timeout(), client.info("server")).await {
        Ok(info) => info_field(&info, "run_id").map(Box::from),
        // Not every user may execute INFO.
        Err(ClientError::Refused { .. }) => None,
        Err(error) => return Err(error),
    };
    Ok((client, run_id))
}

/// An open connection.
struct Conn<'s> {
    subscribers: &'s Subscribers,
    link: &'s Link,
    id: BackendId,
    filter: Filter<'s>,
    client: RedisClient,
    expected: VecDeque<Expected>,
    /// The subscribed topics, if the server is a node of a Redis Cluster.
    topics: HashSet<Topic>,
}

impl Conn<'_> {
    /// Receives messages until the connection is lost.
    async fn serve(&mut self) -> ClientError {
        let link = self.link;
        let mut requests = Vec::new();
        for topic in self.subscribers.topics_of(self.id) {
            self.subscribe(&mut requests, topic, None);
        }
        let reply_timeout = self.subscribers.worker.reply_timeout();
        let mut read_at = Instant::now();
        let mut has_pinged = false;
        loop {
            for change in link.changes.take() {
                match change {
                    Change::Subscribe(topic, confirmed) => {
                        self.subscribe(&mut requests, topic, Some(confirmed));
                    }
                    Change::Unsubscribe(topic) => self.unsubscribe(&mut requests, topic),
                    Change::Confirm(confirmed) => {
                        self.ping(&mut requests, Expected::Pong(Some(confirmed)));
                    }
                    Change::Update => self.update(&mut requests),
                    Change::Slots(layout) => self.ping(&mut requests, Expected::Slots(layout)),
                }
            }
            if !requests.is_empty() {
                let sent = within(reply_timeout, self.client.send(&requests)).await;
                if let Err(error) = sent {
                    return error;
                }
                requests = Vec::new();
            }
            let patience = if has_pinged { IDLE_TIME + reply_timeout } else { IDLE_TIME };
            tokio::select! {
                received = self.client.read_encoded() => match received {
                    Ok(received) => {
                        link.is_late.set(false);
                        if !self.receive(&received, false)
                            && let Err(error) = self.receive_after_question(received).await
                        {
                            return error;
                        }
                        read_at = Instant::now();
                        has_pinged = false;
                    }
                    Err(error) => return error,
                },
                () = link.added.notified() => {}
                () = sleep_until(read_at + patience) => {
                    if has_pinged {
                        return ClientError::Timeout(reply_timeout);
                    }
                    has_pinged = true;
                    self.ping(&mut requests, Expected::Pong(None));
                }
            }
        }
    }

    fn ping(&mut self, requests: &mut Vec<u8>, expected: Expected) {
        requests.extend_from_slice(PING);
        self.expected.push_back(expected);
    }

    fn subscribe(&mut self, requests: &mut Vec<u8>, topic: Topic, confirmed: Option<Confirmed>) {
        resp::encode::request(requests, &[topic.kind.subscribe().as_bytes(), &topic.name]);
        if self.subscribers.worker.servers.is_cluster {
            self.topics.insert(topic.clone());
        }
        self.expected.push_back(Expected::Subscribed(topic, confirmed));
    }

    fn unsubscribe(&mut self, requests: &mut Vec<u8>, topic: Topic) {
        resp::encode::request(requests, &[topic.kind.unsubscribe().as_bytes(), &topic.name]);
        self.topics.remove(&topic);
        self.expected.push_back(Expected::Unsubscribed(topic));
    }

    /// Subscribes to the topics that this server has to send now, and only to these.
    fn update(&mut self, requests: &mut Vec<u8>) {
        let needed: HashSet<Topic> = self.subscribers.topics_of(self.id).into_iter().collect();
        let ended: Vec<Topic> = self.topics.difference(&needed).cloned().collect();
        let missing: Vec<Topic> = needed.difference(&self.topics).cloned().collect();
        ended.into_iter().for_each(|topic| self.unsubscribe(requests, topic));
        missing.into_iter().for_each(|topic| self.subscribe(requests, topic, None));
    }

    /// Handles a message or a reply. Returns false, and does nothing, if the filter has to ask the server first.
    fn receive(&mut self, received: &Bytes, has_asked: bool) -> bool {
        match Received::parse(received) {
            Received::Message(message) if self.filter.take_marker(&message) => {}
            Received::Message(message) => {
                if !has_asked && self.filter.must_ask(&message) {
                    return false;
                }
                if self.filter.accepts(&message, received) {
                    self.subscribers.deliver(self.id, &message.topic, received);
                }
            }
            Received::Ended(topic) if !self.is_own_unsubscribe(&topic) => {
                self.forget_moved_channel(&topic);
            }
            Received::Ended(_) | Received::Reply => self.take_reply(received),
        }
        true
    }

    /// Handles a message and all others that have arrived, after one question to the server.
    async fn receive_after_question(&mut self, first: Bytes) -> Result<(), ClientError> {
        let mut bytes = first.len();
        let mut held = vec![first];
        let mut result = Ok(());
        while bytes < HELD_BYTES_MAX && result.is_ok() {
            let next = pin!(self.client.read_encoded());
            // One poll with a waker that does nothing takes only what has arrived already.
            let Poll::Ready(next) = next.poll(&mut Context::from_waker(Waker::noop())) else {
                break;
            };
            result = next.map(|next| {
                bytes += next.len();
                held.push(next);
            });
        }
        self.filter.ask().await;
        for received in &held {
            self.receive(received, true);
        }
        result
    }

    /// Whether the next reply is about a subscription that this connection has ended.
    fn is_own_unsubscribe(&self, topic: &Topic) -> bool {
        matches!(self.expected.front(), Some(Expected::Unsubscribed(ended)) if ended == topic)
    }

    /// Forgets a shard channel whose slot is not on this server any more, so that it is subscribed again.
    fn forget_moved_channel(&mut self, topic: &Topic) {
        self.topics.remove(topic);
        self.subscribers.worker.shared.redirects.suspect();
        self.subscribers.is_outdated.set(true);
    }

    fn take_reply(&mut self, reply: &Bytes) {
        let (topic, confirmed) = match self.expected.pop_front() {
            Some(Expected::Subscribed(topic, confirmed)) => (topic, confirmed),
            Some(Expected::Slots(layout)) => return self.filter.advance(layout),
            Some(Expected::Pong(Some(confirmed))) => {
                self.link.is_announced.set(!self.link.has_slots.get());
                return drop(confirmed.send(None));
            }
            Some(Expected::Pong(None) | Expected::Unsubscribed(_)) | None => return,
        };
        let error = reply
            .strip_prefix(b"-")
            .map(|error| -> Box<str> { String::from_utf8_lossy(error).trim_end().into() });
        if self.subscribers.worker.servers.is_cluster
            && error.as_ref().is_some_and(|error| error.starts_with("MOVED "))
        {
            // Dropping `confirmed` means that the subscription follows later.
            return self.forget_moved_channel(&topic);
        }
        if let Some(error) = &error {
            slog::warn!(self.subscribers.worker.log, "a server refuses a subscription";
                "error" => &**error);
        }
        if let Some(confirmed) = confirmed {
            // The client may have disconnected.
            let _ = confirmed.send(error);
        }
    }
}
