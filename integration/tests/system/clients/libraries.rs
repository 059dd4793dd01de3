//! Clients that behave like libraries with their default settings: they resend pipelines, or wait without any time limit.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient, wait_until};

use super::{Client, exchange, texts, words};
use crate::commands::Request;

/// How often a pipeline is sent.
const ATTEMPTS: usize = 11;

const PAUSE: Duration = Duration::from_millis(50);

/// The events that can end a connection to a proxy, whatever its requests are.
const LOST_PROXIES: &str = "proxy:|machine:|link:|hot-restart";

/// Resends a whole pipeline after LOADING and after a closed connection, as redis-py does. A write may only be executed twice
/// if it was the only one of its pipeline and its connection was closed, or if its proxy has failed.
pub(super) fn resend_pipelines(client: &mut Client<'_>) {
    let keys = client.prefixes_of_groups();
    let rows = &client.round.rows;
    // With errors, the LOADING of a server reaches the client, as it does in earlier releases.
    let is_promised = rows.has("failures=disconnect") || !rows.has("primary:|machine:|refusal:");
    // How often each write may have been executed, by its key and its field.
    let mut allowed = BTreeMap::new();
    let mut number = 0;
    while client.continues() {
        let_pass(PAUSE);
        number += 1;
        let mut write = || {
            let key = client.random.pick(&keys).clone();
            (key, format!("{number}-{}", client.random.below(1 << 30)))
        };
        let writes = if number % 2 == 0 { vec![write()] } else { vec![write(), write()] };
        let reads = keys.iter().map(|key| words(&format!("HLEN {key}")));
        let increments =
            writes.iter().map(|(key, field)| words(&format!("HINCRBY {key} {field} 1")));
        let mut requests = Vec::from_iter(reads.chain(increments));
        let shift = number % requests.len();
        requests.rotate_left(shift);

        let closes = send_until_accepted(client, &requests);
        let may_repeat = writes.len() == 1 || rows.has(LOST_PROXIES);
        allowed.extend(
            writes.into_iter().map(|write| (write, if may_repeat { 1 + closes } else { 1 })),
        );
    }

    for key in keys.iter().filter(|_| is_promised) {
        let counts = texts(&client.read(&[words(&format!("HGETALL {key}"))])[0]);
        for pair in counts.chunks(2) {
            let most = allowed[&(key.clone(), pair[0].clone())];
            assert!(
                pair[1].parse::<usize>().unwrap() <= most,
                "Y-1: the write {} of {key} was executed {} times",
                pair[0],
                pair[1]
            );
        }
    }
}

/// Returns how often the connection was closed before the replies.
fn send_until_accepted(client: &mut Client<'_>, requests: &[Request]) -> usize {
    let mut closes = 0;
    for _ in 0..ATTEMPTS {
        client.conn = client.conn.take().or_else(|| client.connect(true).ok());
        let is_loading = |reply: &Value| texts(reply) == ["-LOADING"];
        match client.conn.as_mut().map(|conn| exchange(conn, requests)) {
            Some(Ok(replies)) if !replies.iter().any(is_loading) => break,
            Some(Err(_)) => closes += 1,
            Some(Ok(_)) | None => {}
        }
        client.conn = None;
        let_pass(PAUSE);
    }
    closes
}

/// Workers and subscribers wait without a time limit, behind the load balancer if there is one. When the site has recovered,
/// each one gets its job or its message, or has lost its connection.
pub(super) fn wait_without_limit(client: &mut Client<'_>) {
    let mut waiting = Vec::new();
    // The load balancer gives each proxy the same number of connections.
    for _ in 0..client.shared.entrances.len() {
        for key in client.prefixes_of_groups() {
            let mut worker = connect_as_application(client);
            worker.send(encode(&["BLPOP", &key, "0"]));
            let mut subscriber = connect_as_application(client);
            subscriber.command(&["SUBSCRIBE", &key]);
            waiting.push((key, [worker, subscriber]));
        }
    }
    while client.continues() {}

    let end = Deadline::after(DEADLINE);
    for (key, conns) in waiting {
        for conn in conns {
            let mut conn = conn.with_deadline(10 * PAUSE);
            loop {
                // The round judges its errors.
                let _ = client.send_lines(&format!("RPUSH {key} job;PUBLISH {key} message"));
                if !conn.try_read_reply().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
                    break;
                }
                assert!(end.remaining().is_some(), "Y-4: a client of {key} waits for ever");
            }
        }
    }
}

fn connect_as_application(client: &mut Client<'_>) -> RawClient {
    wait_until("an application connects", DEADLINE, || match client.shared.balancer {
        Some(addr) => client.log_in(RawClient::try_connect(addr)?),
        None => client.connect(true),
    })
}
