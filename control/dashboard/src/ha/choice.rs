//! Which replica `keyway ha` promotes: the rules of the dashboard, with lineages that only this process has.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::codis3::Group;
use thiserror::Error;
use tokio::time::Instant;

use crate::clients::servers::ServerInfo;
use crate::control::losses::describe;
use crate::events::now;
use crate::product::failover::NoCandidate;
use crate::product::{
    Candidate, Comparison, Lineage, Observation, Policy, Recents, ServerState, Situation, compare,
};

/// Why `keyway ha` does not replace a dead primary.
#[derive(Debug, Error)]
pub(super) enum NotReplaced {
    #[error("the Sentinels of the product replace its primaries")]
    HasSentinels,
    #[error("the last failover of the group is too recent")]
    TooSoon,
    #[error("the group has no server")]
    NoServer,
    #[error(transparent)]
    NoCandidate(#[from] NoCandidate),
    #[error("--no-maintains is set: promote {replica}")]
    Passive { replica: String },
}

/// What `keyway ha` remembers of each group in order to choose the replica that it promotes.
#[derive(Default)]
pub(super) struct Choice {
    lineages: RefCell<BTreeMap<u16, Lineage>>,
    recents: RefCell<Recents>,
}

impl Choice {
    /// Notes the state of the servers that answer.
    pub(super) fn observe(&self, groups: &[Group], info: &BTreeMap<String, ServerInfo>) {
        let states = states(info);
        let is_known = |addr: &String| {
            groups.iter().flat_map(|group| &group.servers).any(|server| server.addr == *addr)
        };
        self.recents.borrow_mut().retain(is_known);
        for (addr, state) in &states {
            self.recents.borrow_mut().note(addr, Instant::now(), state);
        }
        let lineage = |group: &Group| Some((group.id, self.compare(group, &states, None)?.lineage));
        let lineages = groups.iter().filter_map(lineage).collect();
        self.lineages.replace(lineages);
    }

    /// The best replica and the text for its loss, or the reason why none may take over.
    pub(super) fn replica(
        &self,
        group: &Group,
        info: &BTreeMap<String, ServerInfo>,
        silent_for: Duration,
    ) -> Result<(Candidate, String), NotReplaced> {
        let compared = self.compare(group, &states(info), Some(silent_for));
        let Comparison { candidate, lineage, .. } = compared.ok_or(NotReplaced::NoServer)?;
        let replica = candidate?;
        let recents = self.recents.borrow();
        let loss =
            recents.of(&lineage.primary, &lineage.run_id).map(|last| last.loss(replica.offset));
        let loss = describe(replica.offset, loss.unwrap_or_default());
        Ok((replica, loss))
    }

    fn compare(
        &self,
        group: &Group,
        states: &BTreeMap<&String, ServerState>,
        dead_for: Option<Duration>,
    ) -> Option<Comparison> {
        let situation = Situation {
            members: None,
            group,
            observation: &|addr| {
                states
                    .get(&addr.to_owned())
                    .map_or(Observation::Silent(Duration::MAX), Observation::Answer)
            },
            recents: &self.recents.borrow(),
            twin: &|_| None,
            maintained: &BTreeSet::new(),
            is_migrating: false,
            is_guarded: false,
            is_strict: false,
            policy: &Policy { dead_for, ..Policy::default() },
            now: now(),
        };
        let known = self.lineages.borrow().get(&group.id).cloned();
        compare(&situation, &known.unwrap_or_else(|| Lineage::unknown(group.id)))
    }
}

fn states(info: &BTreeMap<String, ServerInfo>) -> BTreeMap<&String, ServerState> {
    info.iter().map(|(addr, info)| (addr, ServerState::of(info))).collect()
}
