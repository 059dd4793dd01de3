//! Requests that a source in semi-async mode executes itself while it has the key.
//!
//! ```text
//!   SLOTSMGRT-EXEC-WRAPPER key GET key ─► 0: key not found ─► the request is sent to the target
//!                                         1: key is being moved ─► retry a little later
//!                                         2: reply of the request ─► sent to the client
//! ```
//!
//! Each request needs a command of its own, in the order of its key: commands like RENAME create keys
//! at the source, so "key not found" is valid for one request only.

use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use command::{Converter, Protocol, ReplyShape};
use smallvec::SmallVec;

use super::queues::EntryId;
use super::source::SourceCommand;
use super::wire::{self, ExecReply, MoveMethod};
use super::{MigratorActor, Waiting};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Piece, Reply, ReplyBatch, ReplySpan};
use crate::stats::slow_log::Stamps;

/// The number of tries without a delay.
const IMMEDIATE_TRIES: u32 = 5;

/// The longest delay between two tries.
const RETRY_DELAY_MAX_MS: u64 = 20;

impl MigratorActor {
    /// Sends a request to the source if it is not being executed already. The request must be the first one
    /// for its keys.
    pub(super) fn exec(&mut self, id: EntryId) {
        let Some(waiting) = self.queues.payload_mut(id).filter(|waiting| !waiting.is_executing)
        else {
            return;
        };
        waiting.is_executing = true;
        waiting.tries += 1;
        let frame = waiting.frame.clone();
        let migration = waiting.migration.clone();
        let Some((database, key)) = self.queues.keys(id).first().cloned() else {
            return;
        };
        debug_assert!(self.queues.is_first(id), "N-3: no earlier request waits for its keys");
        let wrapped = self.worker.with_args(&frame, |args| wire::exec_wrapper(&key, args));
        self.worker.counters.key_moves_total.add(1);
        let command = SourceCommand::Exec(id);
        self.send_command(&migration, database, wrapped.unwrap_or_default(), command);
    }

    pub(super) fn take_exec_reply(
        &mut self,
        id: EntryId,
        reply: &Bytes,
        stamps: Stamps,
        ctx: &mut Context<Self>,
    ) {
        if let Some(waiting) = self.queues.payload_mut(id) {
            waiting.is_executing = false;
        }
        match ExecReply::decode(reply) {
            ExecReply::Released => {
                if let Some((keys, waiting)) = self.remove(id) {
                    self.forward_to_target(waiting);
                    self.advance(keys);
                }
            }
            ExecReply::Moving => self.retry_exec(id, ctx),
            ExecReply::Executed(range) => {
                if let Some((keys, waiting)) = self.remove(id) {
                    let data = self.in_protocol_of(&waiting, reply.slice(range));
                    let span = ReplySpan {
                        ticket: waiting.request.ticket,
                        part: waiting.request.part,
                        piece: Piece::Whole,
                        len: u32::try_from(data.len()).unwrap_or(u32::MAX),
                    };
                    let replies = SmallVec::from([span]);
                    waiting.reply_to.send(Reply::Batch(ReplyBatch { data, replies, stamps }));
                    self.advance(keys);
                }
            }
            ExecReply::Failed(text) => {
                let dialect = self.worker.commands.dialect();
                let text = wire::refusal_text(dialect, MoveMethod::SemiAsync, &text);
                self.fail_exec(id, RequestFailure::MoveFailed, Some(&text));
            }
        }
    }

    /// The reply of the source, which is in RESP2, in the protocol version of the client.
    fn in_protocol_of(&self, waiting: &Waiting, reply: Bytes) -> Bytes {
        if waiting.mode.protocol == Protocol::Resp2 {
            return reply;
        }
        let commands = &self.worker.commands;
        let shape = self.worker.with_args(&waiting.frame, |args| commands.reply_shape(args));
        let mut converted = Vec::new();
        let mut converter = Converter::new(shape.unwrap_or(&ReplyShape::Same));
        if converter.convert(&reply, &mut converted).is_err() {
            converted.clear();
            let text = RequestFailure::BackendGarbled.to_client(commands.dialect());
            resp::encode::error(&mut converted, text);
        }
        Bytes::from(converted)
    }

    /// Fails a request; the requests behind it continue.
    pub(super) fn fail_exec(&mut self, id: EntryId, failure: RequestFailure, text: Option<&str>) {
        if let Some((keys, waiting)) = self.remove(id) {
            self.forget_capabilities(&waiting.migration.source);
            self.fail(&waiting, failure, text);
            self.advance(keys);
        }
    }

    /// Sends a request to the source again. INVARIANT N-6: a request fails if its key is being moved for
    /// longer than `migration_retry_timeout`.
    fn retry_exec(&mut self, id: EntryId, ctx: &mut Context<Self>) {
        let Some(waiting) = self.queues.payload_mut(id) else {
            return;
        };
        let waited_ms = self.worker.clock.now_ms().saturating_sub(waiting.entered_ms);
        let limit = self.worker.settings.config.migration_retry_timeout;
        if u128::from(waited_ms) > limit.as_millis() {
            self.fail_exec(id, RequestFailure::KeyMoving, None);
        } else if waiting.tries < IMMEDIATE_TRIES {
            self.exec(id);
        } else {
            // The delay grows by 1 ms with each try.
            let delay = Duration::from_millis(u64::from(waiting.tries).min(RETRY_DELAY_MAX_MS));
            waiting.is_executing = true;
            // BOUND: one timer for the first request of a key.
            ctx.run_later(delay, move |migrator, _| {
                if let Some(waiting) = migrator.queues.payload_mut(id) {
                    waiting.is_executing = false;
                    migrator.exec(id);
                }
            });
        }
    }
}
