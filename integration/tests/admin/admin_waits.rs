//! A slot update waits for requests in flight in its slots, up to a time limit. Other requests do
//! not wait.

use integration::groups::Group;
use integration::raw_client::encode;
use integration::wait::DEADLINE;
use integration::{KeywayProxy, TwoGroups, wait_until};
use routing::slot_of;
use serde_json::json;

#[test]
fn statistics_do_not_wait_for_a_pending_slot_update() {
    // A frozen backend and a pending update of its slots must not make the proxy look dead.
    let mut groups = TwoGroups::start();
    let key = Group::One.key("key");
    let slot = slot_of(key.as_bytes()).number();
    groups.one.client().command(&["SET", &key, "old"]);
    groups.two.client().command(&["SET", &key, "new"]);
    let mut client = groups.client();
    assert_eq!(client.text(&["GET", &key]), "$3\r\nold\r\n");
    let (mut admin, mut other) = (groups.proxy.admin(), groups.proxy.admin());

    groups.one.freeze();
    client.send(encode(&["GET", &key]));
    wait_until("the request is in flight", DEADLINE, || match &other.stats()["ops"]["total"] {
        total if *total == 2 => Ok(()),
        total => Err(total.clone()),
    });
    let slots = json!([{"id": slot, "backend_addr": groups.two.addr().to_string()}]);
    let path = "/api/proxy/fillslots/{x}";
    admin.begin("PUT", path, &[], slots.to_string().as_bytes());
    wait_until("the proxy has received the update", DEADLINE, || {
        groups.proxy.log().field_of("admin request accepted", "request").ok_or("no such line")
    });
    // These replies arrive while the server is frozen, and before the update ends.
    let stats = other.stats();
    assert_eq!(stats["online"], true);
    for path in ["/api/proxy/xping/{x}", "/proxy/model", "/proxy", "/proxy/slots"] {
        assert_eq!(other.get(path).status, 200, "{path}");
    }
    // The update takes effect after the request in flight has been answered.
    assert_eq!(other.slots()[usize::from(slot)]["backend_addr_group_id"], 1);

    groups.one.thaw();
    admin.finish(false).expect("a reply").expect_ok();
    assert_eq!(client.read_reply(), b"$3\r\nold\r\n");
    assert_eq!(client.text(&["GET", &key]), "$3\r\nnew\r\n");
}

#[test]
fn a_slot_update_is_aborted_at_its_deadline() {
    let mut groups = TwoGroups::with(
        KeywayProxy::options()
            .config("fill_timeout = \"300ms\"")
            .allow_log("fill_timeout")
            .allow_log("slots not filled"),
    );
    let key = Group::One.key("key");
    let slot = slot_of(key.as_bytes()).number();
    groups.one.client().command(&["SET", &key, "old"]);
    let (mut client, mut admin) = (groups.client(), groups.proxy.admin());
    assert_eq!(client.text(&["GET", &key]), "$3\r\nold\r\n");
    groups.one.freeze();
    client.send(encode(&["GET", &key]));
    wait_until("the request is in flight", DEADLINE, || match &admin.stats()["ops"]["total"] {
        total if *total == 2 => Ok(()),
        total => Err(total.clone()),
    });
    let two = groups.two.addr().to_string();
    let response = admin.fill(&json!([{"id": slot, "backend_addr": two}]));
    assert_eq!(response.json().get("Unfinished"), None);
    let cause = response.cause();
    assert!(cause.contains("still in flight after 300ms, nothing was changed"), "{cause}");
    let one = groups.one.addr().to_string();
    assert_eq!(admin.slots()[usize::from(slot)]["backend_addr"], one);
    groups.one.thaw();
    assert_eq!(client.read_reply(), b"$3\r\nold\r\n");
    assert_eq!(client.text(&["GET", &key]), "$3\r\nold\r\n");
}
