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

/// Fewer keys are not stored again when they shrink, because a queue would cause a write every second.
const FEW_KEYS: u64 = 1000;

/// A replication id of the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    id: String,
    /// Later writes with this id do not belong to the group's data. `None`: it is the current one.
    end: Option<u64>,
}

/// What the data of a server is to its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Standing {
    /// It may be the only copy of something.
    #[default]
    Kept,
    /// It was seen as a replica of the primary.
    Copy,
    /// A promotion has replaced it. What only this server has was reported as lost.
    Superseded,
    /// An operator has confirmed that it is replaced.
    Released,
}

impl Standing {
    /// Whether the primary has all its writes that count, so that it may follow without a confirmation.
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
    /// It was behind, or did not answer, while the primary answered.
    pub(crate) is_behind: bool,
    /// It had fewer keys than its offset says: it was flushed, or has evicted some.
    pub(crate) lacks_keys: bool,
    /// Set while it waits for the snapshot of a primary that has restarted from a complete append-only file.
    pub(crate) before_restart: Option<BeforeRestart>,
    /// The sizes of the files of the accepted primary and of this replica.
    pub(crate) file_sizes: Option<FileSizes>,
    /// Its file was seen to grow unlike that of the primary. That also counts after their rewrites.
    #[serde(alias = "uneven_files", deserialize_with = "files::read_mark")]
    pub(crate) has_uneven_files: bool,
    /// The file of the primary at a time when this server did not receive its writes any more.
    pub(crate) left_at: Option<FileSize>,
    /// What a restarted primary contains of its file. Version 0.4.0 cannot read this form, so it has another name.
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

/// Whether the first number of keys is higher than the last writes and expiries would explain.
pub(crate) fn is_clearly_more(keys: u64, other: u64) -> bool {
    keys.saturating_sub(other) > (other / 10).max(other.min(10))
}

impl KnownServer {
    /// Whether a server with these keys has data that the group has lost, and its primary has not got much more since.
    pub(crate) fn has_lost_keys(&self, keys: u64, keys_of_primary: u64) -> bool {
        self.surviving_keys.is_some_and(|left| is_clearly_more(keys, left))
            && keys > keys_of_primary / 2
    }

    /// The primary may lack writes of this server. `surviving_keys` are those of a primary that is known to have lost some.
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

    /// The primary has another file.
    pub(crate) fn forget_files(&mut self) {
        self.file_sizes = None;
        self.left_at = None;
        self.covered_file = None;
    }

    /// This process is a replica of the primary, and up to date.
    pub(crate) fn copy(state: &ServerState) -> Self {
        Self { standing: Standing::Copy, run_id: state.run_id.clone(), ..Self::default() }
    }
}

/// A process of the primary that lacks data which another server has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Impostor {
    pub(crate) run_id: String,
    /// When it was found, in seconds since 1970.
    pub(crate) time: u64,
}

/// The server that a promotion makes the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heir {
    pub(crate) addr: String,
    pub(crate) run_id: String,
    /// Its replication id as a replica.
    pub(crate) history: Option<String>,
    /// Where that has left an earlier one.
    pub(crate) branch: Option<Position>,
    pub(crate) keys: u64,
    /// The last offset that the old primary had reported when it was chosen.
    pub(crate) primary_offset: u64,
    /// Whether it has the group's data.
    pub(crate) has_history: bool,
    /// The servers whose data it replaces.
    pub(crate) superseded: Vec<String>,
    /// It does not wait for the last writes, even if the primary answers.
    pub(crate) is_forced: bool,
    /// It takes over from a primary that serves, and gets all its writes.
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
    /// Its keys when it was last seen with its data.
    pub keys_before: u64,
    /// Its keys afterwards.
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
    /// It has all writes until this offset.
    pub(crate) offset: u64,
    /// It also has writes of an earlier primary that the group has dropped.
    pub(crate) has_diverged: bool,
    /// It has executed writes as a primary, outside of the group.
    pub(crate) has_own_writes: bool,
}

/// What is stored about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lineage {
    pub(crate) group: u16,
    /// Empty: nothing is known.
    pub(crate) primary: String,
    /// The accepted process of the primary. Empty: none was seen.
    pub(crate) run_id: String,
    /// About as many keys as it has.
    pub(crate) keys: u64,
    spans: Vec<Span>,
    /// By address.
    pub(crate) servers: BTreeMap<String, KnownServer>,
    /// By address, also of the primary: it may refuse commands as soon as it is a replica.
    pub(crate) refusals: BTreeMap<String, RefusalRecord>,
    /// By address, also of the primary.
    pub(crate) files: BTreeMap<String, FileRecord>,
    pub(crate) impostor: Option<Impostor>,
    pub(crate) heir: Option<Heir>,
    /// Until this time, an operator restarts the primary from an older file on purpose. In seconds since 1970.
    pub(crate) restores_until: Option<u64>,
    /// The last one.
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

    /// How much of the data a server has, by its replication ids. `None`: they do not show it.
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
        if state.keys / 2 >= self.keys
            || (self.keys > FEW_KEYS && state.keys < self.keys / 2)
            || self.keys == 0
        {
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
        self.spans.truncate(left.map_or(0, |(place, _)| place + 1));
        for span in &mut self.spans {
            span.end = left.map(|(_, offset)| offset.min(span.end.unwrap_or(u64::MAX)));
        }
        self.spans.push(Span { id: id.clone(), end: None });
        let surplus = self.spans.len().saturating_sub(SPANS_MAX);
        self.spans.drain(..surplus);
    }

    /// The promotion of the heir is stored: it is the primary.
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
        (self.impostor, self.restores_until) = (None, None);
        if heir.has_history {
            // It may have been a primary for a while.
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
