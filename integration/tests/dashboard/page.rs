//! The page of the dashboard in a headless Chromium, used with the mouse.
//!
//! Screenshots are written to `target/page/`.

mod activity;
mod notices;
mod site;
mod upkeep;
mod views;

use std::path::{Path, PathBuf};

use integration::method::move_key_by_key;
use integration::workload::{ProxyEndpoint, Workload};
use integration::{Browser, DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::json;

use crate::scene::{Scene, is_idle, sizes};

/// Enough keys for a visible migration with [`SLOW_RATE`].
const KEYS: usize = 3000;

/// A batch of 300 keys must not end before the test has cancelled it, even on a busy machine.
const SLOW_RATE: u64 = 10;

/// The folder for screenshots, `target/page`.
pub(crate) fn pictures() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("page")
}

/// Opens the view of the machines and groups, and waits for its content.
pub(crate) fn open(dashboard: &KeywayDashboard) -> Browser {
    let mut browser = Browser::start();
    browser.open(&format!("http://{}/#/machines", dashboard.addr()));
    browser.wait_for("the page is shown", "return document.body.dataset.state === 'shown'");
    browser
}

/// A script that checks whether an element contains a text.
pub(crate) fn has_text(selector: &str, text: &str) -> String {
    let text = json!(text);
    format!("return (document.querySelector('{selector}')?.textContent ?? '').includes({text})")
}

/// The selector of a button for a server.
fn button_of(server: &RedisServer, action: &str) -> String {
    format!("li[data-addr=\"{}\"] [data-action={action}]", server.addr())
}

/// A script that checks whether the dialog is closed.
pub(crate) const IS_CLOSED: &str = "return !document.getElementById('dialog').open";

/// A script that checks whether the product has no problem. It may have warnings.
pub(crate) const IS_SERVING: &str =
    "return document.getElementById('status').textContent.startsWith('●')";

/// A script that checks whether an element exists and is not hidden.
fn is_visible(selector: &str) -> String {
    format!("return document.querySelector('{selector}')?.checkVisibility() ?? false")
}

/// Clicks an element as soon as the page shows it.
fn click_when_shown(browser: &mut Browser, selector: &str) {
    browser.wait_for(selector, &is_visible(selector));
    browser.click(selector);
}

fn confirm(browser: &mut Browser) {
    browser.click("#dialog-confirm");
    browser.wait_for("the dialog closes", IS_CLOSED);
}

/// Sets the value of a field of the dialog, as a user does.
fn set_field(browser: &mut Browser, name: &str, value: &str) {
    let value = json!(value);
    browser.run(&format!(
        "const field = document.getElementById('form').elements.{name}; field.value = {value}; \
         field.dispatchEvent(new Event('input', {{ bubbles: true }}))"
    ));
}

fn expect_no_errors(browser: &mut Browser) {
    assert_eq!(browser.errors(), Vec::<String>::new());
}

#[test]
fn the_page_adds_servers_and_shows_why_it_cannot() {
    let scene = Scene::start(2, 0, 0);
    let mut browser = open(&scene.dashboard);
    browser.wait_for("the page explains itself", &has_text("#welcome", "No servers yet"));
    browser.screenshot(&pictures(), "dashboard-empty.png");
    browser.click("#welcome button");
    browser.type_keys("127.0.0.1:1");
    browser.click("#dialog-confirm");
    browser.wait_for("the reason is shown", &has_text("#dialog-error", "127.0.0.1:1"));
    browser.screenshot(&pictures(), "dashboard-refused.png");
    let [one, two] = &scene.servers[..] else { panic!("two servers") };
    set_field(&mut browser, "addrs", &format!("{}\n{}", one.addr(), two.addr()));
    confirm(&mut browser);
    for server in [one, two] {
        browser.wait_for("it is shown", &has_text("#groups", &server.addr().to_string()));
    }
    browser.wait_for("half of the slots", &has_text(".group[data-group=\"1\"]", "512 slots"));
    browser.wait_for("it is not simply healthy", &has_text("#status", "Serving, 2 warnings"));
    browser.screenshot(&pictures(), "dashboard-new.png");
    browser.click("#warnings [data-problem=no_replica] button");
    browser.wait_for("the remedy", &has_text("#dialog-title", "Add a replica to group 1"));
    expect_no_errors(&mut browser);
}

mod slow {
    use super::*;

    /// Rebalances with its preview; pauses, resumes and cancels; no write is lost.
    #[test]
    fn the_page_controls_a_rebalance_while_clients_write() {
        move_key_by_key();
        let scene = Scene::start(3, 3, 2);
        scene
            .dashboard
            .expect(&json!({"order": "migrate_some", "source": 3, "target": 1, "count": 300}));
        scene.dashboard.wait_product("group 3 has fewer slots", DEADLINE, |product| {
            is_idle(product) && sizes(product) == [642, 341, 41]
        });
        let mut client = scene.proxies[0].client();
        for key in 0..KEYS {
            assert_eq!(client.text(&["SET", &format!("key:{key}"), "value"]), "+OK\r\n");
        }
        let limit = |keys: u64| json!({"order": "limit_migrations", "keys_per_second": keys, "bytes_per_second": 0});
        scene.dashboard.expect(&limit(SLOW_RATE));
        let mut browser = open(&scene.dashboard);
        let endpoints =
            scene.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
        let workload = Workload::new(endpoints, &["a", "b", "c", "d"], 5);
        let (mut report, ()) = workload.run_while(2, || {
            wait_until("the clients have run a script", DEADLINE, || {
                let listed = scene.proxies[0].client().text(&["PROXY", "READINESS"]);
                if listed.contains("eval") { Ok(()) } else { Err(listed) }
            });
            browser.click("[data-action=rebalance]");
            let preview = has_text("#dialog-effect", "Group 3 receives 300 slots.");
            browser.wait_for("the preview is shown", &preview);
            browser.screenshot(&pictures(), "dashboard-rebalance.png");
            let risk = has_text("#dialog-error", "use scripts");
            browser.wait_for("the risk is shown before the confirmation", &risk);
            browser.click("#dialog-confirm");
            browser.wait_for("the order is refused, too", &risk);
            browser.screenshot(&pictures(), "dashboard-scripts.png");
            browser.click("input[name=scripts]");
            confirm(&mut browser);
            let progress = "return document.querySelector('#migrations progress')?.value > 0";
            browser.wait_for("keys move", progress);
            browser.screenshot(&pictures(), "dashboard-migrating.png");

            browser.click("#pause");
            confirm(&mut browser);
            browser.wait_for("it is paused", &has_text("#migrations-summary", "paused"));
            browser.click("#pause");
            confirm(&mut browser);
            let is_running = "return !document.getElementById('migrations-summary')\
                 .textContent.includes('paused')";
            browser.wait_for("it continues", is_running);

            // Between two batches, no migration runs.
            let is_shown =
                "return document.querySelector('[data-action=cancel-migration]') !== null";
            browser.wait_for("a migration is shown", is_shown);
            browser.click("[data-action=cancel-migration]");
            confirm(&mut browser);
            browser.click("[data-action=limit]");
            confirm(&mut browser);
            scene.dashboard.wait_product("all other slots have migrated", DEADLINE, |product| {
                is_idle(product) && sizes(product)[2] > 41
            });
            assert!(sizes(&scene.dashboard.product().expect("there is a leader"))[2] < 341);
            workload.wait_requests(300);
        });
        report.history.merge(workload.read_all());
        assert_eq!(report.history.check(), Ok(()));
        browser.wait_for(
            "the migrations disappear",
            "return document.getElementById('migrations-card').hidden",
        );
        expect_no_errors(&mut browser);
    }

    #[test]
    fn slots_migrate_by_the_dialog_and_by_drag_and_drop() {
        let scene = Scene::start(2, 2, 1);
        let mut browser = open(&scene.dashboard);
        browser.click(".group[data-group=\"1\"] [data-action=migrate]");
        set_field(&mut browser, "count", "100");
        browser.wait_for(
            "the effect",
            &has_text("#dialog-effect", "group 1 has 412 slots and group 2 has 612"),
        );
        confirm(&mut browser);
        scene.dashboard.wait_product("they have migrated", DEADLINE, |product| {
            is_idle(product) && sizes(product) == [412, 612]
        });
        browser.wait_for("the page shows it", &has_text(".group[data-group=\"2\"]", "612 slots"));

        assert_eq!(browser.run(&is_visible("#drag-hint")), true);
        browser.run("document.getElementById('groups').scrollIntoView()");
        browser
            .drag_and_drop(".group[data-group=\"2\"] .handle", ".group[data-group=\"1\"] .address");
        browser.wait_for("the dialog", &has_text("#dialog-title", "Migrate slots of group 2"));
        browser.screenshot(&pictures(), "dashboard-dropped.png");
        browser.wait_for(
            "half of the difference",
            &has_text("#dialog-effect", "group 2 has 512 slots"),
        );
        confirm(&mut browser);
        scene.dashboard.wait_product("they have returned", DEADLINE, |product| {
            is_idle(product) && sizes(product) == [512, 512]
        });
        expect_no_errors(&mut browser);
    }

    #[test]
    fn the_page_promotes_a_replica_and_removes_a_proxy() {
        let mut scene = Scene::start(1, 0, 2);
        let replica = RedisServer::options().replica_of(&scene.servers[0]).start();
        scene.servers.push(replica);
        scene.dashboard.add_servers(&[scene.servers[0].addr()]);
        let mut browser = open(&scene.dashboard);
        let [old, new] = &scene.servers[..] else { panic!("two servers") };
        let promote = button_of(new, "promote");
        let is_shown = format!("return document.querySelector('{promote}') !== null");
        browser.wait_for("the replica is shown", &is_shown);
        browser.click(&promote);
        browser.wait_for("the effect", &has_text("#dialog-effect", "has received all writes"));
        confirm(&mut browser);
        browser.wait_for(
            "the page shows the new primary",
            &has_text("#groups li[data-addr] .state", "primary"),
        );
        let first = "return document.querySelector('#groups li[data-addr]').dataset.addr";
        browser.wait_for("it is first", &format!("{first} === '{}'", new.addr()));
        browser.wait_for(
            "the old one can return",
            &format!("return document.querySelector('{}') !== null", button_of(old, "promote")),
        );

        let can_remove = |server| is_visible(&button_of(server, "remove-server"));
        assert_eq!(browser.run(&can_remove(old)), true);
        assert_eq!(
            browser.run(&can_remove(new)),
            false,
            "the removal of a primary would be refused"
        );

        browser.wait_for(
            "both proxies",
            "return document.querySelectorAll('#proxies [data-action]').length === 2",
        );
        browser.click("#proxies [data-action=remove-proxy]");
        confirm(&mut browser);
        browser.wait_for(
            "one proxy is left",
            "return document.querySelectorAll('#proxies [data-action]').length === 1",
        );
        browser.wait_for("nothing is wrong", IS_SERVING);
        assert!(scene.proxies[0].wait_exit(DEADLINE).success());
        expect_no_errors(&mut browser);
    }
}
