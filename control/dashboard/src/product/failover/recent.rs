//! What primaries have reported lately, to judge their replicas and their next process.
//!
//! Bounds: [`RUNS_MAX`] processes for each address, [`OFFSETS_MAX`] offsets for each process; one [`Source`] for each address.

mod sources;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

pub(super) use self::sources::Measurement;
use self::sources::Source;
use super::lineage::files::FileSize;
use crate::product::server_state::ServerState;

const RUNS_MAX: usize = 4;
const OFFSETS_MAX: usize = 120;

/// A replica that lacks older writes does not take over.
pub(crate) const BEHIND_MAX: Duration = Duration::from_secs(10);

/// The writes that a replica has not received, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loss {
    /// The size of these writes in the replication stream.
    pub(crate) bytes: u64,
    /// The time for which the replica was behind, in milliseconds.
    pub(crate) ms: u64,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = Duration::from_millis(self.ms).as_secs_f64();
        write!(f, "{} bytes, {seconds:.1} seconds", self.bytes)
    }
}

/// The last answers of one process as a primary.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent {
    pub(crate) run_id: String,
    pub(crate) keys: u64,
    /// The size of the append-only file, if the file had all writes of the process.
    pub(crate) file: Option<FileSize>,
    /// The process has no append-only file, saves no snapshot when it stops, and waits for its connected
    /// replicas before it stops.
    stops_unsaved: bool,
    /// Each offset with the last time at which it was seen.
    offsets: VecDeque<(Instant, u64)>,
    answers: u64,
    pub(crate) history: Option<String>,
    /// The history of the process has branched off an earlier one.
    pub(crate) has_branch: bool,
    /// The process has been a replica since its last answer as a primary.
    pub(crate) has_followed: bool,
    /// The process has never had a replica. Its first replica changes its replication id.
    pub(crate) is_unreplicated: bool,
    /// The highest offset that one of its replicas has reported.
    pub(crate) replicated: u64,
}

impl Recent {
    fn note(&mut self, at: Instant, state: &ServerState, has_current_file: bool) {
        self.keys = state.keys;
        self.file = if has_current_file { FileSize::of(state) } else { None };
        self.stops_unsaved = state.aof_bytes.is_none()
            && state.profile.stops_unsaved
            && state.software.awaits_replicas();
        self.answers += 1;
        self.is_unreplicated = state.backlog_from.is_none();
        self.history.clone_from(&state.history);
        self.has_branch = state.branch.is_some();
        self.has_followed = false;
        // The offsets stay strictly ascending: an unchanged offset only gets the new time.
        while self.offsets.back().is_some_and(|(_, last)| *last >= state.offset) {
            self.offsets.pop_back();
        }
        self.offsets.push_back((at, state.offset));
        let surplus = self.offsets.len().saturating_sub(OFFSETS_MAX);
        self.offsets.drain(..surplus);
    }

    /// Whether the process leaves no file with writes that its replicas lack. A snapshot that is saved at a
    /// stop can have such writes, if a link has just failed.
    pub(crate) fn keeps_no_more_than_replicas(&self) -> bool {
        self.stops_unsaved
    }

    /// The last offset.
    pub(crate) fn offset(&self) -> u64 {
        self.offsets.back().map_or(0, |(_, offset)| *offset)
    }

    /// What a replica with this offset lacks at least.
    pub(crate) fn loss(&self, replica: u64) -> Loss {
        // The replica had everything until this time.
        let complete = self.offsets.iter().rev().find(|(_, offset)| *offset <= replica);
        let times = complete.or_else(|| self.offsets.front()).zip(self.offsets.back());
        let ms = times.map_or(0, |(since, last)| last.0.duration_since(since.0).as_millis());
        Loss {
            bytes: self.offset().saturating_sub(replica),
            ms: u64::try_from(ms).unwrap_or(u64::MAX),
        }
    }

    /// Whether a replica with this offset was behind for more than [`BEHIND_MAX`] at the last answer. `None`: the answers
    /// do not reach back so far.
    pub(crate) fn is_behind(&self, replica: u64) -> Option<bool> {
        let is_behind = Duration::from_millis(self.loss(replica).ms) > BEHIND_MAX;
        let is_known = self.offsets.front().is_some_and(|(_, first)| *first <= replica);
        (is_behind || is_known).then_some(is_behind)
    }
}

/// What a dashboard remembers of all servers. Both maps are by address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recents {
    runs: BTreeMap<String, Vec<Recent>>,
    sources: BTreeMap<String, Source>,
}

impl Recents {
    /// Notes the answer of a server.
    pub(crate) fn note(&mut self, addr: &str, at: Instant, state: &ServerState) {
        self.sources.entry(addr.to_owned()).or_default().note(at, state);
        if let Some(link) = &state.link {
            let own = self.runs.get_mut(addr).into_iter().flatten();
            own.filter(|run| run.run_id == state.run_id).for_each(|run| run.has_followed = true);
            let runs = self.runs.get_mut(&link.primary).into_iter().flatten();
            for run in runs.filter(|run| run.history == state.history) {
                run.replicated = run.replicated.max(state.offset);
            }
            return;
        }
        if state.is_loading {
            return;
        }
        let has_current_file = self.has_current_file(addr);
        let runs = self.runs.entry(addr.to_owned()).or_default();
        if let Some(run) = runs.iter_mut().find(|run| run.run_id == state.run_id) {
            return run.note(at, state, has_current_file);
        }
        // A server that crashes again and again must not push out the process that had the data. So
        // the processes with the most answers stay, and not the latest ones.
        runs.sort_by_key(|run| std::cmp::Reverse(run.answers));
        runs.truncate(RUNS_MAX - 1);
        let mut run = Recent { run_id: state.run_id.clone(), ..Recent::default() };
        run.note(at, state, has_current_file);
        runs.push(run);
    }

    /// The answers of a process.
    pub(crate) fn of(&self, addr: &str, run_id: &str) -> Option<&Recent> {
        self.all(addr).find(|run| run.run_id == run_id)
    }

    /// The answers of all processes at an address.
    pub(crate) fn all(&self, addr: &str) -> impl Iterator<Item = &Recent> + use<'_> {
        self.runs.get(addr).into_iter().flatten()
    }

    /// Whether the data of a replica is a snapshot of this address, with the writes after it.
    pub(crate) fn has_copied(&self, replica: &str, primary: &str) -> bool {
        self.sources.get(replica).is_some_and(|source| source.primary.as_deref() == Some(primary))
    }

    /// Whether a replica has received no write after this offset, but at most messages.
    pub(crate) fn is_unchanged_since(&self, replica: &str, offset: u64) -> bool {
        self.sources
            .get(replica)
            .and_then(|source| source.writes)
            .is_some_and(|(_, since)| since <= offset)
    }

    /// The file with which the process at an address has started, if it was seen before a write, and has followed nobody since.
    pub(crate) fn loaded_file(&self, addr: &str) -> Option<Measurement> {
        self.sources.get(addr).filter(|source| !source.has_followed)?.loaded
    }

    /// Whether the process at an address has been connected to a primary.
    pub(crate) fn has_followed(&self, addr: &str) -> bool {
        self.sources.get(addr).is_some_and(|source| source.has_followed)
    }

    /// Whether the append-only file at an address has the data of its process, and not that from before a synchronization.
    pub(crate) fn has_current_file(&self, addr: &str) -> bool {
        self.settled_file(addr).is_some()
    }

    /// The size that the append-only file at an address had some seconds ago, or when it was first seen.
    pub(crate) fn settled_file(&self, addr: &str) -> Option<FileSize> {
        Some(self.sources.get(addr)?.current_file?.size)
    }

    /// The run id of the last earlier process at an address that may have changed its file.
    pub(crate) fn earlier_writer(&self, addr: &str) -> Option<&str> {
        self.sources.get(addr)?.earlier_writer.as_deref()
    }

    /// Forgets each server whose address `is_known` rejects.
    pub(crate) fn retain(&mut self, is_known: impl Fn(&String) -> bool) {
        self.runs.retain(|addr, _| is_known(addr));
        self.sources.retain(|addr, _| is_known(addr));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(recents: &mut Recents, run_id: &str, at: Instant, offset: u64) {
        let info = crate::clients::servers::fields(&format!(
            "run_id:{run_id}\nmaster_repl_offset:{offset}"
        ));
        recents.note("p:1", at, &ServerState::of(&info));
    }

    #[test]
    fn the_loss_is_the_difference_of_the_offsets() {
        let (begun, mut recents) = (Instant::now(), Recents::default());
        for (second, offset) in [(0, 900), (1, 100), (2, 200), (3, 300)] {
            note(&mut recents, "first", begun + Duration::from_secs(second), offset);
        }
        for crash in 0..10 {
            note(&mut recents, &crash.to_string(), begun, 0);
        }
        let last = recents.of("p:1", "first").unwrap();
        assert_eq!(last.loss(300), Loss { bytes: 0, ms: 0 });
        assert_eq!(last.loss(310), Loss { bytes: 0, ms: 0 });
        assert_eq!(last.loss(150), Loss { bytes: 150, ms: 2000 });
        assert_eq!(last.loss(50), Loss { bytes: 250, ms: 2000 });
        assert_eq!([150, 50].map(|offset| last.is_behind(offset)), [Some(false), None]);
    }
}
