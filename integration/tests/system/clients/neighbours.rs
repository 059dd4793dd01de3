//! Clients that take much of what all clients share. The other clients of their round show whether that hurts them.

use std::time::{Duration, SystemTime};

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;

use super::{Client, words};

/// Far more than the window of a session on the shared connection.
const BULK_REQUESTS: usize = 3000;

/// Together twice the memory limit of `limits=tight`.
const UNFINISHED_REQUESTS: usize = 8;
const UNFINISHED_BYTES: usize = 16 << 20;

/// Sends deep pipelines and single requests in turn, so that its session changes its connection again and again.
pub(super) fn load_in_bulk(client: &mut Client<'_>) {
    while client.continues() {
        let key = client.new_prefix();
        let increment = words(&format!("INCR {key}"));
        let mut count = 0;
        for depth in [BULK_REQUESTS].into_iter().chain([1; 10]) {
            let Ok(replies) = client.send(&vec![increment.clone(); depth]) else { break };
            let expected = Vec::from_iter((count + 1..).take(depth).map(Value::Number));
            if replies != expected {
                client
                    .note_difference(&key, &format!("{depth} INCR after {count} are out of order"));
                break;
            }
            count += i64::try_from(depth).unwrap();
        }
        let_pass(Duration::from_millis(200));
    }
}

/// Connects for each request, and leaves without the reply. With a slow server, such clients would take all places of a proxy.
pub(super) fn leave_at_once(client: &mut Client<'_>) {
    let keys = client.prefixes_of_groups();
    while client.continues() {
        for key in &keys {
            let request = words(&format!("GET {key}"));
            client.open_at = SystemTime::now();
            match client.connect(false) {
                Ok(mut conn) => drop(conn.try_send(encode(&request))),
                // A login can need any server.
                Err(error) if client.round.rows.has("users=on") => {
                    client.note_lost_connection(&[], client.open_at, &error);
                }
                Err(error) => client.note_lost_connection(&[request], client.open_at, &error),
            }
        }
    }
}

/// Keeps one proxy at its memory limit, with requests that never end.
pub(super) fn fill_memory(client: &mut Client<'_>) {
    client.only_proxy = Some(0);
    let header = format!("*3\r\n$3\r\nSET\r\n$5\r\nnever\r\n${}\r\n", 2 * UNFINISHED_BYTES);
    let beginning = [header.into_bytes(), vec![b'x'; UNFINISHED_BYTES]].concat();
    let mut conns = std::collections::VecDeque::new();
    while client.continues() {
        if let Ok(mut conn) = client.connect(false) {
            // The proxy closes some of them.
            let _ = conn.try_send(&beginning);
            conns.push_back(conn);
        }
        if conns.len() > UNFINISHED_REQUESTS {
            conns.pop_front();
        }
        let_pass(Duration::from_millis(100));
    }
}
