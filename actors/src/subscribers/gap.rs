//! Closes the subscribers that may have missed a message, because a connection to a server has ended (decision 24).
//!
//! Applications take an open subscription as proof that they have missed nothing, and reload their state
//! after a reconnect.
//!
//! | after the gap, the server                       | the subscribers                                       |
//! |-------------------------------------------------|-------------------------------------------------------|
//! | is the same process, or that is unknown         | are closed                                            |
//! | has restarted                                   | are closed with `server_failures = "disconnect"`      |
//! | has been replaced                               | stay: they are subscribed on its successor            |
//! | was replaced unannounced, and repeats nothing   | are closed with `server_failures = "disconnect"`      |
//! | neither answers nor refuses, and is not replaced | are closed after `backend_recv_timeout`              |
//!
//! The dialects of other proxies only count the gap.

use command::{Dialect, TopicKind};
use net::ClientError;
use routing::BackendAddr;
use tokio::time::Instant;

use super::{Subscribers, Subscription};
use crate::client::topic::Topic;
use crate::message::reply::Reply;
use crate::stats::slow_log::BackendId;

/// The time in which a server has no connection.
pub(super) struct Gap {
    addr: BackendAddr,
    server: BackendId,
    /// The run id of the process before the gap, if the server has told it.
    run_id: Option<Box<str>>,
    /// The server was the node of a Redis Cluster that sent the messages of all nodes.
    was_source: bool,
    /// An attempt to connect has found no process.
    was_refused: bool,
    is_counted: bool,
    /// When the subscribers are closed if the server is still silent. `None` after that.
    deadline: Option<Instant>,
}

impl Gap {
    /// Begins a gap. `run_id` identifies the process that the last connection has reached.
    pub(super) fn new(
        subscribers: &Subscribers,
        addr: &BackendAddr,
        run_id: Option<Box<str>>,
    ) -> Self {
        let server = subscribers.worker.stats.backends.id_of(addr);
        Self {
            addr: addr.clone(),
            server,
            run_id,
            was_source: subscribers.source.get() == Some(server),
            was_refused: false,
            is_counted: false,
            deadline: Some(Instant::now() + subscribers.worker.reply_timeout()),
        }
    }

    /// Notes that a server with slots has lost its connection, or has not accepted a new one.
    pub(super) fn note_failure(&mut self, subscribers: &Subscribers, error: &ClientError) {
        let worker = &subscribers.worker;
        if !self.is_counted && !subscribers.state.borrow().topics.is_empty() {
            self.is_counted = true;
            worker.counters.subscription_gaps_total.add(1);
            slog::warn!(worker.log,
                "clients receive no messages from a server until it is connected again";
                "backend" => %self.addr, "error" => %error);
        }
        if error.is_connection_refused() {
            self.was_refused = true;
            return;
        }
        let has_waited =
            matches!(error, ClientError::Timeout(time) if *time >= worker.reply_timeout());
        if self.deadline.take_if(|deadline| has_waited || Instant::now() >= *deadline).is_some() {
            self.close_subscribers(subscribers, Instant::now());
        }
    }

    /// Ends the gap when the server is connected again, and still has slots.
    pub(super) fn end(self, subscribers: &Subscribers, run_id: Option<&str>) {
        let has_restarted = match (self.run_id.as_deref(), run_id) {
            (Some(before), Some(after)) => before != after,
            _ => self.was_refused,
        };
        if !has_restarted || subscribers.worker.shared.disconnects_on_failure() {
            self.close_subscribers(subscribers, Instant::now());
        }
    }

    /// Closes the clients of the topics that were subscribed at the end of the gap.
    fn close_subscribers(&self, subscribers: &Subscribers, end: Instant) {
        let is_affected = |topic: &Topic| {
            subscribers.needs(topic, self.server)
                || (self.was_source && topic.kind != TopicKind::SlotChannel)
        };
        let topics = &mut subscribers.state.borrow_mut().topics;
        for (topic, audience) in topics {
            if !is_affected(topic) || audience.since > end {
                continue;
            }
            audience.is_confirmed = false;
            for subscription in audience.clients.values_mut() {
                subscribers.report_gap(subscription);
            }
        }
    }
}

impl Subscribers {
    /// Closes a client whose subscription a server has confirmed only after the proxy had confirmed it to the
    /// client.
    pub(super) fn report_late_subscription(&self, client: u64, topics: &[Topic]) {
        self.worker.counters.subscription_gaps_total.add(1);
        let state = &mut *self.state.borrow_mut();
        for topic in topics {
            if let Some(audience) = state.topics.get_mut(topic)
                && let Some(subscription) = audience.clients.get_mut(&client)
            {
                self.report_gap(subscription);
            }
        }
    }

    /// Reports a gap: a server has got its slots before the worker had subscribed there, and its predecessor
    /// has not repeated its first messages. That can take seconds to show. Topics from after the `switch` have
    /// missed nothing, because their clients have waited for the successor.
    pub(super) fn report_missing_overlap(&self, successor: &BackendAddr, switch: Instant) {
        self.worker.counters.subscription_gaps_total.add(1);
        if self.worker.shared.disconnects_on_failure() {
            Gap::new(self, successor, None).close_subscribers(self, switch);
        }
    }

    /// Tells a session that its client may have missed messages. The client receives none of the messages
    /// after the gap.
    fn report_gap(&self, subscription: &mut Subscription) {
        if subscription.is_active && self.worker.commands.dialect() == Dialect::Redis {
            subscription.is_active = false;
            subscription.reply_to.send(Reply::MessagesMissed);
        }
    }
}
