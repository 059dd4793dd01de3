//! Runs an attempt to connect in its own task, and applies the result.

use std::sync::Arc;

use actix::prelude::*;
use net::ClientError;
use net::client::within;
use slog::{info, warn};
use tokio::time::Instant;

use super::connect::{self, Connected};
use super::failing::suspect_slots;
use super::{BackendConnActor, BackendRole, ConnState, ConnStatus, tracking};

#[derive(Message)]
#[rtype(result = "()")]
struct ConnectFinished(Result<Connected, ClientError>);

impl BackendConnActor {
    /// Whether it is time for the next attempt. A change of the expected primaries ends the delay
    /// early, because the dashboard may have accepted a primary that the last attempt has refused.
    pub(super) fn may_retry(&self, now_ms: u64) -> bool {
        let is_connecting = self.retry_ms == u64::MAX;
        now_ms >= self.retry_ms
            || (!is_connecting
                && self.primary_changes != self.worker.shared.expected_primaries.changes())
    }

    pub(super) fn connect(&mut self, ctx: &Context<Self>) {
        self.attempted = Instant::now();
        self.is_outdated = false;
        self.requests_max = self.worker.settings.config.backend_max_pipeline;
        let me = ctx.address();
        let target = self.status.target.clone();
        let shared = Arc::clone(&self.worker.shared);
        self.primary_changes = shared.expected_primaries.changes();
        let tracking = self.tracking.as_ref().map(|tracking| tracking.options());
        let is_cluster = self.worker.servers.is_cluster;
        net::spawn(async move {
            let deadline = shared.settings.config.backend_connect_timeout;
            let connected = connect::connect(&target, &shared, tracking.as_ref(), is_cluster);
            let result = within(deadline, connected).await;
            #[expect(clippy::disallowed_methods, reason = "BOUND: one attempt at a time")]
            me.do_send(ConnectFinished(result));
        });
    }
}

impl Handler<ConnectFinished> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, finished: ConnectFinished, ctx: &mut Self::Context) {
        let target = &self.status.target;
        match finished.0 {
            // The connections to this address were declared outdated after this attempt began, so
            // it may have reached the former process. The waiting requests must not be written to
            // it.
            Ok(_)
                if self
                    .worker
                    .shared
                    .redirects
                    .demotions
                    .of(&target.addr)
                    .is_outdated(self.attempted) =>
            {
                self.connect(ctx);
            }
            Ok(connected) => {
                info!(self.worker.log, "backend connected"; "backend" => %target.addr,
                    "database" => target.mode.database, "worker" => self.worker.index);
                let is_stale = connected.is_stale && target.role == BackendRole::Replica;
                self.set_converting(connected.is_converting);
                ConnStatus::count(&self.status.connects_total, 1);
                self.worker.counters.backend_conns.add(1);
                self.status.become_state(ConnState::Ready);
                if is_stale {
                    self.status.become_state(ConnState::Stale);
                }
                self.note_outage(false);
                // Requests that have waited for the connection are written next. `is_late` makes
                // that write record its time for them.
                self.worker.clock.refresh();
                self.is_late = true;
                self.status.is_password_refused.set(false);
                self.refusal = None;
                self.connected_ms = self.worker.clock.now_ms();
                self.last_io_ms = self.connected_ms;
                self.status.read_ms.set(self.connected_ms);
                self.io = Some(connected.io);
                tracking::begin_tracking(self, connected.messages, ctx);
            }
            Err(failure) => {
                if self.status.state() == ConnState::Connecting {
                    warn!(self.worker.log, "backend is down"; "backend" => %target.addr,
                        "database" => target.mode.database, "worker" => self.worker.index,
                        "error" => %failure);
                }
                *self.status.last_failure.borrow_mut() = Some(failure.to_string());
                self.status.is_password_refused.set(failure.is_password_refused());
                self.refusal = connect::answer_to_requests(&failure);
                let has_ended =
                    matches!(failure, ClientError::Restarted) || failure.is_connection_refused();
                if has_ended && target.role == BackendRole::Primary {
                    self.worker.shared.primary_losses.note();
                }
                // A server that answers with an error has no outage.
                self.note_outage(!matches!(failure, ClientError::Refused { .. }));
                suspect_slots(&self.worker);
                self.schedule_attempt(ctx);
            }
        }
    }
}
