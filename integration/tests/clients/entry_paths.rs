//! The fast path of a session gives the same replies and counts as its stages.
//!
//! Two proxies get the same random pipelines. One has a client that uses MONITOR, so no request takes its fast path.

use integration::random::Random;
use integration::raw_client::encode;
use integration::{KeywayProxy, RedisServer};

/// Requests that can take the fast path. `#` is a small number.
const PLAIN: [&str; 9] = [
    "SET k# LONG",
    "STRLEN k#",
    "GETSET k# LONG",
    "GET k#",
    "GET k#",
    "SET k# #",
    "INCR k#",
    "LPUSH k# 1",
    "GET secret",
];

/// Requests that change what the stages do with later ones, and others that need a stage.
const OTHERS: [&str; 22] = [
    "AUTH password",
    "AUTH password",
    "AUTH reader word",
    "AUTH writer word",
    "EVAL return(1) 1 k#",
    "RESET",
    "MULTI",
    "EXEC",
    "DISCARD",
    "CLIENT REPLY OFF",
    "CLIENT REPLY SKIP",
    "CLIENT REPLY ON",
    "SUBSCRIBE news",
    "UNSUBSCRIBE",
    "SELECT #",
    "WATCH k#",
    "CLIENT TRACKING ON OPTIN",
    "CLIENT CACHING YES",
    "MGET k# other",
    "GET",
    "GET k# more",
    "PING",
];

/// Features that the fast path has to apply, too. The rule gives most keys one slot.
const FEATURES: [&str; 3] =
    ["compression = 'zstd'", "user_max_requests = 'writer=2000,reader=2000'", "placement = ['k*']"];

fn pipeline(random: &mut Random) -> Vec<String> {
    let mut requests = vec!["AUTH password".to_owned()];
    for _ in 0..random.below(40) {
        let request =
            if random.below(3) == 0 { *random.pick(&OTHERS) } else { *random.pick(&PLAIN) };
        requests.push(
            request
                .replace('#', &random.below(3).to_string())
                .replace("LONG", &"long".repeat(1000)),
        );
    }
    requests.push("QUIT".to_owned());
    requests
}

fn replies(proxy: &KeywayProxy, requests: &[String]) -> String {
    let frames = requests.iter().flat_map(|text| encode(&Vec::from_iter(text.split(' '))));
    let mut client = proxy.client();
    client.send(Vec::from_iter(frames));
    String::from_utf8_lossy(&client.read_to_close()).into_owned()
}

/// The calls, refusals and errors of the commands of the pipelines, without their times.
fn counts(proxy: &KeywayProxy) -> Vec<String> {
    let info = replies(
        proxy,
        &["AUTH password", "INFO commandstats errorstats", "QUIT"].map(str::to_owned),
    );
    let lines = info.lines().filter(|line| line.contains("stat_") && !line.contains("monitor"));
    lines.map(|line| line.split(',').filter(|field| !field.starts_with("usec")).collect()).collect()
}

/// The values as the servers have them, and how many writes each has got.
fn stored(servers: &[RedisServer]) -> Vec<(Vec<u8>, u64)> {
    servers
        .iter()
        .map(|it| (it.client().command(&["MGET", "k0", "k1", "k2"]), it.calls("set")))
        .collect()
}

#[test]
fn both_paths_give_the_same_replies_and_counts() {
    let users = tempfile::NamedTempFile::new().expect("make a file");
    let rules = "user writer on >word %W~k* %R~k1 +@all -incr";
    std::fs::write(users.path(), rules).expect("write the users");
    let all = FEATURES.join("\n");
    let settings = FEATURES.into_iter().chain([&all, ""]).map(|features| ("redis", features));
    for (dialect, features) in settings.chain([("codis", "")]) {
        let count = 1 + usize::from(features.contains("placement"));
        let servers = [(); 2].map(|()| Vec::from_iter((0..count).map(|_| RedisServer::start())));
        let [fast, staged] = servers.each_ref().map(|servers| {
            let user =
                ["ACL", "SETUSER", "reader", "on", ">word", "~k*", "+@read", "+@transaction"];
            servers.iter().for_each(|server| assert_eq!(server.client().text(&user), "+OK\r\n"));
            let options = KeywayProxy::options()
                .over(servers)
                .config(features)
                .workers(1)
                .config(&format!("compat = \"{dialect}\""));
            options
                .config("session_auth = \"password\"")
                .config("session_acl_users = true")
                .config(&format!("acl_file = \"{}\"", users.path().display()))
                .config("operator_commands = true")
                // A client that tracks keys has its own connection, which ends with it.
                .allow_log("backend connection closed with requests in flight")
                .start()
        });
        let _monitor = [(&fast, "PING"), (&staged, "MONITOR")].map(|(proxy, request)| {
            let mut client = proxy.client();
            assert_eq!(client.text(&["AUTH", "password"]), "+OK\r\n");
            let reply = client.text(&[request]);
            assert!(reply.starts_with('+'), "{reply}");
            client
        });
        for seed in 0..150 {
            let requests = pipeline(&mut Random::new(seed));
            assert_eq!(
                replies(&fast, &requests),
                replies(&staged, &requests),
                "{dialect}, {features}: seed {seed}"
            );
        }
        assert_eq!(stored(&servers[0]), stored(&servers[1]), "{features}");
        // In the other dialect, the argument of INFO is a server.
        if dialect != "redis" {
            continue;
        }
        // Now both have had one PING.
        replies(&staged, &["AUTH password", "PING", "QUIT"].map(str::to_owned));
        replies(&fast, &["AUTH password", "QUIT"].map(str::to_owned));
        let counts = [&fast, &staged].map(counts);
        assert!(counts[0].iter().any(|line| line.starts_with("cmdstat_get:")), "{counts:?}");
        assert_eq!(counts[0], counts[1]);
    }
}
