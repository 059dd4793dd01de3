//! Clients that must notice what another connection has written: by WATCH, a subscription, tracking, SCAN, or pipelined reads.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, RawClient};

use super::{Client, failure_of, slot_of, texts, words};
use crate::findings::{Failure, MISSED_KEY};

/// The writes that one connection observes.
const STEPS: usize = 30;

const PAUSE: Duration = Duration::from_millis(40);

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
    for _ in 0..STEPS {
        client.send_lines(&format!("WATCH {key}"))?;
        let_pass(PAUSE);
        writer.send_lines(&format!("INCR {key}"))?;
        let reply = client.send_lines(&format!("MULTI;INCR {key};EXEC"))?;
        if !reply.is_empty() {
            client.note_difference(key, &format!("EXEC returns {reply:?} after a change"));
        }
    }
    Ok(())
}

/// Each acknowledged message arrives once, or the subscriber is disconnected. The judge knows the exceptions.
pub(super) fn subscribe(
    client: &mut Client<'_>,
    writer: &mut Client<'_>,
    channel: &str,
) -> Result<(), Failure> {
    client.needs_all_groups = true;
    client.send_lines(&format!("SUBSCRIBE {channel}"))?;
    client.conn = client.conn.take().map(|conn| conn.with_deadline(DEADLINE / 6));
    let subscribed = SystemTime::now();
    let mut awaited = BTreeSet::new();
    let mut last_received = None;
    for number in 0..2 * STEPS {
        if number >= STEPS && awaited.is_empty() {
            break;
        }
        let_pass(PAUSE);
        if writer.send_lines(&format!("PUBLISH {channel} {number}")).is_err() {
            break;
        }
        awaited.insert(number);
        while !awaited.is_empty() {
            let Some(received) = next_message(client, channel, subscribed)? else { break };
            if last_received.replace(received) >= Some(received) {
                client.note_difference(channel, &format!("message {received} is repeated"));
                return Ok(());
            }
            awaited.remove(&received);
            if let Some(missed) = awaited.first().filter(|first| **first < received) {
                client.needs_all_groups = false;
                let gap = client.error(&[words(channel)], subscribed, &format!("message {missed}"));
                client.findings().missed_messages.push(gap);
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The number in the next message. `None` if it takes long: only a later message shows whether one was missed.
fn next_message(
    client: &mut Client<'_>,
    channel: &str,
    subscribed: SystemTime,
) -> Result<Option<usize>, Failure> {
    let reply = client.conn.as_mut().unwrap().try_read_reply();
    if reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
        client.note_error(&[words(channel)], subscribed, "a message is late");
        return Ok(None);
    }
    let reply = reply.map(|reply| vec![Value::read(&reply)]);
    let message = texts(&client.outcome(&[words(channel)], subscribed, reply)?[0]);
    assert_eq!(message[..2], ["message", channel], "Y-1");
    Ok(Some(message[2].parse().unwrap()))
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
        assert!(!reply[0].starts_with('-'), "Y-1: {line}: {reply:?}");
        Ok(is_invalidated)
    };
    is_invalidated_by(client, "CLIENT TRACKING on")?;
    for _ in 0..STEPS {
        let is_uncached = is_invalidated_by(client, &format!("GET {key}"))?;
        let_pass(PAUSE);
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
            client.note_error(&[words(&key)], begun, MISSED_KEY);
            keys.remove(&key);
        }
    }
}

/// Writers increment an item, and then its version. No pipeline reads a version, and then an older item of the same server.
pub(super) fn read_in_order(client: &mut Client<'_>) {
    // The version becomes a hot key after a second.
    const BURST: Duration = Duration::from_millis(2500);
    // Reads only wait to be merged while their server is busy.
    const BUSY_SCRIPT: &str = "for i = 1, 300000 do end";
    let owners = &client.shared.owners;
    let mut pause = Deadline::after(Duration::ZERO);
    while client.continues() {
        if pause.remaining().is_some() {
            continue;
        }
        let version = client.new_prefix();
        let is_beside = |key: &String| owners[slot_of(key)] == owners[slot_of(&version)];
        let item = std::iter::repeat_with(|| client.new_prefix()).find(is_beside).unwrap();
        let end = Deadline::after(BURST);
        let requests = [
            [words("EVAL"), vec![BUSY_SCRIPT.into()], words(&format!("1 {item}"))].concat(),
            words(&format!("ZINCRBY {item} 1 count")),
            words(&format!("INCR {version}")),
        ];
        let write = |mut writer: Client<'_>| {
            while end.remaining().is_some() {
                writer.send(&requests)?;
            }
            Ok::<_, Failure>(())
        };
        let other_proxy = (client.proxy + 1) % client.shared.entrances.len();
        std::thread::scope(|scope| {
            let writers = [(); 2].map(|()| client.companion(Some(other_proxy)));
            let writers = writers.map(|writer| scope.spawn(|| write(writer)));
            let older = find_older_item(client, &version, &item, end);
            // After a failed write, the item may be older.
            if let (Some(text), [Ok(()), Ok(())]) =
                (older, writers.map(|writer| writer.join().unwrap()))
            {
                client.note_difference(&version, &text);
            }
        });
        pause = Deadline::after(8 * BURST);
    }
}

/// Ends early if a read fails.
fn find_older_item(
    client: &mut Client<'_>,
    version: &str,
    item: &str,
    end: Deadline,
) -> Option<String> {
    client.only_proxy = Some(client.proxy);
    let mut readers: Vec<RawClient> =
        (0..20).map(|_| client.connect(false).ok()).collect::<Option<_>>()?;
    // The second read is never merged.
    let pipeline =
        [encode(&["GET", version]), encode(&["ZRANDMEMBER", item, "1", "WITHSCORES"])].concat();
    readers.iter_mut().try_for_each(|reader| reader.try_send(&pipeline).ok())?;
    while end.remaining().is_some() {
        for reader in &mut readers {
            let mut read = || {
                let reply = Value::read(&reader.try_read_reply().ok()?);
                failure_of(&reply).is_none().then(|| {
                    texts(&reply).pop().and_then(|count| count.parse().ok()).unwrap_or(0_u64)
                })
            };
            let (version, item) = (read()?, read()?);
            if item < version {
                return Some(format!(
                    "a pipeline has read the version {version}, and then the item {item}"
                ));
            }
            reader.try_send(&pipeline).ok()?;
        }
    }
    None
}
