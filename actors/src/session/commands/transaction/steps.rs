//! The requests of a transaction that the proxy answers itself, and the reply to EXEC that contains their replies.

use std::rc::Rc;

use bytes::Bytes;
use command::{Converter, ReadValues, ReplyShape};
use resp::value::Value;

use crate::message::client_error::RequestFailure;
use crate::session::commands::{Call, DeferredReply, Effects, run};
use crate::session::reply_writer::ReplyWriter;
use crate::session::transaction::{LocalStep, StepAnswer};
use crate::value_codec::ValueCodec;

/// The reply to a step of the proxy.
pub(super) enum LocalReply {
    Ready(Vec<u8>),
    Later(DeferredReply),
}

/// Runs the steps that come before the requests for the server.
pub(super) async fn run_first(steps: Vec<(usize, LocalReply, bool)>) -> Vec<(usize, LocalReply)> {
    let mut locals = Vec::with_capacity(steps.len());
    for (position, reply, runs_first) in steps {
        let reply = match reply {
            LocalReply::Later(reply) if runs_first => LocalReply::Ready(reply.await),
            reply => reply,
        };
        locals.push((position, reply));
    }
    locals
}

/// Runs a step of the proxy, in the database that the transaction has selected before this step.
pub(super) fn answer_step(call: &mut Call<'_>, step: &LocalStep) -> LocalReply {
    let worker = call.worker;
    let links = call.links;
    let format = call.format;
    let mut encoded = Vec::new();
    let mut effects = Effects::default();
    let (local, command, frame) = match &step.answer {
        StepAnswer::Command { local, command, frame } => (*local, *command, frame),
        StepAnswer::Error(rejection) => {
            rejection.encode(&mut encoded);
            return LocalReply::Ready(encoded);
        }
    };
    let before = step.database.map(|database| call.client.record.database.replace(database));
    worker.with_args(frame, |args| {
        let Some(command) = worker.commands.get(command) else { return };
        let client = &mut *call.client;
        let effects = &mut effects;
        let mut call = Call { args, command, client, worker, links, format, effects };
        run(local, &mut call, &mut ReplyWriter::new(&mut encoded, format));
    });
    // The database of the client only changes if the server executes the transaction, so the
    // previous one is restored after the step.
    if let Some(database) = before {
        call.client.record.database.set(database);
    }
    effects.deferred.map_or(LocalReply::Ready(encoded), LocalReply::Later)
}

/// What the proxy changes about the replies of a server.
pub(super) struct Changes<'q> {
    /// The replies of the proxy, by their positions in the transaction.
    pub(super) locals: Vec<(usize, LocalReply)>,
    /// The numbers of receivers that replace the replies to PUBLISH, by their positions among the replies of
    /// the server.
    pub(super) receivers: Vec<(usize, usize)>,
    /// The shapes of the server's replies, if they must be converted to RESP3.
    pub(super) shapes: &'q [&'static ReplyShape],
    /// The replies with values that may be compressed, by their positions among the replies of the server.
    pub(super) compressed: (Option<Rc<ValueCodec>>, &'q [(usize, ReadValues)]),
}

/// Applies the changes to the array of replies that the server has sent for EXEC.
pub(super) async fn insert_locals(
    encoded: &mut Vec<u8>,
    answer: &[u8],
    changes: Changes<'_>,
) -> Result<(), RequestFailure> {
    let Changes { locals, receivers, shapes, compressed: (codec, compressed) } = changes;
    let is_changed =
        !locals.is_empty() || !receivers.is_empty() || !shapes.is_empty() || !compressed.is_empty();
    if !is_changed {
        encoded.extend_from_slice(answer);
        return Ok(());
    }
    let mut compressed = compressed.iter().peekable();
    let header_len = answer.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let (head, mut rest) = answer.split_at(header_len);
    let count = head.strip_prefix(b"*").and_then(|count| std::str::from_utf8(count).ok());
    let count = count.and_then(|count| count.trim_end().parse::<usize>().ok());
    let Some(count) = count else {
        // An error, or null because a watched key has changed.
        encoded.extend_from_slice(answer);
        return Ok(());
    };
    resp::encode::array_header(encoded, count + locals.len());
    let mut locals = locals.into_iter().peekable();
    let mut shapes = shapes.iter();
    let mut receivers = receivers.into_iter().peekable();
    let mut answered = 0;
    for position in 0.. {
        match locals.next_if(|(local, _)| *local == position) {
            Some((_, LocalReply::Ready(reply))) => encoded.extend_from_slice(&reply),
            Some((_, LocalReply::Later(reply))) => encoded.extend_from_slice(&reply.await),
            None => {
                let Ok(Some((_, len))) = Value::decode(rest) else { break };
                let (element, others) = rest.split_at(len);
                let receivers = receivers.next_if(|(position, _)| *position == answered);
                let start = encoded.len();
                let values = compressed.next_if(|(at, _)| *at == answered);
                match (shapes.next(), receivers) {
                    (_, Some((_, receivers))) if element.starts_with(b":") => {
                        resp::encode::integer(
                            encoded,
                            i64::try_from(receivers).unwrap_or(i64::MAX),
                        );
                    }
                    (Some(shape), _) => encoded.extend_from_slice(&converted(element, shape)?),
                    (None, _) => encoded.extend_from_slice(element),
                }
                if let (Some(codec), Some((_, values))) = (&codec, values) {
                    codec.expand(*values, encoded, start);
                }
                rest = others;
                answered += 1;
            }
        }
    }
    Ok(())
}

/// Converts a reply to RESP3.
pub(in crate::session::commands) fn converted(
    reply: &[u8],
    shape: &'static ReplyShape,
) -> Result<Bytes, RequestFailure> {
    let mut encoded = Vec::with_capacity(reply.len());
    let result = Converter::new(shape).convert(reply, &mut encoded);
    result.map(|()| Bytes::from(encoded)).map_err(|_| RequestFailure::BackendGarbled)
}
