//! Reservations: requests that do not pass through the router keep the server of their slot.
//!
//! A transaction or a blocking command uses a connection of its own, so the fence of a fill does not
//! see its requests. Its reservation takes the place of a request in flight: a round that changes the
//! slot waits until the reservation is dropped (U-1). The holder is notified by [`Recall`], because a
//! blocking command could otherwise delay the round.
//!
//! Bounds: one reservation per client and server.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use actix::prelude::*;
use routing::{BackendAddr, SlotId};

use super::routes::SlotRoute;
use super::{RouterActor, take_batches};
use crate::backend_conn::fence::FenceToken;
use crate::message::client_error::RequestFailure;
use crate::message::level::Level;

/// Reserves the server of some slots; slot 0 if there are none. Refused with `SlotHeld` while one of them is held.
#[derive(Message)]
#[rtype(result = "Result<Vec<Reservation>, RequestFailure>")]
pub(crate) struct ReserveSlots {
    pub(crate) slots: Vec<SlotId>,
    /// If `slots` are the slots of keys: how often the placement rules had changed when they were
    /// computed (INVARIANT R-5).
    pub(crate) rule_changes: Option<u64>,
    /// Each server gets a reservation. Otherwise several slots must have the same server, and must not migrate.
    pub(crate) may_split: bool,
}

/// What the holder of a reservation must do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recall {
    /// Nothing.
    #[default]
    None,
    /// The slot gets another assignment: finish, and drop the reservation soon.
    Finish,
    /// The server is given up: drop the reservation now.
    Drop,
}

/// Keeps slots on their server for requests that bypass the router. A round that changes one of
/// these slots waits until the reservation is dropped (U-1).
#[derive(Debug)]
pub(crate) struct Reservation {
    /// The reserved slots that migrate.
    migrating: Vec<SlotId>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    slots: Vec<SlotId>,
    server: BackendAddr,
    recall: Arc<Level<Recall>>,
    /// The fence tokens of the rounds that wait for this reservation. They are dropped with it,
    /// which lets these rounds continue.
    tokens: Mutex<Vec<FenceToken>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // If nobody waits for a recall, no task has to be woken.
        if Arc::strong_count(&self.recall) > 1 {
            self.recall.finish();
        }
    }
}

/// All reservations of a router.
#[derive(Default)]
pub(super) struct Reservations {
    list: Vec<Weak<Shared>>,
    /// The length at which dropped reservations are removed.
    len_max: usize,
}

impl Reservation {
    /// The primary of the slot.
    pub(crate) fn server(&self) -> &BackendAddr {
        &self.shared.server
    }

    /// Whether its slot is about to get another assignment.
    pub(crate) fn is_recalled(&self) -> bool {
        self.shared.recall.get() != Recall::None
    }

    /// Whether any reserved slot migrates to the server. If so, keys of the holder may still be on
    /// the source, because its requests do not pass the migrator.
    pub(crate) fn is_migrating(&self) -> bool {
        !self.migrating.is_empty()
    }

    /// The slots that migrate, each with its target.
    pub(crate) fn targets(&self) -> impl Iterator<Item = (SlotId, BackendAddr)> {
        self.migrating.iter().map(|slot| (*slot, self.shared.server.clone()))
    }

    /// The reserved slots, in order.
    pub(crate) fn slots(&self) -> &[SlotId] {
        &self.shared.slots
    }

    pub(crate) fn has_slot(&self, slot: SlotId) -> bool {
        self.shared.slots.binary_search(&slot).is_ok()
    }

    /// Waits until the holder must do at least what `at_least` says. Returns false if the reservation was
    /// dropped before.
    pub(crate) fn recalled(&self, at_least: Recall) -> impl Future<Output = bool> + use<> {
        let recall = Arc::clone(&self.shared.recall);
        async move { recall.reached(at_least).await }
    }
}

impl Reservations {
    fn add(&mut self, slots: Vec<SlotId>, server: BackendAddr) -> Arc<Shared> {
        if self.list.len() >= self.len_max {
            self.list.retain(|shared| shared.strong_count() > 0);
            // The list must double before the next cleanup, so the cost per entry stays constant.
            self.len_max = 16 + 2 * self.list.len();
        }
        let shared =
            Arc::new(Shared { slots, server, recall: Arc::default(), tokens: Mutex::default() });
        self.list.push(Arc::downgrade(&shared));
        shared
    }

    fn living(&self) -> impl Iterator<Item = Arc<Shared>> {
        self.list.iter().filter_map(Weak::upgrade)
    }

    /// Makes a round wait for the reservations of its slots.
    pub(super) fn put_fence(&self, slots: &[SlotId], token: &FenceToken) {
        let is_affected =
            |shared: &Arc<Shared>| shared.slots.iter().any(|slot| slots.contains(slot));
        for shared in self.living().filter(is_affected) {
            let mut tokens = shared.tokens.lock().unwrap_or_else(PoisonError::into_inner);
            tokens.push(token.clone());
            drop(tokens);
            shared.recall.raise(Recall::Finish);
        }
    }

    /// Ends the reservations that have been recalled; with `only`, those of these servers.
    pub(super) fn cut_off(&self, only: Option<&[BackendAddr]>) {
        let is_cut = |shared: &Arc<Shared>| {
            shared.recall.get() != Recall::None
                && only.is_none_or(|only| only.contains(&shared.server))
        };
        for shared in self.living().filter(is_cut) {
            shared.recall.raise(Recall::Drop);
        }
    }

    /// Ends all reservations.
    pub(super) fn end_all(&self) {
        for shared in self.living() {
            shared.recall.raise(Recall::Drop);
        }
    }
}

impl Handler<ReserveSlots> for RouterActor {
    type Result = Result<Vec<Reservation>, RequestFailure>;

    fn handle(&mut self, reserve: ReserveSlots, _ctx: &mut Self::Context) -> Self::Result {
        take_batches(self);
        self.check_lease();
        let ReserveSlots { mut slots, rule_changes, may_split } = reserve;
        if self.is_lease_over
            || rule_changes.is_some_and(|changes| changes != self.worker.servers.rule_changes.get())
        {
            return Err(RequestFailure::SlotHeld);
        }
        slots.sort_unstable();
        slots.dedup();
        if slots.is_empty() {
            slots.push(SlotId::default());
        }
        // Each server with its slots, and those of them that migrate.
        let mut servers: Vec<(&BackendAddr, Vec<SlotId>, Vec<SlotId>)> = Vec::new();
        for slot in &slots {
            let migrating = match self.routes.of_slot(*slot) {
                SlotRoute::Held => return Err(RequestFailure::SlotHeld),
                // Pending rules would give the key another server. `SlotHeld` makes a blocked
                // command wait and continue when the change of the rules has ended.
                SlotRoute::Offline if *slot == SlotId::UNPLACED => {
                    return Err(RequestFailure::SlotHeld);
                }
                SlotRoute::Offline => return Err(RequestFailure::SlotOffline),
                // The source executes requests for keys that it still has, so there is no single server.
                SlotRoute::Migrating(route) if self.routes.is_split_by_key(route) => {
                    return Err(RequestFailure::MoveFailed);
                }
                SlotRoute::Migrating(_) if slots.len() > 1 && !may_split => {
                    return Err(RequestFailure::KeysMigrate);
                }
                SlotRoute::Migrating(_) => Some(*slot),
                SlotRoute::Backends(route) if self.is_held_by_outage(route) => {
                    return Err(RequestFailure::SlotHeld);
                }
                SlotRoute::Backends(_) => None,
            };
            let primary =
                self.table.assignment(*slot).primary.as_ref().ok_or(RequestFailure::SlotOffline)?;
            if let Some((_, own, moving)) =
                servers.iter_mut().find(|(server, ..)| *server == primary)
            {
                own.push(*slot);
                moving.extend(migrating);
            } else if may_split || servers.is_empty() {
                servers.push((primary, vec![*slot], migrating.into_iter().collect()));
            } else {
                return Err(RequestFailure::KeysApart);
            }
        }
        let reserved = servers.into_iter().map(|(server, slots, migrating)| Reservation {
            migrating,
            shared: self.reservations.add(slots, server.clone()),
        });
        Ok(reserved.collect())
    }
}
