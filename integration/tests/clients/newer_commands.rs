//! Commands that only some servers have. The proxy asks the servers for them.

use integration::groups::Group;
use integration::{KeywayProxy, RedisServer};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn commands_of_a_newer_server_work() {
    let start = || RedisServer::options().valkey().start();
    let (direct, servers) = (start(), [start(), start()]);
    let proxy = KeywayProxy::options().over(&servers).start();
    let mut clients = [direct.client(), proxy.client()];
    for key in 0..20 {
        for line in [
            "HSETEX h:KEY EX 100 FIELDS 2 a 1 b 2",
            "HTTL h:KEY FIELDS 2 a nosuch",
            "HGETEX h:KEY PERSIST FIELDS 1 a",
            "hgetex h:KEY PERSIST FIELDS 1 b",
            "HSETEX h:KEY",
            "HPERSIST h:KEY FIELDS 1 a",
            "SET s:KEY x",
            "DELIFEQ s:KEY y",
            "DELIFEQ s:KEY x",
            "ZADD z:KEY 2 m",
            "ZRANK z:KEY m WITHSCORE",
            "ZREVRANK z:KEY m WITHSCORES",
        ] {
            let line = line.replace("KEY", &key.to_string());
            let [expected, seen] = clients.each_mut().map(|client| client.text(&words(&line)));
            assert_eq!(seen, expected, "{line}");
        }
    }
    // In a transaction and in a pipeline, too.
    let [_, mut client] = clients;
    client.send("SET p 1\r\nDELIFEQ p 1\r\nGET p\r\nMULTI\r\nSET p 2\r\nDELIFEQ p 2\r\nEXEC\r\n");
    let replies = client.read_replies(7);
    let expected = "+OK\r\n:1\r\n$-1\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n";
    assert_eq!(String::from_utf8_lossy(&replies), expected);
}

#[test]
fn commands_of_a_newer_server_are_described() {
    let start = || RedisServer::options().valkey().start();
    let (direct, servers) = (start(), [start(), start()]);
    let proxy = KeywayProxy::options().over(&servers).start();
    let mut clients = [direct.client(), proxy.client()];
    for protocol in ["2", "3"] {
        for client in &mut clients {
            client.text(&["HELLO", protocol]);
        }
        for line in [
            "COMMAND INFO hsetex nosuch",
            "COMMAND DOCS HSETEX nosuch",
            "COMMAND GETKEYS HSETEX k EX 10 FIELDS 1 a b",
            "COMMAND GETKEYSANDFLAGS HSETEX k EX 10 FIELDS 1 a b",
            "COMMAND GETKEYS HSETEX k",
            "COMMAND LIST FILTERBY PATTERN hsetex",
            "COMMAND INFO client|capa",
            "COMMAND LIST FILTERBY PATTERN CLIENT|CAP?",
            "CLUSTER MYSHARDID",
            "CLUSTER SLOT-STATS SLOTSRANGE 0 1",
        ] {
            let [expected, seen] = clients.each_mut().map(|client| client.text(&words(line)));
            assert_eq!(seen, expected, "{line}");
        }
        let client = &mut clients[1];
        for line in ["COMMAND", "COMMAND DOCS", "COMMAND LIST"] {
            assert!(client.text(&words(line)).contains("\r\nhsetex\r\n"), "{line}");
        }
        let all = client.text(&["COMMAND"]);
        let count = client.text(&["COMMAND", "COUNT"]);
        assert!(all.starts_with(&count.replace(':', "*")), "{count}");
    }
}

#[test]
fn an_older_server_does_not_seem_to_have_newer_commands() {
    let servers = [RedisServer::options().redis7().start()];
    let proxy = KeywayProxy::options().over(&servers).start();
    let mut clients = [servers[0].client(), proxy.client()];
    for line in [
        "HSETEX k",
        "MSETEX 2 a 1 b 2 NX",
        "COMMANDLOG LEN slow",
        "CLIENT IMPORT-SOURCE on",
        "COMMAND INFO hsetex client|capa waitaof",
        "COMMAND DOCS hsetex",
        "COMMAND GETKEYS DIGEST k",
        "COMMAND LIST FILTERBY PATTERN *expire?t",
    ] {
        let [expected, seen] = clients.each_mut().map(|client| {
            let mut lines = Vec::from_iter(client.text(&words(line)).lines().map(str::to_owned));
            lines.sort();
            lines
        });
        assert_eq!(seen, expected, "{line}");
    }
}

#[test]
fn newer_commands_are_refused_with_their_true_reason() {
    let servers = [RedisServer::options().valkey().start()];
    let proxy = KeywayProxy::options().over(&servers).start();
    for (line, reason) in [
        ("COMMANDLOG LEN slow", "(it applies to a single server)"),
        ("CLIENT IMPORT-SOURCE on", "(it may change or block connections that clients share)"),
    ] {
        let reply = proxy.client().text(&words(line));
        assert!(reply.contains(reason), "{line}: {reply}");
    }
}

#[test]
fn servers_of_different_versions_cause_warnings() {
    let servers =
        [RedisServer::options().redis7().start(), RedisServer::options().redis8().start()];
    let proxy = KeywayProxy::options().over(&servers).start();
    let at_start = "backends have different versions: newer commands only work for some keys";
    proxy.wait_logged(at_start);
    let versions = proxy.log().field_of(at_start, "versions").unwrap();
    assert!(versions.contains(" 7.0.") && versions.contains(" 8."), "{versions}");
    let mut client = proxy.client();
    let reply = client.text(&["MSETEX", "2", &Group::One.key("a"), "1", &Group::Two.key("a"), "2"]);
    assert!(reply.starts_with("-ERR unknown command 'MSETEX'"), "{reply}");
    assert!(reply.ends_with("other parts of this request may have been executed\r\n"), "{reply}");
    let later = "backends have different versions or modules: a command only works for some keys";
    proxy.wait_logged(later);
    assert_eq!(proxy.log().field_of(later, "missing_on"), Some(servers[0].addr().to_string()));
}

#[test]
fn servers_are_asked_once_for_an_unknown_command() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let proxy = KeywayProxy::options().over(&servers).workers(1).start();
    let mut client = proxy.client();
    let before = servers[0].calls("command|info");
    for _ in 0..5 {
        let reply = client.text(&["NOSUCH", "a"]);
        assert_eq!(reply, "-ERR unknown command 'NOSUCH', with args beginning with: 'a' \r\n");
    }
    client.send("nosuch a\r\nPING\r\nNOSUCH2\r\nPING\r\n");
    let replies = String::from_utf8_lossy(&client.read_replies(4)).into_owned();
    assert_eq!(replies.matches("+PONG").count(), 2, "{replies}");
    assert_eq!(servers[0].calls("command|info") - before, 2);
}
