//! Subscribers miss no message when a copy gives a server its first slots.
//!
//! Proxies do not switch at the same moment. So the target must have the subscriptions before any proxy publishes there:
//! before the last marker of the copy, which its source receives while all proxies hold the slots.

use std::time::Duration;

use integration::moves::{KeptProxy, order, to, wait_state};
use integration::ports::free_port;
use integration::raw_client::encode;
use integration::{DEADLINE, Deadline, KeywayDashboard, KeywayProxy, RawClient, RedisServer};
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

/// A replica notifies DEL for an expiry, and SET for INCRBYFLOAT.
#[test]
fn a_planned_promotion_notifies_each_event_once_and_no_other() {
    let options = RedisServer::options().option("notify-keyspace-events", "EA");
    let old = options.clone().start();
    let new = options.replica_of(&old).start();
    new.wait_for_writes_of(&old);
    let dir = TempDir::new().expect("make a folder");
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    dashboard.add_servers(&[old.addr()]);
    let proxies = [proxy_of(&dashboard), proxy_of(&dashboard)];
    let mut writer = proxies[0].client();
    let mut subscriber = proxies[1].client();
    subscriber.command(&["PSUBSCRIBE", "__keyevent@0__:*"]);
    let mut check_event = |number: usize| {
        let key = format!("key:{number}");
        assert_eq!(writer.text(&["INCRBYFLOAT", &key, "1"]), "$1\r\n1\r\n");
        let event = String::from_utf8(subscriber.read_reply()).expect("text");
        assert!(
            event.contains(":incrbyfloat") && event.ends_with(&format!("{key}\r\n")),
            "{event}"
        );
    };

    let mut numbers = 0..;
    std::thread::scope(|scope| {
        let order = json!({"order": "promote", "group": 1, "addr": new.addr()});
        let dashboard = &dashboard;
        let promotion = scope.spawn(move || dashboard.expect(&order));
        while !promotion.is_finished() {
            check_event(numbers.next().expect("a number"));
        }
        let end = Deadline::after(Duration::from_secs(3));
        while end.remaining().is_some() {
            check_event(numbers.next().expect("a number"));
        }
    });
    assert_eq!(old.info("replication", "master_link_status").as_deref(), Some("up"));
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
