//! Records which replicas have taken over and what they lacked, and checks that proxies follow.

use std::rc::Rc;

use super::Server;
use crate::store::{Place, is_read, is_write};

/// How long a request may be on its way to a server, in milliseconds.
const LATE_MS_MAX: u64 = 60;

/// Other processes have higher numbers.
const PROXIES_MAX: usize = 100;

/// The process with this name.
pub(super) fn number_of(peer: &str) -> Option<usize> {
    peer.strip_prefix("proxy ")?.parse().ok()
}

/// A replica that has become a primary.
#[derive(Clone, Debug)]
pub(crate) struct Takeover {
    /// The primary that it has replaced.
    pub(crate) old: Option<usize>,
    pub(crate) new: usize,
    /// Its replication offset.
    pub(crate) offset: u64,
    /// Whether the old primary had more.
    pub(crate) is_behind: bool,
    /// Whether proxies have used it as a primary. Otherwise the promotion was undone.
    pub(crate) is_used: bool,
    /// The event until which it had all changes.
    pub(crate) since: u64,
    /// The event before which it has become a primary.
    pub(crate) at: u64,
}

impl Takeover {
    /// Whether the old primary has received a key too late for the replica.
    pub(crate) fn loses(&self, arrival: &Arrival) -> bool {
        self.old == Some(arrival.server) && (self.since..=self.at).contains(&arrival.at)
    }
}

/// A key that has moved for a request of a client, so no replica has confirmed it.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    server: usize,
    pub(crate) place: Place,
    at: u64,
}

impl Server {
    /// Records that this replica replaces a primary, whose changes it has until an event. Later writes are lost.
    pub(super) fn note_takeover(&self, old: Option<usize>, since: u64) {
        let (network, at) = (self.network(), self.world.position());
        let changes = |server: &Self| server.look(|store| store.changes());
        let is_behind = old.is_some_and(|old| changes(&network.servers[old]) > changes(self));
        let (new, offset) = (self.index, self.offset());
        let takeover = Takeover { old, new, offset, is_behind, is_used: false, since, at };
        network.takeovers.borrow_mut().push(takeover);
    }

    /// A replaced primary is promoted again before it has become a replica. It lacks all writes of its successor.
    pub(super) fn note_return(&self) {
        let network = self.network();
        let last =
            network.takeovers.borrow().iter().rfind(|one| one.old == Some(self.index)).cloned();
        let Some(Takeover { new, at, is_used, .. }) = last else { return };
        let successor = &network.servers[new];
        if successor
            .state
            .borrow_mut()
            .replication
            .replaces
            .take_if(|old| *old == self.index)
            .is_some()
        {
            self.state.borrow_mut().replication.replaces = Some(new);
            // A successor that no proxy has used has no writes to lose, but may be promoted once more.
            self.note_takeover(Some(new), if is_used { at } else { self.world.position() });
        }
    }

    pub(super) fn is_of_proxy(&self, conn: u64) -> bool {
        let state = self.state.borrow();
        let process = state.conns.get(&conn).and_then(|conn| number_of(&conn.peer));
        process.is_some_and(|process| process < PROXIES_MAX)
    }

    /// Notes that a key has left this server for a request of a client.
    pub(super) fn note_arrival(&self, conn: u64, place: &Place) {
        let network = self.network();
        let is_proxy = self.is_of_proxy(conn);
        let has_key = |server: &&Rc<Self>| server.index != self.index && server.has(place);
        for server in network.servers.iter().filter(has_key).filter(|_| is_proxy) {
            let (server, place, at) = (server.index, place.clone(), self.world.position());
            network.arrivals.borrow_mut().push(Arrival { server, place, at });
        }
    }

    /// Checks that no proxy uses a primary after its replica has replaced it.
    pub(super) fn check_use(&self, conn: u64, request: &[String]) {
        let name = request[0].to_ascii_uppercase();
        let peer = self.state.borrow().conns.get(&conn).map(|conn| conn.peer.clone());
        let peer = peer.unwrap_or_default();
        let is_proxy = number_of(&peer).is_some_and(|process| process < PROXIES_MAX);
        if !(is_write(&name) || is_read(&name)) || !is_proxy || self.is_replica() {
            return;
        }
        let now = self.world.elapsed_ms();
        if self.replaced_ms.get().is_some_and(|since| now > since + LATE_MS_MAX) {
            let what = format_args!("{peer} uses server {}, which was replaced", self.index);
            self.world.violate("primaries", what);
        }
        let network = self.network();
        if let Some(own) =
            network.takeovers.borrow_mut().iter_mut().rfind(|one| one.new == self.index)
        {
            own.is_used = true;
        }
        let replaced = self.state.borrow().replication.replaces.map(|old| &network.servers[old]);
        if let Some(old) = replaced.filter(|old| old.replaced_ms.get().is_none()) {
            old.replaced_ms.set(Some(now));
        }
    }
}
