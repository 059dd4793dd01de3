//! The keys with the most requests: HOTKEYS, the admin API, and redis-cli.

use std::process::Command;

use integration::AdminClient;
use integration::groups::Group;
use integration::raw_client::encode;
use integration::value::Value;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer, TwoGroups};

/// 300 reads of a key on the first server, 200 writes of one on the second, and others.
///
/// They are one pipeline. One by one, a busy machine could spread them over more time than the rates cover.
fn use_keys(client: &mut RawClient) -> [String; 2] {
    let [read, written] = [Group::One.key("read"), Group::Two.key("written")];
    let mut requests = vec![encode(&["SET", &read, &"v".repeat(1000)])];
    for number in 0..300 {
        requests.push(encode(&["GET", &read]));
        if number < 200 {
            requests.push(encode(&["INCR", &written]));
        }
        if number % 10 == 0 {
            requests.push(encode(&["MGET", &read, &written, &format!("other:{number}")]));
        }
    }
    client.send(requests.concat());
    client.read_replies(requests.len());
    [read, written]
}

#[test]
fn the_bytes_of_all_keys_of_a_pipeline_are_measured() {
    let groups = TwoGroups::start();
    let mut client = groups.client();
    client.text(&["SET", "big", &"v".repeat(1000)]);
    for _ in 0..100 {
        client.send("GET a\r\nINCR b\r\nGET big\r\nGET big\r\n");
        client.read_replies(4);
    }
    client.text(&["HELLO", "3"]);
    let reply = client.text(&["HOTKEYS", "1"]);
    let rate = |name: &str| {
        let value = reply.lines().skip_while(|line| *line != name).nth(1).expect("a field");
        value.trim_start_matches(',').parse::<f64>().expect("a number")
    };
    let bytes = rate("bytes_per_second") / rate("requests_per_second");
    assert!((1000.0..1100.0).contains(&bytes), "{reply}");
}

#[test]
fn a_period_can_be_recorded_as_in_redis_8() {
    let groups = TwoGroups::start();
    let mut client = groups.client();
    let start = ["HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "COUNT", "2"];
    assert_eq!(client.text(&["HOTKEYS", "GET"]), "$-1\r\n");
    assert_eq!(client.text(&start), "+OK\r\n");
    assert!(client.text(&start).starts_with("-ERR hotkey tracking session already in progress"));
    let [read, _] = use_keys(&mut client);
    let Value::Array(nodes) = Value::read(&client.command(&["HOTKEYS", "GET"])) else {
        panic!("no array");
    };
    let [Value::Array(fields)] = &nodes[..] else { panic!("{nodes:?}") };
    let bulk = |text: &str| Value::Bulk(Some(text.as_bytes().to_vec()));
    let field = |name: &str| {
        let pair = fields.chunks(2).find(|pair| pair[0] == bulk(name));
        pair.unwrap_or_else(|| panic!("no {name} in {fields:?}"))[1].clone()
    };
    assert_eq!(field("tracking-active"), Value::Number(1));
    let Value::Array(by_bytes) = field("by-net-bytes") else { panic!("{fields:?}") };
    assert_eq!((by_bytes.len(), &by_bytes[0]), (4, &bulk(&read)));
    assert!(
        client.text(&["HOTKEYS", "RESET"]).starts_with("-ERR hotkey tracking session in progress")
    );
    assert_eq!(client.text(&["HOTKEYS", "STOP"]), "+OK\r\n");
    assert_eq!(client.text(&["HOTKEYS", "RESET"]), "+OK\r\n");
    assert_eq!(client.text(&["HOTKEYS", "GET"]), "$-1\r\n");
    assert!(client.text(&["HOTKEYS", "HELP"]).contains("SAMPLE"));
    for (request, expected) in [
        (["HOTKEYS", "STOP", "x"], "-ERR wrong number of arguments for 'hotkeys|stop' command\r\n"),
        (["HOTKEYS", "x", "y"], "-ERR unknown subcommand 'x'. Try HOTKEYS HELP.\r\n"),
        (["HOTKEYS", "START", "x"], "-ERR METRICS parameter is required\r\n"),
    ] {
        assert_eq!(client.text(&request), expected);
    }
}

#[test]
fn a_recording_has_exactly_the_requests_of_its_period() {
    let groups = TwoGroups::start();
    let mut client = groups.client();
    let [one, two] = [Group::One.key("x"), Group::Two.key("y")];
    let mget = encode(&["MGET", &one, &two]);
    let start = ["HOTKEYS", "START", "METRICS", "1", "NET"];
    client.send([encode(&["GET", "before"]).repeat(20), encode(&start), mget.repeat(20)].concat());
    client.send([encode(&["HOTKEYS", "STOP"]), encode(&["GET", "after"]).repeat(20)].concat());
    client.read_replies(62);
    let report = client.text(&["HOTKEYS", "GET"]);
    assert!(!report.contains("before") && !report.contains("after"), "{report}");
    // Each server has replied with an array of nil.
    let bytes = 20 * usize::midpoint(mget.len(), 2 * "*1\r\n$-1\r\n".len());
    for key in [&one, &two] {
        assert!(report.contains(&format!("\n{key}\r\n:{bytes}\r\n")), "{bytes}: {report}");
    }

    client.text(&[&start[..], &["DURATION", "1"]].concat());
    client.text(&["GET", "during"]);
    let report = wait_until("the duration is over", DEADLINE, || {
        let report = client.text(&["HOTKEYS", "GET"]);
        if report.contains("tracking-active\r\n:0") { Ok(report) } else { Err(report) }
    });
    assert!(report.contains("during"), "{report}");
}

#[test]
fn keys_of_transactions_and_blocking_commands_count() {
    let groups = TwoGroups::start();
    let mut client = groups.client();
    let requests = [
        &["INCR", "queued"][..],
        &["BLPOP", "list", "0"],
        &["WATCH", "watched"],
        &["GET", "plain"],
    ];
    let [queued, pop, watch, get] = requests.map(encode);
    client.text(&[&["RPUSH", "list"][..], &["x"; 20]].concat());
    client.text(&["HOTKEYS", "START", "METRICS", "1", "NET"]);
    let [multi, exec] = [["MULTI"], ["EXEC"]].map(|request| encode(&request));
    let round = [&get[..], &multi, &queued, &exec, &pop, &watch, &encode(&["UNWATCH"])];
    client.send(round.concat().repeat(20));
    client.read_replies(20 * round.len());
    client.text(&["HOTKEYS", "STOP"]);
    let report = client.text(&["HOTKEYS", "GET"]);
    for (key, bytes) in [
        ("queued", queued.len()),
        ("list", pop.len() + encode(&["list", "x"]).len()),
        ("watched", watch.len() + "+OK\r\n".len()),
        ("plain", get.len() + "$-1\r\n".len()),
    ] {
        assert!(report.contains(&format!("\n{key}\r\n:{}\r\n", 20 * bytes)), "{key}: {report}");
    }
    let mut admin = AdminClient::anonymous(groups.proxy.admin_addr());
    let listed = admin.get("/keyway/hotkeys").json().to_string();
    assert_eq!(listed.matches("\"writes_per_second\":0.0").count(), 2, "GET and WATCH: {listed}");
}

#[test]
fn hotkeys_can_be_part_of_a_transaction() {
    let servers = [RedisServer::start(), RedisServer::start()];
    for count in 1..=2 {
        let proxy = KeywayProxy::options().over(&servers[..count]).start();
        let mut client = proxy.client();
        client.send("MULTI\r\nHOTKEYS 0\r\nGET a\r\nEXEC\r\n");
        assert_eq!(client.read_replies(4), b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n*0\r\n$-1\r\n");
        client.send(
            "MULTI\r\nHOTKEYS START METRICS 1 NET\r\nHOTKEYS STOP\r\nHOTKEYS RESET\r\nEXEC\r\n",
        );
        assert!(client.read_replies(5).ends_with(b"*3\r\n+OK\r\n+OK\r\n+OK\r\n"));
        assert_eq!(client.text(&["HOTKEYS", "GET"]), "$-1\r\n", "RESET has run last");
    }
}

#[test]
fn redis_cli_finds_hot_keys() {
    let groups = TwoGroups::start();
    for group in Group::BOTH {
        let set = ["CONFIG", "SET", "maxmemory-policy", "allkeys-lfu"];
        assert_eq!(groups.primary(group).client().text(&set), "+OK\r\n");
    }
    let [read, _] = use_keys(&mut groups.client());
    let port = groups.proxy.addr().port().to_string();
    let output = Command::new("redis-cli").args(["-p", &port, "--hotkeys"]).output();
    let text = String::from_utf8_lossy(&output.expect("run redis-cli").stdout).into_owned();
    assert!(text.contains("hot key found with counter") && text.contains(&read), "{text}");
}

mod smoke {
    use super::*;

    #[test]
    fn the_hottest_keys_come_first() {
        let groups = TwoGroups::start();
        let mut client = groups.client();
        client.text(&["HELLO", "3"]);
        let [read, written] = use_keys(&mut client);
        let reply = client.text(&["HOTKEYS", "2"]);
        let lines: Vec<&str> = reply.lines().collect();
        let value_of = |name: &str, from: usize| {
            let found = lines.iter().skip(from).position(|line| *line == name);
            lines[from + found.expect("a field") + 1].trim_start_matches([',', ':'])
        };
        let second = lines.iter().rposition(|line| *line == "key").expect("two keys");
        assert_eq!((lines[5], lines[second + 2]), (&*read, &*written), "{reply}");
        // The rates are those since the start, so only their relation is known.
        let rate = |name: &str, from| value_of(name, from).parse::<f64>().expect("a number");
        let reads = rate("reads_per_second", 0) / rate("requests_per_second", 0);
        let writes = rate("writes_per_second", second) / rate("requests_per_second", second);
        assert!((0.99..1.0).contains(&reads), "330 of 331: {reply}");
        assert!((0.84..0.9).contains(&writes), "200 of 230: {reply}");
        let bytes = rate("bytes_per_second", 0) / rate("requests_per_second", 0);
        assert!((900.0..1200.0).contains(&bytes), "{reply}");
        let server = groups.primary(Group::Two).addr().to_string();
        assert!(
            reply.ends_with(&format!("server\r\n${}\r\n{server}\r\n", server.len())),
            "{reply}"
        );
        let mut admin = AdminClient::anonymous(groups.proxy.admin_addr());
        let page = admin.get("/keyway/hotkeys?n=1&window=60").text();
        assert!(page.contains(&read) && !page.contains(&written), "{page}");
        assert_eq!(admin.get("/keyway/hotkeys?window=5").status, 400);
        assert_eq!(admin.get("/keyway/hotkeys?count=5").status, 400);
    }
}
