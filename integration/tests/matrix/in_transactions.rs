//! Runs each request of the script as a transaction of its own: MULTI, the request, EXEC.
//!
//! The proxy refuses some requests in a transaction that a single server accepts. [`DIFFERENCES`] lists
//! them. The script continues with the same request outside of a transaction, so that both sides have the
//! same data.

use command::{
    AllServersCommand, Command, CommandTable, LocalCommand, Policy, PubSubCommand, TrackingCommand,
};
use integration::raw_client::encode;
use integration::{RawClient, RedisServer};

use crate::relation::Relation;
use crate::script::{self, Request, Step};
use crate::servers::{Servers, check_none, difference, is_redis7, prepare};
use crate::{called, resp3, table};

/// An error that the proxy may return instead of `QUEUED`.
struct Difference {
    error: &'static str,
    /// Why it cannot work as on a single server.
    #[expect(dead_code, reason = "for readers")]
    reason: &'static str,
    /// Whether it also occurs if the proxy has only one server.
    with_one_server: bool,
    is_expected: fn(&Command, &Request) -> bool,
}

const DIFFERENCES: [Difference; 3] = [
    Difference {
        error: "-CROSSSLOT Keys in request don't hash to the same slot: see `keyway admin placement suggest`\r\n",
        reason: "a transaction runs on one server, which does not have all of these keys",
        with_one_server: false,
        is_expected: |command, request| {
            let has_tag = request.iter().any(|argument| argument.starts_with(b"{"));
            matches!(command.policy(), Policy::FanOut(_)) && request.len() > 2 && !has_tag
        },
    },
    Difference {
        error: "-ERR this command concerns all servers, so it cannot be part of a transaction\r\n",
        reason: "several servers cannot swap databases at the same time",
        with_one_server: false,
        is_expected: |command, _| {
            let swap = LocalCommand::AllServers(AllServersCommand::SwapDb);
            command.policy() == Policy::Local(swap)
        },
    },
    Difference {
        error: "-ERR this command changes the connection, so it cannot be part of a transaction; send \
                it before MULTI\r\n",
        reason: "the transaction runs on another connection than that of the client",
        with_one_server: true,
        is_expected: |command, _| {
            use PubSubCommand::{Subscribe, Unsubscribe};
            matches!(
                command.policy(),
                Policy::Local(
                    LocalCommand::Auth
                        | LocalCommand::Hello
                        | LocalCommand::Tracking(TrackingCommand::Change)
                        | LocalCommand::PubSub(Subscribe(_) | Unsubscribe(_))
                )
            )
        },
    },
];

/// Valkey discards a transaction with these commands. The proxy does not, like Redis.
const ABORTING_ON_VALKEY: [&str; 3] = ["multi", "watch", "client|reply"];

/// Returns the replies to MULTI, a request and EXEC.
fn transaction(client: &mut RawClient, request: &Request) -> [Vec<u8>; 3] {
    client.send([encode(&["MULTI"]), encode(request), encode(&["EXEC"])].concat());
    [(); 3].map(|()| client.read_reply())
}

/// Whether the proxy may refuse this request in a transaction with this error.
fn is_known(table: &CommandTable, request: &Request, error: &[u8], has_one_server: bool) -> bool {
    let difference = DIFFERENCES.iter().find(|known| known.error.as_bytes() == error);
    difference.is_some_and(|known| {
        (known.with_one_server || !has_one_server)
            && called(table, request).is_some_and(|command| (known.is_expected)(command, request))
    })
}

/// Like [`Relation::holds`], for the reply to EXEC.
fn holds(relation: Relation, expected: &[u8], seen: &[u8]) -> bool {
    match (expected.strip_prefix(b"*1\r\n"), seen.strip_prefix(b"*1\r\n")) {
        (Some(expected), Some(seen)) => relation.holds(expected, seen),
        _ => expected == seen,
    }
}

fn check(servers: &Servers, steps: &[Step], mut single: RawClient, mut proxy: RawClient) {
    let table = table();
    let has_one_server = servers.backends.len() == 1;
    let prepared: Vec<&RedisServer> = servers.backends.iter().chain([&servers.single]).collect();
    let mut differences = Vec::new();
    for step in steps {
        let case = match step {
            Step::Setup(request) => {
                prepare(&prepared, request);
                continue;
            }
            Step::Case(case) => case,
        };
        let name = called(&table, &case.request).map(Command::name);
        if !is_redis7() && name.is_some_and(|name| ABORTING_ON_VALKEY.contains(&name)) {
            continue;
        }
        let seen = transaction(&mut proxy, &case.request);
        let is_same = if is_known(&table, &case.request, &seen[1], has_one_server) {
            assert!(seen[2].starts_with(b"-EXECABORT"));
            let expected = single.command(&case.request);
            let seen = proxy.command(&case.request);
            case.relation.holds(&expected, &seen)
        } else {
            let expected = transaction(&mut single, &case.request);
            let is_same =
                expected[..2] == seen[..2] && holds(case.relation, &expected[2], &seen[2]);
            if !is_same {
                let difference = difference(&case.request, &expected.concat(), &seen.concat());
                differences.push(format!("{} {difference}", case.place));
            }
            continue;
        };
        if !is_same {
            differences.push(format!("{} {:?} outside of a transaction", case.place, case.request));
        }
    }
    check_none("differences", &differences);
}

fn check_both_protocols(count: usize) {
    let servers = Servers::with(count, &RedisServer::options());
    let clients = || [servers.single.client(), servers.proxy.client()];
    let [single, proxy] = clients();
    check(&servers, &script::steps(), single, proxy);
    let [single, proxy] = clients().map(resp3::with_resp3);
    check(&servers, &resp3::steps(), single, proxy);
}

#[test]
fn every_command_works_in_a_transaction_with_one_server() {
    check_both_protocols(1);
}

#[test]
fn every_command_works_in_a_transaction_with_three_servers() {
    check_both_protocols(3);
}
