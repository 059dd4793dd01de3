//! A primary becomes a replica, and the slot table keeps its address. A gate is the host name or the virtual IP.

use std::sync::atomic::{AtomicBool, Ordering};

use integration::gate::Gate;
use integration::groups::wait_reply;
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};

/// Two servers, and a proxy whose address for the first one can be given to the second one.
struct Service {
    proxy: KeywayProxy,
    gate: Gate,
    old: RedisServer,
    new: RedisServer,
}

impl Service {
    fn start() -> Self {
        let old = RedisServer::start();
        let (new, gate) =
            (RedisServer::options().replica_of(&old).start(), Gate::before(old.addr()));
        let proxy = KeywayProxy::options().workers(2).argument(&gate.addr().to_string()).start();
        Self { proxy, gate, old, new }
    }

    fn fail_over(&self) {
        self.new.wait_for_writes_of(&self.old);
        self.new.client().text(&["REPLICAOF", "NO", "ONE"]);
        self.gate.lead_to(self.new.addr());
        self.old.client().text(&["REPLICAOF", "127.0.0.1", &self.new.addr().port().to_string()]);
    }
}

#[test]
fn all_connections_follow_the_address_after_one_refused_write() {
    let service = Service::start();
    let [mut reader, mut subscriber] = [(); 2].map(|()| service.proxy.client());
    assert_eq!(reader.text(&["SET", "key", "1"]), "+OK\r\n");
    // Its connection stays in the pool.
    assert_eq!(reader.text(&["BLPOP", "list", "0.01"]), "*-1\r\n");
    subscriber.text(&["SUBSCRIBE", "news"]);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // The connection always has requests in flight, and none of them fails.
        scope.spawn(|| {
            let deadline = integration::wait::Deadline::after(DEADLINE);
            reader.send("GET key\r\n".repeat(20));
            while !is_done.load(Ordering::Relaxed) && deadline.remaining().is_some() {
                assert_eq!(reader.text(&["GET", "key"]), "$1\r\n1\r\n");
            }
        });
        service.fail_over();
        assert!(service.proxy.client().text(&["SET", "other", "1"]).starts_with("-READONLY"));
        wait_until("the proxy has left the old primary", DEADLINE, || {
            let clients = service.old.client().text(&["CLIENT", "LIST"]);
            // This client, and the new primary.
            let others = clients.lines().filter(|it| it.contains("id=") && !it.contains("flags=M"));
            if others.count() == 1 { Ok(()) } else { Err(clients) }
        });
        is_done.store(true, Ordering::Relaxed);
    });
    for text in ["first", "second"] {
        let mut client = service.proxy.client();
        assert_eq!(client.text(&["SET", "other", "1"]), "+OK\r\n");
        client.text(&["PUBLISH", "news", text]);
        assert!(subscriber.read_reply().ends_with(format!("{text}\r\n").as_bytes()));
    }
}

#[test]
fn a_refused_transaction_also_moves_the_shared_connections() {
    let service = Service::start();
    let mut client = service.proxy.client();
    let mut increment = || {
        client.send("MULTI\r\nINCR key\r\nEXEC\r\n");
        client.read_replies(3)
    };
    assert!(increment().ends_with(b":1\r\n"));
    service.fail_over();
    assert!(increment().ends_with(b":2\r\n"));
    wait_until("reads go to the new primary", DEADLINE, || {
        client.text(&["GET", "key"]);
        (service.new.calls("get") > 0).then_some(()).ok_or("no read")
    });
}

#[test]
fn a_primary_that_stays_a_replica_is_reported() {
    let primary = RedisServer::start();
    let server = RedisServer::start();
    let warning = "primary is a replica and refuses writes";
    let proxy = KeywayProxy::options().allow_log(warning).over([&server]).start();
    server.client().text(&["REPLICAOF", "127.0.0.1", &primary.addr().port().to_string()]);
    wait_until("the server refuses writes", DEADLINE, || {
        match proxy.client().text(&["SET", "a", "1"]) {
            reply if reply.starts_with("-READONLY") => Ok(()),
            reply => Err(reply),
        }
    });
    proxy.wait_logged(warning);
    let wait_listed = |texts: &[&str]| {
        wait_until("`keyway admin backends` shows the state", DEADLINE, || {
            let mut command = std::process::Command::new(integration::proxy::program());
            let admin = proxy.admin_addr().to_string();
            let output =
                command.args(["admin", "--proxy", &admin, "backends"]).output().expect("run");
            let table =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            if texts.iter().all(|text| table.contains(text)) { Ok(()) } else { Err(table) }
        });
    };
    wait_listed(&["stale", "is a replica and refuses writes"]);
    server.client().text(&["REPLICAOF", "NO", "ONE"]);
    wait_listed(&["ready"]);
    wait_reply(&proxy, &["SET", "a", "1"], "+OK\r\n", DEADLINE);
}

#[test]
fn a_blocked_client_follows_the_name_of_a_hanging_server() {
    let [mut old, new] = [(); 2].map(|()| RedisServer::start());
    let gate = Gate::before(old.addr());
    let options = KeywayProxy::options()
        .config("backend_recv_timeout = '2s'\nbackend_connect_timeout = '2s'");
    let proxy = options.argument(&format!("localhost:{}", gate.addr().port())).start();
    let mut client = proxy.client();
    client.send("GET key\r\nBLPOP q 0\r\n");
    wait_until("the client waits", DEADLINE, || {
        old.info("clients", "blocked_clients").filter(|it| it == "1").ok_or(())
    });
    old.freeze();
    gate.lead_to(new.addr());
    new.client().text(&["RPUSH", "q", "job"]);
    assert_eq!(client.read_replies(2), b"$-1\r\n*2\r\n$1\r\nq\r\n$3\r\njob\r\n");
}
