//! Commands that need one server: the setting `cross_slot`, the list of such commands, and `PROXY`.

use std::process::{Command, Output};

use integration::{KeywayProxy, RawClient, RedisServer};
use tempfile::TempDir;

const CROSSSLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot: see `keyway admin placement suggest`\r\n";

fn admin(proxy: &KeywayProxy, arguments: &[&str]) -> Output {
    let mut command = Command::new(integration::proxy::program());
    command.args(["admin", "--proxy", &proxy.admin_addr().to_string()]).args(arguments);
    command.output().expect("run the program")
}

#[test]
fn commands_that_need_one_server_are_listed_and_delay_a_move() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let state = TempDir::new().expect("make a folder");
    let proxy = KeywayProxy::options().state_dir(state.path()).over(&servers[..1]).start();
    let mut client = proxy.client();
    assert_eq!(client.text(&["PROXY", "READINESS"]), "*0\r\n");
    for _ in 0..3 {
        assert_eq!(client.text(&["SUNION", "a", "b"]), "*0\r\n");
    }
    client.command(&["SUNION", "{a}1", "{a}2"]);
    client.command(&["MGET", "a", "b"]);
    // It waits for the reply to PING, and counts once.
    client.send("PING\r\nBLPOP a b 0.01\r\nMULTI\r\nSET a 1\r\nSET b 1\r\nDBSIZE\r\nEXEC\r\n");
    client.read_replies(7);
    let reply = client.text(&["PROXY", "READINESS"]);
    let words: Vec<_> = reply.split("\r\n").filter(|word| !word.starts_with(['*', '$'])).collect();
    let expected = "command|sunion|reason|its keys are in several slots|calls|:3|example|SUNION a b|\
        command|blpop|reason|its keys are in several slots|calls|:1|example|BLPOP a b|\
        command|dbsize|reason|it concerns all servers and is part of a transaction|calls|:1|\
        example|DBSIZE|\
        command|set|reason|the keys of its transaction are in several slots|calls|:1|example|SET b|";
    assert_eq!(words.join("|"), expected);

    let listed = admin(&proxy, &["readiness"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(listed.contains("SUNION a b"), "{listed}");
    let target = servers[1].addr().to_string();
    let refused = admin(&proxy, &["slots", "move", "--slots", "0-9", "--to", &target]);
    let errors = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && errors.contains("SUNION a b"), "{errors}");
    assert!(errors.contains("--yes"), "{errors}");
    let moved =
        admin(&proxy, &["slots", "move", "--slots", "0-9", "--to", &target, "--yes", "--wait"]);
    assert!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr));
    assert_eq!(client.text(&["SUNION", "a", "b"]), CROSSSLOT);
    // The slots have left the server already.
    let moved = admin(&proxy, &["slots", "move", "--slots", "10-19", "--to", &target, "--wait"]);
    assert!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr));
}

#[test]
fn strict_refuses_keys_in_several_slots_also_with_one_server() {
    let server = RedisServer::start();
    for compat in ["redis", "codis"] {
        let proxy = KeywayProxy::options()
            .config("cross_slot = \"strict\"")
            .config(&format!("compat = \"{compat}\""))
            .over([&server])
            .start();
        let mut client = proxy.client();
        assert_eq!(client.text(&["SUNION", "a", "b"]), CROSSSLOT, "{compat}");
        assert_eq!(client.text(&["SUNION", "{a}1", "{a}2"]), "*0\r\n");
        assert_eq!(client.text(&["MGET", "a", "b"]), "*2\r\n$-1\r\n$-1\r\n");
        assert_eq!(client.text(&["PROXY", "READINESS"]), "*0\r\n");
    }
}

/// Checks that both clients get the same reply.
fn same(clients: &mut [RawClient; 2], line: &str, is_sorted: bool) {
    let words: Vec<_> = line.split(' ').collect();
    let [expected, seen] = clients.each_mut().map(|client| {
        let reply = client.text(&words);
        let mut lines: Vec<_> = reply.split("\r\n").map(str::to_owned).collect();
        if is_sorted {
            lines.sort_unstable();
        }
        lines
    });
    assert_eq!(seen, expected, "{line}");
}

#[test]
fn merge_computes_the_results_of_one_server() {
    let (direct, servers) = (RedisServer::start(), [RedisServer::start(), RedisServer::start()]);
    let proxy = KeywayProxy::options().config("cross_slot = \"merge\"").over(&servers).start();
    let mut clients = [direct.client(), proxy.client()];
    let mut check = |line: &str, is_sorted: bool| same(&mut clients, line, is_sorted);
    // `{xa}` is on the first server and `{a}` on the second.
    for line in [
        "SADD {xa}s 1 2 3 x",
        "SADD {a}s 2 3 4 y",
        "ZADD {xa}z 1 m 2.1 n inf i",
        "ZADD {a}z 1.1 n 7 o -inf i",
        "ZADD {a}zd 1 n",
        "SET text value",
        "XADD {xa}x 1-1 f v",
        "XADD {a}x 2-1 f v",
        "XADD {a}x 2-2 f w",
    ] {
        check(line, false);
    }
    for number in 0..3000 {
        check(&format!("PFADD {{xa}}p {number}"), false);
        check(&format!("PFADD {{a}}p {}", number % 50 + 2980), false);
    }
    for protocol in ["2", "3"] {
        for client in &mut clients {
            client.command(&["HELLO", protocol]);
        }
        let mut check = |line: &str, is_sorted: bool| same(&mut clients, line, is_sorted);
        for line in [
            "SUNION {xa}s {a}s",
            "SINTER {xa}s {a}s nosuch",
            "SINTER {a}s {xa}s",
            "SDIFF {xa}s {a}s",
            "SUNION {xa}s text",
        ] {
            check(line, true);
        }
        for line in [
            "SINTERCARD 2 {xa}s {a}s",
            "SINTERCARD 2 {xa}s {a}s LIMIT 1",
            "SINTERCARD 2 {xa}s {a}s LIMIT x",
            "SINTERCARD 0 {xa}s {a}s",
            "SINTERCARD 3 {xa}s {a}s",
            "ZUNION 2 {xa}z {a}z WITHSCORES",
            "ZUNION 3 {xa}z {a}z {xa}s WEIGHTS 2 3 0.5 AGGREGATE MAX WITHSCORES",
            "ZUNION 2 {xa}z {a}z WEIGHTS 0 -0",
            "ZUNION 2 {xa}z {a}z WEIGHTS -0 0",
            "ZUNION 2 {xa}z {a}z WEIGHTS 1",
            "ZUNION 2 {xa}z {a}z AGGREGATE NOSUCH",
            "ZINTER 3 {xa}z {a}z {a}zd WITHSCORES",
            "ZINTER 2 {xa}z {a}z",
            "ZDIFF 2 {xa}z {a}z WITHSCORES",
            "ZUNION 2 {xa}z text",
            "PFCOUNT {xa}p {a}p",
            "PFCOUNT {a}p nosuch",
            "PFCOUNT {xa}p text",
            "XREAD COUNT 1 STREAMS {xa}x {a}x nosuch 0 0 0",
            "XREAD STREAMS {xa}x {a}x $ $",
            "XREAD STREAMS {xa}x {a}x 0",
            "XREAD COUNT x STREAMS {xa}x {a}x 0 0",
        ] {
            check(line, false);
        }
    }
    let mut client = proxy.client();
    assert_eq!(client.text(&["SUNIONSTORE", "{xa}s", "{a}s"]), CROSSSLOT);
    assert_eq!(client.text(&["HELLO", "3"]).get(..1), Some("%"));
    assert!(client.text(&["SUNION", "{xa}s", "{a}s"]).starts_with('~'));
}

mod smoke {
    use super::*;

    #[test]
    fn requests_are_explained_without_execution() {
        let servers = [RedisServer::start(), RedisServer::start()];
        let proxy = KeywayProxy::options().over(&servers).start();
        let mut client = proxy.client();
        let [first, second] = servers.each_ref().map(|server| server.addr().to_string());
        // `a` is in slot 579 and `xa` in slot 207.
        let slot = client.text(&["PROXY", "SLOT", "a"]);
        assert!(
            slot.starts_with("*8\r\n$4\r\nslot\r\n:579\r\n$5\r\nstate\r\n$6\r\nnormal\r\n"),
            "{slot}"
        );
        assert!(slot.contains(&second), "{slot}");
        let mut explain = |line: &str| {
            let words: Vec<_> = ["PROXY", "EXPLAIN"].into_iter().chain(line.split(' ')).collect();
            client.text(&words)
        };
        let split = explain("MSET a 1 xa 2");
        for part in ["split by server", &first, &second, "not atomic", ":579", ":207"] {
            assert!(split.contains(part), "{part}: {split}");
        }
        assert!(explain("GET a").contains("forwarded"));
        assert!(explain("SUNION a xa").contains("refused: CROSSSLOT"));
        assert!(explain("SHUTDOWN").contains("refused: ERR command 'shutdown'"));
        assert!(explain("NOSUCH x").contains("refused: ERR unknown command 'NOSUCH'"));
        assert!(explain("PING").contains("answered by the proxy"));
        assert!(client.text(&["PROXY", "HELP"]).contains("EXPLAIN <command>"));
        assert_eq!(client.text(&["DBSIZE"]), ":0\r\n");
    }

    #[test]
    fn merge_sorts_by_keys_of_several_servers() {
        let (direct, servers) =
            (RedisServer::start(), [RedisServer::start(), RedisServer::start()]);
        let proxy = KeywayProxy::options().config("cross_slot = \"merge\"").over(&servers).start();
        let mut clients = [direct.client(), proxy.client()];
        for protocol in ["2", "3"] {
            for client in &mut clients {
                client.command(&["FLUSHALL"]);
                client.command(&["HELLO", protocol]);
            }
            for line in [
                "RPUSH {xa}l 1 3 2 4",
                "MSET w_1 5 w_2 10 w_3 9 n_1 one n_4 four",
                "HSET h_1 f 2",
                "HSET h_3 f 1",
                "SET text value",
                "SORT {xa}l BY w_*",
                "SORT {xa}l BY w_* DESC LIMIT 1 2 GET # GET n_* GET h_*->f",
                "SORT {xa}l BY w_* ALPHA",
                "SORT {xa}l BY h_*->f",
                "SORT {xa}l BY n_*",
                "SORT {xa}l BY nosort GET h_* GET n_*->",
                "SORT_RO {xa}l DESC GET n_*",
                "SORT {xa}l BY w_* LIMIT 1",
                "SORT text BY w_*",
            ] {
                same(&mut clients, line, false);
            }
            let refused = clients[1].text(&["SORT", "{xa}l", "BY", "w_*", "STORE", "{xa}m"]);
            assert!(refused.starts_with("-ERR BY"), "{refused}");
        }
    }
}
