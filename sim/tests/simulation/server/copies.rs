//! Records when the last copy of a replicated write is destroyed.

use super::{Sender, Server};
use crate::store::Writes;

/// See the module.
#[derive(Default)]
pub(crate) struct Copies {
    /// The writes that a replica has received, and that a server still has.
    replicated: Writes,
    pub(crate) destructions: Vec<Destruction>,
}

/// A server had the last copy of replicated writes, and has lost it.
#[derive(Clone, Debug)]
pub(crate) struct Destruction {
    pub(crate) server: usize,
    pub(crate) cause: Cause,
    pub(crate) writes: u64,
    pub(crate) at_ms: u64,
}

/// How a server has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It has stopped, and its disk has less than its memory had.
    Restart,
    /// It has received the data of another server, for which it has waited since this time.
    Synchronization { sender: Sender, since_ms: u64 },
}

impl Server {
    /// Notes that this replica has received writes.
    pub(super) fn note_copy(&self) {
        let network = self.network();
        let replicated = &mut network.copies.borrow_mut().replicated;
        for (branch, count) in self.state.borrow().store.writes() {
            let known = replicated.entry(*branch).or_default();
            *known = (*known).max(*count);
        }
    }

    /// Notes the replicated writes that no server has after this one has lost its data.
    pub(super) fn note_destruction(&self, cause: Cause) {
        let network = self.network();
        let kept: Vec<Writes> = network.servers.iter().map(|server| server.writes()).collect();
        let mut copies = network.copies.borrow_mut();
        let mut writes = 0;
        for (branch, count) in &mut copies.replicated {
            let longest = kept.iter().filter_map(|writes| writes.get(branch).copied()).max();
            let lost = count.saturating_sub(longest.unwrap_or(0));
            *count -= lost;
            writes += lost;
        }
        if writes > 0 {
            let at_ms = self.world.elapsed_ms();
            let destruction = Destruction { server: self.index, cause, writes, at_ms };
            self.world.event(format_args!("{destruction:?}"));
            copies.destructions.push(destruction);
        }
    }
}
