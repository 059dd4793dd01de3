//! Clients of job queues. Each job arrives once and in order, or stays in its queue.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::let_pass;

use super::{Client, WARM_UP, failure_of, texts, words, write_of};
use crate::findings::{ClientError, Failure, LostJobs, Write};

/// Together more than two workers of a proxy hold while they wait for replicas.
const LARGE_JOBS: usize = 40;
const LARGE_JOB_BYTES: usize = 4 << 20;

/// What one client has done with a queue.
#[derive(Default)]
struct Queue {
    key: String,
    jobs: usize,
    pushed: BTreeMap<usize, Write>,
    received: Vec<String>,
    failed_pops: Vec<ClientError>,
}

impl Queue {
    fn push(&mut self, client: &mut Client<'_>, count: usize) {
        let jobs = self.jobs..self.jobs + count;
        self.jobs += count;
        let line =
            jobs.clone().fold(format!("RPUSH {}", self.key), |line, job| format!("{line} {job}"));
        let sent = SystemTime::now();
        if client.send_lines(&line).is_ok() {
            self.pushed.extend(jobs.map(|job| (job, write_of(&self.key, job, sent))));
        }
    }

    /// False if the queue is empty.
    fn pop(&mut self, client: &mut Client<'_>, is_half_closing: bool) -> bool {
        let line = format!("BLPOP {} 0.05", self.key);
        let sent = SystemTime::now();
        match if is_half_closing { send_and_close(client, &line) } else { client.send_lines(&line) }
        {
            Ok(reply) if reply.is_empty() => return false,
            Ok(reply) => self.received.push(reply[1].clone()),
            Err(Failure::NotExecuted) => {}
            Err(failure) => {
                self.failed_pops.push(client.error(&[words(&line)], sent, &format!("{failure:?}")));
            }
        }
        true
    }

    fn finish(mut self, client: &mut Client<'_>) {
        self.received
            .extend(texts(&client.read(&[words(&format!("LRANGE {} 0 -1", self.key))])[0]));
        // A push with an unknown outcome may have been executed at any time.
        let jobs = self.received.iter().map(|job| job.parse().unwrap());
        let jobs = Vec::from_iter(jobs.filter(|job| self.pushed.contains_key(job)));
        for pair in jobs.windows(2).filter(|pair| pair[0] >= pair[1]) {
            let text = format!("jobs have arrived in the order {pair:?}");
            client.note_difference_since(self.pushed[&pair[1]].span.start, &self.key, &text);
        }
        jobs.iter().for_each(|job| drop(self.pushed.remove(job)));
        let pushes = self.pushed.into_values().collect();
        client.findings().lost_jobs.push(LostJobs { pushes, failed_pops: self.failed_pops });
    }
}

/// Fills and empties a queue in turn.
pub(super) fn use_queue(client: &mut Client<'_>, is_half_closing: bool) {
    let mut queue = Queue { key: client.new_prefix(), ..Queue::default() };
    let mut steps = (0..40).cycle();
    while client.continues() {
        if steps.next() < Some(19) {
            queue.push(client, 1);
        } else {
            queue.pop(client, is_half_closing);
        }
    }
    queue.finish(client);
}

/// Each proxy has a worker for each group, so every fault meets a pop.
pub(super) fn work_everywhere(client: &mut Client<'_>) {
    std::thread::scope(|scope| {
        for proxy in 0..client.shared.entrances.len() {
            for key in client.prefixes_of_groups() {
                let mut worker = client.companion(Some(proxy));
                scope.spawn(move || {
                    let mut queue = Queue { key, ..Queue::default() };
                    while worker.continues() {
                        if !queue.pop(&mut worker, false) {
                            queue.push(&mut worker, 100);
                        }
                        let_pass(Duration::from_millis(100));
                    }
                    queue.finish(&mut worker);
                });
            }
        }
        client.continues();
    });
}

/// Many workers of one proxy take a large job at the same time, soon after the first event.
pub(super) fn take_large_jobs(client: &mut Client<'_>) {
    let prefix = client.new_prefix();
    let keys = Vec::from_iter((0..LARGE_JOBS).map(|number| format!("{prefix}{number}")));
    let job = vec![b'j'; LARGE_JOB_BYTES];
    let push = [words(&format!("RPUSH {}", keys[0])), vec![job.clone()]].concat();
    let copies = keys[1..].iter().map(|key| words(&format!("COPY {} {key}", keys[0])));
    let sent = SystemTime::now();
    client.send(&Vec::from_iter([push].into_iter().chain(copies))).unwrap();
    let pushes = Vec::from_iter(keys.iter().map(|key| write_of(key, 0, sent)));
    client.only_proxy = Some(client.proxy);
    let mut workers = Vec::from_iter(keys.iter().map(|_| client.connect(false).unwrap()));
    client.continues();
    let_pass(3 * WARM_UP);
    let sent = SystemTime::now();
    for (worker, key) in workers.iter_mut().zip(&keys) {
        // After a failure, the reply is missing, too.
        let _ = worker.try_send(encode(&["LPOP", key]));
    }
    let mut open = Vec::new();
    for (mut worker, push) in workers.into_iter().zip(pushes) {
        match worker.try_read_reply().map(|reply| Value::read(&reply)) {
            Ok(Value::Bulk(Some(bytes))) => assert!(bytes == job, "Y-1: a large job has changed"),
            other => {
                open.push((client.error(&[words(&push.key)], sent, &format!("{other:?}")), push));
            }
        }
    }
    while client.continues() {}
    for (pop, push) in open {
        client.findings().errors.push(pop.clone());
        if client.read(&[words(&format!("DEL {}", push.key))]) == [Value::Number(0)] {
            client
                .findings()
                .lost_jobs
                .push(LostJobs { pushes: vec![push], failed_pops: vec![pop] });
        }
    }
}

/// Closes the sending side after a request, like a pipe into netcat. A blocking command may be withdrawn without a reply.
fn send_and_close(client: &mut Client<'_>, line: &str) -> Result<Vec<String>, Failure> {
    // An error of an earlier connection would be noted for the proxy of this one.
    client.conn = None;
    let mut conn = client.connect(false).map_err(|_| Failure::NotExecuted)?;
    conn.try_send(encode(&words(line))).map_err(|_| Failure::NotExecuted)?;
    let_pass(Duration::from_micros(client.random.below(1000)));
    let reply = conn.try_close_write().and_then(|()| conn.try_read_reply());
    let reply = Value::read(&reply.map_err(|_| Failure::Disconnected)?);
    failure_of(&reply).map_or(Ok(texts(&reply)), |(failure, _)| Err(failure))
}
