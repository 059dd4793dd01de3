//! Large requests and replies, which are not copied: they arrive unchanged, wherever they are split.
//!
//! After its first large reply, a client receives the next ones through pipes.

use config::Config;

use crate::fixture::{Fixture, Peer, key, request, run};

const LEN: usize = 40_000;

/// A text in which bytes at the wrong position are noticed.
fn text(len: usize) -> String {
    (0..).flat_map(|number| format!("{number},").into_bytes()).take(len).map(char::from).collect()
}

fn value(len: usize) -> Vec<u8> {
    format!("${len}\r\n{}\r\n", text(len)).into_bytes()
}

fn get(backend: usize) -> Vec<u8> {
    request(&["GET", &key(backend, 2, 0)])
}

/// A client that has received a large reply, and the first of two backends.
async fn start() -> (Fixture, Peer, Peer) {
    let fixture = Fixture::start(2, Config::default()).await;
    let mut client = fixture.client().await;
    client.send(&get(0)).await;
    let mut backend = fixture.backend(0).await;
    backend.expect(&get(0)).await;
    backend.send(&value(LEN)).await;
    client.expect(&value(LEN)).await;
    (fixture, client, backend)
}

#[test]
fn replies_can_be_split_in_their_header_and_at_their_end() {
    run(async {
        let (fixture, mut client, mut backend) = start().await;
        let array = [&b"*2\r\n"[..], &value(LEN), &value(LEN)].concat();
        for next in [&b"-ERR small\r\n"[..], &value(LEN + 1), &array] {
            let replies = [&value(LEN), next, &value(3 * LEN)].concat();
            for split in (1..12).chain(LEN + 6..LEN + 22).chain([replies.len() - 3 * LEN - 20]) {
                client.send(&get(0).repeat(3)).await;
                backend.expect(&get(0).repeat(3)).await;
                let send = async {
                    backend.send(&replies[..split]).await;
                    fixture.settle().await;
                    backend.send(&replies[split..]).await;
                };
                tokio::join!(send, client.expect(&replies));
            }
        }
    });
}

#[test]
fn a_reply_waits_for_the_one_before_it() {
    run(async {
        let (fixture, mut client, mut fast) = start().await;
        client.send(&[get(1), get(0)].concat()).await;
        let mut slow = fixture.backend(1).await;
        slow.expect(&get(1)).await;
        fast.expect(&get(0)).await;
        fast.send(&value(LEN)).await;
        fixture.settle().await;
        slow.send(b"$-1\r\n").await;
        client.expect(&[&b"$-1\r\n"[..], &value(LEN)].concat()).await;
    });
}

#[test]
fn a_skipped_reply_is_not_sent() {
    run(async {
        let (_fixture, mut client, mut backend) = start().await;
        client.send(&[&b"CLIENT REPLY SKIP\r\n"[..], &get(0), b"PING\r\n"].concat()).await;
        backend.expect(&get(0)).await;
        backend.send(&value(LEN)).await;
        client.expect(b"+PONG\r\n").await;
    });
}

#[test]
fn a_client_that_does_not_read_or_has_left_does_not_affect_the_next_one() {
    let large = value(6_000_000);
    for has_left in [false, true] {
        run(async {
            let (fixture, mut client, mut backend) = start().await;
            client.send(&get(0)).await;
            backend.expect(&get(0)).await;
            let client = (!has_left).then_some(client);
            let mut other = fixture.client().await;
            other.send(&get(0)).await;
            backend.expect(&get(0)).await;
            backend.send(&[&large[..], b":1\r\n"].concat()).await;
            other.expect(b":1\r\n").await;
            if let Some(mut client) = client {
                client.expect(&large).await;
            }
        });
    }
}

#[test]
fn a_client_is_disconnected_if_the_backend_fails_within_a_reply() {
    run(async {
        let (_fixture, mut client, mut backend) = start().await;
        client.send(&get(0)).await;
        backend.expect(&get(0)).await;
        backend.send(&value(LEN)[..100]).await;
        client.expect(&value(LEN)[..100]).await;
        drop(backend);
        assert_eq!(client.read_to_end().await, b"");
    });
}

#[test]
fn requests_can_be_split_while_the_window_is_full() {
    run(async {
        let fixture =
            Fixture::start(1, Config { session_max_pipeline: 1, ..Config::default() }).await;
        let (mut client, mut backend) = (fixture.client().await, fixture.backend(0).await);
        let sets = [17_000, 18_000, LEN, 5].map(|len| request(&["SET", "key", &text(len)]));
        let requests = sets.concat();
        for split in (1..requests.len()).step_by(3001) {
            client.send(&requests[..split]).await;
            fixture.settle().await;
            client.send(&requests[split..]).await;
            for set in &sets {
                backend.expect(set).await;
                backend.send(b"+OK\r\n").await;
                client.expect(b"+OK\r\n").await;
            }
        }
    });
}
