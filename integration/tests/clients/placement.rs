//! Placement rules without a dashboard.

mod advice;
mod changes;
mod gaps;
mod harmless_scripts;
mod invented_scripts;
mod scripts;

use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use integration::moves::{KeptProxy, keys};
use integration::{DEADLINE, KeywayProxy, RawClient, RedisServer, wait_until};
use routing::slot_of;
use serde_json::{Value, json};
use tempfile::TempDir;

const OK: &str = "+OK\r\n";
const ONE: &str = "$1\r\n1\r\n";

pub(crate) fn run(proxies: &[&KeywayProxy], line: &str) -> Output {
    command(proxies, line).output().expect("run the program")
}

fn command(proxies: &[&KeywayProxy], line: &str) -> Command {
    let addrs: Vec<_> = proxies.iter().map(|proxy| proxy.admin_addr().to_string()).collect();
    let mut command = Command::new(integration::proxy::program());
    command.env_clear().args(["admin", "--proxy", &addrs.join(",")]).args(line.split(' '));
    command
}

/// The output of a command of `keyway admin` that must succeed.
#[track_caller]
pub(crate) fn printed(proxies: &[&KeywayProxy], line: &str) -> String {
    let output = run(proxies, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The arguments of the command that a suggestion prints to leave prefixes spread.
pub(crate) fn spreading_command(text: &str) -> Option<String> {
    let line = text
        .lines()
        .filter_map(|line| line.strip_prefix("keyway admin "))
        .find(|line| line.contains("--spread"))?;
    Some(line.replace('\'', ""))
}

/// The arguments of all commands that a suggestion prints on lines of their own.
fn printed_commands(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("keyway admin "));
    lines.map(|line| line.replace('\'', "")).collect()
}

#[track_caller]
fn check_refused(proxies: &[&KeywayProxy], line: &str, reason: &str) {
    let output = run(proxies, line);
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{line}: {output:?}"
    );
}

/// Two servers with the same number of slots, and proxies for them.
fn start<const N: usize>(config: &str) -> (TempDir, [RedisServer; 2], [KeywayProxy; N]) {
    let (servers, dir) =
        ([(); 2].map(|()| RedisServer::start()), TempDir::new().expect("make a folder"));
    let start = |index: usize| {
        KeywayProxy::options()
            .over(&servers)
            .state_dir(&dir.path().join(index.to_string()))
            .config(config)
            .start()
    };
    let proxies = std::array::from_fn(start);
    (dir, servers, proxies)
}

fn server_of(tag: &str) -> usize {
    usize::from(slot_of(tag.as_bytes()).number() >= 512)
}

fn names(prefix: &str) -> impl Iterator<Item = String> {
    (0..40).map(move |number| format!("{prefix}{number}"))
}

fn fill(client: &mut RawClient, prefix: &str) {
    names(prefix).for_each(|key| assert_eq!(client.text(&["SET", &key, "1"]), OK));
}

#[track_caller]
fn check_found(client: &mut RawClient, prefix: &str) {
    names(prefix).for_each(|key| assert_eq!(client.text(&["GET", &key]), ONE, "{key}"));
    assert!(client.text(&["KEYS", &format!("{prefix}*")]).starts_with("*40\r\n"));
}

#[test]
fn both_methods_move_the_keys_of_rules_and_a_restart_keeps_them() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let mut kept = KeptProxy::start(KeywayProxy::options(), &servers[0]);
    let in_database = |proxy: &KeywayProxy, number: &str| {
        let mut client = proxy.client();
        assert_eq!(client.text(&["SELECT", number]), OK);
        client
    };
    let groups = [("0", "rq:"), ("0", "cache:"), ("0", "rest:"), ("2", "other:")];
    for (database, prefix) in groups {
        fill(&mut in_database(kept.running(), database), prefix);
    }
    assert_eq!(
        printed(&[kept.running()], "placement add * !cache:* *@2 --preset rq"),
        "!cache:*\nrq:*\n*@2\n*\n"
    );
    let file = kept.state_dir().join("slots.json");
    let saved = || {
        serde_json::from_slice::<Value>(&std::fs::read(&file).expect("read the slots"))
            .expect("JSON")
    };
    assert_eq!((&saved()["format"], saved()["locks"].is_string()), (&json!(2), true));
    let moves = [
        ("0-511", 1, "copy"),
        ("512-1023", 2, "migrate"),
        ("0-511", 0, "migrate"),
        ("512-1023", 0, "copy"),
    ];
    for (slots, target, method) in moves {
        let to = servers[target].addr();
        let line = format!(
            "slots move --slots {slots} --to {to} --method {method} --slots-at-once 512 --wait"
        );
        printed(&[kept.running()], &line);
        kept.kill();
        kept.restart();
        for (database, prefix) in groups {
            check_found(&mut in_database(kept.running(), database), prefix);
        }
        assert_eq!(servers.iter().map(keys).sum::<u64>(), 160);
    }
    let line = format!("slots move --slots 0 --to {} --method codis-sync", servers[1].addr());
    check_refused(&[kept.running()], &line, "know no placement rules");
    printed(&[kept.running()], "placement remove * !cache:* *@2 rq:*");
    assert_eq!((&saved()["format"], &saved()["locks"].is_array()), (&json!(1), &true));
}

#[test]
fn no_write_is_hidden_by_a_change_at_the_same_time() {
    let (_dir, _servers, [one, two]) = start("");
    for round in 0..4 {
        let (mut client, has_ended) = (two.client(), AtomicBool::new(false));
        let prefix = format!("race{round}:");
        let key = names(&prefix).find(|key| server_of(key) != server_of(&prefix)).expect("a key");
        thread::scope(|scope| {
            scope.spawn(|| {
                // The key exists only at times, so that some searches miss it.
                while !has_ended.load(Ordering::Relaxed) {
                    for (request, expected) in
                        [(&["SET", &key, "1"][..], OK), (&["DEL", &key], ":1\r\n")]
                    {
                        assert_eq!(client.text(request), expected);
                    }
                }
            });
            let added = run(&[&one, &two], &format!("placement add {prefix}*")).status.success();
            has_ended.store(true, Ordering::Relaxed);
            assert!(added);
        });
    }
    assert_eq!(one.client().text(&["DBSIZE"]), ":0\r\n");
}

#[test]
fn an_interrupted_change_refuses_its_keys_and_moves_until_it_is_repeated() {
    let (_dir, servers, [one, two]) = start("");
    let (both, mut admin) = ([&one, &two], two.admin());
    let path = format!("/api/proxy/placement/{}", admin.xauth());
    admin.put_body(&path, br#"{"next": ["job:*"]}"#).expect_ok();
    for key in names("job:") {
        let reply = two.client().text(&["GET", &key]);
        assert_eq!(
            reply.starts_with("-TRYAGAIN placement"),
            server_of(&key) != server_of("job:"),
            "{reply}"
        );
    }
    assert!(admin.get("/keyway/live").text().contains("is not complete"));
    let line = format!("slots move --slots 0 --to {} --wait", servers[1].addr());
    check_refused(&both, &line, "is not complete");
    printed(&both, "placement remove job:*");
    printed(&both, &line);
    printed(&[&one], "placement add more:*");
    check_refused(&both, &line.replace("slots 0", "slots 1"), "other placement rules");
}

#[test]
fn programs_that_know_no_rules_cannot_assign_slots() {
    let (_dir, servers, [proxy]) = start("placement = 'preset:rq'");
    let mut admin = integration::AdminClient::connect(proxy.admin_addr(), "");
    let refused = admin.fill(&json!([{"id": 0, "backend_addr": servers[1].addr().to_string()}]));
    assert!(refused.cause().contains("does not know them"));
}

#[test]
fn the_first_move_offers_the_rules_that_clients_need() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let kept = KeptProxy::start(KeywayProxy::options(), &servers[0]);
    let (proxy, mut client) = ([kept.running()], kept.running().client());
    let mut work = || {
        for user in (1000..3000).step_by(97) {
            let [cart, saved] = ["cart", "saved"].map(|part| format!("user:{user}:{part}"));
            assert_eq!(client.text(&["SADD", &cart, "1"]).get(..1), Some(":"));
            assert_eq!(client.text(&["SUNIONSTORE", &saved, &cart]), ":1\r\n");
        }
    };
    work();
    let line = format!("slots move --slots 0-511 --to {} --wait", servers[1].addr());
    check_refused(&proxy, &line, "user:{*}:*");
    assert!(printed(&proxy, "placement suggest --apply").contains("these rules were added"));
    printed(&proxy, &line);
    work();
    assert!(servers.iter().all(|server| keys(server) > 0));
}

#[test]
fn a_script_that_writes_on_the_wrong_server_is_a_problem() {
    let (_dir, _servers, [proxy]) = start("");
    let key = names("hidden:").find(|key| server_of(key) != server_of("declared")).expect("a key");
    let (mut client, mut admin) = (proxy.client(), proxy.admin());
    wait_until("the page has the problem", DEADLINE, || {
        assert_eq!(
            client.text(&["EVAL", "return redis.call('SET', ARGV[1], 1)", "1", "declared", &key]),
            OK
        );
        let problem = admin.get("/keyway/live").json()["placement_problem"].to_string();
        if problem.contains(&key) { Ok(()) } else { Err(problem) }
    });
}

#[test]
fn caches_and_blocked_clients_follow_a_key_to_its_new_server() {
    let (_dir, _servers, [proxy]) = start("");
    let key = names("q:").find(|key| server_of(key) != server_of("q:")).expect("a key");
    let (mut caching, mut blocked) = (proxy.client(), proxy.client());
    caching.send(format!("HELLO 3\r\nCLIENT TRACKING on\r\nGET {key}\r\n"));
    assert!(caching.read_replies(3).ends_with(b"+OK\r\n_\r\n"));
    blocked.send(format!("BLPOP {key} 0\r\n"));
    wait_until("it is blocked", integration::DEADLINE, || {
        let info = proxy.client().text(&["INFO", "clients"]);
        if info.contains("blocked_clients:1") { Ok(()) } else { Err(info) }
    });
    printed(&[&proxy], "placement add q:*");
    assert_eq!(caching.read_reply(), b">2\r\n$10\r\ninvalidate\r\n_\r\n");
    assert_eq!(proxy.client().text(&["RPUSH", &key, "1"]), ":1\r\n");
    assert!(blocked.read_reply().ends_with(ONE.as_bytes()));
}

#[test]
fn a_new_proxy_gets_the_rules_with_the_slots_of_another_one() {
    let (_dir, _servers, [first]) = start("");
    assert_eq!(printed(&[&first], "placement add preset:rq"), "rq:*\n");
    fill(&mut first.client(), "rq:");
    let slots = serde_json::from_str(&printed(&[&first], "slots --json")).expect("JSON");
    check_found(&mut KeywayProxy::options().fill_slots(slots).start().client(), "rq:");
}

mod smoke {
    use super::*;

    #[test]
    fn rules_apply_to_all_kinds_of_requests() {
        let (_dir, servers, [proxy]) = start("placement = ['rq:*', 'q:{*}:*', '*@2']");
        let (mut client, mut other, mut subscriber) =
            (proxy.client(), proxy.client(), proxy.client());
        fill(&mut client, "rq:");
        assert_eq!(keys(&servers[server_of("rq:")]), 40);
        check_found(&mut client, "rq:");
        assert_eq!(client.text(&["RENAME", "rq:1", "rq:new"]), OK);
        client.send("WATCH rq:2\r\nMULTI\r\nINCR rq:3\r\nINCR rq:4\r\nEXEC\r\n");
        assert!(client.read_replies(5).ends_with(b"*2\r\n:2\r\n:2\r\n"));
        other.send("BLPOP q:a:high q:a:low 0\r\n");
        assert_eq!(client.text(&["RPUSH", "q:a:low", "1"]), ":1\r\n");
        assert!(other.read_reply().ends_with(ONE.as_bytes()));
        assert!(client.text(&["RENAME", "q:a:x", "q:b:x"]).starts_with("-CROSSSLOT"));
        subscriber.command(&["SSUBSCRIBE", "rq:news"]);
        assert_eq!(client.text(&["SPUBLISH", "rq:news", "1"]), ":1\r\n");
        assert!(subscriber.read_reply().ends_with(ONE.as_bytes()));

        assert_eq!(other.text(&["SELECT", "2"]), OK);
        fill(&mut other, "any:");
        check_found(&mut other, "any:");
        assert_eq!(other.text(&["RENAME", "any:1", "new"]), OK);
        assert_eq!(other.text(&["EVAL", "return redis.call('get', ARGV[1])", "0", "any:2"]), ONE);
        // The second request could take the fast path.
        for _ in 0..2 {
            assert!(other.text(&["MOVE", "any:2", "0"]).starts_with("-CROSSSLOT"));
        }
        client.send("MULTI\r\nSELECT 2\r\nINCR any:3\r\nINCR any:4\r\nSELECT 0\r\nEXEC\r\n");
        assert!(client.read_replies(6).ends_with(b":2\r\n:2\r\n+OK\r\n"));

        assert!(client.text(&["PROXY", "EXPLAIN", "GET", "q:a:x"]).ends_with("q:{*}:*\r\n"));
        let found: Value =
            serde_json::from_str(&printed(&[&proxy], "--json find any --database 2"))
                .expect("JSON");
        assert_eq!(
            (&found["rule"], &found["slot"]),
            (&json!("*@2"), &json!(slot_of(b"@2").number()))
        );
    }

    #[test]
    fn a_change_shows_the_number_of_its_keys_and_moves_them() {
        let (_dir, servers, [one, two]) = start("");
        let (both, mut client) = ([&one, &two], two.client());
        fill(&mut client, "job:");
        let moving = names("job:").filter(|key| server_of(key) != server_of("job:")).count() as u64;
        check_refused(&[&one], "placement add job:*", "does not take part");
        for (line, count) in
            [("add job:* --dry-run", 40 - moving), ("add job:*", 40), ("remove job:*", 40 - moving)]
        {
            let output = run(&both, &format!("placement {line}"));
            assert!(
                output.status.success()
                    && String::from_utf8_lossy(&output.stderr)
                        .contains(&format!("plan: {moving} keys move")),
                "{output:?}"
            );
            assert_eq!(
                (keys(&servers[server_of("job:")]), servers.iter().map(keys).sum()),
                (count, 40)
            );
            both.iter().for_each(|proxy| check_found(&mut proxy.client(), "job:"));
        }
        check_refused(&both, "placement add job:* job:1*", "would never match");
        check_refused(&both, "placement remove other", "there is no rule");
        check_refused(&both, "placement add a@b", "the number of a database");
    }
}
