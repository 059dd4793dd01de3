//! The statistics never make `codis-ha` stop a healthy proxy or server, or end its own process.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::{DEADLINE, KeywayDashboard, RedisServer, ZooKeeper, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::xauth;
use crate::scene::proxy_of;

/// Reads the statistics, and checks that they have an entry for every proxy and every server of the first group.
#[track_caller]
fn complete_stats(dashboard: &KeywayDashboard) -> Value {
    let reply = dashboard.client().get(&format!("/api/topom/stats/{}", xauth()));
    assert_eq!(reply.status, 200, "{}", reply.text());
    let stats = reply.json();
    let (group, proxy) = (&stats["group"], &stats["proxy"]);
    for (models, name, entries) in [
        (&group["models"][0]["servers"], "server", &group["stats"]),
        (&proxy["models"], "token", &proxy["stats"]),
    ] {
        for model in models.as_array().expect("a list") {
            assert!(entries[model[name].as_str().expect("a name")].is_object(), "{model}");
        }
    }
    stats
}

/// The primary that a server follows, and the state of its link.
fn link(stats: &Value, server: &RedisServer) -> [Value; 2] {
    let info = &stats["group"]["stats"][server.addr().to_string()]["stats"];
    ["master_addr", "master_link_status"].map(|name| info[name].clone())
}

#[test]
fn the_statistics_are_complete_after_a_reload_and_consistent_after_a_promotion() {
    let dir = TempDir::new().expect("make a folder");
    let options = || RedisServer::options().option("repl-diskless-sync-delay", "0");
    let old = options().start();
    let [new, mut other] = [(); 2].map(|()| options().replica_of(&old).start());
    let off = [("KEYWAY_DASHBOARD_FAILOVER", "off")];
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &off);
    let _proxy = proxy_of(&dashboard);
    dashboard.add_servers(&[old.addr()]);
    let (mut client, x) = (dashboard.client(), xauth());
    complete_stats(&dashboard);

    // The first round of the new term takes as long as the timeout for this server.
    other.freeze();
    client.put(&format!("/api/topom/reload/{x}")).expect_ok();
    complete_stats(&dashboard);
    other.thaw();
    let wait_linked = |replica: &RedisServer, primary: &RedisServer| {
        wait_until("it follows", DEADLINE, || match link(&complete_stats(&dashboard), replica) {
            link if link == [json!(primary.addr()), json!("up")] => Ok(()),
            link => Err(link),
        });
    };
    wait_linked(&other, &old);

    client.put(&format!("/api/topom/group/promote/{x}/1/{}", new.addr())).expect_ok();
    wait_until("all servers follow the new primary", DEADLINE, || {
        let stats = complete_stats(&dashboard);
        let links = [&old, &other].map(|server| link(&stats, server));
        assert!(links.iter().all(|[primary, _]| *primary == json!(new.addr())), "{links:?}");
        assert!(links.iter().all(|[_, state]| state == "up" || state == "down"), "{links:?}");
        if links.iter().all(|[_, state]| state == "up") {
            Ok(())
        } else {
            Err(format!("{links:?}"))
        }
    });

    // A parked replica. The dashboard would let it follow again at once, if it had the permission.
    let mut operator = other.client();
    for line in [
        "ACL SETUSER operator on >secret +@all",
        "AUTH operator secret",
        "ACL SETUSER default -slaveof -replicaof",
        "SLAVEOF 127.0.0.1 0",
    ] {
        assert_eq!(operator.text(&line.split(' ').collect::<Vec<_>>()), "+OK\r\n", "{line}");
    }
    let stats = wait_until("its link is down", DEADLINE, || match complete_stats(&dashboard) {
        stats if link(&stats, &other)[1] == "down" => Ok(stats),
        stats => Err(link(&stats, &other)),
    });
    let info = &stats["group"]["stats"][other.addr().to_string()]["stats"];
    assert_eq!(info["master_addr"], json!(new.addr()));
    let down = info["master_link_down_since_seconds"].as_str().map(str::parse::<u16>);
    assert!(matches!(down, Some(Ok(_))), "{down:?}");
}

#[test]
fn codis_ha_chooses_the_replica_that_the_dashboard_accepts() {
    let dir = TempDir::new().expect("make a folder");
    let options = || RedisServer::options().option("repl-diskless-sync-delay", "0");
    let mut old = options().start();
    let [worse, best] = ["100", "1"]
        .map(|priority| options().option("replica-priority", priority).replica_of(&old).start());
    let advise =
        [("KEYWAY_DASHBOARD_FAILOVER", "advise"), ("KEYWAY_DASHBOARD_FAILOVER_AFTER", "2s")];
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &advise);
    dashboard.add_servers(&[old.addr()]);
    complete_stats(&dashboard);
    old.kill();
    wait_until("only the best replica has a downtime", DEADLINE, || {
        let stats = complete_stats(&dashboard);
        let down = [&worse, &best].map(|server| {
            assert_eq!(link(&stats, server)[0], json!(old.addr()));
            let info = &stats["group"]["stats"][server.addr().to_string()]["stats"];
            info["master_link_down_since_seconds"].as_str()?.parse::<i32>().ok()
        });
        if matches!(down, [Some(-1), Some(0..)]) { Ok(()) } else { Err(down) }
    });
    let promote = format!("/api/topom/group/promote/{}/1/{}", xauth(), best.addr());
    assert_eq!(dashboard.client().put(&promote).status, 200);
}

#[test]
fn the_statistics_are_not_refused_without_a_leader_or_a_coordinator() {
    let (server, mut zookeeper) = (RedisServer::start(), ZooKeeper::start());
    let addr = zookeeper.addr().to_string();
    crate::scene::store_product(&zookeeper, &server);
    let mut first = KeywayDashboard::on_zookeeper(&addr, "2s");
    first.wait_product("it leads", DEADLINE, |_| true);
    let mut second = KeywayDashboard::on_zookeeper(&addr, "2s");
    second.wait_product("it follows", DEADLINE, |_| true);
    first.kill();
    complete_stats(&second);
    zookeeper.kill();
    second.wait_product("its term is over", DEADLINE, |product| product["outdated_for"].is_u64());
    complete_stats(&second);
    assert_eq!(second.client().get("/topom").status, 200);
    second.kill();
}
