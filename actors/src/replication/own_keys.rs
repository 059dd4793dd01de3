//! Decides which keys of a server belong in the merged data: only those of the slots that it serves
//! (INVARIANT M-4).
//!
//! While slots are copied, and until their source is cleaned, two servers have the same keys. A replica
//! crashes on such duplicates. It would also apply each change twice, and would apply the deletions of the
//! source to its only copy of the keys.

use command::Args;
use routing::BackendAddr;

use crate::server_state::slot_owners::ServerList;
use crate::worker::Worker;

/// A server, and the slots of all servers. The slots are reserved, so they do not change.
#[derive(Clone, Copy)]
pub(super) struct OwnKeys<'s> {
    pub(super) worker: &'s Worker,
    pub(super) list: &'s ServerList,
    pub(super) server: &'s BackendAddr,
}

impl OwnKeys<'_> {
    pub(super) fn has(&self, database: u32, key: &[u8]) -> bool {
        // A Redis Cluster moves keys without the proxy, whose slot table may be outdated. So every
        // key of a node counts.
        self.worker.servers.is_cluster || {
            let slot =
                self.worker.current_slot_of(u16::try_from(database).unwrap_or(u16::MAX), key);
            self.list.layout.of(slot).contains(self.server)
        }
    }

    /// Whether a replicated command only writes keys that other servers serve.
    pub(super) fn excludes(&self, database: u32, args: &Args<'_>) -> bool {
        let Some((_, keys)) = self.worker.commands.replicated(args) else { return false };
        let written = keys.iter().filter(|key| key.is_written);
        let mut names = written.filter_map(|key| args.get(key.index)).peekable();
        names.peek().is_some() && !names.any(|name| self.has(database, name))
    }
}
