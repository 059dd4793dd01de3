//! Scans a server and moves the keys of some slots with MIGRATE, until a scan without errors finds none.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use routing::{SlotId, slot_of};

use crate::raw_client::RawClient;
use crate::value::Value;
use crate::wait::{DEADLINE, wait_until};
use crate::workload::DATABASES;

/// Timeout for replies of a server.
const ANSWER_DEADLINE: Duration = Duration::from_secs(3);

/// The timeout of its `MIGRATE`, in milliseconds.
const MOVE_TIMEOUT: &str = "500";

/// Number of keys per `MIGRATE`.
const KEYS_PER_MOVE: usize = 16;

/// Moves all keys of these slots from one server to another.
///
/// # Panics
/// When the source does not become empty for a long time.
pub(super) fn sweep(source: SocketAddr, target: SocketAddr, slots: &[SlotId]) {
    // The last scan must find no keys.
    wait_until("the source has no more keys", DEADLINE, || {
        match sweep_once(source, target, slots) {
            Ok(0) => Ok(()),
            Ok(found) => Err(format!("{found} keys")),
            Err(error) => Err(error.to_string()),
        }
    });
}

/// Scans the source once and returns the number of keys in the slots.
fn sweep_once(source: SocketAddr, target: SocketAddr, slots: &[SlotId]) -> io::Result<usize> {
    let mut client = RawClient::try_connect(source)?.with_deadline(ANSWER_DEADLINE);
    let mut found = 0;
    for database in 0..DATABASES {
        let database = database.to_string();
        ask(&mut client, &[b"SELECT", database.as_bytes()])?;
        let mut cursor = b"0".to_vec();
        loop {
            let Value::Array(reply) = ask(&mut client, &[b"SCAN", &cursor])? else {
                return Err(io::Error::other("SCAN has no array"));
            };
            let [next, Value::Array(keys)] = reply.as_slice() else {
                return Err(io::Error::other("SCAN has no keys"));
            };
            let mut keys: Vec<Vec<u8>> = keys.iter().cloned().map(Value::into_bytes).collect();
            keys.retain(|key| slots.contains(&slot_of(key)));
            found += keys.len();
            for keys in keys.chunks(KEYS_PER_MOVE) {
                let (host, port) = (target.ip().to_string(), target.port().to_string());
                let mut move_keys: Vec<&[u8]> = vec![b"MIGRATE", host.as_bytes()];
                move_keys.extend([port.as_bytes(), b"", database.as_bytes()]);
                move_keys.extend([MOVE_TIMEOUT.as_bytes(), b"REPLACE", b"KEYS"]);
                move_keys.extend(keys.iter().map(Vec::as_slice));
                ask(&mut client, &move_keys)?;
            }
            cursor = next.clone().into_bytes();
            if cursor == b"0" {
                break;
            }
        }
    }
    Ok(found)
}

/// Sends a request to a server. Returns error replies as errors.
fn ask(client: &mut RawClient, arguments: &[&[u8]]) -> io::Result<Value> {
    match Value::read(&client.try_command(arguments)?) {
        Value::Error(text) => Err(io::Error::other(text)),
        value => Ok(value),
    }
}
