//! What is stored about the data of a group, so that every leader can tell who has it.
//!
//! An address is not an identity. The primary is a process, with a run id. The data is a chain of replication ids, each
//! until the offset at which the next one begins. A server has the group's data as far as it shares this chain.
//!
//! Bounds: the last [`SPANS_MAX`] ids; an entry for each server of the group.

pub(super) mod files;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use self::files::{CoveredFile, FileRecord, FileSize, FileSizes};
use crate::product::refusals::RefusalRecord;
use crate::product::server_state::{Position, ServerState};

const SPANS_MAX: usize = 8;

/// Up to this number of keys, a lower number is not stored. Otherwise a queue that fills and empties would
/// cause a write to the store every second.
const FEW_KEYS: u64 = 1000;

/// A replication id of the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    id: String,
    /// The last offset that belongs to the group's data: later writes with this id do not. `None` for the
    /// current id.
    end: Option<u64>,
}

/// What the data of a server is to its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Standing {
    /// The server may have the only copy of some data.
    #[default]
    Kept,
    /// The server was seen as a replica of the primary.
    Copy,
    /// A promotion has replaced the data of the server. What only this server has was reported as lost.
    Superseded,
    /// An operator has confirmed that the data of the server is replaced.
    Released,
}

impl Standing {
    /// Whether the primary has all writes of the server that count, so that the server may follow without a
    /// confirmation.
    pub(crate) fn is_covered(self) -> bool {
        matches!(self, Self::Copy | Self::Superseded)
    }
}

/// A server other than the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownServer {
    pub(crate) standing: Standing,
    /// The process that was last seen as a replica.
    pub(crate) run_id: String,
    /// The server was behind, or did not answer, while the primary answered.
    pub(crate) is_behind: bool,
    /// The server had fewer keys than its offset says: it was flushed, or has evicted keys.
    pub(crate) lacks_keys: bool,
    /// Set while the server waits for the snapshot of a primary that has restarted from a complete
    /// append-only file.
    pub(crate) before_restart: Option<BeforeRestart>,
    /// The sizes of the files of the accepted primary and of this replica.
    pub(crate) file_sizes: Option<FileSizes>,
    /// The file of the server was seen to grow unlike the file of the primary. This mark stays after both
    /// files are rewritten.
    #[serde(alias = "uneven_files", deserialize_with = "files::read_mark")]
    pub(crate) has_uneven_files: bool,
    /// The file of the primary at a time when this server did not receive its writes any more.
    pub(crate) left_at: Option<FileSize>,
    /// How much of this server's file a restarted primary has loaded. Version 0.4.0 cannot read this form, so
    /// it is stored under another name.
    #[serde(rename = "loaded_by_primary", alias = "covered_file")]
    pub(crate) covered_file: Option<CoveredFile>,
    /// The keys of the primary after the last restart or promotion that may have lost writes of this server.
    pub(crate) surviving_keys: Option<u64>,
}

/// The data of a replica that was up to date when its primary restarted. The new replication id begins with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BeforeRestart {
    pub(crate) position: Position,
    /// When the new process was accepted, in seconds since 1970.
    pub(crate) time: u64,
}

/// Whether the first number of keys is higher than the last writes and expiries would explain. The
/// tolerance is a tenth of `other`, but at least 10 keys, or `other` itself if that is less.
pub(crate) fn is_clearly_more(keys: u64, other: u64) -> bool {
    keys.saturating_sub(other) > (other / 10).max(other.min(10))
}

impl KnownServer {
    /// Whether a server with `keys` keys has data that the group has lost, and the primary has not gained
    /// many more keys since.
    pub(crate) fn has_lost_keys(&self, keys: u64, keys_of_primary: u64) -> bool {
        self.surviving_keys.is_some_and(|left| is_clearly_more(keys, left))
            && keys > keys_of_primary / 2
    }

    /// Protects the data of this server, because the primary may lack its writes. `surviving_keys` is the
    /// number of keys of a primary that is known to have lost some.
    pub(crate) fn keep(&mut self, surviving_keys: Option<u64>) {
        if self.standing == Standing::Released {
            return;
        }
        if surviving_keys.is_some() && (self.standing.is_covered() || self.surviving_keys.is_some())
        {
            self.surviving_keys = surviving_keys;
        }
        self.standing = Standing::Kept;
        self.before_restart = None;
        self.forget_files();
    }

    /// Forgets all file sizes, because the primary has another file.
    pub(crate) fn forget_files(&mut self) {
        self.file_sizes = None;
        self.left_at = None;
        self.covered_file = None;
    }

    /// The record of a process that is an up-to-date replica of the primary.
    pub(crate) fn copy(state: &ServerState) -> Self {
        Self { standing: Standing::Copy, run_id: state.run_id.clone(), ..Self::default() }
    }
}

/// A process of the primary that lacks data which another server has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Impostor {
    pub(crate) run_id: String,
    /// When it was found, in seconds since 1970. If clients may have got acknowledgements from an earlier
    /// impostor, the time of that one.
    pub(crate) time: u64,
    /// The process was only seen parked, and without a write. So it leaves its file as it has found it.
    #[serde(default)]
    pub(crate) is_idle: bool,
    /// An earlier process that no leader has accepted may have added to the file that this one has loaded.
    #[serde(default)]
    pub(crate) has_earlier_writer: bool,
    /// The measured size of its append-only file when it was found. `None` if the file was not measured.
    #[serde(default)]
    pub(crate) file_bytes: Option<u64>,
    /// The number of expired keys whose deletions are a part of `file_bytes`.
    #[serde(default)]
    pub(crate) file_deletions: u64,
}

impl Impostor {
    /// Whether the file that a process has loaded may have the writes of an impostor.
    pub(crate) fn may_have_written_before(&self, run_id: &str) -> bool {
        self.has_earlier_writer || (self.run_id != run_id && !self.is_idle)
    }
}

/// The server that a promotion makes the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heir {
    pub(crate) addr: String,
    pub(crate) run_id: String,
    /// The replication id that the heir had as a replica.
    pub(crate) history: Option<String>,
    /// The position at which `history` has branched off an earlier replication id.
    pub(crate) branch: Option<Position>,
    pub(crate) keys: u64,
    /// The last offset that the old primary had reported when the heir was chosen.
    pub(crate) primary_offset: u64,
    /// Whether the heir has the group's data.
    pub(crate) has_history: bool,
    /// The servers whose data the heir replaces.
    pub(crate) superseded: Vec<String>,
    /// The promotion does not wait for the last writes, even if the primary answers.
    pub(crate) is_forced: bool,
    /// The heir takes over from a primary that serves, and gets all writes of that primary.
    pub(crate) is_planned: bool,
}

impl Heir {
    /// Whether the server still has the data for which it was chosen.
    pub(crate) fn is_unchanged(&self, state: &ServerState) -> bool {
        let left = state.branch.as_ref().map(|branch| &branch.id);
        let has_data = self.history.is_none()
            || state.history == self.history
            || left == self.history.as_ref();
        state.run_id == self.run_id && has_data && !state.is_loading
    }
}

/// A primary that has returned with less data, while no other server had it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartLoss {
    /// When it was found, in seconds since 1970.
    pub time: u64,
    /// The primary.
    pub addr: String,
    /// The number of its keys when the primary was last seen with its data.
    pub keys_before: u64,
    /// The number of keys with which the primary has returned.
    pub keys_after: u64,
}

impl fmt::Display for RestartLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addr, keys_before, keys_after, .. } = self;
        write!(
            f,
            "the primary {addr} has lost data and continues without it: it had {keys_before} \
             keys, and came back with {keys_after}"
        )
    }
}

/// How much of the group's data a server has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// The server has all writes up to this offset.
    pub(crate) offset: u64,
    /// The server also has writes of an earlier primary that the group has dropped.
    pub(crate) has_diverged: bool,
    /// The server has executed writes as a primary, outside of the group.
    pub(crate) has_own_writes: bool,
}

/// What is stored about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lineage {
    pub(crate) group: u16,
    /// The address of the primary. Empty if nothing is known of the group.
    pub(crate) primary: String,
    /// The accepted process of the primary. Empty: none was seen.
    pub(crate) run_id: String,
    /// Roughly the number of keys of the primary.
    pub(crate) keys: u64,
    spans: Vec<Span>,
    /// What is known of each server other than the primary, by address.
    pub(crate) servers: BTreeMap<String, KnownServer>,
    /// The refused commands of each server, by address. The primary is included, because it may refuse
    /// commands as soon as it is a replica.
    pub(crate) refusals: BTreeMap<String, RefusalRecord>,
    /// The last known append-only file of each server including the primary, by address.
    pub(crate) files: BTreeMap<String, FileRecord>,
    /// The run id of each process that writes its first file after a full synchronization, by address. Until
    /// that ends, a restart brings back its earlier data. A promotion keeps the entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) first_rewrites: BTreeMap<String, String>,
    pub(crate) impostor: Option<Impostor>,
    pub(crate) heir: Option<Heir>,
    /// Until this time, an operator restarts the primary from an older file on purpose. In seconds since 1970.
    pub(crate) restores_until: Option<u64>,
    /// The last loss of data by a restart of the primary.
    pub(crate) loss: Option<RestartLoss>,
}

impl Lineage {
    /// A group of which nothing is known.
    pub(crate) fn unknown(group: u16) -> Self {
        Self { group, ..Self::default() }
    }

    /// What is known of a server.
    pub(crate) fn server(&self, addr: &str) -> KnownServer {
        self.servers.get(addr).cloned().unwrap_or_default()
    }

    /// The process that was last seen in its role at an address. Empty: none was.
    pub(crate) fn run_id_of(&self, addr: &str) -> &str {
        if addr == self.primary {
            return &self.run_id;
        }
        self.servers.get(addr).map_or("", |known| &known.run_id)
    }

    /// Whether a server lacks writes that its offset includes (INVARIANT I-5).
    pub(crate) fn has_refused(&self, addr: &str) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::TrustedOffset) {
            return false;
        }
        self.refusals.get(addr).is_some_and(RefusalRecord::may_lack_writes)
    }

    /// Whether a server is known to have less data than its offset says.
    pub(crate) fn is_incomplete(&self, addr: &str) -> bool {
        self.has_refused(addr) || self.servers.get(addr).is_some_and(|known| known.lacks_keys)
    }

    pub(crate) fn set_standing(&mut self, addr: &str, standing: Standing) {
        self.servers.entry(addr.to_owned()).or_default().standing = standing;
    }

    /// How much of the group's data a server has, by its replication ids. `None` if the ids do not show that.
    pub(crate) fn coverage(&self, state: &ServerState) -> Option<Coverage> {
        let within = |id: &String, offset: u64| {
            let end = self.spans.iter().find(|span| span.id == *id)?.end.unwrap_or(u64::MAX);
            let has_own_writes = state.offset > offset;
            Some(Coverage { offset: offset.min(end), has_diverged: offset > end, has_own_writes })
        };
        // A server that loads a snapshot has deleted its keys, but still reports their history.
        if state.is_loading {
            return None;
        }
        let own = state.history.as_ref()?;
        within(own, state.offset).or_else(|| {
            let branch = state.branch.as_ref()?;
            within(&branch.id, branch.offset)
        })
    }

    /// Whether the current replication id of a server is one of the group.
    pub(crate) fn has_id_of(&self, state: &ServerState) -> bool {
        self.spans.iter().any(|span| Some(&span.id) == state.history.as_ref())
    }

    /// Begins the chain again with this id.
    pub(crate) fn begin_with(&mut self, id: Option<String>) {
        self.spans = id.into_iter().map(|id| Span { id, end: None }).collect();
    }

    /// Makes a process the accepted primary, and continues the chain with its history.
    pub(crate) fn accept(&mut self, addr: &str, state: &ServerState) {
        addr.clone_into(&mut self.primary);
        self.run_id.clone_from(&state.run_id);
        self.impostor = None;
        self.servers.remove(addr);
        // The number of keys is only updated when it has changed a lot, because each change of the
        // lineage costs a write to the store.
        let has_doubled = state.keys / 2 >= self.keys;
        let has_halved = self.keys > FEW_KEYS && state.keys < self.keys / 2;
        if has_doubled || has_halved || self.keys == 0 {
            self.keys = state.keys;
        }
        self.continue_with(state.history.as_ref(), state.branch.as_ref());
    }

    /// Continues the chain with an id, from the place at which it has left the chain.
    pub(crate) fn continue_with(&mut self, id: Option<&String>, branch: Option<&Position>) {
        let Some(id) = id else { return };
        if self.spans.last().is_some_and(|last| last.id == *id) {
            return;
        }
        let left = branch.and_then(|branch| {
            Some((self.spans.iter().position(|span| span.id == branch.id)?, branch.offset))
        });
        // The spans after the branch are no longer part of the group's data, and the others end at
        // the branch at the latest. Without a known branch, the chain begins again.
        self.spans.truncate(left.map_or(0, |(place, _)| place + 1));
        for span in &mut self.spans {
            span.end = left.map(|(_, offset)| offset.min(span.end.unwrap_or(u64::MAX)));
        }
        self.spans.push(Span { id: id.clone(), end: None });
        let surplus = self.spans.len().saturating_sub(SPANS_MAX);
        self.spans.drain(..surplus);
    }

    /// Whether this process was last seen writing its first file after a full synchronization.
    pub(crate) fn is_in_first_rewrite(&self, addr: &str, run_id: &str) -> bool {
        self.first_rewrites.get(addr).is_some_and(|id| id == run_id)
    }

    /// Makes the heir the primary, after its promotion has been stored.
    pub(crate) fn inherit(&mut self, heir: Heir) {
        let file_sizes = self.file_sizes_after(&heir);
        let has_uneven_files = self.server(&heir.addr).has_uneven_files;
        let old = std::mem::replace(&mut self.primary, heir.addr);
        let run_id = std::mem::replace(&mut self.run_id, heir.run_id);
        self.servers.insert(
            old,
            KnownServer {
                run_id,
                standing: Standing::Copy,
                has_uneven_files,
                ..KnownServer::default()
            },
        );
        self.servers.remove(&self.primary);
        self.impostor = None;
        self.restores_until = None;
        if heir.has_history {
            // The heir may have been a primary for a while, and then has an id of its own.
            if self.spans.iter().all(|span| Some(&span.id) != heir.history.as_ref()) {
                self.continue_with(heir.history.as_ref(), heir.branch.as_ref());
            }
        } else {
            self.begin_with(heir.history);
            self.keys = 0;
        }
        // A replica that could not be compared may have writes that the heir lacks.
        for known in self.servers.values_mut() {
            known.keep(Some(heir.keys));
        }
        for addr in &heir.superseded {
            self.set_standing(addr, Standing::Superseded);
        }
        for (addr, sizes) in file_sizes {
            self.servers.entry(addr).or_default().file_sizes = Some(sizes);
        }
    }

    /// The sizes that still show equal writes after a planned promotion. The old primary may stop before it is seen as a replica.
    fn file_sizes_after(&self, heir: &Heir) -> Vec<(String, FileSizes)> {
        let even = |addr: &String| {
            self.servers.get(addr).filter(|known| !known.has_uneven_files)?.file_sizes
        };
        if !heir.is_planned {
            return Vec::new();
        }
        let Some(own) = even(&heir.addr) else { return Vec::new() };
        let sizes = |addr: &String| {
            if *addr == self.primary { Some(own.swapped()) } else { own.beside(even(addr)?) }
        };
        heir.superseded.iter().filter_map(|addr| Some((addr.clone(), sizes(addr)?))).collect()
    }
}
