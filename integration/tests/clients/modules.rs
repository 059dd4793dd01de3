//! Commands of modules, also of those that describe too few keys.

use std::time::Duration;

use integration::fake_server::FakeServer;
use integration::groups::Group;
use integration::moves::KeptProxy;
use integration::raw_client::encode;
use integration::wait::let_pass;
use integration::{KeywayProxy, RedisServer};

use crate::placement::{printed, run};

fn with_search() -> RedisServer {
    RedisServer::options().redis7().with_search().start()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn an_index_works_with_one_server_and_is_listed() {
    let (direct, server) = (with_search(), with_search());
    let proxy = KeywayProxy::options().over([&server]).start();
    let mut clients = [direct.client(), proxy.client()];
    for line in [
        "FT.CREATE index SCHEMA title TEXT",
        "FT.ADD index doc1 1.0 FIELDS title hello",
        "FT.ADD index doc2 1.0 FIELDS title other",
        "FT.SEARCH index hello",
        "FT.SEARCH index",
        "FT.MGET index doc1",
        "FT.SUGADD words hello 1",
    ] {
        let [expected, seen] = clients.each_mut().map(|client| client.text(&words(line)));
        assert_eq!(seen, expected, "{line}");
    }
    let findings = proxy.client().text(&["PROXY", "READINESS"]);
    for listed in ["ft.search", "ft.mget", "the proxy cannot find all its keys in the request"] {
        assert!(findings.contains(listed), "{listed}: {findings}");
    }
    assert!(!findings.contains("ft.sugadd"), "{findings}");
}

#[test]
fn an_index_is_refused_with_several_servers() {
    let servers = [with_search(), with_search()];
    let proxy = KeywayProxy::options().over(&servers).start();
    let mut client = proxy.client();
    let expected = "-ERR command 'ft.search' works only if one server has all slots, because it uses \
                    keys that the request does not name\r\n";
    assert_eq!(client.text(&words("FT.SEARCH index hello")), expected);
    assert_eq!(client.text(&words("FT.SUGADD words hello 1")), ":1\r\n");
    assert_eq!(client.text(&words("FT.SUGGET words he")), "*1\r\n$5\r\nhello\r\n");
}

#[test]
fn an_index_follows_the_rule_for_its_database() {
    let servers = [with_search(), with_search()];
    let kept = KeptProxy::start(KeywayProxy::options(), &servers[0]);
    let proxy = kept.running();
    let mut client = proxy.client();
    client.command(&words("FT.CREATE index SCHEMA title TEXT"));
    client.command(&words("FT.ADD index doc1 1.0 FIELDS title hello"));
    let advice = printed(&[proxy], "placement suggest --apply");
    assert!(advice.contains("@join:*@0") && advice.contains("uses an index"), "{advice}");

    // The slot of the database moves with one of these halves, and version 1 of the module keeps its indexes in keys.
    for slots in ["0-511", "512-1023"] {
        printed(&[proxy], &format!("slots move --slots {slots} --to {} --wait", servers[1].addr()));
        assert!(client.text(&words("FT.SEARCH index hello")).contains("doc1"));
    }
    let output = run(&[proxy], "placement suggest --spread doc");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("an index needs all keys"),
        "{output:?}"
    );
}

#[test]
fn the_slot_of_an_index_only_moves_by_a_copy_to_a_server_with_that_index() {
    // Version 1 of the module cannot list its indexes. The reply to ROLE stands for a list with the index `master`.
    let with_index = || {
        let options = RedisServer::options().redis7().with_search();
        options.option("rename-command", "ROLE FT._LIST").start()
    };
    let servers = [with_index(), with_search(), with_index()];
    let kept = KeptProxy::start(KeywayProxy::options().config("placement = '*@0'"), &servers[0]);
    let move_to = |target: usize, method: &str| {
        let line = format!(
            "slots move --slots 0-1023 --to {} --method {method} --wait",
            servers[target].addr()
        );
        let output = run(&[kept.running()], &line);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for (target, method, refusal) in
        [(1, "copy", "first create master on"), (2, "migrate", "by a copy")]
    {
        let (has_moved, text) = move_to(target, method);
        assert!(!has_moved && text.contains(refusal), "{text}");
    }
    let (has_moved, text) = move_to(2, "copy");
    assert!(has_moved, "{text}");
}

/// A server that only declares the first key of its commands, as RedisJSON and RedisBloom do. Each value is its
/// own name, the key and the path.
fn with_json(own: &'static str) -> FakeServer {
    FakeServer::start(move |request| match request {
        [command, _, name] if command == "COMMAND" => {
            let name = format!("${}\r\n{name}\r\n", name.len());
            Some(format!("*1\r\n*6\r\n{name}:-3\r\n*1\r\n+readonly\r\n:1\r\n:1\r\n:1\r\n"))
        }
        [command, keys @ .., path] if command == "JSON.MGET" => {
            let values = Vec::from_iter(keys.iter().map(|key| format!("{own} {key} {path}")));
            String::from_utf8(encode(&values)).ok()
        }
        _ => None,
    })
}

#[test]
fn undeclared_keys_are_read_on_their_own_servers() {
    let [one, two] = [with_json("one"), with_json("two")].map(|server| server.addr().to_string());
    let proxy = KeywayProxy::options().argument(&one).argument(&two).start();
    let mut client = proxy.client();
    let [a, b, c] = [Group::One.key("a"), Group::Two.key("b"), Group::One.key("c")];
    let expected = [format!("one {a} $.x"), format!("two {b} $.x"), format!("one {c} $.x")];
    assert_eq!(client.command(&["JSON.MGET", &a, &b, &c, "$.x"]), encode(&expected));
    for request in [&["CMS.MERGE", &a, "1", &b][..], &["JSON.MSET", &a, "$", "1", &b, "$", "2"]] {
        let reply = client.text(request);
        assert!(reply.starts_with("-CROSSSLOT"), "{reply}");
    }
}

#[test]
fn users_get_the_commands_of_modules_by_their_categories() {
    let server = FakeServer::start(|request| match request {
        [command, _, name] if command == "COMMAND" => {
            let category = name.trim_start_matches("m.");
            Some(format!(
                "*1\r\n*7\r\n${}\r\n{name}\r\n:2\r\n*0\r\n:1\r\n:1\r\n:1\r\n*1\r\n+@{category}\r\n",
                name.len()
            ))
        }
        [command, _] if command.starts_with("m.") => Some("+OK\r\n".to_owned()),
        _ => None,
    });
    let users = tempfile::NamedTempFile::new().expect("make a file");
    let rules =
        "user default off\nuser safe on >x ~a +@all -@dangerous\nuser reader on >x ~a +@read";
    std::fs::write(users.path(), rules).expect("write the users");
    let options =
        KeywayProxy::options().config(&format!("acl_file = '{}'", users.path().display()));
    let proxy = options.argument(&server.addr().to_string()).start();
    for (user, expected) in [("safe", "++--"), ("reader", "+---")] {
        let mut client = proxy.client();
        assert_eq!(client.text(&["AUTH", user, "x"]), "+OK\r\n");
        let replies = ["m.read a", "m.write a", "m.dangerous a", "m.read b"]
            .map(|line| client.text(&words(line)));
        assert_eq!(String::from_iter(replies.iter().map(|it| &it[..1])), expected, "{replies:?}");
    }
}

#[test]
fn a_command_is_not_unknown_because_servers_hang() {
    let mut servers = [with_search(), with_search()];
    let proxy = KeywayProxy::options().over(&servers).start();
    let impatient =
        KeywayProxy::options().over(&servers).reply_timeout(Duration::from_secs(1)).start();
    let healthy = routing::slot_of(b"words").index() / 512;
    servers[1 - healthy].freeze();
    assert_eq!(proxy.client().text(&words("FT.SUGADD words hello 1")), ":1\r\n");
    servers[healthy].freeze();
    let reply = impatient.client().text(&words("FT.SUGLEN words"));
    assert!(reply.contains("the request was not sent"), "{reply}");
}

#[test]
fn the_first_use_of_a_command_waits_for_a_slow_server() {
    let mut server = with_search();
    let proxy = KeywayProxy::options().over([&server]).start();
    let mut client = proxy.client();
    server.freeze();
    client.send(encode(&words("FT.SUGADD words hello 1")));
    let_pass(Duration::from_secs(3));
    server.thaw();
    assert_eq!(client.read_reply(), b":1\r\n");
}
