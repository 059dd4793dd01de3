use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use actors::worker::Lifecycle;
use coordinator::codis3::Stored as _;
use coordinator::{Change, Coordinator, Lifetime, Memory, MemoryStore, Node, Permissions};
use tokio::task::LocalSet;
use tokio::time::{Instant, timeout};

use super::*;
use crate::coordination::{Connecting, Contact, CoordinatorReport, MembershipState};

const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(1),
    call: Duration::from_secs(1),
    session: Duration::from_secs(10),
};

/// The limit for immediate reactions, shorter than any session.
const SOON: Duration = Duration::from_secs(1);

const LONG: Duration = Duration::from_secs(600);

/// A proxy that registers with a server in memory.
struct Stage {
    store: MemoryStore,
    /// Another session with the same server.
    other: Memory,
    lifecycle: Arc<Lifecycle>,
    deps: RefCell<Option<Dependencies>>,
    registration: OnceCell<JodisRegistration>,
    record: Jodis,
    path: NodePath,
    connects: Rc<Cell<usize>>,
    is_down: Rc<Cell<bool>>,
    session: Rc<RefCell<Option<Arc<Memory>>>>,
}

fn record(addr: &str) -> Jodis {
    Jodis {
        addr: addr.to_owned(),
        admin: "10.0.0.1:11080".to_owned(),
        start: format!("2026-11-20 07:39:58 +0000 UTC at {addr}"),
        state: "online".to_owned(),
        token: "5ce0".to_owned(),
    }
}

impl Stage {
    fn new(store: &MemoryStore, addr: &str) -> Self {
        Self::of(Kind::ZooKeeper, store, addr)
    }

    fn of(kind: Kind, store: &MemoryStore, addr: &str) -> Self {
        let (connects, is_down) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let session: Rc<RefCell<Option<Arc<Memory>>>> = Rc::default();
        let (counted, down, last) = (connects.clone(), is_down.clone(), session.clone());
        let server = store.clone();
        let connect = move || -> Connecting {
            counted.set(counted.get() + 1);
            let began = if down.get() {
                let (at, cause) = ("h:2181".to_owned(), "connection refused".to_owned());
                Err(CoordinatorError::Unreachable { at, cause })
            } else {
                let memory = Arc::new(server.connect(TIMEOUTS));
                last.replace(Some(memory.clone()));
                Ok(memory as Arc<dyn Coordinator>)
            };
            Box::pin(std::future::ready(began))
        };
        let lifecycle = Arc::new(Lifecycle::default());
        let deps = Dependencies {
            kind,
            addrs: "h:2181".to_owned(),
            connect: Rc::new(connect),
            lifecycle: lifecycle.clone(),
            log: Logger::root(slog::Discard, slog::o!()),
        };
        let record = record(addr);
        let path = Paths::new("demo").unwrap().jodis("5ce0", false).unwrap();
        Self {
            store: store.clone(),
            other: store.connect(TIMEOUTS),
            lifecycle,
            deps: RefCell::new(Some(deps)),
            registration: OnceCell::new(),
            record,
            path,
            connects,
            is_down,
            session,
        }
    }

    /// Starts the registration.
    fn run(&self) {
        let deps = self.deps.take().unwrap();
        let registration = JodisRegistration::spawn(self.path.clone(), &self.record, deps);
        assert!(self.registration.set(registration).is_ok());
    }

    fn report(&self) -> CoordinatorReport {
        self.registration.get().unwrap().status().report()
    }

    async fn leave(&self) {
        self.registration.get().unwrap().leave().await;
    }

    fn run_online(&self) {
        self.lifecycle.go_online();
        self.run();
    }

    fn other(&self) -> &dyn Coordinator {
        &self.other
    }

    /// Waits until the node meets a condition, and returns it.
    async fn node(
        &self,
        within: Duration,
        is_right: impl Fn(Option<&Node>) -> bool,
    ) -> Option<Node> {
        let wait = async {
            loop {
                let (node, watch) = self.other.watch(&self.path).await.unwrap();
                if is_right(node.as_ref()) {
                    return node;
                }
                watch.changed().await.unwrap();
            }
        };
        timeout(within, wait).await.expect("the node meets the condition in time")
    }

    /// Waits until the node is this proxy's.
    async fn registered(&self, within: Duration) -> Node {
        let data = self.record.encode();
        let node = self.node(within, |node| node.is_some_and(|node| node.data == data)).await;
        self.state(MembershipState::Online).await;
        node.unwrap()
    }

    /// Waits until the registration has this state.
    async fn state(&self, wanted: MembershipState) {
        let wait = async {
            while self.report().membership != wanted {
                tokio::task::yield_now().await;
            }
        };
        timeout(LONG, wait).await.unwrap();
    }

    /// Checks that the node does not change for a long time.
    async fn stays(&self) {
        let (_, watch) = self.other.watch(&self.path).await.unwrap();
        assert!(timeout(LONG, watch.changed()).await.is_err(), "the node has changed");
    }

    async fn put(&self, session: &dyn Coordinator, data: &str, lifetime: Lifetime) {
        session.create_directory(&self.path.parent().unwrap()).await.unwrap();
        session.create(&self.path, data, lifetime, Permissions::File).await.unwrap();
    }

    fn alarms(&self) -> Vec<String> {
        self.report().alarms.into_iter().map(|alarm| alarm.text).collect()
    }
}

async fn on_stage(scene: impl AsyncFnOnce(Stage)) {
    let stage = Stage::new(&MemoryStore::new(), "10.0.0.1:19000");
    LocalSet::new().run_until(scene(stage)).await;
}

#[tokio::test(start_paused = true)]
async fn a_proxy_registers_when_it_starts() {
    on_stage(async |stage| {
        stage.run();
        stage.stays().await;
        let report = stage.report();
        assert_eq!(report.membership, MembershipState::Waiting);
        assert_eq!((report.contact, report.node), (Contact::Connected, None));
        stage.lifecycle.go_online();
        let node = stage.registered(SOON).await;
        assert_eq!((node.stat.version.0, node.stat.lifetime), (0, Lifetime::Session));
        let above = stage.other().read(&stage.path.parent().unwrap()).await.unwrap().unwrap();
        assert_eq!((above.data.len(), above.stat.lifetime), (0, Lifetime::Persistent));
        let report = stage.report();
        assert_eq!(report.node.as_deref(), Some("/jodis/demo/proxy-5ce0"));
        assert_eq!((report.sessions, report.alarm_count), (1, 0));
        stage.stays().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_node_of_a_predecessor_is_replaced_immediately() {
    on_stage(async |stage| {
        let predecessor = stage.store.connect(Timeouts { session: LONG, ..TIMEOUTS });
        stage.put(&predecessor, "{}", Lifetime::Session).await;
        stage.run_online();
        stage.registered(SOON).await;
        assert_eq!(stage.alarms(), [""; 0]);
    })
    .await;
}

/// The same for a coordinator that deletes and creates in two steps.
#[tokio::test(start_paused = true)]
async fn the_node_of_a_predecessor_is_replaced_in_two_steps() {
    let store = MemoryStore::new();
    let scene = async {
        let stage = Stage::of(Kind::Etcd, &store, "10.0.0.1:19000");
        let predecessor = store.connect(Timeouts { session: LONG, ..TIMEOUTS });
        stage.put(&predecessor, "{}", Lifetime::Session).await;
        stage.run_online();
        stage.registered(SOON).await;
        stage.stays().await;
    };
    LocalSet::new().run_until(scene).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_or_changed_node_is_repaired_immediately() {
    on_stage(async |stage| {
        stage.run_online();
        stage.registered(SOON).await;
        stage.other().delete(&stage.path, None).await.unwrap();
        stage.registered(SOON).await;
        stage.stays().await;
        stage.other().set(&stage.path, "nonsense", None).await.unwrap();
        stage.registered(SOON).await;
        stage.stays().await;
        // Another client replaces it with a persistent node.
        let delete = Change::Delete { path: stage.path.clone(), version: None };
        let create = Change::Create {
            path: stage.path.clone(),
            data: b"mine".to_vec(),
            lifetime: Lifetime::Persistent,
            permissions: Permissions::File,
        };
        stage.other.multi(&[delete, create]).await.unwrap();
        let node = stage.registered(SOON).await;
        assert_eq!(node.stat.lifetime, Lifetime::Session);
        assert_eq!((stage.connects.get(), stage.alarms()), (1, Vec::new()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_deleted_repeatedly_is_repaired_more_slowly() {
    on_stage(async |stage| {
        stage.run_online();
        let started = Instant::now();
        let mut times = 0;
        while started.elapsed() < Duration::from_secs(60) {
            stage.registered(LONG).await;
            stage.other().delete(&stage.path, None).await.unwrap();
            times += 1;
        }
        assert!((12..=40).contains(&times), "{times} times");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_replaced_immediately() {
    on_stage(async |stage| {
        stage.run_online();
        let first = stage.registered(SOON).await;
        stage.stays().await;
        let session = stage.session.borrow().clone().unwrap();
        stage.store.expire(&session);
        drop(session);
        let second = stage.registered(TIMEOUTS.session).await;
        assert!(second.stat.created > first.stat.created);
        assert_eq!(stage.report().sessions, 2);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_coordinator_is_retried_every_few_seconds_and_raises_an_alarm() {
    on_stage(async |stage| {
        stage.is_down.set(true);
        stage.run_online();
        stage.stays().await;
        let report = stage.report();
        assert_eq!(report.membership, MembershipState::Unregistered);
        assert_eq!(report.contact, Contact::Connecting);
        assert!(stage.alarms()[0].contains("`h:2181`: connection refused"), "{report:?}");
        let tries = stage.connects.get();
        assert!((120..=250).contains(&tries), "{tries} tries in ten minutes");
        stage.is_down.set(false);
        stage.registered(Duration::from_secs(5)).await;
        assert_eq!(stage.alarms(), [""; 0]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_does_not_answer_raises_an_alarm_after_a_delay() {
    on_stage(async |stage| {
        stage.store.freeze();
        stage.run_online();
        let pass = async |seconds| {
            let never = std::future::pending::<()>();
            let _ = timeout(Duration::from_secs(seconds), never).await;
        };
        pass(3).await;
        assert_eq!(stage.alarms(), [""; 0]);
        pass(6).await;
        assert!(stage.alarms()[0].starts_with("no answer from the"), "{:?}", stage.alarms());
        stage.store.thaw();
        stage.registered(TIMEOUTS.session).await;
        assert_eq!(stage.alarms(), [""; 0]);
    })
    .await;
}

/// Goal: two live proxies with the same token do not replace each other's node forever. Method: the second
/// one takes the node, and then nothing changes until it ends.
#[tokio::test(start_paused = true)]
async fn of_two_proxies_with_the_same_token_the_last_one_is_registered() {
    on_stage(async |first| {
        first.run_online();
        first.registered(SOON).await;
        let second = Stage::new(&first.store, "10.0.0.2:19000");
        second.run_online();
        second.registered(SOON).await;
        first.state(MembershipState::Unregistered).await;
        second.stays().await;
        assert_eq!(second.alarms(), [""; 0]);
        let alarms = first.alarms();
        assert!(alarms[0].starts_with("another proxy, at `10.0.0.2:19000`, is"), "{alarms:?}");
        assert_eq!(first.report().node, None);
        second.leave().await;
        first.registered(SOON).await;
        assert_eq!(first.alarms(), [""; 0]);
        first.stays().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_leaves_deletes_its_node() {
    on_stage(async |stage| {
        stage.run_online();
        stage.registered(SOON).await;
        stage.leave().await;
        assert!(stage.other.read(&stage.path).await.unwrap().is_none());
        assert_eq!(stage.report().membership, MembershipState::Leaving);
        stage.stays().await;
        stage.leave().await;
        assert_eq!(stage.connects.get(), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_is_drained_deletes_its_node() {
    on_stage(async |stage| {
        stage.run_online();
        stage.registered(SOON).await;
        stage.lifecycle.drain();
        stage.node(SOON, |node| node.is_none()).await;
        stage.stays().await;
        stage.leave().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_hangs_does_not_delay_the_shutdown() {
    on_stage(async |stage| {
        stage.run_online();
        stage.registered(SOON).await;
        stage.store.freeze();
        let began = Instant::now();
        stage.leave().await;
        assert!(began.elapsed() <= Duration::from_secs(2), "{:?}", began.elapsed());
        stage.store.thaw();
        // The node disappears when the session expires.
        stage.node(TIMEOUTS.session * 2, |node| node.is_none()).await;
        stage.stays().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_has_not_started_leaves_no_node() {
    on_stage(async |stage| {
        stage.run();
        stage.leave().await;
        stage.lifecycle.go_online();
        stage.stays().await;
        assert!(stage.other.list(&NodePath::root()).await.unwrap().unwrap().is_empty());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_address_that_clients_cannot_use_raises_an_alarm() {
    LocalSet::new()
        .run_until(async {
            let stage = Stage::new(&MemoryStore::new(), "[2001:db8::1]:19000");
            stage.run();
            assert!(stage.alarms()[0].contains("`[2001:db8::1]:19000`"), "{:?}", stage.alarms());
        })
        .await;
}

#[test]
fn the_path_is_the_same_as_in_codis() {
    let check = |config: &Config, expected: Option<&str>| {
        let path = node_path(config, "5ce0").unwrap();
        assert_eq!(path.as_ref().map(NodePath::as_str), expected);
    };
    let product_name = "demo".to_owned();
    let mut config = Config { product_name, jodis_name: "zk".to_owned(), ..Config::default() };
    check(&config, None);
    config.jodis_addr = "h:2181".to_owned();
    check(&config, Some("/jodis/demo/proxy-5ce0"));
    config.jodis_compatible = true;
    check(&config, Some("/zk/codis/db_demo/proxy/5ce0"));
    config.topology = Topology::Codis2;
    check(&config, None);
    assert_eq!(kind_of("zookeeper").unwrap(), Kind::ZooKeeper);
    assert_eq!(kind_of("etcd").unwrap(), Kind::Etcd);
    assert!(kind_of("filesystem").is_err());
}
