//! Reservations: requests that do not pass through the router keep the server of their slot.
//!
//! A transaction or a blocking command uses a connection of its own, so the fence of a fill does not
//! see its requests. Its reservation takes the place of a request in flight: a round that changes the
//! slot waits until the reservation is dropped (U-1). The holder is notified by [`Recall`], because a
//! blocking command could otherwise delay the round.
//!
//! Bounds: one reservation per client.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use actix::prelude::*;
use routing::{BackendAddr, SlotId};
use tokio::sync::watch;

use super::routes::SlotRoute;
use super::{RouterActor, take_batches};
use crate::backend_conn::fence::FenceToken;
use crate::message::client_error::RequestFailure;

/// Reserves the server of some slots; slot 0 if there are none. Refused with `SlotHeld` while one of them
/// is held. Several slots must have the same server, and must not migrate.
#[derive(Message)]
#[rtype(result = "Result<Reservation, RequestFailure>")]
pub(crate) struct ReserveSlots(pub(crate) Vec<SlotId>);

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

/// See the module.
#[derive(Debug)]
pub(crate) struct Reservation {
    is_migrating: bool,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    slots: Vec<SlotId>,
    server: BackendAddr,
    recall: watch::Sender<Recall>,
    /// Dropped with the last reference.
    tokens: Mutex<Vec<FenceToken>>,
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

    /// Whether the slot migrates to the server. Only keys of requests on shared connections have moved
    /// there already.
    pub(crate) fn is_migrating(&self) -> bool {
        self.is_migrating
    }

    /// Waits until the holder must do at least this. Returns false if the reservation was dropped before.
    pub(crate) fn recalled(&self, at_least: Recall) -> impl Future<Output = bool> + use<> {
        let mut recall = self.shared.recall.subscribe();
        async move { recall.wait_for(|recall| *recall >= at_least).await.is_ok() }
    }
}

impl Reservations {
    fn add(&mut self, slots: Vec<SlotId>, server: BackendAddr) -> Arc<Shared> {
        if self.list.len() >= self.len_max {
            self.list.retain(|shared| shared.strong_count() > 0);
            self.len_max = 16 + 2 * self.list.len();
        }
        let (recall, tokens) = (watch::Sender::new(Recall::None), Mutex::default());
        let shared = Arc::new(Shared { slots, server, recall, tokens });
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
            shared.recall.send_replace(Recall::Finish);
        }
    }

    /// Ends the reservations that have been recalled; with `only`, those of these servers.
    pub(super) fn cut_off(&self, only: Option<&[BackendAddr]>) {
        let is_cut = |shared: &Arc<Shared>| {
            *shared.recall.borrow() != Recall::None
                && only.is_none_or(|only| only.contains(&shared.server))
        };
        for shared in self.living().filter(is_cut) {
            shared.recall.send_replace(Recall::Drop);
        }
    }

    /// Ends all reservations.
    pub(super) fn end_all(&self) {
        for shared in self.living() {
            shared.recall.send_replace(Recall::Drop);
        }
    }
}

impl Handler<ReserveSlots> for RouterActor {
    type Result = Result<Reservation, RequestFailure>;

    fn handle(&mut self, reserve: ReserveSlots, _ctx: &mut Self::Context) -> Self::Result {
        take_batches(self);
        self.check_lease();
        let mut slots = reserve.0;
        slots.sort_unstable();
        slots.dedup();
        if slots.is_empty() {
            slots.push(SlotId::default());
        }
        let (mut server, mut is_migrating) = (None, false);
        for slot in &slots {
            match self.routes.of_slot(*slot) {
                _ if self.is_lease_over => return Err(RequestFailure::SlotHeld),
                SlotRoute::Held => return Err(RequestFailure::SlotHeld),
                SlotRoute::Offline => return Err(RequestFailure::SlotOffline),
                // The source executes requests for keys that it still has, so there is no single server.
                SlotRoute::Migrating(route) if self.routes.is_split_by_key(route) => {
                    return Err(RequestFailure::MoveFailed);
                }
                SlotRoute::Migrating(_) if slots.len() > 1 => {
                    return Err(RequestFailure::KeysMigrate);
                }
                SlotRoute::Migrating(_) => is_migrating = true,
                SlotRoute::Backends(_) => {}
            }
            let primary = self.table.assignment(*slot).primary.as_ref();
            if server.is_some_and(|server| Some(server) != primary) {
                return Err(RequestFailure::KeysApart);
            }
            server = primary;
        }
        let server = server.cloned().ok_or(RequestFailure::SlotOffline)?;
        let shared = self.reservations.add(slots, server);
        Ok(Reservation { is_migrating, shared })
    }
}
