//! The proxy replaces, and is replaced by, processes with other formats of the hand-over. The tests play their part.

use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::thread;

use integration::RedisServer;
use integration::hand_over::{Link, socket_addr};
use integration::ports::free_port;
use integration::proxy::command;
use integration::raw_client::encode;
use integration::wait::DEADLINE;
use serde_json::Value;
use tempfile::TempDir;

use super::options;
use crate::blocking::wait_blocked;

/// The messages between two processes of this release.
const RECORDED: &str =
    include_str!("../../../../program/src/hot_restart/format/08a45204-proxy.txt");

#[test]
fn release_08a45204_gets_blocked_clients_and_no_message_that_it_cannot_read() {
    let (servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let mut old = options(&servers, &home).config("shutdown_timeout = \"3s\"").start();
    let [mut blocked, mut subscriber] = [(); 2].map(|()| old.client());
    subscriber.text(&["SUBSCRIBE", "news"]);
    blocked.text(&["XADD", "stream", "5-1", "field", "value"]);
    blocked.send(encode(&["XREAD", "BLOCK", "0", "STREAMS", "stream", "$"]));
    wait_blocked(servers[0].client(), 1);
    let (mut link, mut data) = (Link::connect(old.addr()), Vec::new());
    for line in RECORDED.lines() {
        let (sender, json) = line.split_once(' ').expect("a sender");
        if sender == "new" {
            link.send(json);
            continue;
        }
        let (recorded, received): (Value, Value);
        (recorded, (received, data)) =
            (serde_json::from_str(json).expect("JSON"), link.receive().expect("a message"));
        for (name, fields) in recorded.as_object().expect("a message with fields") {
            let mut fields = fields.as_object().expect("fields").keys();
            assert!(fields.all(|field| received[name].get(field).is_some()), "{received}\n{json}");
        }
    }
    // The new process also returns the entries that are added before it repeats the request.
    assert_eq!(data, encode(&["XREAD", "BLOCK", "0", "STREAMS", "stream", "5-1"]));
    assert_eq!(link.receive(), None);
    subscriber.expect_closed();
    assert!(old.wait_exit(DEADLINE).success());
}

#[test]
fn a_new_process_with_only_a_newer_format_is_refused() {
    let (servers, home) = ([RedisServer::start()], TempDir::new().expect("a folder"));
    let proxy = options(&servers, &home).allow_log("the proxy was not replaced").start();
    let mut link = Link::connect(proxy.addr());
    link.send(r#"{"Begin":{"format":99,"format_max":99,"version":"9.0.0"}}"#);
    let (answer, _) = link.receive().expect("an answer");
    let reason = answer["Refused"].as_str().unwrap_or_default();
    assert!(reason.contains("format 99, which is newer"), "{answer}");
    assert_eq!(proxy.client().text(&["SET", "key", "value"]), "+OK\r\n");
}

#[test]
fn an_old_process_with_a_newer_format_is_not_replaced() {
    let (server, home) = (RedisServer::start(), TempDir::new().expect("a folder"));
    let listen = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let listener = UnixListener::bind_addr(&socket_addr(listen)).expect("a free name");
    thread::spawn(move || {
        let mut link = Link(listener.accept().expect("a process").0);
        link.receive();
        link.send(r#"{"Offer":{"format":99}}"#);
    });
    let output = command(home.path())
        .args(["proxy", "--replace", "--listen", &listen.to_string(), &server.addr().to_string()])
        .output()
        .expect("the program runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("format 99, which is newer"), "{error}");
}
