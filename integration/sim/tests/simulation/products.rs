//! Products of Codis 1.9 and 2.0 in a coordinator: real members, an old proxy, and a dashboard that
//! migrates slots while members crash, join and lose their sessions.
//!
//! ```text
//!   operator ─► dashboard ─► slots, actions ─► coordinator ─► members, old proxy
//!                    ▲                              │
//!                    └──────── answers, fences ─────┘
//! ```
//! Rules: a running member is never marked offline. After each operation, successful or not, all
//! proxies use the same server for a slot. After the faults have ended, every operation can be
//! completed, and all members are online.

mod dashboard;
mod member;
mod old_proxy;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::Topology;
use coordinator::codis1::{Family, Paths, ProxyState, Server, ServerType, SlotStatus, Stored};
use coordinator::{Change, Coordinator, Lifetime, MemoryStore, Permissions, Timeouts};
use discovery::coordination::MembershipState;
use discovery::sim::{Defect, set_defect};
use routing::SlotId;
use tokio::time::{Instant, timeout};

use crate::driver::{Report, report_of};
use crate::proxy::running;
use crate::world::{World, pause};
use dashboard::{Dashboard, Failure, Flavour, slot_node};
use member::{Member, TIMEOUTS};
use old_proxy::OldProxy;

/// The name of the product.
const PRODUCT: &str = "sim";

/// Number of members that are online at the start. Sometimes another one joins.
const MEMBERS: usize = 2;

/// Number of operations per run.
const OPERATIONS: u64 = 5;

/// Maximum time that requests wait after the announcement of a migration that does not start.
const SETTLED_MS: u64 = 15_000;

/// Maximum duration of an operation, and until a member is online, without faults.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs a seed.
pub(crate) fn run(seed: u64, defect: Option<Defect>) -> Report {
    set_defect(defect);
    let report = report_of(seed, async |world| Product::start(world).await.run().await);
    discovery::sim::set_processes(None);
    set_defect(None);
    report
}

/// Returns the address of the only server of a group.
fn server_addr(group: i32) -> String {
    format!("10.0.0.{group}:6379")
}

/// The processes of the members.
struct Processes(Vec<Rc<Member>>);

impl discovery::sim::Processes for Processes {
    fn own_id(&self) -> i64 {
        self.0[running()].pid()
    }

    fn has_ended(&self, id: i64) -> bool {
        !self.0.iter().any(|member| member.pid() == id && member.is_running())
    }
}

struct Product {
    world: Rc<World>,
    store: MemoryStore,
    dashboard: Rc<Dashboard>,
    members: Vec<Rc<Member>>,
    old: Rc<OldProxy>,
    /// The slots that migrate.
    slots: Vec<SlotId>,
}

impl Product {
    async fn start(world: Rc<World>) -> Rc<Self> {
        let flavour = *world.random.choose(&[Flavour::Codis192, Flavour::Codis20]);
        world.event(format_args!("{flavour:?}"));
        let store = MemoryStore::new();
        // The sessions of the model never expire.
        let timeouts = Timeouts { session: Duration::from_secs(1_000_000), ..TIMEOUTS };
        let session = || -> Arc<dyn Coordinator> { Arc::new(store.connect(timeouts)) };
        let paths = Paths::new(Family::Codis, PRODUCT).unwrap();
        let dashboard = Dashboard::new(&world, session(), paths.clone(), flavour);
        for path in
            [paths.slots(), paths.actions(), paths.responses(), paths.group(1), paths.group(2)]
        {
            dashboard.session.create_directory(&path).await.unwrap();
        }
        for group in [1, 2] {
            let addr = server_addr(group);
            let server = Server { kind: ServerType::Primary, group_id: group, addr: addr.clone() };
            let path = paths.server(group.cast_unsigned(), &addr).unwrap();
            dashboard.put(&path, server.encode()).await;
        }
        let create = |slot| Change::Create {
            path: paths.slot(slot),
            data: slot_node(slot, SlotStatus::Online, 1, -1).encode(),
            lifetime: Lifetime::Persistent,
            permissions: Permissions::File,
        };
        let nodes: Vec<_> = SlotId::all().map(create).collect();
        dashboard.session.multi(&nodes).await.unwrap();
        let slots: Vec<_> = [7, 700].into_iter().filter_map(SlotId::new).collect();
        let old = OldProxy::start(&dashboard, session(), &slots).await;
        let topology = match flavour {
            Flavour::Codis192 => Topology::Codis1,
            Flavour::Codis20 => Topology::Codis2,
        };
        let members: Vec<_> =
            (0..=MEMBERS).map(|index| Member::new(index, &world, &store, topology)).collect();
        discovery::sim::set_processes(Some(Rc::new(Processes(members.clone()))));
        Rc::new(Self { world, store, dashboard, members, old, slots })
    }

    /// Runs the seed and returns a summary.
    async fn run(self: Rc<Self>) -> String {
        self.put_members_online().await;
        let mut failed = 0;
        for _ in 0..OPERATIONS {
            if !self.world.violations().is_empty() {
                break;
            }
            let random = &self.world.random;
            let slot = *random.choose(&self.slots);
            let to = 3 - self.dashboard.slot(slot).await.group_id;
            self.world.event(format_args!("slot {slot} migrates to group {to}"));
            let trouble = self.world.spawn(Rc::clone(&self).make_trouble());
            let moved = self.dashboard.move_slot(slot, to, random.below(3000)).await;
            self.world.event(format_args!("the operation has ended: {moved:?}"));
            failed += u64::from(moved.is_err());
            let _ = trouble.await;
            self.judge(&moved);
            pause(SETTLED_MS).await;
            self.compare_routes().await;
            if timeout(REPAIR_TIMEOUT, self.repair()).await.is_err() {
                self.world.violate("end", format_args!("the product cannot be repaired"));
            }
        }
        format!("{OPERATIONS} operations, {failed} failed")
    }

    /// Injects a fault during a migration.
    async fn make_trouble(self: Rc<Self>) {
        let random = &self.world.random;
        pause(random.below(5000)).await;
        let member = &self.members[random.index(MEMBERS)];
        match random.below(100) {
            0..45 => {
                member.end().await;
                pause(random.below(2000)).await;
                member.start();
            }
            45..80 => self.members[MEMBERS].start(),
            80..90 => {
                self.world.event(format_args!("the coordinator does not respond"));
                self.store.freeze();
                pause(random.below(4000)).await;
                self.store.thaw();
            }
            _ => member.lose_session(),
        }
    }

    /// Checks that no running member was marked offline.
    fn judge(&self, moved: &Result<(), Failure>) {
        if let Err(Failure::Silent(ids)) = moved {
            self.world.violate("members", format_args!("{ids:?} are running, but marked offline"));
        }
    }

    /// Checks that all proxies use the same server for a slot.
    async fn compare_routes(&self) {
        for slot in &self.slots {
            let mut servers = vec![("old".to_owned(), self.old.server_of(*slot))];
            for member in &self.members {
                servers.push((member.id(), member.server_of(*slot).await));
            }
            let mut serving: Vec<_> =
                servers.iter().filter_map(|(_, server)| server.clone()).collect();
            serving.dedup();
            if serving.len() > 1 {
                self.world.violate("routes", format_args!("slot {slot} is on {servers:?}"));
            }
        }
    }

    /// Repairs the product after a failure like an operator: stops proxies that are not online,
    /// completes migrations, and brings all members online.
    async fn repair(&self) {
        for member in &self.members {
            if member.membership().await.is_some_and(|state| state != MembershipState::Online) {
                member.stop().await;
            }
        }
        self.members[MEMBERS].stop().await;
        for slot in &self.slots {
            loop {
                let node = self.dashboard.slot(*slot).await;
                if node.state.status == SlotStatus::Online {
                    break;
                }
                let to = if node.state.status == SlotStatus::Migrate {
                    node.group_id
                } else {
                    3 - node.group_id
                };
                let moved = self.dashboard.move_slot(*slot, to, 100).await;
                self.world.event(format_args!("repair of slot {slot}: {moved:?}"));
                self.judge(&moved);
                pause(1000).await;
            }
        }
        self.put_members_online().await;
    }

    async fn put_members_online(&self) {
        for member in &self.members[..MEMBERS] {
            member.start();
            let deadline = Instant::now() + REPAIR_TIMEOUT;
            while member.membership().await != Some(MembershipState::Online) {
                if member.membership().await == Some(MembershipState::Waiting) {
                    self.dashboard.set_state(&member.id(), ProxyState::Online).await;
                }
                if Instant::now() > deadline {
                    self.world.violate("end", format_args!("{} is not online", member.id()));
                    return;
                }
                pause(500).await;
            }
        }
    }
}
