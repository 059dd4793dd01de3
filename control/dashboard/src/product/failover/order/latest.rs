//! Which member of an in-sync set has the latest writes after all have restarted, as after a power failure.
//!
//! Snapshots have an offset. Append-only files have none, but grow by the same bytes from their stored sizes (`files.rs`).
//! Numbers of keys and total sizes show nothing: a later write can delete a key, and each server rewrites its own file.
//! Expired keys, rewrites and uneven growth can make the order an estimate. That decides who serves, but not who is overwritten.
//!
//! Invariants: I-8 the member with the latest writes serves. The data of another one is only replaced if it is known to be older.

use std::time::Duration;

use super::files::GROWTH_BYTES_MIN;
use super::uneven_files::{FileMark, UnevenFiles};
use crate::product::failover::Candidate;
use crate::product::failover::lineage::{FileSizes, Standing};
use crate::product::failover::observe::Comparing;
use crate::product::server_state::ServerState;

/// What a process appends for an expired key: at least, and with a name of usual length.
const DELETION_BYTES_MIN: i128 = 20;
const DELETION_BYTES_USUAL: i128 = 64;

/// The SELECT before the first deletion.
const SELECT_BYTES: i128 = 23;

/// The time in which a new process deletes most of its expired keys.
const EXPIRY_TIME: Duration = Duration::from_secs(2);

/// Where the data of a server ends, counted from a place that it shares with another server.
#[derive(Clone, Copy, Default)]
struct DataEnd {
    bytes: i128,
    /// The expired keys whose deletions are among these bytes.
    deletions: i128,
    /// Its file may be another one than that of the stored size, or grows unlike that of the other server.
    is_rough: bool,
    /// The bytes are an estimated offset, so equal ones prove nothing.
    is_converted: bool,
}

impl DataEnd {
    /// The estimated bytes of the writes that another server lacks.
    fn lead_over(self, other: Self) -> i128 {
        let surplus = self.deletions - other.deletions;
        let each = if surplus > 0 { DELETION_BYTES_USUAL } else { DELETION_BYTES_MIN };
        let selects = self.deletions.signum() - other.deletions.signum();
        self.bytes - other.bytes - surplus * each - selects * SELECT_BYTES
    }

    /// Whether it is known to have all writes of another server.
    fn covers(self, other: Self) -> bool {
        let is_equal = self.bytes == other.bytes && self.deletions == other.deletions;
        let is_exact = self.deletions == 0 && !self.is_rough && !other.is_rough;
        let is_equal = is_equal && !self.is_converted && !other.is_converted;
        is_equal || (is_exact && self.lead_over(other) >= 0)
    }
}

/// The ends of a replica and of its primary.
#[derive(Clone, Copy)]
struct Ends {
    replica: DataEnd,
    primary: DataEnd,
}

impl Ends {
    fn lead(self) -> i128 {
        self.replica.lead_over(self.primary)
    }

    /// An estimate if only one of them has an append-only file: that is newer than any snapshot, unless it was lost.
    fn of_unlike(primary: &ServerState, replica: &ServerState) -> Option<Self> {
        let end = |own: &ServerState| {
            let has_file = own.aof_bytes.is_some();
            let bytes = if has_file { u64::MAX.into() } else { 0 };
            let is_lost = has_file && own.keys == 0 && own.aof_bytes <= own.aof_base;
            (!is_lost).then_some(DataEnd {
                bytes,
                deletions: 0,
                is_rough: true,
                is_converted: true,
            })
        };
        Some(Self { replica: end(replica)?, primary: end(primary)? })
    }

    /// The ends of uneven files as offsets. They are only known to be equal if both still have their stored sizes.
    fn estimated(self, stored: FileSizes, files: UnevenFiles) -> Self {
        if (self.replica.bytes, self.primary.bytes) == (0, 0) {
            let end = |end| DataEnd { is_rough: true, ..end };
            return Self { replica: end(self.replica), primary: end(self.primary) };
        }
        let end = |end: DataEnd, size: u64, mark: FileMark| DataEnd {
            bytes: mark.offset_at(end.bytes + i128::from(size)),
            is_rough: true,
            is_converted: true,
            ..end
        };
        Self {
            replica: end(self.replica, stored.replica, files.replica),
            primary: end(self.primary, stored.primary, files.primary),
        }
    }

    /// The end of the replica, counted from that of the primary. So it can be compared with those of other replicas.
    fn relative(self) -> DataEnd {
        DataEnd { bytes: self.replica.bytes - self.primary.bytes, ..self.replica }
    }
}

/// A replica that has later writes than its primary.
#[derive(Clone, Debug)]
pub(crate) struct Latest {
    pub(crate) candidate: Candidate,
    /// The members that have no write which it lacks.
    pub(crate) covered: Vec<String>,
    /// All members that it was compared with. Their writes end earlier, at least by an estimate.
    pub(crate) earlier: Vec<String>,
}

impl Comparing<'_> {
    /// The replica that has to serve instead of the primary.
    pub(crate) fn latest_member(&self) -> Option<Latest> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::ShorterFile) {
            return None;
        }
        let all =
            Vec::from_iter(self.answering().filter_map(|(addr, _)| Some((addr, self.ends(addr)?))));
        let ahead = all
            .iter()
            .filter(|(addr, ends)| ends.lead() > 0 && !self.lineage().is_incomplete(addr));
        let (addr, best) = *ahead.max_by_key(|(_, ends)| ends.lead())?;
        let older = all
            .iter()
            .filter(|(other, ends)| *other != addr && best.relative().covers(ends.relative()));
        let covered = older
            .map(|(other, _)| *other)
            .chain(best.replica.covers(best.primary).then_some(self.addr));
        let compared = all.iter().map(|(other, _)| *other).filter(|other| *other != addr);
        Some(Latest {
            candidate: Candidate {
                addr: addr.to_owned(),
                offset: self.extent(addr).map_or(0, |extent| extent.offset),
            },
            covered: covered.map(str::to_owned).collect(),
            earlier: compared.chain([self.addr]).map(str::to_owned).collect(),
        })
    }

    /// Whether all members have restarted, and nothing shows whether this one or the primary has the later writes.
    pub(crate) fn is_unordered_member(&self, addr: &str) -> bool {
        self.has_restarted_with_all(addr) && self.ends(addr).is_none()
    }

    /// Whether all members have restarted, and the primary has all writes of this one.
    pub(crate) fn is_older_member(&self, addr: &str, primary: &ServerState) -> bool {
        self.first_ends(addr, primary).is_some_and(|ends| ends.primary.covers(ends.replica))
    }

    /// The same, or an estimate says so.
    pub(crate) fn is_earlier_member(&self, addr: &str, primary: &ServerState) -> bool {
        self.first_ends(addr, primary).is_some_and(|ends| ends.lead() <= 0)
    }

    /// The ends, unless the primary has had a further process, whose writes may hide what its file lacked.
    fn first_ends(&self, addr: &str, primary: &ServerState) -> Option<Ends> {
        self.ends(addr)
            .filter(|_| self.lineage().impostor.is_none() && !self.has_run_between(primary))
    }

    /// Whether a member and the primary may soon have deleted the same keys, which makes their files comparable.
    pub(crate) fn awaits_expiry(&self, addr: &str) -> bool {
        let is_deleting = |addr| {
            self.state(addr).is_some_and(|state| state.link.is_none() && state.uptime < EXPIRY_TIME)
        };
        self.ends(addr).is_some_and(|ends| ends.primary.deletions != ends.replica.deletions)
            && (is_deleting(addr) || is_deleting(self.addr))
    }

    /// Whether this is a member, and all members have restarted and loaded since the group was last served.
    pub(crate) fn has_restarted_with_all(&self, addr: &str) -> bool {
        self.scene.members.as_ref().is_some_and(|members| {
            members.contains_key(addr)
                && members.get(self.addr) == Some(&self.lineage().run_id)
                && members.iter().all(|(addr, run_id)| {
                    self.state(addr)
                        .is_some_and(|state| state.run_id != *run_id && !state.is_loading)
                })
        })
    }

    /// `None`: it is unknown.
    fn ends(&self, addr: &str) -> Option<Ends> {
        let known = self.lineage().servers.get(addr).filter(|known| {
            known.standing == Standing::Copy && self.has_restarted_with_all(addr)
        })?;
        let primary = self.state(self.addr).filter(|state| !state.is_linked())?;
        let replica = self.state(addr).filter(|state| !state.is_linked())?;
        if primary.aof_bytes.is_some() != replica.aof_bytes.is_some() {
            return Ends::of_unlike(primary, replica);
        }
        if primary.aof_bytes.is_some() {
            let stored = known.file_sizes?;
            let ends = Ends {
                replica: self.end_of_file(addr, stored.replica, stored.bases.1)?,
                primary: self.end_of_file(self.addr, stored.primary, stored.bases.0)?,
            };
            return Some(known.uneven_files.map_or(ends, |files| ends.estimated(stored, files)));
        }
        let end = |state| {
            let extent = self.lineage().extent(state).filter(|extent| !extent.has_diverged)?;
            Some(DataEnd { bytes: extent.offset.into(), ..DataEnd::default() })
        };
        Some(Ends { replica: end(replica)?, primary: end(primary)? })
    }

    /// The end of the file of a new process, counted from a stored size.
    fn end_of_file(&self, addr: &str, stored: u64, stored_base: Option<u64>) -> Option<DataEnd> {
        let state = self.state(addr)?;
        let current = state.aof_bytes?;
        let loaded = self.scene.recents.loaded_bytes(addr).filter(|bytes| *bytes > 0)?;
        let (size, deletions) = match state.has_deleted && self.was_any_seen_late() {
            true => (current, state.expired_keys.max(1)),
            false => (loaded, 0),
        };
        let growth = i128::from(state.comparable_bytes(size, stored_base)) - i128::from(stored);
        // A rewrite also makes a file shorter. After a restart, the base lacks the writes during its rewrite.
        let base = state.aof_base.map(|base| state.comparable_bytes(base, stored_base));
        let after_base = size.saturating_sub(state.aof_base.unwrap_or(0));
        // A file that was rewritten in the last moment has few writes after its base. One that has lost its end is nearer to
        // the stored size.
        let is_same_file = match growth {
            0.. => base <= stored_base,
            _ if base == stored_base => Some(size) > state.aof_base,
            _ => base < stored_base && i128::from(after_base) > -growth,
        };
        let may_be_rewritten = base != stored_base && (growth < 0 || after_base < GROWTH_BYTES_MIN);
        is_same_file.then_some(DataEnd {
            bytes: growth,
            deletions: deletions.into(),
            is_rough: may_be_rewritten,
            is_converted: false,
        })
    }

    /// Whether a member had deleted keys before its size was first read. Then the current sizes of all are compared.
    fn was_any_seen_late(&self) -> bool {
        self.scene
            .members
            .iter()
            .flatten()
            .any(|(addr, _)| self.scene.recents.keys_before_deletions(addr).is_some())
    }
}
