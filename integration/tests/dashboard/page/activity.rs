//! Fullness, latency, hot keys, slow requests and versions.

#![cfg(test)]

use integration::{DEADLINE, wait_until};
use serde_json::json;

use super::{has_text, open, pictures};
use crate::scene::Scene;

mod slow {
    use super::*;

    #[test]
    fn the_page_shows_fullness_and_the_requests_of_all_proxies() {
        let mut scene = Scene::start(2, 2, 2);
        scene.servers[0].configure("maxmemory", "4mb");
        let mut browser = open(&scene.dashboard);
        browser.click("nav a[href$=requests]");
        scene
            .servers
            .iter()
            .for_each(|it| drop(it.client().command(&["CLIENT", "PAUSE", "1000", "WRITE"])));
        scene.proxies[0].client().command(&["SET", "<b>slow", "1"]);
        let (mut client, version) = (scene.proxies[1].client(), env!("CARGO_PKG_VERSION"));
        for (selector, text) in [
            ("#latency", "p99"),
            ("#latency-number", "s"),
            ("#fullest-detail", "group 1, "),
            ("#machines", "2 primaries, 2 proxies"),
            ("#hot-keys", "<i>hot"),
            ("#slow-requests", "<b>slow"),
            ("#proxies", version),
            ("#dashboards", version),
            ("#groups", "no maxmemory"),
            (".fullness", " %, "),
        ] {
            wait_until(text, DEADLINE, || {
                (0..50).for_each(|_| drop(client.command(&["GET", "<i>hot"])));
                (browser.run(&has_text(selector, text)) == true).then_some(()).ok_or(())
            });
        }
        let script = "return import('/page/capacity.js').then(({ forecast }) => [null, 1, 0]
        .map((memory_growth) => forecast({ memory: 400, memory_max: 1000, memory_growth })))";
        assert_eq!(
            browser.run(script),
            json!(["growth unknown", "full in about 10\u{202f}min", "hardly growing"])
        );
        browser.screenshot(&pictures(), "activity.png");
        assert_eq!(browser.errors(), [""; 0]);
    }
}
