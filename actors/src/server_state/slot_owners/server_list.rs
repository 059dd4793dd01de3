//! The servers that have slots, for commands that concern all of them.
//!
//! Pure.

use routing::BackendAddr;

use super::layout::Layout;

/// The servers that have slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerList {
    /// The version of the slot table. It changes with every update of slots.
    pub(crate) epoch: u64,
    /// Identifies the servers of all slots. Equal tables of several proxies have equal digests.
    pub(crate) digest: u64,
    /// The servers from which slots migrate. Some may also be in `primaries`.
    pub(crate) sources: Vec<BackendAddr>,
    /// The primaries, in the order of their first slot.
    pub(crate) primaries: Vec<BackendAddr>,
    pub(crate) layout: Layout,
    pub(crate) has_locked_slot: bool,
}

impl ServerList {
    /// Lists the servers of a layout. `version` becomes a part of the digest.
    pub(crate) fn new(epoch: u64, layout: Layout, version: &[u8]) -> Self {
        let mut list = Self { epoch, digest: FNV_OFFSET, ..Self::default() };
        list.add_to_digest(version);
        let mut last = None;
        for (slot, range) in layout.ranges() {
            list.has_locked_slot |= range.is_locked;
            let servers = (range.source.as_ref(), range.primary.as_ref());
            if last == Some(servers) {
                continue;
            }
            last = Some(servers);
            list.add_to_digest(&slot.index().to_le_bytes());
            // The prefixes keep a source and a primary with the same address apart in the digest.
            for (addr, kind) in [(servers.0, b"<"), (servers.1, b">")] {
                list.add_to_digest(kind);
                list.add_to_digest(addr.map_or("", BackendAddr::as_str).as_bytes());
            }
            add_once(&mut list.sources, servers.0);
            add_once(&mut list.primaries, servers.1);
        }
        Self { layout, ..list }
    }

    /// All servers once, sources first: a key that migrates meanwhile is then seen on one of them.
    pub(crate) fn all(&self) -> Vec<BackendAddr> {
        let mut all = self.sources.clone();
        all.extend(self.primaries.iter().filter(|addr| !self.sources.contains(addr)).cloned());
        all
    }

    /// Whether any slot migrates.
    pub(crate) fn is_migrating(&self) -> bool {
        !self.sources.is_empty()
    }

    /// FNV-1a: the same in every version of the proxy.
    fn add_to_digest(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    }
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x100_0000_01b3;

fn add_once(servers: &mut Vec<BackendAddr>, addr: Option<&BackendAddr>) {
    if let Some(addr) = addr
        && !servers.contains(addr)
    {
        servers.push(addr.clone());
    }
}
