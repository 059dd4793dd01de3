//! What the page reports: problems and their remedies, warnings, failovers, events, and the last hour.

use integration::{Browser, DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    IS_CLOSED, click_when_shown, confirm, expect_no_errors, has_text, is_visible, open, pictures,
};
use crate::scene::{Scene, proxy_of};

/// A script that returns the summary of a chart.
fn summary(place: &str, figure: &str) -> String {
    format!("return document.querySelector('{place} [data-figure={figure}] span')?.textContent")
}

/// Replaces the dashboard in the page: it reports `window.product`, notes all other requests in `window.sent`, and
/// refuses orders without a confirmation.
const FAKE_DASHBOARD: &str = r#"
    window.sent = [];
    const json = (value, status = 200) => ({ ok: status === 200, status, json: async () => structuredClone(value) });
    window.fetch = async (url, { body }) => {
        const { pathname, search } = new URL(url);
        if (pathname.endsWith("/product")) return json(window.product);
        window.sent.push({ search, order: body && JSON.parse(body) });
        if (body) return search ? json("OK") : json({ Cause: "`a:1` has 7 keys", Confirm: true }, 800);
        const series = { requests_per_second: [5], errors_per_second: [null], memory: [2048] };
        const groups = new URLSearchParams(search).get("groups").split(",").map((id) => [id, series]);
        return json({ period_seconds: 10, product: series, groups: Object.fromEntries(groups) });
    };"#;

/// A product with 300 groups and texts that look like HTML, as the dashboard reports it.
fn troubled_product(now: u64) -> Value {
    let group = |id: u64| {
        let server = json!({
            "addr": format!("server-{id}:6379"), "error": null, "role": "master", "keys": 1, "memory": 1, "ops": 1,
        });
        json!({"id": id, "slots": (id - 1).to_string(), "servers": [server]})
    };
    let proxy = |addr: &str| json!({"token": addr, "addr": "a:1", "admin_addr": addr, "ops": 0, "clients": 0, "cpu": 0, "memory": 0});
    let failover = |age: u64, bytes: u64, is_unknown: bool| {
        json!({
            "time": now - age, "group": 1, "old": "<i>a</i>:1", "new": "b:1", "lost_bytes": bytes,
            "is_loss_unknown": is_unknown,
        })
    };
    let remedy = json!({"label": "Synchronize", "command": "keyway admin x", "order": {"order": "synchronize", "addr": "a:1"}});
    let problem = json!({"kind": "only_copy", "text": "`<i>a</i>` has keys", "is_warning": false, "remedy": remedy});
    let warning = |id: u64| json!({"kind": "no_replica", "text": "no replica", "is_warning": true, "group": id});
    let event = json!({"time": now - 200_000, "user": "<i>al</i>", "action": "add `a`", "error": "`a` is cut at `b"});
    json!({
        "product_name": "orders", "leader": "127.0.0.1:18080", "failover": "off", "problems": [], "offline": "",
        "details": std::iter::once(problem).chain((1..=300).map(warning)).collect::<Value>(),
        "groups": (1..=300).map(group).collect::<Value>(),
        "proxies": [proxy("[::1]:11080"), proxy("javascript:alert(1)//:1"), proxy("a:1@b:2"), proxy("<i>a</i>:1")],
        "failovers": [
            failover(1, 0, true), failover(2, 2048, true), failover(3, 100, false), failover(4, 0, false),
            failover(200_000, 0, false),
        ],
        "sentinels": [], "migrations": [], "waiting": "", "is_paused": false, "events": [event],
    })
}

fn expect_texts(browser: &mut Browser) {
    let mut all = |selector: &str, field: &str| {
        browser.run(&format!(
            "return [...document.querySelectorAll('{selector}')].map((one) => one.{field})"
        ))
    };
    let losses = [
        "Writes may be lost; the amount is unknown.",
        "Lost writes: at least 2.0\u{202f}KB.",
        "Lost writes: 100\u{202f}B.",
        "No write was lost.",
    ];
    assert_eq!(all("#failovers strong:last-child", "textContent"), json!(losses));
    assert_eq!(all("#proxies a", "href"), json!(["http://[::1]:11080/"]));
    assert_eq!(all("#problems code", "textContent"), json!(["<i>a</i>"]));
    assert_eq!(all("main i", "textContent"), json!([]));
    assert_eq!(all("#warnings [data-action=add-replica]", "dataset.group"), json!(["1", "2", "3"]));
    assert_eq!(all("#warnings .more", "textContent"), json!(["Show all 300 warnings"]));
    let text = browser.run("return document.body.textContent").to_string();
    assert!(!text.contains('`') && !text.contains("keyway admin"), "{text}");
}

mod slow {
    use super::*;

    #[test]
    fn a_page_that_is_opened_after_a_failover_shows_it_with_the_errors_of_clients() {
        let dir = TempDir::new().expect("make a folder");
        let mut old = RedisServer::start();
        let new = RedisServer::options().replica_of(&old).start();
        // The timer outlasts the hold, so clients get errors.
        let late = [("KEYWAY_DASHBOARD_FAILOVER_EARLY", "off")];
        let dashboard = KeywayDashboard::with_failover(dir.path(), None, &late);
        let mut proxy = proxy_of(&dashboard);
        dashboard.add_servers(&[old.addr()]);
        dashboard.wait_product("the replica follows", DEADLINE, |product| {
            product.pointer("/groups/0/servers/1/lag").is_some_and(Value::is_u64)
        });
        let wait_point = |series: &str, minimum: f64| {
            wait_until(series, DEADLINE, || {
                let history = dashboard.client().get("/api/keyway/history").json();
                let mut points =
                    history.pointer(series).and_then(Value::as_array).into_iter().flatten();
                let is_found = points.any(|point| point.as_f64() >= Some(minimum));
                if is_found { Ok(()) } else { Err(history.to_string()) }
            });
        };
        wait_point("/product/memory", 1.0);
        wait_point("/product/requests_per_second", 0.0);
        let mut client = proxy.client();
        old.kill();
        assert!(client.text(&["GET", "key"]).starts_with('-'));
        wait_point("/product/errors_per_second", 0.01);
        dashboard.wait_product("the failover", DEADLINE, |product| {
            product.pointer("/failovers/0").is_some()
        });

        let mut browser = open(&dashboard);
        browser.wait_for("the mode", &has_text("#failover", "Failover on"));
        let replaced = format!("{} has replaced {}", new.addr(), old.addr());
        browser.wait_for("the banner", &has_text("#failovers", &replaced));
        let errors = summary("#history", "errors_per_second");
        browser.wait_for("the errors of clients", &format!("{errors}?.startsWith('max 0.')"));
        let memory = summary(".group .trends", "memory");
        browser.wait_for("the memory of the group", &format!("{memory}?.endsWith('B')"));
        let events = browser.run("return document.getElementById('events').innerText").to_string();
        assert!(events.contains("Failover of group 1") && !events.contains("done"), "{events}");
        browser.screenshot(&pictures(), "dashboard-failover.png");

        browser.click("#failovers button");
        browser.open(&format!("http://{}/?again#/machines", dashboard.addr()));
        browser.wait_for("the page is shown again", &is_visible("#proxies a"));
        assert_eq!(browser.run(&is_visible("#failovers")), false, "the banner stays dismissed");
        expect_no_errors(&mut browser);
        let link = browser.run("return document.querySelector('#proxies a').href");
        browser.open(link.as_str().expect("a text"));
        browser.wait_for("the link opens the live page", &is_visible("#requests-line"));
        proxy.kill();
    }

    #[test]
    fn a_large_product_with_problems_is_shown_as_text_and_has_remedies() {
        let scene = Scene::start(0, 0, 0);
        let mut browser = open(&scene.dashboard);
        let now = browser.run("return Math.floor(Date.now() / 1000)").as_u64().expect("a number");
        browser.run(&format!("window.product = {}; {FAKE_DASHBOARD}", troubled_product(now)));
        click_when_shown(&mut browser, "#failovers .more button");
        expect_texts(&mut browser);
        assert_eq!(browser.run(&has_text("#failover", "Failover off")), true);

        let color = "return getComputedStyle(document.querySelector('#problems [data-action=remedy]')).backgroundColor";
        assert_eq!(browser.run(color), "rgba(0, 0, 0, 0)", "a synchronization is no main button");
        browser.click("#problems [data-action=remedy]");
        browser.click("#dialog-confirm");
        browser.wait_for("the risk", &has_text("#dialog-risk", "a:1 has 7 keys"));
        assert_eq!(browser.run("return document.getElementById('dialog-confirm').disabled"), true);
        browser.click("#dialog-consent");
        confirm(&mut browser);
        let order = json!({"order": "synchronize", "addr": "a:1"});
        let expected =
            json!([{"search": "", "order": order}, {"search": "?confirm=true", "order": order}]);
        assert_eq!(browser.run("return sent.filter(({ order }) => order)"), expected);
        assert_eq!(browser.run(IS_CLOSED), true);

        browser.run("product.details.shift()");
        browser.wait_for("warnings are not healthy", &has_text("#status", "Serving, 300 warnings"));
        browser.run("product.details = []; document.getElementById('dashboards').scrollIntoView()");
        browser.wait_for("no warnings", &has_text("#status", "Healthy"));
        let last = summary(".group[data-group=\"300\"]", "requests_per_second");
        browser.wait_for("the charts of the last group", &format!("{last} === 'max 5/s'"));
        let errors = browser.run(&summary(".group[data-group=\"300\"]", "errors_per_second"));
        assert_eq!(errors, "no data");
        let most = "return Math.max(...sent.map(({ search }) => search.split(',').length)) <= 50";
        assert_eq!(browser.run(most), true, "only groups near the screen are read");

        browser.set_width(360);
        browser.click("nav a[href$=events]");
        browser.wait_for("the events", &is_visible("#events time"));
        let lines = "return document.querySelector('#events time').getClientRects().length";
        assert_eq!(browser.run(lines), 1, "the time of an event does not wrap");
        browser
            .wait_for("the page fits", "return document.documentElement.scrollWidth <= innerWidth");
        expect_no_errors(&mut browser);
    }

    #[test]
    fn viewers_have_no_buttons_that_change_the_product() {
        let dir = TempDir::new().expect("make a folder");
        let servers = [RedisServer::start(), RedisServer::start()];
        let dashboard =
            KeywayDashboard::with_users(dir.path(), "alice:operator:secret bob:viewer:other");
        let mut browser = Browser::start();
        browser.open(&format!("http://alice:secret@{}/#/machines", dashboard.addr()));
        click_when_shown(&mut browser, "#welcome button");
        browser.type_keys(&format!("{} {}", servers[0].addr(), servers[1].addr()));
        confirm(&mut browser);
        let controls = "return [...document.querySelectorAll('main button, [draggable], #drag-hint')]\
                        .filter((one) => one.checkVisibility()).length";
        browser.wait_for("an operator has buttons", &format!("{controls} > 10"));
        expect_no_errors(&mut browser);

        // The first browser would keep its user.
        browser = Browser::start();
        browser.open(&format!("http://bob:other@{}/#/machines", dashboard.addr()));
        browser.wait_for("the groups", &is_visible(".group[data-group=\"2\"]"));
        assert_eq!(browser.run(controls), 0);
        expect_no_errors(&mut browser);
    }
}
