//! Markers: messages that the proxy publishes to find the same place in the messages of two connections.
//!
//! Each marker has a channel of its own. Since Redis 7 that is a shard channel, which no pattern matches.
//! With older servers, sessions remove the markers from the messages.

use command::TopicKind;

use crate::client::topic::Topic;
use crate::worker::{Worker, random_hex};

/// The beginning of the channels of markers. Older proxies also recognize markers by this prefix, to remove
/// them.
pub(super) const PREFIX: &str = "__keyway__:hand-over:";

/// The text of a marker.
pub(super) const SUBSCRIBED: &[u8] = b"keyway:subscribed";

/// The text of a marker if a client has to stay in the old process of a hot restart.
pub(super) const REFUSED: &[u8] = b"keyway:refused";

/// The first version of Redis with shard channels.
pub(super) const SLOT_CHANNELS_SINCE: u32 = 7;

/// A new channel, for servers that are not nodes of a Redis Cluster.
pub(super) fn new_topic(worker: &Worker) -> Topic {
    let has_slot_channels = worker.shared.is_redis_at_least(SLOT_CHANNELS_SINCE);
    let kind = if has_slot_channels { TopicKind::SlotChannel } else { TopicKind::Channel };
    Topic::new(kind, format!("{PREFIX}{}", random_hex()).as_bytes())
}

/// The command that publishes on the channel of a marker.
pub(super) fn publish_command(topic: &Topic) -> &'static [u8] {
    if topic.kind == TopicKind::SlotChannel { b"SPUBLISH" } else { b"PUBLISH" }
}

/// Whether an encoded message is a marker.
pub(crate) fn is_marker(message: &[u8]) -> bool {
    (has_text(message, SUBSCRIBED) || has_text(message, REFUSED))
        && memchr::memmem::find(message, PREFIX.as_bytes()).is_some()
}

pub(super) fn has_text(message: &[u8], text: &[u8]) -> bool {
    message.strip_suffix(b"\r\n").is_some_and(|rest| rest.ends_with(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_does_not_deliver_markers() {
        let message = |channel: &str, text: &[u8]| {
            let mut message = Vec::new();
            resp::encode::request(&mut message, &[b"pmessage", b"*", channel.as_bytes(), text]);
            is_marker(&message)
        };
        assert!(message(PREFIX, SUBSCRIBED) && message(PREFIX, REFUSED));
        assert!(!message("news", SUBSCRIBED) && !message(PREFIX, b"text"));
    }
}
