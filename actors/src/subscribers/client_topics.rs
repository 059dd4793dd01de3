//! The topics to which one client has subscribed.
//!
//! Dropping them ends the subscriptions, so a client that disconnects leaves nothing behind.
//!
//! Bounds: [`TOPICS_MAX`] topics per client. The session counts the bytes of their names.

pub(crate) mod switch;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use command::TopicKind;

use super::Subscribers;
use crate::client::record::{ClientRecord, TopicCounts};
use crate::client::topic::Topic;
use crate::message::reply::ReplyTo;

/// The most topics of one client.
pub(crate) const TOPICS_MAX: usize = 1 << 20;

/// The topics to which one client has subscribed. Dropping them ends the subscriptions.
pub(crate) struct ClientTopics {
    subscribers: Rc<Subscribers>,
    record: Rc<ClientRecord>,
    reply_to: ReplyTo,
    /// The topics whose messages the client receives.
    active: BTreeSet<Topic>,
    /// The topics that the servers have not confirmed yet.
    joining: Vec<Topic>,
    /// The bytes of the names of active topics.
    bytes: usize,
}

impl ClientTopics {
    pub(crate) fn new(
        subscribers: &Rc<Subscribers>,
        record: &Rc<ClientRecord>,
        reply_to: &ReplyTo,
    ) -> Self {
        Self {
            subscribers: Rc::clone(subscribers),
            record: Rc::clone(record),
            reply_to: reply_to.clone(),
            active: BTreeSet::new(),
            joining: Vec::new(),
            bytes: 0,
        }
    }

    /// The number of topics.
    pub(crate) fn len(&self) -> usize {
        self.active.len()
    }

    /// The bytes of the names of all active topics.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The topics of a kind.
    pub(crate) fn of_kind(&self, kind: TopicKind) -> Vec<Topic> {
        self.active.iter().filter(|topic| topic.kind == kind).cloned().collect()
    }

    /// Subscribes to topics. Returns the number of subscriptions after each.
    ///
    /// # Errors
    /// A server refuses a topic. The client then keeps its earlier subscriptions.
    pub(crate) async fn subscribe(
        this: &RefCell<Self>,
        topics: Vec<Topic>,
    ) -> Result<Vec<(Topic, u32)>, Box<str>> {
        let (subscribers, reply_to, client) = {
            let mut this = this.borrow_mut();
            this.joining = topics.clone();
            (Rc::clone(&this.subscribers), this.reply_to.clone(), this.record.id)
        };
        let joined = subscribers.join(client, &reply_to, &topics).await;
        let this = &mut *this.borrow_mut();
        if let Err(error) = joined {
            this.leave_joining();
            return Err(error);
        }
        this.joining.clear();
        let activated = topics.into_iter().map(|topic| {
            if this.active.insert(topic.clone()) {
                this.subscribers.worker.shared.subscriptions.add(&topic);
                this.bytes += topic.name.len();
                this.update_counts(topic.kind, 1);
            }
            let count = this.record.topics.get().confirmed(topic.kind);
            (topic, count)
        });
        Ok(activated.collect())
    }

    /// Ends a subscription. Returns the number of remaining ones.
    pub(crate) fn unsubscribe(&mut self, topic: &Topic) -> u32 {
        if self.active.remove(topic) {
            self.bytes -= topic.name.len();
            self.update_counts(topic.kind, -1);
            self.subscribers.worker.shared.subscriptions.remove(topic);
            self.subscribers.leave(self.record.id, topic);
        }
        self.record.topics.get().confirmed(topic.kind)
    }

    fn update_counts(&self, kind: TopicKind, change: i32) {
        let mut counts = self.record.topics.get();
        let count = match kind {
            TopicKind::Channel => &mut counts.channels,
            TopicKind::Pattern => &mut counts.patterns,
            TopicKind::SlotChannel => &mut counts.slot_channels,
        };
        *count = count.saturating_add_signed(change);
        self.record.topics.set(counts);
    }

    fn leave_joining(&mut self) {
        for topic in std::mem::take(&mut self.joining) {
            if !self.active.contains(&topic) {
                self.subscribers.leave(self.record.id, &topic);
            }
        }
    }
}

impl Drop for ClientTopics {
    fn drop(&mut self) {
        self.leave_joining();
        for topic in std::mem::take(&mut self.active) {
            self.subscribers.worker.shared.subscriptions.remove(&topic);
            self.subscribers.leave(self.record.id, &topic);
        }
        self.record.topics.set(TopicCounts::default());
    }
}
