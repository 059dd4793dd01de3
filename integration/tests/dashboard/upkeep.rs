//! What the tasks of `keyway setup` need from a product: second passwords, `health`, and the removal of a lost proxy.

#![cfg(test)]

use integration::admin::AdminClient;
use integration::{DEADLINE, Etcd, RawClient, RedisServer, wait_until};

use crate::command_line::{check_refused, printed};
use crate::scene::Scene;
use crate::serve::Machine;

#[test]
fn machines_in_neighbouring_stages_of_a_rotation_work_together() {
    let (etcd, server) = (Etcd::start(), RedisServer::options().password("server-1").start());
    let mut client = server.client();
    assert_eq!(client.text(&["ACL", "SETUSER", "default", ">server-2"]), "+OK\r\n");
    let machine = |used: u8, second: u8| {
        let mut settings = format!("etcd = ['{}']\n", etcd.addr());
        for (name, second_name, value) in [
            ("server_password", "second_server_password", "server"),
            ("client_password", "second_client_password", "client"),
            ("admin_read_token", "second_read_token", "token"),
        ] {
            settings += &format!("{name} = '{value}-{used}'\n{second_name} = '{value}-{second}'\n");
        }
        let machine = Machine::new(&format!("{settings}second_admin_password = 'admin-{second}'"));
        machine.edit("'a:b'", &format!("'admin-{used}'"));
        machine
    };
    let (announced, switched) = (machine(1, 2), machine(2, 1));
    let _running = [announced.serve(&server.addr().to_string()), switched.serve("")];
    switched.admin("health --wait 20").unwrap();
    assert!(switched.admin("drill 1").unwrap().contains("2 of 2 dashboards and proxies"));

    for (number, is_valid) in [(1, true), (2, true), (3, false)] {
        let mut client = RawClient::connect(switched.addrs[0]);
        assert_eq!(client.text(&["AUTH", &format!("client-{number}")]) == "+OK\r\n", is_valid);
        let token = format!("Authorization: Bearer token-{number}");
        let status =
            |addr, path| AdminClient::anonymous(addr).request("GET", path, &[&token], b"").status;
        assert_eq!(status(announced.addrs[1], "/metrics") == 200, is_valid);
        assert_eq!(status(announced.addrs[2], "/metrics") == 200, is_valid);
        assert_eq!(status(announced.addrs[2], "/api/keyway/product"), 401);
    }
}

mod smoke {
    use super::*;

    #[test]
    fn a_lost_proxy_is_unhealthy_and_loses_its_connections_with_its_removal() {
        let mut scene = Scene::start(1, 1, 2);
        let addrs: Vec<String> =
            scene.proxies.iter().map(|proxy| proxy.admin_addr().to_string()).collect();
        let is_connected = |scene: &Scene, addr: &str| {
            scene.servers[0].client().text(&["CLIENT", "LIST"]).contains(&format!("@{addr} "))
        };
        for proxy in &scene.proxies {
            assert_eq!(proxy.client().text(&["GET", "a"]), "$-1\r\n");
        }
        let health = format!("--dashboard {} health", scene.dashboard.addr());
        printed(&scene, &format!("{health} --wait 20"));
        scene.proxies[1].freeze();
        wait_until("the proxy is missed", DEADLINE, || {
            let error = scene.dashboard.product()?["proxies"][1]["error"].take();
            if error.is_string() { Ok(()) } else { Err("it answers".to_owned()) }
        });
        check_refused(&scene, &health, &format!("the proxy {} does not serve", addrs[1]));

        assert!(is_connected(&scene, &addrs[1]));
        let dashboard = scene.dashboard.addr();
        let removal =
            format!("--dashboard {dashboard} proxies remove {} --force --if-listed", addrs[1]);
        for _ in 0..2 {
            printed(&scene, &removal);
        }
        assert!(is_connected(&scene, &addrs[0]) && !is_connected(&scene, &addrs[1]));
        printed(&scene, &format!("{health} --wait 20"));
        scene.proxies[1].kill();
    }
}
