//! The one answer to "does this server have the writes of that one?": a proof, or none. There is no estimate.
//!
//! | file         | the proofs                    |
//! |--------------|-------------------------------|
//! | `history.rs` | offsets, the set, and descent |
//! | `stream.rs`  | file and stream               |
//! | `files.rs`   | files                         |
//! | `disk.rs`    | the disk                      |
//!
//! Invariants:
//! W-2 numbers of keys never prove that one server has the writes of another. They can only forbid that a
//! server is trusted.
//! W-3 a server only gets the order to follow with a [`Permit`].

mod disk;
mod files;
mod history;
mod stream;

use super::lineage::Standing;
use super::observe::Comparing;
use crate::product::server_state::ServerState;

/// Why a server has all writes of another one that count. docs/internals/failover.md has the conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    Offsets,
    /// The server is a member of the in-sync set that has kept running.
    Set,
    FileAndStream,
    Files,
    /// The other server has only followed this server, or was replaced by it.
    Descent,
    /// The server was a member, and had each write on its disk before it confirmed the write.
    Disk,
}

/// The permission to replace the data of a server by the data of its primary. Only [`Comparing::permit`]
/// creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Permit {
    addr: String,
}

impl Permit {
    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    #[cfg(test)]
    pub(super) fn expected(addr: &str) -> Self {
        Self { addr: addr.to_owned() }
    }
}

impl Comparing<'_> {
    /// Why the server `own` has all writes of `other`. `None` if it lacks some, or if that is unknown.
    pub(crate) fn prove(&self, own: &str, other: &str) -> Option<Proof> {
        if self.covers_by_offsets(own, other) {
            return Some(Proof::Offsets);
        }
        if self.covers_as_member(own, other) {
            return Some(Proof::Set);
        }
        if self.covers_by_stream(own, other) {
            return Some(Proof::FileAndStream);
        }
        // A rewrite that no dashboard has seen can make a file seem short. So this proof is only
        // accepted for the primary and for members: any other replica may be far older than
        // `other`.
        if (own == self.addr || self.was_member(own)) && self.covers_by_files(own, other) {
            return Some(Proof::Files);
        }

        // The last two proofs rest on what is stored, and on honest disks. So they do not count if
        // the measured files show that `other` has at least as much as `own`.
        if self.covers_by_files(other, own) {
            return None;
        }
        if self.covers_by_descent(own, other) {
            return Some(Proof::Descent);
        }
        self.covers_by_disk(own, other).then_some(Proof::Disk)
    }

    /// Whether the serving primary may replace the data of a server (INVARIANT D-9, W-3).
    pub(crate) fn permit(&self, addr: &str, state: &ServerState) -> Option<Permit> {
        let permit = || Permit { addr: addr.to_owned() };
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnguardedReplica) {
            return Some(permit());
        }
        let is_permitted = state.keys == 0
            || self.lineage().server(addr).standing == Standing::Released
            || self.prove(self.addr, addr).is_some()
            || self.is_given_up(addr, state);
        is_permitted.then(permit)
    }

    /// Whether a server is the primary, or has no data but that of the group.
    fn is_of_group(&self, addr: &str) -> bool {
        addr == self.addr || self.lineage().server(addr).standing.is_covered()
    }
}
