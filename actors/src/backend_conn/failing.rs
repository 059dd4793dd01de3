//! A lost connection, and the requests that the backend does not answer: they fail, or are sent to the primary.
//!
//! Reads of a replica go back to the router, which sends them to the primary. They fail only if the
//! client has named this replica. `returning.rs` decides about the requests of a primary that has a successor.

use std::time::Duration;

use actix::prelude::*;
use slog::{debug, warn};
use smallvec::SmallVec;

use super::merging::{send_all, separated};
use super::redirection::{Elsewhere, note_executed, report_answered};
use super::tracking::end_tracking;
use super::waiting::Waiter;
use super::{
    BackendConnActor, BackendRole, Before, ConnMode, ConnState, ConnStatus, ForwardBatch,
    ForwardRequest, Loss, ReplyTo, Run,
};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{RepliesFailed, Reply};
use crate::stats::slow_log::Stamps;
use crate::worker::Worker;

/// When a connection is lost after at least this time, the next attempt to connect is made at once.
const STABLE_AFTER_MS: u64 = 1000;
/// All workers share the list of refusals, so a connection updates it at most once in this period.
const REFUSAL_PERIOD_MS: u64 = 250;

/// Requests to be sent elsewhere: reads that a replica has not served, or a redirected request.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RetryBatch {
    /// The mode of the connection.
    pub(crate) mode: ConnMode,
    /// The requests as they were sent.
    pub(crate) batch: ForwardBatch,
    pub(crate) elsewhere: Elsewhere,
}

impl BackendConnActor {
    /// Closes the socket after a loss, fails or returns the written requests, and schedules the next attempt
    /// to connect.
    pub(super) fn lose(&mut self, loss: &Loss, ctx: &Context<Self>) {
        let target = &self.status.target;
        let requests = self.in_flight.len();
        if matches!(loss, Loss::Outdated) {
            self.backoff.reset();
        } else if requests == 0 && matches!(loss, Loss::Closed) {
            debug!(self.worker.log, "backend closed an idle connection";
                "backend" => %target.addr, "database" => target.mode.database);
        } else {
            warn!(self.worker.log, "backend connection lost"; "backend" => %target.addr,
                "database" => target.mode.database, "worker" => self.worker.index,
                "requests" => requests, "cause" => %loss);
        }
        *self.status.last_failure.borrow_mut() = Some(loss.to_string());
        // A server may close idle connections. Such a loss after a stable time is no failed
        // attempt, so the delay must not grow from it.
        if self.worker.clock.now_ms().saturating_sub(self.connected_ms) >= STABLE_AFTER_MS {
            self.backoff.reset();
        }
        self.worker.counters.backend_conns.sub(1);
        self.io = None;
        end_tracking(self);
        // The server may have restarted without its scripts.
        self.worker.servers.scripts.forget(self.id);
        self.worker.servers.units.forget(self.id, self.worker.clock.now_ms());
        suspect_slots(&self.worker);
        if matches!(loss, Loss::Closed | Loss::Io(_)) {
            self.note_outage(true);
        }
        self.fail_written(loss.to_failure());
        if self.returns_requests() {
            // ORDER: on the next connection, the unwritten requests would overtake the reads that were just
            // returned.
            send_all(self);
            self.fail_everything();
        }
        self.schedule_attempt(ctx);
    }

    /// Connects again, or sets the time of the next attempt.
    ///
    /// The first attempt after a reset of the backoff is made at once, and the unwritten requests
    /// wait for it. Before any other attempt, the connection is `Down`, and its requests fail or
    /// are returned. The delay comes from the backoff, except after a failed attempt while requests
    /// may wait for the successor of a lost primary: then it is zero, so the next tick connects.
    pub(super) fn schedule_attempt(&mut self, ctx: &Context<Self>) {
        let now_ms = self.worker.clock.now_ms();
        let is_held = self.status.is_within_hold(now_ms);
        let delay = if is_held && !self.status.is_ready() {
            Some(Duration::ZERO)
        } else {
            self.backoff.next_delay_after_first()
        };
        let Some(delay) = delay else {
            self.status.become_state(ConnState::Connecting);
            self.connect(ctx);
            return;
        };
        self.status.become_state(ConnState::Down);
        // Half of the maximum leaves room for the addition.
        self.retry_ms = now_ms + u64::try_from(delay.as_millis()).unwrap_or(u64::MAX / 2);
        self.fail_everything();
    }

    /// Fails the requests that were written, at least in part, to a lost connection.
    pub(super) fn fail_written(&mut self, failure: RequestFailure) {
        self.fail_pieces(failure);
        let is_front_begun = self.replies.reset();
        let (failed, dropped) = self.in_flight.fail_written(self.out.len());
        self.out.advance(dropped);
        if let Some(conversion) = &mut self.conversion {
            conversion.keep_last(self.in_flight.len());
        }
        if self.returns_requests() {
            return self.return_written(&failed, is_front_begun);
        }
        for (position, run) in failed.into_iter().enumerate() {
            note_executed(self, &run, run.unanswered());
            self.fail_run(run, failure, position == 0 && is_front_begun);
        }
    }

    /// Fails or returns all requests that were not written: the backend is down.
    pub(super) fn fail_everything(&mut self) {
        self.out.clear();
        if let Some(conversion) = &mut self.conversion {
            conversion.keep_last(0);
        }
        for mut run in self.in_flight.fail_all() {
            run.written_us = self.worker.clock.now_us();
            if self.returns_requests() {
                self.return_unwritten(run);
            } else {
                self.fail_run(run, RequestFailure::BackendDown, false);
            }
        }
        // Admitting every waiter empties the queue.
        while let Some(waiter) = self.waiting.pop_admitted(|_| true) {
            if let Waiter::Batch(batch) = waiter {
                self.refuse(batch, RequestFailure::BackendDown);
            }
        }
        self.status.requests_in_flight.set(0);
        self.status.requests_waiting.set(0);
    }

    /// Fails the requests of a run, or sends reads of a replica to the primary. A request whose reply
    /// was sent in part always fails.
    pub(super) fn fail_run(
        &self,
        run: Run<ReplyTo>,
        failure: RequestFailure,
        is_front_begun: bool,
    ) {
        let Some(reply_to) = run.reply_to.clone() else {
            return;
        };
        let stamps = self.stamps_of(&run);
        let mut requests = SmallVec::from(run.unanswered());
        // Only the reads of a replica are sent elsewhere. The requests of a primary fail, also in a
        // cluster, because a lost connection does not say whether another node has the slot now.
        let is_replica = self.status.target.role == BackendRole::Replica;
        let source = if is_replica { run.source } else { None };
        let Some((data, parts)) = source else {
            self.fail(&reply_to, &requests, failure, stamps);
            return;
        };
        if is_front_begun && !requests.is_empty() {
            let begun = requests.remove(0);
            self.fail(&reply_to, &[begun], failure, stamps);
        }
        self.retry(
            ForwardBatch { reply_to, data, parts, requests, before: Before::Nothing },
            Elsewhere::Primary,
        );
    }

    /// Refuses a batch that was not sent, unless another server can execute it.
    pub(super) fn refuse(&self, batch: ForwardBatch, failure: RequestFailure) {
        if self.status.target.role == BackendRole::Replica && batch.may_be_rerouted() {
            self.retry(batch, Elsewhere::Primary);
        } else if failure == RequestFailure::BackendDown
            && self.returns_requests()
            && batch.may_be_rerouted()
        {
            self.return_batch(batch);
        } else {
            let unsent = Stamps::unsent(self.worker.clock.now_us());
            let stamps = Stamps { backend: Some(self.id), ..unsent };
            self.fail(&batch.reply_to, &batch.requests, failure, stamps);
        }
    }

    /// Sends a batch back to the router. A merged read goes back as one request per reader.
    #[expect(clippy::disallowed_methods, reason = "BOUND: requests hold credit of their session")]
    pub(super) fn retry(&self, batch: ForwardBatch, elsewhere: Elsewhere) {
        if batch.requests.is_empty() {
            return;
        }
        if batch.reply_to.readers().is_empty() {
            let mode = self.status.target.mode;
            return self.retry_to.do_send(RetryBatch { mode, batch, elsewhere });
        }
        debug_assert!(matches!(elsewhere, Elsewhere::Primary), "each reader has its own refusal");
        separated(&batch).for_each(|own| self.retry(own, Elsewhere::Primary));
    }

    /// Reports that a primary does not serve a client.
    pub(super) fn note_refusal(&self, cause: &str) {
        let status = &self.status;
        let now_ms = self.worker.clock.now_ms();
        if status.target.role == BackendRole::Primary && now_ms >= status.next_refusal_ms.get() {
            status.next_refusal_ms.set(now_ms + REFUSAL_PERIOD_MS);
            self.worker.shared.refusals.note(
                status.target.addr.to_string(),
                cause.to_owned(),
                now_ms,
            );
        }
    }

    /// Tells the session that its requests have failed, and counts them. If a primary is down or
    /// has timed out, this is also reported as a refusal.
    pub(super) fn fail(
        &self,
        reply_to: &ReplyTo,
        requests: &[ForwardRequest],
        failure: RequestFailure,
        stamps: Stamps,
    ) {
        ConnStatus::count(&self.status.failures_total, requests.len());
        if matches!(failure, RequestFailure::BackendDown | RequestFailure::BackendTimeout) {
            self.note_refusal(
                self.status.last_failure.borrow().as_deref().unwrap_or(failure.label()),
            );
        }
        let failed = requests.iter().map(|request| (request.ticket, request.part, failure));
        let failed = failed.collect();
        for request in requests.iter().filter(|request| request.redirections > 0) {
            report_answered(self, reply_to, request);
        }
        let text = if failure == RequestFailure::BackendDown { self.refusal.clone() } else { None };
        reply_to.send(Reply::Failed(RepliesFailed { failed, text, stamps }));
    }
}

/// Applies the result of the check that follows when a primary refuses a write.
///
/// The check opens a new connection to the same address. If that reaches a replica, too, the server
/// is marked as demoted. If it reaches a primary, older connections may still lead to the old
/// primary, so they are replaced.
pub(super) fn check_demotion(conn: &mut BackendConnActor) {
    let target = &conn.status.target;
    if target.role == BackendRole::Replica {
        return;
    }
    let demotion = conn.worker.shared.redirects.demotions.of(&target.addr);
    conn.status.is_demoted.set(demotion.is_replica);
    if conn.io.is_some() && !conn.is_outdated && demotion.is_outdated(conn.attempted) {
        conn.worker.servers.idle_conns.close_all(&target.addr);
        conn.is_outdated = true;
        // With a limit of 0, no batch joins the requests in flight. When these are answered, the
        // pump closes the outdated connection. Connecting again restores the limit.
        conn.requests_max = 0;
    }
}

/// Marks the slot table of a cluster as possibly outdated: when a backend fails, another node may
/// have taken over its slots.
pub(super) fn suspect_slots(worker: &Worker) {
    if worker.servers.is_cluster {
        worker.shared.redirects.suspect();
    }
}
