//! Decides what a client sees if its request fails because of a server (decision 24).
//!
//! Libraries reconnect after a closed connection and after LOADING, and take ERR for a defect of the command.
//!
//! | the request                                     | `server_failures = "error"` | `"disconnect"` |
//! |-------------------------------------------------|-----------------------------|----------------|
//! | was blocked on a primary that has a successor   | closed                      | closed         |
//! | was not sent, or is a read                      | error                       | LOADING        |
//! | is a pop, or a write whose primary was lost     | error                       | closed         |
//! | is another write with an unknown outcome        | error                       | error          |
//!
//! INVARIANT V-6: a client gets LOADING or is closed only if no other request of its
//! [`Pipeline`](super::pipeline::Pipeline) may have written, or still may write. Otherwise it gets the error,
//! because libraries would resend their whole pipeline and repeat these writes. A client that watches keys is
//! never closed, because it would repeat its transaction without WATCH.
//!
//! The dialects of other proxies always have their errors.

use std::borrow::Cow;

use command::{Command, Dialect, Policy};

use super::pipeline::{may_continue, may_write};
use super::{Phase, SessionActor};
use crate::backend_conn::effects::KEY_SCANS;
use crate::client::window::Settled;
use crate::message::client_error::{CloseReason, RequestFailure};
use crate::message::reply::{RepliesFailed, Ticket};
use crate::stats::refusals::state_error;

/// Commands that remove what they return, apart from the blocking ones.
const POPS: [&str; 10] = [
    "lpop",
    "rpop",
    "lmpop",
    "lmove",
    "rpoplpush",
    "spop",
    "zpopmin",
    "zpopmax",
    "zmpop",
    "xreadgroup",
];

/// What the client sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Error,
    Loading,
    /// The connection is closed after the replies to earlier requests.
    Close,
}

/// What a second execution of a failed request would mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Read,
    Pop,
    Write,
    /// The request must not be sent again: a write whose other parts may have been executed, or WAIT, which
    /// on a new connection would confirm nothing. Also a scan, whose cursor would skip elements on another
    /// server, and a request whose reply the client does not read.
    Unrepeatable,
}

impl Kind {
    fn of_command(command: Option<&Command>) -> Self {
        match command {
            Some(command) if matches!(command.name(), "wait" | "waitaof") => Self::Unrepeatable,
            Some(command) if KEY_SCANS.contains(&command.name()) => Self::Unrepeatable,
            _ if !may_write(command) => Self::Read,
            Some(command)
                if command.policy() == Policy::Blocking || POPS.contains(&command.name()) =>
            {
                Self::Pop
            }
            _ => Self::Write,
        }
    }

    fn of_request(session: &SessionActor, ticket: Ticket) -> Self {
        let Some(request) = session.window.awaited(ticket) else { return Self::Unrepeatable };
        let command = request.command.and_then(|id| session.worker.commands.get(id));
        match Self::of_command(command) {
            Self::Write if request.is_split => Self::Unrepeatable,
            kind => kind,
        }
    }

    fn is_write(self) -> bool {
        matches!(self, Self::Pop | Self::Write)
    }
}

/// The answer with `server_failures = "disconnect"`, for a request that is alone in its pipeline.
fn answer_in_disconnect_mode(failure: RequestFailure, kind: Kind) -> Answer {
    if !failure.is_outage() || kind == Kind::Unrepeatable {
        Answer::Error
    } else if failure.is_unexecuted() || kind == Kind::Read {
        Answer::Loading
    } else if kind == Kind::Pop || failure == RequestFailure::BackendLost {
        Answer::Close
    } else {
        Answer::Error
    }
}

/// Settles the requests that have failed since the session last ran. They are decided together, so that a
/// pipeline of which nothing was sent counts as one that has not written.
#[cold]
pub(super) fn settle_all(
    session: &mut SessionActor,
    batches: &[RepliesFailed],
) -> Result<(), CloseReason> {
    let all = || batches.iter().flat_map(|batch| &batch.failed);
    for (ticket, _, failure) in all() {
        session.worker.counters.count_failed(*failure);
        session.stages.sent_unit.take_if(|sent| sent.ticket == *ticket);
        note_failure(session, *ticket, *failure);
    }

    if all().any(|(ticket, _, failure)| answer(session, *ticket, *failure) == Answer::Close) {
        // The client is closed at the first failed request, so the failed reads before the write
        // get no error either.
        all().for_each(|(ticket, ..)| close_at(session, *ticket));
    }

    let dialect = session.worker.commands.dialect();
    for batch in batches {
        session.window.stamp(batch.stamps);
        for (ticket, part, failure) in batch.failed.iter().copied() {
            let text: Cow<'_, str> = match &batch.text {
                Some(text_of_server) => Cow::Borrowed(text_of_server),
                None if answer(session, ticket, failure) == Answer::Loading => {
                    session.pipeline.note_refusal(session.worker.clock.now_ms());
                    failure.to_loading().into()
                }
                None => failure.to_client(dialect).into(),
            };
            report_error(session, ticket, failure);
            if session.window.settle_failed(ticket, part, &text, &mut session.out)
                == Settled::Broken
            {
                return Err(CloseReason::BrokenReply);
            }
        }
    }

    if session.worker.settings.config.session_break_on_failure {
        session.close_reason = CloseReason::BreakOnFailure;
        session.phase = Phase::Draining;
    }
    session.client.record.progress_ms.set(session.worker.clock.now_ms());
    Ok(())
}

/// Checks the error of a command that has used servers itself, such as a blocking command or EXEC. Returns the reply for
/// the client.
#[cold]
pub(super) fn check_error(
    session: &mut SessionActor,
    ticket: Ticket,
    mut error: Vec<u8>,
) -> Vec<u8> {
    // INVARIANT V-6 also holds for the LOADING of a server. So it is treated as a request that was
    // not sent, and the checks below decide whether the client may see LOADING.
    if state_error(&error) == Some("LOADING") && session.worker.shared.disconnects_on_failure() {
        error = format!("-{}\r\n", RequestFailure::BackendDown).into_bytes();
    }
    let Some(failure) = RequestFailure::of_reply(&error) else { return error };
    note_failure(session, ticket, failure);
    let has_failover = session.client.blocking.as_ref().is_some_and(|last| last.take_failover());
    if has_failover && is_allowed(session, ticket, failure, Answer::Close) {
        close_at(session, ticket);
        return error;
    }
    match answer(session, ticket, failure) {
        Answer::Error => report_error(session, ticket, failure),
        Answer::Close => close_at(session, ticket),
        Answer::Loading => {
            session.pipeline.note_refusal(session.worker.clock.now_ms());
            let mut loading = Vec::new();
            resp::encode::error(&mut loading, &failure.to_loading());
            return loading;
        }
    }
    error
}

/// Stops counting a write that was not executed, because it may safely be resent with its pipeline.
fn note_failure(session: &mut SessionActor, ticket: Ticket, failure: RequestFailure) {
    if failure.is_unexecuted() && Kind::of_request(session, ticket).is_write() {
        session.pipeline.remove_write();
    }
}

fn answer(session: &SessionActor, ticket: Ticket, failure: RequestFailure) -> Answer {
    let wanted = answer_in_disconnect_mode(failure, Kind::of_request(session, ticket));
    if session.worker.shared.disconnects_on_failure()
        && is_allowed(session, ticket, failure, wanted)
    {
        wanted
    } else {
        Answer::Error
    }
}

/// Whether the client may get this answer without repeating a write of its pipeline (INVARIANT V-6).
fn is_allowed(
    session: &SessionActor,
    ticket: Ticket,
    failure: RequestFailure,
    answer: Answer,
) -> bool {
    // The failed request itself is among the writes of the pipeline, unless `note_failure` has
    // removed it.
    let is_counted = Kind::of_request(session, ticket).is_write() && !failure.is_unexecuted();
    let has_other_writes = session.pipeline.writes() > u32::from(is_counted);
    match answer {
        Answer::Error => true,
        Answer::Loading => !has_other_writes && !may_continue(session),
        Answer::Close => !has_other_writes && !session.client.replies.reply_to().is_watching(),
    }
}

/// Closes the client after the replies to the requests before `ticket`. The session takes no further
/// requests.
fn close_at(session: &mut SessionActor, ticket: Ticket) {
    session.window.mute_from(ticket);
    session.drain(CloseReason::ServerLost);
}

/// Warns if a client that is probably the worker of a job queue gets an error that `disconnect` would have replaced.
fn report_error(session: &SessionActor, ticket: Ticket, failure: RequestFailure) {
    let worker = &session.worker;
    if session.client.blocking.is_some()
        && worker.commands.dialect() == Dialect::Redis
        && !worker.shared.disconnects_on_failure()
        && answer_in_disconnect_mode(failure, Kind::of_request(session, ticket)) != Answer::Error
    {
        worker.shared.queue_errors.note(&worker.log, failure);
    }
}

#[cfg(test)]
mod tests {
    use RequestFailure::{BackendDown, BackendLost, BackendTimeout, KeysApart, Unconfirmed};

    use super::*;

    #[test]
    fn only_a_write_that_a_library_would_execute_twice_keeps_its_error() {
        use Answer::{Close, Error, Loading};
        for (failure, answers) in [
            (BackendDown, [Loading, Loading, Loading]),
            (RequestFailure::NoReplicas, [Loading, Loading, Loading]),
            (RequestFailure::SlotHeld, [Loading, Loading, Loading]),
            (BackendLost, [Loading, Close, Close]),
            (BackendTimeout, [Loading, Close, Error]),
            (Unconfirmed, [Loading, Close, Error]),
            (KeysApart, [Error, Error, Error]),
            (RequestFailure::ReadOnly, [Error, Error, Error]),
        ] {
            let kinds = [Kind::Read, Kind::Pop, Kind::Write];
            assert_eq!(
                kinds.map(|kind| answer_in_disconnect_mode(failure, kind)),
                answers,
                "{failure}"
            );
            assert_eq!(answer_in_disconnect_mode(failure, Kind::Unrepeatable), Error, "{failure}");
        }
    }

    #[test]
    fn each_failure_is_recognized_by_its_reply() {
        for failure in RequestFailure::ALL {
            let reply = format!("-{failure}\r\n");
            assert_eq!(RequestFailure::of_reply(reply.as_bytes()), Some(failure));
            assert!(!failure.is_unexecuted() || !reply.contains("may have been"), "{failure}");
        }
        assert_eq!(RequestFailure::of_reply(b"-ERR backend is down\r\n"), None);
        assert_eq!(BackendDown.to_loading(), "LOADING backend is down, the request was not sent");
    }
}
