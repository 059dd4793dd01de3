//! The group of one case: its servers, its keys, and what the dashboard reports about it.
//!
//! Servers are named by their place at the start: 0 is the first primary.

#![expect(clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::net::SocketAddr;
use std::time::Duration;

use integration::counter::CountingClient;
use integration::value::Value as Reply;
use integration::{DEADLINE, Gate, KeywayDashboard, RawClient, RedisServer, wait_until};
use serde_json::{Value, json};

use super::cases::Members;
use super::watch::Watch;
use crate::failover::wait_confirmed;

/// The number of keys that each group has before its case begins.
pub(crate) const OLD_KEYS: usize = 237;

/// See the module.
pub(crate) struct Group<'a> {
    pub(crate) id: usize,
    pub(crate) gates: Vec<Gate>,
    pub(crate) servers: Vec<RedisServer>,
    /// The addresses of the servers in the product.
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) dashboard: &'a KeywayDashboard,
    pub(crate) proxy: SocketAddr,
    /// The primary of another group, which has no faults.
    pub(crate) other: &'a RedisServer,
    watch: &'a Watch<'a>,
    tag: String,
}

/// The part of the product that concerns one group.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) servers: Vec<Value>,
    pub(crate) problems: Vec<Value>,
    pub(crate) warnings: Vec<Value>,
    pub(crate) failovers: Vec<Value>,
}

impl Report {
    fn of(product: &Value, id: usize) -> Self {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let own = |name: &str| list(&product[name]).into_iter().filter(|one| one["group"] == id);
        let (warnings, problems) = own("details").partition(|one| one["is_warning"] == true);
        let servers = list(&product["groups"][id - 1]["servers"]);
        Self { servers, problems, warnings, failovers: own("failovers").collect() }
    }

    /// Whether there is a problem or a warning of this kind.
    pub(crate) fn has(&self, kind: &str) -> bool {
        self.problems.iter().chain(&self.warnings).any(|one| one["kind"] == kind)
    }

    /// Whether the text of a problem or a warning contains this one.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        let texts = self.problems.iter().chain(&self.warnings).map(|one| one["text"].as_str());
        texts.flatten().any(|one| one.contains(text))
    }

    /// The order of the first problem of this kind.
    pub(crate) fn remedy_for(&self, kind: &str) -> Option<&Value> {
        let problem = self.problems.iter().find(|one| one["kind"] == kind)?;
        Some(&problem["remedy"]["order"]).filter(|order| !order.is_null())
    }

    /// The orders of the first problem without a remedy, each of which may lose writes.
    pub(crate) fn choices(&self) -> Vec<Value> {
        let mut all = self.problems.iter().filter_map(|one| one["choices"].as_array());
        let choices = all.find(|choices| !choices.is_empty());
        choices.into_iter().flatten().map(|choice| choice["order"].clone()).collect()
    }

    /// The first order that a problem names.
    pub(crate) fn remedy(&self) -> Option<&Value> {
        self.problems.iter().map(|one| &one["remedy"]["order"]).find(|order| !order.is_null())
    }
}

impl<'a> Group<'a> {
    pub(super) fn new(
        id: usize,
        tag: String,
        members: Members,
        watch: &'a Watch<'a>,
        proxy: SocketAddr,
        other: &'a RedisServer,
    ) -> Self {
        let Members { servers, gates, addrs } = members;
        Self { id, gates, servers, addrs, dashboard: watch.dashboard, proxy, other, watch, tag }
    }

    pub(super) fn write_old_keys(&self) {
        let pairs = self.old_keys().into_iter().flat_map(|key| [key.clone(), key]);
        let command: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
        assert_eq!(self.client().text(&command), "+OK\r\n");
        self.wait_replicated(0);
        self.wait("the dashboard has seen the keys", |report| {
            report.servers.iter().all(|one| one["keys"] == OLD_KEYS)
        });
        self.wait_healthy();
    }

    /// A key of this group. The value of each key is its name.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{{{}}}{name}", self.tag)
    }

    pub(crate) fn old_keys(&self) -> Vec<String> {
        (0..OLD_KEYS).map(|number| self.key(&format!("old:{number}"))).collect()
    }

    /// A client of the proxy.
    pub(crate) fn client(&self) -> RawClient {
        RawClient::connect(self.proxy)
    }

    pub(crate) fn writer(&self) -> CountingClient {
        CountingClient::with_new_keys(self.proxy, &self.key("new:"))
    }

    pub(crate) fn addr(&self, server: usize) -> String {
        self.addrs[server].to_string()
    }

    /// Waits until all other servers have confirmed the writes of this one.
    pub(crate) fn wait_replicated(&self, primary: usize) {
        wait_confirmed(&self.servers[primary], self.servers.len() - 1);
    }

    /// Sends a request that must succeed to a server.
    pub(crate) fn send(&self, server: usize, line: &str) {
        let reply = self.servers[server].client().text(&Vec::from_iter(line.split(' ')));
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }

    /// Stores a snapshot.
    pub(crate) fn save(&self, server: usize) {
        assert_eq!(self.servers[server].client().text(&["SAVE"]), "+OK\r\n");
    }

    pub(crate) fn restart_empty(&mut self, server: usize) {
        self.servers[server].delete_snapshot();
        self.servers[server].restart();
    }

    /// Restarts a server with `replicaof` on its command line.
    pub(crate) fn restart_following(&mut self, server: usize, primary: SocketAddr) {
        let primary = format!("{} {}", primary.ip(), primary.port());
        self.servers[server].restart_with(|options| options.option("replicaof", &primary));
    }

    /// The order to promote a server.
    pub(crate) fn promotion(&self, server: usize) -> Value {
        json!({"order": "promote", "group": self.id, "addr": self.addr(server)})
    }

    pub(crate) fn drill(&self) -> String {
        self.dashboard.expect(&json!({"order": "drill", "group": self.id})).to_string()
    }

    /// Checks that an order needs a confirmation, and returns the refusal.
    pub(crate) fn expect_question(&self, order: &Value) -> String {
        let refusal = self.dashboard.order(order).expect_err("it needs a confirmation");
        let body: Value = serde_json::from_str(&refusal).unwrap_or_default();
        assert_eq!(body["Confirm"], true, "{order}: {refusal}");
        refusal
    }

    /// Executes an order that must succeed with a confirmation.
    pub(crate) fn confirm(&self, order: &Value) {
        self.dashboard.confirm(order).unwrap_or_else(|error| panic!("{order}: {error}"));
    }

    /// Waits until a problem names an order, and returns it.
    pub(crate) fn wait_remedy(&self) -> Value {
        let report = self.wait("a problem has a remedy", |report| report.remedy().is_some());
        report.remedy().cloned().unwrap_or_default()
    }

    /// Waits until a problem offers this order as its first choice.
    pub(crate) fn wait_choice(&self, order: &Value) {
        self.wait("a problem offers the order", |report| report.choices().first() == Some(order));
    }

    /// The events that name a server of this group.
    pub(crate) fn events(&self) -> Vec<String> {
        let events = self.dashboard.client().get("/api/keyway/events").json();
        let actions = events.as_array().into_iter().flatten().map(|one| one["action"].as_str());
        let is_own = |text: &&str| self.addrs.iter().any(|addr| text.contains(&addr.to_string()));
        actions.flatten().filter(is_own).map(str::to_owned).collect()
    }

    /// The value of a metric for this group.
    pub(crate) fn metric(&self, name: &str) -> Option<usize> {
        let metrics = self.dashboard.client().get("/metrics").text();
        let start = format!("{name}{{group=\"{}\"", self.id);
        metrics.lines().find(|line| line.starts_with(&start))?.rsplit(' ').next()?.parse().ok()
    }

    pub(crate) fn report(&self) -> Report {
        Report::of(&self.watch.product(), self.id)
    }

    pub(crate) fn wait(&self, what: &str, is_reached: impl FnMut(&Report) -> bool) -> Report {
        self.wait_within(what, DEADLINE, is_reached)
    }

    pub(crate) fn wait_within(
        &self,
        what: &str,
        limit: Duration,
        mut is_reached: impl FnMut(&Report) -> bool,
    ) -> Report {
        wait_until(what, limit, || {
            let report = self.report();
            if is_reached(&report) { Ok(report) } else { Err(report) }
        })
    }

    /// Waits until this server is the primary of the product, and clients can write.
    pub(crate) fn wait_primary(&self, server: usize) {
        let addr = self.addr(server);
        self.wait(&format!("{addr} is the primary"), |report| {
            report.servers[0]["addr"] == addr && self.is_served()
        });
    }

    /// Whether the group executes a write command. It changes nothing.
    pub(crate) fn is_served(&self) -> bool {
        self.client().text(&["DEL", &self.key("absent")]) == ":0\r\n"
    }

    /// Whether the servers themselves report the roles that they have in the product.
    pub(crate) fn has_roles(&self, report: &Report) -> bool {
        let primary = report.servers[0]["addr"].as_str().unwrap_or_default();
        let port = primary.rsplit(':').next();
        self.servers.iter().zip(&self.addrs).all(|(server, addr)| {
            let expected = if addr.to_string() == primary { None } else { port };
            server.info("replication", "master_port").as_deref() == expected
        })
    }

    /// Waits until all servers have their roles and are connected, and there is no problem.
    pub(crate) fn wait_healthy(&self) -> Report {
        let is_connected = |server: &RedisServer| {
            server.info("replication", "master_link_status").is_none_or(|status| status == "up")
        };
        self.wait("the group is healthy", |report| {
            report.problems.is_empty()
                && report.servers.len() == self.servers.len()
                && report.servers[1..].iter().all(|one| one["lag"].is_u64())
                && self.has_roles(report)
                && self.servers.iter().all(is_connected)
                && self.is_served()
        })
    }

    /// Checks that the proxy returns all old keys.
    pub(crate) fn expect_old_keys(&self) {
        expect_keys(self.client(), &self.old_keys());
    }

    /// Checks that this server has all old keys.
    pub(crate) fn expect_old_keys_on(&self, server: usize) {
        expect_keys(self.servers[server].client(), &self.old_keys());
    }

    /// Waits until the group is healthy, and checks that the proxy and all servers return the old keys.
    pub(crate) fn expect_recovery(&self) {
        self.wait_healthy();
        self.expect_old_keys();
        (0..self.servers.len()).for_each(|server| self.expect_old_keys_on(server));
    }
}

/// Checks that each key has its name as its value.
#[track_caller]
pub(crate) fn expect_keys(mut client: RawClient, keys: &[String]) {
    let reply = Reply::read(&client.command(&[&["MGET".to_owned()], keys].concat()));
    let Reply::Array(values) = reply else { panic!("MGET returns {reply:?}") };
    let is_lost = |(key, value): &(&String, Reply)| value.clone().into_bytes() != key.as_bytes();
    let lost: Vec<_> = keys.iter().zip(values).filter(is_lost).map(|(key, _)| key).collect();
    assert!(
        lost.is_empty(),
        "{} of {} keys are lost, first {:?}",
        lost.len(),
        keys.len(),
        lost.first()
    );
}
