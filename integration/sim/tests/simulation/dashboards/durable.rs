//! Runs with durable writes. Replicas lose their primary shortly before it fails, and the history must still be linearizable.
//!
//! Only what the guarantee excludes is forgotten: reads, which may have seen a write that was never acknowledged.

use std::rc::Rc;

use actors::sim::{SMALL_GATES, SmallGates};
use dashboard::Order;
use dashboard::sim::{Defect, set_defect};
use routing::durability::DurabilityMode;

use super::{CLIENTS, Course, GROUPS, LATE_MS_MAX, SERVERS, Site, operator, run_site};
use crate::client::Client;
use crate::driver::{Report, judge, wait_for};
use crate::server::{Disk, Start};
use crate::world::pause;

const ROUNDS: usize = 3;

/// Runs a seed.
pub(crate) fn run_durable(seed: u64, defect: Option<Defect>) -> Report {
    set_defect(defect);
    SMALL_GATES.set(seed.is_multiple_of(3).then_some(SmallGates::Correct));
    run_site(seed, async |world| {
        let site = Site::start(Course::Failovers, None, Rc::clone(&world));
        site.dashboards
            .iter()
            .for_each(|dashboard| dashboard.copies_slots.set(seed.is_multiple_of(2)));
        site.start_all();
        site.create_product().await;
        let addr = site.network.servers[SERVERS - 1].addr.to_string();
        operator::insist(&site, Order::AddReplica { group: 1, addr, datacenter: String::new() })
            .await;
        site.watch_copies().await;
        site.stage.has_restarts.set(true);
        let clients = Vec::from_iter(
            (0..CLIENTS).map(|it| world.spawn(Client::new(it, Rc::clone(&site.stage)).run())),
        );
        let mode = *world.random.choose(&[DurabilityMode::On, DurabilityMode::Strict]);
        operator::insist(&site, Order::SetDurability { mode }).await;
        let checker = world.spawn(Rc::clone(&site).check_sets());
        for _ in 0..ROUNDS {
            site.lose_durable_primary().await;
        }
        site.heal();
        site.stage.is_over.set(true);
        wait_for(&world, "the clients", clients.into_iter().chain([checker])).await;
        pause(LATE_MS_MAX).await;
        site.repair_groups().await;
        site.stage.has_faults.set(false);
        Client::new(CLIENTS, Rc::clone(&site.stage)).read_all(&site.stage.proxies[0]).await;
        let takeovers = site.network.takeovers.borrow();
        takeovers.iter().for_each(|it| site.stage.history.forget_reads(it.since, it.at));
        judge(&site.stage);
        format!("{mode}, {} takeovers; {}", takeovers.len(), site.stage.counts)
    })
}

impl Site {
    async fn lose_durable_primary(self: &Rc<Self>) {
        let random = &self.stage.world.random;
        let Some((leader, overview)) = operator::leader(self).await else {
            return pause(5000).await;
        };
        let group = overview.product.groups().nth(random.index(GROUPS.into())).unwrap();
        let servers =
            Vec::from_iter(group.servers.iter().filter_map(|it| self.network.server(&it.addr)));
        let (primary, replica) = (&servers[0], random.choose(&servers[1..]));
        if random.percent(70) {
            let (site, delay) = (Rc::clone(self), random.below(2) * random.below(8000));
            let target = *random.choose(&[1, GROUPS]);
            let slots = self.slots.iter().map(|slot| slot.number());
            let slots =
                slots.filter(|it| overview.product.slot(*it).is_ok_and(|it| it.group_id != target));
            let order = operator::migration(slots.take(2).map(|slot| (slot, target)).collect());
            self.stage.world.spawn(async move {
                pause(delay).await;
                operator::send(site, leader, order).await;
            });
        }
        // With a restart, a member must survive, and a leader must keep it from following the new process.
        let restarts = random.percent(25)
            && overview.product.durability().replicas(group).count() == servers.len() - 1;
        let crashes = !restarts && random.percent(40);
        self.has_faults.set(!restarts && random.percent(50));
        if self.has_faults.get() {
            self.break_dashboard(random.choose(&self.dashboards), random.below(8000));
        }
        replica.is_isolated.set(true);
        pause(random.below(if restarts { 1500 } else { 8000 })).await;
        if !restarts && random.percent(30) {
            replica.is_isolated.set(false);
            pause(random.below(4000)).await;
        }
        if restarts {
            primary.stop(*random.choose(&[Disk::Empty, Disk::Old]));
            primary.start_again(Start::Primary).await;
        } else if crashes {
            primary.stop(Disk::Current);
        } else {
            primary.become_unreachable(true);
            primary.is_isolated.set(true);
        }
        replica.is_isolated.set(false);
        pause(9000).await;
        self.has_faults.set(false);
        primary.is_isolated.set(false);
        primary.become_unreachable(false);
        if crashes {
            primary.start_again(Start::Primary).await;
        }
        pause(13_000).await;
    }

    /// Each proxy must wait for all replicas from which the leader would choose.
    async fn check_sets(self: Rc<Self>) {
        while !self.stage.is_over.get() {
            pause(20).await;
            let path = ["codis3", super::PRODUCT, "durability"]
                .iter()
                .fold(coordinator::NodePath::root(), |path, name| path.child(name).unwrap());
            let stored =
                coordinator::Coordinator::read(&*self.server, &path).await.unwrap().unwrap();
            let stored: serde_json::Value = serde_json::from_slice(&stored.data).unwrap();
            let sets = stored["sets"]
                .as_object()
                .unwrap()
                .values()
                .map(|set| set["members"].as_object().unwrap());
            for addr in sets.filter(|members| members.len() > 1).flat_map(|members| members.keys())
            {
                if !self.stage.proxies.iter().all(|proxy| proxy.awaits(addr)) {
                    return self.stage.world.violate(
                        "sets",
                        format_args!("a proxy does not wait for the member {addr}"),
                    );
                }
            }
        }
    }
}
