//! A primary dies while the slots of its group migrate: a replica takes over, the migration continues, and no key is
//! lost.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::Duration;

use integration::{KeywayDashboard, KeywayProxy, RedisServer};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::scene::{is_idle, proxy_of, sizes};

const KEYS: usize = 4000;

/// The migration takes some seconds longer than the failover.
const KEYS_PER_SECOND: u64 = 150;

const PATIENCE: Duration = Duration::from_secs(90);

/// Kills the primary of a group while slots migrate from group 1 to group 2, which has none yet.
fn kill_during_a_migration(killed: usize) {
    let dir = TempDir::new().expect("make a folder");
    let mut primaries = [RedisServer::start(), RedisServer::start()];
    let replicas = [0, 1].map(|one| RedisServer::options().replica_of(&primaries[one]).start());
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    let mut proxies = [proxy_of(&dashboard), proxy_of(&dashboard)];
    dashboard.add_servers(&[primaries[0].addr()]);
    dashboard.add_servers(&[primaries[1].addr()]);
    let mut client = proxies[0].client();
    for key in 0..KEYS {
        assert_eq!(client.text(&["SET", &format!("key{key}"), "value"]), "+OK\r\n");
    }
    replicas[killed].wait_for_writes_of(&primaries[killed]);
    dashboard.expect(&json!({
        "order": "limit_migrations", "keys_per_second": KEYS_PER_SECOND, "bytes_per_second": 0
    }));
    dashboard.expect(&json!({"order": "migrate_some", "source": 1, "target": 2, "count": 500}));
    dashboard.wait_product("keys migrate", PATIENCE, |product| {
        product["migrations"][0]["keys"].as_u64().is_some_and(|keys| keys > 100)
    });
    primaries[killed].kill();
    let expected = Value::from(replicas[killed].addr().to_string());
    dashboard.wait_product("the replica is the primary", PATIENCE, |product| {
        product["groups"][killed]["servers"][0]["addr"] == expected
            && product["failovers"].as_array().is_some_and(|all| all.len() == 1)
    });
    dashboard.expect(&json!({
        "order": "limit_migrations", "keys_per_second": 0, "bytes_per_second": 0
    }));
    dashboard.wait_product("the slots have migrated", PATIENCE, |product| {
        is_idle(product) && sizes(product) == [524, 500]
    });
    let mut client = proxies[1].client();
    let is_lost = |key: &usize| client.text(&["GET", &format!("key{key}")]) != "$5\r\nvalue\r\n";
    let lost: Vec<usize> = (0..KEYS).filter(is_lost).collect();
    assert!(lost.is_empty(), "{} keys are lost: {lost:?}", lost.len());
    proxies.iter_mut().for_each(KeywayProxy::crash);
}

#[test]
fn a_dead_source_is_replaced_during_a_migration() {
    kill_during_a_migration(0);
}

#[test]
fn a_dead_target_is_replaced_during_a_migration() {
    kill_during_a_migration(1);
}
