//! The users that a proxy creates on the servers for the scripts of restricted users.

use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::json;

use crate::acl_file::Scene;
use crate::acl_users::{ask, check};

const APP: &str = "user app on >x ~a* &* +@all";
const SCRIPT: &str = "EVAL return(redis.call('incr','a')) 1 a";

/// As version 0.2 has left it.
const OLD_USER: &str = "ACL SETUSER keyway-scripts-app-0123456789abcdef on >derived ~* +@all";

/// Waits for this number of script users, and returns the hashes of their passwords.
fn wait_users(server: &RedisServer, count: usize) -> Vec<String> {
    wait_until("the number of script users", DEADLINE, || {
        let list = ask(&mut server.client(), "ACL LIST");
        let users = list.lines().filter(|line| line.starts_with("user keyway-scripts-"));
        let hashes = Vec::from_iter(
            users.map(|line| line.split(' ').filter(|it| it.starts_with('#')).collect()),
        );
        if hashes.len() == count { Ok(hashes) } else { Err(list) }
    })
}

#[test]
fn they_have_random_passwords_and_end_with_their_user_or_their_proxy() {
    let servers = [RedisServer::start()];
    let mut scenes = [(); 4].map(|()| Scene::start(&servers, "", APP));
    scenes.iter().for_each(|scene| check(&mut scene.log_in("app"), SCRIPT, ":"));
    let hashes = wait_users(&servers[0], 4);
    assert_eq!(std::collections::BTreeSet::from_iter(&hashes).len(), 4);
    std::fs::write(scenes[0].users.path(), "user default off").expect("write the users");
    wait_users(&servers[0], 3);
    scenes[1].proxy.terminate();
    wait_users(&servers[0], 2);
    scenes[2].proxy.kill();
    check(&mut servers[0].client(), OLD_USER, "+OK");
    let _next = Scene::start(&servers, "", APP);
    let kept = wait_users(&servers[0], 1);
    check(&mut scenes[3].log_in("app"), SCRIPT, ":5");
    assert_eq!(wait_users(&servers[0], 1), kept);
}

#[test]
fn a_dashboard_deletes_them_from_replicas() {
    let primary = RedisServer::start();
    let replica = RedisServer::options().replica_of(&primary).start();
    check(&mut replica.client(), OLD_USER, "+OK");
    let dir = tempfile::tempdir().expect("make a folder");
    let dashboard = KeywayDashboard::launch(
        integration::proxy::command(dir.path()),
        &["--listen", "127.0.0.1:0"],
    );
    dashboard.expect(&json!({"order": "add_servers", "addrs": [primary.addr().to_string()]}));
    wait_users(&replica, 0);
}

#[test]
fn scripts_run_while_proxies_have_different_passwords() {
    let servers = [RedisServer::start()];
    check(&mut servers[0].client(), "ACL SETUSER proxy on >old >new ~* &* +@all", "+OK");
    let scenes = ["old", "new"].map(|password| {
        Scene::start(&servers, &format!("product_user = 'proxy'\nproduct_auth = '{password}'"), APP)
    });
    std::thread::scope(|scope| {
        for mut client in scenes.iter().flat_map(|scene| [(); 3].map(|()| scene.log_in("app"))) {
            scope.spawn(move || (0..100).for_each(|_| check(&mut client, SCRIPT, ":")));
        }
    });
    wait_users(&servers[0], 2);
}

#[test]
fn scripts_cannot_use_keys_and_channels_that_the_proxy_lacks() {
    let servers = [RedisServer::start()];
    check(
        &mut servers[0].client(),
        "ACL SETUSER proxy on >p ~ab* %R~ac ~b &news +@all (~ad +incr)",
        "+OK",
    );
    let scene = Scene::start(&servers, "product_user = 'proxy'\nproduct_auth = 'p'", APP);
    let mut client = scene.log_in("app");
    for (call, reply) in [
        ("'incr','ab1'", ":1"),
        ("'incr','a'", "-ERR"),
        ("'incr','b'", "-ERR"),
        ("'get','ac'", "$-1"),
        ("'incr','ac'", "-ERR"),
        ("'incr','ad'", ":1"),
        ("'get','ad'", "-ERR"),
        ("'publish','news',1", ":0"),
        ("'publish','other',1", "-ERR"),
    ] {
        check(&mut client, &format!("EVAL return(redis.call({call})) 1 ab"), reply);
    }
    check(&mut servers[0].client(), "ACL SETUSER proxy -acl|getuser", "+OK");
    wait_until("unknown rights are not assumed", DEADLINE, || {
        Some(ask(&mut client, "EVAL return(1) 1 ab"))
            .filter(|it| it.contains("ACL GETUSER"))
            .ok_or("allowed")
    });
}

#[test]
fn a_server_that_has_stored_them_starts_again() {
    let file = tempfile::NamedTempFile::new().expect("make a file");
    let mut servers = [RedisServer::options().file(file.path()).start()];
    check(&mut servers[0].client(), "ACL SETUSER proxy on >p ~* +@all -sort (~a* +sort)", "+OK");
    let scene = Scene::start(
        &servers,
        "product_user = 'proxy'\nproduct_auth = 'p'",
        "user app on >x ~a(x) ~a'b ~a +@all",
    );
    check(&mut scene.log_in("app"), "EVAL return(redis.call('incr','a(x)')) 1 a", ":1");
    check(&mut servers[0].client(), "CONFIG REWRITE", "+OK");
    servers[0].restart();
    check(&mut servers[0].client(), "PING", "+PONG");
}

#[test]
fn scripts_read_and_delete_on_a_full_server() {
    let mut servers = [RedisServer::start()];
    let scene = Scene::start(&servers, "", APP);
    let mut client = scene.log_in("app");
    check(&mut client, "SET a 1", "+OK");
    servers[0].configure("maxmemory", "1");
    for (command, reply) in [("get", "$1"), ("incr", "-OOM"), ("del", ":1")] {
        check(&mut client, &format!("EVAL return(redis.call('{command}','a')) 1 a"), reply);
    }
}
