//! Decides which messages of one server reach the clients.
//!
//! * A keyspace notification only counts if its server serves the slot of the key (`slot_owners/layout.rs`).
//! * A replaced primary may repeat the messages of its successor (`succession`). Its notifications do not count once it is a
//!   replica: they are about the replicated form of a command, such as DEL for a key that has expired.
//! * All nodes of a Redis Cluster send the other messages, and one of them counts (`cluster`).
//!
//! A message can be older than the slot table. So the connection sends PING after each update, and the former slots of the
//! server count until the reply. A message can also be newer: a node of a cluster may have got its slot, or a replaced primary
//! may have become a replica. Then the connection holds its messages and asks the server.
//!
//! Bounds: one further connection to the server, and one question at a time.

use std::rc::Rc;
use std::time::Duration;

use command::TopicKind;
use net::client::within;
use net::{ClientError, RedisClient};
use routing::{BackendAddr, SlotId};

use super::Subscribers;
use super::received::Message;
use super::server_conn::{Link, open};
use super::succession::{Side, Succession};
use crate::backend_conn::demotions;
use crate::redirects::node_view::{CLUSTER_NODES, NodeView};
use crate::server_state::slot_owners::Layout;
use crate::stats::slow_log::BackendId;

/// How long a node of a Redis Cluster may take to tell its slots.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A change of the role closes the connections of a server, so it may also close the connection of a
/// question. This is the most attempts to ask for the role.
const ROLE_QUESTIONS_MAX: usize = 3;

/// Decides which messages of one server reach the clients.
pub(super) struct Filter<'s> {
    subscribers: &'s Subscribers,
    link: &'s Link,
    addr: &'s BackendAddr,
    id: BackendId,
    /// The slots at the time at which the server has sent the next message.
    layout: Layout,
    /// Placement rules were pending when the server sent the next message.
    has_pending_rules: bool,
    /// Set if the server had been replaced when it sent the next message.
    replaced_in: Option<Rc<Succession>>,
    /// The replaced server is a replica, or did not answer the question.
    is_replica: bool,
    /// The last answer of a node of a cluster; `None` if it has given none.
    view: Option<NodeView>,
    /// The slots have not been updated since the answer in `view`.
    is_view_current: bool,
    /// The connection for questions to a node.
    questions: Option<RedisClient>,
}

impl<'s> Filter<'s> {
    pub(super) fn new(subscribers: &'s Subscribers, link: &'s Link, addr: &'s BackendAddr) -> Self {
        let worker = &subscribers.worker;
        Self {
            subscribers,
            link,
            addr,
            id: worker.stats.backends.id_of(addr),
            layout: worker.servers.slot_owners.layout(),
            replaced_in: link.replaced_in.borrow().clone(),
            has_pending_rules: worker.servers.rules_wait_end_ms.get().is_some(),
            is_replica: false,
            view: None,
            is_view_current: false,
            questions: None,
        }
    }

    /// Switches to a new layout, after all messages from before the update of the slots have arrived.
    pub(super) fn advance(&mut self, layout: Layout) {
        self.layout = layout;
        self.has_pending_rules = self.subscribers.worker.servers.rules_wait_end_ms.get().is_some();
        self.replaced_in.clone_from(&self.link.replaced_in.borrow());
        self.is_replica &= self.replaced_in.is_some();
        self.is_view_current = false;
    }

    /// Whether the decision about a message requires [`Self::ask`] first.
    pub(super) fn must_ask(&self, message: &Message<'_>) -> bool {
        if !self.subscribers.worker.servers.is_cluster {
            return self.replaced_in().is_some() && !self.is_replica();
        }
        self.slot_of(message).is_some_and(|slot| {
            let view = if self.is_view_current { self.view.as_ref() } else { None };
            !self.has_in_table(slot) && !view.is_some_and(|view| view.serves(slot))
        })
    }

    /// Asks the server for its slots or its role. The answer applies to all messages that have arrived before.
    pub(super) async fn ask(&mut self) {
        let worker = &self.subscribers.worker;
        if worker.servers.is_cluster {
            self.view = within(ANSWER_TIMEOUT, self.ask_node()).await.ok().flatten();
            self.is_view_current = true;
        } else {
            for _ in 0..ROLE_QUESTIONS_MAX {
                let answer = demotions::is_replica(worker, self.addr).await;
                // A server that has ended or hangs counts as a replica, because it may have
                // repeated messages before. A server that refuses INFO is still running, and counts
                // as a primary.
                self.is_replica = !matches!(answer, Ok(false) | Err(ClientError::Refused { .. }));
                if !matches!(answer, Err(ClientError::Closed | ClientError::Io(_))) {
                    break;
                }
            }
        }
    }

    async fn ask_node(&mut self) -> Result<Option<NodeView>, ClientError> {
        let idle_client =
            self.questions.take().and_then(|mut client| client.is_idle().then_some(client));
        let mut client = match idle_client {
            Some(client) => client,
            None => open(&self.subscribers.worker, self.addr).await?,
        };
        client.send(&CLUSTER_NODES).await?;
        let view = NodeView::decode(&client.read_encoded().await?);
        self.questions = Some(client);
        Ok(view)
    }

    /// Whether clients get a message. `encoded` is the whole message.
    pub(super) fn accepts(&self, message: &Message<'_>, encoded: &[u8]) -> bool {
        let worker = &self.subscribers.worker;
        let slot = self.slot_of(message);
        if worker.servers.is_cluster {
            return match (slot, &self.view) {
                (Some(slot), _) if self.has_in_table(slot) => true,
                // A node that has become a replica repeats the notifications of its primary.
                (Some(slot), Some(view)) => {
                    view.serves(slot) || (view.is_primary() && self.had_in_table(slot))
                }
                // The node has not answered the question. It may have got the slot, so it is
                // trusted if it has any slots.
                (Some(_), None) => self.link.has_slots.get(),
                (None, _) => self.subscribers.is_source_of(message.topic.kind, self.id),
            };
        }
        if slot.is_some()
            && let Some(is_shown) = worker.with_slots(0, |slots| {
                slots.shows_event_of_move(message.channel, message.text, self.has_pending_rules)
            })
        {
            return is_shown;
        }
        if let Some(succession) = self.replaced_in()
            && self.is_replica()
        {
            return self.accepts_of_replica(&succession, slot, encoded);
        }
        let succession = self.link.successor_in.borrow().upgrade();
        slot.is_none_or(|slot| self.has_in_table(slot) || self.had_in_table(slot))
            && succession.is_none_or(|succession| succession.accepts(Side::New, self.id, encoded))
    }

    /// Whether clients get a message of a replaced primary that is a replica now. `slot` is set for a notification.
    fn accepts_of_replica(
        &self,
        succession: &Succession,
        slot: Option<SlotId>,
        encoded: &[u8],
    ) -> bool {
        // Before the reply to the PING after the update, the server may have sent the message as a primary.
        let may_be_own = self.replaced_in.is_none();
        if slot.is_some_and(|slot| !may_be_own || !self.had_in_table(slot)) {
            return false;
        }
        (may_be_own && succession.marker.is_none())
            || succession.accepts(Side::Old, self.id, encoded)
    }

    /// Notes the marker that ends a succession. Returns false for other messages.
    pub(super) fn take_marker(&self, message: &Message<'_>) -> bool {
        let sides = [
            (Side::Old, self.link.replaced_in.borrow().clone()),
            (Side::New, self.link.successor_in.borrow().upgrade()),
        ];
        for (side, succession) in sides {
            if let Some(succession) = succession
                && succession.marker.as_ref() == Some(&message.topic)
            {
                succession.note_marker(side, self.id);
                return true;
            }
        }
        false
    }

    /// Set if the server may repeat the messages of a successor. It can do so before its reply to the PING after the update. But if
    /// it has just replaced another server itself, the messages before that reply have to match those of the other server.
    fn replaced_in(&self) -> Option<Rc<Succession>> {
        self.replaced_in.clone().or_else(|| {
            let latest = self.link.replaced_in.borrow().clone()?;
            let is_successor = self.link.successor_in.borrow().strong_count() > 0;
            if is_successor { None } else { Some(latest) }
        })
    }

    /// Whether the server counts as a replica. That includes the server of an outdated connection: it has
    /// refused a write, and new connections no longer reach it.
    fn is_replica(&self) -> bool {
        self.is_replica || self.link.is_outdated.get()
    }

    /// The slot that a message is about, if it is a keyspace notification.
    fn slot_of(&self, message: &Message<'_>) -> Option<SlotId> {
        if message.topic.kind == TopicKind::SlotChannel {
            return None;
        }
        let worker = &self.subscribers.worker;
        worker.with_slots(0, |slots| slots.slot_of_notification(message.channel, message.text))
    }

    /// Whether the current slot table lets the server serve a slot.
    fn has_in_table(&self, slot: SlotId) -> bool {
        let worker = &self.subscribers.worker;
        if worker.servers.is_cluster {
            // `may_serve` is true for every server while a slot is held. A node of a cluster can be
            // asked instead, so only the owner counts here.
            return worker.servers.slot_owners.of(slot) == Some(self.id);
        }
        worker.servers.slot_owners.may_serve(self.addr, slot)
    }

    /// Whether the server has lost a slot so recently that the message may be older.
    fn had_in_table(&self, slot: SlotId) -> bool {
        self.layout.of(slot).contains(self.addr)
    }
}
