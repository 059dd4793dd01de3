//! The page of three machines with `keyway serve` and etcd, of which one is lost. All names are hostile.

#![cfg(test)]

use std::process::Command;

use integration::certificates::Authority;
use integration::network::{Host, MACHINES, Network, isolated};
use integration::{Browser, DEADLINE, Etcd, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::views::check_views;
use super::{click_when_shown, expect_no_errors, has_text, pictures};

const USER: &str = "<i>it's$(true)";
const CLIENT_NAME: &str = "<img/src=x>";
const KEY: &str = "<script>alert(1)</script>&key=`b`";

/// The height of the window of a browser on a small laptop.
const SCREEN_HEIGHT: u64 = 800;

struct Site {
    // Dropped in this order: the proxies use the others.
    proxies: Vec<KeywayProxy>,
    /// By machine, and then by group. Machine N has the primary of group N.
    servers: Vec<Vec<RedisServer>>,
    members: [Etcd; MACHINES],
    hosts: [Host; MACHINES],
    _authority: Authority,
    home: TempDir,
}

impl Site {
    fn start(network: &Network) -> Self {
        let hosts = [0, 1, 2].map(|machine| network.host(machine));
        let members = Etcd::cluster_on(hosts);
        let authority = Authority::make();
        let identity = authority.issue_for("proxy", &hosts);
        let start_server = |host| {
            RedisServer::options()
                .on(host)
                .option("maxmemory", "64mb")
                .option("repl-diskless-sync-delay", "5")
                .start()
        };
        let servers: Vec<Vec<_>> =
            hosts.iter().map(|host| hosts.iter().map(|_| start_server(*host)).collect()).collect();
        let settings = format!(
            "etcd = {}\nfailover = 'on'\nadmin_password = 'secret'\nclient_password = 'sesame'\nsession_user = {}\n\
             client_addr = '{}'",
            json!(members.each_ref().map(Etcd::addr)),
            json!(USER),
            hosts[0].addr(19000),
        );
        let serve = |host: Host| {
            let options = KeywayProxy::options().serve(host, 18080).ports(19000, 11080);
            options.config(&settings).tls(19443, &identity).start()
        };
        let proxies = hosts.map(serve).into();
        let site = Self {
            proxies,
            servers,
            members,
            hosts,
            _authority: authority,
            home: TempDir::new().unwrap(),
        };
        let group = |group: usize| {
            [0, 1, 2].map(|place| site.servers[(group + place) % MACHINES][group].addr())
        };
        let file = format!("groups = {}", json!([0, 1, 2].map(group)));
        std::fs::write(site.home.path().join("groups.toml"), file).unwrap();
        site.admin("apply groups.toml --yes --wait");
        site.admin("durability strict");
        site
    }

    /// Repeats a command until it succeeds.
    fn admin(&self, line: &str) -> String {
        wait_until(line, DEADLINE, || {
            let mut command = integration::proxy::command(self.home.path());
            command
                .env("KEYWAY_LOGIN", "admin:secret")
                .env("KEYWAY_DASHBOARD", self.hosts[0].addr(18080).to_string());
            let output = command.arg("admin").args(line.split(' ')).output().unwrap();
            if output.status.success() {
                Ok(String::from_utf8(output.stdout).unwrap())
            } else {
                Err(output)
            }
        })
    }

    fn client(&self, machine: usize) -> RawClient {
        let mut client = self.proxies[machine].client();
        assert_eq!(
            client
                .text(&["HELLO", "2", "AUTH", USER, "sesame", "SETNAME", CLIENT_NAME])
                .chars()
                .next(),
            Some('*')
        );
        client
    }

    fn lose(&mut self, machine: usize) {
        self.proxies[machine].kill();
        self.members[machine].kill();
        self.servers[machine].iter_mut().for_each(RedisServer::kill);
    }
}

fn visit(browser: &mut Browser, view: &str) {
    browser.click(&format!("nav a[href$={view}]"));
}

fn text_of(browser: &mut Browser, selector: &str) -> String {
    let text = browser.run(&format!("return document.querySelector('{selector}').textContent"));
    text.as_str().unwrap().to_owned()
}

fn check_overview(browser: &mut Browser) {
    for text in
        ["etcd: 3 of 3 members answer", "days, on 2", "Any one may fail", "could lose writes"]
    {
        browser.wait_for(text, &has_text("#safety", text));
    }
    browser.wait_for("the site is healthy", &has_text("#status", "Healthy"));
    let height = browser
        .run("return Math.ceil(document.querySelector('main').getBoundingClientRect().bottom)");
    assert!(height.as_u64().unwrap() <= SCREEN_HEIGHT, "{height}");

    assert!(!text_of(browser, "body").contains("sesame"));
    let line = text_of(browser, "#connect-line");
    let output =
        Command::new("sh").args(["-c", &format!("echo sesame | {line} PING")]).output().unwrap();
    assert!(output.stdout.ends_with(b"PONG\n"), "{line}: {output:?}");
}

fn check_keys_and_load(browser: &mut Browser, site: &Site) {
    let mut client = site.client(1);
    client.command(&["HSET", KEY, "field", "the-value"]);
    client.command(&["EXPIRE", KEY, "7300"]);
    visit(browser, "keys");
    click_when_shown(browser, "#lookup-key");
    browser.type_keys(&format!("{KEY}{}", integration::browser::ENTER));
    for text in [KEY, "hash", "in 2\u{202f}h", "the primary of group"] {
        browser.wait_for(text, &has_text("#lookup-result", text));
    }
    assert!(!text_of(browser, "body").contains("the-value"));

    visit(browser, "requests");
    for (part, text) in
        [("#clients-users", USER), ("#clients-names", CLIENT_NAME), ("#hot-keys", KEY)]
    {
        wait_until(text, DEADLINE, || {
            for _ in 0..50 {
                client.command(&["HGET", KEY, "field"]);
            }
            if browser.run(&has_text(part, text)) == true {
                Ok(())
            } else {
                Err(text_of(browser, part))
            }
        });
    }
    browser.screenshot(&pictures(), "load.png");
}

/// A failed backup, and a placement rule with its event.
fn cause_hostile_texts(browser: &mut Browser) {
    for order in [
        json!({"order": "note_backup", "note": {"save_failed": "<b>full"}}),
        json!({"order": "change_placement", "add": ["<b>rule:{*}:*"]}),
    ] {
        let options = json!({"method": "POST", "body": order.to_string()});
        browser.run(&format!(
            "return fetch(location.origin + '/api/keyway/orders', {options}).then(() => true)"
        ));
    }
    browser.wait_for("the backup", &has_text("#backup-facts", "<b>full"));
    browser.wait_for("the rule", &has_text("#placement", "<b>rule"));
    browser.wait_for("the event", &has_text("#events", "<b>rule"));
}

fn begin_maintenance(browser: &mut Browser, host: Host) {
    visit(browser, "machines");
    click_when_shown(browser, &format!("#machines [data-name=\"{}\"]", host.ip()));
    browser.click("#dialog-confirm");
}

mod slow {
    use super::*;

    #[test]
    fn the_page_of_a_site_answers_before_and_after_the_loss_of_a_machine() {
        isolated(|| {
            let network = Network::create();
            let mut site = Site::start(&network);
            let mut browser = Browser::start();
            browser.set_width(1280);
            browser.open(&format!("http://admin:secret@{}/", site.hosts[0].addr(18080)));
            check_overview(&mut browser);
            check_keys_and_load(&mut browser, &site);
            check_views(&mut browser, "site");
            cause_hostile_texts(&mut browser);

            begin_maintenance(&mut browser, site.hosts[1]);
            browser.wait_for(
                "it can stop",
                &has_text("#dialog-effect", "All servers of 127.0.0.11 can be stopped"),
            );
            browser.click("#dialog-confirm");
            let product: Value = serde_json::from_str(&site.admin("--json status")).unwrap();
            for group in product["groups"].as_array().unwrap() {
                assert!(!group["servers"][0]["addr"].as_str().unwrap().starts_with("127.0.0.11:"));
            }
            site.servers[1].iter_mut().for_each(RedisServer::restart);
            site.admin("health");

            site.lose(2);
            browser.wait_for("the cause", &has_text("#status", "127.0.0.12 is down"));
            browser.wait_for("it heals", &has_text("#incidents", "rejoin by themselves"));
            browser.wait_for("the member", &has_text("#safety", "2 of 3 members"));
            browser.wait_for("the next loss", &has_text("#safety", "would refuse writes"));
            begin_maintenance(&mut browser, site.hosts[1]);
            browser.wait_for(
                "no second machine",
                &has_text("#dialog-error", "Do not stop 127.0.0.11"),
            );
            browser.click("#dialog-cancel");
            browser.set_theme("dark");
            check_views(&mut browser, "site-lost");
            expect_no_errors(&mut browser);

            // Whether or not the last dashboard was the leader, it names the cause.
            site.lose(1);
            browser.wait_for("the cause", &has_text("body", "no contact with the coordinator"));
        });
    }
}
