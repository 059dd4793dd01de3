//! The proxy replaces, and is replaced by, processes with other formats of the hand-over. The tests play their part.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixListener, UnixStream};
use std::thread;

use integration::RedisServer;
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

/// The connection to the other process. Descriptors that arrive are closed.
struct Link(UnixStream);

fn socket_addr(listen: SocketAddr) -> UnixAddr {
    UnixAddr::from_abstract_name(format!("keyway-replace:{listen}")).expect("a short name")
}

impl Link {
    fn connect(listen: SocketAddr) -> Self {
        let stream = UnixStream::connect_addr(&socket_addr(listen)).expect("the proxy listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        Self(stream)
    }

    fn send(&mut self, json: &str) {
        let len = u32::try_from(json.len()).expect("a short message").to_le_bytes();
        self.0.write_all(&[&len[..], &[0; 8], json.as_bytes()].concat()).expect("send");
    }

    /// A message with its data; `None` at the end.
    fn receive(&mut self) -> Option<(Value, Vec<u8>)> {
        let mut header = [[0; 4]; 3];
        self.0.read_exact(header.as_flattened_mut()).ok()?;
        let [json, data] = [header[0], header[1]].map(|len| {
            let mut bytes = vec![0; u32::from_le_bytes(len) as usize];
            self.0.read_exact(&mut bytes).expect("a whole message");
            bytes
        });
        Some((serde_json::from_slice(&json).expect("JSON"), data))
    }
}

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
