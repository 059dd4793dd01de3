//! Stores the lineage of each group, and compares the groups with the last answers of their servers.
//!
//! Bounds: one node per group, which only changes when a role, a process or a replication id does, or an append-only
//! file has been rewritten or has grown much. Files that grow unevenly can change it once per second.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use config::FailoverMode;
use coordinator::CoordinatorError;
use coordinator::codis3::{ActionState, Group, PromotingState};
use routing::durability::DurabilityMode;
use slog::warn;
use tokio::sync::Mutex;

use crate::clients::servers::LastAnswer;
use crate::clients::store::Document;
use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::events::now;
use crate::product::{
    Comparison, Lineage, Observation, PARKED, Policy, Product, Situation, compare,
};

/// A run id that no process has. A proxy that expects it accepts no process at that address.
const NO_PROCESS: &str = "none";

/// The lineages of all groups.
#[derive(Default)]
pub(crate) struct Histories {
    /// The lineages as they are stored, by group.
    lineages: RefCell<BTreeMap<u16, Lineage>>,
    /// Held while a lineage is stored.
    saving: Mutex<()>,
}

impl Histories {
    /// The stored lineage of a group.
    pub(crate) fn of(&self, group: u16) -> Lineage {
        self.lineages.borrow().get(&group).cloned().unwrap_or_else(|| Lineage::unknown(group))
    }

    /// The groups of which something is stored.
    pub(crate) fn groups(&self) -> Vec<u16> {
        self.lineages
            .borrow()
            .values()
            .filter(|lineage| !lineage.primary.is_empty())
            .map(|lineage| lineage.group)
            .collect()
    }
}

/// Reads the lineages of earlier leaders. A damaged one is learned again.
pub(crate) async fn load(control: &Control) -> Result<(), CoordinatorError> {
    let groups = control.read(|product| Vec::from_iter(product.groups().map(|group| group.id)));
    let lineages = control.store.load_lineages(&groups).await?.into_iter();
    control.histories.lineages.replace(lineages.map(|lineage| (lineage.group, lineage)).collect());
    Ok(())
}

/// Compares each group for which `policy` returns a policy.
pub(crate) fn compare_groups(
    control: &Control,
    policy: impl Fn(&Group) -> Option<Policy>,
) -> BTreeMap<u16, Comparison> {
    let last = control.servers.last();
    let recents = control.servers.recents();
    let lineages = control.histories.lineages.borrow();
    let maintained = control.maintained.borrow().keys().cloned().collect();
    let run_id = |addr: &str| {
        Some(last.get(addr)?.state.as_ref()?.run_id.as_str()).filter(|id| !id.is_empty())
    };
    control.read(|product| {
        let mut processes: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        for server in product.servers() {
            if let Some(id) = run_id(&server.addr) {
                processes.entry(id).or_default().push(&server.addr);
            }
        }
        let twin = |addr: &str| {
            processes
                .get(run_id(addr)?)?
                .iter()
                .find(|other| **other != addr)
                .map(|other| (*other).clone())
        };
        let migrating = migrating_groups(product);
        let compared = |group: &Group| {
            let situation = Situation {
                members: product.durability().members(group.id),
                group,
                observation: &|addr| {
                    last.get(addr).map_or(Observation::Unasked, LastAnswer::observation)
                },
                recents: &recents,
                twin: &twin,
                maintained: &maintained,
                is_migrating: migrating.contains(&group.id),
                is_guarded: is_guarded(control, product),
                is_strict: product.durability().mode == DurabilityMode::Strict,
                policy: &policy(group)?,
                now: now(),
            };
            let unknown = Lineage::unknown(group.id);
            Some((group.id, compare(&situation, lineages.get(&group.id).unwrap_or(&unknown))?))
        };
        product.groups().filter_map(compared).collect()
    })
}

impl Control {
    /// Compares one group, without a policy to change it. Returns `None` for a group without servers.
    pub(crate) fn comparison(&self, id: u16) -> Option<Comparison> {
        compare_groups(self, |group| (group.id == id).then(Policy::default)).remove(&id)
    }
}

/// Asks the servers of a group again, except for servers that have timed out and would only cause a delay.
pub(crate) async fn refresh(control: &Control, id: u16) {
    let mut addrs = control.servers_of(id);
    addrs.retain(|addr| !control.servers.last().get(addr).is_some_and(LastAnswer::is_late));
    control.servers.refresh(addrs).await;
}

/// Stores what the last answers show of a group, with a further change.
pub(crate) async fn update(
    control: &Control,
    id: u16,
    edit: impl FnOnce(&mut Lineage),
) -> Result<()> {
    let saving = control.histories.saving.lock().await;
    let compared = control.comparison(id);
    let mut lineage = compared.map_or_else(|| Lineage::unknown(id), |compared| compared.lineage);
    edit(&mut lineage);
    let before = control.histories.of(id);
    if lineage == before {
        return Ok(());
    }
    if !control.histories.lineages.borrow().contains_key(&id) {
        // A group with this number may have existed before, and left its document. Loading it tells
        // the store the version that the write has to replace.
        control.store.load_document(Document::History(id)).await.map_err(DashboardError::Store)?;
    }
    control.store_document(Document::History(id), &lineage).await?;
    control.histories.lineages.borrow_mut().insert(id, lineage.clone());
    drop(saving);
    control.changed.notify_waiters();
    if let Some(event) = event(&before, &lineage) {
        warn!(control.log, "a primary has returned changed"; "group" => id, "result" => &event);
        control.report(format!("group {id}: {event}")).await;
    }
    Ok(())
}

/// What the event log says of a change.
fn event(before: &Lineage, after: &Lineage) -> Option<String> {
    let addr = &after.primary;
    if after.loss != before.loss
        && let Some(loss) = &after.loss
    {
        return Some(loss.to_string());
    }
    if let Some(impostor) = &after.impostor
        && before.impostor.as_ref().is_none_or(|known| known.run_id != impostor.run_id)
    {
        return Some(format!("the primary {addr} has returned without data that a replica has"));
    }
    let has_restarted =
        before.primary == *addr && !before.run_id.is_empty() && before.run_id != after.run_id;
    let is_size_unknown = after
        .servers
        .values()
        .any(|server| server.covered_file.as_ref().is_some_and(|file| file.has_deletions));
    let doubt = if is_size_unknown {
        ". Expired keys hide the exact size of its file, so it is unknown whether it has its \
         last writes: only replicas with the same number of keys follow by themselves"
    } else {
        ""
    };
    has_restarted.then(|| format!("the primary {addr} has restarted{doubt}"))
}

/// The run ids of the primaries that proxies have to check, by address: those that a replica would replace.
pub(crate) fn expected_primaries(control: &Control) -> BTreeMap<String, String> {
    let lineages = control.histories.lineages.borrow();
    let last = control.servers.last();
    let expected = |group: &Group| {
        let [primary, _, ..] = group.servers.as_slice() else { return None };
        let lineage = lineages.get(&group.id)?;
        let run_id = match &lineage.heir {
            Some(heir) if heir.addr == primary.addr => &heir.run_id,
            _ => (lineage.primary == primary.addr).then_some(&lineage.run_id)?,
        };
        // INVARIANT W-4. A parked primary would refuse writes until it has got its role, so proxies must not
        // accept its process yet.
        let state = last.get(&primary.addr).and_then(|answer| answer.state.as_ref());
        let is_parked = state.is_some_and(|state| state.follows(PARKED))
            && group.promoting.state == PromotingState::Nothing;
        let expected = if is_parked { NO_PROCESS } else { run_id };
        (!run_id.is_empty()).then(|| (primary.addr.clone(), expected.to_owned()))
    };
    control.read(|product| {
        let is_on = is_guarded(control, product) && control.may_act();
        if !is_on {
            return BTreeMap::new();
        }
        product.groups().filter_map(expected).collect()
    })
}

/// Whether proxies check the run ids of primaries.
fn is_guarded(control: &Control, product: &Product) -> bool {
    control.settings.failover.mode == FailoverMode::On && product.sentinels().servers.is_empty()
}

/// The groups from or to which keys move.
fn migrating_groups(product: &Product) -> BTreeSet<u16> {
    let slots = product.slots().iter();
    let moving = slots
        .filter(|slot| !matches!(slot.action.state, ActionState::Nothing | ActionState::Pending));
    moving.flat_map(|slot| [slot.group_id, slot.action.target_id]).collect()
}
