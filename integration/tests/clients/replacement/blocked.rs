//! Blocked clients continue in the new process.

use integration::raw_client::encode;
use integration::wait::DEADLINE;
use integration::{RawClient, RedisServer};
use tempfile::TempDir;

use super::{patient_options, replace};
use crate::blocking::{ELEMENT, late_server, wait_blocked};

/// Each blocking command, and the request that ends it.
const COMMANDS: [(&str, &str); 11] = [
    ("BLPOP a 0", "RPUSH a element"),
    ("BRPOP b 100", "RPUSH b element"),
    ("BRPOPLPUSH c done 0", "RPUSH c element"),
    ("BLMOVE d done LEFT LEFT 100.5", "RPUSH d element"),
    ("BLMPOP 100 1 e LEFT", "RPUSH e element"),
    ("BZPOPMIN f 0", "ZADD f 1 element"),
    ("BZPOPMAX g 100", "ZADD g 1 element"),
    ("BZMPOP 0 1 h MIN", "ZADD h 1 element"),
    ("XREAD BLOCK 0 STREAMS i $", "XADD i * field element"),
    ("XREAD BLOCK 100000 STREAMS block $", "XADD block * field element"),
    ("XREADGROUP GROUP block me BLOCK 100000 STREAMS j >", "XADD j * field element"),
];

fn words(request: &str) -> Vec<&str> {
    request.split(' ').collect()
}

#[test]
fn all_blocking_commands_continue() {
    let (servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let options = patient_options(&servers, &home);
    let mut old = options.clone().start();
    let mut other = old.client();
    other.text(&words("XADD i * field earlier"));
    other.text(&words("XGROUP CREATE j block $ MKSTREAM"));
    let block = |(index, (request, _)): (usize, &(&str, &str))| {
        let mut client = old.client();
        client.text(&["HELLO", ["2", "3"][index % 2]]);
        client.send([encode(&words(request)), encode(&["ECHO", "next"])].concat());
        client
    };
    let mut clients: Vec<RawClient> = COMMANDS.iter().enumerate().map(block).collect();
    let mut muted = old.client();
    muted.send("CLIENT REPLY SKIP\r\nBLPOP muted 0\r\nECHO next\r\n");
    wait_blocked(servers[0].client(), COMMANDS.len() + 1);
    let new = replace(&options);
    assert!(old.wait_exit(DEADLINE).success());
    wait_blocked(new.client(), COMMANDS.len() + 1);
    for (client, (request, push)) in clients.iter_mut().zip(COMMANDS) {
        other.text(&words(push));
        let reply = String::from_utf8_lossy(&client.read_reply()).into_owned();
        assert!(reply.contains("element") && !reply.contains("earlier"), "{request}: {reply}");
        assert_eq!(client.read_reply(), b"$4\r\nnext\r\n", "{request}");
    }
    other.text(&words("RPUSH muted element"));
    assert_eq!(muted.read_reply(), b"$4\r\nnext\r\n");
}

#[test]
fn a_command_continues_with_its_remaining_time() {
    let (servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let options = patient_options(&servers, &home);
    let mut old = options.clone().start();
    let mut client = old.client();
    client.send(encode(&["XREAD", "BLOCK", "100000", "STREAMS", "stream", "0"]));
    wait_blocked(servers[0].client(), 1);
    let mut monitor = servers[0].client();
    monitor.text(&["MONITOR"]);
    let _new = replace(&options);
    assert!(old.wait_exit(DEADLINE).success());
    let lines = (0..1000).map(|_| String::from_utf8_lossy(&monitor.read_reply()).into_owned());
    let line = { lines }.find(|line| line.contains("XREAD")).expect("the repeated command");
    let limit: u32 = line.split('"').nth(5).and_then(|it| it.parse().ok()).expect("a time limit");
    assert!((40_000..100_000).contains(&limit), "{line}");
}

#[test]
fn an_element_that_the_server_has_taken_is_delivered() {
    let (server, home) = (late_server(), TempDir::new().expect("a folder"));
    let options = patient_options(&[], &home).argument(&server.addr().to_string());
    let mut old = options.clone().start();
    let mut client = old.client();
    client.send(encode(&["BLPOP", "list", "0"]));
    wait_blocked(old.client(), 1);
    let _new = replace(&options);
    assert_eq!(client.read_reply(), ELEMENT.as_bytes());
    assert!(old.wait_exit(DEADLINE).success());
    assert_eq!(client.text(&["PING"]), "+PONG\r\n");
}

#[test]
fn a_pop_that_a_hung_server_may_still_execute_is_reported() {
    const ERROR: &str = "a server has not answered blocking commands";
    let (mut servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let options = super::options(&servers, &home).config("shutdown_timeout = '1s'");
    let mut old = options.clone().expect_error(ERROR).start();
    let mut client = old.client();
    client.send(encode(&["BLPOP", "list", "0"]));
    wait_blocked(servers[0].client(), 1);
    servers[0].freeze();
    let _new = replace(&options);
    assert!(old.wait_exit(DEADLINE).success());
    assert!(old.log().text().contains(ERROR));
}

#[test]
fn a_client_that_waits_for_a_locked_slot_stays_connected() {
    let (servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let options = patient_options(&servers, &home);
    let mut old = options.clone().start();
    let (mut client, admin) = (old.client(), old.admin_addr());
    let fill = |is_locked: bool| {
        let (id, addr) = (routing::slot_of(b"key").number(), servers[0].addr().to_string());
        integration::AdminClient::try_fill(
            admin,
            &serde_json::json!([{"id": id, "backend_addr": addr, "locked": is_locked}]),
        )
    };
    fill(true).unwrap();
    client.send(encode(&["INCR", "key"]));

    let _new = std::thread::scope(|scope| {
        let new = scope.spawn(|| replace(&options));
        old.wait_logged("a new process prepares to replace this one");
        integration::wait::let_pass(std::time::Duration::from_secs(1));
        integration::wait_until("the slot is unlocked", DEADLINE, || fill(false));
        new.join().unwrap()
    });

    assert!(old.wait_exit(DEADLINE).success());
    assert_eq!([client.read_reply(), client.command(&["INCR", "key"])], [b":1\r\n", b":2\r\n"]);
}
