//! A proxy stops when its last client has left.

use integration::DEADLINE;
use integration::proxy::command;
use integration::wait_until;

use crate::scene::Scene;

#[test]
fn a_drained_proxy_serves_its_clients_until_they_leave() {
    let mut scene = Scene::start(1, 1, 2);
    let addr = scene.dashboard.addr().to_string();
    let run = |arguments: &[&str]| {
        let mut command = command(scene.dir.path());
        let output = command.args(["admin", "--dashboard", &addr]).args(arguments).output();
        let output = output.expect("run keyway");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let mut client = scene.proxies[0].client();
    assert_eq!(client.text(&["SET", "key", "1"]), "+OK\r\n");
    let admin_addr = scene.proxies[0].admin_addr().to_string();
    run(&["proxies", "resend", &admin_addr]);
    run(&["group", "replica-reads", "on"]);
    run(&["proxies", "drain", &admin_addr]);
    assert_eq!(scene.proxies[0].admin().get("/readyz").status, 503);
    wait_until("the table shows it", DEADLINE, || {
        let text = run(&["status"]);
        if text.contains("draining") { Ok(()) } else { Err(text) }
    });
    assert_eq!(client.text(&["GET", "key"]), "$1\r\n1\r\n");
    assert!(run(&["events", "--limit", "1"]).contains("drain the proxy"));
    assert!(!run(&["events", "--user", "nobody"]).contains("drain the proxy"));
    drop(client);
    assert!(scene.proxies[0].wait_exit(DEADLINE).success());
    scene.dashboard.wait_product("it does not belong to the product", DEADLINE, |product| {
        product["proxies"].as_array().is_some_and(|proxies| proxies.len() == 1)
    });
    let events = run(&["events", "--user", "dashboard"]);
    assert!(events.contains("remove the drained proxy"), "{events}");
    assert_eq!(scene.proxies[1].client().text(&["GET", "key"]), "$1\r\n1\r\n");
}
