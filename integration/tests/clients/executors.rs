//! Each executor of EXEC gives the result of a single server for the same transactions, also if the servers refuse writes.

use integration::random::Random;
use integration::{KeywayProxy, RawClient, RedisServer};

use crate::shared_transactions::{pipeline, wait_shared};

/// `#` is the beginning of a key.
const REQUESTS: [&str; 14] = [
    "INCR #n",
    "GET #n",
    "DEL #n #l",
    "RPUSH #l a b",
    "INCR #l",
    "BLPOP #l 0",
    "LRANGE #l 0 -1",
    "HSET #h f 1",
    "HGETALL #h",
    "ZINCRBY #z 1.5 m",
    "SETRANGE #s 40000 x",
    "GET #s",
    "MSET #n 7 #m 8",
    "SET #n",
];

/// What selects each executor: a request before MULTI, and the hash tags. Those of `split` are on two servers.
const EXECUTORS: [(&str, &str, [&str; 2]); 4] = [
    ("shared", "PING", ["xa", "xa"]),
    ("tracked", "CLIENT TRACKING ON OPTIN", ["xa", "xa"]),
    ("dedicated", "WATCH {xa}unused", ["xa", "xa"]),
    ("split", "PING", ["xa", "a"]),
];

/// The reply to EXEC. A server refuses a write instead of queueing it, and the proxy only learns that at EXEC.
fn execute(client: &mut RawClient, requests: &str) -> String {
    pipeline(client, requests);
    let reply = client.text(&["EXEC"]);
    if reply.starts_with("-EXECABORT") { "aborted".to_owned() } else { reply }
}

#[test]
fn all_executors_give_the_replies_of_a_server() {
    for (name, first, tags) in EXECUTORS {
        let mut servers = [(); 3].map(|()| RedisServer::start());
        let proxy = KeywayProxy::options()
            .workers(1)
            .config("cross_slot_transactions = 'split'")
            .over(&servers[1..])
            .start();
        let [mut direct, mut client] = [servers[0].client(), proxy.client()];
        wait_shared(&mut proxy.client(), &servers[1], "xa");
        for seed in 0..120 {
            let (mut random, mut requests) =
                (Random::new(seed), format!("HELLO {}, {first}, MULTI", 3 - seed / 60));
            for index in 0..2 + usize::from(random.below(2) == 0) * 3 {
                requests += &format!(
                    ", {}",
                    random
                        .pick(&REQUESTS)
                        .replace('#', &format!("{{{}}}{}", tags[index % 2], index % 2))
                );
            }
            for server in &mut servers {
                server.configure("maxmemory", if seed % 10 == 3 { "1" } else { "0" });
                server.configure("min-replicas-to-write", if seed % 10 == 6 { "1" } else { "0" });
            }
            let [ours, theirs] =
                [&mut client, &mut direct].map(|client| execute(client, &requests));
            assert!(ours == theirs, "{name}: {requests}: {ours:.300} instead of {theirs:.300}");
        }
        // The last command of each connection shows which one has run a transaction.
        pipeline(&mut proxy.client(), "TYPE xa");
        execute(&mut client, &format!("{first}, MULTI, GET {{{}}}, GET {{{}}}", tags[0], tags[1]));
        let list = servers[1].client().text(&["CLIENT", "LIST"]);
        let is_tracked =
            list.lines().any(|line| line.contains("cmd=exec") && line.contains("flags=t"));
        assert_eq!(
            (is_tracked, servers[2].calls("exec") > 0),
            (name == "tracked", name == "split"),
            "{name}: {list}"
        );
        assert_eq!(list.contains("cmd=type"), name != "shared", "{name}: {list}");
    }
}
