//! The replication ids and the offset of a server, by the rules of Redis 7.
//!
//! The offset follows from the number of changes of the store, which the caller passes.

/// The size of each write in the replication stream and in the append-only file.
pub(super) const WRITE_BYTES: u64 = 50;

const PING_BYTES: u64 = 14;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Lineage {
    /// `master_replid`.
    pub(super) id: u64,
    /// `master_replid2`, and the offset at which it ended.
    pub(super) previous: Option<(u64, u64)>,
    /// The offset before the first byte of the backlog. Without a backlog, writes do not increase the offset.
    pub(super) backlog: Option<u64>,
    /// Whether it offers its id and offset to a primary. A replica that has started without them does not.
    pub(super) is_resumable: bool,
    /// An offset, and the number of changes at that time.
    base: (u64, u64),
}

impl Lineage {
    /// Of a server that starts without a replication id on its disk.
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn offset(&self, changes: u64) -> u64 {
        let (offset, before) = self.base;
        offset + self.backlog.map_or(0, |_| WRITE_BYTES * (changes - before))
    }

    pub(super) fn advance(&mut self, offset: u64, changes: u64) {
        self.base = (offset, changes);
    }

    pub(super) fn add_ping(&mut self) {
        self.base.0 += PING_BYTES;
    }

    /// Continues the history with a new id.
    pub(super) fn shift(&mut self, id: u64, changes: u64) {
        self.previous = Some((self.id, self.offset(changes)));
        self.id = id;
    }

    /// For the first replica. Its history begins here, because the offset has not counted earlier writes.
    pub(super) fn begin_backlog(&mut self, id: u64, changes: u64) {
        if self.backlog.is_none() {
            *self = Self { id, ..self.copy(changes) };
        }
    }

    /// What a snapshot or a full synchronization passes on.
    pub(super) fn copy(&self, changes: u64) -> Self {
        let offset = self.offset(changes);
        let (backlog, base) = (Some(offset), (offset, changes));
        Self { id: self.id, previous: None, backlog, is_resumable: true, base }
    }

    /// Whether this primary, at the offset `end`, has all that follows the offset of a replica.
    pub(super) fn continues(&self, end: u64, replica: &Self, offset: u64) -> bool {
        let is_previous = |(id, last): (u64, u64)| id == replica.id && offset <= last;
        replica.is_resumable
            && (self.id == replica.id || self.previous.is_some_and(is_previous))
            && self.backlog.is_some_and(|first| (first..=end).contains(&offset))
    }

    /// A partial synchronization with a primary. Returns whether its id is new.
    pub(super) fn resume(&mut self, id: u64, changes: u64) -> bool {
        let (offset, is_new) = (self.offset(changes), id != self.id);
        self.advance(offset, changes);
        self.backlog.get_or_insert(offset);
        if is_new {
            self.shift(id, changes);
        }
        is_new
    }
}
