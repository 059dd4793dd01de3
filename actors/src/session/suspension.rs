//! Ends the session of an idle client, which stays connected: see [`crate::supervisor::idle_clients`].

use actix::prelude::*;
use config::ReplicaReads;
use net::socket;

use super::handover::may_leave;
use super::{Phase, SessionActor};
use crate::client::handed_client::HandedReplies;
use crate::message::client_error::CloseReason;
use crate::supervisor::idle_clients::{ClientIdle, Suspend};

impl Handler<Suspend> for SessionActor {
    type Result = ();

    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per session")]
    fn handle(&mut self, _: Suspend, ctx: &mut Self::Context) {
        // The client may have sent a request since the supervisor has read its record.
        if !ctx.state().alive() || !may_suspend(self) {
            return;
        }
        // The session closes its own descriptor when it ends, so the supervisor needs a second one.
        // Without a free descriptor, the session continues.
        let Ok(socket) = socket::duplicate(&self.io) else { return };
        let id = self.client.record.id;
        let slot = self.slot.another();
        self.links.supervisor.do_send(ClientIdle { id, socket, slot });
        self.close(CloseReason::Suspended, ctx);
    }
}

fn may_suspend(session: &SessionActor) -> bool {
    let client = &session.client;
    session.phase == Phase::Open
        && !session.input.is_half_closed
        && session.successor.is_none()
        && session.window.is_empty()
        && session.out.is_empty()
        && session.input.partial.is_empty()
        && session.input.stalled.is_empty()
        && session.input.backlog.bytes() == 0
        && client.is_authenticated()
        && client.handed_replies() == HandedReplies::All
        && !client.reads_from_primaries(session.worker.clock.now_ms())
        && !client.record.is_addressed.get()
        && client.replies.len() == 0
        && !may_have_recent_writes(session)
        && may_leave(session)
}

/// Whether the router may still send reads of this session to primaries. The router would not do so for the
/// next session of the client, which could then miss its own writes.
fn may_have_recent_writes(session: &SessionActor) -> bool {
    let config = &session.worker.settings.config;
    let record = &session.client.record;
    let idle_ms = session.worker.clock.now_ms().saturating_sub(record.progress_ms.get());
    config.replica_reads == ReplicaReads::OwnWrites
        && u128::from(idle_ms) <= config.replica_lag_max.as_millis()
}
