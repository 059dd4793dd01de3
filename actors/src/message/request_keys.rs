//! The keys of requests that run later or for a long time. Such requests keep their keys instead of their
//! slots, because placement rules can change meanwhile (INVARIANT R-5).

/// The keys of a request or a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestKeys {
    pub(crate) names: Vec<Box<[u8]>>,
    /// Keys from each of these indexes on belong to another database than that of the client.
    pub(crate) databases: Vec<(usize, u16)>,
    /// The keys that MOVE and COPY write, with their databases.
    destinations: Vec<(u32, Box<[u8]>)>,
}

impl<K: Into<Box<[u8]>>> FromIterator<K> for RequestKeys {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> Self {
        Self { names: keys.into_iter().map(Into::into).collect(), ..Self::default() }
    }
}

impl RequestKeys {
    /// Adds the keys of a request, and its `CommandTable::destination_key`.
    #[inline]
    pub(crate) fn add(&mut self, names: &[&[u8]], destination: Option<(u32, &[u8])>) {
        self.names.extend(names.iter().copied().map(Box::from));
        self.destinations.extend(destination.map(|(database, key)| (database, key.into())));
    }

    /// The keys that MOVE and COPY write in the first `count` databases. While their slot migrates, these
    /// keys have to move, too.
    pub(crate) fn destinations(&self, count: usize) -> impl Iterator<Item = (u16, &[u8])> {
        self.destinations.iter().filter_map(move |(database, key)| {
            let database = u16::try_from(*database).ok()?;
            (usize::from(database) < count).then_some((database, &**key))
        })
    }

    /// Each key with its database, for a client that has selected the database `own`.
    pub(crate) fn with_databases(&self, own: u16) -> impl Iterator<Item = (u16, &[u8])> {
        self.names.iter().enumerate().map(move |(index, key)| {
            let changes = self.databases.partition_point(|(first, _)| *first <= index);
            let selected = changes.checked_sub(1).and_then(|last| self.databases.get(last));
            (selected.map_or(own, |(_, database)| *database), &**key)
        })
    }

    /// Adds keys of this database.
    pub(crate) fn append(&mut self, database: u16, other: &Self) {
        let start = self.names.len();
        self.databases.push((start, database));
        self.databases
            .extend(other.databases.iter().map(|(index, database)| (start + index, *database)));
        self.names.extend_from_slice(&other.names);
        self.destinations.extend_from_slice(&other.destinations);
    }
}
