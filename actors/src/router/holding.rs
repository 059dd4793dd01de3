//! Requests of held slots: they are parked, and later sent or failed.
//!
//! `parking` decides how many requests wait and in which order. They wait as long as the slot is held; a
//! dashboard is responsible for that. If the slots come from a coordinator, requests wait for at most
//! `pre_migrate_timeout`, because such a slot stays held until a dashboard writes its node. The same limit
//! applies with automatic failovers, which may keep slots locked while several servers fail. If a slot
//! migration has locked slots on several proxies, requests wait for at most [`LOCKED_WAIT_MAX`], because the
//! end of the lock may depend on a proxy that cannot be reached. That limit also applies while the proxy has
//! no lease. During an outage, `failover_hold` is added to these limits.
//!
//! Invariants: R-8 held writes are not sent if their client has waited for them and has then closed its
//! connection. Such writes could overwrite what the client has written since on another connection.

use std::collections::HashMap;
use std::time::Duration;

use command::Access;
use routing::slot_lock::LOCKED_WAIT_MAX;

use super::batch::BatchContext;
use super::parking::{Parked, Waiting};
use super::redirect::REDIRECTED_MS_MAX;
use super::routes::SlotRoute;
use super::{ReplyTo, RouteRequest, RouterActor};
use crate::backend_conn::effects::has_effect;
use crate::message::client_error::RequestFailure;
use crate::worker::Settings;

impl RouterActor {
    pub(super) fn park_request(&mut self, batch: &mut BatchContext, mut request: RouteRequest) {
        let frame = request.take_frame(&batch.data);
        self.park(batch, frame, Waiting::Request(request));
    }

    pub(super) fn park(&mut self, batch: &mut BatchContext, frame: bytes::Bytes, waiting: Waiting) {
        let waits_for_slot = match &waiting {
            Waiting::Request(request) => matches!(self.route_of(request), SlotRoute::Held),
            Waiting::Retry(_) | Waiting::Returned(_) => false,
        };
        let parked = Parked {
            session: batch.reply_to.clone(),
            mode: batch.mode,
            frame,
            waiting,
            since_ms: batch.waiting_since_ms.unwrap_or_else(|| self.worker.clock.now_ms()),
        };
        let result = if waits_for_slot && self.outages.is_holding() {
            self.parking.park_in_reserve(batch.reply_to.id(), parked)
        } else {
            self.parking.park(batch.reply_to.id(), parked)
        };
        if let Err(refused) = result {
            if refused.waiting.is_redirected() {
                self.redirected.fail(batch.reply_to.id());
            }
            let (ticket, part) = refused.waiting.ticket_and_part();
            batch.fail(ticket, part, RequestFailure::SlotHeld);
        }
        self.publish_parked();
    }

    pub(super) fn publish_parked(&self) {
        let (requests, bytes) = self.parking.size();
        self.worker.counters.requests_parked.set(requests as u64);
        self.worker.counters.parked_bytes.set(bytes as u64);
    }

    pub(super) fn publish_holding(&self) {
        let has_held_slot = self.filling.is_some() || self.server_list.has_locked_slot;
        let is_holding = has_held_slot || self.is_lease_over || self.outages.is_holding();
        self.worker.servers.is_holding.set(is_holding);
    }

    /// Routes all parked requests again. Those that must still wait are parked in the same order.
    pub(super) fn release(&mut self) {
        // The worker's clock is a cached time, and no read of a socket has refreshed it on this
        // path. The check of the lease needs the current time.
        self.worker.clock.refresh();
        self.check_lease();
        self.park_returned();
        self.has_returned_requests = false;
        let all = self.parking.take_all();
        // INVARIANT R-8: held writes are dropped if their client has given up. The last request of a session
        // decides for all its requests, so that a pipeline gets no gap.
        let mut has_given_up = HashMap::new();
        for Parked { session, since_ms, waiting, .. } in all.iter().rev() {
            // A returned request has waited in its connection before it was parked, so `since_ms`
            // is too late. With 0, it counts as having waited long enough.
            let since_ms = if matches!(waiting, Waiting::Returned(_)) { 0 } else { *since_ms };
            has_given_up.entry(session.id()).or_insert_with(|| session.has_given_up(since_ms));
        }
        for Parked { session, mode, frame, waiting, since_ms } in all {
            // The request may wait behind redirected requests of its client. Its time limit
            // restarts with each of their replies, so it does not expire while they make progress.
            let since_ms = since_ms.max(self.redirected.progress_ms(session.id()));
            let is_abandoned =
                has_given_up.get(&session.id()) == Some(&true) && self.may_write(&waiting, &frame);
            let mut batch = BatchContext::new(session, mode, frame);
            batch.waiting_since_ms = Some(since_ms);
            match waiting {
                _ if is_abandoned => {
                    self.worker.counters.abandoned_requests_total.add(1);
                    let (ticket, part) = waiting.ticket_and_part();
                    batch.fail(ticket, part, RequestFailure::HeldTooLong);
                }
                Waiting::Request(request) => self.route(&mut batch, request),
                Waiting::Retry(request) => self.retry(&mut batch, request),
                Waiting::Returned(request) => self.route_returned(&mut batch, request),
            }
            self.finish(batch);
        }
        self.publish_parked();
    }

    /// Whether a parked request is one that is dropped if its client has given up.
    fn may_write(&self, waiting: &Waiting, frame: &[u8]) -> bool {
        match waiting {
            Waiting::Request(request) => request.access != Access::Read,
            Waiting::Returned(_) => has_effect(&self.worker, frame),
            Waiting::Retry(_) => false,
        }
    }

    /// Checks the lease of the slots. INVARIANT R-4: no request is sent after the lease has expired. When the
    /// lease is renewed, the requests that have waited for it are sent before any new batch.
    pub(super) fn check_lease(&mut self) {
        let was_over = self.is_lease_over;
        self.is_lease_over = self.worker.shared.lease.is_over(self.worker.clock.now_us());
        if was_over != self.is_lease_over {
            self.publish_holding();
            if was_over {
                self.release();
            } else {
                self.reservations.end_all();
            }
        }
    }

    /// Fails parked requests that have reached the time limit, if there is one.
    pub(super) fn fail_expired(&mut self) {
        if self.parking.is_empty() {
            return;
        }
        let depends_on_others = self.has_leased_lock || self.is_lease_over;
        let locked_wait_ms = depends_on_others.then_some(milliseconds(LOCKED_WAIT_MAX));
        let limit_ms = self
            .worker
            .settings
            .parked_ms_max(self.worker.shared.lease.has_end() && !depends_on_others);
        let Some(mut limit_ms) = limit_ms.or(locked_wait_ms) else { return };
        if self.outages.is_any() {
            limit_ms += self.worker.shared.expected_primaries.longest_hold_ms();
        }
        let before_ms = self.worker.clock.now_ms().saturating_sub(limit_ms);
        let failure = if self.is_lease_over {
            RequestFailure::CoordinatorLost
        } else {
            RequestFailure::HeldTooLong
        };
        for parked in self.parking.take_before(before_ms, ReplyTo::id) {
            let mut batch = BatchContext::new(parked.session, parked.mode, parked.frame);
            if parked.waiting.is_redirected() {
                self.redirected.fail(batch.reply_to.id());
            }
            let (ticket, part) = parked.waiting.ticket_and_part();
            batch.fail(ticket, part, failure);
            batch.report(&self.worker);
        }
        self.publish_parked();
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Settings {
    /// How long a request may wait for a held slot, in milliseconds; `None`: without limit.
    fn parked_ms_max(&self, has_lease: bool) -> Option<u64> {
        if !self.config.cluster.is_empty() {
            return Some(REDIRECTED_MS_MAX);
        }
        let limit = milliseconds(self.config.pre_migrate_timeout);
        ((self.config.topology.is_in_coordinator() || has_lease) && limit > 0).then_some(limit)
    }
}
