//! A proxy joins the product.
//!
//! | the proxy                          | the product     | result                                          |
//! |------------------------------------|-----------------|-------------------------------------------------|
//! | has a newer generation             |                 | the dashboard is outdated                       |
//! | has no slots, or older ones of it  |                 | it gets the slots of the product                |
//! | has its own slots                  | has no slots    | the product takes over its slots and servers    |
//! | has its own slots                  | has the same    | it is added                                     |
//! | has its own slots                  | has other ones  | an operator has to confirm that it loses them   |
//!
//! Bounds: [`REFUSED_MAX`] refused proxies are shown, each for [`REFUSED_TIME`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::generation::Generation;
use admin_api::problems::ProblemKind;
use admin_api::stats::Stats;
use coordinator::codis3::Proxy;
use tokio::time::Instant;

use super::{ProxyRegistry, bring_online, departures, tables};
use crate::control::guard::{self, Consent};
use crate::control::{Control, ProxyTable, all_slots, codis_proxies, generation_of};
use crate::error::{DashboardError, Result};
use crate::operations::{new_servers, placement};
use crate::order::Order;
use crate::problem::{Problem, Remedy};
use crate::product::{KEY_SPACE, Refusal};

const REFUSED_MAX: usize = 64;

/// For how long a refused proxy is shown. It is longer than the delay between two attempts of a proxy to
/// join.
const REFUSED_TIME: Duration = Duration::from_secs(30);

/// The proxies that wait for a confirmation, by address, with the risk.
#[derive(Default)]
pub(super) struct RefusedProxies(RefCell<BTreeMap<String, (String, Instant)>>);

impl RefusedProxies {
    fn note(&self, addr: &str, risk: String) {
        let mut refused = self.0.borrow_mut();
        refused.retain(|known, (_, at)| known != addr && at.elapsed() < REFUSED_TIME);
        if refused.len() < REFUSED_MAX {
            refused.insert(addr.to_owned(), (risk, Instant::now()));
        }
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let refused = self.0.borrow();
        let recent = refused.iter().filter(|(_, (_, at))| at.elapsed() < REFUSED_TIME);
        let problem = |(addr, (risk, _)): (&String, &(String, Instant))| {
            Problem::new(
                ProblemKind::RefusedProxy,
                format!("{risk}; it was not added: check that it belongs to this dashboard"),
            )
            .with_remedy(Remedy {
                label: "Add the proxy".to_owned(),
                command: format!("proxies add {addr}"),
                order: Order::AddProxy { addr: addr.clone(), is_new: false },
            })
        };
        recent.map(problem).collect()
    }
}

/// Registers the proxy with this admin address, and starts it.
pub(super) async fn add_proxy(
    registry: &ProxyRegistry,
    addr: &str,
    is_new: bool,
    consent: Consent,
) -> Result<()> {
    let control = &registry.control;
    config::check_connectable(addr).map_err(|error| Refusal::new(error.to_string()))?;
    let proxy = control
        .proxies
        .find(addr)
        .await
        .map_err(|error| DashboardError::Proxies(error.to_string()))?;
    let stats = control.proxies.stats(&proxy).await;
    let stats =
        stats.map_err(|error| DashboardError::Proxies(format!("the proxy at {addr}: {error}")))?;
    let generation = generation_of(&stats);
    if consent == Consent::Given && !control.store.generations().includes(generation) {
        control.accept(generation).await?;
    }
    control.check_generation(&proxy, &stats).await?;
    check_features(control, &proxy, &stats).await?;
    let brought = brought_table(control, &proxy, &stats, consent).await;
    if let Err(DashboardError::Unconfirmed(risk)) = &brought {
        registry.refused.note(&proxy.admin_addr, risk.clone());
    }
    let brought = match brought? {
        Some(table) => Some((new_groups(control, &table).await?, table)),
        None => None,
    };
    // A serving proxy only asks because no leader has queried it for a while. If it were started again, all
    // its slots would wait for a primary that hangs.
    let is_serving = stats.online
        && consent == Consent::Missing
        && generation != Generation::default()
        && control.read(|product| {
            product
                .proxy(&proxy.token)
                .is_some_and(|known| known.start_time == proxy.start_time && known.pid == proxy.pid)
        });
    if is_serving && !is_new {
        return control
            .compare_proxy(&proxy)
            .await
            .map_err(|error| DashboardError::Proxies(error.to_string()));
    }
    let registered = control.change(|product| {
        if is_new && product.proxy(&proxy.token).is_some() {
            return Err(Refusal::new(format!("the proxy at {addr} is already registered")));
        }
        let mut changes = match &brought {
            Some(_) if product.has_assigned_slots() => {
                return Err(Refusal::new("slots were assigned in the meantime: try again"));
            }
            Some((groups, table)) => tables::take_over(product, table, groups)?,
            None => Vec::new(),
        };
        changes.push(product.register_proxy(proxy.clone()));
        Ok(changes)
    });
    registered.await?;
    registry.refused.0.borrow_mut().remove(&proxy.admin_addr);
    departures::forget(registry, &proxy).await?;
    bring_online(registry, &proxy).await?;
    if let Some((groups, _)) = brought {
        let action = format!("take over the slots of the proxy {addr}, groups: {}", groups.len());
        control.report(action).await;
        control.fill(&all_slots()).await?;
    }
    // The proxy's machine may also have a new dashboard, so the panel is read again.
    control.leases.read_panel().await;
    Ok(())
}

/// Refuses a proxy that lacks a feature which the product uses.
async fn check_features(control: &Control, proxy: &Proxy, stats: &Stats) -> Result<()> {
    codis_proxies::check_joining(control, proxy).await?;
    crate::operations::durability::check_proxy(
        proxy,
        stats,
        control.read(|product| product.durability().mode),
    )?;
    if !control.read(|product| product.access().is_open()) {
        crate::operations::keys::imports::check_proxy(proxy, stats)?;
    }
    Ok(placement::check_proxy(control, proxy).await?)
}

/// The table that the product takes over. `None`: the proxy gets the slots of the product.
async fn brought_table(
    control: &Control,
    proxy: &Proxy,
    stats: &Stats,
    consent: Consent,
) -> Result<Option<ProxyTable>> {
    let (is_known, has_slots) = control
        .read(|product| (product.proxy(&proxy.token).is_some(), product.has_assigned_slots()));
    // Earlier versions do not report where their slots come from, so the slots of any online proxy
    // count as its own.
    let is_own = stats.online
        || stats.registration.as_ref().is_some_and(|registration| registration.has_own_slots);
    if is_known || generation_of(stats) != Generation::default() || (has_slots && !is_own) {
        return Ok(None);
    }
    let addr = &proxy.admin_addr;
    let slots = control.proxies.slots(proxy).await;
    let slots =
        slots.map_err(|error| DashboardError::Proxies(format!("the proxy {addr}: {error}")))?;
    let table = ProxyTable::new(proxy, stats, slots);
    if table.slots.len() > usize::from(KEY_SPACE.slot_count()) {
        let text = format!("the proxy {addr} serves a Redis Cluster, which has slots of its own");
        return Err(Refusal::new(text).into());
    }
    if !table.has_slots() {
        return Ok(None);
    }
    if control.proxies.has_moves(proxy).await {
        let text = format!("the proxy {addr} is moving slots: wait until its moves have ended");
        return Err(Refusal::new(text).into());
    }
    if has_slots {
        let new = control.read(|product| product.all_forms(proxy));
        if let Some(loss) = tables::hidden_keys(control, &table.slots, &new).await {
            let risk = format!("the proxy {addr} has other slots than the product, so {loss}");
            guard::require(consent, risk)?;
        }
        // The proxy may have missed the end of a change of the rules, so its `wait_ms` does not
        // show that keys are still moving, and is ignored.
        let own = routing::placement::RuleSet { wait_ms: None, ..table.placement.clone() };
        let risk = control.read(|product| placement::risk_of_rules(&own, product.placement()));
        guard::check(consent, risk.map(|risk| format!("on the proxy {addr}, {risk}")))?;
        return Ok(None);
    }
    if table.placement.next.is_some() {
        return Err(Refusal::new(format!(
            "a change of the placement rules of the proxy {addr} is not complete: repeat it"
        ))
        .into());
    }
    if table.slots.iter().any(|slot| slot.locked || !slot.migrate_from.is_empty()) {
        let risk = format!(
            "slots of the proxy {addr} are migrating: let that move end first, on the proxy that \
             runs it; if it continues while the dashboard migrates the same slots, keys can be \
             lost"
        );
        guard::require(consent, risk)?;
    }
    Ok(Some(table))
}

/// The groups for a table, after checking that this dashboard can use their primaries.
async fn new_groups(control: &Control, table: &ProxyTable) -> Result<BTreeMap<u16, Vec<String>>> {
    let groups = tables::groups_of(control, table, false).await?;
    for primary in groups.values().filter_map(|servers| servers.first()) {
        new_servers::check(control, primary).await.map_err(|error| {
            let addr = &table.proxy.admin_addr;
            Refusal::new(format!("the slots of the proxy {addr} cannot be taken over: {error}"))
        })?;
    }
    Ok(groups)
}
