//! Runs in which a process ends, seems to end, or is lost with the leader. They check how long a group takes no writes.

use std::rc::Rc;

use dashboard::Order;
use dashboard::sim::{Defect, set_defect};
use routing::durability::DurabilityMode;

use super::partial::{Port, SETTLE_MS};
use super::process::FIRST;
use super::scenarios::{PRIMARY, REPLICA, SPARE, use_default_timeouts};
use super::{Course, DASHBOARDS, PROXIES, Site, operator, run_site};
use crate::driver::{Report, judge};
use crate::history::Action;
use crate::server::{Disk, Start};
use crate::world::pause;

/// A proxy has noticed a closed connection by then.
const NOTICE_MS: u64 = 100;

/// Clearly shorter than `failover_after`.
const SHORT_MS: u64 = 1500;

/// Shorter than the pause between two attempts to change a role.
const FOLLOWED_MS: u64 = 1000;

/// The session of the leader, and less than `failover_after` for everything else.
const LOST_MACHINE_MS: u64 = 6900;

/// What happens in the first group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndFault {
    /// With durable writes, this server crashes. A new write waits for a moment, and gets no error.
    Crash(usize),
    /// The same for a primary with two replicas. The write also waits until the other one follows.
    CrashOfThree,
    /// With durable writes, this server and the leader are lost together (F-23).
    LostMachine(usize),
    /// A firewall refuses all observers, and the replica stays connected (F-24).
    Rejection,
    /// The primary crashes with a write that only its append-only file has, and restarts soon (F-25).
    QuickRestart,
}

impl EndFault {
    pub(crate) const SERVERS: [usize; 2] = [PRIMARY, REPLICA];
}

/// Runs a seed.
pub(crate) fn run_ended(seed: u64, fault: EndFault, defect: Option<Defect>) -> Report {
    set_defect(defect);
    run_site(seed, async |world| {
        let site = Site::start(Course::Failovers, None, Rc::clone(&world));
        site.stage.has_restarts.set(true);
        site.network.servers.iter().for_each(|server| server.is_append_only.set(true));
        site.stage.proxies.iter().for_each(|proxy| use_default_timeouts(proxy));
        site.start_all();
        site.create_product().await;
        if fault == EndFault::CrashOfThree {
            site.add_replica(SPARE, "").await;
        }
        site.watch_copies().await;
        if fault != EndFault::QuickRestart {
            operator::insist(&site, Order::SetDurability { mode: DurabilityMode::On }).await;
        }
        site.expect_writes(1).await;
        pause(SETTLE_MS + world.random.below(SETTLE_MS)).await;
        site.cause_end(fault).await;
        site.send(1, "GET", Action::Read).await;
        judge(&site.stage);
        format!("{fault:?}; {}", site.stage.counts)
    })
}

impl Site {
    async fn cause_end(&self, fault: EndFault) {
        let (world, leader) = (&self.stage.world, self.leading_dashboard().await);
        let begun_ms = world.elapsed_ms();
        let expect = |is_met: bool, limit_ms: u64| {
            let ms = world.elapsed_ms() - begun_ms;
            if !is_met || ms > limit_ms {
                world.violate("service", format_args!("a write after {ms} ms: {is_met}"));
            }
        };
        match fault {
            EndFault::Crash(server) => {
                self.server(server).stop(Disk::Current);
                pause(NOTICE_MS).await;
                return expect(self.send(1, "SET", self.new_write()).await, SHORT_MS);
            }
            EndFault::CrashOfThree => {
                self.server(PRIMARY).stop(Disk::Current);
                pause(NOTICE_MS).await;
                return expect(self.send(1, "SET", self.new_write()).await, FOLLOWED_MS);
            }
            EndFault::LostMachine(server) => {
                leader.crash();
                self.server(server).become_frozen(true);
                let is_met = self.send(1, "SET", self.new_write()).await
                    || self.send(1, "SET", self.new_write()).await;
                return expect(is_met, LOST_MACHINE_MS);
            }
            EndFault::Rejection => {
                self.firewall.rejects.set(true);
                let all = (0..PROXIES).chain(FIRST..FIRST + DASHBOARDS);
                self.drop_connections(all, &[Port::Server(PRIMARY)]);
                pause(SHORT_MS).await;
            }
            EndFault::QuickRestart => {
                self.server(REPLICA).is_isolated.set(true);
                self.expect_writes(1).await;
                self.server(PRIMARY).stop(Disk::Current);
                pause(SHORT_MS).await;
                self.network.servers[PRIMARY].start_again(Start::Primary).await;
            }
        }
        if let Some(takeover) = self.network.takeovers.borrow().first() {
            world.violate("choice", format_args!("the primary was replaced early: {takeover:?}"));
        }
    }
}
