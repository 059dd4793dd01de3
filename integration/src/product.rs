//! A product in ZooKeeper with two groups, which have one server and half of the slots each, and a
//! dashboard.
//!
//! Tests start the proxies. They must be declared after the product, so that they are dropped
//! first.

use std::time::Duration;

use routing::SlotId;

use crate::admin::AdminClient;
use crate::old_dashboard::migration::key_of;
use crate::old_dashboard::{Flavour, OldDashboard};
use crate::proxy::{KeywayProxy, ProxyOptions};
use crate::raw_client::{RawClient, encode};
use crate::redis_server::RedisServer;
use crate::wait::{DEADLINE, wait_until};
use crate::zookeeper::ZooKeeper;

/// A slot of group 1, and one of group 2.
pub const SLOTS_OF_GROUPS: [usize; 2] = [7, 700];

/// Long enough to detect an unexpected answer.
pub const MOMENT: Duration = Duration::from_millis(700);

/// The shortest time for which one of the original dashboards waits for its proxies.
pub const CONFIRM_LIMIT: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug)]
pub struct TestProduct {
    /// The dashboard.
    pub dashboard: OldDashboard,
    /// The coordinator.
    pub zookeeper: ZooKeeper,
    /// The primary of group 1.
    pub one: RedisServer,
    /// The primary of group 2.
    pub two: RedisServer,
}

impl TestProduct {
    /// Starts the servers and creates the product.
    ///
    /// # Panics
    /// When one of them does not start.
    #[must_use]
    pub fn start(flavour: Flavour) -> Self {
        Self::start_on(ZooKeeper::start(), flavour)
    }

    /// The same with this coordinator.
    ///
    /// # Panics
    /// As [`Self::start`].
    #[must_use]
    pub fn start_on(zookeeper: ZooKeeper, flavour: Flavour) -> Self {
        let (one, two) = (RedisServer::start(), RedisServer::start());
        let groups: [(i32, &[&RedisServer]); 2] = [(1, &[&one]), (2, &[&two])];
        let dashboard = OldDashboard::of_product(zookeeper.client(), flavour, &groups);
        let dashboard = dashboard.with_confirm_limit(CONFIRM_LIMIT);
        Self { dashboard, zookeeper, one, two }
    }

    /// Returns the options of a proxy of this product.
    #[must_use]
    pub fn options(&self, id: &str) -> ProxyOptions {
        self.dashboard.proxy_options(id, &self.zookeeper.addr().to_string())
    }

    /// The same for a test that waits until the session of the proxy has expired.
    #[must_use]
    pub fn short_session(&self, id: &str) -> ProxyOptions {
        self.dashboard.options_with_session(id, &self.zookeeper.addr().to_string(), "4s")
    }

    /// Starts a proxy and brings it online.
    ///
    /// # Panics
    /// When it does not serve in time.
    #[must_use]
    pub fn start_online(&self, id: &str) -> KeywayProxy {
        self.dashboard.start_online(id, self.options(id))
    }

    /// Checks that a proxy uses the right server for each group.
    ///
    /// # Panics
    /// When it does not.
    pub fn check_routes(&self, proxy: &KeywayProxy) {
        let mut client = proxy.client();
        for (slot, server) in SLOTS_OF_GROUPS.into_iter().zip([&self.one, &self.two]) {
            let key = key_in(slot, "routed");
            assert_eq!(client.text(&["SET", &key, "1"]), "+OK\r\n");
            assert_eq!(server.client().text(&["GET", &key]), "$1\r\n1\r\n", "slot {slot}");
        }
    }
}

/// Returns a key of a slot.
///
/// # Panics
/// When there is no such slot.
#[must_use]
pub fn key_in(slot: usize, name: &str) -> String {
    let slot = u16::try_from(slot).ok().and_then(SlotId::new);
    key_of(slot.unwrap_or_else(|| panic!("there is no such slot")), name)
}

/// Returns the current alarms of a proxy.
///
/// # Panics
/// When the response is invalid.
#[must_use]
pub fn alarms(proxy: &KeywayProxy) -> Vec<String> {
    let reply = AdminClient::connect(proxy.admin_addr(), "").get("/keyway/coordinator");
    assert_eq!(reply.status, 200, "{}", reply.text());
    let report = reply.json();
    let alarms = report.pointer("/coordinator/alarms").and_then(serde_json::Value::as_array);
    let alarms = alarms.cloned();
    let alarms = alarms.unwrap_or_else(|| panic!("no alarms in {report}"));
    let text = |alarm: serde_json::Value| Some(alarm.get("text")?.as_str()?.to_owned());
    alarms.into_iter().filter_map(text).collect()
}

/// Waits until a proxy has an alarm that contains all of these strings.
///
/// # Panics
/// When it has not in time.
pub fn wait_alarm(proxy: &KeywayProxy, parts: &[&str]) {
    wait_until(&format!("the proxy has an alarm with {parts:?}"), DEADLINE, || {
        let lines = proxy.log().lines();
        let alarms: Vec<String> =
            lines.iter().filter_map(|line| line.field("alarm")).map(str::to_owned).collect();
        let is_it = |alarm: &String| parts.iter().all(|part| alarm.contains(part));
        if alarms.iter().any(is_it) { Ok(()) } else { Err(alarms) }
    });
}

/// Sends a request and returns when the proxy has read it, even if its server does not respond. It
/// is sent together with a request for the other group, whose reply is read.
///
/// # Panics
/// When that is not answered.
pub fn send_surely(client: &mut RawClient, arguments: &[&str]) {
    let other = key_in(SLOTS_OF_GROUPS[1], "absent");
    client.send([encode(&["EXISTS", &other]), encode(arguments)].concat());
    assert_eq!(client.read_reply(), b":0\r\n");
}
