//! Fixtures for slot migrations: servers, proxies with a `state_dir`, and data of all types.

use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::AdminClient;
use crate::ports::free_port;
use crate::proxy::{KeywayProxy, ProxyOptions};
use crate::raw_client::{RawClient, encode};
use crate::redis_server::{RedisOptions, RedisServer};
use crate::wait::{DEADLINE, wait_until};

/// A proxy that can be restarted with the same settings and state.
#[derive(Debug)]
pub struct KeptProxy {
    options: ProxyOptions,
    admin_port: u16,
    proxy: Option<KeywayProxy>,
    // Dropped last, because the proxy uses it until its end.
    dir: TempDir,
}

impl KeptProxy {
    /// Starts a proxy with a server.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start(options: ProxyOptions, server: &RedisServer) -> Self {
        Self::start_over(options, &server.addr().to_string())
    }

    /// Starts a proxy with the server at this address.
    ///
    /// # Panics
    /// When it does not start.
    #[must_use]
    pub fn start_over(options: ProxyOptions, server: &str) -> Self {
        let dir = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let (clients, admin_port) = (free_port(), free_port());
        let options = options.argument(server).state_dir(&dir.path().join("state"));
        let options = options.ports(clients, admin_port);
        let proxy = Some(options.clone().start());
        Self { options, admin_port, proxy, dir }
    }

    /// Returns the running proxy.
    ///
    /// # Panics
    /// When it is not running.
    #[must_use]
    pub fn running(&self) -> &KeywayProxy {
        self.proxy.as_ref().unwrap_or_else(|| panic!("the proxy was killed"))
    }

    /// Returns the running proxy as a mutable reference.
    ///
    /// # Panics
    /// When it is not running.
    pub fn running_mut(&mut self) -> &mut KeywayProxy {
        self.proxy.as_mut().unwrap_or_else(|| panic!("the proxy was killed"))
    }

    /// Returns its `state_dir`.
    #[must_use]
    pub fn state_dir(&self) -> std::path::PathBuf {
        self.dir.path().join("state")
    }

    /// Returns the address of its admin API, even if it is not running.
    #[must_use]
    pub fn admin_addr(&self) -> String {
        format!("127.0.0.1:{}", self.admin_port)
    }

    /// Connects to its admin API with a password.
    #[must_use]
    pub fn admin(&self, product_auth: &str) -> AdminClient {
        AdminClient::connect(self.running().admin_addr(), product_auth)
    }

    /// Kills the proxy.
    pub fn kill(&mut self) {
        if let Some(mut proxy) = self.proxy.take() {
            proxy.kill();
        }
    }

    /// Stops the proxy with SIGTERM, and checks its log.
    pub fn stop(&mut self) {
        if let Some(mut proxy) = self.proxy.take() {
            proxy.terminate();
        }
    }

    /// Kills the proxy if it is running, and restarts it.
    pub fn restart(&mut self) {
        self.kill();
        self.proxy = Some(self.options.clone().start());
    }
}

/// Runs `keyway admin slots` with these arguments and the admin addresses of these proxies.
///
/// # Panics
/// When the program does not exist.
#[must_use]
pub fn run_slots(proxies: &[String], arguments: &[&str]) -> Output {
    let program = crate::proxy::program();
    let mut command = Command::new(&program);
    command.env_clear().arg("admin");
    for proxy in proxies {
        command.args(["--proxy", proxy]);
    }
    command.arg("slots").args(arguments);
    if arguments.contains(&"--to") && !arguments.contains(&"--method") {
        command.args(crate::method::chosen().map(|method| format!("--method={method}")));
    }
    let output = command.output();
    output.unwrap_or_else(|error| panic!("run {}: {error}", program.display()))
}

/// Writes data of all types to three databases.
///
/// # Panics
/// When the server refuses it.
pub fn fill_with_every_kind(server: &RedisServer) {
    let mut client = server.client();
    for database in ["0", "3", "15"] {
        client.command(&["SELECT", database]);
        for number in 0..300 {
            let n = number.to_string();
            client.command(&["SET", &format!("string:{n}"), &n]);
            client.command(&["SET", &format!("expires:{n}"), &n, "EX", "5000"]);
            client.command(&["RPUSH", &format!("list:{n}"), "a", "b", &n]);
        }
        for number in 0..50 {
            let n = number.to_string();
            let members: Vec<String> = (0..200).map(|member| format!("{member}:{n}")).collect();
            let with = |head: &[&str]| -> Vec<String> {
                let head = head.iter().map(|word| (*word).to_owned());
                head.chain(members.iter().cloned()).collect()
            };
            client.command(&with(&["SADD", &format!("set:{n}")]));
            client.command(&with(&["HSET", &format!("hash:{n}")]));
            client.command(&["ZADD", &format!("zset:{n}"), "1", "a", "2.5", "b", "-inf", "c"]);
            client.command(&["XADD", &format!("stream:{n}"), "1-1", "field", &n]);
            client.command(&["XGROUP", "CREATE", &format!("stream:{n}"), "group", "0"]);
            client.command(&[b"SET".to_vec(), vec![0, 255, 13, 10, number], vec![0, number]]);
        }
        client.command(&["SET", "large", &"x".repeat(100_000)]);
    }
}

/// Returns the digest of all data of a server, which requires `enable-debug-command yes`.
#[must_use]
pub fn digest(server: &RedisServer) -> String {
    server.client().text(&["DEBUG", "DIGEST"])
}

/// Returns server options that allow reading the digest.
#[must_use]
pub fn with_digest() -> RedisOptions {
    RedisServer::options().option("enable-debug-command", "yes")
}

/// Returns the number of keys in all databases of a server.
#[must_use]
pub fn keys(server: &RedisServer) -> u64 {
    let info = server.client().text(&["INFO", "keyspace"]);
    let count =
        |line: &str| -> Option<u64> { line.split_once("keys=")?.1.split(',').next()?.parse().ok() };
    info.lines().filter_map(count).sum()
}

/// Starts a migration and returns its id.
///
/// # Panics
/// When it is refused.
pub fn order(admin: &mut AdminClient, order: &Value) -> u64 {
    let reply = admin.post_body("/api/proxy/slots/move/{x}", order.to_string().as_bytes());
    assert_eq!(reply.status, 200, "{}", reply.text());
    let id = reply.json().get("id").and_then(Value::as_u64);
    id.unwrap_or_else(|| panic!("no number: {}", reply.text()))
}

/// Returns the parameters of a migration to a server.
#[must_use]
pub fn to(server: &RedisServer, slots: &str, proxies: &[String], mut options: Value) -> Value {
    if let Some((options, method)) = options.as_object_mut().zip(crate::method::chosen()) {
        options.entry("method").or_insert(json!(method));
    }
    let to = server.addr().to_string();
    json!({"slots": slots, "to": to, "proxies": proxies, "options": options})
}

/// Returns the state of a migration.
///
/// # Panics
/// When the migration does not exist.
#[must_use]
pub fn report(admin: &mut AdminClient, id: u64) -> Value {
    let reply = admin.get("/api/proxy/slots/moves/{x}");
    assert_eq!(reply.status, 200, "{}", reply.text());
    let moves = reply.json();
    let all = moves.get("moves").and_then(Value::as_array).into_iter().flatten();
    let mut found = all.filter(|one| one.get("id").and_then(Value::as_u64) == Some(id));
    found.next().cloned().unwrap_or_else(|| panic!("no move {id}: {moves}"))
}

/// Waits until a migration has this state, and returns it.
///
/// # Panics
/// When it is not at the deadline.
pub fn wait_state(admin: &mut AdminClient, id: u64, state: &str) -> Value {
    wait_until(&format!("move {id} is {state}"), DEADLINE, || {
        let report = report(admin, id);
        match report.get("state").and_then(Value::as_str) {
            Some(seen) if seen == state => Ok(report),
            _ => Err(report.to_string()),
        }
    })
}

/// Waits until a migration has moved this number of keys.
///
/// # Panics
/// When it has not at the deadline.
pub fn wait_moved(admin: &mut AdminClient, id: u64, count: u64) {
    wait_until(&format!("move {id} has moved {count} keys"), DEADLINE, || {
        let report = report(admin, id);
        let moved = report.pointer("/progress/keys_moved").and_then(Value::as_u64);
        if moved.is_some_and(|moved| moved >= count) { Ok(()) } else { Err(report.to_string()) }
    });
}

/// Checks that all slots of a proxy are on this server.
///
/// # Panics
/// When they are not.
pub fn check_slots_on(admin: &mut AdminClient, server: &RedisServer) {
    let addr = server.addr().to_string();
    for slot in admin.slots().as_array().into_iter().flatten() {
        let field = |name| slot.get(name);
        let primary = field("backend_addr").and_then(Value::as_str);
        let rest = (field("migrate_from"), field("locked"));
        assert_eq!((primary, rest), (Some(addr.as_str()), (None, None)), "{slot}");
    }
}

/// Writes keys `key:0` and so on, with values of this length.
///
/// # Panics
/// When one is refused.
pub fn write_keys(client: &mut RawClient, count: usize, bytes: usize) {
    let value = "x".repeat(bytes);
    let numbers: Vec<usize> = (0..count).collect();
    for part in numbers.chunks(500) {
        let set = |number| encode(&["SET", &format!("key:{number}"), &value]);
        client.send(part.iter().flat_map(set).collect::<Vec<u8>>());
        assert_eq!(client.read_replies(part.len()), b"+OK\r\n".repeat(part.len()));
    }
}

/// Checks that a client finds all keys of [`write_keys`].
///
/// # Panics
/// When it does not.
pub fn check_keys(client: &mut RawClient, count: usize, bytes: usize) {
    for part in Vec::from_iter(0..count).chunks(500) {
        client.send(Vec::from_iter(
            part.iter().flat_map(|number| encode(&["STRLEN", &format!("key:{number}")])),
        ));
        for number in part {
            assert_eq!(
                String::from_utf8_lossy(&client.read_reply()),
                format!(":{bytes}\r\n"),
                "key:{number}"
            );
        }
    }
}

/// Sets the `maxmemory` of a server to this many bytes more than it uses now, with a policy.
///
/// # Panics
/// When it refuses that.
pub fn limit_memory(server: &RedisServer, policy: &str, room: u64) {
    let used = server.info("memory", "used_memory").and_then(|used| used.parse::<u64>().ok());
    let limit = (used.unwrap_or_default() + room).to_string();
    let request = ["CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", &limit];
    assert_eq!(server.client().text(&request), "+OK\r\n");
}

/// Returns the number of keys that a server has evicted.
///
/// # Panics
/// When it does not report it.
#[must_use]
pub fn evicted(server: &RedisServer) -> u64 {
    let count = server.info("stats", "evicted_keys").and_then(|count| count.parse().ok());
    count.unwrap_or_else(|| panic!("no `evicted_keys`"))
}

/// Returns the members of a list of about 3 MB that cannot be compressed.
#[must_use]
pub fn large_members() -> Vec<String> {
    let mut state = 1_u64;
    let mut letter = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'0' + (state >> 58) as u8)
    };
    (0..30).map(|_| (0..100_000).map(|_| letter()).collect()).collect()
}
