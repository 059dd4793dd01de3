//! PING, ECHO, QUIT, RESET and SELECT.

use command::Protocol;

use super::{Call, parse_integer, tracking};
use crate::message::client_error::{CloseReason, text};
use crate::session::dialect_rules::{Databases, PingArgument};
use crate::session::reply_writer::ReplyWriter;
use crate::session::tracking::end;
use crate::stats::reject_reason::RejectReason;

/// PING. The command table allows any number of arguments, but Redis allows at most one.
pub(super) fn ping(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if call.client.record.topics.get().is_any() && reply.protocol() == Protocol::Resp2 {
        // As in Redis, a subscriber with RESP2 gets an array that begins with `pong`, so that it
        // can tell the reply from its messages.
        reply.array(2);
        reply.bulk(b"pong");
        return reply.bulk(call.args.get(1).unwrap_or_default());
    }
    if call.client.record.tracking.get().is_some() && call.args.len() < 3 {
        return tracking::ping(call);
    }
    if call.worker.shared.busy_servers.is_any()
        && let servers = call.worker.servers.with_slots.borrow()
        && let Some(refusal) = call.worker.shared.busy_servers.refusal_of_all(&servers)
    {
        return reply.error(&refusal);
    }
    match (call.rules().ping, call.args.get(1)) {
        (PingArgument::Ignored, _) | (_, None) => reply.simple_string("PONG"),
        (PingArgument::Message, Some(message)) if call.args.len() == 2 => reply.bulk(message),
        (PingArgument::Message | PingArgument::Backend | PingArgument::Refused, Some(_)) => {
            let command = Some(call.command.id());
            call.worker.counters.count_rejected(RejectReason::Arguments, command);
            reply.error(text::PING_ARITY);
        }
    }
}

pub(super) fn echo(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    reply.bulk(call.args.get(1).unwrap_or_default());
}

pub(super) fn quit(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    reply.ok();
    call.effects.close = Some(CloseReason::AfterReply);
}

pub(super) fn reset(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    end(call.worker, call.links, &call.client.record);
    if call.client.record.is_monitor.take() {
        call.worker.shared.monitors.remove(call.client.record.id);
    }
    call.client.reset(call.worker, &call.links.logins);
    reply.simple_string("RESET");
}

pub(super) fn select(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let has_databases = match call.rules().databases {
        Databases::Many => true,
        Databases::One => false,
        Databases::Ignored => return reply.ok(),
    };
    let Some(index) = call.args.get(1).and_then(parse_integer) else {
        return reply.error(text::NOT_INTEGER);
    };
    if i32::try_from(index).is_err() {
        return reply.error(text::NOT_INTEGER_32);
    }
    match u16::try_from(index) {
        Ok(0) if !has_databases => reply.ok(),
        Ok(database) if has_databases && usize::from(database) < call.format.databases => {
            call.client.record.database.set(database);
            reply.ok();
        }
        _ => reply.error(text::DB_OUT_OF_RANGE),
    }
}
