//! The proof from two append-only files: they grow by the same bytes from their stored sizes.
//!
//! Numbers of keys and total sizes show nothing: a later write can delete a key, and each server rewrites its own file. So the
//! end of each file is converted to the size that the primary's file has with the same writes. Expired keys, rewrites and uneven
//! growth make that a range.

use crate::product::failover::lineage::Standing;
use crate::product::failover::lineage::files::{CoveredFile, FileSize, FileSizes};
use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::Measurement;
use crate::product::server_state::ServerState;

/// Where a file ends, as a size of the primary's file.
#[derive(Clone, Copy)]
struct FileEnd {
    earliest: u64,
    latest: u64,
    /// The likely end, and the deletions of expired keys before it. Two files only agree in both if they have the same writes.
    mark: Option<(u64, u64)>,
}

impl FileEnd {
    fn at(bytes: u64, margin: u64, deletions: u64) -> Self {
        Self {
            // Deletions have added an unknown number of bytes, so the writes may end anywhere
            // before.
            earliest: if deletions == 0 { bytes.saturating_sub(margin) } else { 0 },
            latest: bytes.saturating_add(margin),
            mark: Some((bytes, deletions)),
        }
    }

    /// This end, for a file that grows unlike that of the primary. Such a file only shows on which side of
    /// the stored size it ends.
    fn uneven(self, stored: Self) -> Self {
        if self.mark == stored.mark {
            return self;
        }
        let has_grown = self.latest > stored.latest;
        Self {
            earliest: if has_grown { self.earliest.min(stored.earliest) } else { 0 },
            latest: if has_grown { u64::MAX } else { stored.latest },
            mark: None,
        }
    }

    fn is_like(self, other: Self) -> bool {
        self.mark.is_some() && self.mark == other.mark
    }

    fn covers(self, other: Self) -> bool {
        self.earliest >= other.latest || self.is_like(other)
    }
}

impl Comparing<'_> {
    pub(super) fn covers_by_files(&self, own: &str, other: &str) -> bool {
        if self.serves(own) {
            let Some(covered) = self.lineage().server(other).covered_file else { return false };
            let ours = FileEnd::at(*covered.bytes.end(), covered.margin, 0);
            return !covered.has_deletions
                && self.end_of_kept(other, &covered).is_some_and(|theirs| ours.covers(theirs));
        }

        // The file of a superseded primary may be longer because of writes that the group has dropped.
        let is_copy = own == self.addr || self.lineage().server(own).standing == Standing::Copy;
        if !is_copy || self.serves(other) || self.has_run_between(own) {
            return false;
        }
        let ends = |ours: Option<Measurement>, theirs: Option<Measurement>| {
            self.end_of_file(own, other, ours?).zip(self.end_of_file(other, own, theirs?))
        };
        let first = ends(self.untouched_file(own), self.first_file(other));
        // Two primaries delete the same expired keys, but were first seen at different times.
        let current = ends(self.file_with_deletions(own), self.file_with_deletions(other));
        first.is_some_and(|(ours, theirs)| ours.covers(theirs))
            || current.is_some_and(|(ours, theirs)| ours.is_like(theirs))
    }

    /// The sizes of a server's file whose writes the new process of the primary has loaded. The result is
    /// stored if the server is kept.
    pub(crate) fn covered_file(&self, addr: &str) -> Option<CoveredFile> {
        let known = self.lineage().server(addr);
        let sizes = self.stored_sizes(addr)?;
        let loaded = self.untouched_file(self.addr)?;
        let has_deletions = loaded.deletions > 0;
        // A file with deletions proves nothing. It is only stored for a server that may follow
        // without a proof (see `is_given_up`), which a member of the in-sync set never does.
        let is_member = self.situation.members.as_ref().is_some_and(|all| all.contains_key(addr));
        let may_be_given_up = known.standing == Standing::Copy && !is_member;
        if self.has_run_between(self.addr) || (has_deletions && !may_be_given_up) {
            return None;
        }
        let (end, _) = self.end_of_file(self.addr, addr, loaded)?.mark?;
        let growth = end.checked_sub(sizes.of_primary().bytes)?;
        let FileSize { bytes, base } = sizes.of_replica();
        Some(CoveredFile {
            bytes: bytes..=bytes.saturating_add(if known.has_uneven_files { 0 } else { growth }),
            base: Some(base),
            margin: sizes.margin,
            keys: loaded.keys,
            has_deletions,
        })
    }

    /// Whether a kept server follows without a proof, because the primary had deleted expired keys before it was measured.
    ///
    /// Without this exception, every ordinary restart with expired keys would need an operator. As after a
    /// failover, the last writes of the primary may be lost, and an event says so. None of these writes was
    /// durable, because the server was no member.
    pub(super) fn is_given_up(&self, addr: &str, state: &ServerState) -> bool {
        let covered = self.lineage().server(addr).covered_file;
        covered.is_some_and(|covered| covered.has_deletions && self.fits(addr, state, &covered))
    }

    /// Whether neither its size nor its number of keys shows that a server has more than the restarted primary has loaded.
    pub(crate) fn fits(&self, addr: &str, state: &ServerState, covered: &CoveredFile) -> bool {
        let limit = *covered.bytes.end();
        covered.margin == 0
            && [state.keys, state.loaded_keys()].contains(&covered.keys)
            && self.end_of_kept(addr, covered).is_some_and(|end| end.latest <= limit)
    }

    /// The end of the file of `addr`, for a comparison with `other`. `None`: it is not the file of the stored size.
    fn end_of_file(&self, addr: &str, other: &str, file: Measurement) -> Option<FileEnd> {
        if addr == self.addr {
            let stored = self.stored_sizes(other)?.of_primary();
            return self.end_after(addr, file, stored, stored.bytes, 0);
        }
        let sizes = self.stored_sizes(addr)?;
        let origin = sizes.of_primary().bytes;
        let end = self.end_after(addr, file, sizes.of_replica(), origin, sizes.margin)?;
        if self.lineage().server(addr).has_uneven_files {
            return Some(end.uneven(FileEnd::at(origin, sizes.margin, 0)));
        }
        Some(end)
    }

    /// The end of the file of a kept server, in its own bytes.
    fn end_of_kept(&self, addr: &str, covered: &CoveredFile) -> Option<FileEnd> {
        let (bytes, _) = covered.bytes.clone().into_inner();
        let stored = FileSize { bytes, base: covered.base.unwrap_or(0) };
        self.end_after(addr, self.first_file(addr)?, stored, stored.bytes, 0)
    }

    /// The end of a file whose `stored` size corresponds to `origin`.
    fn end_after(
        &self,
        addr: &str,
        file: Measurement,
        stored: FileSize,
        origin: u64,
        margin: u64,
    ) -> Option<FileEnd> {
        // A rewritten file is shorter than its record. So a file that does not contain the last
        // recorded size is another file, and its size cannot be converted.
        let record =
            self.lineage().files.get(addr).filter(|record| record.size.base == stored.base);
        let last = record.map_or(stored, |record| record.size);
        if !file.size.contains(last) {
            return None;
        }
        let size = file.size.counted_like(stored);
        let bytes = origin.saturating_add(size.bytes).saturating_sub(stored.bytes);
        let mut end = FileEnd::at(bytes, margin, file.deletions);
        if record.is_some_and(|record| record.is_rewriting) && size.base != stored.base {
            // The rewrite may have ended. That only makes a file seem shorter, so the earliest end
            // still holds, but the latest is unknown.
            end.latest = u64::MAX;
        }
        Some(end)
    }

    fn stored_sizes(&self, addr: &str) -> Option<FileSizes> {
        let known = self.lineage().servers.get(addr)?;
        if known.standing.is_covered() { known.file_sizes } else { None }
    }
}
