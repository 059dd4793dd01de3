//! Finds the clients of a worker that give their places to new ones at the limit: see `worker/places.rs`.
//!
//! These are the clients that have left before their replies arrived. If there are none, they are the clients that have waited longest
//! for a server, as far as waiting clients have more than their share. A blocked client only waits for its server until it has a connection.
//!
//! Bounds: one pass over the clients per tick, and only while places are scarce.

use std::collections::VecDeque;

use actix::prelude::*;
use slog::warn;
use tokio::time::Instant;

use super::{Link, SupervisorActor};
use crate::client::record::{ClientRecord, WATCHED_AFTER_MS};
use crate::message::client_error::CloseReason;
use crate::message::reply::Reply;
use crate::stats::log_limit::LogLimit;

/// A connected client may lose its place when it has waited for this long.
const WAITING_MS_MIN: u64 = 250;

/// The listener has claimed a place of this worker for a new client.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FreePlace;

/// The places that a worker offers.
#[derive(Default)]
pub(super) struct Offer {
    /// The ids of the clients, in the order in which they are closed.
    clients: VecDeque<u64>,
    /// The sessions that have waited since this time or longer were woken, so that they watch for the end of their input.
    woken_until_ms: u64,
    closes: LogLimit,
}

impl ClientRecord {
    /// Whether the client has left while it was waiting for a server.
    fn has_given_up(&self, now_ms: u64) -> bool {
        self.has_left.get() && self.has_waited(WATCHED_AFTER_MS, now_ms)
    }

    fn waits_for_server(&self, now_ms: u64) -> bool {
        !self.is_blocked.get() && !self.is_replica.get() && self.has_waited(WAITING_MS_MIN, now_ms)
    }
}

impl SupervisorActor {
    /// Renews the offer of this worker.
    pub(super) fn offer_places(&mut self) {
        let places = &self.worker.shared.places;
        self.offer.clients.clear();
        if !places.are_scarce(self.worker.shared.clients()) {
            return places.offer(self.worker.index, 0, 0);
        }
        let now_ms = self.worker.clock.now_ms();
        let mut left = Vec::new();
        let mut waiting = Vec::new();
        for client in self.clients.values() {
            let record = &client.record;
            if record.is_closing.get() || !record.has_waited(WATCHED_AFTER_MS, now_ms) {
                continue;
            }
            if record.read_ms.get() > self.offer.woken_until_ms
                && let Link::Session(session) = &*client.link.borrow()
            {
                // The message only wakes the session, which then watches whether its client has
                // left.
                session.reply_to.send(Reply::Mail);
            }
            if record.has_given_up(now_ms) {
                left.push((record.read_ms.get(), record.id));
            } else if record.waits_for_server(now_ms) {
                waiting.push((record.read_ms.get(), record.id));
            }
        }
        self.offer.woken_until_ms = now_ms.saturating_sub(WATCHED_AFTER_MS);

        left.sort_unstable();
        waiting.sort_unstable();
        waiting.truncate(waiting.len().saturating_sub(places.share_of_waiting()));
        places.offer(self.worker.index, left.len(), waiting.len());
        self.offer.clients.extend(left.into_iter().chain(waiting).map(|(_, id)| id));
    }
}

impl Handler<FreePlace> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, _: FreePlace, _ctx: &mut Self::Context) {
        let now_ms = self.worker.clock.now_ms();
        while let Some(id) = self.offer.clients.pop_front() {
            // A client that has ended has freed its place.
            let Some(client) = self.clients.get(&id) else { return };
            // Its server may have answered since the offer.
            if !client.record.has_given_up(now_ms) && !client.record.waits_for_server(now_ms) {
                continue;
            }
            self.close(client, CloseReason::Displaced);
            self.worker.counters.limit_closes_total.add(1);
            if let Some(closed) = self.offer.closes.occurred(Instant::now()) {
                warn!(self.worker.log, "clients that wait for a slow server are closed, \
                    because new clients need their places";
                    "clients" => closed, "limit" => self.worker.settings.config.proxy_max_clients);
            }
            return;
        }
    }
}
