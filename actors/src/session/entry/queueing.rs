//! Answers the requests between MULTI and EXEC.

use std::ops::Range;
use std::sync::Arc;

use command::{Args, Command, CommandId, CommandTable, LocalCommand, Plan, Planned, Rejection};
use config::CrossSlotTransactions;

use super::{Outcome, Request, Stage};
use crate::message::client_error::{CloseReason, text};
use crate::message::reply::Ticket;
use crate::servers::Servers;
use crate::session::commands::{OnDisconnect, after_invalidations};
use crate::session::dialect_rules::{Databases, DialectRules};
use crate::session::refused_transaction::TransactionReply;
use crate::session::transaction::busy::refusal_of_slot;
use crate::session::transaction::{QueueError, QueueLimits, Watched};
use crate::session::{SessionActor, hot_keys};
use crate::stats::reject_reason::RejectReason;

const QUEUED: &[u8] = b"+QUEUED\r\n";

/// Queues the requests between MULTI and EXEC.
pub(super) struct TransactionQueue;

impl Stage for TransactionQueue {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.transaction.is_open()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if !request.is_queued {
            return Outcome::Continue;
        }
        let frame = request.data.get(request.sent.clone()).unwrap_or_default();
        queue(session, request.commands, request.ticket, &request.planned, &request.args, frame);
        Outcome::Answered
    }
}

/// Answers the requests after a MULTI that was refused, in dialects without transactions.
pub(super) struct TransactionRefusal;

impl Stage for TransactionRefusal {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.refused.is_open()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if !Self::may_skip(session)
            && let is_pipelined = (session.window.len() > 1 || !session.out.is_empty())
            && let now_ms = session.worker.clock.now_ms()
            && let Some(reply) =
                session.client.refused.intercept(&request.planned, is_pipelined, now_ms)
        {
            reply_in_transaction(session, request.ticket, request.tag.command, reply);
            return Outcome::Answered;
        }
        Outcome::Continue
    }
}

/// Queues a request of a transaction.
#[inline(never)]
fn queue(
    session: &mut SessionActor,
    commands: &Arc<CommandTable>,
    ticket: Ticket,
    planned: &Planned<'_>,
    args: &Args<'_>,
    frame: &[u8],
) {
    let placement = session.worker.servers.placement.borrow().clone();
    let slots = placement.of(session.client.next_database());
    let limits = QueueLimits {
        slots,
        splits: session.worker.settings.config.cross_slot_transactions
            == CrossSlotTransactions::Split
            && matches!(*session.client.watched.borrow(), Watched::Nothing),
        has_one_server: session.worker.servers.has_one_server.get(),
        databases: match DialectRules::of(commands.dialect()).databases {
            Databases::Many => session.worker.settings.databases(),
            Databases::One | Databases::Ignored => 0,
        },
        bytes_max: session.worker.settings.config.session_request_bytes_max,
    };
    if session.worker.shared.busy_servers.is_any()
        && let keys = commands.request_keys(args)
        && let slot = keys.first().map(|key| slots.slot_of(key))
        && let Some(refusal) = refusal_of_slot(&session.worker, slot.as_ref())
    {
        // Without the proxy, the client would get the same answer instead of QUEUED.
        session.client.transaction.abort_for(slot);
        reject_queued(session, planned);
        return session.reply(ticket, |reply| reply.error(&refusal));
    }
    let queued = session.client.transaction.queue(commands, planned, args, frame, limits);
    if let Ok(Some(reason)) = &queued {
        session.worker.note_unready(planned.command, *reason, args);
    }
    if queued.is_ok() {
        hot_keys::count_queued(session, planned, args, ticket, frame.len());
    }
    if queued.is_err() {
        reject_queued(session, planned);
    } else if planned.plan == Plan::Local(LocalCommand::Ping)
        && session.client.record.tracking.get().is_some()
    {
        // As outside of a transaction, the client first receives the messages about earlier changes.
        let servers = Servers::new(&session.worker, &session.links.router, session.client.mode());
        let reply = async move {
            after_invalidations(&servers).await;
            QUEUED.to_vec()
        };
        return session.reply_later(ticket, Box::pin(reply), OnDisconnect::Finish, Vec::new());
    }
    let has_remedy = session.worker.can_place_keys();
    session.reply(ticket, |reply| match queued {
        Ok(_) => reply.buffer().extend_from_slice(QUEUED),
        Err(QueueError::Text(text)) => reply.error(text),
        Err(QueueError::Rejected(Rejection::CrossSlot)) if has_remedy => {
            reply.error(text::CROSS_SLOT);
        }
        Err(QueueError::Rejected(rejection)) => {
            rejection.encode_in(commands.dialect(), args, reply.buffer());
        }
    });
}

fn reject_queued(session: &SessionActor, planned: &Planned<'_>) {
    let command = planned.command.map(Command::id);
    session.worker.counters.count_rejected(RejectReason::Transaction, command);
}

/// Records EXEC for the slow log. If the transaction has only one request, that request is recorded instead, because
/// EXEC alone does not explain the time. `data` is the data of the current read.
#[cold]
pub(in crate::session) fn record_exec(
    session: &mut SessionActor,
    data: &[u8],
    frame: Range<usize>,
    args: &Args<'_>,
    exec: &Command,
) {
    let window = &mut session.window;
    let commands = &session.worker.commands;
    let recorded = session.client.transaction.only_request().and_then(|request| {
        session.worker.with_args(request, |args| {
            let command = commands.plan(args).command?;
            // The recorder keeps a range of one buffer until it is copied. The queued request is in
            // another buffer than `data`, so the range is copied before and after it.
            window.recorder().copy_pending(data);
            window.record(request, 0..request.len(), args, command);
            window.recorder().copy_pending(request);
            Some(())
        })?
    });
    if recorded.is_none() {
        session.window.record(data, frame, args, exec);
    }
}

fn reply_in_transaction(
    session: &mut SessionActor,
    ticket: Ticket,
    command: Option<CommandId>,
    transaction_reply: TransactionReply,
) {
    session.worker.counters.count_rejected(RejectReason::Transaction, command);
    session.reply(ticket, |reply| match transaction_reply {
        TransactionReply::Aborted => reply.error(text::EXEC_ABORT),
        TransactionReply::Discarded => reply.ok(),
        TransactionReply::NotExecuted { .. } => reply.error(text::AFTER_MULTI),
    });
    if transaction_reply == (TransactionReply::NotExecuted { closes: true }) {
        session.drain(CloseReason::AfterReply);
    }
}
