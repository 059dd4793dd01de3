//! Connections that receive the replication stream of servers.

use std::task::{Context, Poll};

use net::RedisClient;
use routing::{BackendAddr, SlotId};
use tokio::task::JoinSet;

use super::dedicated::open_conn;
use super::{Recall, Reservation, Servers};
use crate::backend_conn::ConnMode;
use crate::message::client_error::RequestFailure;
use crate::stats::slow_log::BackendId;

impl Servers {
    /// Opens a connection that is not used for anything else.
    pub(crate) async fn connect_once(
        &self,
        addr: &BackendAddr,
    ) -> Result<RedisClient, RequestFailure> {
        let limit = self.worker.settings.config.backend_connect_timeout;
        let conn = open_conn(&self.worker, addr, ConnMode::own(0), limit).await?;
        Ok(conn.client)
    }

    /// Reserves the slots of all servers.
    ///
    /// # Errors
    /// A slot migrates or changes its server.
    pub(crate) async fn reserve_all(&self) -> Result<ReservedServers, RequestFailure> {
        let mut owners: Vec<(BackendId, Vec<SlotId>)> = Vec::new();
        for slot in self.worker.commands.key_space().slots() {
            // A slot without a server has no keys.
            let Some(owner) = self.worker.servers.slot_owners.of(slot) else { continue };
            match owners.iter_mut().find(|(known, _)| *known == owner) {
                Some((_, slots)) => slots.push(slot),
                None => owners.push((owner, vec![slot])),
            }
        }
        let mut reserved = ReservedServers::default();
        for (_, slots) in &owners {
            // The new reservation may wait for a slot update, which in turn waits for one of the
            // earlier reservations. Giving up when one is recalled avoids this deadlock.
            let reservation = tokio::select! {
                reservation = self.reserve(slots) => reservation?,
                () = reserved.recalled() => return Err(RequestFailure::HeldTooLong),
            };
            if reservation.is_migrating() || self.worker.servers.rules_wait_end_ms.get().is_some() {
                return Err(RequestFailure::KeysMigrate);
            }
            reserved.recalls.spawn_local(reservation.recalled(Recall::Finish));
            reserved.reservations.push(reservation);
        }
        Ok(reserved)
    }
}

/// One reservation for each server. Replicas must be disconnected before a slot gets another server.
#[derive(Default)]
pub(crate) struct ReservedServers {
    reservations: Vec<Reservation>,
    /// Each ends when its reservation is recalled.
    recalls: JoinSet<bool>,
}

impl ReservedServers {
    /// The servers, in the order of their first slot.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &BackendAddr> {
        self.reservations.iter().map(Reservation::server)
    }

    /// Waits until a slot gets another server.
    pub(crate) async fn recalled(&mut self) {
        std::future::poll_fn(|cx| self.poll_recalled(cx)).await;
    }

    pub(crate) fn poll_recalled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match self.recalls.poll_join_next(cx) {
            Poll::Ready(Some(_)) => Poll::Ready(()),
            // Nothing is reserved yet.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}
