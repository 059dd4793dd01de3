//! Records when the last copy of a replicated write is destroyed.
//!
//! A server of another group is no copy: no dashboard looks for the data there.

use super::Server;
use super::restarts::origin_of;
use crate::store::Writes;

/// See the module.
#[derive(Default)]
pub(crate) struct Copies {
    /// The writes that a replica has received, and that a server still has.
    replicated: Writes,
    /// When servers have stopped, in milliseconds, and the writes in their memory.
    stops: Vec<(u64, Writes)>,
    pub(crate) destructions: Vec<Destruction>,
}

/// A server had the last copy of replicated writes, and has lost it.
#[derive(Clone, Debug)]
pub(crate) struct Destruction {
    pub(crate) server: usize,
    pub(crate) cause: Cause,
    pub(crate) writes: u64,
    pub(crate) at_ms: u64,
    /// When a restart has last destroyed another copy of all these writes; 0: none has.
    pub(crate) alone_ms: u64,
}

/// How a server has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has stopped, and its disk has less than its memory had.
    Restart,
    /// It has received the data of another server.
    Synchronization {
        primary: usize,
        /// When a dashboard has ordered it to follow this process of the primary. `None`: a fault has done that, or
        /// the primary has changed since.
        ordered_ms: Option<u64>,
        /// Since when it has waited for the data.
        since_ms: u64,
    },
}

impl Server {
    /// Notes that this replica has received writes.
    pub(super) fn note_copy(&self) {
        let network = self.network();
        let replicated = &mut network.copies.borrow_mut().replicated;
        for (branch, count) in self.of_own_group(self.writes()) {
            let known = replicated.entry(branch).or_default();
            *known = (*known).max(count);
        }
    }

    fn of_own_group(&self, mut writes: Writes) -> Writes {
        let servers = &self.network().servers;
        writes.retain(|branch, _| servers[origin_of(*branch)].group == self.group);
        writes
    }

    /// Notes that this server has stopped with these writes in its memory.
    pub(super) fn note_stop(&self, writes: Writes) {
        self.note_destruction(Cause::Restart);
        let writes = self.of_own_group(writes);
        self.network().copies.borrow_mut().stops.push((self.world.elapsed_ms(), writes));
    }

    /// Notes the replicated writes that no server has after this one has lost its data.
    pub(super) fn note_destruction(&self, cause: Cause) {
        let network = self.network();
        let kept: Vec<Writes> =
            network.servers.iter().map(|server| server.of_own_group(server.writes())).collect();
        let mut copies = network.copies.borrow_mut();
        let Copies { replicated, stops, destructions } = &mut *copies;
        let (mut writes, mut alone_ms) = (0, u64::MAX);
        for (branch, count) in replicated {
            let longest = kept.iter().filter_map(|writes| writes.get(branch).copied()).max();
            let lost = count.saturating_sub(longest.unwrap_or(0));
            if lost > 0 {
                let had_all =
                    |(_, had): &&(u64, Writes)| had.get(branch).is_some_and(|had| had >= count);
                alone_ms = alone_ms.min(stops.iter().rfind(had_all).map_or(0, |(ms, _)| *ms));
            }
            *count -= lost;
            writes += lost;
        }
        if writes > 0 {
            let at_ms = self.world.elapsed_ms();
            let destruction = Destruction { server: self.index, cause, writes, at_ms, alone_ms };
            self.world.event(format_args!("{destruction:?}"));
            destructions.push(destruction);
        }
    }
}
