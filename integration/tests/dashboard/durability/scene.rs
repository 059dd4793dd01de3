//! A product with two replicated groups and durable writes.

use integration::ports::free_port;
use integration::proxy::ProxyOptions;
use integration::raw_client::encode;
use integration::redis_server::RedisOptions;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Group 1 has the first two servers, and group 2 the others.
pub(super) struct Scene {
    pub(super) proxy: KeywayProxy,
    pub(super) options: ProxyOptions,
    pub(super) dashboard: KeywayDashboard,
    pub(super) servers: Vec<RedisServer>,
    pub(super) dir: TempDir,
}

/// Each way to write, and the end of its last reply. `{x}` is a tag of group 1, and `{y}` one of group 2.
const WRITES: [(&str, &str); 10] = [
    ("SET {x}1 1", "+OK"),
    ("MSET {x}2 1 {y}2 1", "+OK"),
    ("MULTI;INCR {x}3;EXEC", ":1"),
    ("WATCH {x}4;MULTI;INCR {x}4;EXEC", ":1"),
    ("MULTI;INCR {y}5;INCR {x}5;EXEC", ":1"),
    ("EVAL return(redis.call('incr',KEYS[1])) 1 {x}6", ":1"),
    ("FCALL count 1 {x}7", ":1"),
    ("BLMOVE {x}list {x}8 LEFT LEFT 0", "job"),
    ("GETSET {x}large 1", "end"),
    ("SETNX {x}old 2", ":0"),
];

pub(super) fn tagged(text: &str) -> String {
    let tag = |group| {
        (0..100)
            .map(|it| format!("{{{it}}}"))
            .find(|it| routing::slot_of(it.as_bytes()).index() / 512 == group)
            .unwrap()
    };
    text.replace("{x}", &tag(0)).replace("{y}", &tag(1))
}

pub(super) fn ask(mut client: RawClient, line: &str) -> String {
    client.text(&Vec::from_iter(tagged(line).split(' '))).trim_end().to_owned()
}

impl Scene {
    pub(super) fn start(mode: &str, after: &str, settings: &str) -> Self {
        Self::with(mode, after, KeywayProxy::options().config(settings))
    }

    pub(super) fn with(mode: &str, after: &str, options: ProxyOptions) -> Self {
        Self::of_servers(mode, after, options, [RedisServer::options(), RedisServer::options()])
    }

    /// Each group has a primary and a replica with these options.
    pub(super) fn of_servers(
        mode: &str,
        after: &str,
        options: ProxyOptions,
        servers: [RedisOptions; 2],
    ) -> Self {
        Self::with_variables(mode, &[("KEYWAY_DASHBOARD_FAILOVER_AFTER", after)], options, servers)
    }

    /// The same with any settings of the dashboard.
    pub(super) fn with_variables(
        mode: &str,
        variables: &[(&str, &str)],
        options: ProxyOptions,
        [primary, replica]: [RedisOptions; 2],
    ) -> Self {
        let (dir, mut servers) = (TempDir::new().unwrap(), Vec::new());
        for _ in 0..2 {
            let primary = primary.clone().start();
            let replica = replica.clone().replica_of(&primary).start();
            servers.extend([primary, replica]);
        }
        let dashboard = KeywayDashboard::with_failover(
            dir.path(),
            None,
            &[variables, &[("KEYWAY_DASHBOARD_MIGRATION_METHOD", "migrate")]].concat(),
        );
        let options = options
            .argument(&format!("--dashboard={}", dashboard.addr()))
            .ports(free_port(), free_port())
            .config("cross_slot_transactions = 'split'");
        dashboard.add_servers(&[servers[0].addr(), servers[2].addr()]);
        let scene = Self { proxy: options.clone().start(), options, dashboard, servers, dir };
        scene.wait("the proxy is online", |it| it["proxies"][0]["is_online"] == true);
        scene.dashboard.expect(&json!({"order": "set_durability", "mode": mode}));
        for line in ["RPUSH {x}list job", "SETRANGE {x}large 1000000 end"] {
            assert!(!ask(scene.servers[0].client(), line).starts_with('-'));
        }
        let code = "#!lua name=l\nredis.register_function('count', function(k) return redis.call('incr', k[1]) end)";
        scene.proxy.client().served(&["FUNCTION", "LOAD", "REPLACE", code]);
        assert_eq!(scene.served("SET {x}old 1"), "+OK");
        scene.wait("the replica has the keys", |it| it["groups"][0]["servers"][1]["keys"] == 3);
        scene
    }

    /// The new process only knows what is stored.
    pub(super) fn restart_dashboard(&mut self) {
        self.dashboard.kill();
        self.dashboard = KeywayDashboard::with_failover(self.dir.path(), None, &[]);
    }

    pub(super) fn ask(&self, line: &str) -> String {
        ask(self.proxy.client(), line)
    }

    pub(super) fn served(&self, line: &str) -> String {
        self.proxy.client().served(&Vec::from_iter(tagged(line).split(' '))).trim_end().to_owned()
    }

    pub(super) fn wait(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        wait_until(what, DEADLINE, || {
            self.dashboard
                .product()
                .and_then(|it| if is_reached(&it) { Ok(it) } else { Err(it.to_string()) })
        })
    }

    pub(super) fn wait_problem(&self, text: &str) {
        self.wait(text, |product| product["problems"].to_string().contains(text));
    }

    /// Waits until each group has an in-sync replica, and this server is one.
    pub(super) fn wait_in_sync(&self, server: usize) {
        let addr = json!(self.servers[server].addr());
        self.wait("the server is in sync", |product| {
            product["in_sync"].as_array().is_some_and(|all| all.len() == 2 && all.contains(&addr))
        });
    }

    /// Sends requests on a new connection, without reading their replies.
    pub(super) fn send(&self, lines: &str) -> RawClient {
        let mut client = self.proxy.client();
        client.send(tagged(lines).replace(';', "\r\n") + "\r\n");
        client
    }

    /// Waits until a server itself gives this reply.
    pub(super) fn wait_reply(&self, server: usize, line: &str, expected: &str) {
        wait_until(line, DEADLINE, || {
            let reply = ask(self.servers[server].client(), line);
            (reply == expected).then_some(()).ok_or(reply)
        });
    }

    /// The replica of group 1 still answers, but receives nothing.
    pub(super) fn cut_replica(&self) {
        integration::log::note_fault();
        ask(self.servers[1].client(), "CONFIG SET masterauth wrong");
        assert_eq!(ask(self.servers[0].client(), "CLIENT KILL TYPE replica"), ":1");
    }

    /// Sends all writes. The result reads their last replies.
    pub(super) fn write(&self) -> impl Iterator<Item = (String, &'static str)> + use<> {
        let clients = WRITES.map(|(lines, _)| {
            let mut client = self.proxy.client();
            tagged(lines)
                .split(';')
                .for_each(|line| client.send(encode(&Vec::from_iter(line.split(' ')))));
            client
        });
        clients.into_iter().zip(WRITES).map(|(mut client, (lines, end))| {
            (
                String::from_utf8(client.read_replies(lines.split(';').count()))
                    .unwrap()
                    .trim_end()
                    .to_owned(),
                end,
            )
        })
    }

    pub(super) fn wait_executed(&self) {
        self.wait_reply(0, "DBSIZE", ":10");
    }
}
