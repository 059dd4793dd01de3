//! The connection to one server on which a worker receives messages.
//!
//! It speaks RESP2, which all servers know. Every request names one topic, so it has one reply: a
//! confirmation or an error. Messages arrive between the replies. After a reconnect, the connection
//! subscribes to all topics again; messages that the server published meanwhile are lost, as for every
//! Redis client.
//!
//! Bounds: changes wait only until the next write. A client waits for the confirmation of its changes.

use std::cell::{Cell, RefCell};
use std::collections::{HashSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use command::TopicKind;
use net::client::within;
use net::{Backoff, ClientError, RedisClient};
use routing::BackendAddr;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::Subscribers;
use super::topic::Topic;
use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::slow_log::BackendId;
use crate::worker::Worker;

/// The delays between attempts to connect.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(2)];

/// After this time without data, the server is asked for a reply.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// How long the server may take for this reply, and for accepting a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The sender of a confirmation: `None`, or the error of the server. Dropped if the connection is lost.
type Confirmed = oneshot::Sender<Option<Box<str>>>;

/// A change of the subscriptions.
pub(super) enum Change {
    Subscribe(Topic, Confirmed),
    Unsubscribe(Topic),
    /// The server has to send other topics than before, see `cluster`.
    Update,
}

/// What the connection shares with its owner.
#[derive(Default)]
pub(super) struct Link {
    /// The changes that the connection has not sent yet.
    changes: RefCell<Vec<Change>>,
    added: Notify,
    /// The last attempt to connect has failed, or the connection was lost.
    pub(super) is_down: Cell<bool>,
}

impl Link {
    pub(super) fn add(&self, change: Change) {
        self.changes.borrow_mut().push(change);
        self.added.notify_one();
    }
}

/// A reply that the server has not sent yet.
enum Expected {
    Pong,
    Subscribed(Topic, Option<Confirmed>),
    Unsubscribed(Topic),
}

/// See the module. Dropping it closes the connection.
pub(super) struct ServerConn {
    pub(super) addr: BackendAddr,
    pub(super) id: BackendId,
    pub(super) link: Rc<Link>,
    /// Since when the connection has not been needed.
    pub(super) unused_since: Cell<Option<Instant>>,
    task: AbortHandle,
}

impl ServerConn {
    pub(super) fn open(subscribers: &Rc<Subscribers>, addr: BackendAddr) -> Self {
        let (id, link) = (subscribers.worker.backends.id_of(&addr), Rc::<Link>::default());
        let task = run(Rc::clone(subscribers), addr.clone(), Rc::clone(&link));
        let task = actix_rt::spawn(task).abort_handle();
        Self { addr, id, link, unused_since: Cell::default(), task }
    }
}

impl Drop for ServerConn {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Connects again and again.
async fn run(subscribers: Rc<Subscribers>, addr: BackendAddr, link: Rc<Link>) {
    let [delay_min, delay_max] = RETRY_DELAYS;
    let mut backoff = Backoff::new(delay_min, delay_max);
    let worker = &subscribers.worker;
    loop {
        let error = match open(worker, &addr).await {
            Ok(client) => {
                backoff.reset();
                link.is_down.set(false);
                subscribers.choose_source();
                let mut conn = Conn {
                    subscribers: &subscribers,
                    id: worker.backends.id_of(&addr),
                    client,
                    expected: VecDeque::new(),
                    topics: HashSet::new(),
                };
                conn.serve(&link).await
            }
            Err(error) => error,
        };
        if !link.is_down.replace(true) {
            slog::warn!(worker.log, "clients receive no messages from a server until it is connected again";
                "backend" => %addr, "error" => %error);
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

async fn open(worker: &Worker, addr: &BackendAddr) -> Result<RedisClient, ClientError> {
    let config = &worker.settings.config;
    let target = Target { addr: addr.clone(), role: BackendRole::Primary, mode: ConnMode::own(0) };
    let credentials = worker.settings.credentials_of(addr);
    let opened = connect::open(&target, credentials, config.backend_keepalive_period);
    let (client, _) = within(config.backend_connect_timeout, opened).await?;
    Ok(client.with_reply_limit(config.session_output_bytes_max))
}

/// An open connection.
struct Conn<'s> {
    subscribers: &'s Subscribers,
    id: BackendId,
    client: RedisClient,
    expected: VecDeque<Expected>,
    /// The subscribed topics, if the server is a node of a Redis Cluster.
    topics: HashSet<Topic>,
}

impl Conn<'_> {
    /// Receives messages until the connection is lost.
    async fn serve(&mut self, link: &Link) -> ClientError {
        let mut requests = Vec::new();
        for topic in self.subscribers.topics_of(self.id) {
            self.subscribe(&mut requests, topic, None);
        }
        let (mut read_at, mut has_pinged) = (Instant::now(), false);
        loop {
            for change in link.changes.take() {
                match change {
                    Change::Subscribe(topic, confirmed) => {
                        self.subscribe(&mut requests, topic, Some(confirmed));
                    }
                    Change::Unsubscribe(topic) => self.unsubscribe(&mut requests, topic),
                    Change::Update => self.update(&mut requests),
                }
            }
            if !requests.is_empty() {
                let sent = within(ANSWER_TIMEOUT, self.client.send(&requests)).await;
                if let Err(error) = sent {
                    return error;
                }
                requests = Vec::new();
            }
            let patience = if has_pinged { IDLE_TIME + ANSWER_TIMEOUT } else { IDLE_TIME };
            tokio::select! {
                received = self.client.read_encoded() => match received {
                    Ok(received) => {
                        (read_at, has_pinged) = (Instant::now(), false);
                        self.receive(&received);
                    }
                    Err(error) => return error,
                },
                () = link.added.notified() => {}
                () = sleep_until(read_at + patience) => {
                    if has_pinged {
                        return ClientError::Timeout(ANSWER_TIMEOUT);
                    }
                    has_pinged = true;
                    requests.extend_from_slice(PING);
                    self.expected.push_back(Expected::Pong);
                }
            }
        }
    }

    fn subscribe(&mut self, requests: &mut Vec<u8>, topic: Topic, confirmed: Option<Confirmed>) {
        resp::encode::request(requests, &[topic.kind.subscribe().as_bytes(), &topic.name]);
        if self.subscribers.worker.is_cluster {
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

    /// Handles a message or a reply.
    fn receive(&mut self, received: &Bytes) {
        match Received::parse(received) {
            Received::Message { topic, channel } => {
                if self.subscribers.accepts(topic.kind, channel, self.id) {
                    self.subscribers.deliver(self.id, &topic, received);
                }
            }
            Received::Ended(topic) if !self.has_ended(&topic) => self.lose(&topic),
            Received::Ended(_) | Received::Reply => self.take_reply(received),
        }
    }

    /// Whether the next reply is about a subscription that this connection has ended.
    fn has_ended(&self, topic: &Topic) -> bool {
        matches!(self.expected.front(), Some(Expected::Unsubscribed(ended)) if ended == topic)
    }

    /// The slot of a shard channel is not on this server any more.
    fn lose(&mut self, topic: &Topic) {
        self.topics.remove(topic);
        self.subscribers.worker.shared.redirects.suspect();
        self.subscribers.is_outdated.set(true);
    }

    fn take_reply(&mut self, reply: &Bytes) {
        let Some(Expected::Subscribed(topic, confirmed)) = self.expected.pop_front() else {
            return;
        };
        let error = reply
            .strip_prefix(b"-")
            .map(|error| -> Box<str> { String::from_utf8_lossy(error).trim_end().into() });
        if self.subscribers.worker.is_cluster
            && error.as_ref().is_some_and(|error| error.starts_with("MOVED "))
        {
            // Dropping `confirmed` means that the subscription follows later.
            return self.lose(&topic);
        }
        if let Some(error) = &error {
            slog::warn!(self.subscribers.worker.log, "a server refuses a subscription"; "error" => &**error);
        }
        if let Some(confirmed) = confirmed {
            // The client may have disconnected.
            let _ = confirmed.send(error);
        }
    }
}

/// What a server sends on this connection.
#[derive(Debug, PartialEq, Eq)]
enum Received<'r> {
    Message {
        topic: Topic,
        /// The channel, also if the topic is a pattern.
        channel: &'r [u8],
    },
    /// A subscription to a shard channel has ended: a reply, or because its slot has moved.
    Ended(Topic),
    Reply,
}

impl<'r> Received<'r> {
    fn parse(received: &'r Bytes) -> Self {
        Self::parse_message(received).unwrap_or(Self::Reply)
    }

    fn parse_message(received: &'r Bytes) -> Option<Self> {
        let mut elements = resp::reply::elements(received).ok()?;
        let (kind, is_message) = match elements.next()?.ok()? {
            b"$7\r\nmessage\r\n" => (TopicKind::Channel, true),
            b"$8\r\npmessage\r\n" => (TopicKind::Pattern, true),
            b"$8\r\nsmessage\r\n" => (TopicKind::SlotChannel, true),
            b"$12\r\nsunsubscribe\r\n" => (TopicKind::SlotChannel, false),
            _ => return None,
        };
        let name = text_of(elements.next()?.ok()?)?;
        let topic = Topic { kind, name: received.slice_ref(name) };
        if !is_message {
            return Some(Self::Ended(topic));
        }
        let channel = match kind {
            TopicKind::Pattern => text_of(elements.next()?.ok()?)?,
            TopicKind::Channel | TopicKind::SlotChannel => name,
        };
        Some(Self::Message { topic, channel })
    }
}

/// The text of an encoded string.
fn text_of(encoded: &[u8]) -> Option<&[u8]> {
    let start = encoded.iter().position(|byte| *byte == b'\n')? + 1;
    encoded.get(start..encoded.len().checked_sub(2)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(received: &'static [u8], expected: Option<(TopicKind, &str, &str)>) {
        let expected =
            expected.map_or(Received::Reply, |(kind, name, channel)| Received::Message {
                topic: Topic::new(kind, name.as_bytes()),
                channel: channel.as_bytes(),
            });
        assert_eq!(Received::parse(&Bytes::from_static(received)), expected);
    }

    #[test]
    fn messages_are_distinguished_from_replies() {
        let message = b"*3\r\n$7\r\nmessage\r\n$2\r\nab\r\n$1\r\nx\r\n";
        check(message, Some((TopicKind::Channel, "ab", "ab")));
        let pattern = b"*4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$1\r\na\r\n$0\r\n\r\n";
        check(pattern, Some((TopicKind::Pattern, "*", "a")));
        let of_slot = b"*3\r\n$8\r\nsmessage\r\n$0\r\n\r\n$1\r\nx\r\n";
        check(of_slot, Some((TopicKind::SlotChannel, "", "")));
        check(b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n", None);
        check(b"*2\r\n$4\r\npong\r\n$0\r\n\r\n", None);
        check(b"-NOPERM no access\r\n", None);
        let ended = Bytes::from_static(b"*3\r\n$12\r\nsunsubscribe\r\n$1\r\na\r\n:0\r\n");
        let topic = Topic::new(TopicKind::SlotChannel, b"a");
        assert_eq!(Received::parse(&ended), Received::Ended(topic));
    }
}
