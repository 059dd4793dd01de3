//! No client and no server can hurt the others (Z-1 to Z-3). `bench --neighbours` measures the latencies.

use std::collections::VecDeque;
use std::time::Duration;

use integration::groups::Group;
use integration::raw_client::encode;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayProxy, RawClient, RedisServer, TwoGroups, wait_until};

const MB: usize = 1024 * 1024;

const DISPLACED: &str =
    "clients that wait for a slow server are closed, because new clients need their places";

/// The numbers `:1` to `:last`, as replies.
fn counted(first: usize, last: usize) -> Vec<u8> {
    (first..=last).flat_map(|number| format!(":{number}\r\n").into_bytes()).collect()
}

/// Waits until a server has blocked so many connections.
fn wait_blocked(server: &RedisServer, conns: &str) {
    wait_until("the server has blocked the requests", DEADLINE, || {
        let blocked = server.info("clients", "blocked_clients");
        (blocked.as_deref() == Some(conns)).then_some(()).ok_or(blocked)
    });
}

/// Sends deep pipelines for a key of this server until the worker uses its bulk connection.
fn open_bulk_conns(proxy: &KeywayProxy, server: &RedisServer, key: &str) {
    let (mut light, mut heavy) = (proxy.client(), proxy.client());
    wait_until("the bulk connection is in use", DEADLINE, || {
        heavy.send(encode(&["DEL", key]).repeat(1000));
        heavy.read_replies(1000);
        light.command(&["DEL", key]);
        let conns = server.client().text(&["CLIENT", "LIST"]);
        (conns.matches("cmd=del").count() == 2).then_some(()).ok_or(conns)
    });
}

/// A paused write blocks its connection. So the read only gets a reply if it uses another one.
fn check_read_passes(heavy_requests: &[u8], replies: usize) {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let (mut light, mut heavy) = (proxy.client(), proxy.client());
    assert_eq!(light.text(&["SET", "light", "1"]), "+OK\r\n");
    wait_until("the heavy client has another connection", DEADLINE, || {
        heavy.send(heavy_requests);
        heavy.read_replies(replies);
        let conns = server.client().text(&["CLIENT", "LIST"]);
        (conns.matches("cmd=set").count() == 2).then_some(()).ok_or(conns)
    });

    assert_eq!(server.client().text(&["CLIENT", "PAUSE", "600000", "WRITE"]), "+OK\r\n");
    heavy.send(heavy_requests);
    wait_blocked(&server, "1");
    assert_eq!(light.text(&["GET", "light"]), "$1\r\n1\r\n");
    assert_eq!(server.client().text(&["CLIENT", "UNPAUSE"]), "+OK\r\n");
    assert_eq!(heavy.read_replies(replies), b"+OK\r\n".repeat(replies));
}

#[test]
fn a_light_request_does_not_wait_behind_a_large_value() {
    check_read_passes(&encode(&["SET", "heavy", &"x".repeat(5 * MB)]), 1);
}

#[test]
fn requests_keep_their_order_while_their_session_changes_its_connection() {
    let groups = TwoGroups::with(KeywayProxy::options().workers(1));
    let increment = encode(&["INCR", &Group::One.key("count")]);
    open_bulk_conns(&groups.proxy, &groups.one, &Group::One.key("other"));
    let mut client = groups.client();
    let mut count = 0;
    for _ in 0..30 {
        // The small piece is in flight when the large one arrives.
        for depth in [100, 3000] {
            client.send(increment.repeat(depth));
        }
        assert!(client.read_replies(3100) == counted(count + 1, count + 3100));
        count += 3100;
        for _ in 0..10 {
            client.send(&increment);
            count += 1;
            assert_eq!(client.read_reply(), counted(count, count));
        }
    }
}

#[test]
fn a_session_that_cannot_change_its_connection_still_reads_its_whole_window() {
    let mut groups = TwoGroups::with(KeywayProxy::options().workers(1));
    let increment = encode(&["INCR", &Group::One.key("count")]);
    let (mut client, mut operator) = (groups.client(), groups.client());
    assert_eq!(client.text(&["INCR", &Group::One.key("count")]), ":1\r\n");
    open_bulk_conns(&groups.proxy, &groups.one, &Group::One.key("other"));
    let mut wait_taken = |requests: usize| {
        wait_until("the proxy has taken the requests", DEADLINE, || {
            let stats = operator.text(&["INFO", "commandstats"]);
            stats.contains(&format!("cmdstat_incr:calls={requests},")).then_some(()).ok_or(stats)
        });
    };
    groups.one.freeze();
    client.send(increment.repeat(100));
    wait_taken(101);
    client.send(increment.repeat(3000));
    wait_taken(3101);
    groups.one.thaw();
    assert!(client.read_replies(3100) == counted(2, 3101));
}

/// Suspends the first server. Its clients connect at a rate, and leave after `patience`. Meanwhile each new client of the second server
/// has to get its reply.
fn check_new_clients_get_in(
    groups: &mut TwoGroups,
    per_second: u32,
    patience: Duration,
    length: Duration,
) {
    let (stalled, healthy) = (Group::One.key("key"), Group::Two.key("key"));
    assert_eq!(groups.client().text(&["GET", &stalled]), "$-1\r\n");
    groups.one.freeze();
    let end = Deadline::after(length);
    let mut waiting = VecDeque::new();
    let mut connected = 0;
    let mut skipped = 0.0;
    while end.remaining().is_some() {
        // If this process was held up, it makes up for at most 50 ms. A longer burst would have more than the rate, and
        // could take all places before any client has waited.
        let scheduled = end.elapsed().as_secs_f64() * f64::from(per_second);
        let behind = scheduled - f64::from(connected);
        skipped = f64::max(skipped, behind - f64::from(per_second) * 0.05);
        while f64::from(connected) < scheduled - skipped {
            let mut client = groups.client();
            client.send(encode(&["GET", &stalled]));
            waiting.push_back((Deadline::after(patience), client));
            connected += 1;
            if connected % 20 == 0 {
                assert_eq!(groups.client().text(&["GET", &healthy]), "$-1\r\n", "{connected}");
                break;
            }
        }
        while waiting.front().is_some_and(|(timeout, _)| timeout.remaining().is_none()) {
            waiting.pop_front();
        }
        let_pass(Duration::from_millis(1));
    }
    groups.proxy.wait_logged(DISPLACED);
    groups.one.thaw();
}

#[test]
fn clients_that_wait_for_a_stalled_server_keep_only_a_share_of_the_places() {
    let options = KeywayProxy::options()
        .without_timeouts()
        .config("proxy_max_clients = 40")
        .allow_log(DISPLACED);
    let mut groups = TwoGroups::with(options.workers(1));
    let (stalled, healthy) = (Group::One.key("key"), Group::Two.key("key"));
    let mut blocked = groups.client();
    blocked.send(encode(&["BLPOP", &Group::Two.key("queue"), "0"]));
    wait_blocked(&groups.two, "1");
    groups.one.freeze();
    let mut waiting = Vec::from_iter((0..39).map(|_| groups.client()));
    let requests = [
        encode(&["GET", &stalled]),
        encode(&["WATCH", &stalled]),
        encode(&["BLPOP", &stalled, "1"]),
    ];
    for (client, request) in waiting.iter_mut().zip(requests.iter().cycle()) {
        client.send(request);
    }

    let connect = || {
        let mut client = groups.client();
        let reply = client.try_command(&["GET", &healthy]);
        if reply.as_ref().is_ok_and(|reply| reply == b"$-1\r\n") { Ok(client) } else { Err(reply) }
    };
    let mut newcomers =
        Vec::from_iter((0..29).map(|_| wait_until("a client gets in", DEADLINE, connect)));
    assert!(connect().is_err(), "the last quarter of the places stays with the waiting clients");

    groups.one.thaw();
    let served = waiting.iter_mut().filter_map(|client| client.try_read_reply().ok());
    assert_eq!(served.count(), 10);
    assert_eq!(newcomers[0].text(&["RPUSH", &Group::Two.key("queue"), "job"]), ":1\r\n");
    assert!(blocked.read_reply().ends_with(b"job\r\n"));
}

#[test]
fn a_worker_gets_its_job_although_other_clients_hold_all_memory() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options()
        .config("proxy_max_offheap_size = '32mb'")
        .config("session_request_bytes_max = '32mb'")
        .config("session_bulk_bytes_max = '32mb'")
        .over([&server])
        .start();
    // Larger than the buffers of its socket, and than each of the other clients.
    let job = "j".repeat(24 * MB);
    assert_eq!(server.client().text(&["RPUSH", "queue", &job]), ":1\r\n");
    let mut others = Vec::from_iter((0..7).map(|_| proxy.client()));
    let _idle = Vec::from_iter((0..50).map(|_| proxy.client()));
    for other in &mut others {
        other.send(format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{}", 8 * MB, "x".repeat(4 * MB)));
    }
    let mut worker = proxy.client();
    worker.send(encode(&["LPOP", "queue"]));
    proxy.wait_logged("client closed because of a limit");
    assert_eq!(worker.read_reply().len(), job.len() + "$25165824\r\n\r\n".len());
}

/// The warning about an error for a blocking command.
const ENDS_WORKERS: &str = "ends the workers of Celery and RQ";

fn block(proxy: &KeywayProxy) -> RawClient {
    let mut client = proxy.client();
    client.send(encode(&["BLPOP", "queue", "0"]));
    client
}

#[test]
fn a_server_at_maxclients_is_known_not_to_have_got_the_command() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options()
        .allow_log("cannot open a connection for one client")
        .allow_log(ENDS_WORKERS)
        .over([&server])
        .start();
    let mut other = proxy.client();
    assert_eq!(other.text(&["GET", "key"]), "$-1\r\n");
    assert_eq!(server.client().text(&["CONFIG", "SET", "maxclients", "1"]), "+OK\r\n");
    let error = String::from_utf8(block(&proxy).read_reply()).unwrap();
    assert!(error.contains("the request was not sent"), "{error}");
    assert_eq!(other.text(&["GET", "key"]), "$-1\r\n");
}

#[test]
fn deep_pipelines_use_the_shared_connection_if_the_server_accepts_no_other() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).allow_log("backend").over([&server]).start();
    let mut client = proxy.client();
    assert_eq!(client.text(&["GET", "key"]), "$-1\r\n");
    let mut operator = server.client();
    assert_eq!(operator.text(&["CONFIG", "SET", "maxclients", "1"]), "+OK\r\n");
    wait_until("the server has refused some connections", DEADLINE, || {
        client.send(encode(&["SET", "key", "1"]).repeat(1000));
        assert!(client.read_replies(1000) == b"+OK\r\n".repeat(1000));
        assert_eq!(client.text(&["SET", "key", &"x".repeat(MB)]), "+OK\r\n");
        let stats = operator.text(&["INFO", "stats"]);
        let refused = stats.lines().find_map(|line| line.strip_prefix("rejected_connections:"));
        (refused.unwrap().parse::<u32>().unwrap() >= 6).then_some(()).ok_or(())
    });
}

#[test]
fn blocked_clients_leave_open_files_for_the_admin_api() {
    let server = RedisServer::start();
    let options = KeywayProxy::options().open_files_max(256).workers(1);
    let options = options
        .allow_log("too few open files")
        .allow_log("no open file left")
        .allow_log(ENDS_WORKERS);
    let proxy = options.over([&server]).start();
    let mut clients = Vec::from_iter((0..125).map(|_| proxy.client()));
    for client in &mut clients {
        assert_eq!(client.text(&["PING"]), "+PONG\r\n");
    }
    let mut last = clients.pop().unwrap();
    for client in &mut clients {
        client.send(encode(&["BLPOP", "queue", "0"]));
    }
    proxy.wait_logged("cannot open a connection for one client");
    assert!(last.text(&["BLPOP", "queue", "0"]).contains("the request was not sent"));
    assert_eq!(proxy.admin().get("/healthz").status, 200);
    assert_eq!(last.text(&["GET", "key"]), "$-1\r\n");
}

#[test]
fn a_pattern_of_config_get_does_not_wait_for_a_server_that_hangs() {
    let mut groups = TwoGroups::with(KeywayProxy::options().without_timeouts());
    assert!(groups.client().text(&["CONFIG", "GET", "*"]).contains("maxmemory-policy"));
    groups.one.freeze();
    let reply = groups.client().text(&["CONFIG", "GET", "*"]);
    assert!(reply.contains("maxclients") && !reply.contains("maxmemory-policy"), "{reply}");
    groups.one.thaw();
}

#[test]
fn only_the_first_subscriber_waits_for_a_server_that_hangs() {
    let mut groups = TwoGroups::with(KeywayProxy::options().workers(1).without_timeouts());
    let mut subscribers = Vec::from_iter((0..22).map(|_| groups.client()));
    assert!(subscribers[0].text(&["SUBSCRIBE", "early"]).ends_with(":1\r\n"));
    groups.one.freeze();
    // With five seconds each, they would need longer.
    let end = Deadline::after(DEADLINE);
    for (number, subscriber) in subscribers[1..].iter_mut().enumerate() {
        assert!(subscriber.text(&["SUBSCRIBE", &number.to_string()]).ends_with(":1\r\n"));
        assert!(end.remaining().is_some(), "subscriber {number} has waited");
    }
    groups.one.thaw();
}

mod smoke {
    use super::*;

    #[test]
    fn a_light_request_does_not_wait_behind_a_deep_pipeline() {
        check_read_passes(&encode(&["SET", "heavy", "1"]).repeat(5000), 5000);
    }

    #[test]
    fn clients_that_have_left_a_stalled_server_lock_nobody_out() {
        let options = KeywayProxy::options().config("proxy_max_clients = 200").allow_log(DISPLACED);
        let mut groups = TwoGroups::with(options);
        check_new_clients_get_in(
            &mut groups,
            100,
            Duration::from_millis(100),
            Duration::from_secs(4),
        );
    }
}

mod slow {
    use super::*;

    #[test]
    fn two_thousand_clients_per_second_time_out_for_a_minute_and_lock_nobody_out() {
        let mut groups =
            TwoGroups::with(KeywayProxy::options().allow_log(DISPLACED).allow_log("backend"));
        check_new_clients_get_in(
            &mut groups,
            2000,
            Duration::from_millis(250),
            Duration::from_mins(1),
        );
    }
}
