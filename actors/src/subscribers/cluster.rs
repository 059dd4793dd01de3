//! From which nodes of a Redis Cluster a worker receives messages.
//!
//! Every node passes on the messages of all others, so one node is sufficient: the source. Two kinds of
//! messages stay on the node where they are created:
//!
//! | topic | nodes |
//! |---|---|
//! | channel, pattern | the source |
//! | keyspace notifications, and patterns that may match them | all primaries, also those without slots, which may import their first one |
//! | shard channel | the primary of its slot |
//!
//! When the source fails or loses its slots, another node becomes the source. As for every client of a
//! cluster, messages of this moment can be lost.

use command::TopicKind;
use routing::KeySpace;

use super::server_conn::{Change, ServerConn};
use super::{State, Subscribers};
use crate::client::topic::Topic;
use crate::stats::slow_log::BackendId;

/// The channels of keyspace notifications begin with these bytes. The notifications about the fields of
/// hashes (`__subkey...`) exist since Redis 8.8.
const NOTIFICATIONS: [&[u8]; 6] = [
    b"__keyspace@",
    b"__keyevent@",
    b"__subkeyspace@",
    b"__subkeyevent@",
    b"__subkeyspaceitem@",
    b"__subkeyspaceevent@",
];

impl Subscribers {
    /// Whether a topic has to be subscribed on this server.
    pub(super) fn needs(&self, topic: &Topic, server: BackendId) -> bool {
        if !self.worker.servers.is_cluster {
            return true;
        }
        match topic.kind {
            TopicKind::SlotChannel => {
                let slot = KeySpace::Cluster.slot_of(&topic.name);
                self.worker.servers.slot_owners.of(slot) == Some(server)
            }
            TopicKind::Channel | TopicKind::Pattern => {
                self.source.get() == Some(server) || may_be_notification(&topic.name)
            }
        }
    }

    /// Whether clients get the messages from this node that are not keyspace notifications. Other nodes may
    /// send the same ones.
    pub(super) fn is_source_of(&self, kind: TopicKind, node: BackendId) -> bool {
        kind == TopicKind::SlotChannel || self.source.get() == Some(node)
    }

    /// Whether some of these topics need a subscription on every primary, also on those without slots. Then the slots are
    /// queried, so that new primaries and those that have become replicas are soon known.
    pub(super) fn needs_all_nodes<'t>(&self, mut topics: impl Iterator<Item = &'t Topic>) -> bool {
        let needs_all =
            self.worker.servers.is_cluster && topics.any(|topic| may_be_notification(&topic.name));
        if needs_all {
            self.worker.shared.redirects.suspect();
        }
        needs_all
    }

    /// Chooses another source if the current one is not usable any more.
    pub(super) fn choose_source(&self) {
        if !self.worker.servers.is_cluster {
            return;
        }
        let state = self.state.borrow();
        let is_usable = |conn: &&ServerConn| !conn.link.is_down.get() && conn.link.has_slots.get();
        let usable: Vec<&ServerConn> = state.conns.iter().filter(is_usable).collect();
        if usable.iter().any(|conn| self.source.get() == Some(conn.id)) {
            return;
        }
        // The workers use different nodes, which spreads the load.
        let chosen =
            self.worker.index.checked_rem(usable.len()).and_then(|index| usable.get(index));
        self.source.set(chosen.map(|conn| conn.id));
        if let Some(conn) = chosen {
            conn.link.add(Change::Update);
        }
    }

    /// Subscribes and unsubscribes where it is necessary since slots have changed.
    pub(super) fn update_conns(&self, state: &State) {
        if self.worker.servers.is_cluster {
            state.conns.iter().for_each(|conn| conn.link.add(Change::Update));
        }
    }
}

/// Whether a channel is one of keyspace notifications, or a pattern may match one.
fn may_be_notification(name: &[u8]) -> bool {
    NOTIFICATIONS.iter().any(|start| {
        // The name must begin with the prefix, or have a special character of patterns where it
        // first differs.
        let different = name.iter().zip(*start).find(|(byte, expected)| byte != expected);
        different.map_or(name.len() >= start.len(), |(byte, _)| b"*?[\\".contains(byte))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_may_match_notifications_are_found() {
        for name in [
            "__keyspace@0__:a",
            "__keyevent@0__:*",
            "*",
            "__key*",
            "__?",
            "[_]x",
            "__keyspace@",
            "__subkeyspace@0__:a",
            "__subkeyevent@0__:hset",
            "__subkeyspaceitem@0__:a",
            "__subkeyspaceevent@0__:*",
            "__sub*",
        ] {
            assert!(may_be_notification(name.as_bytes()), "{name}");
        }
        for name in ["", "__key", "news", "news.*", "__keys*", "_"] {
            assert_eq!(may_be_notification(name.as_bytes()), name == "__keys*", "{name}");
        }
    }
}
