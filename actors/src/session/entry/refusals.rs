//! The stages that refuse requests because of the protocol or the state of their client.

use command::{Command, Plan};
use routing::durability::ClientAccess;
use slog::info;

use super::execution::is_exec;
use super::{Outcome, Request, Stage};
use crate::message::client_error::{CloseReason, RequestFailure, text};
use crate::session::dialect_rules::{DialectRules, Unauthenticated};
use crate::session::pushes::refusal_for_subscriber;
use crate::session::{SessionActor, authentication};
use crate::stats::reject_reason::RejectReason;

/// The most log lines per second that a worker writes about clients with another protocol.
const LOGGED_PER_SECOND: u32 = 10;

/// Closes the connection without a reply, as Redis does: a web page can make the browser of its visitor send
/// HTTP requests to the proxy, and nothing in them may be executed.
pub(super) struct HttpRefusal;

impl Stage for HttpRefusal {
    /// HTTP requests have no known command, so they never use the fast path.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if request.planned.command.is_some() || !authentication::is_http(&request.args) {
            return Outcome::Continue;
        }
        session.worker.counters.count_rejected(RejectReason::Http, None);
        close_foreign_client(session, "it sent an HTTP request");
        Outcome::Answered
    }
}

/// Closes a client whose first bytes are a handshake that this port does not expect, and returns whether it
/// did. Error replies to these bytes would shift the replies to the client's requests.
#[cold]
pub(super) fn refuse_foreign_protocol(session: &mut SessionActor, first: &[u8]) -> bool {
    let reason = match first {
        _ if net::tls::is_handshake(first) => "it uses TLS, which only `tls_listen` accepts",
        _ if net::proxy_header::is_header(first) => {
            "it has sent a header of the PROXY protocol, but its address is not in \
             `proxy_protocol_from`"
        }
        _ => return false,
    };
    session.worker.counters.count_rejected(RejectReason::Protocol, None);
    close_foreign_client(session, reason);
    true
}

/// Closes a client that uses another protocol. Such a client usually connects again at once, so only some of
/// them are logged.
fn close_foreign_client(session: &mut SessionActor, reason: &str) {
    let admitted = session.worker.stats.foreign_clients.borrow_mut().admit(LOGGED_PER_SECOND);
    if let Some(omitted) = admitted {
        info!(session.worker.log, "client closed: {reason}"; "session" => session.client.record.id,
            "peer" => %session.client.record.peer, "omitted_before" => omitted);
    }
    session.drain(CloseReason::Http);
}

/// Refuses the requests of a client that has not authenticated.
pub(super) struct PasswordRefusal;

impl Stage for PasswordRefusal {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        session.client.is_authenticated()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if Self::may_skip(session) {
            return Outcome::Continue;
        }
        let planned = &request.planned;
        let rules = DialectRules::of(request.commands.dialect());
        if !authentication::is_required(planned, rules) {
            return Outcome::Continue;
        }
        session
            .worker
            .counters
            .count_rejected(RejectReason::NoPassword, planned.command.map(Command::id));
        session.reply(request.ticket, |reply| {
            if is_exec(&planned.plan) {
                reply.error(&[text::EXEC_REFUSED, text::NO_AUTH].concat());
            } else {
                reply.error(text::NO_AUTH);
            }
        });
        if rules.unauthenticated == Unauthenticated::Closed {
            session.drain(CloseReason::AfterReply);
        }
        Outcome::Answered
    }
}

/// Refuses what a client may not send while it has subscriptions.
pub(super) struct SubscriberRefusal;

impl Stage for SubscriberRefusal {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.record.topics.get().is_any()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if !Self::may_skip(session)
            && let Some(error) =
                refusal_for_subscriber(&request.planned, session.client.record.protocol.get())
        {
            let command = request.planned.command.map(Command::id);
            session.worker.counters.count_rejected(RejectReason::Subscriber, command);
            session.reply(request.ticket, |reply| reply.error(&error));
            return Outcome::Answered;
        }
        Outcome::Continue
    }
}

/// Refuses requests while the product imports its keys, like a Redis replica: reads and writes with
/// LOADING until the keys are copied, and then writes with READONLY.
pub(super) struct ImportRefusal;

impl Stage for ImportRefusal {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.worker.shared.in_sync.is_closed()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if Self::may_skip(session) {
            Outcome::Continue
        } else {
            refuse_for_import(session, request)
        }
    }
}

#[cold]
fn refuse_for_import(session: &mut SessionActor, request: &Request<'_>) -> Outcome {
    let Request { commands, planned, args, .. } = request;
    let is_exec = is_exec(&planned.plan);
    let (is_write, is_read) = match planned.plan {
        Plan::Reject(_) => (false, false),
        _ if is_exec => {
            (session.client.transaction.effect().is_write(), session.client.transaction.is_open())
        }
        // SYNC and PSYNC count as reads, because the data for a replica would be incomplete, too.
        _ => (
            commands.effect(args).is_write(),
            planned.command.is_none_or(|command| {
                command.is_readonly() || command.runs_script() || command.name().ends_with("sync")
            }),
        ),
    };
    let failure = match session.worker.shared.in_sync.access() {
        ClientAccess::Loading if is_write || is_read => RequestFailure::Loading,
        ClientAccess::ReadOnly if is_write => RequestFailure::ReadOnly,
        _ => return Outcome::Continue,
    };
    session.worker.counters.count_failed(failure);
    session.client.transaction.abort();
    if is_exec {
        session.client.transaction.take();
        session.client.watched.take();
        session
            .client
            .update_primary_reads(&session.worker.settings, session.worker.clock.now_ms());
    }
    let error =
        [if is_exec { text::EXEC_REFUSED } else { "" }, failure.to_client(commands.dialect())]
            .concat();
    session.reply(request.ticket, |reply| reply.error(&error));
    Outcome::Answered
}
