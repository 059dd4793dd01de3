//! A replica becomes the primary while clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use integration::workload::{ProxyEndpoint, Workload};
use integration::{DEADLINE, KeywayProxy, RawClient, RedisServer};
use serde_json::json;

use crate::scene::{Scene, proxy_with};

#[test]
fn a_replica_that_does_not_follow_is_not_promoted() {
    let scene = Scene::start(2, 1, 1);
    // The dashboard makes the empty server a replica at any moment.
    let delay = ["CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", "600"];
    assert_eq!(scene.servers[0].client().text(&delay), "+OK\r\n");
    let (group, addr) = (1, scene.servers[1].addr().to_string());
    let path = format!("/api/topom/group/add/{}/{group}/{addr}", crate::codis_api::xauth());
    scene.dashboard.client().put(&path).expect_ok();
    let refused = scene.dashboard.order(&json!({"order": "promote", "group": 1, "addr": addr}));
    let refused = refused.expect_err("it does not replicate the primary");
    assert!(refused.contains("does not replicate"), "{refused}");
    assert_eq!(scene.proxies[0].client().text(&["SET", "a", "1"]), "+OK\r\n");
}

#[test]
fn a_user_of_the_servers_is_checked_by_the_new_primary() {
    let mut scene = Scene::start(1, 0, 0);
    let replica = RedisServer::options().replica_of(&scene.servers[0]).start();
    scene.servers.push(replica);
    for server in &scene.servers {
        let user = ["ACL", "SETUSER", "app", "on", ">app", "~own:*", "+@all"];
        assert_eq!(server.client().text(&user), "+OK\r\n");
    }
    let options = KeywayProxy::options().config("session_acl_users = true");
    let proxy = proxy_with(&scene.dashboard, options);
    scene.dashboard.add_servers(&[scene.servers[0].addr()]);
    proxy.wait_settled();
    // The servers check each login and each denied request, and no lock of a slot holds these.
    let work = |mut client: RawClient, is_over: &AtomicBool| {
        while !is_over.load(Ordering::Relaxed) {
            client.send("AUTH app app\r\nGET foreign\r\n");
            let replies = client.read_replies(2).escape_ascii().to_string();
            assert!(replies.starts_with(r"+OK\r\n-NOPERM"), "{replies}");
        }
    };
    let is_over = Arc::new(AtomicBool::new(false));
    let workers = [(); 4].map(|()| {
        let (client, is_over) = (proxy.client(), Arc::clone(&is_over));
        std::thread::spawn(move || work(client, &is_over))
    });
    for server in [1, 0, 1, 0] {
        let addr = scene.servers[server].addr().to_string();
        scene.dashboard.wait_product("the replica follows", DEADLINE, |product| {
            product["groups"][0]["servers"][1]["lag"].is_u64()
        });
        scene.dashboard.expect(&json!({"order": "promote", "group": 1, "addr": addr}));
    }
    is_over.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.join().expect("no request fails");
    }
}

mod smoke {
    use super::*;

    #[test]
    fn a_promotion_loses_no_write() {
        let mut scene = Scene::start(1, 0, 2);
        let replica = RedisServer::options().replica_of(&scene.servers[0]).start();
        scene.servers.push(replica);
        scene.dashboard.add_servers(&[scene.servers[0].addr()]);
        let endpoints =
            scene.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
        let workload = Workload::new(endpoints, &["a", "b"], 3);
        let (mut report, ()) = workload.run_while(4, || {
            for server in [1, 0, 1] {
                let addr = scene.servers[server].addr();
                workload.wait_requests(300);
                let promote = json!({"order": "promote", "group": 1, "addr": addr.to_string()});
                scene.dashboard.expect(&promote);
                let role = scene.servers[1 - server].info("replication", "role");
                assert_eq!(role.as_deref(), Some("slave"), "the order waits for the old primary");
                scene.dashboard.wait_product("the old primary follows", DEADLINE, |product| {
                    let servers = &product["groups"][0]["servers"];
                    servers[0]["addr"] == addr.to_string()
                        && servers[0]["role"] == "master"
                        && servers[1]["lag"].is_u64()
                });
            }
            workload.wait_requests(300);
        });
        report.history.merge(workload.read_all());
        assert_eq!(report.history.check(), Ok(()));
        assert!(report.errors.is_empty(), "{:?}", report.errors);
    }
}
