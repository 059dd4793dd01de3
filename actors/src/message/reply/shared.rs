//! The address for the reply to a read that several requests share (`backend_conn/merging.rs`).
//!
//! The readers are fixed when the read is sent. Each gets the same bytes under its own ticket, in its own queue. So a client
//! that reads slowly delays no other one.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::{RepliesFailed, Reply, ReplyBatch, ReplySpan, ReplyTo};
use crate::io::WAITING_COPY_BYTES_MAX;
use crate::message::request::ForwardRequest;

/// A large reply for one of its readers.
#[derive(Debug)]
pub struct SharedReply {
    pub(crate) batch: ReplyBatch,
    /// The bytes that are shared by all readers at which the reply has to wait. The first of these readers
    /// may copy them (`io/mappings.rs`).
    pub(crate) waiting: Arc<OnceLock<Bytes>>,
}

/// One of the equal requests.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) reply_to: ReplyTo,
    /// Only the ticket, the part and the expected reply belong to this reader. The bytes are those of the
    /// shared read.
    pub(crate) request: ForwardRequest,
}

/// The requests that share one read. Each of them gets its reply.
#[derive(Debug)]
pub(super) struct Readers {
    pub(super) all: Vec<Reader>,
    /// The readers that a defect of the simulation has added.
    #[cfg(feature = "sim")]
    pub(super) late: std::sync::Mutex<Vec<Reader>>,
}

impl Readers {
    pub(super) fn new(all: Vec<Reader>) -> Self {
        Self {
            all,
            #[cfg(feature = "sim")]
            late: std::sync::Mutex::default(),
        }
    }

    #[inline(never)]
    #[expect(
        clippy::needless_pass_by_value,
        reason = "the inlined caller needs no code to drop it"
    )]
    pub(super) fn send(&self, reply: Reply) {
        let is_large =
            matches!(&reply, Reply::Batch(batch) if batch.data.len() > WAITING_COPY_BYTES_MAX);
        let waiting = is_large.then(Arc::default);
        self.all.iter().for_each(|reader| reader.send(&reply, waiting.as_ref()));
        #[cfg(feature = "sim")]
        if let Ok(late) = self.late.lock() {
            late.iter().for_each(|reader| reader.send(&reply, waiting.as_ref()));
        }
    }
}

impl Reader {
    fn send(&self, reply: &Reply, waiting: Option<&Arc<OnceLock<Bytes>>>) {
        let ForwardRequest { ticket, part, .. } = self.request;
        match reply {
            Reply::Batch(ReplyBatch { data, replies, stamps }) => {
                let own = replies.iter().map(|span| ReplySpan { ticket, part, ..*span }).collect();
                let batch = ReplyBatch { data: data.clone(), replies: own, stamps: *stamps };
                let reply = match waiting {
                    Some(waiting) if self.reply_to.is_session() => {
                        Reply::Shared(Box::new(SharedReply { batch, waiting: waiting.clone() }))
                    }
                    _ => Reply::Batch(batch),
                };
                self.reply_to.send(reply);
            }
            Reply::Failed(RepliesFailed { failed, text, stamps }) => {
                let failed = failed.iter().map(|(.., failure)| (ticket, part, *failure)).collect();
                let failed = RepliesFailed { failed, text: text.clone(), stamps: *stamps };
                self.reply_to.send(Reply::Failed(failed));
            }
            other => debug_assert!(false, "a connection only sends {other:?} to a session"),
        }
    }
}
