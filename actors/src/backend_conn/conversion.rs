//! Replies of a server that does not support RESP3, for clients that use it.
//!
//! The type of a reply in RESP3 depends on the request, so the connection keeps the shape of the reply to
//! each request in flight. It also keeps shapes before the first handshake, because requests may wait for
//! that handshake. Connections for RESP2, and servers that support RESP3, need no conversion.
//!
//! Bounds: one shape per request in flight, and a converter for the reply that is arriving.

use std::collections::VecDeque;

use command::{Converter, ReplyShape};
use resp::ReplyError;

use super::{BackendConnActor, ForwardBatch};

/// What a connection needs to convert the RESP2 replies of its server to RESP3.
#[derive(Debug, Default)]
pub(super) struct Conversion {
    /// The shapes of the replies to all requests in flight, in order.
    shapes: VecDeque<&'static ReplyShape>,
    /// Converts the reply to the front request, if a part of it has arrived.
    begun: Option<Converter>,
}

impl Conversion {
    pub(super) fn push(&mut self, shape: &'static ReplyShape) {
        self.shapes.push_back(shape);
    }

    /// Converts the next piece of the reply to the front request. Returns its new length.
    pub(super) fn convert(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<usize, ReplyError> {
        let shape = self.shapes.front().copied().unwrap_or(&ReplyShape::Same);
        let start = out.len();
        let converter = self.begun.get_or_insert_with(|| Converter::new(shape));
        match converter.convert(piece, out) {
            Ok(()) => Ok(out.len() - start),
            Err(error) => {
                out.truncate(start);
                Err(error)
            }
        }
    }

    /// Called when the front request has its whole reply.
    pub(super) fn answer_front(&mut self) {
        self.begun = None;
        self.shapes.pop_front();
    }

    /// Called when requests have failed and `count` later ones are still in flight.
    pub(super) fn keep_last(&mut self, count: usize) {
        self.begun = None;
        self.shapes.drain(..self.shapes.len().saturating_sub(count));
    }
}

impl BackendConnActor {
    /// Stores the shapes of the replies to a batch.
    pub(super) fn expect_shapes(&mut self, batch: &ForwardBatch) {
        let Some(conversion) = &mut self.conversion else {
            return;
        };
        let worker = &self.worker;
        for request in &batch.requests {
            let frame = request.bytes(&batch.data, &batch.parts);
            let shape = worker.with_args(frame, |args| worker.commands.reply_shape(args));
            conversion.push(shape.unwrap_or(&ReplyShape::Same));
        }
    }

    /// Called after each handshake: starts or ends the conversion.
    pub(super) fn set_converting(&mut self, is_converting: bool) {
        self.status.is_converting.set(is_converting);
        if !is_converting {
            self.conversion = None;
        } else if self.conversion.is_none() {
            // The server supported RESP3 before, so the reply shapes of the queued requests are unknown. None
            // of these requests was sent.
            self.fail_everything();
            self.conversion = Some(Box::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(conversion: &mut Conversion, piece: &str) -> String {
        let mut out = b"earlier ".to_vec();
        let len = conversion.convert(piece.as_bytes(), &mut out).unwrap();
        assert_eq!(len, out.len() - 8);
        String::from_utf8(out.split_off(8)).unwrap()
    }

    #[test]
    fn each_reply_has_the_shape_of_its_request() {
        let mut conversion = Conversion::default();
        conversion.push(&ReplyShape::Set);
        conversion.push(&ReplyShape::Same);
        assert_eq!(converted(&mut conversion, "*2\r\n:1\r\n"), "~2\r\n:1\r\n");
        assert_eq!(converted(&mut conversion, "$-1\r\n"), "_\r\n", "in a later piece");
        conversion.answer_front();
        assert_eq!(converted(&mut conversion, "*0\r\n"), "*0\r\n");
    }

    #[test]
    fn requests_that_are_sent_again_keep_their_shapes() {
        let mut conversion = Conversion::default();
        for shape in [&ReplyShape::Same, &ReplyShape::Same, &ReplyShape::Set] {
            conversion.push(shape);
        }
        assert_eq!(converted(&mut conversion, "*2\r\n"), "*2\r\n");
        conversion.keep_last(1);
        assert_eq!(converted(&mut conversion, "*0\r\n"), "~0\r\n");
    }

    #[test]
    fn a_reply_that_cannot_be_converted_leaves_nothing_behind() {
        let mut conversion = Conversion::default();
        conversion.push(&ReplyShape::MapOfPairs);
        let mut out = b"earlier".to_vec();
        assert!(conversion.convert(b"*1\r\n:1\r\n", &mut out).is_err());
        assert_eq!(out, b"earlier");
    }
}
