//! Frameworks with their default settings work while their one server grows to three, and if they start with three.
//!
//! The programs are in `integration/frameworks/`. Each test runs its first framework, and all with `KEYWAY_FRAMEWORKS=all`.

#![cfg(test)]

use integration::frameworks::{Application, IDS_PER_SENDER};
use integration::ports::free_port;
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};
use routing::placement::PRESETS;
use tempfile::TempDir;

use crate::placement::{self, printed};

/// The keys that the test writes itself.
const CACHE_KEYS: usize = 200;

/// Waits until jobs run, or something has failed.
fn wait_for_outcome(application: &mut Application, proxy: &KeywayProxy, errors_before: &str) {
    wait_until("jobs run or fail", DEADLINE, || {
        let is_clear = !application.ended().is_empty()
            || application.has_progress()
            || cross_slot_errors(proxy) != errors_before;
        is_clear.then_some(()).ok_or_else(|| application.output())
    });
}

/// Stops the sender, and checks that each job runs with its data, and no other.
fn finish(mut application: Application) {
    application.stop_sender();
    wait_until("all jobs have run", DEADLINE, || {
        let missing = application.missing_jobs();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    });
    assert_eq!(application.done_jobs(), application.sent_jobs());
    let output = application.output();
    assert!(!output.contains("CROSSSLOT") && !output.contains("TRYAGAIN"), "{output}");
}

fn cross_slot_errors(proxy: &KeywayProxy) -> String {
    proxy
        .client()
        .text(&["INFO", "errorstats"])
        .lines()
        .filter(|line| line.contains("CROSSSLOT"))
        .collect()
}

const SPLIT: &str = "cross_slot_transactions = \"split\"";

/// Applies the suggestion, and then the command that it prints to spread keys. Returns its text and whether the verdict is "ready".
fn apply_advice(proxy: &KeywayProxy) -> (String, bool) {
    let output = placement::run(&[proxy], "placement suggest --apply");
    assert!(matches!(output.status.code(), Some(0 | 3 | 4)), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    eprintln!("{text}");
    if let Some(line) = placement::spreading_command(&text) {
        assert!(
            !PRESETS.iter().any(|preset| text.contains(&format!(" {} ", preset.title))),
            "a preset needs no decision"
        );
        assert_eq!(placement::run(&[proxy], &line).status.code(), output.status.code());
    }
    (text, output.status.success())
}

/// Follows the advice after each failed start. A request that fails hides those that would follow it.
fn start_with_three(name: &'static str) {
    let servers = [(); 3].map(|()| RedisServer::start());
    let (home, port) = (TempDir::new().expect("make a folder"), free_port());
    let options =
        KeywayProxy::options().over(&servers).state_dir(home.path()).ports(port, free_port());
    let mut proxy = options.clone().start();
    for attempt in 0..5 {
        let errors = cross_slot_errors(&proxy);
        let mut application = Application::start(name, proxy.addr(), attempt * IDS_PER_SENDER);
        wait_for_outcome(&mut application, &proxy, &errors);
        let (suggested, _) = apply_advice(&proxy);
        if suggested.contains(NOTHING) {
            application.wait_for_progress();
            return finish(application);
        }
        eprintln!("{:.2000}", application.output());
        drop(application);
        if suggested.contains(SPLIT) {
            let new = options.clone().config(SPLIT).argument("--replace").start();
            assert!(std::mem::replace(&mut proxy, new).wait_exit(DEADLINE).success());
        }
    }
    panic!("the advice never ends");
}

/// `advice` is a part of the suggestion. `spread` is a pattern of keys that all servers must have in the end.
fn grow(name: &'static str, advice: &str, spread: &str) {
    let servers = [(); 3].map(|()| RedisServer::start());
    let (home, port) = (TempDir::new().expect("make a folder"), free_port());
    let options =
        KeywayProxy::options().over(&servers[..1]).state_dir(home.path()).ports(port, free_port());
    let mut old = options.clone().start();
    let mut client = old.client();
    for number in 0..CACHE_KEYS {
        assert_eq!(client.text(&["SET", &format!("cache:{number}"), "1"]), "+OK\r\n");
    }
    let mut application = Application::start(name, old.addr(), 0);
    application.wait_for_progress();
    let (suggested, is_ready) = apply_advice(&old);
    assert!(suggested.contains(advice) && is_ready != suggested.contains(SPLIT), "{suggested}");
    application.wait_for_progress();
    let proxy = options.config(if is_ready { "" } else { SPLIT }).argument("--replace").start();
    assert!(old.wait_exit(DEADLINE).success());
    application.wait_for_progress();
    let report: serde_json::Value =
        serde_json::from_str(&printed(&[&proxy], "--json readiness")).expect("JSON");
    let commands = report.get("commands").and_then(|it| it.as_array()).expect("a list");
    assert!(
        commands.iter().all(|it| it["is_script"] == true) && report["verdict"] == "ready",
        "{report}"
    );
    // Each slot moves at least once. With this verdict, scripts need no confirmation.
    let [first, second, third] = &servers;
    for (slots, target) in [("0-511", second), ("512-1023", third), ("342-682", first)] {
        printed(&[&proxy], &format!("slots move --slots {slots} --to {} --wait", target.addr()));
        application.wait_for_progress();
    }
    finish(application);
    for number in 0..CACHE_KEYS {
        assert_eq!(client.text(&["GET", &format!("cache:{number}")]), "$1\r\n1\r\n");
    }
    for server in &servers {
        assert_ne!(server.client().text(&["KEYS", spread]), "*0\r\n");
    }
}

/// The arguments of [`grow`].
type Framework = (&'static str, &'static str, &'static str);

const NOTHING: &str = "need no further rule";

/// `KEYWAY_FRAMEWORKS` can also be the name of a program.
fn run(frameworks: &[Framework]) {
    let chosen = std::env::var("KEYWAY_FRAMEWORKS").unwrap_or_default();
    for (index, (name, advice, spread)) in frameworks.iter().enumerate() {
        if (index == 0 && chosen.is_empty()) || chosen == "all" || chosen == *name {
            grow(name, advice, spread);
            start_with_three(name);
        }
    }
}

#[test]
fn job_queues_that_use_scripts() {
    run(&[
        ("flows", "bull:* ", "cache:*"),
        ("bullmq", "bull:{*}:*", "cache:*"),
        ("bull", "Bull ", "cache:*"),
        ("dramatiq_jobs.py", "Dramatiq", "cache:*"),
    ]);
}

#[test]
fn a_script_that_has_run_once() {
    run(&[("limits_counts.py", "LIMITS:", "cache:*")]);
}

mod slow {
    use super::*;

    #[test]
    fn job_queues_that_use_transactions() {
        run(&[
            ("celery_jobs.py", "Celery", "cache:*"),
            ("rq_jobs.py", "RQ", "cache:*"),
            ("arq_jobs.py", "arq:*", "cache:*"),
            ("sidekiq_jobs.rb", "Sidekiq", "cache:*"),
            ("huey_jobs.py", NOTHING, "cache:*"),
        ]);
    }

    #[test]
    fn caches_sessions_limits_and_locks() {
        run(&[
            ("django_cache.py", "cross_slot_transactions", ":1:default:*"),
            ("redlock", "locks:", "cache:*"),
            ("limiter", NOTHING, "cache:*"),
            ("sessions", NOTHING, "sess:*"),
            ("socketio", NOTHING, "cache:*"),
            ("sessions.php", NOTHING, "PHPREDIS_SESSION:*"),
        ]);
    }

    #[test]
    fn libraries_without_a_preset() {
        run(&[
            ("symfony_cache.php", "x7Gk2mQp9a:", "cache:*"),
            ("laravel_jobs.php", "laravel_database_queues:{*}", "cache:*"),
            ("bee", "bq:", "cache:*"),
            ("bottleneck", "b_", "cache:*"),
            ("named_locks.py", "lock:{*}", "cache:*"),
            ("saq_jobs.py", "saq:", "cache:*"),
        ]);
    }
}
