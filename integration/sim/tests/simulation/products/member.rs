//! A real member of a product as a process: its membership task and its slots, without workers.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, Addr};
use actors::topology::{QuerySlots, TopologyActor};
use actors::worker::Shared;
use config::{Config, Topology};
use coordinator::{Coordinator, Memory, MemoryStore, NodePath, Timeouts};
use discovery::codis1_membership::{MemberDependencies, Membership};
use discovery::coordination::{Connect, MembershipState};
use routing::{SlotId, SlotTable};
use tokio::task::{JoinHandle, LocalSet, yield_now};

use super::PRODUCT;
use crate::log::log;
use crate::proxy::{Process, commands, settings};
use crate::world::{World, pause};

/// The default of ZooKeeper clients.
pub(super) const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    call: Duration::from_secs(5),
    session: Duration::from_secs(30),
};

/// The interface of a running member.
#[derive(Clone)]
struct Interface {
    topology: Addr<TopologyActor>,
    membership: Rc<Membership>,
    shared: Arc<Shared>,
}

struct Running {
    interface: Rc<RefCell<Option<Interface>>>,
    tasks: JoinHandle<()>,
}

/// See the module.
pub(super) struct Member {
    index: usize,
    world: Rc<World>,
    store: MemoryStore,
    topology: Topology,
    running: RefCell<Option<Running>>,
    /// The latest session.
    session: Rc<RefCell<Weak<Memory>>>,
    /// The latest process id. Each start has a new one.
    pid: Cell<i64>,
}

impl Member {
    pub(super) fn new(
        index: usize,
        world: &Rc<World>,
        store: &MemoryStore,
        topology: Topology,
    ) -> Rc<Self> {
        Rc::new(Self {
            index,
            world: Rc::clone(world),
            store: store.clone(),
            topology,
            running: RefCell::default(),
            session: Rc::default(),
            pid: Cell::new(0),
        })
    }

    pub(super) fn id(&self) -> String {
        format!("p{}", self.index)
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.borrow().is_some()
    }

    /// The process that runs now.
    pub(super) fn pid(&self) -> i64 {
        self.pid.get()
    }

    pub(super) fn start(self: &Rc<Self>) {
        if self.is_running() {
            return;
        }
        self.pid.set(self.pid.get() + 100 + i64::try_from(self.index).unwrap());
        self.world.event(format_args!("member {} starts as {}", self.index, self.pid.get()));
        let interface = Rc::new(RefCell::new(None));
        let tasks = LocalSet::new();
        let (me, opened) = (Rc::clone(self), Rc::clone(&interface));
        tasks.spawn_local(async move {
            let made = me.start_actors();
            opened.replace(Some(made.clone()));
            // Shuts down like the real proxy.
            while !made.shared.lifecycle.is_closed() {
                pause(50).await;
            }
            made.membership.leave().await;
            me.world.event(format_args!("member {} has left", me.index));
            let (world, me) = (Rc::clone(&me.world), Rc::clone(&me));
            world.spawn(async move { me.end().await });
        });
        let tasks = self.world.spawn(Process::new(self.index, tasks));
        self.running.replace(Some(Running { interface, tasks }));
    }

    fn start_actors(&self) -> Interface {
        let config = Config {
            topology: self.topology,
            product_name: PRODUCT.to_owned(),
            proxy_id: self.id(),
            coordinator_addr: "memory".to_owned(),
            coordinator_session_timeout: TIMEOUTS.session,
            ..Config::default()
        };
        let fill_timeout = config.fill_timeout;
        let listen = format!("10.1.1.{}:19000", self.index + 1).parse().unwrap();
        let shared = Shared::new(settings(config), commands(), 1, listen);
        let shared = Arc::new(shared);
        let topology = TopologyActor::new(SlotTable::offline(), fill_timeout, log()).start();
        let (starts, pid) = (Cell::new(0), self.pid.get());
        let (world, index) = (Rc::clone(&self.world), self.index);
        let deps = MemberDependencies {
            shared: Arc::clone(&shared),
            topology: topology.clone(),
            connect: connect(self.store.clone(), Rc::clone(&self.session)),
            addr: listen.to_string(),
            debug_var_addr: format!("10.1.1.{}:11080", self.index + 1),
            is_own_host: true,
            start_at: Rc::new(move || format!("{pid}.{}", starts.replace(starts.get() + 1))),
            fail: Rc::new(move |why| {
                world.violate("members", format_args!("member {index} has failed: {why}"));
            }),
            log: log(),
        };
        let membership = Rc::new(Membership::start(deps).unwrap());
        Interface { topology, membership, shared }
    }

    /// Kills the process. Its session remains until it expires.
    pub(super) async fn end(&self) {
        let Some(running) = self.running.take() else {
            return;
        };
        self.world.event(format_args!("member {} ends", self.index));
        // A session is not closed if it is dropped while the store is frozen.
        self.store.freeze();
        running.tasks.abort();
        let _ = running.tasks.await;
        for _ in 0..10 {
            yield_now().await;
        }
        self.store.thaw();
    }

    /// Expires the session of the member.
    pub(super) fn lose_session(&self) {
        if let Some(session) = self.session.borrow().upgrade() {
            self.world.event(format_args!("member {} loses its session", self.index));
            self.store.expire(&session);
        }
    }

    /// Stops the proxy as with a signal, and waits for its end.
    pub(super) async fn stop(&self) {
        if let Some(interface) = self.interface() {
            interface.shared.lifecycle.stop();
        }
        while self.is_running() {
            pause(100).await;
        }
    }

    fn interface(&self) -> Option<Interface> {
        self.running.borrow().as_ref()?.interface.borrow().clone()
    }

    pub(super) async fn membership(&self) -> Option<MembershipState> {
        Some(self.interface()?.membership.status().report().membership)
    }

    /// Returns the server for requests of a slot. `None` if they wait or the proxy is not running.
    pub(super) async fn server_of(&self, slot: SlotId) -> Option<String> {
        let interface = self.interface()?;
        let table = interface.topology.send(QuerySlots).await.ok()?;
        let assignment = table.assignment(slot);
        let is_serving = interface.shared.lifecycle.is_online() && !assignment.is_locked;
        assignment.primary.as_ref().filter(|_| is_serving).map(ToString::to_string)
    }
}

fn connect(store: MemoryStore, last: Rc<RefCell<Weak<Memory>>>) -> Connect {
    Rc::new(move || {
        let (store, last) = (store.clone(), Rc::clone(&last));
        Box::pin(async move {
            let session = Arc::new(store.connect(TIMEOUTS));
            // A frozen store does not create sessions.
            session.read(&NodePath::root()).await?;
            last.replace(Arc::downgrade(&session));
            Ok(session as Arc<dyn Coordinator>)
        })
    })
}
