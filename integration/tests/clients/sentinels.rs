//! Failovers by Sentinels: the proxy switches to the new primary automatically.
//!
//! There are two groups of a primary and a replica, three Sentinels that monitor both groups, and a
//! proxy that is configured through the admin API, as a dashboard does it.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::net::SocketAddr;

use integration::groups::Group;
use integration::raw_client::encode;
use integration::wait::DEADLINE;
use integration::{AdminClient, KeywayProxy, RedisServer, Sentinel, wait_until};
use serde_json::{Value, json};

const NAMES: [&str; 2] = ["codis-demo-1", "codis-demo-2"];

/// All servers, and the proxy.
struct Deployment {
    proxy: KeywayProxy,
    admin: AdminClient,
    sentinels: Vec<Sentinel>,
    primaries: [RedisServer; 2],
    replicas: [RedisServer; 2],
}

impl Deployment {
    fn start() -> Self {
        Self::with_settings("")
    }

    fn with_settings(settings: &str) -> Self {
        let primaries = [RedisServer::start(), RedisServer::start()];
        let replicas =
            [0, 1].map(|group| RedisServer::options().replica_of(&primaries[group]).start());
        let watched = [(NAMES[0], &primaries[0]), (NAMES[1], &primaries[1])];
        let sentinels: Vec<Sentinel> = (0..3).map(|_| Sentinel::start(&watched, 2)).collect();
        for sentinel in &sentinels {
            NAMES.iter().for_each(|name| sentinel.wait_knows(name, 1, 2));
        }
        let options = KeywayProxy::options().config(settings);
        let proxy = options.config("session_recv_timeout = \"2m\"").start();
        let mut deployment = Self { admin: proxy.admin(), proxy, sentinels, primaries, replicas };
        let primaries = [deployment.primaries[0].addr(), deployment.primaries[1].addr()];
        deployment.fill(primaries);
        deployment.admin.put("/api/proxy/start/{x}").expect_ok();
        deployment.watch(&deployment.sentinel_addrs());
        deployment.wait_primaries(primaries);
        deployment
    }

    fn fill(&mut self, primaries: [SocketAddr; 2]) {
        let slots: Value = (0..1024)
            .map(|id| {
                let group = id / 512;
                json!({"id": id, "backend_addr": primaries[group].to_string(),
                    "backend_addr_group_id": group + 1, "forward_method": 1})
            })
            .collect();
        self.admin.fill(&slots).expect_ok();
    }

    fn sentinel_addrs(&self) -> Vec<String> {
        self.sentinels.iter().map(|sentinel| sentinel.addr().to_string()).collect()
    }

    fn watch(&mut self, servers: &[String]) {
        let body = json!({"servers": servers, "out_of_sync": true}).to_string();
        self.admin.put_body("/api/proxy/sentinels/{x}", body.as_bytes()).expect_ok();
    }

    fn stats(&mut self) -> Value {
        self.admin.stats()["sentinels"].clone()
    }

    /// Waits until the statistics contain these primaries.
    fn wait_primaries(&mut self, primaries: [SocketAddr; 2]) {
        let [one, two] = primaries.map(|addr| addr.to_string());
        let wanted = json!({"1": one, "2": two});
        wait_until("the primaries in the stats", DEADLINE, || match self.stats() {
            stats if stats["masters"] == wanted => Ok(()),
            stats => Err(stats),
        });
    }

    /// Waits until all slots are assigned to these primaries.
    fn wait_slots(&mut self, primaries: [SocketAddr; 2]) {
        let [one, two] = primaries.map(|addr| addr.to_string());
        let wanted = json!([one, one, two, two]);
        wait_until("the primaries of the slots", DEADLINE, || {
            let slots = self.admin.slots();
            let seen = json!([0, 511, 512, 1023].map(|slot| &slots[slot]["backend_addr"]));
            if seen == wanted { Ok(()) } else { Err(seen) }
        });
    }

    /// Checks that both groups accept writes.
    fn check_writes(&self) {
        for group in Group::BOTH {
            let command = ["SET", &group.key("written"), "value"];
            assert_eq!(self.proxy.client().text(&command), "+OK\r\n");
        }
    }

    fn primary_addrs(&self) -> [SocketAddr; 2] {
        [self.primaries[0].addr(), self.primaries[1].addr()]
    }
}

#[test]
fn the_proxy_switches_when_a_primary_dies() {
    let mut deployment = Deployment::start();
    let [_, two] = deployment.primary_addrs();
    assert_eq!(deployment.stats().get("switched"), None);
    deployment.primaries[0].kill();
    let promoted = [deployment.replicas[0].addr(), two];
    deployment.wait_slots(promoted);
    deployment.check_writes();
    deployment.wait_primaries(promoted);
    let stats = deployment.stats();
    assert_eq!(stats["switched"], true);
    assert_eq!(stats["servers"], json!(deployment.sentinel_addrs()));
    let slot = &deployment.admin.slots()[5];
    assert_eq!((&slot["backend_addr_group_id"], &slot["forward_method"]), (&json!(1), &json!(1)));

    // Slot updates now use the new primary.
    deployment.fill(promoted);
    assert_eq!(deployment.stats().get("switched"), None);
    deployment.check_writes();
}

/// Another client may publish on the new primary before the proxy has subscribed there.
#[test]
fn subscribers_are_closed_if_the_old_primary_cannot_repeat_messages() {
    let mut deployment = Deployment::with_settings("server_failures = 'disconnect'");
    let mut subscriber = deployment.proxy.client();
    subscriber.command(&["SUBSCRIBE", "news"]);
    deployment.primaries[0].kill();
    subscriber.expect_closed();
    deployment.proxy.wait_logged("sentinels replaced a primary");
}

#[test]
fn a_hung_primary_does_not_delay_the_switch() {
    let mut deployment = Deployment::start();
    let [_, two] = deployment.primary_addrs();
    let mut client = deployment.proxy.client();
    assert_eq!(client.text(&["SET", &Group::One.key("a"), "1"]), "+OK\r\n");
    deployment.primaries[0].freeze();
    client.send(encode(&["SET", &Group::One.key("a"), "2"]));
    deployment.proxy.wait_logged("sentinels replaced a primary");
    // The request was sent to the hung primary, so it is unknown whether it was executed.
    let reply = String::from_utf8_lossy(&client.read_reply()).into_owned();
    assert!(reply.starts_with("-ERR") && reply.contains("may have been executed"), "{reply}");
    assert!(!reply.contains("in time"), "the switch has waited for the reply timeout: {reply}");
    assert_eq!(client.text(&["SET", &Group::One.key("a"), "3"]), "+OK\r\n");
    deployment.wait_slots([deployment.replicas[0].addr(), two]);
}

#[test]
fn configuring_the_same_sentinels_again_changes_nothing() {
    let mut deployment = Deployment::start();
    let before = deployment.stats();
    deployment.watch(&deployment.sentinel_addrs());
    assert_eq!(deployment.stats(), before);
    // `rewatch` starts again without previous results.
    deployment.admin.put("/api/proxy/sentinels/{x}/rewatch").expect_ok();
    deployment.wait_primaries(deployment.primary_addrs());
    assert_eq!(deployment.stats(), before);
    // Only the first request and `rewatch` started a watch.
    deployment.proxy.terminate();
    let lines = deployment.proxy.log().lines();
    let watches = lines.iter().filter(|line| line.field("msg") == Some("sentinels to watch"));
    assert_eq!(watches.count(), 2);
}

/// Primaries with unknown names are ignored. One group has such a name; the failover of the other
/// one proves that the proxy received the notifications.
#[test]
fn primaries_with_unknown_names_are_ignored() {
    let mut deployment = Deployment::start();
    let name = format!("localhost:{}", deployment.primaries[0].addr().port());
    let slot = json!([{"id": 7, "backend_addr": name, "backend_addr_group_id": 1}]);
    deployment.admin.fill(&slot).expect_ok();
    let ordered = deployment.sentinels[0].client().text(&["SENTINEL", "FAILOVER", NAMES[1]]);
    assert_eq!(ordered, "+OK\r\n");
    deployment.wait_slots([deployment.primaries[0].addr(), deployment.replicas[1].addr()]);
    assert_eq!(deployment.admin.slots()[7]["backend_addr"], name);
}

#[test]
fn an_empty_list_of_sentinels_ends_the_watch() {
    let mut deployment = Deployment::start();
    let primaries = deployment.primary_addrs();
    deployment.admin.put_body("/api/proxy/sentinels/{x}", br#"{"out_of_sync":false}"#).expect_ok();
    assert_eq!(deployment.stats(), json!({}));
    deployment.primaries[0].kill();
    wait_promoted(&deployment.sentinels[0], &deployment.replicas[0]);
    // The proxy is not notified.
    deployment.wait_slots(primaries);
    assert_eq!(deployment.stats(), json!({}));

    // When it watches the Sentinels again, it switches immediately.
    deployment.watch(&deployment.sentinel_addrs());
    deployment.wait_slots([deployment.replicas[0].addr(), primaries[1]]);
    deployment.check_writes();
}

#[test]
fn two_of_three_sentinels_are_enough() {
    let mut deployment = Deployment::start();
    let [_, two] = deployment.primary_addrs();
    deployment.sentinels[2].kill();
    deployment.primaries[0].kill();
    deployment.wait_slots([deployment.replicas[0].addr(), two]);
    deployment.check_writes();
}

#[test]
fn a_hung_sentinel_does_not_affect_the_others() {
    let mut deployment = Deployment::start();
    let [_, two] = deployment.primary_addrs();
    deployment.sentinels[2].freeze();
    deployment.primaries[0].kill();
    deployment.wait_slots([deployment.replicas[0].addr(), two]);
    deployment.check_writes();
}

/// A single Sentinel is not a majority. It has completed a failover, and the others are dead.
#[test]
fn one_of_three_sentinels_is_not_enough() {
    let mut deployment = Deployment::start();
    let primaries = deployment.primary_addrs();
    deployment.watch(&[]);
    deployment.primaries[0].kill();
    wait_promoted(&deployment.sentinels[0], &deployment.replicas[0]);
    deployment.sentinels[1].kill();
    deployment.sentinels[2].kill();
    deployment.watch(&deployment.sentinel_addrs());
    deployment.proxy.wait_logged("no majority of the sentinels is reachable, retrying");
    deployment.wait_slots(primaries);
    assert_eq!(deployment.stats(), json!({"servers": deployment.sentinel_addrs()}));
}

/// Waits until a Sentinel reports this server as the primary of the first group.
fn wait_promoted(sentinel: &Sentinel, replica: &RedisServer) {
    let port = replica.addr().port().to_string();
    wait_until("the replica is promoted", DEADLINE + DEADLINE, || {
        let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAMES[0]];
        let answer = sentinel.client().text(&question);
        if answer.contains(&port) { Ok(()) } else { Err(answer) }
    });
}

mod smoke {
    use super::*;

    #[test]
    fn the_proxy_switches_on_a_manual_failover() {
        let mut deployment = Deployment::start();
        let [one, _] = deployment.primary_addrs();
        let ordered = deployment.sentinels[1].client().text(&["SENTINEL", "FAILOVER", NAMES[1]]);
        assert_eq!(ordered, "+OK\r\n");
        deployment.wait_slots([one, deployment.replicas[1].addr()]);
        deployment.check_writes();
        assert_eq!(deployment.stats()["switched"], true);
    }
}

mod slow {
    use super::*;

    /// A slot update that waits for a hung primary must not delay the failover. It is requested before
    /// the Sentinels detect the failure.
    #[test]
    fn a_pending_slot_update_does_not_delay_the_switch() {
        let mut deployment = Deployment::start();
        let [one, two] = deployment.primary_addrs();
        let key = Group::One.key("a");
        let mut client = deployment.proxy.client();
        assert_eq!(client.text(&["SET", &key, "1"]), "+OK\r\n");
        deployment.primaries[0].freeze();
        client.send(encode(&["SET", &key, "2"]));
        wait_until("the request is at the hung primary", DEADLINE, || {
            match deployment.admin.stats()["ops"]["total"].as_u64() {
                Some(2) => Ok(()),
                total => Err(total),
            }
        });
        let slots: Value = (0..512)
            .map(
                |id| json!({"id": id, "backend_addr": one.to_string(), "backend_addr_group_id": 1}),
            )
            .collect();
        let mut order = deployment.proxy.admin();
        order.begin("PUT", "/api/proxy/fillslots/{x}", &[], slots.to_string().as_bytes());
        deployment.wait_slots([deployment.replicas[0].addr(), two]);
        order.finish(false).expect("an answer").expect_ok();
        let reply = String::from_utf8_lossy(&client.read_reply()).into_owned();
        assert!(reply.contains("may have been executed"), "{reply}");
        assert_eq!(client.text(&["SET", &key, "3"]), "+OK\r\n");
    }

    /// The promoted replica continues to serve reads, now as the primary. The old primary can return
    /// without side effects.
    #[test]
    fn replica_reads_continue_during_a_switch() {
        let mut deployment = Deployment::start();
        let [one, two] = deployment.primary_addrs();
        let replica = deployment.replicas[0].addr();
        let slots: Value = (0..512)
            .map(|id| {
                json!({"id": id, "backend_addr": one.to_string(), "backend_addr_group_id": 1,
                "replica_groups": [[replica.to_string()]]})
            })
            .collect();
        deployment.admin.fill(&slots).expect_ok();
        let key = Group::One.key("a");
        let mut client = deployment.proxy.client();
        assert_eq!(client.text(&["SET", &key, "1"]), "+OK\r\n");
        let replicated = || match deployment.replicas[0].client().text(&["GET", &key]) {
            reply if reply == "$1\r\n1\r\n" => Ok(()),
            reply => Err(reply),
        };
        wait_until("the key is on the replica", DEADLINE, replicated);
        deployment.primaries[0].freeze();
        wait_until("the slots are switched", DEADLINE, || {
            // A promoted server closes its connections, so some reads go to the hung primary. They
            // return an error, but never a wrong value.
            let reply = client.text(&["GET", &key]);
            assert!(reply == "$1\r\n1\r\n" || reply.contains("may have been executed"), "{reply}");
            match deployment.admin.slots()[0].clone() {
                slot if slot["backend_addr"] == replica.to_string() => Ok(()),
                slot => Err(slot),
            }
        });
        assert_eq!(deployment.admin.slots()[0]["replica_groups"], json!([[replica.to_string()]]));
        assert_eq!(client.text(&["GET", &key]), "$1\r\n1\r\n");
        assert_eq!(client.text(&["SET", &key, "2"]), "+OK\r\n");
        deployment.primaries[0].thaw();
        // The Sentinels configure it as a replica of the new primary.
        wait_until("the old primary is a replica", DEADLINE, || {
            match deployment.primaries[0].info("replication", "role") {
                Some(role) if role == "slave" => Ok(()),
                role => Err(role),
            }
        });
        assert_eq!(client.text(&["GET", &key]), "$1\r\n2\r\n");
        deployment.wait_slots([replica, two]);
    }
}
