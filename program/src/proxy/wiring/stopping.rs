//! Hands the clients of a proxy over, finishes their requests, and stops its actors in the reverse order of their start.
//!
//! Bounds: `shutdown_timeout`, and the timeouts below.

use std::time::Duration;

use actix::Addr;
use actix_rt::Arbiter;
use actors::auth::script_user_removal;
use actors::client::handed_client::ClientReceiver;
use actors::listener::StopListening;
use actors::supervisor::{Drain, HandOverClients, SupervisorActor};
use mover::HaltMoves;
use slog::{info, warn};
use tokio::sync::mpsc::unbounded_channel;

use super::Proxy;
use crate::hot_restart::old::{Passed, Successor};

/// The timeout for running requests when the admin server stops.
const ADMIN_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for the listener to close its ports and to finish its handshakes.
const LISTENER_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for the threads of the workers to end.
const WORKERS_STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for requests in flight when the process that replaces this one wants to update slots.
const LAST_REQUESTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The least time for a shutdown with blocked clients. A server may already have removed an element
/// for such a client, and the element is lost unless its reply is passed on.
const BLOCKED_CLIENTS_TIMEOUT: Duration = Duration::from_secs(3);

impl Proxy {
    #[expect(clippy::disallowed_methods, reason = "BOUND: proxy_max_clients")]
    /// Passes the clients on to the process that replaces this one. Some may remain at the deadline. Returns
    /// the deadline for their requests.
    pub(crate) async fn hand_over(
        &self,
        successor: &mut Successor,
        deadline: Duration,
    ) -> Duration {
        let _ = self.client_listener.send(StopListening).await;
        net::spawn(self.admin_server.stop(true));
        let (sender, clients) = unbounded_channel();
        let accepts_subscribers = successor.accepts_subscribers();
        let receiver = ClientReceiver { clients: sender, accepts_subscribers };
        let leaving: Vec<_> = self
            .supervisors
            .iter()
            .map(|supervisor| net::spawn(supervisor.send(HandOverClients(receiver.clone()))))
            .collect();
        drop(receiver);
        let all_left = async {
            for left in leaving {
                let _ = left.await;
            }
        };
        let done = async {
            let _ = tokio::time::timeout(deadline, all_left).await;
        };
        let replaced = self.coordination.replaced();
        match successor.pass_on(clients, done).await {
            Ok(Passed::Done) => replaced.await,
            // The writes of held replies are already executed, and their clients should learn that.
            // So the full deadline applies, and the slot update of the new process waits.
            Ok(Passed::MustEnd) if self.workers.shared().in_sync.has_held_replies() => {}
            Ok(Passed::MustEnd) => return LAST_REQUESTS_TIMEOUT.min(deadline),
            Err(error) => {
                warn!(
                    self.log,
                    "clients have to connect again: they cannot be handed over to the new process";
                    "error" => format!("{error:#}")
                );
            }
        }
        deadline
    }

    /// Reports a shutdown without a successor. The proxy keeps following its dashboard while it stops.
    pub(crate) fn leave(&self) {
        self.registration.leave();
    }

    /// Accepts no more clients, finishes the requests in flight within a deadline, and stops all actors.
    /// The admin server stops last, so the client that has requested the shutdown receives its response.
    /// `sign_off` runs before, when no request can reach a server any more.
    pub(crate) async fn stop(mut self, deadline: Duration, sign_off: impl Future<Output = ()>) {
        // Jodis clients should use other proxies before this one closes its port.
        self.coordination.withdraw().await;
        // The admin server refuses the requests of the mover from now on, so its moves could only
        // fail. They are halted first.
        if let Some(mover) = &self.mover {
            let _ = mover.send(HaltMoves).await;
        }
        // The listener may share its thread with a worker that hangs, so the wait has a limit.
        let _ =
            tokio::time::timeout(LISTENER_STOP_TIMEOUT, self.client_listener.send(StopListening))
                .await;
        let least = self.workers.has_blocked_clients().then_some(BLOCKED_CLIENTS_TIMEOUT);
        let limit = deadline.max(least.unwrap_or_default());
        if tokio::time::timeout(limit, drain(&self.supervisors)).await.is_ok() {
            info!(self.log, "all requests are finished");
        } else {
            warn!(self.log, "clients were disconnected: their requests did not finish within \
                shutdown_timeout"; "shutdown_timeout" => config::duration_text(deadline));
            if self.workers.shared().in_sync.has_held_replies() {
                slog::error!(
                    self.log,
                    "replies to executed writes were discarded, because no replica has confirmed \
                     them: shutdown_timeout must be longer than the failover_after of the dashboard"
                );
            } else if self.workers.has_blocked_clients() {
                slog::error!(
                    self.log,
                    "a server has not answered blocking commands: elements that it takes for them \
                     later are lost. A longer shutdown_timeout lets the proxy wait for it"
                );
            }
            // Before the proxy leaves the product, no more requests may reach a server.
            end_workers(std::mem::take(&mut self.arbiters)).await;
        }
        script_user_removal::finish(self.workers.shared()).await;
        self.coordination.leave().await;
        self.lease.leave().await;
        sign_off.await;
        drop(self.reports);
        let stopped = self.admin_server.stop(true);
        let _ = tokio::time::timeout(ADMIN_STOP_TIMEOUT, stopped).await;
        end_workers(self.arbiters).await;
    }
}

/// Waits until all workers have finished their requests.
async fn drain(supervisors: &[Addr<SupervisorActor>]) {
    let drains: Vec<_> =
        supervisors.iter().map(|supervisor| net::spawn(supervisor.send(Drain))).collect();
    for drain in drains {
        let _ = drain.await;
    }
}

/// Ends the threads of the workers.
async fn end_workers(arbiters: Vec<Arbiter>) {
    for arbiter in &arbiters {
        arbiter.stop();
    }
    let joined = actix_rt::task::spawn_blocking(move || {
        for arbiter in arbiters {
            let _ = arbiter.join();
        }
    });
    let _ = tokio::time::timeout(WORKERS_STOP_TIMEOUT, joined).await;
}
