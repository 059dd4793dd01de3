//! With `server_failures = "disconnect"`, a failed server looks like one Redis that restarts: LOADING, or a closed connection.
//!
//! Libraries then resend their pipeline, so a client keeps its errors if another request of it may have written.

use std::time::Duration;

use integration::groups::{Group, wait_reply};
use integration::proxy::ProxyOptions;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayProxy, RawClient, RedisServer, TwoGroups, wait_until};

const LOADING: &str = "-LOADING backend is down, the request was not sent ";
const DOWN: &str = "-ERR backend is down, the request was not sent ";
const LOST: &str = "-ERR backend connection was lost, the request may have been executed ";

fn options() -> ProxyOptions {
    KeywayProxy::options().workers(1).config("server_failures = 'disconnect'")
}

/// Sends requests in one write. `{live}` is a key of the first group, and `{dead}` one of the second.
fn send(client: &mut RawClient, lines: &str) {
    let lines = lines
        .replace("{live}", &Group::One.key("key"))
        .replace("{dead}", &Group::Two.key("key"))
        .replace(';', "\r\n");
    client.send(lines + "\r\n");
}

fn sent(groups: &TwoGroups, lines: &str) -> RawClient {
    let mut client = groups.client();
    send(&mut client, lines);
    client
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).expect("text").replace("\r\n", " ")
}

fn replies(client: &mut RawClient, count: usize) -> String {
    text(client.read_replies(count))
}

fn with_dead_server(options: ProxyOptions) -> TwoGroups {
    let mut groups = TwoGroups::with(options);
    groups.two.kill();
    wait_until("the proxy has lost the server", DEADLINE, || {
        let reply = replies(&mut sent(&groups, "GET {dead}"), 1);
        if reply.contains("not sent") || reply.contains("reset") { Ok(()) } else { Err(reply) }
    });
    groups
}

/// Lets the second server pause all writes, sends the requests of each client, and kills the server when it has them.
fn lose_server_with<const N: usize>(groups: &mut TwoGroups, clients: [&str; N]) -> [RawClient; N] {
    assert_eq!(replies(&mut sent(groups, "SET {dead} 1"), 1), "+OK ");
    assert_eq!(groups.two.client().text(&["CLIENT", "PAUSE", "600000", "WRITE"]), "+OK\r\n");
    let clients = clients.map(|lines| sent(groups, lines));
    // Each client has a write, and those with WATCH have their own connections.
    wait_until("the server has the writes", DEADLINE, || {
        let blocked = groups.two.info("clients", "blocked_clients");
        blocked.as_ref().filter(|count| *count != "0").map(drop).ok_or(blocked.clone())
    });
    assert_eq!(replies(&mut sent(groups, "EXISTS {live}"), 1).len(), 3);
    groups.two.kill();
    clients
}

#[test]
fn a_pipeline_keeps_its_errors_if_another_request_has_written() {
    let groups = with_dead_server(options());
    let mut client = groups.client();
    for (lines, expected) in [
        ("INCR {live};GET {dead}", format!(":1 {DOWN}")),
        ("GET {dead};INCR {live}", format!("{DOWN}:2 ")),
        ("INCR {live};BLPOP {dead} 0", format!(":3 {DOWN}")),
        ("BLPOP {dead} 0;INCR {live}", format!("{DOWN}:4 ")),
        ("GET {live};INCR {dead}", format!("$1 4 {LOADING}")),
    ] {
        send(&mut client, lines);
        assert_eq!(replies(&mut client, 2), expected, "{lines}");
    }

    send(&mut client, "MSET {live} 5 {dead} 5");
    assert!(replies(&mut client, 1).starts_with("-ERR "));
    send(&mut client, "MGET {live} {dead}");
    assert_eq!(replies(&mut client, 1), LOADING);
}

#[test]
fn the_loading_of_a_connected_server_repeats_no_write_either() {
    let mut groups = TwoGroups::with(options());
    groups.two.restart_with(|server| server.option("enable-debug-command", "yes"));
    wait_until("the proxy has connected again", DEADLINE, || {
        let reply = replies(&mut sent(&groups, "SET {dead} 1"), 1);
        if reply == "+OK " { Ok(()) } else { Err(reply) }
    });
    let mut operator = groups.two.client();
    let slowly = "CONFIG SET key-load-delay 100000 loading-process-events-interval-bytes 1024";
    send(
        &mut operator,
        &format!("{slowly};DEBUG POPULATE 1000 key 2000;CONFIG SET rdbcompression no"),
    );
    assert_eq!(replies(&mut operator, 3), "+OK +OK +OK ");
    send(&mut operator, "DEBUG RELOAD");
    wait_until("the server loads", DEADLINE, || {
        groups.two.info("persistence", "loading").filter(|loading| loading == "1").ok_or(())
    });
    assert_eq!(replies(&mut sent(&groups, "INCR {live};GET {dead}"), 2), format!(":1 {DOWN}"));
    assert_eq!(replies(&mut sent(&groups, "GET {live};INCR {dead}"), 2), format!("$1 1 {LOADING}"));
}

/// Sends pieces without a pause, each after the replies to the one before. `{long}` is a long value. Returns the last replies, or
/// nothing if the connection is closed instead.
fn last_replies(groups: &TwoGroups, pieces: &[&str]) -> String {
    wait_until("the pieces follow without a pause", DEADLINE, || {
        let mut client = groups.client();
        let pause = Deadline::after(Duration::from_millis(90));
        let (last, earlier) = pieces.split_last().expect("a piece");
        let lines = |piece: &str| piece.replace("{long}", &"v".repeat(6000));
        for piece in earlier {
            send(&mut client, &lines(piece));
            replies(&mut client, piece.split(';').count());
        }
        send(&mut client, &lines(last));
        client.close_write();
        let replies = text(client.read_to_close());
        pause.remaining().map(|_| replies).ok_or(())
    })
}

/// With hiredis, each long command of redis-py is a piece.
#[test]
fn the_pieces_of_a_long_pipeline_count_as_one() {
    let groups = with_dead_server(options());
    for pieces in [
        &["SET {live} {long};SET {live} 1", "GET {dead}"][..],
        &["SET {live} {long}", "GET {dead}"],
        &["SET {live} 1", "SET {dead} {long}"],
        &["SET {live} 1", "ECHO {long}", "GET {dead}"],
    ] {
        assert_eq!(last_replies(&groups, pieces), DOWN, "{pieces:?}");
    }

    let mut client = sent(&groups, &format!("SET {{live}} {}", "v".repeat(6000)));
    client.read_reply();
    let_pass(Duration::from_millis(200));
    send(&mut client, "GET {dead}");
    assert_eq!(replies(&mut client, 1), LOADING);
}

#[test]
fn short_pieces_and_transactions_stand_alone() {
    let groups = with_dead_server(options());
    for pieces in [
        ["SET {live} 1", "GET {dead}"],
        ["MULTI;SET {live} {long};EXEC", "GET {dead}"],
        ["SET {live} {long}", "MULTI;SET {dead} {long};EXEC"],
    ] {
        let replies = last_replies(&groups, &pieces);
        assert!(replies.ends_with(LOADING), "{pieces:?}: {replies}");
    }
}

#[test]
fn a_long_piece_after_loading_is_not_executed() {
    let groups = with_dead_server(options());
    assert_eq!(last_replies(&groups, &["GET {dead}", "SET {live} {long}"]), "");
    assert_eq!(last_replies(&groups, &["GET {dead}", "SET {live} 1"]), "+OK ");
}

#[test]
fn a_client_stays_if_it_would_repeat_another_write() {
    let mut groups = TwoGroups::with(options());
    let [mut client] = lose_server_with(&mut groups, ["INCR {live};INCR {dead}"]);
    assert_eq!(replies(&mut client, 2), format!(":1 {LOST}"));
    assert_eq!(client.text(&["PING"]), "+PONG\r\n");
}

#[test]
fn a_client_stays_if_it_would_repeat_its_transaction_without_watch() {
    let mut groups = TwoGroups::with(options());
    let [mut client] = lose_server_with(&mut groups, ["WATCH {dead};MULTI;INCR {dead};EXEC"]);
    assert_eq!(replies(&mut client, 4), format!("+OK +OK +QUEUED {LOST}"));
    assert_eq!(client.text(&["PING"]), "+PONG\r\n");
}

#[test]
fn after_a_time_limit_only_a_write_keeps_its_error() {
    let mut groups = TwoGroups::with(options().reply_timeout(Duration::from_secs(1)));
    wait_reply(&groups.proxy, &["SET", &Group::Two.key("key"), "1"], "+OK\r\n", DEADLINE);
    groups.two.freeze();
    let [mut reader, mut writer, mut worker] =
        ["GET {dead}", "INCR {dead}", "LPOP {dead}"].map(|line| sent(&groups, line));
    let late = "backend did not reply in time, the request may have been executed ";
    assert_eq!(replies(&mut reader, 1), format!("-LOADING {late}"));
    assert_eq!(replies(&mut writer, 1), format!("-ERR {late}"));
    assert_eq!(text(worker.read_to_close()), "");
}

#[test]
fn a_server_that_loads_its_data_causes_no_second_write() {
    let slowly = RedisServer::options()
        .option("key-load-delay", "100000")
        .option("loading-process-events-interval-bytes", "1024")
        .option("rdbcompression", "no");
    let mut servers = [RedisServer::start(), slowly.start()];
    let proxy = options().over(&servers).start();
    for number in 0..1000 {
        servers[1].client().command(&["SET", &number.to_string(), &"v".repeat(1024)]);
    }
    servers[1].client().command(&["SAVE"]);
    servers[1].restart();

    let mut client = proxy.client();
    for count in 1..=20 {
        let other = if count % 2 == 0 { "GET {dead}" } else { "BLPOP {dead} 0" };
        send(&mut client, &format!("INCR {{live}};{other}"));
        let received = replies(&mut client, 2);
        assert!(received.starts_with(&format!(":{count} -ERR ")), "{received}");
        let_pass(Duration::from_millis(50));
    }
}

#[test]
fn a_proxy_that_is_not_online_yet_looks_like_a_server_that_loads() {
    let proxy = options().start();
    assert_eq!(text(proxy.client().read_to_close()), "-LOADING router is not online ");
}

#[test]
fn the_dialects_of_other_proxies_keep_their_errors() {
    let groups = with_dead_server(options().config("compat = 'codis'"));
    let reply = replies(&mut sent(&groups, "GET {dead}"), 1);
    assert_eq!(reply, "-ERR handle response, backend conn reset ");
}

mod smoke {
    use super::*;

    #[test]
    fn a_request_that_was_not_sent_gets_loading() {
        let groups = with_dead_server(options());
        let mut client = groups.client();
        for line in ["GET {dead}", "INCR {dead}", "BLPOP {dead} 0", "WATCH {dead}", "DBSIZE"] {
            send(&mut client, line);
            assert_eq!(replies(&mut client, 1), LOADING, "{line}");
        }
        send(&mut client, "INCR {dead};INCR {dead}");
        assert_eq!(replies(&mut client, 2), LOADING.repeat(2));
        send(&mut client, "MULTI;INCR {dead};EXEC");
        assert_eq!(replies(&mut client, 3), format!("+OK +QUEUED {LOADING}"));
    }

    #[test]
    fn a_write_whose_server_is_lost_closes_the_connection_after_earlier_replies() {
        let mut groups = TwoGroups::with(options());
        let lines = ["GET {live};INCR {dead};GET {live}", "MULTI;INCR {dead};EXEC"];
        let [mut writer, mut transaction] = lose_server_with(&mut groups, lines);
        assert_eq!(text(writer.read_to_close()), "$-1 ");
        assert_eq!(text(transaction.read_to_close()), "+OK +QUEUED ");
    }
}
