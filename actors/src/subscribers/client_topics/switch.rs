//! Continues the subscriptions of a client in another process, so that it receives each message exactly once.
//!
//! Both processes are subscribed for a moment. A server sends its messages to all subscribers in the same order, so
//! one additional message per server, the marker, divides them:
//!
//! ```text
//! old process: subscribes to the markers ─► sends the topics ─► delivers messages up to each marker ─► releases the client
//! new process:          subscribes to topics and markers ─► publishes the markers ─► delivers the messages after them
//! ```
//!
//! Each marker has a channel that only the two processes use (`subscribers/marker.rs`). The nodes of a Redis
//! Cluster have different orders for the messages that they pass on, so both processes must receive these
//! messages from the same node.
//!
//! If a marker does not arrive, the old process keeps the client, and delivers the messages that it has held back.
//!
//! Bounds: [`MARKER_TIMEOUT`] for the markers, `session_output_bytes_max` for the messages that are held back.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use command::TopicKind;
use routing::{BackendAddr, KeySpace};
use tokio::sync::watch;
use tokio::time::timeout;

use super::ClientTopics;
use crate::client::handed_client::{HandedSubscriber, HandedSubscriptions, Marker};
use crate::client::topic::Topic;
use crate::message::reply::{Reply, ReplyTo};
use crate::stats::slow_log::BackendId;
use crate::subscribers::marker::{self, REFUSED, SLOT_CHANNELS_SINCE, SUBSCRIBED, has_text};
use crate::subscribers::{Subscribers, Tap};
use crate::worker::random_hex;

/// How long a process waits for the markers.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most hash tags that are tried to find a slot of a node. They cover all slots.
const TAGS_MAX: u32 = 1 << 17;

/// The limit for the topics of a client, whose message to the new process is several times as long.
const TOPIC_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Old,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Some markers have not arrived.
    Waiting,
    /// All markers have arrived.
    Marked,
    /// The other process delivers all further messages.
    Left,
    /// This process delivers all messages.
    Failed,
}

/// Decides which messages this process delivers.
struct Divider {
    side: Side,
    stage: watch::Sender<Stage>,
    /// The servers whose markers have not arrived.
    unmarked: RefCell<Vec<BackendId>>,
    markers: Vec<(BackendId, Topic)>,
    /// The messages after the markers.
    held: RefCell<Vec<Bytes>>,
    /// The bytes that may still be held.
    room: Cell<usize>,
    reply_to: ReplyTo,
}

/// A running switch. Dropping it delivers the messages that are held back, and all later ones.
pub(crate) struct Switch {
    subscribers: Rc<Subscribers>,
    client: u64,
    topics: Vec<Topic>,
    divider: Rc<Divider>,
}

/// Runs the switch in the old process. `send` passes the subscriptions on. Returns when the session has all
/// messages that this process delivers; the result discards the later ones.
///
/// # Errors
/// The reason why the client stays.
pub(crate) async fn leave(
    client: Rc<RefCell<ClientTopics>>,
    send: impl FnOnce(HandedSubscriptions) -> Result<(), &'static str>,
) -> Result<Switch, &'static str> {
    let subscriptions = describe(&client.borrow())?;
    let switch = Switch::new(&client.borrow(), &subscriptions, Side::Old);
    switch.join_markers().await?;
    switch.tap(switch.topics.iter());
    send(subscriptions)?;
    switch.marked().await?;
    switch.divider.held.take();
    switch.divider.stage.send_replace(Stage::Left);
    Ok(switch)
}

/// Runs the switch in the new process. `send` executes a request on a server. Returns whether the client
/// continues here. The session of the client must not run before this function returns.
pub(crate) async fn arrive(
    client: Rc<RefCell<ClientTopics>>,
    send: impl AsyncFn(BackendAddr, Bytes),
    HandedSubscriber { subscriptions, released }: HandedSubscriber,
) -> bool {
    let switch = Switch::new(&client.borrow(), &subscriptions, Side::New);
    let subscribers = &switch.subscribers;
    let source = subscriptions.source.as_ref().and_then(|addr| id_of(subscribers, addr));
    let is_source_unused = || {
        subscribers.state.borrow().topics.keys().all(|topic| topic.kind == TopicKind::SlotChannel)
    };
    if source.is_some() && is_source_unused() {
        subscribers.source.set(source);
    }
    let mut is_subscribed = ClientTopics::subscribe(&client, switch.topics.clone()).await.is_ok();
    switch.tap(switch.topics.iter());
    // ORDER: a server that sends a marker has the earlier subscriptions of its connection.
    is_subscribed &= switch.join_markers().await.is_ok();
    is_subscribed &= source.is_none() || source == subscribers.source.get();
    let published = switch.publish(send, if is_subscribed { SUBSCRIBED } else { REFUSED });
    if timeout(MARKER_TIMEOUT, published).await.is_err() || !is_subscribed {
        return false;
    }
    let mut stage = switch.divider.stage.subscribe();
    // The old process answers within its own time limits, or ends.
    let is_released = tokio::select! {
        released = released => released.is_ok(),
        _ = stage.wait_for(|stage| *stage == Stage::Failed) => false,
    };
    is_released && switch.marked().await.is_ok()
}

/// The subscriptions of a client, with a marker for each server from which it receives messages.
fn describe(client: &ClientTopics) -> Result<HandedSubscriptions, &'static str> {
    let subscribers = &client.subscribers;
    let worker = &client.subscribers.worker;
    let has_slot_markers = worker.shared.is_redis_at_least(SLOT_CHANNELS_SINCE);
    if worker.servers.is_cluster && !has_slot_markers {
        return Err("the cluster has no shard channels");
    }
    if client.bytes() + client.len() > TOPIC_BYTES_MAX {
        return Err("it has too many subscriptions");
    }
    let name = format!("{}{}", marker::PREFIX, random_hex());
    let mut markers = Vec::new();
    for conn in &subscribers.state.borrow().conns {
        if conn.link.is_down.get()
            || !worker.servers.with_slots.borrow().contains(&conn.addr)
            || !client.active.iter().any(|topic| subscribers.needs(topic, conn.id))
        {
            continue;
        }
        let is_on_server = |tag: &String| {
            let slot = KeySpace::Cluster.slot_of(tag.as_bytes());
            !worker.servers.is_cluster || worker.servers.slot_owners.of(slot) == Some(conn.id)
        };
        let tag = (0..TAGS_MAX).map(|tag| tag.to_string()).find(is_on_server);
        let channel = format!("{name}:{{{}}}", tag.ok_or("a node has no slots")?);
        markers.push(Marker { server: conn.addr.to_string(), channel });
    }
    let names = |kind| -> Vec<Vec<u8>> {
        client.of_kind(kind).iter().map(|topic| topic.name.to_vec()).collect()
    };
    let has_source = client.active.iter().any(|topic| topic.kind != TopicKind::SlotChannel);
    let source =
        if worker.servers.is_cluster && has_source { subscribers.source.get() } else { None };
    Ok(HandedSubscriptions {
        channels: names(TopicKind::Channel),
        patterns: names(TopicKind::Pattern),
        slot_channels: names(TopicKind::SlotChannel),
        markers,
        has_slot_markers,
        source: source
            .and_then(|id| worker.stats.backends.addr_of(id))
            .map(|addr| addr.to_string()),
        worker: worker.index,
    })
}

fn id_of(subscribers: &Subscribers, addr: &str) -> Option<BackendId> {
    addr.parse::<BackendAddr>().ok().map(|addr| subscribers.worker.stats.backends.id_of(&addr))
}

impl Switch {
    fn new(client: &ClientTopics, handed: &HandedSubscriptions, side: Side) -> Self {
        let subscribers = Rc::clone(&client.subscribers);
        let topics = [
            (TopicKind::Channel, &handed.channels),
            (TopicKind::Pattern, &handed.patterns),
            (TopicKind::SlotChannel, &handed.slot_channels),
        ];
        let topics = topics
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| Topic::new(kind, name)));
        let kind =
            if handed.has_slot_markers { TopicKind::SlotChannel } else { TopicKind::Channel };
        let markers = handed.markers.iter().filter_map(|Marker { server, channel }| {
            Some((id_of(&subscribers, server)?, Topic::new(kind, channel.as_bytes())))
        });
        let room = subscribers.worker.settings.config.session_output_bytes_max;
        let divider = Divider::new(side, markers.collect(), room, client.reply_to.clone());
        let client = client.record.id;
        let divider = Rc::new(divider);
        Self { subscribers, client, topics: topics.collect(), divider }
    }

    /// The channels of the markers. Without a cluster, all servers use the same one.
    fn marker_topics(&self) -> Vec<Topic> {
        let mut topics: Vec<_> =
            self.divider.markers.iter().map(|(_, topic)| topic.clone()).collect();
        topics.dedup();
        topics
    }

    async fn join_markers(&self) -> Result<(), &'static str> {
        let topics = self.marker_topics();
        let joined = self.subscribers.join(self.client, &self.divider.reply_to, &topics).await;
        self.tap(topics.iter());
        joined.map_err(|_| "a server refuses the channel of its marker")
    }

    /// Passes the messages of these topics through the divider.
    fn tap<'t>(&self, topics: impl Iterator<Item = &'t Topic>) {
        let divider = Rc::clone(&self.divider);
        let tap: Tap = Rc::new(move |server, topic, message| divider.take(server, topic, message));
        self.set_tap(topics, Some(&tap));
    }

    fn set_tap<'t>(&self, topics: impl Iterator<Item = &'t Topic>, tap: Option<&Tap>) {
        let state = &mut *self.subscribers.state.borrow_mut();
        for topic in topics {
            if let Some(audience) = state.topics.get_mut(topic)
                && let Some(subscription) = audience.clients.get_mut(&self.client)
            {
                subscription.tap = tap.cloned();
            }
        }
    }

    /// Publishes the markers. If a server refuses that, the old process waits for its marker without success.
    async fn publish(&self, send: impl AsyncFn(BackendAddr, Bytes), text: &[u8]) {
        for (server, topic) in &self.divider.markers {
            let name = marker::publish_command(topic);
            let mut request = Vec::new();
            resp::encode::request(&mut request, &[name, &topic.name, text]);
            if let Some(addr) = self.subscribers.worker.stats.backends.addr_of(*server) {
                send(addr, Bytes::from(request)).await;
            }
        }
    }

    /// Waits for all markers.
    async fn marked(&self) -> Result<(), &'static str> {
        let mut stage = self.divider.stage.subscribe();
        let _ = timeout(MARKER_TIMEOUT, stage.wait_for(|stage| *stage != Stage::Waiting)).await;
        match *self.divider.stage.borrow() {
            Stage::Marked | Stage::Left => Ok(()),
            Stage::Waiting => Err("a server has not sent its marker"),
            Stage::Failed => Err("the new process cannot continue its messages"),
        }
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.set_tap(self.topics.iter(), None);
        for topic in self.marker_topics() {
            self.subscribers.leave(self.client, &topic);
        }
        self.divider.deliver_held();
    }
}

impl Divider {
    fn new(side: Side, markers: Vec<(BackendId, Topic)>, room: usize, reply_to: ReplyTo) -> Self {
        Self {
            side,
            stage: watch::Sender::new(if markers.is_empty() {
                Stage::Marked
            } else {
                Stage::Waiting
            }),
            unmarked: RefCell::new(markers.iter().map(|(server, _)| *server).collect()),
            markers,
            held: RefCell::default(),
            room: Cell::new(room),
            reply_to,
        }
    }

    fn take(&self, server: BackendId, topic: &Topic, message: &Bytes) {
        let is_undivided = !self.markers.iter().any(|(marked, _)| *marked == server);
        if is_undivided && self.side == Side::Old && *self.stage.borrow() == Stage::Waiting {
            // The message is from a server without a marker, for example a node that imports its
            // first slot. Nothing divides its messages between the processes, so the switch fails.
            self.fail();
        }
        let stage = *self.stage.borrow();
        if self.markers.iter().any(|(_, marker)| marker == topic) {
            if stage == Stage::Waiting {
                self.take_marker(server, message);
            }
            return;
        }
        let is_before_marker = self.unmarked.borrow().contains(&server);
        match (stage, self.side) {
            (Stage::Left, _) => {}
            (Stage::Failed, _) => self.reply_to.send(Reply::Push(message.clone())),
            (_, Side::Old) if is_before_marker => self.reply_to.send(Reply::Push(message.clone())),
            (_, Side::New) if is_before_marker => {}
            _ => {
                self.held.borrow_mut().push(message.clone());
                match self.room.get().checked_sub(message.len()) {
                    Some(room) => self.room.set(room),
                    None => self.fail(),
                }
            }
        }
    }

    fn take_marker(&self, server: BackendId, message: &[u8]) {
        if !has_text(message, SUBSCRIBED) {
            return self.fail();
        }
        let mut unmarked = self.unmarked.borrow_mut();
        unmarked.retain(|other| *other != server);
        if unmarked.is_empty() {
            self.stage.send_replace(Stage::Marked);
        }
    }

    fn fail(&self) {
        self.stage.send_replace(Stage::Failed);
        self.deliver_held();
    }

    fn deliver_held(&self) {
        for message in self.held.take() {
            self.reply_to.send(Reply::Push(message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::reply::ReplyReceiver;
    use crate::stats::slow_log::BackendNames;

    /// Passes messages such as `a1` through a divider: the letter is the server, `!` its marker and `?` its refusal.
    /// Returns what the session receives at once, and what is held back.
    fn divide(side: Side, room: usize, messages: &str) -> (String, String, Stage) {
        let (names, session) = (BackendNames::default(), ReplyReceiver::new());
        let server = |name: &str| names.id_of(&format!("{name}:1").parse().unwrap());
        let [news, marker] = [&b"news"[..], b"marker"].map(|it| Topic::new(TopicKind::Channel, it));
        let markers = ["a", "b"].map(|name| (server(name), marker.clone())).to_vec();
        let divider = Divider::new(side, markers, room, session.reply_to().clone());
        for message in messages.split(' ') {
            let (topic, text) = match &message[1..] {
                "!" => (&marker, [SUBSCRIBED, b"\r\n"].concat()),
                "?" => (&marker, [REFUSED, b"\r\n"].concat()),
                _ => (&news, message.into()),
            };
            divider.take(server(&message[..1]), topic, &text.into());
        }
        let received = || {
            let pushes = std::iter::from_fn(|| match session.pop()? {
                Reply::Push(message) => String::from_utf8(message.to_vec()).ok(),
                _ => None,
            });
            pushes.collect::<Vec<_>>().join(" ")
        };
        let at_once = received();
        divider.deliver_held();
        (at_once, received(), *divider.stage.borrow())
    }

    #[test]
    fn each_message_belongs_to_one_process_whatever_the_order_of_the_servers_is() {
        let old = divide(Side::Old, 100, "a1 b1 a! a2 b2 b! b3");
        assert_eq!(old, ("a1 b1 b2".into(), "a2 b3".into(), Stage::Marked));
        let new = divide(Side::New, 100, "b2 b! b3 a1 a! a2");
        assert_eq!(new, (String::new(), "b3 a2".into(), Stage::Marked));
    }

    #[test]
    fn the_old_process_delivers_all_messages_if_the_switch_fails() {
        let missing = divide(Side::Old, 100, "a1 a! a2 b1");
        assert_eq!(missing, ("a1 b1".into(), "a2".into(), Stage::Waiting));
        let refused = divide(Side::Old, 100, "a! a1 b? a2 b1");
        assert_eq!(refused, ("a1 a2 b1".into(), String::new(), Stage::Failed));
        let undivided = divide(Side::Old, 100, "a! a1 c1 b! a2");
        assert_eq!(undivided, ("a1 c1 a2".into(), String::new(), Stage::Failed));
        let full = divide(Side::Old, 3, "a! a1 a2 b! a3");
        assert_eq!(full, ("a1 a2 a3".into(), String::new(), Stage::Failed));
    }
}
