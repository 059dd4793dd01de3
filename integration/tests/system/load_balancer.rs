//! The clients behind HAProxy when the machine of their proxy is lost.
//!
//! HAProxy runs on machine 0, and the only proxy on machine 1. The clients have no time limit and no keepalive, so only
//! the load balancer can end their wait.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use integration::network::{Host, Network, isolated};
use integration::proxy::ProxyOptions;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayProxy, RawClient, RedisServer, wait_until};
use tempfile::TempDir;

use crate::haproxy::{self, settings_of_setup};

const MANUAL: &str = include_str!("../../../docs/operating/load-balancer.md");

/// The time within which the manual promises the end of each connection.
const RELEASE_TIME: Duration = Duration::from_secs(30);

/// Longer than HAProxy waits for a silent machine.
const IDLE_TIME: Duration = Duration::from_secs(20);

/// A client whose connection leads to the proxy.
fn connect(balancer: Host) -> RawClient {
    wait_until("HAProxy leads to the proxy", DEADLINE, || {
        let mut client = RawClient::try_connect(balancer.addr(6379))?;
        client.try_command(&["PING"]).map(|_| client)
    })
}

fn check_lost_machine(dir: &Path, haproxy_settings: &str, options: ProxyOptions) {
    let network = Network::create();
    let balancer = network.host(0);
    let server = RedisServer::options().on(network.host(1)).start();
    let _proxy = options.on(network.host(1)).ports(19000, 11080).over([&server]).start();
    let _haproxy = haproxy::start(balancer, dir, haproxy_settings);

    let mut subscriber = connect(balancer);
    subscriber.command(&["SUBSCRIBE", "news"]);
    let mut worker = connect(balancer);
    worker.send("BLPOP jobs 0\r\n");
    let mut writer = connect(balancer);
    let_pass(IDLE_TIME);
    assert_eq!(writer.text(&["PUBLISH", "news", "hello"]), ":1\r\n", "idle clients stay");
    assert!(subscriber.read_reply().ends_with(b"hello\r\n"));

    network.cut(0, 1);
    let end = Deadline::after(RELEASE_TIME);
    writer.send("SET key value\r\n");
    for (name, client) in [("subscriber", subscriber), ("worker", worker), ("writer", writer)] {
        let remaining = end.remaining().expect("the earlier clients were released in time");
        let error = client.with_deadline(remaining).try_read_reply().unwrap_err();
        let is_closed =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        assert!(is_closed, "the {name} still waits: {error}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_example_of_the_manual_releases_the_clients_of_a_lost_machine() {
        isolated(|| {
            let (_, rest) = MANUAL.split_once("```text\n").unwrap();
            let (example, _) = rest.split_once("```").unwrap();
            let settings = example
                .replace("10.0.0.10:", "127.0.0.10:")
                .replace("10.0.0.7:", "127.0.0.11:")
                .replace("10.0.0.8:", "127.0.0.12:");
            assert!(!settings.contains("10.0.0."), "{settings}");
            check_lost_machine(TempDir::new().unwrap().path(), &settings, KeywayProxy::options());
        });
    }

    #[test]
    fn the_file_of_setup_releases_the_clients_of_a_lost_machine() {
        isolated(|| {
            let dir = TempDir::new().unwrap();
            let settings = settings_of_setup(dir.path(), "127.0.0.10");
            let site = dir.path().join("site").display().to_string();
            let options = KeywayProxy::options()
                .config("admin_tls = true")
                .config(&format!("tls_cert_file = '{site}/127.0.0.11/etc/keyway/own.crt'"))
                .config(&format!("tls_key_file = '{site}/127.0.0.11/etc/keyway/own.key'"));
            check_lost_machine(dir.path(), &settings, options);
        });
    }
}
