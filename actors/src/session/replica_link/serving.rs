//! What a session does with the link of its client.

use std::task::Context as TaskContext;

use crate::message::client_error::CloseReason;
use crate::session::{Phase, SessionActor};

/// The most reads before the other clients of the worker continue.
const READS_PER_TURN: usize = 4;

/// Gives the client its link, if the command that has just ended has opened one.
pub(in crate::session) fn begin(session: &mut SessionActor) {
    let Some(mut link) = session.client.new_link.take().and_then(|new| new.take()) else {
        return;
    };
    link.from_client.extend_from_slice(&std::mem::take(&mut session.input.stalled));
    link.from_client.extend_from_slice(&std::mem::take(&mut session.input.partial));
    std::mem::take(&mut session.input.backlog)
        .chunks()
        .for_each(|chunk| link.from_client.extend_from_slice(chunk));
    // The record imitates a blocking command that never ends, because the supervisor applies no
    // time limits to such a client.
    session.client.record.in_flight.set(1);
    session.client.record.runs_alone.set(true);
    session.client.record.is_replica.set(true);
    session.worker.shared.replicas.add(session.client.record.id, session.client.record.peer.ip());
    session.phase = Phase::Replicating;
    session.replica_link = Some(link);
}

/// Runs whenever one of the sockets is ready.
#[cold]
#[inline(never)]
pub(in crate::session) fn pump(
    session: &mut SessionActor,
    cx: &mut TaskContext<'_>,
) -> Result<(), CloseReason> {
    let Some(link) = &mut session.replica_link else {
        return Err(CloseReason::ByClient);
    };
    if link.reserved.as_mut().is_some_and(|reserved| reserved.poll_recalled(cx).is_ready()) {
        return Err(CloseReason::AfterReply);
    }
    link.check_requests()?;
    let was_online = link.transfer.has_ended();
    let mut has_more = true;
    for _ in 0..READS_PER_TURN {
        has_more = has_more && link.copy(&mut session.io, cx)?;
    }
    if link.transfer.has_ended() && !was_online {
        session.worker.shared.replicas.set_online(session.client.record.id, link.port);
    }
    if has_more {
        cx.waker().wake_by_ref();
    }
    Ok(())
}
