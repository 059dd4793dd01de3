//! The operator: random requests to the leader.

use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use dashboard::product::{Product, Share};
use dashboard::stored::{Group, PromotingState, SyncState};
use dashboard::{
    Allowed, DashboardActor, DashboardError, DashboardRole, Execute, Order, ProductOverview,
    QueryOverview,
};
use tokio::time::timeout;

use super::admin::{admin_addr, token};
use super::{Course, Site};
use crate::client::count;
use crate::server::Server;
use crate::world::pause;

/// Timeout for the response to an order. It may be executed later.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends orders until the end of the run.
pub(super) async fn run(site: Rc<Site>) {
    let random = &site.stage.world.random;
    while !site.is_ending.get() {
        pause(random.below(900)).await;
        let Some((leader, overview)) = leader(&site).await else { continue };
        if matches!(site.course, Course::Restarts(_)) {
            if let Some(order) = careless_order(&site, &overview) {
                risk_of(&site, &leader, order).await;
            }
        } else if let Some(order) = random_order(&site, &overview) {
            // Some orders are sent at the same time.
            let sent = site.stage.world.spawn(send(Rc::clone(&site), leader, order));
            if random.percent(60) {
                let _ = sent.await;
            }
        }
    }
}

/// Sends an order to the leader, and repeats it until it succeeds.
pub(super) async fn insist(site: &Rc<Site>, order: Order) {
    for _ in 0..50 {
        if let Some((leader, _)) = leader(site).await
            && ask(site, &leader, order.clone()).await
        {
            return;
        }
        pause(500).await;
    }
    site.stage.world.violate("end", format_args!("an order is never executed: {order}"));
}

/// The order for migrations: slots with their new groups.
pub(super) fn migration(slots: Vec<(u16, u16)>) -> Order {
    Order::Migrate { options: None, slots, allow: Allowed::default() }
}

/// Sends an order once.
pub(super) async fn send(site: Rc<Site>, leader: Addr<DashboardActor>, order: Order) {
    ask(&site, &leader, order).await;
}

/// Returns whether the order was executed. The operator confirms all but a promotion that would lose data.
pub(super) async fn ask(site: &Site, leader: &Addr<DashboardActor>, order: Order) -> bool {
    let is_confirmed = !matches!(order, Order::Promote { .. });
    execute(site, leader, order, is_confirmed).await
}

/// The same with or without a confirmation.
pub(super) async fn execute(
    site: &Site,
    leader: &Addr<DashboardActor>,
    order: Order,
    is_confirmed: bool,
) -> bool {
    let text = order.to_string();
    let is_counted = matches!(order, Order::Migrate { .. } | Order::Promote { .. });
    site.stage.world.event(format_args!("operator: {text}"));
    let added = if let Order::AddReplica { addr, .. } = &order { Some(addr.clone()) } else { None };
    let execute = Execute { order, user: "operator".to_owned(), is_confirmed };
    let answer = timeout(ORDER_TIMEOUT, leader.send(execute)).await;
    let answer = answer.map(|answer| answer.map(|done| done.map_err(|error| error.to_string())));
    site.stage.world.event(format_args!("operator: {text}: {answer:?}"));
    let is_done = matches!(answer, Ok(Ok(Ok(_))));
    site.record.interrupted.borrow_mut().extend(added.filter(|_| !is_done));
    if is_counted {
        let counts = &site.stage.counts;
        count(if is_done { &counts.moves } else { &counts.moves_given_up });
    }
    is_done
}

/// Sends an order without a confirmation. If it was refused for that reason, returns the risk.
pub(super) async fn risk_of(
    site: &Site,
    leader: &Addr<DashboardActor>,
    order: Order,
) -> Option<String> {
    let text = order.to_string();
    let execute = Execute { order, user: "operator".to_owned(), is_confirmed: false };
    let answer = timeout(ORDER_TIMEOUT, leader.send(execute)).await;
    site.stage.world.event(format_args!("operator, unconfirmed: {text}: {answer:?}"));
    let Ok(Ok(Err(risk @ DashboardError::Unconfirmed(_)))) = answer else { return None };
    Some(risk.to_string())
}

/// The dashboard that leads, with the product.
pub(super) async fn leader(site: &Site) -> Option<(Addr<DashboardActor>, Box<ProductOverview>)> {
    for dashboard in &site.dashboards {
        let Some(actor) = dashboard.actor() else { continue };
        let asked = timeout(Duration::from_secs(2), actor.send(QueryOverview)).await;
        if let Ok(Ok(DashboardRole::Leading(overview))) = asked {
            return Some((actor, overview));
        }
    }
    None
}

fn random_order(site: &Site, overview: &ProductOverview) -> Option<Order> {
    let random = &site.stage.world.random;
    let product = &overview.product;
    let groups = product.groups().filter(|group| !group.servers.is_empty());
    let groups: Vec<&Group> = groups.collect();
    let group = *groups.get(random.index(groups.len().max(1)))?;
    let slots = site.slots.iter().filter(|_| random.percent(40)).map(|slot| slot.number());
    let choice = match site.course {
        Course::Disturbances(_) | Course::Restarts(_) | Course::Fixed(_) => return None,
        Course::Failovers => return failover_order(site, group),
        Course::MovingFailovers if random.percent(50) => return failover_order(site, group),
        Course::MovingFailovers => random.below(52),
        _ => random.below(100),
    };
    Some(match choice {
        0..40 => {
            let is_elsewhere = |slot: &u16| {
                let slot = &product.slots()[usize::from(*slot)];
                slot.group_id != group.id && slot.action.index == 0
            };
            let slots = slots.filter(is_elsewhere).map(|slot| (slot, group.id));
            let slots: Vec<_> = slots.collect();
            if slots.is_empty() {
                return None;
            }
            migration(slots)
        }
        40..52 => Order::CancelMigrations { slots: slots.collect() },
        52..57 => Order::PauseMigrations { is_paused: random.percent(50) },
        57..60 => {
            let keys_per_second = if random.percent(50) { 0 } else { 100 };
            Order::LimitMigrations { keys_per_second, bytes_per_second: 0 }
        }
        60..63 => {
            Order::Rebalance { is_confirmed: true, by: Share::Slots, allow: Allowed::default() }
        }
        63..91 => return order_for_servers(site, product, group),
        91..95 => {
            let index = random.index(site.stage.proxies.len());
            match product.proxy(&token(index)) {
                Some(_) if product.proxies().len() > 2 => {
                    Order::RemoveProxy { token: token(index), is_forced: false }
                }
                Some(_) => return None,
                None => Order::AddProxy { addr: admin_addr(index), is_new: true },
            }
        }
        95..98 => Order::Resend { group: None },
        _ => Order::ReinitProxy { token: token(random.index(site.stage.proxies.len())) },
    })
}

/// A promotion or a synchronization of any replica. The guard must refuse it if it would destroy the only copy.
fn careless_order(site: &Site, overview: &ProductOverview) -> Option<Order> {
    let random = &site.stage.world.random;
    let group = overview.product.group(*random.choose(&[1, 2]))?;
    let addr = random.choose(&group.servers[1..]).addr.clone();
    match random.below(100) {
        0..2 => Some(Order::Promote { group: group.id, addr }),
        2..6 => Some(Order::Synchronize { addr }),
        _ => None,
    }
}

/// Promotions while primaries fail.
fn failover_order(site: &Site, group: &Group) -> Option<Order> {
    let random = &site.stage.world.random;
    let replicas = group.servers.get(1..).filter(|replicas| !replicas.is_empty())?;
    let addr = random.choose(replicas).addr.clone();
    random.percent(10).then_some(Order::Promote { group: group.id, addr })
}

/// Promotes, adds or removes a server.
fn order_for_servers(site: &Site, product: &Product, group: &Group) -> Option<Order> {
    let random = &site.stage.world.random;
    let replicas = group.servers.get(1..).filter(|replicas| !replicas.is_empty());
    let replica = replicas.map(|replicas| random.choose(replicas).addr.clone());
    let choice = random.below(30);
    if choice < 20 {
        // It accepts the loss of writes if the primary does not answer.
        let may_promote = site.course != Course::All;
        return replica
            .filter(|_| may_promote)
            .map(|addr| Order::Promote { group: group.id, addr });
    }
    if choice < 23 {
        return replica.map(|addr| Order::RemoveServer { group: group.id, addr });
    }
    let is_free = |server: &&Rc<Server>| product.group_of_server(server.addr.as_str()).is_none();
    let free = site.network.servers.iter().find(is_free)?;
    let addr = free.addr.to_string();
    // Only an empty server can get slots.
    Some(if random.percent(50) && free.look(|store| store.changes()) == 0 {
        Order::AddServers { addrs: vec![addr] }
    } else {
        Order::AddReplica { group: group.id, addr, datacenter: String::new() }
    })
}

/// Why a product is not at rest; `None`: every operation has ended.
pub(super) fn unrest(overview: &ProductOverview) -> Option<String> {
    let product = &overview.product;
    if let Some(slot) =
        product.slots().iter().find(|slot| slot.action.index != 0 || !slot.leftovers.is_empty())
    {
        let errors: Vec<_> =
            overview.migrations.iter().map(|progress| progress.error.clone()).collect();
        return Some(format!("slot {slot:?} migrates: {errors:?}"));
    }
    for group in product.groups() {
        let is_open = |state| !matches!(state, SyncState::Nothing | SyncState::Synced);
        if group.promoting.state != PromotingState::Nothing
            || group.servers.iter().any(|server| is_open(server.action.state))
        {
            return Some(format!("group {group:?}"));
        }
    }
    None
}
