//! ACL LOG: the entries of the proxy, followed by those of the first server.

use std::rc::Rc;

use resp::value::Value;

use super::{ask, request};
use crate::session::commands::{Call, OnDisconnect, parse_integer};
use crate::session::reply_writer::ReplyWriter;
use crate::users::acl_log::AclEntry;

/// The number of entries if the request has no count, as in Redis.
const COUNT_DEFAULT: usize = 10;

pub(super) fn log(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    let request = request(call);
    let count = call.args.get(2).and_then(parse_integer);
    let count = count.map_or(COUNT_DEFAULT, |count| usize::try_from(count).unwrap_or(0));
    let worker = Rc::clone(call.worker);
    call.defer(OnDisconnect::Finish, async move {
        // The servers check the arguments.
        let answer = ask(&servers, &request, format).await;
        let mut own = worker.shared.users.log.entries();
        // Only ACL LOG RESET is answered with OK.
        if answer.starts_with(b"+") {
            own.clear();
        }
        let Ok(Some((Value::Array(others), _))) = Value::decode(&answer) else {
            return answer.to_vec();
        };
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        reply.array(count.min(own.len() + others.len()));
        for entry in own.iter().take(count) {
            write_entry(entry, worker.clock.now_ms(), &mut reply);
        }
        for entry in others.iter().take(count.saturating_sub(own.len())) {
            entry.encode(reply.buffer());
        }
        encoded
    });
}

fn write_entry(entry: &AclEntry, now_ms: u64, reply: &mut ReplyWriter<'_>) {
    let event = &entry.event;
    let age_ms = now_ms.saturating_sub(entry.last_ms);
    reply.map(7);
    reply.bulk(b"count");
    reply.unsigned(entry.count);
    for (name, value) in [
        ("reason", event.reason),
        ("context", event.context),
        ("object", &event.object),
        ("username", &event.user),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"age-seconds");
    reply.double(&format!("{}.{:03}", age_ms / 1000, age_ms % 1000));
    reply.bulk(b"client-info");
    reply.bulk(entry.client.as_bytes());
}
