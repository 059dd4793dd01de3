//! The buttons for the upkeep of groups and servers.

use integration::RedisServer;
use serde_json::Value;

use super::{
    button_of, click_when_shown, confirm, expect_no_errors, has_text, open, pictures, set_field,
};
use crate::scene::{PATIENCE, Scene, sizes};

#[test]
fn the_page_drills_enables_replica_reads_and_prepares_a_maintenance() {
    let mut scene = Scene::start(1, 0, 1);
    let replica = RedisServer::options().replica_of(&scene.servers[0]).start();
    scene.servers.push(replica);
    scene.dashboard.add_servers(&[scene.servers[0].addr()]);
    scene.dashboard.wait_product("the replica follows", PATIENCE, |product| {
        product.pointer("/groups/0/servers/1/lag").is_some_and(Value::is_u64)
    });
    let replica = &scene.servers[1];
    let row = format!("li[data-addr=\"{}\"]", replica.addr());
    let mut browser = open(&scene.dashboard);
    browser.wait_for("the mode", &has_text("#failover", "Failover manual"));

    click_when_shown(&mut browser, "[data-action=drill]");
    let result = format!("{} would be the new primary", replica.addr());
    browser.wait_for("the result of the drill", &has_text("#dialog-effect", &result));
    browser.screenshot(&pictures(), "dashboard-drill.png");
    confirm(&mut browser);

    browser.click("[data-action=replica-reads]");
    confirm(&mut browser);
    browser.wait_for("it serves reads", &has_text(&row, "serves reads"));

    browser.click(&button_of(replica, "maintain"));
    browser.click("#dialog-confirm");
    browser.wait_for("the next step", &has_text("#dialog-effect", "can be stopped now"));
    confirm(&mut browser);
    browser.wait_for("its state", &has_text(&row, "in maintenance"));

    browser.click("[data-action=remove-group]");
    browser.wait_for("the only group stays", &has_text("#dialog-title", "cannot be removed"));
    confirm(&mut browser);

    browser.click("[data-action=assign]");
    set_field(&mut browser, "slots", "5-99999999999");
    browser.click("#dialog-confirm");
    browser.wait_for("the reason", &has_text("#dialog-error", "from 0 to 1023"));
    set_field(&mut browser, "slots", "0-9, 20");
    set_field(&mut browser, "target", "0");
    browser.wait_for("the effect", &has_text("#dialog-effect", "Requests to 11 slots fail"));
    confirm(&mut browser);
    assert_eq!(sizes(&scene.dashboard.product().expect("there is a leader")), [1013]);
    expect_no_errors(&mut browser);
}
