//! The processes that a node or an action can name: this one, a dead predecessor, or another proxy.
//!
//! Each registration of this process is an incarnation with its own start time. A process counts as a dead
//! predecessor only if it had the address of this proxy on this machine (L-4): the port is ours now, and its
//! process id is unused or ours.
//!
//! Bounds: [`STARTS_MAX`] start times.

use std::collections::VecDeque;
use std::rc::Rc;

use coordinator::codis1::{Proxy, ProxyState, named_processes};

use super::MemberDependencies;
use super::process::{has_ended, own_id};

/// The number of start times that are kept. Dashboards do not know older incarnations.
const STARTS_MAX: usize = 16;

/// The process that an action needs an answer from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Addressee {
    /// This process, in its current incarnation or an earlier one.
    This,
    /// The predecessor with this proxy id.
    Predecessor(String),
}

/// The incarnations of this process.
pub(super) struct Incarnations {
    deps: Rc<MemberDependencies>,
    /// The start times of the last [`STARTS_MAX`] incarnations.
    starts: VecDeque<String>,
}

impl Incarnations {
    /// No incarnation has begun.
    pub(super) fn new(deps: Rc<MemberDependencies>) -> Self {
        Self { deps, starts: VecDeque::new() }
    }

    /// Begins an incarnation. Returns the data for the proxy's node, with a new start time.
    pub(super) fn begin(&mut self, state: ProxyState) -> Proxy {
        let start_at = (self.deps.start_at)();
        self.starts.push_back(start_at.clone());
        if self.starts.len() > STARTS_MAX {
            self.starts.pop_front();
        }
        Proxy {
            id: self.deps.shared.settings.config.proxy_id.clone(),
            addr: self.deps.addr.clone(),
            debug_var_addr: self.deps.debug_var_addr.clone(),
            state,
            pid: own_id(),
            start_at,
            ..Proxy::default()
        }
    }

    /// Whether a proxy is this process. Then its node is ours, even if it belongs to another session.
    pub(super) fn contains(&self, proxy: &Proxy) -> bool {
        proxy.pid == own_id() && self.starts.contains(&proxy.start_at)
    }

    /// Returns the process whose answer this process has to give to an action with these receivers.
    pub(super) fn addressee(&self, receivers: &[String]) -> Option<Addressee> {
        // A defect that the simulation must find.
        #[cfg(feature = "sim")]
        let has_defect = crate::sim::has_defect(crate::sim::Defect::UnansweredAction);
        #[cfg(not(feature = "sim"))]
        let has_defect = false;
        let id = &self.deps.shared.settings.config.proxy_id;
        named_processes(receivers).find_map(|named| {
            if named.id == *id && self.contains(&named) {
                Some(Addressee::This)
            } else if self.is_predecessor(&named) && !has_defect {
                Some(Addressee::Predecessor(named.id))
            } else {
                None
            }
        })
    }

    /// Whether a proxy ran here before and is dead: it had our address, whose port is ours now, on this
    /// machine, where its process has ended.
    pub(super) fn is_predecessor(&self, other: &Proxy) -> bool {
        let has_run_here = self.deps.is_own_host && other.addr == self.deps.addr;
        // In a container every run may have the same process id. If the id is ours now, the process
        // that had it before has ended.
        let has_our_pid = other.pid == own_id();
        has_run_here && !self.contains(other) && (has_our_pid || has_ended(other.pid))
    }
}
