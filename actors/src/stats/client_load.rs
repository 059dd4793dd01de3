//! Counts the load of each user and client name during a measurement, for the page of a dashboard.
//!
//! Sessions only check [`ClientLoads::is_measuring`], once for each read and write of their socket. A measurement ends by
//! itself at its deadline, also if nobody takes its result.
//!
//! Bounds: one entry for each connected client during a measurement, [`LABELS_MAX`] users and names, [`LABEL_BYTES_MAX`].

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The clients of further users or names are counted as [`OTHERS`].
const LABELS_MAX: usize = 1000;

/// Longer names are cut.
const LABEL_BYTES_MAX: usize = 128;

/// The label of all clients beyond the limit of labels. No user and no client can have this name, because it
/// contains a space.
pub const OTHERS: &str = "(all others)";

/// What some clients have caused during a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The connections of these clients at the end of the measurement.
    pub connections: u64,
    /// The requests that were answered.
    pub requests: u64,
    /// The requests that were answered with an error.
    pub errors: u64,
    /// The bytes that the clients have sent.
    pub bytes_in: u64,
    /// The bytes that the clients have received.
    pub bytes_out: u64,
}

impl Load {
    fn add(&mut self, other: Self) {
        self.connections += other.connections;
        self.requests += other.requests;
        self.errors += other.errors;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }
}

/// The load of the clients of one worker.
#[derive(Debug, Default)]
pub struct LoadTables {
    /// The load by the user of the clients.
    pub users: BTreeMap<String, Load>,
    /// The load by the name of the clients.
    pub names: BTreeMap<String, Load>,
}

impl LoadTables {
    fn add_client(&mut self, client: &impl Labelled, load: Load) {
        client.with_labels(|user, name| {
            add_row(&mut self.users, user, load);
            add_row(&mut self.names, name, load);
        });
    }
}

fn add_row(table: &mut BTreeMap<String, Load>, label: &str, load: Load) {
    let label = label.get(..label.floor_char_boundary(LABEL_BYTES_MAX)).unwrap_or_default();
    if let Some(known) = table.get_mut(label) {
        known.add(load);
    } else if table.len() < LABELS_MAX {
        table.insert(label.to_owned(), load);
    } else {
        table.entry(OTHERS.to_owned()).or_default().add(load);
    }
}

/// A client, as far as a measurement needs it.
pub(crate) trait Labelled {
    fn id(&self) -> u64;

    /// Calls a function with its user and its name.
    fn with_labels(&self, use_labels: impl FnOnce(&str, &str));
}

/// The running measurement of a worker, if there is one.
#[derive(Default)]
pub(crate) struct ClientLoads {
    is_measuring: Cell<bool>,
    deadline_ms: Cell<u64>,
    /// The load of each connected client, by its id. Its user and its name are read at the end, because its
    /// first requests may set them.
    connected: RefCell<BTreeMap<u64, Load>>,
    /// The clients that have left meanwhile.
    departed: RefCell<LoadTables>,
}

impl ClientLoads {
    #[inline(always)]
    pub(crate) fn is_measuring(&self) -> bool {
        self.is_measuring.get()
    }

    /// Begins a measurement, and discards an earlier one.
    pub(crate) fn begin(&self, deadline_ms: u64) {
        self.discard();
        self.is_measuring.set(true);
        self.deadline_ms.set(deadline_ms);
    }

    /// Ends a measurement whose result was not taken in time.
    pub(crate) fn expire(&self, now_ms: u64) {
        if self.is_measuring() && now_ms > self.deadline_ms.get() {
            self.discard();
        }
    }

    fn discard(&self) {
        self.is_measuring.set(false);
        self.connected.take();
        self.departed.take();
    }

    /// Adds to the load of a client. Only during a measurement.
    #[cold]
    #[inline(never)]
    pub(crate) fn count(&self, client: u64, load: Load) {
        self.connected.borrow_mut().entry(client).or_default().add(load);
    }

    /// Keeps the load of a client whose connection ends.
    pub(crate) fn note_departure(&self, client: &impl Labelled) {
        if let Some(load) = self.connected.borrow_mut().remove(&client.id()) {
            self.departed.borrow_mut().add_client(client, load);
        }
    }

    /// Ends the measurement, and returns its result. Returns `None` if the measurement has expired.
    pub(crate) fn finish<'c, C: Labelled + 'c>(
        &self,
        clients: impl Iterator<Item = &'c C>,
    ) -> Option<LoadTables> {
        if !self.is_measuring.replace(false) {
            return None;
        }
        let counted = self.connected.take();
        let load_of = |client: &C| counted.get(&client.id()).copied().unwrap_or_default();
        let mut clients: Vec<_> = clients.map(|client| (client, load_of(client))).collect();
        // ORDER: if there are too many names, the busiest clients keep theirs.
        clients.sort_by_key(|(_, load)| Reverse((load.requests, load.bytes_in + load.bytes_out)));
        let mut tables = LoadTables::default();
        for (client, load) in clients {
            tables.add_client(client, Load { connections: 1, ..load });
        }
        // Departed clients have their own limit, so that many idle clients cannot hide a busy one that
        // reconnects.
        let departed = self.departed.take();
        for (user, load) in departed.users {
            tables.users.entry(user).or_default().add(load);
        }
        for (name, load) in departed.names {
            tables.names.entry(name).or_default().add(load);
        }
        Some(tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Client(u64);

    impl Labelled for Client {
        fn id(&self) -> u64 {
            self.0
        }

        fn with_labels(&self, use_labels: impl FnOnce(&str, &str)) {
            use_labels(&"é".repeat(100), &format!("name-{}", self.0));
        }
    }

    fn requests(requests: u64) -> Load {
        Load { requests, ..Load::default() }
    }

    #[test]
    fn busy_clients_keep_their_names_among_too_many() {
        let loads = ClientLoads::default();
        loads.begin(10);
        loads.count(4999, requests(7));
        loads.count(9000, requests(3));
        loads.note_departure(&Client(9000));
        let clients: Vec<_> = (0..5000).map(Client).collect();
        let tables = loads.finish(clients.iter()).unwrap();

        assert_eq!(tables.names["name-4999"], Load { connections: 1, ..requests(7) });
        assert_eq!(tables.names["name-9000"], requests(3));
        assert_eq!(tables.names[OTHERS].connections, 4000);
        assert_eq!(tables.users[&"é".repeat(64)], Load { connections: 5000, ..requests(10) });
        assert!(!loads.is_measuring());
    }

    #[test]
    fn a_measurement_that_nobody_takes_ends_by_itself() {
        let loads = ClientLoads::default();
        loads.begin(10);
        loads.expire(10);
        assert!(loads.is_measuring());
        loads.expire(11);
        assert!(!loads.is_measuring());
        assert!(loads.finish([Client(1)].iter()).is_none());
    }
}
