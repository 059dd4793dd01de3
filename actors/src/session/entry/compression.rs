//! Changes the requests of a client whose values are stored compressed, see `value_codec`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use command::{Args, CommandTable, values_in_reply};
use resp::request::Span;

use super::batch::Batch;
use crate::message::reply::{Piece, ReplyBatch};
use crate::session::SessionActor;
use crate::value_codec::ValueCodec;

/// Prepares the expansion of the replies to requests of the fast path. Replies without a compressed value
/// need no expansion.
#[inline(never)]
pub(in crate::session) fn find_compressed(session: &mut SessionActor, batch: &ReplyBatch) {
    let worker = &session.worker;
    let window = &mut session.window;
    if batch.replies.iter().all(|reply| reply.piece == Piece::Whole)
        && !worker.value_codec.as_ref().is_some_and(|codec| codec.may_be_in(&batch.data))
    {
        return;
    }
    for reply in &batch.replies {
        let command = window.command_of(reply.ticket).and_then(|id| worker.commands.get(id));
        if let Some(values) = command.and_then(|command| values_in_reply(command.name().as_bytes()))
        {
            window.expand(reply.ticket, values);
        }
    }
}

impl SessionActor {
    /// Lets one request pass the stages, after compressing its values if that is enabled.
    #[inline]
    pub(in crate::session) fn enter_stored(
        &mut self,
        commands: &Arc<CommandTable>,
        data: &Bytes,
        frame: Range<usize>,
        spans: &[Span],
        batch: &mut Batch,
    ) -> bool {
        match self.worker.value_codec.clone() {
            None => super::enter(self, commands, data, (frame.clone(), frame), spans, batch),
            Some(codec) => enter(self, &codec, commands, (data, frame), spans, batch),
        }
    }
}

/// Lets a request pass the stages, with compressed values.
#[cold]
fn enter(
    session: &mut SessionActor,
    codec: &ValueCodec,
    commands: &Arc<CommandTable>,
    (data, frame): (&Bytes, Range<usize>),
    spans: &[Span],
    batch: &mut Batch,
) -> bool {
    let change = codec.prepare(&Args::new(data.get(frame.clone()).unwrap_or_default(), spans));
    let ticket = session.window.next_ticket();
    let queued_before = session.client.transaction.requests_len();
    let has_entered = match change.request {
        None => super::enter(session, commands, data, (frame.clone(), frame), spans, batch),
        Some((request, changed_spans)) => {
            // If the codec has replaced the command by another one, statistics, permissions and
            // errors must still be those of the client's command. So the buffer gets both requests:
            // the stages see the first, and the server gets the second.
            let replaced = if change.is_replaced { data.get(frame) } else { None };
            let (request, frames, spans) = match replaced {
                Some(given) => {
                    let frames = (0..given.len(), given.len()..given.len() + request.len());
                    ([given, &request].concat(), frames, spans)
                }
                None => {
                    let frames = (0..request.len(), 0..request.len());
                    (request, frames, changed_spans.as_slice())
                }
            };
            let request = Bytes::from(request);
            // ORDER: earlier requests are sent first.
            session.route(batch);
            let mut own = Batch::new(&request);
            let has_entered = super::enter(session, commands, &request, frames, spans, &mut own);
            session.route(&mut own);
            has_entered
        }
    };
    if has_entered && let Some(values) = change.read {
        let is_queued = session.client.transaction.requests_len() > queued_before;
        if is_queued {
            session.client.transaction.expand_last(values);
        } else {
            session.window.expand(ticket, values);
        }
    }
    has_entered
}
