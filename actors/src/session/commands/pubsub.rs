//! SUBSCRIBE and related commands, and PUBSUB. PUBLISH is forwarded to a server.

use std::rc::Rc;

use command::TopicKind;
use resp::encode;

use super::{Call, OnDisconnect};
use crate::client::topic::Topic;
use crate::session::reply_writer::ReplyWriter;
use crate::subscribers::client_topics::{ClientTopics, TOPICS_MAX};

/// Replies when the servers have confirmed the subscriptions, with one message per topic.
pub(super) fn subscribe(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>, kind: TopicKind) {
    let wanted: Vec<Topic> = call.args.iter().skip(1).map(|name| Topic::new(kind, name)).collect();
    let topics = call.client.topics(&call.links.subscribers);
    if topics.borrow().len() + wanted.len() > TOPICS_MAX {
        return reply.error("ERR too many subscriptions; use patterns or several connections");
    }
    let topics = Rc::clone(topics);
    let format = call.format;
    call.defer(OnDisconnect::Cancel, async move {
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        match ClientTopics::subscribe(&topics, wanted).await {
            Ok(subscribed) => {
                for (topic, count) in subscribed {
                    confirm(&mut reply, kind.subscribe(), Some(&topic), count);
                }
            }
            Err(error) => reply.error(&error),
        }
        encoded
    });
}

/// Ends the given subscriptions, or all of this kind.
pub(super) fn unsubscribe(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>, kind: TopicKind) {
    let mut ended: Vec<Topic> =
        call.args.iter().skip(1).map(|name| Topic::new(kind, name)).collect();
    let count = call.client.record.topics.get().confirmed(kind);
    let Some(topics) = call.client.open_topics() else {
        if ended.is_empty() {
            confirm(reply, kind.unsubscribe(), None, count);
        }
        for topic in &ended {
            confirm(reply, kind.unsubscribe(), Some(topic), count);
        }
        return;
    };
    let mut topics = topics.borrow_mut();
    if ended.is_empty() {
        ended = topics.of_kind(kind);
    }
    if ended.is_empty() {
        confirm(reply, kind.unsubscribe(), None, count);
    }
    for topic in &ended {
        let count = topics.unsubscribe(topic);
        confirm(reply, kind.unsubscribe(), Some(topic), count);
    }
}

/// The message about one topic, with the number of subscriptions after the change.
fn confirm(reply: &mut ReplyWriter<'_>, command: &str, topic: Option<&Topic>, count: u32) {
    reply.push(3);
    reply.bulk(command.as_bytes());
    match topic {
        Some(topic) => reply.bulk(&topic.name),
        None => reply.null_bulk(),
    }
    reply.integer(i64::from(count));
}

/// PUBSUB CHANNELS and SHARDCHANNELS.
pub(super) fn list(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>, kind: TopicKind) {
    if call.args.len() > 3 {
        let name = String::from_utf8_lossy(call.args.get(1).unwrap_or_default());
        return reply.error(&format!(
            "ERR unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP."
        ));
    }
    let names = call.worker.shared.subscriptions.names(kind, call.args.get(2));
    reply.array(names.len());
    for name in names {
        reply.bulk(&name);
    }
}

/// PUBSUB NUMSUB and SHARDNUMSUB.
pub(super) fn count_clients(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>, kind: TopicKind) {
    let subscriptions = &call.worker.shared.subscriptions;
    let names = call.args.iter().skip(2);
    encode::array_header(reply.buffer(), 2 * (call.args.len() - 2));
    for name in names {
        reply.bulk(name);
        reply.unsigned(subscriptions.clients(&Topic::new(kind, name)) as u64);
    }
}

/// PUBSUB NUMPAT.
pub(super) fn count_patterns(call: &Call<'_>, reply: &mut ReplyWriter<'_>) {
    let patterns = call.worker.shared.subscriptions.names(TopicKind::Pattern, None);
    reply.unsigned(patterns.len() as u64);
}
