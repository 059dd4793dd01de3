//! Runs the script with clients that have selected RESP3.
//!
//! HELLO 2 in the script becomes HELLO 3, so only the requests after RESET use RESP2.

use integration::{RawClient, RedisServer};

use crate::check_relations;
use crate::script::{self, Step};
use crate::servers::{Servers, run, run_pipelined};

pub(crate) fn steps() -> Vec<Step> {
    let mut steps = script::steps();
    for step in &mut steps {
        if let Step::Case(case) = step
            && let [name, version, ..] = case.request.as_mut_slice()
            && name == b"HELLO"
            && version == b"2"
        {
            *version = b"3".to_vec();
        }
    }
    steps
}

pub(crate) fn with_resp3(mut client: RawClient) -> RawClient {
    assert!(client.text(&["HELLO", "3"]).starts_with('%'));
    client
}

fn check(servers: &Servers, steps: &[Step]) {
    let backends: Vec<_> = servers.backends.iter().collect();
    let expected = run(steps, &mut with_resp3(servers.single.client()), &[&servers.single]);
    let seen = run(steps, &mut with_resp3(servers.proxy.client()), &backends);
    check_relations(steps, &expected, &seen);
}

#[test]
fn every_command_gets_the_resp3_reply_of_a_single_server() {
    check(&Servers::start(), &steps());
}

#[test]
fn every_command_gets_the_resp3_reply_with_one_server() {
    check(&Servers::with(1, &RedisServer::options()), &steps());
}

/// Redis 5 and the servers of Codis do not know HELLO. The proxy converts their replies.
#[test]
fn every_command_gets_the_resp3_reply_of_servers_without_resp3() {
    let servers = Servers::with(3, &RedisServer::options().option("rename-command", "HELLO NONE"));
    let refused = servers.backends[0].client().text(&["HELLO", "3"]);
    assert!(refused.starts_with("-ERR unknown command"), "{refused}");
    // WAITAOF needs HELLO, which all servers with this command have.
    let mut steps = steps();
    steps.retain(|step| !matches!(step, Step::Case(case) if case.request[0] == b"WAITAOF"));
    check(&servers, &steps);
}

#[test]
fn every_command_gets_the_resp3_reply_in_one_pipeline() {
    let (steps, servers) = (steps(), Servers::start());
    let backends: Vec<_> = servers.backends.iter().collect();
    let expected = run(&steps, &mut with_resp3(servers.single.client()), &[&servers.single]);
    let seen = run_pipelined(&steps, &mut with_resp3(servers.proxy.client()), &backends);
    check_relations(&steps, &expected, &seen);
}
