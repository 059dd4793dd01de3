//! Clients whose results are judged by their properties.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use integration::history::{Event, History, Operation, Outcome};
use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::{let_pass, poll};
use integration::workload::{FailedRequest, ProxyEndpoint, Workload};
use integration::{DEADLINE, RawClient, wait_until};

use super::{Client, Failure, failure_of, texts, words};
use crate::findings::{ClientError, Span};
use crate::round::{OLD_DATABASE, may_lose_old_keys, old_keys};

/// Several clients of all proxies use the same keys. Their history must be possible on one server.
pub(super) fn share_keys(client: &mut Client<'_>) {
    let rows = &client.round.rows;
    let begun = SystemTime::now();
    let tags = [(); 4].map(|()| client.random.below(1 << 40).to_string());
    let endpoints = client.shared.entrances.iter().map(|it| ProxyEndpoint::new(it.plain)).collect();
    let workload =
        Workload::new(endpoints, &tags.each_ref().map(String::as_str), client.round.seed);
    let workload = workload.paced().with_scripts(rows.has("compression=off"));
    let (report, ()) = workload.run_while(4, || while client.continues() {});
    for FailedRequest { endpoint, slots, times: [start, end], text } in report.failures {
        client.findings().errors.push(ClientError {
            proxy: endpoint,
            slots,
            span: Span { start, end },
            text,
        });
    }
    // Replicas answer with old values, until they have caught up.
    let has_old_values = rows.has("reads=replicas");
    let may_fail_over = rows.is_durable() && rows.has("primary:|machine:|link:");
    let checked = poll(if has_old_values { DEADLINE / 10 } else { Duration::ZERO }, || {
        let (last, mut wrong) = (workload.read_all(), Vec::new());
        for (key, events) in report.history.keys() {
            let mut history = History::default();
            let events = events.iter().filter(|event| {
                is_write(event)
                    || !(has_old_values || (may_fail_over && may_see_unconfirmed(event, events)))
            });
            let last =
                last.keys().filter(|(other, _)| *other == key).flat_map(|(_, events)| events);
            events.chain(last).for_each(|event| history.record(key, event.clone()));
            wrong.extend(history.check().err().map(|text| (key, text)));
        }
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    });
    for (key, text) in checked.err().unwrap_or_default() {
        client.note_difference_since(begun, &key.name.escape_ascii().to_string(), &text);
    }
}

fn is_write(event: &Event) -> bool {
    !matches!(event.operation, Operation::Get | Operation::List)
}

/// Whether a read can have seen a write that was never confirmed, which a failover may remove. A later confirmed write ends that.
fn may_see_unconfirmed(read: &Event, events: &[Event]) -> bool {
    let writes = || events.iter().filter(|event| is_write(event));
    let confirmed =
        writes().filter(|write| write.answer().is_some() && write.ended_ns < read.sent_ns);
    let settled_ns = confirmed.map(|write| write.sent_ns).max().unwrap_or(0);
    writes().any(|write| {
        write.outcome == Outcome::Unknown
            && write.sent_ns <= read.ended_ns
            && write.ended_ns >= settled_ns
    })
}

/// Clients of any proxies read one counter so often that their reads are merged. None sees less than was acknowledged before.
pub(super) fn read_hot_key(client: &mut Client<'_>) {
    const READS: usize = 8;
    let (key, has_old_values) = (client.new_prefix(), client.round.rows.has("reads=replicas"));
    let (read, mut acknowledged) = (words(&format!("GET {key}")), 0);
    let mut readers = [(); 3].map(|()| client.companion(None));
    while client.continues() {
        let sent = SystemTime::now();
        // The reads of one connection are in flight during the next write.
        let mut needed = [None; 3];
        for (reader, needed) in readers.iter_mut().zip(&mut needed) {
            reader.conn = reader.conn.take().or_else(|| reader.connect(false).ok());
            reader.conn.take_if(|conn| conn.try_send(encode(&read).repeat(READS)).is_err());
            *needed = (!has_old_values).then_some(acknowledged);
            let own = [read.clone(), words(&format!("INCR {key}")), read.clone()];
            let Ok(replies) = client.send(&own) else { continue };
            let [before, written, after] = [0, 1, 2].map(|at| count_in(&replies[at]));
            if !has_old_values && (before >= written || after < written) {
                client.note_difference_since(
                    sent,
                    &key,
                    &format!("its own pipeline has read {replies:?}"),
                );
            }
            acknowledged = written;
        }
        for (reader, mut needed) in readers.iter_mut().zip(needed) {
            for _ in 0..READS {
                let Some(Ok(reply)) = reader.conn.as_mut().map(RawClient::try_read_reply) else {
                    reader.conn = None;
                    break;
                };
                let reply = Value::read(&reply);
                if let Some((_, text)) = failure_of(&reply) {
                    reader.note_error(std::slice::from_ref(&read), sent, text);
                } else if let Some(least) = needed {
                    let count = count_in(&reply);
                    if count < least {
                        client.note_difference(&key, &format!("{count} is read after {least}"));
                    }
                    needed = Some(count);
                }
            }
        }
    }
}

fn count_in(reply: &Value) -> u64 {
    let text = texts(reply).concat();
    if text == "(nil)" { 0 } else { text.parse().unwrap() }
}

/// A counter lives as long as its short deadline is extended, and no longer.
pub(super) fn extend_deadline(client: &mut Client<'_>) {
    const LIFE_MS: u128 = 300;
    const ROUNDING_MS: u128 = 5;
    // Keys expire by the wall clock, which can jump.
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let (mut key, mut last) = (client.new_prefix(), None);
    while client.continues() {
        let_pass(Duration::from_millis(if client.random.below(50) == 0 { 400 } else { 20 }));
        let sent = now_ms();
        let Ok(reply) =
            client.send_lines(&format!("MULTI;INCR {key};PEXPIRE {key} {LIFE_MS};EXEC"))
        else {
            (key, last) = (client.new_prefix(), None);
            continue;
        };
        let (count, answered) = (reply[0].parse::<u64>().unwrap(), now_ms());
        if let Some((old, old_sent, old_answered)) = last.replace((count, sent, answered)) {
            let has_lived = count == old + 1 && sent <= old_answered + LIFE_MS + ROUNDING_MS;
            let has_expired = count == 1 && answered + ROUNDING_MS >= old_sent + LIFE_MS;
            if !has_lived && !has_expired {
                client.note_difference(
                    &key,
                    &format!("{count} follows {old} after {} ms", sent.abs_diff(old_sent)),
                );
            }
        }
    }
}

/// Replaces one library and deletes another one, once. Every server has to run the current code from then on.
pub(super) fn change_functions(client: &mut Client<'_>) {
    let load = |name: &str, version: u64| {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {version} end)"
        );
        [words("FUNCTION LOAD REPLACE"), vec![code.into()]].concat()
    };
    let begun = SystemTime::now();
    let version = client.random.below(1 << 30);
    client.send(&[load("kept", version), load("deleted", version)]).unwrap();
    let mut expected = [version.to_string(), version.to_string()];
    let mut change_at = Some(Duration::from_millis(500 + client.random.below(2000)));
    let mut last_calls = 0..20;
    while client.continues() || last_calls.next().is_some() {
        if change_at.is_some_and(|time| client.clock.unwrap().elapsed() >= time) {
            // After a failure, only some servers may have the library. So each attempt loads it first.
            let change = [
                load("kept", version + 1),
                load("deleted", version),
                words("FUNCTION DELETE deleted"),
            ];
            if client.send(&change).is_err() {
                continue;
            }
            (change_at, expected) = (None, [(version + 1).to_string(), "-ERR".to_owned()]);
        }
        let key = client.new_prefix();
        for (name, expected) in ["kept", "deleted"].iter().zip(&expected) {
            if let Ok(reply) = client.send_lines(&format!("FCALL {name} 1 {key}"))
                && reply[0] != *expected
            {
                client.note_difference_since(
                    begun,
                    &key,
                    &format!("the function `{name}` returns {reply:?} instead of {expected}"),
                );
            }
        }
    }
}

/// Writes a whole pipeline before it reads, as many libraries do.
pub(super) fn send_pipelines(client: &mut Client<'_>, length: usize) {
    let value = "v".repeat(1000);
    let send = |client: &mut Client<'_>| {
        let key = client.new_prefix();
        let pair =
            [words(&format!("GETSET {key}value {value}")), words(&format!("INCR {key}count"))];
        let replies = client.send(&Vec::from_iter(pair.iter().cycle().take(length).cloned()))?;
        let expected = (1..).flat_map(|count| {
            [Value::Bulk((count > 1).then(|| value.clone().into())), Value::Number(count)]
        });
        if let Some(at) =
            replies.iter().zip(expected).position(|(reply, expected)| *reply != expected)
        {
            client.note_difference(
                &key,
                &format!("reply {at} of a pipeline is {:?}", texts(&replies[at])),
            );
        }
        Ok::<_, Failure>(())
    };
    assert_eq!(send(client), Ok(()), "Y-1: a pipeline of {length} requests before the first event");
    while client.continues() {
        // The round judges its errors.
        let _ = send(client);
        let_pass(Duration::from_millis(length as u64 / 2).min(Duration::from_secs(5)));
    }
}

/// A replica of a proxy gets each old key once.
pub(super) fn follow_proxy(client: &mut Client<'_>) {
    let (rows, proxy) = (&client.round.rows, client.shared.entrances[0].plain);
    let options = crate::site::version(rows, 0).option("replica-priority", "0");
    let replica = options.option("replicaof", &format!("{} {}", proxy.ip(), proxy.port())).start();
    while client.continues() {}
    if !may_lose_old_keys(rows) {
        let expected = format!("keys={},", old_keys(rows).len());
        wait_until("Y-1: a replica of a proxy has the old keys", DEADLINE, || {
            let (link, keys) = (
                replica.info("replication", "master_link_status"),
                replica.info("keyspace", &format!("db{OLD_DATABASE}")),
            );
            let is_complete = link.as_deref() == Some("up")
                && keys.as_ref().is_some_and(|it| it.starts_with(&expected));
            if is_complete { Ok(()) } else { Err((link, keys)) }
        });
    }
}

#[test]
fn only_reads_between_an_unconfirmed_and_a_confirmed_write_may_see_the_first() {
    let event = |sent_ns, operation, outcome| Event {
        client: 0,
        sequence: 0,
        sent_ns,
        ended_ns: sent_ns + 1,
        operation,
        outcome,
    };
    let done = Outcome::Answered(integration::history::Answer::Done);
    let writes = [
        event(10, Operation::Set(1), Outcome::Unknown),
        event(20, Operation::Set(2), done.clone()),
    ];
    let reads = [5, 15, 25].map(|time| event(time, Operation::Get, done.clone()));
    assert_eq!(reads.map(|read| may_see_unconfirmed(&read, &writes)), [false, true, false]);
}
