//! Servers that come back changed, and the rules for them.
//!
//! | rule     | what must hold                                                                                 |
//! |----------|------------------------------------------------------------------------------------------------|
//! | `copies` | the last copy of a replicated write is only destroyed with a confirmation, or if nothing could prevent it |
//! | `repair` | after all faults, each group becomes correct by itself or by the remedies of its problems        |

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use admin_api::problems::ProblemKind;
use dashboard::stored::{PromotingState, SyncState};
use dashboard::{Order, ProductOverview};

use super::process::Lost;
use super::{Course, GROUPS, SERVERS, Site, operator};
use crate::client::Client;
use crate::history::Action;
use crate::server::{Cause, Destruction, Disk, Sender, Server, Start};
use crate::world::pause;

/// The default of Redis 7, in seconds.
const SYNC_DELAY: u64 = 5;

const STEPS: u64 = 450;
const STEP_MS: u64 = 100;

/// The longest time until a server starts again.
const STOPPED_MS_MAX: u64 = 20_000;

/// The longest delay of a change of a role, or of its reply: longer than a dashboard waits.
const LATE_MS_MAX: u64 = 6000;

/// The time in which a leader must stop a synchronization that would destroy data.
const REACTION_MS: u64 = 3000;

/// The time for a failover or a repair, and for the full synchronization that follows.
const REPAIR_MS: u64 = 20_000;

/// A problem that stays until an operator has read it. It does not mean that a group is wrong.
const LOST_DATA: ProblemKind = ProblemKind::LostData;

/// What the rules need to know about a run.
#[derive(Default)]
pub(super) struct Record {
    /// One for each [`STEP_MS`].
    samples: RefCell<Vec<Sample>>,
    /// The servers whose data an operator has given up, and when, in milliseconds.
    released: RefCell<Vec<(usize, u64)>>,
    /// The new replicas whose order has failed. The server may be stored without its confirmation.
    pub(super) interrupted: RefCell<Vec<String>>,
    /// The number of faults that have not ended.
    pending: Cell<usize>,
}

/// An order that a problem offers, and the primary that the group has at that time.
#[derive(Debug, PartialEq)]
struct Remedy {
    order: Order,
    primary: String,
}

/// What a dashboard could do at one time.
struct Sample {
    ms: u64,
    /// The session of the leader, if it runs and reaches the servers and the coordinator.
    leader: Option<u64>,
    /// Whether each server answers and has loaded its data.
    is_ready: [bool; SERVERS],
}

impl Site {
    /// Chooses the files of the servers, and perhaps gives a second replica to the first group.
    pub(super) async fn prepare_restarts(self: &Rc<Self>) {
        let (random, servers) = (&self.stage.world.random, &self.network.servers);
        if random.percent(50) {
            let (addr, datacenter) = (servers[SERVERS - 1].addr.to_string(), String::new());
            operator::insist(self, Order::AddReplica { group: 1, addr, datacenter }).await;
        }
        let (_, overview) = operator::leader(self).await.expect("a dashboard leads");
        let append_only_percent = *random.choose(&[0, 0, 50, 100]);
        for server in servers {
            let group = overview.product.group_of_server(server.addr.as_str());
            server.group.set(group.map_or(0, |group| group.id));
            server.is_append_only.set(random.percent(append_only_percent));
        }
        self.watch_copies().await;
    }

    /// Gives the servers the default diskless delay when all groups are correct, and begins the record.
    pub(super) async fn watch_copies(self: &Rc<Self>) {
        for group in 1..=GROUPS {
            self.await_repair(group).await;
        }
        self.network.servers.iter().for_each(|server| server.sync_delay.set(SYNC_DELAY));
        let site = Rc::clone(self);
        self.stage.world.spawn(async move {
            loop {
                site.take_sample();
                pause(STEP_MS).await;
            }
        });
    }

    fn take_sample(&self) {
        let leader = self.dashboards.iter().find(|one| one.session_id.get() == self.leader.get());
        let leader = leader.filter(|one| {
            one.responds() && !one.has_lost_coordinator.get() && !one.has_lost(Lost::Servers)
        });
        let servers = &self.network.servers;
        self.record.samples.borrow_mut().push(Sample {
            ms: self.stage.world.elapsed_ms(),
            leader: leader.map(|one| one.session_id.get()),
            is_ready: std::array::from_fn(|at| servers[at].answers() && !servers[at].is_loading()),
        });
    }

    /// Causes faults, and waits until they have ended.
    pub(super) async fn restart_servers(self: &Rc<Self>) {
        let random = &self.stage.world.random;
        // Few faults show whether a single one is repaired; many reach their combinations.
        let per_mille = *random.choose(&[6, 15, 30]);
        for _ in 0..STEPS {
            pause(STEP_MS).await;
            let server = random.choose(&self.network.servers);
            if random.percent(4) {
                server.save();
            }
            if random.below(1000) < per_mille {
                self.change_server(server);
            }
        }
        while self.record.pending.get() > 0 {
            pause(STEP_MS).await;
        }
        for server in &self.network.servers {
            server.hangs_before_role.set(false);
            server.role_reply_delay_ms.set(0);
        }
    }

    fn change_server(self: &Rc<Self>, server: &Rc<Server>) {
        let (random, servers) = (&self.stage.world.random, &self.network.servers);
        if random.percent(30) {
            self.break_dashboard(random.choose(&self.dashboards), random.below(2000));
        }
        if random.percent(30) {
            self.delay_role(Rc::clone(random.choose(servers)));
        }
        if server.is_stopped() || server.is_loading() {
            return;
        }
        let primary = servers.iter().find(|primary| server.replicates(primary));
        let other = &servers[(server.index + 1 + random.index(SERVERS - 1)) % SERVERS];
        match (random.below(100), primary) {
            // Swaps the roles.
            (0..20, Some(primary)) => {
                server.lead(Sender::Fault);
                primary.follow(server, Sender::Fault);
            }
            (20..35, Some(_)) => server.follow(other, Sender::Fault),
            (35..45, Some(_)) => server.lead(Sender::Fault),
            _ => self.restart(Rc::clone(server), other.index),
        }
    }

    fn restart(self: &Rc<Self>, server: Rc<Server>, other: usize) {
        let random = &self.stage.world.random;
        let peer = (server.index + usize::from(GROUPS)) % (2 * usize::from(GROUPS));
        let (peer, other) = (Start::ReplicaOf(peer), Start::ReplicaOf(other));
        let start = *random.choose(&[
            Start::Rewritten,
            Start::Rewritten,
            Start::Primary,
            Start::Primary,
            peer,
            other,
        ]);
        let ms = random.below(*random.choose(&[500, 5000, STOPPED_MS_MAX]));
        server.stop(*random.choose(&[Disk::Empty, Disk::Old, Disk::Current]));
        self.spawn_fault(async move {
            pause(ms).await;
            server.start_again(start).await;
        });
    }

    /// Delays the next change of a server's role, or its reply.
    fn delay_role(self: &Rc<Self>, server: Rc<Server>) {
        let ms = self.stage.world.random.below(LATE_MS_MAX);
        if self.stage.world.random.percent(50) {
            return server.role_reply_delay_ms.set(ms);
        }
        server.hangs_before_role.set(true);
        self.stage.world.spawn(async move {
            while server.hangs_before_role.get() {
                pause(STEP_MS).await;
            }
            pause(ms).await;
            server.become_frozen(false);
        });
    }

    fn spawn_fault(self: &Rc<Self>, fault: impl Future<Output = ()> + 'static) {
        let site = Rc::clone(self);
        site.record.pending.update(|count| count + 1);
        self.stage.world.spawn(async move {
            fault.await;
            site.record.pending.update(|count| count - 1);
        });
    }

    /// Executes remedies until all groups are correct. Each server may need one.
    ///
    /// No order may be needed twice for the same primary. But if the operator lets a server follow the
    /// primary and then promotes another copy, that server is kept again and needs a second order.
    pub(super) async fn repair_groups(self: &Rc<Self>) {
        for group in 1..=GROUPS {
            let mut executed = Vec::new();
            while let Some(defect) = self.await_repair(group).await {
                let overview = operator::leader(self).await.map(|(_, overview)| overview);
                let remedy = overview.as_ref().and_then(|overview| remedy_of(overview, group));
                let is_new =
                    |remedy: &Remedy| executed.len() < SERVERS && !executed.contains(remedy);
                let Some(remedy) = remedy.filter(is_new) else {
                    let problems = overview.map(|overview| overview.problems);
                    let what =
                        format_args!("group {group}: {defect}, after {executed:?}: {problems:?}");
                    return self.stage.world.violate("repair", what);
                };
                self.execute_remedy(&remedy.order).await;
                executed.push(remedy);
            }
        }
    }

    /// Gives up the writes that the dashboard keeps on a server after a failover, or after an interrupted order.
    pub(super) async fn release_kept_servers(&self) {
        let has_failovers = matches!(self.course, Course::Failovers | Course::MovingFailovers);
        let interrupted = self.record.interrupted.take();
        let is_expected = |order: &&Order| {
            has_failovers
                || matches!(order, Order::Synchronize { addr } if interrupted.contains(addr))
        };
        let Some((_, overview)) = operator::leader(self).await else { return };
        let problems =
            overview.problems.iter().filter(|problem| problem.kind == ProblemKind::OnlyCopy);
        let orders = problems.filter_map(|problem| Some(&problem.choices.first()?.order));
        for order in orders.filter(is_expected) {
            self.execute_remedy(order).await;
        }
    }

    /// Confirms the order only if the dashboard requires it.
    async fn execute_remedy(&self, order: &Order) {
        let Some((leader, overview)) = operator::leader(self).await else { return };
        let Some(risk) = operator::risk_of(self, &leader, order.clone()).await else { return };
        let servers = overview.product.groups().flat_map(|group| &group.servers);
        let addrs = servers.map(|server| &server.addr).filter(|other| match order {
            Order::Synchronize { addr } => {
                *other == addr || risk.contains(&format!("{other} would delete"))
            }
            Order::Promote { group, addr } => {
                let own = overview.product.group_of_server(other);
                *other != addr && own.is_some_and(|own| own.id == *group)
            }
            _ => false,
        });
        let now = self.stage.world.elapsed_ms();
        let released = addrs.filter_map(|addr| self.network.server(addr));
        self.record.released.borrow_mut().extend(released.map(|server| (server.index, now)));
        operator::execute(self, &leader, order.clone(), true).await;
    }

    /// Waits until a group is correct. Otherwise returns what is wrong.
    async fn await_repair(&self, group: u16) -> Option<String> {
        let deadline = self.stage.world.elapsed_ms() + REPAIR_MS;
        loop {
            let defect = match operator::leader(self).await {
                Some((_, overview)) => self.defect_of(&overview, group),
                None => Some("no dashboard leads".to_owned()),
            };
            if defect.is_none() || self.stage.world.elapsed_ms() > deadline {
                return defect;
            }
            pause(1000).await;
        }
    }

    /// How the servers of a group differ from the product, or what the dashboard reports although they do not.
    fn defect_of(&self, overview: &ProductOverview, id: u16) -> Option<String> {
        let group = overview.product.group(id).expect("the group exists");
        let server = |addr: &str| self.network.server(addr).expect("a known server");
        let primary = server(&group.servers[0].addr);
        if primary.is_replica() || group.promoting.state != PromotingState::Nothing {
            return Some(format!("server {} is not its primary", primary.index));
        }
        for replica in &group.servers[1..] {
            if !server(&replica.addr).replicates(primary)
                || replica.action.state != SyncState::Synced
            {
                return Some(format!("{replica:?} does not follow server {}", primary.index));
            }
        }
        let mut problems = overview.problems.iter().filter(|one| one.group == Some(id));
        let problem = problems.find(|one| !one.is_warning && one.kind != LOST_DATA);
        problem.map(|problem| format!("its roles are correct, but: {}", problem.text))
    }

    /// Checks that every proxy accepts writes for both groups.
    pub(super) async fn write_to_all_groups(&self) {
        let registers =
            self.stage.keys.iter().enumerate().filter(|(_, key)| key.database == 0 && !key.is_list);
        for ((key, _), proxy) in registers.zip(self.stage.proxies.iter().cycle()) {
            let client = Client::new(0, Rc::clone(&self.stage));
            client.send_one(proxy, "SET", key, Action::Write("last".to_owned())).await;
        }
    }

    /// Checks the rule `copies`, and returns a summary.
    pub(super) fn check_copies(&self) -> String {
        let mut excuses = Vec::new();
        let destructions = self.network.copies.borrow().destructions.clone();
        for destruction in destructions {
            match self.excuse(&destruction) {
                Some(excuse) => excuses.push(excuse),
                None => self.stage.world.violate("copies", format_args!("{destruction:?}")),
            }
        }
        format!(
            "{} confirmations, last copies lost: {excuses:?}",
            self.record.released.borrow().len()
        )
    }

    /// Why the dashboards are not to blame.
    fn excuse(&self, destruction: &Destruction) -> Option<&'static str> {
        let Destruction { server, cause, at_ms, alone_ms, .. } = *destruction;
        let Cause::Synchronization { primary, ordered_ms, since_ms } = cause else {
            return Some("by a restart");
        };
        if self.record.released.borrow().iter().any(|(one, ms)| *one == server && *ms <= at_ms) {
            return Some("confirmed");
        }
        let samples = self.record.samples.borrow();
        // A dashboard has sent the server to a primary that lacked these writes, while no other server had them.
        if ordered_ms.is_some_and(|ms| ms >= alone_ms) {
            return None;
        }
        let window = since_ms.max(alone_ms)..at_ms;
        let samples: Vec<_> = samples.iter().filter(|one| window.contains(&one.ms)).collect();
        let able =
            |one: &Sample| one.leader.filter(|_| one.is_ready[server] && one.is_ready[primary]);
        let mut terms = samples.chunk_by(|one, next| able(one) == able(next));
        let had_time = terms.any(|term| {
            able(term[0]).is_some() && term[term.len() - 1].ms - term[0].ms >= REACTION_MS
        });
        (!had_time).then_some("no leader had the time")
    }
}

/// The first remedy for a group, or the first choice of a problem that has none.
fn remedy_of(overview: &ProductOverview, group: u16) -> Option<Remedy> {
    let problems = overview.problems.iter().filter(|one| one.group == Some(group));
    let mut problems = problems.filter(|one| !one.is_warning && one.kind != LOST_DATA);
    let offered =
        problems.find_map(|problem| problem.remedy.as_ref().or(problem.choices.first()))?;
    let primary = overview.product.group(group)?.servers.first()?.addr.clone();
    Some(Remedy { order: offered.order.clone(), primary })
}
