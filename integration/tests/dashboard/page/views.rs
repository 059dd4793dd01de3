//! The views of the page, with real servers on two loopback addresses, of which one is lost.

#![cfg(test)]

use integration::{Browser, DEADLINE, RedisServer};
use serde_json::{Value, json};

use super::{expect_no_errors, has_text, is_visible, open, pictures};
use crate::command_line::printed;
use crate::scene::Scene;

/// Each view, and a part that only it has.
const VIEWS: [(&str, &str); 6] = [
    ("overview", "#overview"),
    ("machines", "#groups"),
    ("keys", "#memory-card"),
    ("requests", "#activity-card"),
    ("backups", "#backup-facts"),
    ("events", "#events"),
];

/// A script that checks that the numbers of each visible address are on one line.
const HAS_WHOLE_ADDRESSES: &str = r"
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
        for (const found of texts.currentNode.data.matchAll(/\d+(\.\d+){3}(:\d+)?/g)) {
            const range = new Range();
            range.setStart(texts.currentNode, found.index);
            range.setEnd(texts.currentNode, found.index + found[0].length);
            if (range.getClientRects().length > 1) return texts.currentNode.data;
        }
    }
    return true";

/// A script that checks that no name has become an element. The names of the tests have these tags.
const HAS_ONLY_TEXT: &str = "return document.querySelector('main :is(b, i, img, script)') === null";

/// Visits each view on a laptop and on a phone, and saves its picture.
pub(super) fn check_views(browser: &mut Browser, state: &str) {
    for width in [1280, 390] {
        browser.set_width(width);
        for (view, own) in VIEWS {
            browser.click(&format!("nav a[href$={view}]"));
            browser.wait_for(view, &is_visible(own));
            for (_, part) in VIEWS.iter().filter(|(other, _)| *other != view) {
                assert_eq!(browser.run(&is_visible(part)), false, "{part} in {view}");
            }
            browser
                .wait_for("it fits", "return document.documentElement.scrollWidth <= innerWidth");
            browser.wait_for("no address is broken", HAS_WHOLE_ADDRESSES);
            assert_eq!(browser.run(HAS_ONLY_TEXT), true, "{view}");
            browser.screenshot(&pictures(), &format!("view-{view}-{state}-{width}.png"));
        }
    }
    browser.set_width(1280);
}

mod slow {
    use super::*;

    #[test]
    fn each_view_has_its_address_and_a_lost_machine_is_one_alert() {
        let scene = Scene::start(2, 2, 1);
        let mut replicas = Vec::new();
        for (primary, group) in scene.servers.iter().zip(1..) {
            let options = RedisServer::options().option("bind", "127.0.0.1 127.0.0.2");
            let replica = options.replica_of(primary).start();
            let addr = format!("127.0.0.2:{}", replica.addr().port());
            scene.dashboard.expect(&json!({"order": "add_replica", "group": group, "addr": addr}));
            replicas.push(replica);
        }
        scene.dashboard.wait_product("the replicas follow", DEADLINE, |product| {
            product.pointer("/groups/1/servers/1/lag").is_some_and(Value::is_u64)
        });
        let mut browser = open(&scene.dashboard);
        assert_eq!(browser.run("return document.querySelector('h1').innerText.trim()"), "Keyway");
        check_views(&mut browser, "healthy");

        replicas.iter_mut().for_each(RedisServer::kill);
        browser.wait_for("the cause", &has_text("#status", "127.0.0.2 is down"));
        let removals = "return document.querySelectorAll('#incidents button.losing').length === 2";
        browser.wait_for("no removal is a main button", removals);
        assert_eq!(browser.run(&is_visible("#problems")), false);
        let status = printed(&scene, &format!("--dashboard {} status", scene.dashboard.addr()));
        assert!(status.starts_with("problem: 127.0.0.2 is down\n  clients: "), "{status}");
        check_views(&mut browser, "lost");
        expect_no_errors(&mut browser);
    }

    #[test]
    fn each_view_of_the_page_fits_with_a_hundred_groups() {
        let scene = Scene::start(100, 100, 1);
        let mut browser = open(&scene.dashboard);
        browser.wait_for("the cost", &has_text("#machines", "the keys of 100 groups"));
        check_views(&mut browser, "100-groups");
        expect_no_errors(&mut browser);
    }
}
