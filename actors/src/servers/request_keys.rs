//! Reserves the servers of requests that run later or for long. They keep their keys instead of their slots, because
//! placement rules can change meanwhile (INVARIANT R-5).

use routing::placement::Placement;
use routing::{BackendAddr, SlotId};

use super::{Reservation, ServerList, Servers};
use crate::message::client_error::RequestFailure;
use crate::router::reservations::ReserveSlots;
use crate::worker::Worker;

/// The keys of a request or a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestKeys {
    pub(crate) names: Vec<Box<[u8]>>,
    /// Keys from each of these indexes on belong to another database than that of the client.
    pub(crate) databases: Vec<(usize, u16)>,
}

impl<K: Into<Box<[u8]>>> FromIterator<K> for RequestKeys {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        Self { names: keys.into_iter().map(Into::into).collect(), databases: Vec::new() }
    }
}

impl RequestKeys {
    /// Adds keys of this database.
    pub(crate) fn append(&mut self, database: u16, other: &Self) {
        let start = self.names.len();
        self.databases.push((start, database));
        self.databases
            .extend(other.databases.iter().map(|(index, database)| (start + index, *database)));
        self.names.extend_from_slice(&other.names);
    }
}

impl Servers {
    pub(crate) fn worker(&self) -> &Worker {
        &self.worker
    }

    /// Where keys lie at the moment.
    pub(crate) fn placement(&self) -> Placement {
        self.worker.servers.placement.borrow().clone()
    }

    /// The current slot of a key in the database of the client.
    pub(crate) fn slot_of(&self, key: &[u8]) -> SlotId {
        self.worker.slot_of(self.mode.database, key)
    }

    /// Whether a server of the list serves a key that it has.
    pub(crate) fn is_served(&self, list: &ServerList, server: &BackendAddr, key: &[u8]) -> bool {
        list.layout.of(self.worker.current_slot_of(self.mode.database, key)).contains(server)
    }

    /// The current slot of each key.
    pub(crate) fn slots_of(&self, keys: &RequestKeys) -> Vec<SlotId> {
        let slot = |(index, key): (usize, &[u8])| {
            let changes = keys.databases.partition_point(|(first, _)| *first <= index);
            let selected = changes.checked_sub(1).and_then(|last| keys.databases.get(last));
            self.worker.slot_of(selected.map_or(self.mode.database, |(_, database)| *database), key)
        };
        keys.names.iter().map(|key| &**key).enumerate().map(slot).collect()
    }

    /// Reserves the server of some keys, or each of their servers if the request `may_split`.
    ///
    /// # Errors
    /// A slot has no server, is held for too long, or is on another server than the others.
    pub(crate) async fn reserve_keys(
        &self,
        keys: &RequestKeys,
        may_split: bool,
    ) -> Result<Vec<Reservation>, RequestFailure> {
        let rule_changes = || Some(self.worker.servers.rule_changes.get());
        self.until_not_held(|| ReserveSlots {
            slots: self.slots_of(keys),
            rule_changes: rule_changes(),
            may_split,
        })
        .await
    }
}
