//! The services of a `samaritan.yaml` with `protocol: TCP`. Their endpoints are Redis servers, which tell their ports.

#![cfg(test)]

mod mariadb;
mod restarts;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use integration::log::{ExpectedLines, Log};
use integration::management_server::wire::{self, Config};
use integration::management_server::{FakeManagementServer, redis};
use integration::ports::free_port;
use integration::process::Process;
use integration::proxy::{keep_state_in, program};
use integration::wait::{DEADLINE, wait_until};
use integration::{AdminClient, RawClient, RedisServer};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::service_discovery::{connect, local, wait_closed};

const UNHEALTHY: &str = "an endpoint is unhealthy";
const REFUSING: &str = "an endpoint accepts no connection";

/// A machine on which Keyway has taken the place of the program `samaritan`.
struct Machine {
    dir: TempDir,
    admin: u16,
}

struct Keyway {
    process: Process,
    log: Log,
}

fn address(port: u16) -> Value {
    json!({"ip": "127.0.0.1", "port": port})
}

fn port(server: &RedisServer) -> u16 {
    server.addr().port()
}

/// A TCP service, unless its further `settings` have another protocol.
fn service(name: &str, port: u16, endpoints: &[u16], settings: &Value) -> Value {
    let mut config = json!({"protocol": "TCP", "listener": {"address": address(port)}});
    config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    let endpoints: Value =
        endpoints.iter().map(|port| json!({"address": address(*port)})).collect();
    json!({"name": name, "config": config, "endpoints": endpoints})
}

/// The settings for a quick check. Its time limit cannot explain a result.
fn checked(checker: &str, settings: &Value) -> Value {
    json!({"health_check": {"interval": "50ms", "timeout": "30s", "fall_threshold": 1, checker: settings}})
}

/// The port of the server behind a connection.
fn server_of(client: &mut RawClient) -> u16 {
    client.text(&["CONFIG", "GET", "port"]).lines().last().unwrap().parse().unwrap()
}

/// The servers of six new connections.
fn servers_behind(service: u16) -> BTreeSet<u16> {
    (0..6).map(|_| server_of(&mut RawClient::connect(local(service)))).collect()
}

impl Machine {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        std::os::unix::fs::symlink(program(), dir.path().join("samaritan")).unwrap();
        Self { dir, admin: free_port() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes the file, and returns the command line of Samaritan. JSON is YAML, too.
    fn command(&self, mut file: Value) -> Command {
        file["admin"] = json!({"bind": address(self.admin)});
        std::fs::write(self.path("samaritan.conf"), file.to_string()).unwrap();
        let mut command = Command::new(self.path("samaritan"));
        keep_state_in(&mut command, self.dir.path());
        command.arg("-config").arg(self.path("samaritan.conf")).arg("-data").arg(self.path("run"));
        command.env("KEYWAY_LOG_FORMAT", "json").env("KEYWAY_WORKERS", "1");
        command
    }

    fn start(&self, services: &[Value]) -> Keyway {
        Keyway::start(&mut self.command(json!({"static_services": services})))
    }

    fn pid(&self) -> u32 {
        std::fs::read_to_string(self.path("run/samaritan.pid")).unwrap().parse().unwrap()
    }

    fn page(&self, path: &str) -> String {
        AdminClient::anonymous(local(self.admin)).get(path).text()
    }

    /// Waits for a line of `/stats`, which follows `service.`.
    fn wait_for_metric(&self, line: &str) {
        wait_until(line, DEADLINE, || {
            let stats = self.page("/stats");
            if stats.lines().any(|known| known.strip_prefix("service.") == Some(line)) {
                Ok(())
            } else {
                Err(stats)
            }
        });
    }

    fn wait_for_health(&self, service: &str, endpoint: u16, is_healthy: bool) {
        self.wait_for_metric(&format!(
            "{service}.endpoint.127_0_0_1_{endpoint}.healthy: {}",
            u8::from(is_healthy)
        ));
    }
}

impl Keyway {
    fn spawn(command: &mut Command) -> Self {
        let mut process =
            Process::spawn("keyway", command.stdout(Stdio::null()).stderr(Stdio::piped())).unwrap();
        Self { log: Log::collect(process.take_stderr().unwrap()), process }
    }

    fn start(command: &mut Command) -> Self {
        let keyway = Self::spawn(command);
        keyway.log.wait_for("are running");
        keyway
    }

    /// Waits for its end. All warnings must contain one of these texts.
    fn expect_success(mut self, allowed: &[&str]) {
        let status = self.process.wait_exit(DEADLINE);
        self.log.finish();
        let warnings = allowed.iter().map(ToString::to_string).collect();
        self.log.check(&ExpectedLines { warnings, errors: Vec::new() });
        assert!(status.success(), "{status}: {}", self.log.text());
    }

    fn terminate(mut self, allowed: &[&str]) {
        self.process.signal(Signal::TERM);
        self.expect_success(allowed);
    }
}

#[test]
fn checks_decide_between_main_and_backup_endpoints() {
    let (mut main, backup) = (RedisServer::start(), RedisServer::start());
    let protected = RedisServer::options().password("secret").start();
    // "PING\r\n" and "PONG" in base64.
    let exchange = json!({"action": [{"send": "IlBJTkdcclxuIg==", "expect": "IlBPTkci"}]});
    let listeners = [free_port(), free_port(), free_port()];
    let mut with_backup = service(
        "a",
        listeners[0],
        &[port(&main), port(&protected), port(&backup)],
        &checked("atcp_checker", &exchange),
    );
    with_backup["endpoints"][2]["type"] = json!("BACKUP");
    let machine = Machine::new();
    let keyway = machine.start(&[
        with_backup,
        service(
            "b",
            listeners[1],
            &[port(&protected)],
            &checked("redis_checker", &json!({"password": "secret"})),
        ),
        service("c", listeners[2], &[port(&main)], &checked("tcp_checker", &json!({}))),
    ]);
    machine.wait_for_health("b", port(&protected), true);
    assert!(!machine.page("/config").contains("secret"));

    // A server that answers with an error is alive, but does not pass.
    protected.client().command(&["CONFIG", "SET", "requirepass", "other"]);
    machine.wait_for_health("b", port(&protected), false);
    RawClient::connect(local(listeners[1])).expect_closed();
    machine.wait_for_metric("b.downstream.cx_unserved: 1");
    machine.wait_for_health("a", port(&protected), false);
    assert_eq!(servers_behind(listeners[0]), [port(&main)].into());

    main.kill();
    machine.wait_for_health("c", port(&main), false);
    machine.wait_for_health("a", port(&main), false);
    let mut open = RawClient::connect(local(listeners[0]));
    assert_eq!(server_of(&mut open), port(&backup));
    main.restart();
    machine.wait_for_health("a", port(&main), true);
    assert_eq!(servers_behind(listeners[0]), [port(&main)].into());
    assert_eq!(server_of(&mut open), port(&backup));
    let label = format!("service_name=\"a\",endpoint=\"{}\"}} 1\n", main.addr());
    let metrics = machine.page("/stats/prometheus");
    assert!(
        metrics.contains("# TYPE samaritan_service_endpoint_healthy gauge")
            && metrics.contains(&label),
        "{metrics}"
    );
    drop(open);
    keyway.terminate(&[UNHEALTHY]);
}

#[test]
fn a_service_that_relays_to_itself_is_refused() {
    let port = free_port();
    let file = json!({"static_services": [service("loop", port, &[port], &json!({}))]});
    let output = Machine::new().command(file).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("its own listener"), "{text}");
}

#[test]
fn clients_beyond_the_limit_and_idle_ones_are_closed() {
    let (machine, server) = (Machine::new(), RedisServer::start());
    let (limited, impatient) = (free_port(), free_port());
    let limit = json!({"listener": {"address": address(limited), "connection_limit": 2}});
    let keyway = machine.start(&[
        service("limited", limited, &[port(&server)], &limit),
        service("impatient", impatient, &[port(&server)], &json!({"idle_timeout": "100ms"})),
    ]);
    let mut clients = vec![connect(limited), connect(limited)];
    RawClient::connect(local(limited)).expect_closed();
    machine.wait_for_metric("limited.downstream.cx_restricted: 1");
    clients.pop();
    clients.push(connect(limited));
    RawClient::connect(local(impatient)).expect_closed();
    drop(clients);
    keyway.terminate(&["clients are not accepted"]);
}

#[test]
fn a_service_waits_for_its_port_and_the_others_run() {
    let (machine, server) = (Machine::new(), RedisServer::start());
    let taken = [(); 2].map(|()| TcpListener::bind(local(free_port())).unwrap());
    let [for_tcp, for_redis] = taken.each_ref().map(|socket| socket.local_addr().unwrap().port());
    let free = free_port();
    let services = [
        service("free", free, &[port(&server)], &json!({})),
        service("tcp", for_tcp, &[port(&server)], &json!({})),
        service("redis", for_redis, &[port(&server)], &json!({"protocol": "Redis"})),
    ];
    let old = machine.start(&services);
    assert_eq!(servers_behind(free), [port(&server)].into());
    old.log.wait_for("is another proxy running there?");
    machine.wait_for_metric("tcp.listening: 0");
    machine.wait_for_metric("redis.listening: 0");

    // The new process continues to wait.
    let allowed = ["wait for their ports", "the service cannot start, retrying"];
    let new = Keyway::start(machine.command(json!({"static_services": services})).arg("--replace"));
    old.expect_success(&allowed);
    drop(taken);
    for (name, port) in [("tcp", for_tcp), ("redis", for_redis)] {
        machine.wait_for_metric(&format!("{name}.listening: 1"));
        assert_eq!(RawClient::connect(local(port)).text(&["PING"]), "+PONG\r\n");
    }
    new.terminate(&allowed);
}

#[test]
fn a_management_server_changes_a_service_while_its_connections_stay() {
    let (machine, management) = (Machine::new(), FakeManagementServer::start());
    let servers = [(); 3].map(|()| RedisServer::start());
    let [first, second, third] = servers.each_ref().map(port);
    let file = json!({"dynamic_source_config": {"endpoint": management.addr()}});
    let keyway = Keyway::start(machine.command(file).args(["-service", "shop", "-id=one"]));
    let (listener, moved) = (free_port(), free_port());
    let tcp = |port| Config { protocol: 1, ..redis(port) };
    let wait_for_servers = |port: u16, expected: &[u16]| {
        wait_until("other servers", DEADLINE, || {
            let found = servers_behind(port);
            if found.iter().eq(BTreeSet::from_iter(expected)) { Ok(()) } else { Err(found) }
        });
    };
    management.set("a", tcp(listener), [first]);
    let mut open = connect(listener);
    management.set("a", tcp(listener), [second, third]);
    wait_for_servers(listener, &[second, third]);

    management.set("a", Config { lb_policy: 1, ..tcp(listener) }, [first, second]);
    wait_until("the new policy", DEADLINE, || {
        let config = machine.page("/config");
        if config.contains("LEAST_CONNECTION") && !config.contains(&third.to_string()) {
            Ok(())
        } else {
            Err(config)
        }
    });
    machine.wait_for_metric(&format!("a.endpoint.127_0_0_1_{first}.cx_active: 1"));
    machine.wait_for_metric(&format!("a.endpoint.127_0_0_1_{second}.cx_active: 0"));
    assert_eq!(server_of(&mut RawClient::connect(local(listener))), second);

    servers[1].client().command(&["CONFIG", "SET", "requirepass", "new"]);
    let health_check = Some(wire::HealthCheck {
        interval: Some(wire::Duration { seconds: 0, nanos: 50_000_000 }),
        timeout: Some(wire::Duration { seconds: i64::MAX, nanos: 0 }),
        redis_checker: Some(wire::RedisChecker::default()),
        ..wire::HealthCheck::default()
    });
    management.set("a", Config { health_check, ..tcp(moved) }, [first, second]);
    machine.wait_for_health("a", second, false);
    wait_closed(listener);
    wait_for_servers(moved, &[first]);

    management.set("a", tcp(moved), []);
    wait_until("no endpoint is used", DEADLINE, || {
        RawClient::connect(local(moved)).try_command(&["PING"]).map_or(Ok(()), Err)
    });
    assert_eq!(server_of(&mut open), first);
    drop(open);

    management.set("a", redis(moved), [third]);
    machine.wait_for_metric("a.downstream.rq_total: 0");
    management.remove("a");
    wait_closed(moved);
    keyway.terminate(&[UNHEALTHY]);
}

mod smoke {
    use super::*;

    #[test]
    fn a_tcp_service_runs_beside_one_for_redis_and_skips_a_dead_endpoint() {
        let (machine, servers) = (Machine::new(), [(); 2].map(|()| RedisServer::start()));
        let [first, second] = servers.each_ref().map(port);
        let (for_tcp, for_redis, dead) = (free_port(), free_port(), free_port());
        let keyway = machine.start(&[
            service("plain.tcp", for_tcp, &[first, dead, second], &json!({})),
            service("redis", for_redis, &[first], &json!({"protocol": "Redis"})),
        ]);
        assert_eq!(machine.pid(), keyway.process.id());
        assert_eq!(servers_behind(for_tcp), [first, second].into());
        assert_eq!(RawClient::connect(local(for_redis)).text(&["PING", "x"]), "+PONG\r\n");

        let mut client = RawClient::connect(local(for_tcp));
        client.send("PING x\r\n");
        client.close_write();
        assert_eq!(client.read_to_close(), b"$1\r\nx\r\n");
        machine.wait_for_metric("plain_tcp.downstream.cx_destroy_total: 7");
        machine.wait_for_metric("plain_tcp.upstream.cx_total: 7");
        let stats = machine.page("/stats");
        assert!(!stats.contains(".healthy"), "nothing was checked: {stats}");
        assert!(!stats.contains(&format!("{dead}.cx_connect_fail: 0")), "{stats}");
        assert!(machine.page("/config").contains("\"protocol\": \"TCP\""));
        keyway.terminate(&[REFUSING]);
    }
}
