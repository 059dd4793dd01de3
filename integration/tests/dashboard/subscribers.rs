//! Subscribers miss no message when a copy gives a server its first slots.
//!
//! Proxies do not switch at the same moment. So the target must have the subscriptions before any proxy publishes there:
//! before the last marker of the copy, which its source receives while all proxies hold the slots.

use integration::moves::{KeptProxy, order, to, wait_state};
use integration::ports::free_port;
use integration::raw_client::encode;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, RawClient, RedisServer};
use serde_json::json;
use tempfile::TempDir;

use crate::scene::{is_idle, proxy_of, sizes};

/// The commands that a server executes.
struct Monitor<'s> {
    server: &'s RedisServer,
    client: RawClient,
}

impl<'s> Monitor<'s> {
    fn start(server: &'s RedisServer) -> Self {
        let mut client = server.client();
        assert_eq!(client.text(&["MONITOR"]), "+OK\r\n");
        Self { server, client }
    }

    /// The time of the last command so far that contains this text.
    fn time_of(mut self, text: &str) -> f64 {
        self.server.client().text(&["ECHO", "the end"]);
        let lines = std::iter::repeat_with(|| self.client.read_reply());
        let lines = lines.map(|line| String::from_utf8_lossy(&line).to_lowercase());
        let lines = lines.take_while(|line| !line.contains("the end"));
        let last = lines.filter(|line| line.contains(text)).last().expect("such a command");
        let (time, _) = last.trim_start_matches('+').split_once(' ').expect("a time");
        time.parse().expect("a number")
    }
}

fn check_move(proxy: &KeywayProxy, servers: [&RedisServer; 2], move_all_slots: impl FnOnce()) {
    let mut subscriber = proxy.client();
    subscriber.send(encode(&["SUBSCRIBE", "news"]));
    subscriber.read_reply();
    let [source, target] = servers.map(Monitor::start);
    move_all_slots();
    proxy.client().text(&["PUBLISH", "news", "moved"]);
    assert!(subscriber.read_reply().ends_with(b"moved\r\n"));
    assert!(target.time_of(r#""subscribe" "news""#) < source.time_of("keyway:copy"));
}

#[test]
fn a_dashboard_switches_slots_after_the_subscriptions() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let dir = TempDir::new().expect("make a folder");
    let dashboard = KeywayDashboard::on_port(dir.path(), free_port());
    dashboard.add_servers(&[source.addr()]);
    dashboard.add_servers(&[target.addr()]);
    let proxy = proxy_of(&dashboard);
    check_move(&proxy, [&source, &target], || {
        let slots = Vec::from_iter((0..1024).map(|slot| (slot, 2)));
        dashboard.expect(&json!({"order": "migrate", "slots": slots}));
        dashboard.wait_product("the slots have moved", DEADLINE, |product| {
            is_idle(product) && sizes(product) == [0, 1024]
        });
    });
}

#[test]
fn proxies_switch_their_own_slots_after_the_subscriptions() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let [first, second] = [(); 2].map(|()| KeptProxy::start(KeywayProxy::options(), &source));
    check_move(second.running(), [&source, &target], || {
        let mut admin = first.admin("");
        let id = order(&mut admin, &to(&target, "0-1023", &[second.admin_addr()], json!({})));
        wait_state(&mut admin, id, "done");
    });
}

/// The former target would repeat the messages of its new primary.
#[test]
fn a_target_that_has_become_a_replica_gets_no_subscription() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let replica = RedisServer::options().replica_of(&target).start();
    replica.wait_for_writes_of(&target);
    let dir = TempDir::new().expect("make a folder");
    let dashboard = KeywayDashboard::on_port(dir.path(), free_port());
    dashboard.add_servers(&[source.addr()]);
    dashboard.add_servers(&[target.addr()]);
    let proxy = proxy_of(&dashboard);
    dashboard.expect(&json!({"order": "migrate", "slots": [[0, 2]]}));
    dashboard.wait_product("the slot has moved", DEADLINE, |product| {
        is_idle(product) && sizes(product) == [1023, 1]
    });
    dashboard.expect(&json!({"order": "promote", "group": 2, "addr": replica.addr()}));
    let mut subscriber = proxy.client();
    assert!(subscriber.text(&["SUBSCRIBE", "news"]).contains("subscribe"));
    let has_channel =
        |server: &RedisServer| server.client().text(&["PUBSUB", "CHANNELS"]).contains("news");
    assert_eq!([&replica, &target].map(has_channel), [true, false]);
}
