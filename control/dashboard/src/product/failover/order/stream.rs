//! The proof from the file of a restarted primary, and the stream that a running replica has received.
//!
//! The file grows with the replication stream, except for published messages. The proof needs a dashboard
//! that remembers the last answer of the previous process.

use crate::product::failover::lineage::files::FileSize;
use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::Recent;
use crate::product::server_state::ServerState;

/// The bytes by which a stream can be longer than a file at its end: a PING, the REPLCONF GETACK of a
/// shutdown, or both.
const STREAM_SURPLUS_BYTES: [u64; 3] = [14, 37, 14 + 37];

impl Comparing<'_> {
    pub(super) fn covers_by_stream(&self, own: &str, other: &str) -> bool {
        let Some(state) = self.state(own) else { return false };
        // Proxies send no requests to a new process, so other commands are those of a monitor.
        let is_untouched = self.situation.is_guarded && !state.has_deleted;
        own == self.addr
            && (self.exact_file(own).is_some() || is_untouched)
            && !self.has_run_between(own)
            && self.last_offset(other).is_some()
            && self.reaches_stream_of(other)
    }

    /// Whether the file of the restarted primary is long enough for what a replica has received. The file may
    /// have grown since the restart.
    pub(crate) fn reaches_stream_of(&self, addr: &str) -> bool {
        let Some((last, growth)) = self.growth_since_last_answer() else { return false };
        let Some(coverage) = self.coverage(addr) else { return false };
        if self.situation.recents.is_unchanged_since(addr, last.offset()) {
            return true;
        }
        let received = coverage.offset.saturating_sub(last.offset());
        received <= growth || STREAM_SURPLUS_BYTES.contains(&(received - growth))
    }

    /// Whether nothing shows that a changed primary lacks writes that a dashboard has seen. That is no proof.
    pub(crate) fn has_known_writes(&self, primary: &ServerState) -> bool {
        let has_file = if self.recent().is_some() {
            self.growth_since_last_answer().is_some()
        } else {
            // The writes of clients may have filled the file of an impostor.
            self.is_intact(self.addr)
                && (self.lineage().impostor.is_none() || self.untouched_file(self.addr).is_some())
        };
        has_file
            || self.has_whole_history(primary)
            || self.has_acknowledged_writes_on_disk(self.addr)
    }

    /// The last answer of the previous process of the primary, and by how much the file has grown since.
    /// `None` if the file is shorter, or is another file.
    fn growth_since_last_answer(&self) -> Option<(&Recent, u64)> {
        let (last, state) = self.recent().zip(self.state(self.addr))?;
        // A restart does not bring back the data that an impostor has lacked.
        let is_next = self.has_restarted(self.addr)
            && self.lineage().impostor.is_none()
            && !self.situation.recents.has_followed(self.addr);
        // INVARIANT W-2. A file with less than half of the keys is not trusted, however long it is.
        if !is_next || state.loaded_keys() < last.keys / 2 {
            return None;
        }
        let before: FileSize = last.file?;
        let size = self.first_file(self.addr)?.size.counted_like(before);
        Some((last, size.bytes.checked_sub(before.bytes)?))
    }
}
