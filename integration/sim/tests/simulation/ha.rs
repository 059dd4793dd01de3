//! The real `keyway ha` replaces a primary of Codis 2.0 while proxies have left stale fences (F-9).
//!
//! ```text
//!   keyway ha ── groups, proxies, promote, remove_fence ──► a model of the old dashboard ── SLAVEOF ──► replica
//!       ├── PING, INFO ──► primary, replica
//!       └── connect ──► the ports of the proxies
//! ```
//!
//! The old dashboard confirms a promotion if the online proxies are those with a fence. So a proxy that runs without its
//! fence would use the old primary unnoticed. The seed determines the state of each proxy, and when its process ends.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use admin_api::http::{HttpError, Response};
use admin_api::sim::AdminRequest;
use config::Secret;
use dashboard::{HaSettings, OldDashboardClient, replace_dead_primaries};
use net::Credentials;
use net::memory::PendingConnection;
use routing::BackendAddr;
use serde_json::{Value, json};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::oneshot;

use crate::driver::{Report, report_of};
use crate::log::log;
use crate::server::{Kind, Network, Sender};
use crate::world::{World, pause};

const DASHBOARD: &str = "10.1.2.1:18087";

const PROXIES: usize = 2;

/// The longest time until the process of a proxy ends.
const LIFE_MS_MAX: u64 = 30_000;

/// Longer than the next attempt of `keyway ha` takes.
const REST_MS: u64 = 15_000;

/// A check of `keyway ha` that is switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Open ports refuse connections.
    UncheckedPort,
    /// A machine that does not answer counts as one that refuses connections.
    TimeoutAsRefusal,
    /// The dashboard lists no proxies.
    UncheckedRegistration,
}

/// The state of a proxy that has a fence, but is not online.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It has lost its session, and still serves clients.
    Expired,
    /// The same, and only its clients and the servers reach its machine.
    Isolated,
    /// It is registered, and has not opened its port yet.
    Starting,
    Dead,
}

struct OldProxy {
    addr: String,
    state: Cell<State>,
    has_fence: Cell<bool>,
}

struct Site {
    world: Rc<World>,
    network: Rc<Network>,
    proxies: Vec<OldProxy>,
    defect: Option<Defect>,
    /// The dashboard has stored the promotion.
    is_stored: Cell<bool>,
    /// It has also notified the proxies.
    is_confirmed: Cell<bool>,
    /// Connections to an isolated machine.
    unanswered: RefCell<Vec<oneshot::Sender<DuplexStream>>>,
}

/// Runs a seed.
pub(crate) fn run(seed: u64, defect: Option<Defect>) -> Report {
    let report = report_of(seed, async |world| Site::start(world, defect).run().await);
    admin_api::sim::set_network(None);
    report
}

impl Site {
    fn start(world: Rc<World>, defect: Option<Defect>) -> Rc<Self> {
        let states = [State::Expired, State::Isolated, State::Starting, State::Dead];
        let proxy = |index| OldProxy {
            addr: format!("10.1.1.{index}:19000"),
            state: Cell::new(*world.random.choose(&states)),
            has_fence: Cell::new(true),
        };
        let site = Rc::new(Self {
            network: Network::start(&world, 2, Kind::Stock),
            proxies: (1..=PROXIES).map(proxy).collect(),
            defect,
            is_stored: Cell::default(),
            is_confirmed: Cell::default(),
            unanswered: RefCell::default(),
            world,
        });
        let shared = Rc::clone(&site);
        net::memory::set_connector(Some(Box::new(move |addr| shared.connect(addr))));
        let shared = Rc::clone(&site);
        admin_api::sim::set_network(Some(Box::new(move |request| {
            Box::pin(Rc::clone(&shared).respond(request))
        })));
        site
    }

    async fn run(self: Rc<Self>) -> String {
        let (primary, replica) = (&self.network.servers[0], &self.network.servers[1]);
        replica.follow(primary, Sender::Dashboard);
        self.world.spawn(async { match replace_dead_primaries(settings(), log()).await {} });
        pause(1000 + self.world.random.below(3000)).await;
        primary.become_frozen(true);
        for proxy in &self.proxies {
            pause(self.world.random.below(LIFE_MS_MAX)).await;
            let state = proxy.state.replace(State::Dead);
            self.world.event(format_args!("the proxy {} ends: {state:?}", proxy.addr));
        }
        pause(REST_MS).await;
        if !self.is_confirmed.get() || replica.is_replica() {
            self.world.violate("end", format_args!("the promotion is incomplete"));
        }
        format!("{} events", self.world.position())
    }

    fn connect(&self, addr: &BackendAddr) -> PendingConnection {
        let (answer, answered) = oneshot::channel();
        if let Some(server) = self.network.server(addr.as_str()) {
            server.connect("keyway ha".to_owned(), answer);
        } else if let Some(proxy) = self.proxies.iter().find(|one| one.addr == addr.as_str()) {
            match proxy.state.get() {
                State::Expired if self.defect != Some(Defect::UncheckedPort) => {
                    drop(answer.send(duplex(1).0));
                }
                State::Isolated if self.defect != Some(Defect::TimeoutAsRefusal) => {
                    self.unanswered.borrow_mut().push(answer);
                }
                _ => drop(answer),
            }
        }
        answered
    }

    async fn respond(self: Rc<Self>, request: AdminRequest) -> Result<Response, HttpError> {
        self.world.delay().await;
        if request.addr != DASHBOARD {
            return Err(HttpError::Connect("connection refused".to_owned()));
        }
        let (status, body) = match request.path.as_str() {
            "/api/server_groups" => (200, self.groups().to_string()),
            "/api/proxy/list" => (200, self.registered().to_string()),
            "/api/server_group/1/promote" => self.promote(),
            "/api/remove_fence" => (200, self.remove_fences()),
            _ => panic!("unexpected request: {request:?}"),
        };
        self.world.event(format_args!("dashboard: {}: {status} {body}", request.path));
        self.world.delay().await;
        Ok(Response { status, body: body.into_bytes().into() })
    }

    fn groups(&self) -> Value {
        let kinds = if self.is_stored.get() { ["offline", "master"] } else { ["master", "slave"] };
        let servers = self.network.servers.iter().zip(kinds);
        let servers = servers.map(|(one, kind)| json!({"type": kind, "addr": one.addr.as_str()}));
        json!([{"id": 1, "product_name": "sim", "servers": servers.collect::<Value>()}])
    }

    fn registered(&self) -> Value {
        let is_listed = |proxy: &&OldProxy| {
            proxy.state.get() == State::Starting
                && self.defect != Some(Defect::UncheckedRegistration)
        };
        let listed = self.proxies.iter().filter(is_listed);
        listed.map(|one| json!({"addr": one.addr, "debug_var_addr": "10.1.1.9:11000"})).collect()
    }

    fn promote(&self) -> (u16, String) {
        self.network.servers[1].lead(Sender::Dashboard);
        self.is_stored.set(true);
        let fenced = self.proxies.iter().filter(|proxy| proxy.has_fence.get());
        let fences: Vec<&str> = fenced.map(|proxy| proxy.addr.as_str()).collect();
        if !fences.is_empty() {
            return (500, format!("Some proxies may not stop cleanly: {}", fences.join(" ")));
        }
        self.is_confirmed.set(true);
        (200, String::new())
    }

    fn remove_fences(&self) -> String {
        for proxy in &self.proxies {
            let state = proxy.state.get();
            if proxy.has_fence.replace(false) && state != State::Dead {
                let what = format_args!("{} has lost its fence: {state:?}", proxy.addr);
                self.world.violate("fences", what);
            }
        }
        String::new()
    }
}

fn settings() -> HaSettings {
    HaSettings {
        dashboard: OldDashboardClient::Codis2(DASHBOARD.to_owned()),
        product_name: "sim".to_owned(),
        zookeeper: None,
        credentials: Credentials::default(),
        password: Secret::default(),
        own: String::new(),
        others: Vec::new(),
        after: Duration::from_secs(3),
        pause: Duration::from_secs(60),
        is_passive: false,
    }
}
