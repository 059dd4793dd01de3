//! Holds new requests for a primary whose process may have ended, while a replica can take over.
//!
//! ```text
//! all connections are lost ─► new requests are parked ─┬─ a fill names the new primary ─► they are sent to it
//!                                                      ├─ the same process answers ────► they are sent
//!                                                      └─ `failover_hold` is over ─────► they fail, like later ones
//! ```
//!
//! The routes stay as they are, so a fill still finds the connections that it has to wait for. Reads that a replica serves do not
//! wait. Neither does PUBLISH, once an attempt to connect has failed: a message is only worth something at its time.
//!
//! Invariants:
//! R-6 only requests that have reached no connection are held, in their order. None returns from a connection to be held.
//! R-7 an outage has one deadline, counted from the loss of the first connection.
//!
//! Bounds: those of `parking`; one entry per primary, and one per session with a held request.

use std::collections::{BTreeMap, HashSet};

use command::Access;

use super::batch::BatchContext;
use super::routes::{BackendIndex, RouteIndex, SlotRoute};
use super::{RouteRequest, RouterActor, ready_replica};
use crate::backend_conn::ConnState;
use crate::message::client_error::RequestFailure;

/// How far the connections of a held primary have got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The server may only have closed them.
    Reconnecting,
    Down,
}

/// See the module.
#[derive(Default)]
pub(super) struct Outages {
    /// The deadline of each outage, also after it has passed.
    ends_ms: BTreeMap<BackendIndex, u64>,
    held: BTreeMap<BackendIndex, Stage>,
    /// The sessions with held requests, by `ReplyTo::id`. Their reads must not overtake those on a replica.
    sessions: HashSet<usize>,
}

impl Outages {
    #[inline]
    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }
}

impl RouterActor {
    /// Begins and ends outages, and routes the parked requests again if that concerns them.
    #[cold]
    pub(super) fn update_outages(&mut self) {
        self.worker.servers.has_outage_news.set(false);
        let (now_ms, expected) =
            (self.worker.clock.now_ms(), &self.worker.shared.expected_primaries);
        let (earlier, mut held) = (std::mem::take(&mut self.outages.ends_ms), BTreeMap::new());
        for (index, addr, conns) in self.backends.primaries() {
            let is_any_ready = conns.iter().any(|conn| conn.is_ready());
            let lost = conns.iter().filter_map(|conn| conn.hold_end_ms.get()).min();
            // INVARIANT R-7. It lasts until all connections are back, because the others would refuse their requests.
            let end_ms = match (earlier.get(&index), lost) {
                (Some(end_ms), _) if lost.is_some() || !is_any_ready => *end_ms,
                (None, Some(end_ms)) if !is_any_ready => end_ms,
                _ => continue,
            };
            self.outages.ends_ms.insert(index, end_ms);
            if now_ms < end_ms && expected.hold_ms_of(addr) > 0 {
                let is_down = conns.iter().any(|conn| conn.state() == ConnState::Down);
                held.insert(index, if is_down { Stage::Down } else { Stage::Reconnecting });
            }
        }
        if held != self.outages.held {
            (self.outages.held, self.outages.sessions) = (held, HashSet::new());
            self.publish_holding();
            self.release();
        }
    }

    pub(super) fn outage_of(&self, route: RouteIndex) -> Option<Stage> {
        self.outages.held.get(&self.routes.primary(route)).copied()
    }

    /// The outage that keeps a request from being sent.
    #[cold]
    pub(super) fn outage_for(
        &mut self,
        batch: &BatchContext,
        request: &RouteRequest,
    ) -> Option<Stage> {
        let may_use_replica =
            request.access == Access::Read && !self.outages.sessions.contains(&batch.reply_to.id());
        let others = request.fan_out.iter().flat_map(|keys| keys.slots());
        std::iter::once(request.slot).chain(others).find_map(|slot| {
            let SlotRoute::Backends(route) = self.routes.of_slot(slot) else { return None };
            let stage = self.outage_of(route)?;
            (!may_use_replica || ready_replica(self, route, batch.mode).is_none()).then_some(stage)
        })
    }

    #[cold]
    pub(super) fn hold_request(
        &mut self,
        batch: &mut BatchContext,
        request: RouteRequest,
        stage: Stage,
    ) {
        if request.access == Access::Publish && stage == Stage::Down {
            return batch.fail(request.ticket, 0, RequestFailure::BackendDown);
        }
        self.outages.sessions.insert(batch.reply_to.id());
        self.park_request(batch, request);
    }
}
