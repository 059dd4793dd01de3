//! The advice for a script follows its text, and gathers no more keys than that needs.

#![cfg(test)]

use integration::moves::{KeptProxy, keys};
use integration::{KeywayProxy, RawClient, RedisServer};

use super::advice::{DELETE, check_verdict};
use super::{check_refused, fill, printed, printed_commands, run, start};
use crate::acl_users::{ask, check};
use crate::shared_transactions::pipeline;

const UNLOCK: &str = "return(redis.call('del',KEYS[1]))";
const APPEND: &str = "return(redis.call('rpush',KEYS[1]..':jobs',1))";

fn load(client: &mut RawClient, script: &str) -> String {
    client.text(&["SCRIPT", "LOAD", script]).lines().nth(1).unwrap().to_owned()
}

fn problem(proxy: &KeywayProxy) -> Option<String> {
    proxy.admin().get("/keyway/live").json()["placement_problem"].as_str().map(str::to_owned)
}

#[test]
fn the_text_outranks_a_hash_tag_and_the_keys_of_a_preset() {
    for (rare_key, key, advice) in [
        (
            "'banned:' .. ARGV[1]",
            "login:{42}",
            "begins with `banned:` (line 1), so it leaves the slot",
        ),
        ("'{all}:bans'", "login:{42}", "@join:*@0"),
        ("'{all}:' .. ARGV[1]", "login:{all}", "need no further rule"),
        ("'ban:' .. KEYS[1]", "login:{42}", "need no further rule"),
        ("ARGV[1]", "celery-once:1", "gives INCR a key from ARGV (line 1), so it may use any key"),
        ("ARGV[1] .. ':count'", "celery-once:1", "@join:*@0"),
        ("ARGV[1]", "rq:job:1", "@join:*@0"),
        ("'banned:' .. ARGV[1]", "bull:mail:meta", "@join:banned:*"),
    ] {
        let (_dir, _servers, [proxy]) = start("");
        let mut client = proxy.client();
        check(&mut client, "RPOPLPUSH unacked_index unacked_index", "$-1");
        let script =
            format!("if redis.call('incr', KEYS[1]) > 99 then redis.call('incr', {rare_key}) end");
        client.command(&["EVAL", &script, "1", key, "42"]);
        check_verdict(&proxy, "", 0, &[advice]);
    }
}

#[test]
fn a_namespace_without_a_rule_is_a_problem_from_its_first_call_on() {
    let (_dir, servers, [proxy]) = start("");
    // No observation can find it.
    for server in &servers {
        check(&mut server.client(), "ACL SETUSER default -monitor", "+OK");
    }
    let mut client = proxy.client();
    check(&mut client, &format!("EVAL {UNLOCK} 1 lock"), ":0");
    check(&mut client, &format!("EVAL {APPEND} 1 queue:{{mail}}"), ":1");
    assert_eq!(problem(&proxy), None);
    for key in ["mail:eu", "reports:eu"] {
        check(&mut client, &format!("EVAL {APPEND} 1 {key}"), ":1");
        let text = problem(&proxy).unwrap();
        assert!(text.contains(key) && text.contains("suggest --apply"), "{text}");
        check_verdict(&proxy, "--apply", 3, &["were added"]);
        assert_eq!(problem(&proxy), None);
        check(&mut client, &format!("LLEN {key}:jobs"), ":1");
    }
}

#[test]
fn a_strict_proxy_refuses_such_a_call_until_a_rule_or_an_operator_covers_it() {
    let (_dir, servers, [proxy]) = start("cross_slot = 'strict'\nplacement = ['user:{*}:*']");
    let mut client = proxy.client();
    let call = |key: &str| format!("EVAL {APPEND} 1 {key}");
    let refusal = "-CROSSSLOT the script uses keys that it does not declare";
    check(&mut client, &call("mail:eu"), refusal);
    let replies = pipeline(&mut client, &format!("MULTI, {}, EXEC", call("mail:eu")));
    assert!(replies.contains(refusal) && replies.contains("-EXECABORT"), "{replies}");
    assert_eq!(servers.iter().map(keys).sum::<u64>(), 0);
    check(&mut client, &call("user:7:mail"), ":1");

    printed(&[&proxy], "placement add @join:mail:*");
    check(&mut client, &call("mail:eu"), ":1");
    check(&mut client, &call("mail:us"), ":1");
    check(&mut client, &call("reports:eu"), refusal);
    let digest = load(&mut client, APPEND);
    printed(&[&proxy], &format!("placement vouch {digest}"));
    check(&mut client, &call("reports:eu"), ":1");
}

#[test]
fn a_strict_proxy_accepts_values_that_have_the_hash_tag_or_other_braces() {
    let (_dir, _servers, [proxy]) = start("cross_slot = 'strict'\nplacement = ['@join:doc:*']");
    let mut client = proxy.client();
    let prefixed = "EVAL return(redis.call('incr','b_'..ARGV[1]..'_running')) 1 b_{lima}_settings";
    check(&mut client, &format!("{prefixed} {{lima}}"), ":1");
    for payload in ["plain", "{\"a\":1}", "plain"] {
        let store = "EVAL return(redis.call('set',KEYS[1]..':'..ARGV[1],ARGV[2])) 1 doc:1 body";
        check(&mut client, &format!("{store} {payload}"), "+OK");
    }
    assert_eq!(problem(&proxy), None);
    check(&mut client, &format!("{prefixed} lima"), "-CROSSSLOT");
    check(&mut client, &format!("EVAL {APPEND} 2 user:7 {{user:7}}:log"), "-CROSSSLOT");
}

#[test]
fn a_strict_proxy_still_refuses_a_digest_after_its_restart() {
    let servers = [(); 2].map(|()| RedisServer::options().redis7().start());
    let home = tempfile::tempdir().unwrap();
    let options = KeywayProxy::options().over(&servers).state_dir(home.path());
    let options = options.config("cross_slot = 'strict'");
    let mut old = options.clone().start();
    let call = format!("EVALSHA {} 1 reports:eu", load(&mut old.client(), APPEND));
    check(&mut old.client(), &call, "-CROSSSLOT");
    old.terminate();
    let new = options.start();
    check(&mut new.client(), &call, "-CROSSSLOT");
    assert!(problem(&new).is_some());
}

#[test]
fn a_script_without_its_text_gets_no_rule_and_its_client_keeps_working() {
    let server = RedisServer::options().redis7().start();
    let kept = KeptProxy::start(KeywayProxy::options(), &server);
    let proxy = kept.running();
    let call = format!("EVALSHA {} 1 lock:{{1}}", load(&mut server.client(), UNLOCK));
    check(&mut proxy.client(), &call, ":0");
    let way = "keyway admin placement add '@join:*@0'";
    check_verdict(proxy, "--apply", 3, &["has a text that no proxy has seen", "SCRIPT LOAD", way]);
    assert!(printed(&[proxy], "placement list").starts_with("no rules"));

    printed(&[proxy], "placement add @join:*@0");
    check(&mut proxy.client(), "RPOPLPUSH jobs:todo jobs:doing", "$-1");
    assert_eq!(printed_commands(&check_verdict(proxy, "", 0, &[])), [""; 0]);

    load(&mut proxy.client(), UNLOCK);
    let text = check_verdict(proxy, "", 0, &["no record needs these rules"]);
    for line in printed_commands(&text) {
        printed(&[proxy], &line);
    }
    assert_eq!(printed(&[proxy], "placement list"), "@join:jobs:*\n");
    assert_eq!(printed_commands(&check_verdict(proxy, "", 0, &[])), [""; 0]);
}

#[test]
fn valkey_shows_the_text_of_a_cached_script() {
    let server = RedisServer::options().valkey().start();
    let kept = KeptProxy::start(KeywayProxy::options(), &server);
    let call = format!("EVALSHA {} 1 lock", load(&mut server.client(), UNLOCK));
    check(&mut kept.running().client(), &call, ":0");
    check_verdict(kept.running(), "--apply", 0, &["need no further rule"]);
}

#[test]
fn a_call_that_fails_anyway_asks_for_the_text_once() {
    let (_dir, servers, [proxy]) = start("");
    let call = format!("EVALSHA {} 2 lock:a lock:b", load(&mut servers[0].client(), UNLOCK));
    let mut client = proxy.client();
    check(&mut client, &call, "-NOSCRIPT");
    check(&mut client, &call, "-CROSSSLOT");
    load(&mut client, UNLOCK);
    assert!(!check_verdict(&proxy, "--apply", 0, &["@join:lock:*"]).contains("@0"));
    check(&mut client, &call, ":0");
}

#[test]
fn a_vouch_is_stored_listed_and_named_in_the_verdict() {
    let server = RedisServer::start();
    let mut kept = KeptProxy::start(KeywayProxy::options(), &server);
    let script = "return(redis.call(ARGV[1],KEYS[1]))";
    let mut client = kept.running().client();
    ask(&mut client, &format!("EVAL {script} 1 lock get"));
    let digest = load(&mut client, script);
    check_refused(&[kept.running()], "placement vouch 12345678", "all 40 digits");
    printed(&[kept.running()], &format!("placement vouch {digest}"));
    kept.stop();
    kept.restart();

    let proxy = kept.running();
    let vouch = format!("an operator vouches for the script {digest}");
    assert!(printed(&[proxy], "placement list").contains(&vouch));
    check_verdict(proxy, "", 0, &["need no further rule", &format!("assumed: {vouch}")]);
    assert!(!printed(&[proxy], &format!("placement vouch {digest} --withdraw")).contains(&vouch));
    check_verdict(proxy, "", 0, &["@join:*@0", "computes the name of a command"]);
}

#[test]
fn the_offer_to_spread_knows_whether_transactions_are_split() {
    for splits in [true, false] {
        let setting = if splits { "cross_slot_transactions = 'split'" } else { "" };
        let (_dir, _servers, [proxy]) = start(setting);
        let mut client = proxy.client();
        fill(&mut client, "cache:");
        pipeline(&mut client, "MULTI, SET cache:1 1, SET cache:2 1, EXEC");
        check(&mut client, &format!("{DELETE} index item"), ":0");
        let text = check_verdict(&proxy, "--apply", 0, &["@join:*@0"]);
        let commands = printed_commands(&text);
        assert_eq!(commands.len(), usize::from(splits), "{text}");
        assert_eq!(text.contains("only transactions keep these prefixes together"), !splits);
        for line in commands {
            assert!(printed(&[&proxy], &line).contains("@join:*@0!cache:"));
        }
    }
}

#[test]
fn a_prefix_without_keys_is_a_warning() {
    let (_dir, _servers, [proxy]) = start("");
    fill(&mut proxy.client(), "cache:");
    let output = run(&[&proxy], "placement suggest --spread cache: --spread chache:");
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(
        warnings.contains("`chache:` matches no key") && !warnings.contains("`cache:`"),
        "{output:?}"
    );
}
