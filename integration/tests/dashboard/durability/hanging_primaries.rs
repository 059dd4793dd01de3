//! A primary that hangs has requests in flight. Its reads are repeated on the successor, and new requests wait unsent.

use std::time::Duration;

use integration::log::note_fault;
use integration::wait::let_pass;
use integration::{AdminClient, DEADLINE, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::Value;

use super::scene::{Scene, ask, tagged};
use super::short_outages::{EARLY, NO_TIMER, replies, wait_holds, wait_parked, wait_primary};

const LOST: &str = "-ERR backend connection was lost, the request may have been executed ";
const LONGEST_HOLD: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_HOLD", "30s");

/// Clearly longer than the silence after which requests wait.
const SILENCE: Duration = Duration::from_secs(2);

/// One worker, so that all clients share the connection that notices the silence.
fn start(variables: &[(&str, &str)], settings: &str) -> Scene {
    note_fault();
    let options = KeywayProxy::options().workers(1).config(settings);
    let servers = [RedisServer::options(), RedisServer::options()];
    let scene = Scene::with_variables("on", variables, options, servers);
    wait_holds(&scene, &scene.proxy);
    // The connections learn of the successor with their next tick.
    let_pass(Duration::from_millis(200));
    scene
}

fn stats(scene: &Scene) -> Value {
    AdminClient::connect(scene.proxy.admin_addr(), "").get("/keyway/stats").json()
}

fn wait_in_flight(scene: &Scene, count: u64) {
    let addr = scene.servers[0].addr().to_string();
    wait_until("the requests are in flight", DEADLINE, || {
        let backends = stats(scene)["backends"].clone();
        let own = backends.as_array().unwrap().iter().filter(|backend| backend["addr"] == addr);
        let sum: u64 = own.filter_map(|backend| backend["requests_in_flight"].as_u64()).sum();
        if sum >= count { Ok(()) } else { Err(backends) }
    });
}

/// A client whose replies are known to be small, so that no request waits for an earlier one.
fn known_client(scene: &Scene) -> RawClient {
    let mut client = scene.send("GET {x}old");
    client.read_reply();
    client
}

fn send(client: &mut RawClient, lines: &str) {
    client.send(tagged(lines).replace(';', "\r\n") + "\r\n");
}

#[test]
fn requests_outlast_a_failover_by_the_timer() {
    let mut scene = start(&[("KEYWAY_DASHBOARD_FAILOVER_AFTER", "4s"), LONGEST_HOLD], "");
    let mut worker = scene.send("BLPOP {x}none 0");
    wait_until("the pop is blocked", DEADLINE, || {
        scene.servers[0].info("clients", "blocked_clients").filter(|count| count == "1").ok_or(())
    });
    scene.servers[0].freeze();
    let in_flight = ["GET {x}old", "MULTI;GET {x}old;EXEC", "KEYS *old", "WATCH {x}old"];
    let [mut reader, mut transaction, mut lister, mut watcher] =
        in_flight.map(|lines| scene.send(lines));
    let_pass(SILENCE);
    let [mut writer, mut new_worker] =
        ["INCR {x}count", "BLPOP {x}list 0"].map(|lines| scene.send(lines));

    wait_primary(&scene, 1);
    assert_eq!(replies(&mut reader, 1), "$1 1 ");
    assert_eq!(replies(&mut transaction, 3), "+OK +QUEUED *1 $1 1 ");
    assert!(replies(&mut lister, 1).ends_with("old "));
    assert_eq!(replies(&mut watcher, 1), "+OK ");
    assert_eq!(replies(&mut writer, 1), ":1 ");
    assert!(replies(&mut new_worker, 1).ends_with("job "));
    worker.expect_closed();
}

#[test]
fn a_slow_primary_causes_no_error_after_the_hold_or_beyond_its_room() {
    for (variables, settings) in
        [(&[NO_TIMER][..], ""), (&[NO_TIMER, LONGEST_HOLD], "slot_parked_max = 10")]
    {
        let mut scene = start(variables, settings);
        let mut client = known_client(&scene);
        scene.servers[0].freeze();
        for _ in 0..40 {
            send(&mut client, "INCR {x}count");
            let_pass(Duration::from_millis(100));
        }
        scene.servers[0].thaw();
        let expected = String::from_iter((1..=40).map(|count| format!(":{count} ")));
        assert_eq!(replies(&mut client, 40), expected);
    }
}

#[test]
fn script_kill_does_not_wait_for_the_primary_that_the_script_blocks() {
    let scene = start(&[NO_TIMER, LONGEST_HOLD], "");
    assert_eq!(ask(scene.servers[0].client(), "CONFIG SET busy-reply-threshold 3000"), "+OK");
    let mut script = scene.proxy.client();
    script.send(tagged("EVAL 'while true do end' 1 {x}old\r\n"));
    let_pass(SILENCE);
    let mut held = scene.send("INCR {x}old");
    wait_parked(&scene, 1);
    let operator = scene.proxy.client().with_deadline(Duration::from_secs(20));
    assert_eq!(ask(operator, "SCRIPT KILL"), "+OK");
    assert!(replies(&mut script, 1).contains("killed"));
    assert_eq!(replies(&mut held, 1), ":2 ");
}

#[test]
fn the_error_of_a_worker_is_a_warning_that_names_the_setting() {
    let mut scene = start(&[NO_TIMER], "");
    scene.servers[0].kill();
    let reply = wait_until("the hold has ended", DEADLINE, || {
        scene.send("BLPOP {x}none 0").try_read_reply()
    });
    assert!(reply.starts_with(b"-ERR backend is down"), "{}", reply.escape_ascii());
    scene.wait("a warning", |product| product["warnings"].to_string().contains("server_failures"));
}

#[test]
fn a_cursor_is_not_repeated_on_the_successor() {
    let mut scene = start(&[NO_TIMER, EARLY, LONGEST_HOLD], "server_failures = 'disconnect'");
    scene.servers[0].freeze();
    let [mut beginning, mut continuing] =
        ["HSCAN {x}none 0", "HSCAN {x}none 12"].map(|lines| scene.send(lines));
    wait_in_flight(&scene, 2);
    scene.servers[0].kill();
    assert_eq!(replies(&mut beginning, 1), "*2 $1 0 *0 ");
    assert_eq!(replies(&mut continuing, 1), LOST);
}

mod smoke {
    use super::*;

    #[test]
    fn a_read_in_flight_is_repeated_before_later_requests_and_a_write_never() {
        let mut scene = start(&[NO_TIMER, EARLY, LONGEST_HOLD], "");
        let [mut reader, mut writer, mut watcher] = [(); 3].map(|()| known_client(&scene));
        send(&mut watcher, "WATCH {x}old");
        assert_eq!(replies(&mut watcher, 1), "+OK ");
        scene.servers[0].freeze();
        send(&mut writer, "GET {x}old;INCR {x}lost;PUBLISH {x}news 1;GET {x}lost");
        send(&mut reader, "GET {x}old");
        send(&mut watcher, "GET {x}old");
        wait_in_flight(&scene, 6);
        let_pass(SILENCE);
        send(&mut reader, "INCR {x}old");
        wait_parked(&scene, 1);

        scene.servers[0].kill();
        assert_eq!(replies(&mut reader, 2), "$1 1 :2 ");
        assert_eq!(replies(&mut writer, 4), LOST.repeat(3) + "$-1 ");
        assert_eq!(replies(&mut watcher, 1), LOST);
        assert_eq!(stats(&scene)["reads_repeated_total"], 2);
    }
}
