//! Messages that a client receives without a request: those of its subscriptions.
//!
//! A message may stand between two replies, but not within one. So it waits while the client has received
//! only a part of a large reply.
//!
//! Bounds: waiting messages count towards `session_output_bytes_max`, like unsent replies.

use std::collections::VecDeque;

use bytes::Bytes;
use command::{LocalCommand, Plan, Planned, Protocol, PubSubCommand};

use crate::client::record::ClientRecord;
use crate::io::OutBuffer;
use crate::message::client_error::text;
use crate::message::reply::Ticket;
use crate::subscribers::marker::is_marker;

/// The start of a message about changed keys. The keys follow.
const INVALIDATE: &[u8] = b"*2\r\n$10\r\ninvalidate\r\n";

/// Replaces [`INVALIDATE`] for a client that has subscribed with RESP2.
const CHANNEL_MESSAGE: &[u8] = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";

/// The messages of a client's subscriptions. Most clients never get one.
#[derive(Debug, Default)]
pub(super) struct Pushes(Option<Box<Messages>>);

#[derive(Debug, Default)]
struct Messages {
    waiting: VecDeque<Bytes>,
    /// The messages wait for the reply to the current command.
    is_held: bool,
    /// Changed keys whose old values may be in replies that have not been sent.
    repeated: VecDeque<(Ticket, Bytes)>,
    bytes: usize,
}

impl Pushes {
    /// The bytes of the waiting messages.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |messages| messages.bytes)
    }

    /// Sets whether the messages are held back until the reply to the current command.
    pub(super) fn hold(&mut self, is_held: bool) {
        if is_held || self.0.is_some() {
            self.0.get_or_insert_default().is_held = is_held;
        }
    }

    /// Adds a message, encoded as an array of RESP2.
    pub(super) fn add(&mut self, client: &ClientRecord, message: Bytes) {
        // A client without subscriptions would take the message for a reply.
        let is_expected = client.protocol.get() == Protocol::Resp3 || client.topics.get().is_any();
        if is_expected && !is_marker(&message) {
            self.push(message);
        }
    }

    /// Adds a message about changed keys.
    pub(super) fn add_invalidation(&mut self, client: &ClientRecord, keys: &[u8]) {
        let is_resp3 = client.protocol.get() == Protocol::Resp3;
        let start = if is_resp3 { INVALIDATE } else { CHANNEL_MESSAGE };
        let is_null = !is_resp3 && keys == b"_\r\n";
        let keys = if is_null { b"$-1\r\n" } else { keys };
        let message = [start, keys].concat();
        // Every server reports FLUSHALL, so a message that equals the last one is dropped.
        let last = self.0.as_ref().and_then(|messages| messages.waiting.back());
        if last.is_none_or(|last| *last != message) {
            self.add(client, Bytes::from(message));
        }
    }

    /// Adds a line for MONITOR, which is not a push message in any protocol version.
    pub(super) fn add_line(&mut self, line: Bytes) {
        self.push(line);
    }

    fn push(&mut self, message: Bytes) {
        let messages = self.0.get_or_insert_default();
        messages.bytes += message.len();
        messages.waiting.push_back(message);
    }

    /// Repeats a message about changed keys after the reply to a request.
    pub(super) fn repeat_after(&mut self, ticket: Ticket, keys: Bytes) {
        let messages = self.0.get_or_insert_default();
        messages.bytes += keys.len();
        messages.repeated.push_back((ticket, keys));
    }

    /// Adds the messages that are repeated after a reply that has been sent.
    #[cold]
    pub(super) fn repeat(&mut self, client: &ClientRecord, is_sent: impl Fn(Ticket) -> bool) {
        while let Some(messages) = &mut self.0
            && messages.repeated.front().is_some_and(|(ticket, _)| is_sent(*ticket))
            && let Some((_, keys)) = messages.repeated.pop_front()
        {
            messages.bytes -= keys.len();
            self.add_invalidation(client, &keys);
        }
    }

    /// Reports that the messages about changed keys are lost.
    pub(super) fn add_broken_redirect(&mut self, client: &ClientRecord) {
        if client.protocol.get() == Protocol::Resp3 {
            let recipient = client.redirected_to.get();
            let message = format!("*2\r\n$21\r\ntracking-redir-broken\r\n:{recipient}\r\n");
            self.add(client, Bytes::from(message));
        }
    }

    /// Writes all messages. The client must have received its last reply completely.
    #[cold]
    pub(super) fn write(&mut self, protocol: Protocol, out: &mut OutBuffer) {
        let Some(messages) = &mut self.0 else { return };
        for message in messages.waiting.drain(..) {
            // A line for MONITOR starts with `+`, and is the same in both versions. For RESP3,
            // other messages get `>` in place of the `*` of their array.
            match protocol {
                _ if message.starts_with(b"+") => out.push(&message),
                Protocol::Resp2 => out.push(&message),
                Protocol::Resp3 => {
                    out.extend(b">");
                    out.push_range(&message, 1.min(message.len())..message.len());
                }
            }
        }
        messages.bytes = messages.repeated.iter().map(|(_, keys)| keys.len()).sum();
    }

    #[inline]
    pub(super) fn can_write(&self) -> bool {
        self.0.as_ref().is_some_and(|messages| {
            let has_messages = !messages.waiting.is_empty() || !messages.repeated.is_empty();
            has_messages && !messages.is_held
        })
    }
}

/// The error for a request that a client may not send while it has subscriptions. With RESP2, the client
/// could not distinguish the reply from a message.
#[cold]
pub(super) fn refusal_for_subscriber(planned: &Planned<'_>, protocol: Protocol) -> Option<String> {
    use PubSubCommand::{Subscribe, Unsubscribe};
    let is_allowed = matches!(
        planned.plan,
        Plan::Local(
            LocalCommand::PubSub(Subscribe(_) | Unsubscribe(_))
                | LocalCommand::Ping
                | LocalCommand::Quit
                | LocalCommand::Reset
        )
    );
    if is_allowed || protocol != Protocol::Resp2 {
        return None;
    }
    let command = planned.command?;
    let code = if command.name() == "exec" { text::EXEC_REFUSED } else { "ERR " };
    Some(format!(
        "{code}Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
         RESET are allowed in this context",
        command.name()
    ))
}
