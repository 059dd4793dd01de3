//! A product with a `codis-proxy`.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use integration::admin::HttpReply;
use integration::log::note_fault;
use integration::method::move_key_by_key;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::codis_api::xauth;
use crate::scene::{Scene, is_idle, sizes};

/// Longer than the time limits for a proxy of Keyway.
const BLOCKED_TIME: Duration = Duration::from_secs(6);

/// Answers like a `codis-proxy`, which has none of the routes that Keyway has added. Its threads end with the process.
struct FakeCodisProxy {
    addr: SocketAddr,
    state: Mutex<State>,
    unblocked: Condvar,
}

#[derive(Default)]
struct State {
    is_online: bool,
    slots: Vec<Value>,
    /// A server hangs, so the next update that locks slots blocks the proxy.
    is_hanging: bool,
    blocked_since: Option<Instant>,
    /// The updates that have arrived while it was blocked.
    queued_updates: usize,
}

impl FakeCodisProxy {
    fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let addr = listener.local_addr().expect("it has an address");
        let state = Mutex::new(State { slots: vec![Value::Null; 1024], ..State::default() });
        let proxy = Arc::new(Self { addr, state, unblocked: Condvar::new() });
        let shared = Arc::clone(&proxy);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let proxy = Arc::clone(&shared);
                thread::spawn(move || proxy.serve(&stream));
            }
        });
        proxy
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    fn join(&self, dashboard: &KeywayDashboard) -> HttpReply {
        dashboard.client().put(&format!("/api/topom/proxy/online/{}/{}", xauth(), self.addr))
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length =
            |line: &String| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
        let mut body = vec![0; head.iter().find_map(length).unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let route = head.first().and_then(|line| line.split(['/', ' ']).nth(4));
        let answer = self.answer(route.unwrap_or_default(), &body);
        let (status, body) = answer.map_or((404, String::new()), |json| (200, json.to_string()));
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    }

    fn answer(&self, route: &str, body: &[u8]) -> Option<Value> {
        if route == "model" {
            return Some(json!({
                "token": format!("{:032}", self.addr.port()), "admin_addr": self.addr, "proto_type": "tcp4",
                "proxy_addr": self.addr, "product_name": "codis-demo", "pid": 1
            }));
        }
        if !["xping", "fillslots", "start", "sentinels", "stats", "slots"].contains(&route) {
            return None;
        }
        let filled: Vec<Value> = serde_json::from_slice(body).unwrap_or_default();
        let mut state = self.state();
        state.queued_updates += usize::from(!filled.is_empty() && state.blocked_since.is_some());
        #[expect(
            clippy::disallowed_methods,
            reason = "the fake blocks for a real time, like a codis-proxy"
        )]
        if state.is_hanging && filled.iter().any(|slot| slot["locked"] == true) {
            state.blocked_since.get_or_insert_with(Instant::now);
        }
        let mut state =
            self.unblocked.wait_while(state, |state| state.blocked_since.is_some()).ok()?;
        state.is_online |= route == "start";
        for slot in filled {
            let id = usize::try_from(slot["id"].as_u64()?).ok()?;
            state.slots[id] = slot;
        }
        Some(match route {
            "stats" => json!({"online": state.is_online}),
            "slots" => json!(state.slots),
            _ => json!("OK"),
        })
    }
}

#[test]
fn proxies_of_codis_do_not_count_as_observers() {
    let dir = TempDir::new().expect("make a folder");
    let mut primary = RedisServer::start();
    let _replica = RedisServer::options().replica_of(&primary).start();
    let after = [("KEYWAY_DASHBOARD_FAILOVER_AFTER", "2s")];
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &after);
    dashboard.add_servers(&[primary.addr()]);
    FakeCodisProxy::start().join(&dashboard).expect_ok();
    primary.kill();
    dashboard.wait_product("the only observer gives advice", DEADLINE, |product| {
        let problems = product["problems"].to_string();
        problems.contains("is dead for 1 of 1") && problems.contains("can confirm it")
    });
}

#[test]
fn a_promotion_waits_for_a_codis_proxy_that_a_hung_primary_blocks() {
    let dir = TempDir::new().expect("make a folder");
    let mut primary = RedisServer::start();
    let replica = RedisServer::options().replica_of(&primary).start();
    let dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.add_servers(&[primary.addr()]);
    let proxy = FakeCodisProxy::start();
    proxy.join(&dashboard).expect_ok();
    dashboard.wait_product("the replica follows", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["lag"].is_u64()
    });
    let drill = dashboard.expect(&json!({"order": "drill", "group": 1})).to_string();

    proxy.state().is_hanging = true;
    primary.kill();
    let mut client = dashboard.client();
    client.begin(
        "PUT",
        &format!("/api/topom/group/promote/{}/1/{}", xauth(), replica.addr()),
        &[],
        b"",
    );
    wait_until("the requests in flight time out", DEADLINE, || {
        let stats = dashboard.client().get("/topom/stats").json()["proxy"]["stats"].to_string();
        assert!(
            !stats.contains("timeout") && !stats.contains("Cause"),
            "codis-ha removes it: {stats}"
        );
        let since = proxy.state().blocked_since;
        since.filter(|since| since.elapsed() > BLOCKED_TIME).ok_or(since)
    });
    let mut state = proxy.state();
    (state.is_hanging, state.blocked_since) = (false, None);
    let queued = state.queued_updates;
    drop(state);
    proxy.unblocked.notify_all();
    assert_eq!(queued, 0, "it executes waiting updates in any order");
    let reply = client.finish(false).expect("it responds");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(proxy.state().slots[0]["backend_addr"], json!(replica.addr()));
    assert!(drill.contains(&format!("wait for the codis-proxy {}", proxy.addr)), "{drill}");
}

#[test]
fn a_codis_proxy_serves_no_slots_that_migrate_from_a_stock_server() {
    move_key_by_key();
    note_fault();
    let scene = Scene::start(2, 2, 0);
    let (dashboard, proxy) = (&scene.dashboard, FakeCodisProxy::start());
    let pause =
        |is_paused| dashboard.expect(&json!({"order": "pause_migrations", "is_paused": is_paused}));
    let migrate = |slot| dashboard.order(&json!({"order": "migrate", "slots": [[slot, 2]]}));
    let expected = format!("the codis-proxy {} can only move keys from Codis servers", proxy.addr);
    pause(true);
    migrate(0).expect("there is no codis-proxy");
    assert!(proxy.join(dashboard).cause().contains(&expected));
    assert_eq!(dashboard.product().expect("there is a leader")["proxies"], json!([]));
    pause(false);
    dashboard.wait_product("the slot has migrated", DEADLINE, is_idle);

    proxy.join(dashboard).expect_ok();
    assert!(migrate(1).is_err_and(|error| error.contains(&expected)));

    // It restarts, and stays offline until the migration has ended.
    pause(true);
    wait_until("a migration is requested before it is started", DEADLINE, || {
        proxy.state().is_online = false;
        migrate(1)
    });
    proxy.state().is_online = false;
    let token = format!("{:032}", proxy.addr.port());
    let resent = dashboard.order(&json!({"order": "reinit_proxy", "token": token}));
    assert!(resent.is_err_and(|error| error.contains(&expected)));
    pause(false);
    dashboard
        .wait_product("the slot has migrated", DEADLINE, |product| sizes(product) == [510, 514]);
    wait_until("it is started", DEADLINE, || {
        proxy.state().is_online.then_some(()).ok_or("it is not")
    });
}

#[test]
fn a_proxy_that_cannot_wait_for_replicas_excludes_durable_writes() {
    let (dir, proxy) = (tempfile::TempDir::new().unwrap(), FakeCodisProxy::start());
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    let set = |mode| dashboard.order(&json!({"order": "set_durability", "mode": mode}));
    wait_until("the mode is on", DEADLINE, || set("on"));
    assert!(proxy.join(&dashboard).cause().contains("cannot wait for replicas"));
    set("off").unwrap();
    let server = integration::RedisServer::start();
    dashboard.add_servers(&[server.addr()]);
    proxy.join(&dashboard).expect_ok();
    assert!(set("on").unwrap_err().contains("cannot wait for replicas"));
}
