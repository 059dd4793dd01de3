//! Clients that must notice what another connection has written: by WATCH, a subscription, tracking, SCAN, or pipelined reads.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient};

use super::{Client, failure_of, slot_of, words};
use crate::findings::Failure;

const PAUSE: Duration = Duration::from_millis(20);

/// Repeats a check with an observer and a writer. Each gets a new key and a new connection of the observer.
pub(super) fn repeat(
    client: &mut Client<'_>,
    check: fn(&mut Client<'_>, &mut Client<'_>, &str) -> Result<(), Failure>,
) {
    let mut writer = client.companion(None);
    while client.continues() {
        let key = client.new_prefix();
        // The round judges its errors.
        let _ = check(client, &mut writer, &key);
        client.conn = None;
        let_pass(PAUSE);
    }
}

/// A transaction does not run after a change of a watched key.
pub(super) fn watch(
    client: &mut Client<'_>,
    writer: &mut Client<'_>,
    key: &str,
) -> Result<(), Failure> {
    client.send_lines(&format!("WATCH {key}"))?;
    let_pass(PAUSE);
    writer.send_lines(&format!("INCR {key}"))?;
    let reply = client.send_lines(&format!("MULTI;INCR {key};EXEC"))?;
    if !reply.is_empty() {
        client.note_difference(key, &format!("EXEC returns {reply:?} after a change"));
    }
    Ok(())
}

/// Each message arrives once. A missing one counts as an error, because servers do not store messages.
pub(super) fn subscribe(
    client: &mut Client<'_>,
    writer: &mut Client<'_>,
    channel: &str,
) -> Result<(), Failure> {
    client.needs_all_groups = true;
    client.send_lines(&format!("SUBSCRIBE {channel}"))?;
    client.needs_all_groups = false;
    client.conn = client.conn.take().map(|conn| conn.with_deadline(DEADLINE / 6));
    let subscribed = SystemTime::now();
    for number in 0..30 {
        let_pass(PAUSE);
        writer.send_lines(&format!("PUBLISH {channel} {number}"))?;
        let message = client.receive(channel, subscribed)?;
        if message != ["message", channel, &number.to_string()] {
            client.note_difference(channel, &format!("message {number} is {message:?}"));
            break;
        }
    }
    Ok(())
}

/// The invalidation for a change arrives before the reply to a later PING.
pub(super) fn track(
    client: &mut Client<'_>,
    writer: &mut Client<'_>,
    key: &str,
) -> Result<(), Failure> {
    client.needs_all_groups = true;
    client.is_handed_over = false;
    client.send_lines("HELLO 3")?;
    let is_invalidated_by = |client: &mut Client<'_>, line: &str| {
        let sent = SystemTime::now();
        let mut reply = client.send_lines(line)?;
        let mut is_invalidated = false;
        while reply[0] == "invalidate" {
            is_invalidated |= reply[1] == key || reply[1] == "(nil)";
            reply = client.receive(key, sent)?;
        }
        Ok(is_invalidated)
    };
    is_invalidated_by(client, "CLIENT TRACKING on")?;
    for _ in 0..10 {
        let is_uncached = is_invalidated_by(client, &format!("GET {key}"))?;
        let_pass(2 * PAUSE);
        writer.send_lines(&format!("INCR {key}"))?;
        if !is_invalidated_by(client, "PING")? && !is_uncached {
            client.note_difference(key, "a change has caused no invalidation");
        }
    }
    Ok(())
}

/// A scan returns each key that exists all the time. A missing one counts as an error, because a cursor ends with its server.
pub(super) fn scan(client: &mut Client<'_>) {
    let name = format!("scanned{}", client.round.seed);
    let mut keys = BTreeSet::from_iter((0..60).map(|_| client.new_prefix() + &name));
    client.send(&Vec::from_iter(keys.iter().map(|key| words(&format!("SET {key} 1"))))).unwrap();
    'scans: while client.continues() {
        let begun = SystemTime::now();
        let mut missing = keys.clone();
        let mut cursor = "0".to_owned();
        loop {
            let_pass(PAUSE);
            let Ok(mut reply) = client.send_lines(&format!("SCAN {cursor} MATCH *{name} COUNT 50"))
            else {
                continue 'scans;
            };
            cursor = reply.remove(0);
            missing.retain(|key| !reply.contains(key));
            if cursor == "0" {
                break;
            }
        }
        for key in missing {
            client.note_error(&[words(&key)], begun, "a scan has missed a key");
            keys.remove(&key);
        }
    }
}

/// A writer changes many items, and then their version. No pipeline reads a version, and then an older item of the same server.
pub(super) fn read_in_order(client: &mut Client<'_>) {
    // The version becomes a hot key after a second.
    const BURST: Duration = Duration::from_millis(2500);
    let owners = &client.shared.owners;
    let mut pause = Deadline::after(Duration::ZERO);
    while client.continues() {
        if pause.remaining().is_some() {
            continue;
        }
        let version = client.new_prefix();
        let is_beside = |key: &String| owners[slot_of(key)] == owners[slot_of(&version)];
        let item = std::iter::repeat_with(|| client.new_prefix()).find(is_beside).unwrap();
        let items = Vec::from_iter((0..100).map(|number| format!("{item}{number}")));
        let mut writer = client.companion(None);
        let end = Deadline::after(BURST);
        let write = || {
            (1..u64::MAX).take_while(|_| end.remaining().is_some()).try_for_each(|number| {
                let line = items
                    .iter()
                    .fold("MSET".to_owned(), |line, key| line + &format!(" {key} {number}"));
                writer.send_lines(&format!("{line};SET {version} {number}")).map(drop)
            })
        };
        std::thread::scope(|scope| {
            let writer = scope.spawn(write);
            // After a failed write, the items may be older.
            if let (Some(text), Ok(())) =
                (find_older_item(client, &version, &items, end), writer.join().unwrap())
            {
                client.note_difference(&version, &text);
            }
        });
        pause = Deadline::after(4 * BURST);
    }
}

/// Ends early if a read fails.
fn find_older_item(
    client: &mut Client<'_>,
    version: &str,
    items: &[String],
    end: Deadline,
) -> Option<String> {
    client.only_proxy = Some(client.proxy);
    let mut readers: Vec<RawClient> =
        (0..20).map(|_| client.connect(false).ok()).collect::<Option<_>>()?;
    let mut pipelines = items
        .iter()
        .map(|item| [encode(&["GET", version]), encode(&["GET", item])].concat())
        .cycle();
    readers.iter_mut().try_for_each(|reader| reader.try_send(pipelines.next()?).ok())?;
    while end.remaining().is_some() {
        for reader in &mut readers {
            let mut read = || {
                let reply = Value::read(&reader.try_read_reply().ok()?);
                failure_of(&reply).is_none().then(|| super::applications::count_in(&reply))
            };
            let (version, item) = (read()?, read()?);
            if item < version {
                return Some(format!(
                    "a pipeline has read the version {version}, and then the item {item}"
                ));
            }
            reader.try_send(pipelines.next()?).ok()?;
        }
    }
    None
}
