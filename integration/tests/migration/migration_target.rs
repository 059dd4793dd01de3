//! Migrations in which keys on the target have precedence, as Keyway's own mover requests them.
//!
//! If the source restarts with old data, it may have keys that clients have since changed or
//! deleted on the target.
//!
//! Also targets that cannot take a key without loss.

use integration::moves::{check_keys, evicted, keys, large_members, limit_memory, write_keys};
use integration::proxy::ProxyOptions;
use integration::{KeywayProxy, RedisServer};
use routing::slot_of;
use serde_json::{Value, json};

struct Scene {
    // Dropped before the servers that it uses.
    proxy: KeywayProxy,
    source: RedisServer,
    target: RedisServer,
}

/// Starts a proxy with all slots migrating.
fn scene(options: ProxyOptions, keeps_target: bool) -> Scene {
    scene_with(options, RedisServer::start(), &json!({"migrate_keeps_target": keeps_target}))
}

/// The same with this target, and further fields for the slots.
fn scene_with(options: ProxyOptions, target: RedisServer, fields: &Value) -> Scene {
    let source = RedisServer::start();
    let slot = |id: u16| {
        let (from, to) = (source.addr().to_string(), target.addr().to_string());
        let own = json!({"id": id, "backend_addr": to, "migrate_from": from});
        let both = [&own, fields].into_iter().filter_map(Value::as_object).flatten();
        both.map(|(name, value)| (name.clone(), value.clone())).collect()
    };
    let slots: Vec<Value> = (0..1024).map(slot).collect();
    Scene { proxy: options.fill_slots(slots.into()).start(), source, target }
}

/// A proxy whose keys may fail to move.
fn failing() -> ProxyOptions {
    KeywayProxy::options().allow_log("not moved").allow_log("backend is down")
}

#[test]
fn an_old_key_of_the_source_does_not_replace_a_key_of_the_target() {
    let scene = scene(KeywayProxy::options().workers(1), true);
    let mut source = scene.source.client();
    for key in ["{a}one", "{a}two", "other"] {
        source.command(&["SET", key, "old"]);
        scene.target.client().command(&["SET", key, "new"]);
    }
    source.command(&["SET", "{a}three", "only here"]);
    let mut client = scene.proxy.client();
    // Several keys in one MIGRATE: keys that exist on the target do not affect the others.
    let reply = client.text(&["MGET", "{a}one", "{a}two", "{a}three", "other"]);
    assert_eq!(reply, "*4\r\n$3\r\nnew\r\n$3\r\nnew\r\n$9\r\nonly here\r\n$3\r\nnew\r\n");
    assert_eq!(source.text(&["DBSIZE"]), ":0\r\n");
}

#[test]
fn a_deleted_key_is_not_restored_from_the_source() {
    let scene = scene(KeywayProxy::options(), true);
    scene.source.client().command(&["SET", "key", "old"]);
    scene.target.client().command(&["SET", "key", "new"]);
    let mut clients = [scene.proxy.client(), scene.proxy.client()];
    assert_eq!(clients[0].text(&["DEL", "key"]), ":1\r\n");
    // Use both workers; one of them has not contacted the source yet.
    for client in &mut clients {
        assert_eq!(client.text(&["GET", "key"]), "$-1\r\n");
    }
    assert_eq!(scene.source.client().text(&["EXISTS", "key"]), ":0\r\n");
}

#[test]
fn by_default_keys_of_the_source_have_precedence() {
    let scene = scene(KeywayProxy::options(), false);
    scene.source.client().command(&["SET", "key", "of the source"]);
    scene.target.client().command(&["SET", "key", "remains of an earlier time"]);
    assert_eq!(scene.proxy.client().text(&["GET", "key"]), "$13\r\nof the source\r\n");
    let slot = slot_of(b"key").index();
    let slots = scene.proxy.admin().slots();
    assert_eq!(slots[slot]["migrate_from"], scene.source.addr().to_string());
    assert_eq!(slots[slot].get("migrate_keeps_target"), None);
}

/// `MIGRATE` would store the key in database 0, where it would count as newer than the key of the source.
#[test]
fn keys_of_a_database_that_the_target_lacks_do_not_arrive_in_another_one() {
    let target = RedisServer::options().option("databases", "4").start();
    let scene = scene_with(failing(), target, &json!({"migrate_keeps_target": true}));
    let mut source = scene.source.client();
    source.command(&["SET", "key", "zero"]);
    source.command(&["SELECT", "5"]);
    source.command(&["SET", "key", "five"]);
    let mut client = scene.proxy.client();
    client.command(&["SELECT", "5"]);
    let reply = client.text(&["GET", "key"]);
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    assert_eq!(scene.proxy.client().text(&["GET", "key"]), "$4\r\nzero\r\n");
    assert_eq!(source.text(&["GET", "key"]), "$4\r\nfive\r\n");
}

#[test]
fn requests_do_not_make_the_target_evict_keys_unless_that_is_allowed() {
    for is_allowed in [false, true] {
        let fields = if is_allowed { json!({"migrate_allows_eviction": true}) } else { json!({}) };
        let scene = scene_with(failing(), RedisServer::start(), &fields);
        write_keys(&mut scene.source.client(), 300, 10_000);
        limit_memory(&scene.target, "allkeys-lru", 1 << 20);
        let mut client = scene.proxy.client();
        let replies: Vec<String> =
            (0..300).map(|key| client.text(&["STRLEN", &format!("key:{key}")])).collect();
        let refused = replies.iter().filter(|reply| reply.contains("would evict keys")).count();
        assert_eq!((refused == 0, evicted(&scene.target) > 0), (is_allowed, is_allowed));
        if !is_allowed {
            assert_eq!(keys(&scene.source) + keys(&scene.target), 300);
            assert_eq!(client.text(&["SET", "new", "1"]), "+OK\r\n", "it needs no migration");
        }
    }
}

#[test]
fn a_key_that_the_target_cannot_accept_does_not_fail_keys_that_have_moved() {
    let target = RedisServer::options().option("proto-max-bulk-len", "1mb").start();
    let scene = scene_with(failing().workers(1), target, &json!({}));
    let mut source = scene.source.client();
    for member in large_members() {
        source.command(&["RPUSH", "large", &member]);
    }
    write_keys(&mut scene.target.client(), 20, 1);
    let mut client = scene.proxy.client();
    let reply = client.text(&["LLEN", "large"]);
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
    check_keys(&mut client, 20, 1);
}
