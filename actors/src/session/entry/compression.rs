//! Changes the requests of a client whose values are stored compressed, see `value_codec`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use command::{Args, CommandTable};
use resp::request::Span;

use super::requests::Batch;
use crate::session::SessionActor;
use crate::value_codec::ValueCodec;

/// Whether no request has to be changed.
#[inline]
pub(super) fn may_skip(session: &SessionActor) -> bool {
    session.worker.value_codec.is_none()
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
    let (next, queued) = (session.window.next_ticket(), session.client.transaction.requests_len());
    let has_entered = match change.request {
        None => super::enter(session, commands, data, (frame.clone(), frame), spans, batch),
        Some((request, changed_spans)) => {
            // Statistics, permissions and errors are those of the command that the client has sent.
            let (request, frames, spans) = match data.get(frame).filter(|_| change.is_replaced) {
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
    if let Some(values) = change.read.filter(|_| has_entered) {
        match session.client.transaction.requests_len() > queued {
            true => session.client.transaction.expand_last(values),
            false => session.window.expand(next, values),
        }
    }
    has_entered
}
