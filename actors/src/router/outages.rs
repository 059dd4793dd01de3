//! Holds new requests for a primary that is lost or silent, while a replica can take over.
//!
//! ```text
//! all connections are lost, ─► new requests are parked ─┬─ a fill names the new primary ─► they are sent to it
//! or silent for a second                                ├─ the same process answers ────► they are sent
//!                                                       └─ `failover_hold` is over ─────► they go to its connections, like later ones
//! ```
//!
//! After `failover_hold`, the connections of a lost primary refuse the requests. The connections of a silent
//! primary send them, because the primary may only be slow.
//!
//! The routes stay as they are, so a fill still finds the connections that it has to wait for. Reads that a replica serves do not
//! wait.
//!
//! Invariants:
//! R-6 the held requests of a client are sent in their order, after those that a connection has returned (`returned.rs`).
//! R-7 the hold for a lost primary has one deadline, counted from the loss of the first connection. The hold
//! for a silent primary has one deadline, too.
//!
//! Bounds: those of `parking`; one entry per primary, and one per session with a held request.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use actix::prelude::*;
use command::Access;
use routing::BackendAddr;

use super::batch::BatchContext;
use super::routes::{BackendIndex, RouteIndex, SlotRoute};
use super::{RouteRequest, RouterActor, ready_replica, take_batches};
use crate::backend_conn::{ConnStatus, SILENCE_MS};
use crate::message::route_batch::RouteBatch;

/// Returns how long a request may wait for the successor of a primary that it cannot reach.
#[derive(Message)]
#[rtype(result = "Duration")]
pub(crate) struct QueryHold(pub(crate) BackendAddr);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Loss,
    Silence,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    cause: Cause,
    /// The end of the hold.
    end_ms: u64,
}

/// The primaries that are lost or silent.
#[derive(Default)]
pub(super) struct Outages {
    /// Each outage, also after its hold has ended.
    all: BTreeMap<BackendIndex, Outage>,
    /// The primaries of `all` whose hold has not ended: new requests for them are parked.
    held: BTreeSet<BackendIndex>,
    /// A connection is within a hold, even if others still reach its primary.
    has_lost_conn: bool,
    /// The sessions with held requests, by `ReplyTo::id`. Their reads must not use a replica, where they
    /// would overtake the held requests.
    sessions: HashSet<usize>,
}

impl Outages {
    #[inline]
    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether a request for all servers would probably reach one that is about to be replaced.
    pub(super) fn awaits_any_successor(&self) -> bool {
        self.is_holding() || self.has_lost_conn
    }

    /// Whether a primary is lost or silent, even if its hold has ended.
    pub(super) fn is_any(&self) -> bool {
        !self.all.is_empty()
    }
}

impl Outage {
    /// The outage of a primary with these connections. INVARIANT R-7: an outage that continues keeps its
    /// first deadline, which `earlier` has.
    fn of(conns: &[&ConnStatus], earlier: Option<Self>, now_ms: u64, hold_ms: u64) -> Option<Self> {
        let continued = |cause| earlier.filter(|outage| outage.cause == cause);
        let lost_end_ms = conns.iter().filter_map(|conn| conn.hold_end_ms.get()).min();
        if conns.iter().all(|conn| !conn.is_ready()) {
            let new = lost_end_ms.map(|end_ms| Self { cause: Cause::Loss, end_ms });
            if let Some(loss) = continued(Cause::Loss).or(new) {
                return Some(loss);
            }
        } else if let Some(loss) = continued(Cause::Loss)
            && lost_end_ms.is_some()
        {
            // The loss lasts until all connections are back, because those that are still lost would refuse
            // their requests.
            return Some(loss);
        }

        let is_quiet = |conn: &&ConnStatus| now_ms >= conn.read_ms.get() + SILENCE_MS;
        let is_silent = conns.iter().any(|conn| conn.is_silent.get()) && conns.iter().all(is_quiet);
        let new = Self { cause: Cause::Silence, end_ms: now_ms + hold_ms };
        is_silent.then(|| continued(Cause::Silence).unwrap_or(new))
    }
}

impl Handler<QueryHold> for RouterActor {
    type Result = MessageResult<QueryHold>;

    fn handle(&mut self, QueryHold(addr): QueryHold, _ctx: &mut Self::Context) -> Self::Result {
        take_batches(self);
        let hold_ms = self.worker.shared.expected_primaries.hold_ms_of(&addr);
        let outage = self.backends.find(&addr).and_then(|index| self.outages.all.get(&index));
        // INVARIANT R-7: a request that arrives during an outage only waits until the deadline of that
        // outage.
        let remaining_ms = outage.map_or(hold_ms, |outage| {
            outage.end_ms.saturating_sub(self.worker.clock.now_ms()).min(hold_ms)
        });
        MessageResult(Duration::from_millis(remaining_ms))
    }
}

impl RouterActor {
    /// Begins and ends outages, and routes the parked requests again if that concerns them.
    #[cold]
    pub(super) fn update_outages(&mut self) {
        self.worker.servers.has_outage_news.set(false);
        self.park_returned();

        let now_ms = self.worker.clock.now_ms();
        let earlier = std::mem::take(&mut self.outages.all);
        let mut held = BTreeSet::new();
        self.outages.has_lost_conn = false;
        for (index, addr, conns) in self.backends.primaries() {
            let hold_ms = self.worker.shared.expected_primaries.hold_ms_of(addr);
            self.outages.has_lost_conn |= conns.iter().any(|conn| conn.is_within_hold(now_ms));
            let Some(outage) = Outage::of(&conns, earlier.get(&index).copied(), now_ms, hold_ms)
            else {
                continue;
            };
            self.outages.all.insert(index, outage);
            if now_ms < outage.end_ms && hold_ms > 0 {
                held.insert(index);
            }
        }

        if held != self.outages.held {
            self.outages.held = held;
            self.outages.sessions.clear();
            self.publish_holding();
            self.release();
        } else if self.has_returned_requests && !self.outages.has_lost_conn {
            self.release();
        }
    }

    /// Ends the holds for silent primaries before a batch would overfill the parking. A silent
    /// primary may only be slow and still answer the requests, whereas a full parking would refuse
    /// them.
    #[cold]
    pub(super) fn make_room_for(&mut self, batch: &RouteBatch) {
        if self.parking.has_room(batch.requests.len(), batch.data.len()) {
            return;
        }
        for outage in self.outages.all.values_mut().filter(|one| one.cause == Cause::Silence) {
            // A deadline in the past ends the hold. The outage stays, so no new hold begins.
            outage.end_ms = 0;
        }
        self.update_outages();
    }

    /// Whether the requests for the primary of a route wait for its successor.
    pub(super) fn is_held_by_outage(&self, route: RouteIndex) -> bool {
        self.outages.held.contains(&self.routes.primary(route))
    }

    /// Whether an outage keeps a request from being sent.
    #[cold]
    pub(super) fn waits_for_outage(
        &mut self,
        batch: &BatchContext,
        request: &RouteRequest,
    ) -> bool {
        let may_use_replica =
            request.access == Access::Read && !self.outages.sessions.contains(&batch.reply_to.id());
        let others = request.fan_out.iter().flat_map(|keys| keys.slots());
        std::iter::once(request.slot).chain(others).any(|slot| {
            let SlotRoute::Backends(route) = self.routes.of_slot(slot) else { return false };
            self.is_held_by_outage(route)
                && (!may_use_replica || ready_replica(self, route, batch.mode).is_none())
        })
    }

    #[cold]
    pub(super) fn hold_request(&mut self, batch: &mut BatchContext, request: RouteRequest) {
        self.outages.sessions.insert(batch.reply_to.id());
        self.park_request(batch, request);
    }
}
