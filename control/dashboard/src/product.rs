//! The groups, slots, proxies and Sentinels of a product.
//!
//! An operation checks a request against the current state and returns the [`ProductChange`]s that it needs. The
//! caller stores them, and then applies them here. So this module needs no I/O, and a refused request changes
//! nothing.
//!
//! | file            | contents                                                  |
//! |-----------------|-----------------------------------------------------------|
//! | `activities.rs` | what runs, and what may begin beside it                   |
//! | `groups.rs`     | groups and their servers                                  |
//! | `promotion.rs`  | a replica becomes the primary of its group                |
//! | `server_state.rs` | what a server reports                                   |
//! | `fitness.rs`    | whether a server is fit for a role, by its `profile.rs`   |
//! | `growth.rs`     | how fast the memory of a primary grows                    |
//! | `failover.rs`   | who serves a group, and whose data may be replaced        |
//! | `slots.rs`      | the assignment of slots, and requests for migrations      |
//! | `batches.rs`    | which slots migrate next, and the states of a migration   |
//! | `forms.rs`      | the slots as a proxy receives them                        |
//! | `import.rs`     | takes over the groups and slots of an earlier product     |
//! | `rebalance.rs`  | plans for an even number of slots                         |
//! | `weighted.rs`   | plans for an even distribution of keys, memory or load    |
//!
//! The types are those that Codis 3 stores, so both dashboards can open a product.
//!
//! Invariants:
//! D-1 a slot with an action changes only by the steps of its migration.
//! D-2 a group that serves slots, or is the target of a migration, has a primary.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::SlotSet;
use coordinator::codis3::{Group, GroupId, Proxy, Sentinels, Slot};
use routing::KeySpace;
use routing::durability::ClientAccess;
use routing::placement::RuleSet;
use thiserror::Error;

mod activities;
mod batches;
pub(crate) mod copies;
pub(crate) mod durability;
pub(crate) mod failover;
pub(crate) mod fitness;
mod forms;
mod groups;
pub(crate) mod growth;
mod import;
pub(crate) mod persistence;
pub(crate) mod profile;
mod promotion;
mod rebalance;
mod refusals;
mod server_state;
mod slots;
mod weighted;

pub(crate) use activities::Operation;
pub use activities::{Activity, LATER};
pub use batches::{
    Batch, BatchMethod, batch_with_source_user, followers, is_promoting, sources_of,
};
pub use durability::Durability;
pub use failover::{Candidate, RestartLoss, Silence};
pub(crate) use failover::{
    Comparison, Heir, Lineage, Loss, Observation, Policy, PrimaryState, Recents, ReplicaState,
    RoleStep, Situation, Standing, compare, is_clearly_more,
};
pub use fitness::FLAW_KINDS;
pub use import::plan_import;
pub use promotion::{Cause, abort_promotion, begin_promotion, continue_promotion, switch_primary};
pub(crate) use promotion::{check_migrations, slots_at_risk, undo_promotion};
pub use rebalance::{RebalancePlan, plan_rebalance};
pub(crate) use refusals::MODULES_FIELD;
pub(crate) use server_state::Position;
pub(crate) use server_state::{
    IGNORES_LIMIT_FIELD, MIN_REPLICAS_FIELD, PARKED, PORT_MISMATCH_FIELD, ROLE_REFUSAL_FIELD,
    SCHEME_FIELD, SYNC_DELAY_FIELD, ServerState, followed,
};
pub use server_state::{ServerInfo, key_count};
pub use slots::allow_eviction;
pub(crate) use slots::{route_text, slots_text};
pub use weighted::{Share, plan_by_weight, spread_weights};

/// The key space of Codis.
pub(crate) const KEY_SPACE: KeySpace = KeySpace::Codis;

/// The slots with these numbers.
#[must_use]
pub fn slot_set(slots: &[u16]) -> SlotSet {
    SlotSet::of(slots.iter().filter_map(|slot| KEY_SPACE.slot(*slot)).collect())
}

/// The reason why a request is impossible. It has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// Something else runs, and has to end first.
    #[error("{0}: {advice}", advice = .0.advice())]
    Busy(Activity),
    /// Every other reason.
    #[error("{0}")]
    Other(String),
}

impl Refusal {
    /// A refusal with this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }
}

/// A changed node of the product.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProductChange {
    /// A slot has a new group or action.
    Slot(Slot),
    /// A group is new or has changed.
    Group(Group),
    /// A group was removed.
    RemoveGroup(GroupId),
    /// A proxy is new or has changed.
    Proxy(Box<Proxy>),
    /// The proxy with this token was removed.
    RemoveProxy(String),
    /// The Sentinels have changed.
    Sentinels(Sentinels),
    /// The placement rules have changed.
    Placement(RuleSet),
    /// The mode for durable writes or an in-sync set has changed.
    Durability(Durability),
    /// An import has changed what clients may do.
    Access(ClientAccess),
}

/// The state of a product: its slots, groups, proxies and Sentinels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Product {
    /// All slots, in order.
    slots: Vec<Slot>,
    groups: BTreeMap<GroupId, Group>,
    /// By token.
    proxies: BTreeMap<String, Proxy>,
    sentinels: Sentinels,
    placement: RuleSet,
    durability: Durability,
    access: ClientAccess,
    /// Slots that are locked for the switch of a copy. Not stored.
    held: BTreeSet<u16>,
    /// The saves and loads for which commands have reserved the product. Not stored.
    pub(crate) reserved: BTreeSet<Activity>,
    /// True if `access` is restricted for a load of keys, and not for an import. The document of
    /// the import stores this flag.
    pub(crate) is_load_exclusive: bool,
}

impl Default for Product {
    fn default() -> Self {
        let slots = (0..KEY_SPACE.slot_count()).map(|id| Slot { id, ..Slot::default() });
        Self {
            slots: slots.collect(),
            groups: BTreeMap::new(),
            proxies: BTreeMap::new(),
            sentinels: Sentinels::default(),
            placement: RuleSet::default(),
            durability: Durability::default(),
            access: ClientAccess::Open,
            held: BTreeSet::new(),
            reserved: BTreeSet::new(),
            is_load_exclusive: false,
        }
    }
}

impl Product {
    /// Applies changes. Slots and groups with invalid numbers are ignored.
    pub fn apply(&mut self, changes: &[ProductChange]) {
        for change in changes {
            match change {
                ProductChange::Slot(slot) => {
                    if let Some(place) = self.slots.get_mut(usize::from(slot.id)) {
                        *place = slot.clone();
                    }
                }
                ProductChange::Group(group) => {
                    if let Some(id) = GroupId::new(group.id) {
                        self.groups.insert(id, group.clone());
                    }
                }
                ProductChange::RemoveGroup(id) => drop(self.groups.remove(id)),
                ProductChange::Proxy(proxy) => {
                    self.proxies.insert(proxy.token.clone(), Proxy::clone(proxy));
                }
                ProductChange::RemoveProxy(token) => drop(self.proxies.remove(token)),
                ProductChange::Sentinels(sentinels) => self.sentinels = sentinels.clone(),
                ProductChange::Placement(rules) => self.placement = rules.clone(),
                ProductChange::Durability(new) => self.durability = new.clone(),
                ProductChange::Access(new) => self.access = *new,
            }
        }
    }

    /// All slots, in order.
    #[must_use]
    pub fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// The groups, in order.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// The groups that have or receive slots. The set can include 0, which stands for no group: an
    /// offline slot has it as its group, and a slot without a move as its target.
    #[must_use]
    pub fn used_groups(&self) -> BTreeSet<u16> {
        self.slots.iter().flat_map(|slot| [slot.group_id, slot.action.target_id]).collect()
    }

    /// The proxies, in the order of their numbers.
    #[must_use]
    pub fn proxies(&self) -> Vec<&Proxy> {
        let mut proxies: Vec<&Proxy> = self.proxies.values().collect();
        proxies.sort_by_key(|proxy| proxy.id);
        proxies
    }

    /// The proxy with this token.
    #[must_use]
    pub fn proxy(&self, token: &str) -> Option<&Proxy> {
        self.proxies.get(token)
    }

    /// The Sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &Sentinels {
        &self.sentinels
    }

    /// The placement rules.
    #[must_use]
    pub fn placement(&self) -> &RuleSet {
        &self.placement
    }

    /// What clients may do. It is open unless an import runs.
    #[must_use]
    pub fn access(&self) -> ClientAccess {
        self.access
    }

    /// A new or restarted proxy. A known proxy keeps its number.
    #[must_use]
    pub fn register_proxy(&self, proxy: Proxy) -> ProductChange {
        let last = self.proxies.values().map(|proxy| proxy.id).max().unwrap_or(0);
        let id = self.proxies.get(&proxy.token).map_or(last + 1, |known| known.id);
        ProductChange::Proxy(Box::new(Proxy { id, ..proxy }))
    }
}

#[cfg(test)]
mod tests;
