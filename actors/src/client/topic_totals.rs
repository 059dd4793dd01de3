//! The subscriptions of all clients of the proxy, for PUBLISH and PUBSUB.
//!
//! All workers share the counts. Only the commands for publishing and subscribing use them, and each
//! holds the lock for one lookup or one change.
//!
//! Bounds: one entry per topic with subscribers.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use command::{TopicKind, glob_matches};

use super::topic::Topic;

/// The number of subscribers of each topic, over all workers.
#[derive(Debug, Default)]
pub(crate) struct Totals(RwLock<BTreeMap<Topic, usize>>);

impl Totals {
    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Topic, usize>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<Topic, usize>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, topic: &Topic) {
        *self.write().entry(topic.clone()).or_default() += 1;
    }

    pub(crate) fn remove(&self, topic: &Topic) {
        let mut totals = self.write();
        match totals.get_mut(topic) {
            Some(clients) if *clients > 1 => *clients -= 1,
            _ => drop(totals.remove(topic)),
        }
    }

    /// How often clients receive a message to a channel: once for the channel, and once for each
    /// matching pattern.
    pub(crate) fn receivers(&self, kind: TopicKind, channel: &[u8]) -> usize {
        let totals = self.read();
        if totals.is_empty() {
            return 0;
        }
        let direct = totals.get(&Topic::new(kind, channel)).copied().unwrap_or_default();
        let matching = topics_of(&totals, TopicKind::Pattern)
            .filter(|(pattern, _)| kind == TopicKind::Channel && glob_matches(pattern, channel));
        direct + matching.map(|(_, clients)| clients).sum::<usize>()
    }

    /// The number of clients that have subscribed to a topic.
    pub(crate) fn clients(&self, topic: &Topic) -> usize {
        self.read().get(topic).copied().unwrap_or_default()
    }

    /// The names of all topics of a kind that match a pattern.
    pub(crate) fn names(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let totals = self.read();
        let names = topics_of(&totals, kind).map(|(name, _)| name);
        let is_wanted = |name: &&Bytes| pattern.is_none_or(|pattern| glob_matches(pattern, name));
        names.filter(is_wanted).cloned().collect()
    }
}

fn topics_of(
    totals: &BTreeMap<Topic, usize>,
    kind: TopicKind,
) -> impl Iterator<Item = (&Bytes, usize)> {
    let first = Topic { kind, name: Bytes::new() };
    let topics = totals.range(first..).take_while(move |(topic, _)| topic.kind == kind);
    topics.map(|(topic, clients)| (&topic.name, *clients))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_reaches_the_subscribers_of_its_channel_and_of_matching_patterns() {
        let totals = Totals::default();
        let topic = |kind, name: &str| Topic::new(kind, name.as_bytes());
        let (channel, pattern) = (TopicKind::Channel, TopicKind::Pattern);
        for topic in [topic(channel, "ab"), topic(channel, "ab"), topic(pattern, "a*")] {
            totals.add(&topic);
        }
        totals.add(&topic(TopicKind::SlotChannel, "ab"));
        assert_eq!(totals.receivers(channel, b"ab"), 3);
        assert_eq!(totals.receivers(channel, b"ac"), 1);
        assert_eq!(totals.receivers(TopicKind::SlotChannel, b"ab"), 1);
        totals.remove(&topic(channel, "ab"));
        assert_eq!(totals.clients(&topic(channel, "ab")), 1);
        totals.remove(&topic(channel, "ab"));
        assert_eq!(totals.names(channel, None), Vec::<Bytes>::new());
        assert_eq!(totals.names(pattern, Some(b"a?")), [Bytes::from_static(b"a*")]);
        assert_eq!(totals.receivers(channel, b"b"), 0);
    }
}
