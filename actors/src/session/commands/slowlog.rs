//! SLOWLOG: the slow requests of this proxy, in the format of Redis.
//!
//! ```text
//! GET:        id, unix time, microseconds, [arguments], client address, client name
//! GET PARTS:  the same, then backend, microseconds in the queue, in the backend, until written
//! ```
//!
//! Without PARTS an entry has exactly the six elements of Redis: some client libraries read six
//! elements from the stream and would take a seventh for the next entry.
//! The entries are those of all workers.

use command::Args;

use super::{Call, parse_integer};
use crate::message::client_error::text;
use crate::session::reply_writer::ReplyWriter;
use crate::stats::slow_log::SlowRequest;

/// The number of entries that GET returns by default, as in Redis.
const COUNT_DEFAULT: usize = 10;

/// The error text of Redis for an invalid count.
const WRONG_COUNT: &str = "ERR count should be greater than or equal to -1";

/// The arguments of `SLOWLOG GET [count] [PARTS]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Options {
    count: usize,
    /// Whether entries include the parts of their time.
    has_parts: bool,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Self, &'static str> {
        let is_parts =
            |index| args.get(index).is_some_and(|word: &[u8]| word.eq_ignore_ascii_case(b"PARTS"));
        let (count, has_parts) = match args.len() {
            2 => return Ok(Self { count: COUNT_DEFAULT, has_parts: false }),
            3 if is_parts(2) => return Ok(Self { count: COUNT_DEFAULT, has_parts: true }),
            3 => (args.get(2), false),
            4 if is_parts(3) => (args.get(2), true),
            _ => return Err(text::SYNTAX),
        };
        let count = count.and_then(parse_integer).filter(|count| *count >= -1);
        // -1 selects all entries, and so does a count beyond the range of `usize`.
        let count = usize::try_from(count.ok_or(WRONG_COUNT)?).unwrap_or(usize::MAX);
        Ok(Self { count, has_parts })
    }
}

pub(super) fn get(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    match Options::parse(call.args) {
        Ok(Options { count, has_parts }) => {
            call.ask_workers(call.links.workers.slow_requests(count), move |requests, reply| {
                write_requests(&requests, has_parts, reply);
            });
        }
        Err(error) => reply.error(error),
    }
}

pub(super) fn len(call: &mut Call<'_>) {
    // Each worker keeps up to `count_max` entries, and GET returns the newest `count_max` of all workers.
    let count_max = call.worker.shared.thresholds.slow_log_len();
    let counts = call.links.workers.ask(|worker| worker.slow_log().len());
    call.ask_workers(counts, move |counts, reply| {
        reply.unsigned(counts.into_iter().sum::<usize>().min(count_max) as u64);
    });
}

pub(super) fn reset(call: &mut Call<'_>) {
    let done = call.links.workers.ask(|worker| worker.slow_log().reset());
    call.ask_workers(done, |_, reply| reply.ok());
}

fn write_requests(requests: &[SlowRequest], has_parts: bool, reply: &mut ReplyWriter<'_>) {
    reply.array(requests.len());
    for request in requests {
        write_request(request, has_parts, reply);
    }
}

fn write_request(request: &SlowRequest, has_parts: bool, reply: &mut ReplyWriter<'_>) {
    let parts = request.parts;
    reply.array(if has_parts { 10 } else { 6 });
    reply.unsigned(request.id);
    reply.unsigned(request.unix_s);
    reply.integer(parts.total_us().into());
    reply.array(request.argv.len());
    for arg in &request.argv {
        reply.bulk(arg);
    }
    reply.display(request.peer);
    reply.bulk(request.client_name.as_bytes());
    if has_parts {
        reply.bulk(request.backend.as_ref().map_or("", |addr| addr.as_str()).as_bytes());
        reply.integer(parts.queue_us.into());
        reply.integer(parts.backend_us.into());
        reply.integer(parts.write_us.into());
    }
}

#[cfg(test)]
mod tests {
    use command::Protocol;
    use resp::request::{RequestFramer, RequestLimits};

    use super::*;
    use crate::session::reply_writer::written;
    use crate::stats::slow_log::Parts;

    #[track_caller]
    fn check(request: &str, expected: Result<(usize, bool), &'static str>) {
        let words: Vec<_> = request.split(' ').map(str::as_bytes).collect();
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(&mut frame, &words);
        RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
        let options = Options::parse(&Args::new(&frame, &spans));
        assert_eq!(
            options.map(|options| (options.count, options.has_parts)),
            expected,
            "{request}"
        );
    }

    #[test]
    fn get_accepts_a_count_and_parts() {
        check("SLOWLOG GET", Ok((10, false)));
        check("SLOWLOG GET 3", Ok((3, false)));
        check("SLOWLOG GET -1", Ok((usize::MAX, false)));
        check("SLOWLOG GET parts", Ok((10, true)));
        check("SLOWLOG GET 0 PARTS", Ok((0, true)));
        check("SLOWLOG GET -2", Err(WRONG_COUNT));
        check("SLOWLOG GET x", Err(WRONG_COUNT));
        check("SLOWLOG GET 3 x", Err(text::SYNTAX));
        check("SLOWLOG GET 3 PARTS x", Err(text::SYNTAX));
    }

    #[test]
    fn an_entry_has_six_elements_as_in_redis_and_ten_with_parts() {
        let request = SlowRequest {
            id: 7,
            unix_s: 1_700_000_000,
            parts: Parts { queue_us: 1, backend_us: 20, write_us: 300 },
            argv: vec![b"GET".to_vec(), b"k".to_vec()],
            peer: ([127, 0, 0, 1], 9).into(),
            client_name: "app".to_owned(),
            backend: "h:1".parse().ok(),
        };
        let common = ":7\r\n:1700000000\r\n:321\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\
                      $11\r\n127.0.0.1:9\r\n$3\r\napp\r\n";
        let written = |requests: &[SlowRequest], has_parts| {
            written(Protocol::Resp2, |reply| write_requests(requests, has_parts, reply))
        };
        let reply = |has_parts| written(std::slice::from_ref(&request), has_parts);
        assert_eq!(reply(false), format!("*1\r\n*6\r\n{common}"));
        assert_eq!(reply(true), format!("*1\r\n*10\r\n{common}$3\r\nh:1\r\n:1\r\n:20\r\n:300\r\n"));
        assert_eq!(written(&[], true), "*0\r\n");
    }
}
