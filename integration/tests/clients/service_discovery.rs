//! Services from a management server of Samaritan: they are added, changed and removed while clients use them.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use integration::log::{ExpectedLines, Log};
use integration::management_server::wire::{Compression, Config, RedisOption};
use integration::management_server::{FakeManagementServer, redis};
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::command;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, wait_until};
use integration::{AdminClient, RawClient, RedisServer};
use rustix::process::Signal;
use tempfile::TempDir;

/// A process with the service `fixed` of its file, and the services of a management server.
struct Proxies {
    process: Process,
    log: Log,
    admin: SocketAddr,
    fixed: u16,
    _dir: TempDir,
}

pub(crate) fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn port(server: &RedisServer) -> u16 {
    server.addr().port()
}

impl Proxies {
    fn start(management: &FakeManagementServer, server: &RedisServer) -> Self {
        let (fixed, source) = (free_port(), management.addr());
        let file = format!(
            "admin: {{bind: {{ip: 127.0.0.1, port: 0}}}}\ninstance: {{belong: shop}}\n\
             dynamic_source_config: {{endpoint: '{source}'}}\nstatic_services:\n- name: fixed\n  config: \
             {{protocol: Redis, listener: {{address: {{ip: 127.0.0.1, port: {fixed}}}}}}}\n  endpoints: \
             [{{address: {{ip: 127.0.0.1, port: {}}}}}]\n",
            port(server)
        );
        let dir = TempDir::new().expect("make a folder");
        let path = dir.path().join("samaritan.yaml");
        std::fs::write(&path, file).expect("write the file");
        let mut command = command(dir.path());
        command.args(["proxy", "--log-format", "json", "--workers", "1", "--config"]).arg(path);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = Process::spawn("keyway", &mut command).expect("start");
        let log = Log::collect(process.take_stderr().expect("a pipe"));
        let admin = wait_until("all services are running", DEADLINE, || {
            log.field_of("all services are running", "admin").ok_or_else(|| log.text())
        });
        let admin = admin.parse().expect("an address");
        Self { process, log, admin, fixed, _dir: dir }
    }

    /// Waits for a line of the log.
    fn wait_for(&self, text: &str) {
        wait_until(text, DEADLINE, || {
            let log = self.log.text();
            log.contains(text).then_some(()).ok_or(log)
        });
    }

    /// Stops the process. All warnings must contain one of these texts.
    fn expect_success(mut self, allowed: &[&str]) {
        assert_eq!(RawClient::connect(local(self.fixed)).text(&["PING"]), "+PONG\r\n");
        self.process.signal(Signal::TERM);
        let status = self.process.wait_exit(DEADLINE);
        self.log.finish();
        let warnings = allowed.iter().map(ToString::to_string).collect();
        self.log.check(&ExpectedLines { warnings, errors: Vec::new() });
        assert!(status.success(), "{status}");
    }
}

/// Connects as soon as a service accepts clients.
pub(crate) fn connect(service: u16) -> RawClient {
    wait_until("the service accepts clients", DEADLINE, || {
        let mut client = RawClient::try_connect(local(service))?;
        client.try_command(&["PING"]).map(|_| client)
    })
}

/// Waits until a client gets this reply, on the same connection.
pub(crate) fn wait_reply(client: &mut RawClient, request: &[&str], expected: &str) {
    wait_until("another reply", DEADLINE, || {
        let reply = client.text(request);
        if reply == expected { Ok(()) } else { Err(reply) }
    });
}

pub(crate) fn wait_closed(service: u16) {
    wait_until("the port is closed", DEADLINE, || {
        RawClient::try_connect(local(service)).map_or(Ok(()), |_| Err("open"))
    });
}

fn compressed(port: u16) -> Config {
    let compression = Some(Compression { enable: true, algorithm: 0, threshold: 50 });
    let redis_option = Some(RedisOption { read_strategy: 0, compression });
    Config { redis_option, ..redis(port) }
}

#[test]
fn new_nodes_of_a_cluster_do_not_affect_clients() {
    let (management, cluster) = (FakeManagementServer::start(), RedisCluster::start());
    let server = RedisServer::start();
    let proxies = Proxies::start(&management, &server);
    let service = free_port();
    let [first, second, third] = [0, 1, 2].map(|index| port(&cluster.primaries[index]));
    management.set("a", redis(service), [first, second]);
    let mut client = connect(service);
    let mut subscriber = connect(service);
    subscriber.text(&["SUBSCRIBE", "news"]);
    management.set("a", redis(service), [second, third]);
    wait_until("the new nodes are known", DEADLINE, || {
        let config = AdminClient::anonymous(proxies.admin).get("/config").text();
        config.contains(&third.to_string()).then_some(()).ok_or(config)
    });
    assert_eq!(client.text(&["MSET", "a", "1", "b", "2", "c", "3"]), "+OK\r\n");
    assert_eq!(client.text(&["PUBLISH", "news", "x"]), ":1\r\n");
    assert!(String::from_utf8_lossy(&subscriber.read_reply()).contains("news"));
    assert!(!proxies.log.text().contains("a new proxy takes over"));
    proxies.expect_success(&[]);
}

#[test]
fn a_restarted_management_server_can_have_other_services() {
    let (mut management, server) = (FakeManagementServer::start(), RedisServer::start());
    let proxies = Proxies::start(&management, &server);
    let ports = [free_port(), free_port(), free_port()];
    for (name, service) in ["a", "b"].into_iter().zip(ports) {
        management.set(name, redis(service), [port(&server)]);
    }
    let mut clients = [connect(ports[0]), connect(ports[1])];
    management.stop();
    proxies.wait_for("not connected to the management server");
    management.remove("b");
    management.set("c", redis(ports[2]), [port(&server)]);
    for client in &mut clients {
        assert_eq!(client.text(&["SET", "a", "1"]), "+OK\r\n");
    }
    management.restart();
    let [mut kept, mut removed] = clients;
    assert_eq!(connect(ports[2]).text(&["GET", "a"]), "$1\r\n1\r\n");
    removed.expect_closed();
    wait_closed(ports[1]);
    assert_eq!(kept.text(&["GET", "a"]), "$1\r\n1\r\n");
    proxies.expect_success(&["not connected to the management server"]);
}

#[test]
fn an_invalid_service_does_not_affect_others() {
    let (management, server) = (FakeManagementServer::start(), RedisServer::start());
    let proxies = Proxies::start(&management, &server);
    let taken = std::net::TcpListener::bind(local(0)).expect("bind a socket");
    let taken_port = taken.local_addr().expect("an address").port();
    let (good, broken) = (free_port(), free_port());
    management.set("good", redis(good), [port(&server)]);
    management.set("taken", redis(taken_port), [port(&server)]);
    management.set("mysql", Config { protocol: 2, ..redis(broken) }, [port(&server)]);
    management.set("fixed", redis(broken), [port(&server)]);
    let mut client = connect(good);
    // Neither settings nor servers that cannot be used replace the old ones.
    management.set("good", Config::default(), [free_port()]);
    for text in [
        "its protocol is not Redis",
        "it has no settings",
        "the service cannot start, retrying",
        "the service keeps its old settings and servers",
        "`static_services` has one with the same name",
    ] {
        proxies.wait_for(text);
    }
    assert_eq!(client.text(&["SET", "a", "1"]), "+OK\r\n");
    drop(taken);
    assert_eq!(connect(taken_port).text(&["GET", "a"]), "$1\r\n1\r\n");
    management.set("mysql", redis(broken), [port(&server)]);
    assert_eq!(connect(broken).text(&["GET", "a"]), "$1\r\n1\r\n");
    assert_eq!(client.text(&["GET", "a"]), "$1\r\n1\r\n");
    let allowed = ["invalid settings of a service", "retrying", "management server ignored"];
    proxies.expect_success(&allowed);
}

#[test]
fn an_attempt_that_fails_during_the_shutdown_is_no_failure() {
    let (management, server) = (FakeManagementServer::start(), RedisServer::start());
    let proxies = Proxies::start(&management, &server);
    let service = free_port();
    management.set("a", redis(service), [port(&server)]);
    drop(connect(service));
    let silent = std::net::TcpListener::bind(local(0)).expect("bind a socket");
    silent.set_nonblocking(true).expect("do not block");
    management.set("a", redis(service), [silent.local_addr().expect("an address").port()]);
    let _unanswered = wait_until("the new server is asked", DEADLINE, || silent.accept());
    proxies.expect_success(&["retrying"]);
}

#[test]
fn a_single_server_may_start_after_its_service() {
    let (management, server) = (FakeManagementServer::start(), RedisServer::start());
    let proxies = Proxies::start(&management, &server);
    let (service, mut late) = (free_port(), RedisServer::start());
    late.kill();
    management.set("a", redis(service), [port(&late)]);
    let mut client = connect(service);
    late.restart();
    wait_reply(&mut client, &["SET", "a", "1"], "+OK\r\n");
    assert_eq!(late.client().text(&["DBSIZE"]), ":1\r\n");
    proxies
        .expect_success(&["node of the cluster does not answer", "no node of the cluster answers"]);
}

#[test]
fn a_removed_service_leaves_no_threads_and_files() {
    let (management, server) = (FakeManagementServer::start(), RedisServer::start());
    let proxies = Proxies::start(&management, &server);
    let process = proxies.process.id();
    let count = |folder: &str| {
        let entries = std::fs::read_dir(format!("/proc/{process}/{folder}"));
        entries.expect("the process runs").count()
    };
    let used = || [count("task"), count("fd")];
    proxies.wait_for("connected to the management server");
    // The process has two HTTP servers, and the second one may still be starting.
    wait_until("both HTTP servers run", DEADLINE, || {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("the process runs");
        let names = threads
            .flatten()
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        let running = names.filter(|name| name.starts_with("actix-server")).count();
        (running == 2).then_some(()).ok_or(running)
    });
    let before = used();
    let service = free_port();
    for _ in 0..3 {
        management.set("a", redis(service), [port(&server)]);
        let mut client = connect(service);
        wait_reply(&mut client, &["APPEND", "a", ""], ":0\r\n");
        management.set("a", compressed(service), [port(&server)]);
        let refused = "-ERR command 'append' is disabled in compress mode\r\n";
        wait_reply(&mut client, &["APPEND", "a", ""], refused);
    }
    management.remove("a");
    wait_until("all threads have ended", DEADLINE, || {
        let after = used();
        // The first service opens some files that the process keeps. Six proxies have run.
        let has_ended = after[0] <= before[0] && after[1] < before[1] + 6;
        has_ended.then_some(()).ok_or((before, after))
    });
    proxies.expect_success(&[]);
}

mod smoke {
    use super::*;

    #[test]
    fn clients_stay_connected_while_a_service_changes() {
        let (management, servers) =
            (FakeManagementServer::start(), [(); 3].map(|()| RedisServer::start()));
        let proxies = Proxies::start(&management, &servers[0]);
        let (service, moved) = (free_port(), free_port());
        for (index, server) in servers.iter().enumerate() {
            server.client().text(&["SET", "server", &index.to_string()]);
        }
        management.set("shop-cache", redis(service), [port(&servers[1])]);
        let mut client = connect(service);
        client.text(&["CLIENT", "SETNAME", "first"]);
        assert_eq!(client.text(&["GET", "server"]), "$1\r\n1\r\n");
        // A second server is not used while the first one is in the list.
        management.set("shop-cache", redis(service), [port(&servers[1]), port(&servers[2])]);
        management.set("shop-cache", redis(service), [port(&servers[2])]);
        wait_reply(&mut client, &["GET", "server"], "$1\r\n2\r\n");
        management.set("shop-cache", compressed(service), [port(&servers[2])]);
        let refused = "-ERR command 'append' is disabled in compress mode\r\n";
        wait_reply(&mut client, &["APPEND", "a", "b"], refused);
        management.set("shop-cache", compressed(moved), [port(&servers[2])]);
        assert_eq!(connect(moved).text(&["GET", "server"]), "$1\r\n2\r\n");
        wait_closed(service);
        assert_eq!(client.text(&["CLIENT", "GETNAME"]), "$5\r\nfirst\r\n");
        let config = AdminClient::anonymous(proxies.admin).get("/config").json();
        let name = "/services/shop-cache/config/listener/address/port";
        assert_eq!(config.pointer(name).and_then(serde_json::Value::as_u64), Some(moved.into()));
        management.remove("shop-cache");
        client.expect_closed();
        wait_closed(moved);
        proxies.wait_for("service removed by the management server");
        proxies.expect_success(&[]);
    }
}
