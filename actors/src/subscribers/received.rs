//! Parses what a server sends on a connection with subscriptions.
//!
//! Pure.

use bytes::Bytes;
use command::TopicKind;

use crate::client::topic::Topic;

/// A published message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message<'r> {
    pub(super) topic: Topic,
    /// The channel, also if the topic is a pattern.
    pub(super) channel: &'r [u8],
    pub(super) text: &'r [u8],
}

/// What a server sends on a connection with subscriptions.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received<'r> {
    Message(Message<'r>),
    /// A subscription to a shard channel has ended: a reply, or because its slot has moved.
    Ended(Topic),
    Reply,
}

impl<'r> Received<'r> {
    pub(super) fn parse(received: &'r Bytes) -> Self {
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
        let text = text_of(elements.next()?.ok()?)?;
        Some(Self::Message(Message { topic, channel, text }))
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
    fn check(received: &'static [u8], expected: Option<(TopicKind, &str, &str, &str)>) {
        let expected = expected.map_or(Received::Reply, |(kind, name, channel, text)| {
            Received::Message(Message {
                topic: Topic::new(kind, name.as_bytes()),
                channel: channel.as_bytes(),
                text: text.as_bytes(),
            })
        });
        assert_eq!(Received::parse(&Bytes::from_static(received)), expected);
    }

    #[test]
    fn messages_are_distinguished_from_replies() {
        let message = b"*3\r\n$7\r\nmessage\r\n$2\r\nab\r\n$1\r\nx\r\n";
        check(message, Some((TopicKind::Channel, "ab", "ab", "x")));
        let pattern = b"*4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$1\r\na\r\n$0\r\n\r\n";
        check(pattern, Some((TopicKind::Pattern, "*", "a", "")));
        let of_slot = b"*3\r\n$8\r\nsmessage\r\n$0\r\n\r\n$1\r\nx\r\n";
        check(of_slot, Some((TopicKind::SlotChannel, "", "", "x")));
        check(b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n", None);
        check(b"*2\r\n$4\r\npong\r\n$0\r\n\r\n", None);
        check(b"-NOPERM no access\r\n", None);
        let ended = Bytes::from_static(b"*3\r\n$12\r\nsunsubscribe\r\n$1\r\na\r\n:0\r\n");
        let topic = Topic::new(TopicKind::SlotChannel, b"a");
        assert_eq!(Received::parse(&ended), Received::Ended(topic));
    }
}
