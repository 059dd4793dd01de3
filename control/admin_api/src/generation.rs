//! Generations: how a dashboard notices that its store is older than the slots of a proxy.
//!
//! Every change of a product has the next generation. Dashboards send it with their slot updates, and proxies keep and
//! report it. A number alone would not be enough, because an old store counts its own changes, too. So a generation
//! has the epoch of the leader that made the change, and a store has the last generation of each leader:
//!
//! ```text
//! the store that was lost    10-7 ── 20-9 ── 30-12      a proxy reports 30-12
//! its backup, in use again   10-7 ── 20-8 ── 40-15      has not had 30-12, nor 20-9
//! ```
//!
//! Invariants: G-1 a proxy refuses the slot updates of a dashboard whose store has not had the generation of
//! the proxy's slots. Otherwise a store that was restored from a backup would replace newer slots with old
//! ones.
//!
//! Bounds: the last [`EPOCHS_MAX`] leaders that have changed the product.

use std::collections::BTreeMap;

use routing::durability::{AwaitedGroup, ClientAccess, DurabilityMode, Sightings};
use routing::placement::RuleSet;
use serde::{Deserialize, Serialize};

use crate::product::ClientPort;

/// The header of a slot update with an [`Announcement`] in JSON.
pub const GENERATION_HEADER: &str = "keyway-generation";

/// The query of a dashboard's request for statistics. Only with this query do the statistics contain
/// [`RegistrationStats`].
pub const FROM_DASHBOARD: (&str, &str) = ("from", "dashboard");

const EPOCHS_MAX: usize = 32;

/// A version of a product. The default is that of a product without counted changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// The epoch of the leader that has made the change.
    pub epoch: u64,
    /// The number of the change.
    pub number: u64,
}

/// The generations that a store has had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Generations {
    /// The last generation of each leader. The current generation is at the end.
    last: Vec<Generation>,
    /// The highest epoch that was dropped from `last`, to keep that list bounded. Generations up to
    /// this epoch can no longer be compared, so they all count as included.
    complete_until: u64,
}

impl Generations {
    /// The generation of the last change.
    #[must_use]
    pub fn current(&self) -> Generation {
        self.last.last().copied().unwrap_or_default()
    }

    /// Whether the store has had a generation.
    #[must_use]
    pub fn includes(&self, Generation { epoch, number }: Generation) -> bool {
        epoch <= self.complete_until
            || self.last.iter().any(|last| last.epoch == epoch && last.number >= number)
    }

    /// Counts a change of the leader with this epoch.
    ///
    /// `accepted` has generations of another store that the change supersedes. They are recorded as
    /// if this store had had them, so that proxies with these generations accept its updates.
    pub fn count(&mut self, epoch: u64, accepted: &[Generation]) {
        let mut number = self.current().number;
        for generation in accepted {
            number = number.max(generation.number);
            if !self.includes(*generation) {
                self.push(*generation);
            }
        }
        self.push(Generation { epoch, number: number.saturating_add(1) });
    }

    fn push(&mut self, generation: Generation) {
        self.last.retain(|last| last.epoch != generation.epoch);
        self.last.push(generation);
        if self.last.len() > EPOCHS_MAX {
            self.complete_until = self.complete_until.max(self.last.remove(0).epoch);
        }
    }
}

/// What a dashboard sends with each slot update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// The address of the dashboard.
    pub dashboard: String,
    /// The generations in the dashboard's store.
    pub generations: Generations,
    /// The placement rules. `None` from earlier versions.
    pub placement: Option<RuleSet>,
    /// The primaries to which slots are about to switch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
}

/// What a proxy keeps of the last announcement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Joined {
    /// The address of the dashboard; empty if it sends no announcements.
    pub dashboard: String,
    /// The generation of the proxy's slots.
    pub generation: Generation,
    /// From the last [`GroupsForm`]. The statistics omit them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupMembers>,
}

/// The servers of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// Its number.
    pub id: u16,
    /// Their addresses, the primary first.
    pub servers: Vec<String>,
}

/// `PUT /api/proxy/groups/{xauth}`: the servers of all groups. A lost store is recovered from the
/// proxies, and their slots alone do not name every server. A proxy only keeps the form, and does
/// not route by it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupsForm {
    /// A proxy ignores the form unless its slots have this generation.
    pub generation: Generation,
    /// All groups, also those without slots.
    pub groups: Vec<GroupMembers>,
}

/// `GET /api/proxy/groups/{xauth}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptGroups {
    /// The groups of the last [`GroupsForm`].
    pub groups: Vec<GroupMembers>,
    /// With durable writes: the servers for which the proxy waits.
    pub awaited: Vec<AwaitedGroup>,
}

impl Announcement {
    /// What a proxy keeps when it has executed the update.
    #[must_use]
    pub fn joined(&self) -> Joined {
        let dashboard = self.dashboard.clone();
        let generation = self.generations.current();
        Joined { dashboard, generation, groups: Vec::new() }
    }
}

/// What a proxy reports to its dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistrationStats {
    /// The last announcement.
    pub joined: Joined,
    /// The generation of the proxy's last [`GroupsForm`]. `None` from versions that keep no groups.
    pub groups_generation: Option<Generation>,
    /// Whether the proxy's slots do not come from a dashboard.
    pub has_own_slots: bool,
    /// Whether the proxy registers by itself after a restart.
    pub has_dashboard_argument: bool,
    /// Whether the proxy is stopping, and its last request has ended.
    pub has_ended: bool,
    /// The proxy's placement rules.
    pub placement: RuleSet,
    /// What is wrong with the placement rules, or with the keys of scripts.
    pub placement_problem: Option<String>,
    /// A warning for each port that other machines can use without a password.
    pub open_ports: Vec<String>,
    /// Why the proxy's slots are not saved.
    pub disk_problem: Option<String>,
    /// Why requests of its clients have just failed, by the address of the primary.
    pub refusals: BTreeMap<String, String>,
    /// A warning if a client that uses blocking commands has recently got an error because of a server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_errors: Option<String>,
    /// Whether the proxy has reached its limit of open files.
    pub is_out_of_files: bool,
    /// The proxy's durability mode. `None` from versions without durable writes.
    pub durability: Option<DurabilityMode>,
    /// What its clients may do. `None` from versions without imports.
    pub access: Option<ClientAccess>,
    /// Whether the proxy expands compressed values. `None` from versions before 0.4.
    pub expands_values: Option<bool>,
    /// The number of databases that its clients may select. `None` from versions before 0.5.
    pub databases: Option<u32>,
    /// Its setting `key_names`. `None` from versions before 0.4.
    pub key_names: Option<String>,
    /// What its clients need to connect. `None` from versions before 0.5.
    pub client_port: Option<ClientPort>,
    /// When its certificates expire, by their setting, in seconds since 1970.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub certificates: BTreeMap<String, u64>,
    /// With durable writes: what the servers have last answered the proxy.
    #[serde(skip_serializing_if = "Sightings::is_empty")]
    pub sightings: Sightings,
    /// Whether the proxy is not ready, because it cannot confirm writes that another proxy can.
    pub is_cut_off: bool,
    /// The [`process_name`] of earlier processes with its `state_dir` and another token.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_processes: Vec<String>,
}

/// Identifies a process of a proxy, by two fields of its model.
#[must_use]
pub fn process_name(token: &str, start_time: &str) -> String {
    format!("{token} {start_time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(generations: &Generations, epoch: u64, changes: usize) -> Generations {
        let mut generations = generations.clone();
        (0..changes).for_each(|_| generations.count(epoch, &[]));
        generations
    }

    #[test]
    fn an_old_store_does_not_catch_up_by_its_own_changes() {
        let backup = after(&Generations::default(), 10, 3);
        let (same_leader, next_leader) = (after(&backup, 10, 1), after(&backup, 20, 1));
        let mut restored = after(&backup, 30, 100);
        assert!(restored.includes(Generation::default()) && restored.includes(backup.current()));
        assert!(!restored.includes(same_leader.current()));
        assert!(!restored.includes(next_leader.current()));
        assert!(!Generations::default().includes(backup.current()));

        restored.count(30, &[next_leader.current()]);
        assert!(restored.includes(next_leader.current()));
        assert!(!restored.includes(after(&next_leader, 20, 1).current()));
        assert_eq!(restored.current(), Generation { epoch: 30, number: 104 });
    }

    #[test]
    fn the_oldest_leaders_stay_included() {
        let first = after(&Generations::default(), 1, 1);
        let last = (2..100).fold(first.clone(), |store, epoch| after(&store, epoch, 2));
        assert_eq!(last.last.len(), EPOCHS_MAX);
        assert!(last.includes(first.current()));
        assert!(!last.includes(after(&last, 99, 1).current()));
    }
}
