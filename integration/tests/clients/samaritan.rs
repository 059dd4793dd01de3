//! The services of a `samaritan.yaml`: a Redis Cluster and a single server behind one process, with the admin
//! API, the metrics and the replies of Samaritan.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::{Command, Stdio};

use integration::log::{ExpectedLines, Log};
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::command;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, wait_until};
use integration::{AdminClient, RawClient, RedisServer};
use rustix::process::Signal;
use tempfile::TempDir;

/// A running process with the services `cluster.a` and `single`.
struct Services {
    process: Process,
    log: Log,
    ports: [u16; 3],
    _dir: TempDir,
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// A service in the format of Samaritan.
fn service(name: &str, port: u16, options: &str, servers: &[RedisServer]) -> String {
    let endpoint = |server: &RedisServer| {
        format!("      - address: {{ip: 127.0.0.1, port: {}}}\n", server.addr().port())
    };
    let endpoints: String = servers.iter().map(endpoint).collect();
    format!(
        "  - name: {name}\n    config:\n      listener: {{address: {{ip: 127.0.0.1, port: {port}}}}}\n      \
         protocol: Redis\n{options}    endpoints:\n{endpoints}"
    )
}

fn keyway(dir: &TempDir, file: &str) -> Command {
    let path = dir.path().join("samaritan.yaml");
    std::fs::write(&path, file).expect("write the file");
    let mut command = command(dir.path());
    command.args(["proxy", "--log-format", "json", "--workers", "1", "--config"]).arg(path);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

impl Services {
    /// Starts the process. `more` is added to the file.
    fn start(cluster: &RedisCluster, single: &RedisServer, more: &str) -> Self {
        let ports = [free_port(), free_port(), free_port()];
        let [first, second, admin] = ports;
        let options = "      redis_option: {compression: {enable: true, threshold: 50}}\n";
        let services = [
            service("cluster.a", first, options, &cluster.primaries),
            service("single", second, "", std::slice::from_ref(single)),
        ];
        let file = format!(
            "admin: {{bind: {{ip: 127.0.0.1, port: {admin}}}}}\n{more}static_services:\n{}",
            services.concat()
        );
        let dir = TempDir::new().expect("make a folder");
        let mut process = Process::spawn("keyway", &mut keyway(&dir, &file)).expect("start");
        let log = Log::collect(process.take_stderr().expect("a pipe"));
        wait_until("all services are running", DEADLINE, || {
            let addr = log.field_of("all services are running", "admin");
            addr.map(drop).ok_or_else(|| log.text())
        });
        Self { process, log, ports, _dir: dir }
    }

    fn clients(&self) -> [RawClient; 2] {
        let [first, second, _] = self.ports;
        [first, second].map(|port| RawClient::connect(local(port)))
    }

    fn admin(&self) -> AdminClient {
        AdminClient::anonymous(local(self.ports[2]))
    }

    /// Waits for the end of the process, which must have no warnings.
    fn expect_success(mut self) {
        let status = self.process.wait_exit(DEADLINE);
        self.log.finish();
        self.log.check(&ExpectedLines::default());
        assert!(status.success(), "{status}");
    }
}

#[test]
fn two_services_run_in_one_process() {
    let (cluster, single) = (RedisCluster::start(), RedisServer::start());
    let mut services = Services::start(&cluster, &single, "");
    let [mut first, mut second] = services.clients();
    for key in 0..20 {
        let key = format!("key-{key}");
        assert_eq!(first.text(&["SET", &key, &"0".repeat(94)]), "+OK\r\n");
        assert_eq!(second.text(&["SET", &key, "other"]), "+OK\r\n");
        assert_eq!(first.text(&["GET", &key]), format!("$94\r\n{}\r\n", "0".repeat(94)));
        assert_eq!(second.text(&["GET", &key]), "$5\r\nother\r\n");
    }
    assert_eq!(single.client().text(&["DBSIZE"]), ":20\r\n");
    let stored: usize = cluster
        .primaries
        .iter()
        .filter_map(|node| {
            let reply = node.client().text(&["DBSIZE"]);
            reply.trim_start_matches(':').trim_end().parse::<usize>().ok()
        })
        .sum();
    assert_eq!(stored, 20);
    services.process.signal(Signal::TERM);
    services.expect_success();
}

#[test]
fn the_admin_api_has_the_routes_of_samaritan() {
    let (cluster, single) = (RedisCluster::start(), RedisServer::start());
    let services = Services::start(&cluster, &single, "");
    let [mut first, mut second] = services.clients();
    for _ in 0..7 {
        first.text(&["GET", "a"]);
    }
    first.text(&["STRLEN", "a"]);
    first.text(&["HSTRLEN", "a", "b"]);
    second.text(&["LPUSH", "a", "x"]);
    second.text(&["GET", "a"]);
    let mut admin = services.admin();
    let config = admin.get("/config").json();
    let field = |path: &str| config.pointer(path).cloned().unwrap_or_default();
    assert_eq!(field("/services/single/config/protocol"), "Redis");
    assert_eq!(field("/services/cluster.a/config/redisOption/compression/threshold"), 50);
    assert_eq!(field("/services/cluster.a/endpoints/2/address/ip"), "127.0.0.1");
    let stats = admin.get("/stats").text();
    for line in [
        "live: 1",
        "service.cluster_a.upstream.moved: 0",
        "service.cluster_a.upstream.slots_refresh.failure_total: 0",
        "service.cluster_a.downstream.cx_active: 1",
        "service.cluster_a.redis.get.total: 7",
        "service.cluster_a.redis.get.success: 7",
        "service.cluster_a.redis.strlen.total: 1",
        "service.cluster_a.redis.hstrlen.success: 1",
        "service.single.redis.get.error: 1",
        "service.single.downstream.rq_total: 2",
        "service.single.downstream.rq_failure_total: 1",
    ] {
        assert!(stats.lines().any(|known| known == line), "{line}:\n{stats}");
    }
    assert!(stats.lines().is_sorted(), "{stats}");
    assert!(stats.contains("cluster_a.upstream.slots_refresh.success_total: "), "{stats}");
    assert!(!stats.contains("cluster_a.upstream.slots_refresh.success_total: 0\n"), "{stats}");
    assert!(stats.contains("service.cluster_a.redis.get.latency_micros: P0("), "{stats}");
    let metrics = admin.get("/stats/prometheus").text();
    assert!(metrics.contains("# TYPE samaritan_service_redis_total counter\n"), "{metrics}");
    assert!(metrics.contains("service_name=\"cluster_a\",redis_cmd=\"get\"} 7\n"), "{metrics}");
    assert_eq!(admin.get("/ops/shutdown").status, 405);
    assert_eq!(admin.get("/other").status, 404);
    let foreign = admin.request("POST", "/ops/shutdown", &["Origin: http://example.org"], b"");
    assert_eq!(foreign.status, 403);
    let stopped = admin.request("POST", "/ops/shutdown", &[], b"");
    assert_eq!((stopped.status, stopped.text().as_str()), (200, r#"{"msg":"OK"}"#));
    services.expect_success();
}

#[test]
fn a_statsd_receives_the_metrics_of_samaritan() {
    let (cluster, single) = (RedisCluster::start(), RedisServer::start());
    let statsd = UdpSocket::bind(local(0)).expect("bind a socket");
    statsd.set_read_timeout(Some(DEADLINE)).expect("set a timeout");
    let port = statsd.local_addr().expect("an address").port();
    let sink = format!("stats: {{sinks: [{{type: STATSD, endpoint: '127.0.0.1:{port}'}}]}}\n");
    let mut services = Services::start(&cluster, &single, &sink);
    let [mut client, _] = services.clients();
    client.text(&["GET", "a"]);
    let mut received = String::new();
    while !received.contains(".service.cluster_a.redis.get.latency_micros:") {
        let mut datagram = [0; 2000];
        let size = statsd.recv(&mut datagram).expect("a datagram");
        received.push_str(&String::from_utf8_lossy(&datagram[..size]));
    }
    assert!(received.starts_with("samaritan."), "{received}");
    assert!(received.contains(".live:1|g\n"), "{received}");
    assert!(received.contains(".service.cluster_a.redis.get.total:1|c\n"), "{received}");
    services.process.signal(Signal::TERM);
    services.expect_success();
}

#[test]
fn a_service_that_cannot_start_stops_the_process() {
    let servers = [RedisServer::start()];
    // No machine can listen on a multicast address, so waiting would not help.
    let file = format!(
        "admin: {{bind: {{ip: 127.0.0.1, port: 0}}}}\nstatic_services:\n{}{}",
        service("good", free_port(), "", &servers),
        service("bad", free_port(), "", &servers).replacen("127.0.0.1", "'ff02::1'", 1)
    );
    let dir = TempDir::new().expect("make a folder");
    let mut process = Process::spawn("keyway", &mut keyway(&dir, &file)).expect("start");
    let log = Log::collect(process.take_stderr().expect("a pipe"));
    assert_eq!(process.wait_exit(DEADLINE).code(), Some(1));
    log.finish();
    let text = log.text();
    assert!(text.contains("error: service `bad`: listen for clients on"), "{text}");
}

mod smoke {
    use super::*;

    #[test]
    fn clients_get_the_replies_of_samaritan() {
        let (cluster, single) = (RedisCluster::start(), RedisServer::start());
        let mut services = Services::start(&cluster, &single, "");
        let [mut client, mut second] = services.clients();
        for (request, expected) in [
            (&["PING", "x"][..], "+PONG\r\n"),
            (&["SELECT", "0"], "+OK\r\n"),
            (&["SELECT", "1"], "-ERR DB index is out of range\r\n"),
            (&["NoSuch", "a"], "-ERR unsupported command 'NoSuch'\r\n"),
            (&["GET"], "-invalid request\r\n"),
            (&["SCAN", "x"], "-invalid cursor\r\n"),
            (&["APPEND", "a", "b"], "-ERR command 'append' is disabled in compress mode\r\n"),
            (&["MSET", "a", "1", "b", "2"], "+OK\r\n"),
            (&["MGET", "a", "b", "c"], "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n"),
            (&["DEL", "a", "b", "c"], ":2\r\n"),
        ] {
            assert_eq!(client.text(request), expected, "{request:?}");
        }
        assert_eq!(second.text(&["APPEND", "a", "b"]), ":1\r\n");
        for _ in 0..100 {
            client.text(&["GET", "hot"]);
        }
        let report = client.text(&["HOTKEY"]);
        assert!(report.contains(" keys in this period!\ncounter: "), "{report}");
        assert!(report.contains("  keyname: hot"), "{report}");
        assert_eq!(client.text(&["QUIT"]), "+OK\r\n");
        client.expect_closed();
        services.process.signal(Signal::INT);
        services.expect_success();
    }
}
