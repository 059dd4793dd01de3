//! What the page shows in unusual states and on other screens, and how it is used with the keyboard.

use integration::browser::{ENTER, ESCAPE, TAB};
use integration::{Browser, DEADLINE, KeywayProxy, wait_until};
use serde_json::{Value, json};

use crate::page::{IS_CLOSED, IS_SERVING, has_text, open, pictures};
use crate::scene::Scene;

/// The maximum number of elements before a button.
const TABS_MAX: usize = 30;

/// A script that counts the updates of the page.
const UPDATES: &str = "return performance.getEntriesByType('resource') \
                       .filter(({ name }) => name.endsWith('/api/keyway/product')).length";

/// Waits until the page has shown newer data.
fn wait_update(browser: &mut Browser) {
    let before = browser.run(UPDATES).as_u64().expect("a number");
    browser.wait_for("two updates", &format!("{UPDATES} >= {}", before + 2));
}

fn expect_fit(browser: &mut Browser, width: u32) {
    browser.set_width(width);
    let is_narrow = "return document.documentElement.scrollWidth <= innerWidth";
    browser.wait_for(&format!("the page fits {width} pixels"), is_narrow);
}

/// Presses the tab key until an element has the focus.
fn tab_to(browser: &mut Browser, selector: &str) {
    let has_focus = format!("return document.activeElement.matches('{selector}')");
    let mut tabs = 0;
    while browser.run(&has_focus) != true {
        assert!(tabs < TABS_MAX, "the tab key does not reach {selector}");
        browser.type_keys(TAB);
        tabs += 1;
    }
}

/// A product with long addresses, as the dashboard reports it.
fn large_product() -> Value {
    let server = |group: usize, place: usize| {
        json!({
            "addr": format!("redis-{group:02}-{place}.orders.eu-central-1.internal.example.com:6379"),
            "datacenter": "", "error": null, "role": if place == 0 { "master" } else { "slave" },
            "version": "8.2.1", "keys": 18_130_000, "memory": 4_300_000_000_u64,
            "memory_max": 17_179_869_184_u64, "ops": 15_555, "clients": 40,
            "lag": if place == 0 { Value::Null } else { json!(2600) }, "sync": "", "serves_reads": false,
        })
    };
    let group = |id: usize| {
        let slots = format!("{}-{}", (id - 1) * 1024 / 20, id * 1024 / 20 - 1);
        let servers = [server(id, 0), server(id, 1)];
        json!({"id": id, "slots": slots, "is_promoting": false, "servers": servers})
    };
    let proxy = |id: usize| {
        let host = format!("keyway-{id}.orders.eu-central-1.internal.example.com");
        json!({
            "id": id, "token": id.to_string(), "addr": format!("{host}:19000"),
            "admin_addr": format!("{host}:11080"), "datacenter": "", "error": null, "is_online": true,
            "ops": 45_000, "clients": 800, "cpu": 1.2, "memory": 120_000_000,
        })
    };
    json!({
        "product_name": "orders", "leader": "10.0.0.1:18080", "problems": [], "offline": "",
        "groups": (1..=20).map(group).collect::<Value>(),
        "proxies": (1..=10).map(proxy).collect::<Value>(),
        "sentinels": [], "migrations": [], "waiting": "", "is_paused": false, "events": [],
    })
}

mod smoke {
    use super::*;

    /// Only the leader has the metrics of the product.
    #[test]
    fn the_metrics_page_describes_the_product() {
        let scene = Scene::start(1, 1, 1);
        let line = format!(
            "keyway_product_server_up{{group=\"1\",server=\"{}\",role=\"primary\"}} 1",
            scene.servers[0].addr()
        );
        wait_until("the server is up", DEADLINE, || {
            let text = scene.dashboard.client().get("/metrics").text();
            if text.lines().any(|known| known == line) { Ok(()) } else { Err(text) }
        });
        let text = scene.dashboard.client().get("/metrics").text();
        assert!(text.contains("keyway_dashboard_leader 1\n"), "{text}");
        assert!(text.contains("keyway_product_group_slots{group=\"1\"} 1024\n"), "{text}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_dead_server_and_a_dead_proxy_are_obvious() {
        let mut scene = Scene::start(2, 2, 2);
        let mut browser = open(&scene.dashboard);
        browser.wait_for("nothing is wrong", IS_SERVING);
        scene.servers[1].kill();
        scene.proxies[1].kill();
        browser.wait_for("both problems", &has_text("#status", "✕ 2 problems"));
        browser
            .wait_for("they are in the title", "return document.title.startsWith('✕ 2 problems')");
        browser.wait_for("the effect", &has_text("#problems li", "its 512 slots are not served"));
        let addr = scene.servers[1].addr();
        let row = format!("#groups li[data-addr=\"{addr}\"] .state");
        browser.wait_for("the row of the server", &has_text(&row, "✕ primary down"));
        let color =
            browser.run(&format!("return getComputedStyle(document.querySelector('{row}')).color"));
        assert_eq!(color, "rgb(179, 38, 30)", "it is red");
        browser.wait_for("the row of the proxy", &has_text("#proxies tr[data-kind=bad]", "✕ down"));
        browser.screenshot(&pictures(), "dashboard-down.png");
        browser.set_theme("dark");
        browser.screenshot(&pictures(), "dashboard-down-dark.png");
        expect_fit(&mut browser, 400);
        browser.screenshot(&pictures(), "dashboard-down-phone.png");
        browser.set_width(1280);
        browser.click("#proxies tr[data-kind=bad] [data-action=remove-proxy]");
        let choices =
            "return [...document.getElementById('form').elements.when].map(({ value }) => value)";
        assert_eq!(browser.run(choices), json!(["force"]), "the other ones would be refused");
        browser.screenshot(&pictures(), "dashboard-dead-proxy.png");
        browser.click("#dialog-confirm");
        browser.wait_for("the dialog closes", IS_CLOSED);
        browser.wait_for("one problem is left", &has_text("#status", "✕ 1 problem"));
        assert_eq!(browser.errors(), Vec::<String>::new());
        scene.proxies[0].kill();
    }

    #[test]
    fn the_keyboard_is_sufficient() {
        let scene = Scene::start(2, 0, 0);
        let mut browser = open(&scene.dashboard);
        tab_to(&mut browser, "#welcome [data-action=add-servers]");
        let addrs: Vec<String> =
            scene.servers.iter().map(|server| server.addr().to_string()).collect();
        browser.type_keys(&format!("{ENTER}{}", addrs.join(" ")));
        tab_to(&mut browser, "#dialog-confirm");
        browser.type_keys(ENTER);
        browser.wait_for("the dialog closes", IS_CLOSED);
        browser.wait_for("the servers are shown", &has_text("#groups", &addrs[1]));

        let button = ".group[data-group=\"2\"] [data-action=migrate]";
        tab_to(&mut browser, button);
        wait_update(&mut browser);
        tab_to(&mut browser, button);
        let has_focus = format!("return document.activeElement.matches('{button}')");
        assert_eq!(browser.run(&has_focus), true, "updates keep the focus");
        browser.type_keys(ENTER);
        browser.wait_for("the dialog opens", "return document.getElementById('dialog').open");
        wait_update(&mut browser);
        browser.type_keys(ESCAPE);
        browser.wait_for("the dialog closes", IS_CLOSED);
        browser.wait_for("the button has the focus again", &has_focus);
        assert_eq!(browser.errors(), Vec::<String>::new());
    }

    #[test]
    fn selected_text_stays_selected() {
        let scene = Scene::start(1, 1, 1);
        let mut browser = open(&scene.dashboard);
        let server = "#groups .address";
        browser.wait_for("the server is shown", &has_text(server, "127.0.0.1"));
        browser.run("document.getElementById('groups').scrollIntoView()");
        browser.select_text("#groups .state", "#groups dd[data-label=Memory]");
        let selected = browser.run("return getSelection().toString()");
        assert!(selected.as_str().is_some_and(|text| text.len() > 3), "{selected}");
        wait_update(&mut browser);
        assert_eq!(browser.run("return getSelection().toString()"), selected);
    }

    #[test]
    fn a_large_product_fits_all_screens() {
        let scene = Scene::start(0, 0, 0);
        let mut browser = Browser::start();
        browser.open(&format!("http://{}/#/machines", scene.dashboard.addr()));
        browser.run(&format!(
            "window.fetch = async (url) => new Response(JSON.stringify({}), \
             {{ status: url.endsWith('/product') ? 200 : 404 }})",
            large_product()
        ));
        browser.wait_for("all groups", "return document.querySelectorAll('.group').length === 20");
        browser.wait_for("the version", &has_text(".group dd[data-label=Version]", "8.2.1"));
        for width in [1280, 700, 400] {
            expect_fit(&mut browser, width);
            let inside = "const page = document.querySelector('main').getBoundingClientRect().right; \
                          return [...document.querySelectorAll('main button')] \
                              .every((button) => button.getBoundingClientRect().right <= page)";
            assert_eq!(browser.run(inside), true, "buttons are cut off at {width} pixels");
            browser.screenshot(&pictures(), &format!("dashboard-large-{width}.png"));
        }
        assert_eq!(browser.errors(), Vec::<String>::new());
    }

    #[test]
    fn the_slot_map_shows_the_load_of_all_proxies() {
        let scene = Scene::start(1, 1, 2);
        let mut browser = open(&scene.dashboard);
        browser.run(
            "const colors = document.getElementById('slot-colors'); \
             colors.value = 'load'; colors.dispatchEvent(new Event('change'))",
        );
        // `foo` is in slot 289.
        let mut clients: Vec<_> = scene.proxies.iter().map(KeywayProxy::client).collect();
        wait_until("the busiest slot is listed", DEADLINE, || {
            clients.iter_mut().for_each(|client| {
                (0..100).for_each(|_| drop(client.text(&["GET", "foo"])));
            });
            let found = browser.run(&has_text("#busiest li", "Slot 289: "));
            if found == true { Ok(()) } else { Err(browser.run("return document.body.innerText")) }
        });
        browser.screenshot(&pictures(), "dashboard-load.png");
        assert_eq!(browser.errors(), Vec::<String>::new());
    }

    #[test]
    fn an_import_is_shown_until_it_is_finished() {
        let (scene, source) = (Scene::start(2, 2, 1), integration::RedisServer::start());
        source.client().command(&["MSET", "a", "1", "b", "2"]);
        source.client().command(&["CONFIG", "SET", "repl-diskless-sync-delay", "600"]);
        let mut browser = open(&scene.dashboard);
        scene.dashboard.expect(&json!({"order": "start_import", "sources": [source.addr()]}));
        browser.wait_for("the progress", &has_text("#import-keys", "0 of about 2"));
        browser.wait_for("its effect", &has_text("#warnings", "clients cannot use keys"));
        source.client().command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        browser.wait_for("the lag", &has_text("#import-lag", " s"));
        browser.screenshot(&pictures(), "dashboard-import.png");
        scene.dashboard.expect(&json!({"order": "finish_import"}));
        browser.wait_for("its end", "return document.getElementById('import-card').hidden");
        assert_eq!(browser.errors(), Vec::<String>::new());
    }
}
