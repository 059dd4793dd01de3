//! Notices that the store of this dashboard is outdated: it comes from a backup, or the right one was lost.
//!
//! ```text
//! a proxy reports a generation that the store has not had ──► its slots are stored as evidence ──► the term ends
//! the next leader finds the evidence ──► it only observes ──► recover or restore ──► the term ends
//! ```
//!
//! [`admin_api::generation`] describes generations. The evidence is stored, so that a restart of the proxy or of the
//! dashboard does not remove it.
//!
//! Invariants: G-2 a leader changes nothing before it has queried all proxies, and nothing while it has
//! evidence that a proxy has newer slots than its store.
//!
//! Bounds: [`SURVEY_TIMEOUT`]; [`NEWER_MAX`] proxies, of which one is stored with its slots.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::SlotForm;
use admin_api::generation::{Announcement, Generation, GroupMembers, GroupsForm, KeptGroups};
use admin_api::problems::ProblemKind;
use admin_api::stats::Stats;
use coordinator::CoordinatorError;
use coordinator::codis3::PromotingState;
use coordinator::codis3::{Group, Proxy};
use futures_util::future::join_all;
use routing::durability::{AwaitedGroup, ClientAccess, DurabilityMode};
use routing::placement::RuleSet;
use serde::{Deserialize, Serialize};
use slog::warn;
use tokio::time::Instant;
use tokio::time::timeout;

use super::Control;
use super::updates::LOCK;
use crate::clients::observer::Observer;
use crate::clients::proxies::ProxyError;
use crate::clients::servers::Observed;
use crate::clients::store::Document;
use crate::error::{DashboardError, Result};
use crate::events::now;
use crate::order::Order;
use crate::problem::{Problem, Remedy};
use crate::product::{Durability, Operation, Product, ProductChange, Refusal};

/// How long a new leader waits for proxies. A slower one still refuses its updates (G-1).
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The most proxies with newer slots that are remembered. Further proxies register again after the recovery.
const NEWER_MAX: usize = 256;

/// The slots of a proxy, with their generation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProxyTable {
    pub(crate) proxy: Proxy,
    pub(crate) generation: Generation,
    pub(crate) is_online: bool,
    pub(crate) sentinels: Vec<String>,
    #[serde(default)]
    pub(crate) placement: RuleSet,
    #[serde(default)]
    durability: DurabilityMode,
    #[serde(default)]
    access: ClientAccess,
    /// The slots of the proxy. Empty if they are unknown.
    pub(crate) slots: Vec<SlotForm>,
    /// The servers of each group. Empty if they are unknown.
    #[serde(default)]
    pub(crate) groups: Vec<GroupMembers>,
    /// The servers for which durable writes wait, in each group. Empty if they are unknown.
    #[serde(default)]
    awaited: Vec<AwaitedGroup>,
}

impl ProxyTable {
    pub(crate) fn new(proxy: &Proxy, stats: &Stats, slots: Vec<SlotForm>) -> Self {
        let generation = generation_of(stats);
        let sentinels = stats.sentinels.servers.clone();
        let registration = stats.registration.as_ref();
        let placement =
            registration.map(|registered| registered.placement.clone()).unwrap_or_default();
        Self {
            proxy: proxy.clone(),
            generation,
            is_online: stats.online,
            durability: registration
                .and_then(|registered| registered.durability)
                .unwrap_or_default(),
            access: registration.and_then(|registered| registered.access).unwrap_or_default(),
            sentinels,
            placement,
            slots,
            groups: Vec::new(),
            awaited: Vec::new(),
        }
    }

    pub(crate) fn has_slots(&self) -> bool {
        self.slots.iter().any(|slot| !slot.backend_addr.is_empty())
    }

    /// The table from which a product is recovered. A proxy that is not online may have only some slots, so
    /// online proxies come first. Fewer locks are better, because a lock has had no effect unless all proxies
    /// have it.
    pub(crate) fn best<'a>(tables: impl Iterator<Item = &'a Self>) -> Option<&'a Self> {
        tables.filter(|table| table.has_slots()).max_by_key(|table| {
            let unlocked = table.slots.iter().filter(|slot| !slot.locked).count();
            (table.is_online, table.generation, unlocked)
        })
    }
}

/// Whether the store is outdated.
#[derive(Default)]
pub(super) struct StoreCheck {
    /// The proxies whose generation the store has not had, by token.
    newer: RefCell<BTreeMap<String, ProxyTable>>,
    /// Whether the tasks that change servers and proxies have started.
    is_acting: Cell<bool>,
    /// The product was replaced. The term ends with the next event, which records the order that has replaced
    /// it.
    pub(super) is_replaced: Cell<bool>,
}

impl StoreCheck {
    pub(super) fn is_current(&self) -> bool {
        self.newer.borrow().is_empty()
    }
}

/// The generation of a proxy's slots; the default for codis-proxies and earlier versions.
pub(crate) fn generation_of(stats: &Stats) -> Generation {
    stats
        .registration
        .as_ref()
        .map(|registration| registration.joined.generation)
        .unwrap_or_default()
}

/// The generation of the groups that a proxy keeps; `None` if it cannot keep them.
fn groups_generation_of(stats: &Stats) -> Option<Generation> {
    stats.registration.as_ref()?.groups_generation
}

impl Control {
    /// Finds out whether the store is outdated. A new leader calls it before it starts its tasks (INVARIANT G-2).
    pub(crate) async fn survey(&self, observer: &Observer) -> Result<(), CoordinatorError> {
        self.announce();
        let mut newer: BTreeMap<String, ProxyTable> =
            self.store.load_optional(Document::NewerProxies).await?;
        let generations = self.store.generations();
        newer.retain(|_, table| !generations.includes(table.generation));
        self.store_check.newer.replace(newer);
        let proxies = self.all_proxies();
        let seen = Instant::now();
        for (proxy, stats) in self.answering(proxies, SURVEY_TIMEOUT).await {
            // The error is not needed: a proxy with newer slots is recorded in `store_check`.
            let _ = self.check_generation(&proxy, &stats).await;
            // This leader may have inherited the silence of a server that a proxy still reaches. So
            // the observer gets the answer of the proxy at once.
            observer.note_proxy(&proxy.token, Observed { answer: Ok(stats), at: now(), seen });
        }
        self.store_check.is_acting.set(self.may_act());
        Ok(())
    }

    /// The statistics of those proxies that answer in time.
    pub(crate) async fn answering(
        &self,
        proxies: Vec<Proxy>,
        limit: Duration,
    ) -> Vec<(Proxy, Stats)> {
        let ask = async |proxy: Proxy| {
            let stats = timeout(limit, self.proxies.stats(&proxy)).await.ok()?.ok()?;
            Some((proxy, stats))
        };
        join_all(proxies.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Checks the generation of a proxy. After an error, this leader must not change anything.
    pub(crate) async fn check_generation(&self, proxy: &Proxy, stats: &Stats) -> Result<()> {
        let generation = generation_of(stats);
        let is_noted = {
            let newer = self.store_check.newer.borrow();
            let noted = newer.get(&proxy.token).filter(|table| !table.slots.is_empty());
            noted.is_some_and(|table| table.generation == generation) || newer.len() >= NEWER_MAX
        };
        if is_noted || self.store.generations().includes(generation) {
            return self.check_current();
        }
        let table = self.read_table(proxy, stats).await;
        if !table.slots.is_empty() && !table.has_slots() {
            // No slot of the proxy has a server, so the proxy has nothing to lose.
            return self.accept(generation).await;
        }
        // ORDER: the generations are checked again after the request, because the product may have
        // been recovered meanwhile.
        if !self.store.generations().includes(generation) {
            self.note_newer(table).await;
        }
        self.check_current()
    }

    /// What a proxy knows about its product. The table has no slots if the slots or the groups cannot be
    /// read.
    pub(crate) async fn read_table(&self, proxy: &Proxy, stats: &Stats) -> ProxyTable {
        let groups = match groups_generation_of(stats) {
            Some(_) => self.proxies.groups(proxy).await,
            None => Ok(KeptGroups::default()),
        };
        match (self.proxies.slots(proxy).await, groups) {
            (Ok(slots), Ok(KeptGroups { groups, awaited })) => {
                ProxyTable { groups, awaited, ..ProxyTable::new(proxy, stats, slots) }
            }
            _ => ProxyTable::new(proxy, stats, Vec::new()),
        }
    }

    async fn note_newer(&self, table: ProxyTable) {
        warn!(self.log, "this dashboard is outdated and changes nothing: a proxy has newer slots";
            "proxy" => &table.proxy.admin_addr);
        self.store_check.newer.borrow_mut().insert(table.proxy.token.clone(), table);
        let _turn = self.turn.lock().await;
        // Only the best table is stored in full, which bounds the size of the document.
        let mut stored = self.store_check.newer.borrow().clone();
        let best = ProxyTable::best(stored.values()).map(|table| table.proxy.token.clone());
        let others = stored.iter_mut().filter(|(token, _)| Some(*token) != best.as_ref());
        for (_, table) in others {
            table.slots.clear();
            table.groups.clear();
            table.awaited.clear();
        }
        let stored = serde_json::to_vec(&stored).unwrap_or_default();
        let saved = self.store.save_document(Document::NewerProxies, stored);
        if self.write_or_resign(saved).await.is_ok() && self.store_check.is_acting.get() {
            // This leader has begun to act on the outdated store. Resigning ends its migrations and
            // all other steps.
            self.resign();
        }
    }

    /// Lets the product supersede the slots of this generation of another store.
    pub(crate) async fn accept(&self, generation: Generation) -> Result<()> {
        let _turn = self.turn.lock().await;
        self.check_current()?;
        self.write_or_resign(self.store.supersede(&[], &[generation], &[])).await?;
        self.announce();
        Ok(())
    }

    /// Replaces the product by one that supersedes the slots of these generations. The term ends after the order,
    /// so that the next leader observes the new groups from the beginning. A current store keeps the histories of the primaries that stay.
    pub(crate) async fn replace(
        &self,
        accepted: &[Generation],
        plan: impl FnOnce(&Product) -> Result<Vec<ProductChange>, Refusal>,
    ) -> Result<()> {
        let _turn = self.turn.lock().await;
        let mut changes = self.read(plan)?;
        // The strictest known mode stays. The sets only stay if this store is the current one.
        let stored_mode = self.read(|product| product.durability().mode);
        let mut mode =
            self.newer_proxies().iter().fold(stored_mode, |mode, table| mode.max(table.durability));
        changes.retain(|change| {
            let ProductChange::Durability(new) = change else { return true };
            mode = mode.max(new.mode);
            false
        });
        let is_later =
            !accepted.iter().all(|generation| self.store.generations().includes(*generation));
        let is_current = self.store_check.is_current() && !is_later;
        if self.store_check.is_current() {
            self.admit(Operation::Restore { is_later })?;
        }
        // An import that an outdated store remembers may have ended, and must not delete the keys
        // again. So the access comes from the newest proxy, and not from the store.
        let newest = self
            .newer_proxies()
            .into_iter()
            .max_by_key(|table| (table.generation.epoch, table.generation.number));
        changes.push(ProductChange::Access(newest.map(|table| table.access).unwrap_or_default()));
        let mut next = self.read(Product::clone);
        next.apply(&changes);
        let kept = if is_current {
            self.read(|product| product.durability().with_mode(mode))
        } else {
            let newer = self.newer_proxies();
            let awaited = ProxyTable::best(newer.iter()).map(|table| table.awaited.as_slice());
            Durability::resumed(mode, &next, awaited.unwrap_or_default())
        };
        changes.extend((!mode.is_off()).then_some(ProductChange::Durability(kept)));
        if !mode.is_off() && self.read(|product| product.durability().mode.is_off()) {
            next.admit(Operation::DurableWrites)?;
        }
        let changes = self.read(|product| product.keep_durable(changes))?;
        let mut obsolete = vec![
            Document::NewerProxies,
            Document::Maintenance,
            Document::Import,
            Document::ConfirmedRules,
        ];
        // Only outdated histories are deleted. Without the history of a group, the next leader would accept a
        // primary that has just restarted empty.
        self.read(|product| {
            let is_outdated = |id: &u16| !is_current || next.primary(*id) != product.primary(*id);
            let groups = product.groups().map(|group| group.id);
            obsolete.extend(groups.filter(is_outdated).map(Document::History));
        });
        let mut generations = self.store.generations();
        generations.count(self.term_number(), accepted);
        if !self.newer_proxies().iter().all(|table| generations.includes(table.generation)) {
            return Err(Refusal::new("another proxy has reported its slots: try again").into());
        }
        let obsolete = Vec::from_iter(obsolete.into_iter().map(|name| (name, None)));
        self.write_or_resign(self.store.supersede(&changes, accepted, &obsolete)).await?;
        self.store_check.is_replaced.set(true);
        self.store_check
            .newer
            .borrow_mut()
            .retain(|_, table| !generations.includes(table.generation));
        self.apply(&changes);
        Ok(())
    }

    /// The proxies whose generation the store has not had.
    pub(crate) fn newer_proxies(&self) -> Vec<ProxyTable> {
        self.store_check.newer.borrow().values().cloned().collect()
    }

    /// Fails unless this leader may change the product (INVARIANT G-2).
    pub(crate) fn check_current(&self) -> Result<()> {
        match self.outdated_text() {
            Some(text) => {
                Err(Refusal::new(format!("{text}; `keyway admin recover` takes their state"))
                    .into())
            }
            None if self.store_check.is_replaced.get() => Err(DashboardError::NoLeader),
            None => Ok(()),
        }
    }

    /// The problem of an outdated store.
    pub(crate) fn outdated_problem(&self) -> Option<Problem> {
        Some(Problem::new(ProblemKind::OutdatedDashboard, self.outdated_text()?).with_remedy(
            Remedy {
                label: "Take the state from the proxies".to_owned(),
                command: "recover".to_owned(),
                order: Order::Recover { keeps_product: false },
            },
        ))
    }

    fn outdated_text(&self) -> Option<String> {
        let newer = self.store_check.newer.borrow();
        let first = &newer.values().next()?.proxy.admin_addr;
        let others = match newer.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "this dashboard is outdated, so it changes nothing and replaces no dead primary: \
             its store is older than the slots of the proxies ({first}{others})"
        ))
    }

    /// Whether a proxy has an earlier generation, or the address of an earlier leader.
    pub(crate) fn is_behind(&self, stats: &Stats) -> bool {
        stats
            .registration
            .as_ref()
            .is_some_and(|registration| registration.joined != self.proxies.announced())
    }

    /// Sends the current generation to a proxy that has the current slots: not every change updates slots.
    pub(crate) async fn send_generation(&self, proxy: &Proxy) -> Result<(), ProxyError> {
        let Ok(_turn) = self.filling(&proxy.token).try_lock_owned() else { return Ok(()) };
        if self.is_outdated(&proxy.token) {
            return Ok(());
        }
        self.proxies.fill(proxy, &[], || self.next_update(), LOCK).await
    }

    /// Sends the servers of all groups to a proxy that has those of an earlier generation.
    pub(crate) async fn send_groups(&self, proxy: &Proxy, stats: &Stats) -> Result<(), ProxyError> {
        let generation = self.proxies.announced().generation;
        if groups_generation_of(stats).is_none_or(|kept| kept == generation) {
            return Ok(());
        }
        let members = |group: &Group| GroupMembers {
            id: group.id,
            servers: group.servers.iter().map(|server| server.addr.clone()).collect(),
        };
        let groups = self.read(|product| product.groups().map(members).collect());
        self.proxies.set_groups(proxy, &GroupsForm { generation, groups }).await
    }

    /// Sends the in-sync sets to a proxy that may have missed a change, before it gets a lease (INVARIANT I-4).
    pub(super) async fn send_sets(&self, proxy: &Proxy) -> Result<(), ProxyError> {
        if self.proxies.durability.borrow().is_optional() {
            return Ok(());
        }
        self.proxies.fill(proxy, &[], || self.next_update(), LOCK).await
    }

    /// Lets all later updates have the generation of the store, the placement rules and the in-sync sets.
    pub(super) fn announce(&self) {
        let dashboard = self.settings.model.admin_addr.clone();
        let placement = Some(self.read(|product| product.placement().clone()));
        self.proxies.durability.replace(self.read(Product::durability_form));
        self.proxies.announce(Announcement {
            dashboard,
            generations: self.store.generations(),
            placement,
            targets: self.read(|product| self.next_primaries(product)),
        });
    }

    /// The servers on which proxies subscribe before any proxy publishes there. In a planned promotion, the
    /// successor is only listed after the change of its role: as a replica, it would repeat the messages of
    /// the old primary.
    fn next_primaries(&self, product: &Product) -> Vec<String> {
        let locked =
            product.groups().filter(|group| group.promoting.state == PromotingState::Prepared);
        let successors = locked.filter_map(|group| self.losses.successor(group.id));
        let promoted = product
            .groups()
            .filter(|group| group.promoting.state == PromotingState::Finished)
            .filter(|group| product.used_groups().contains(&group.id))
            .filter_map(|group| Some(group.servers.first()?.addr.clone()));
        product.switching_targets().into_iter().chain(successors).chain(promoted).collect()
    }
}
