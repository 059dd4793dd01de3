//! Runs every command of the table on a single server and through the proxy with three servers, and
//! compares the replies byte by byte.
//!
//! * `families/*.txt`: the script, by command family; [`script`] parses it.
//! * [`relation`]: how to compare replies that cannot be equal.
//! * [`servers`]: the servers, and functions to run the script.
//! * [`refusals`]: requests that must not reach a server.
//! * [`resp3`]: the same requests of clients that use RESP3.
//! * [`in_cluster`]: the same requests with a Redis Cluster behind the proxy.
//! * [`in_transactions`]: the same requests between MULTI and EXEC.
//! * [`operators`]: the commands that the setting `operator_commands` allows.
//! * [`sessions`]: what client libraries send when they connect.
//! * [`descriptions`]: the output of COMMAND.
//!
//! The command table ensures that no command is missing in the script. The expected replies always
//! come from a real server: Redis 7.0, or the one in `KEYWAY_REDIS_SERVER`.

mod descriptions;
mod in_cluster;
mod in_transactions;
mod operators;
mod refusals;
mod relation;
mod resp3;
mod script;
mod servers;
mod sessions;

use std::collections::BTreeSet;

use command::{Command, CommandTable, Policy};
use integration::RedisServer;

use crate::script::Request;
use crate::servers::{
    Servers, cases, check_none, difference, is_error, is_redis7, run, run_pipelined,
};

/// Commands that the proxy answers itself, with the reason why the script does not contain them.
const LOCAL_WITHOUT_CASE: &[(&str, &str)] = &[
    ("quit", "closes the connection; has a separate test"),
    ("command", "lists also commands of Codis; `descriptions` compares its entries"),
    ("config|help", "lists fewer subcommands"),
    ("client|help", "lists fewer subcommands"),
    ("client|setinfo", "newer than the single server"),
    ("swapdb", "needs one server; tested in `keyspace`"),
    ("monitor", "its lines contain the time; tested in `client_side_caching`"),
    ("slotshashkey", "a Codis command"),
    ("slotsmapping", "a Codis command"),
    ("proxy|explain", "only the proxy has it"),
    ("proxy|help", "only the proxy has it"),
    ("proxy|readiness", "only the proxy has it"),
    ("proxy|slot", "only the proxy has it"),
    ("client|no-touch", "newer than the single server"),
    ("hotkeys", "newer than the single server; tested in `hot_keys`"),
    ("hotkey", "a command of Samaritan; tested in `samaritan`"),
    ("slowlog|len", "counts requests of the proxy"),
    ("slowlog|reset", "tested in `slow_log`"),
    ("slowlog|help", "lists additional subcommands"),
    ("latency|latest", "reports events of the proxy"),
    ("latency|doctor", "reports events of the proxy"),
    ("latency|help", "lists fewer subcommands"),
];

#[test]
fn every_command_gets_the_reply_of_a_single_server() {
    let steps = script::steps();
    let servers = Servers::start();
    let backends: Vec<_> = servers.backends.iter().collect();
    let expected = run(&steps, &mut servers.single.client(), &[&servers.single]);
    let seen = run(&steps, &mut servers.proxy.client(), &backends);
    check_relations(&steps, &expected, &seen);
}

#[test]
fn every_command_gets_the_reply_of_a_single_server_with_one_server() {
    let steps = script::steps();
    let servers = Servers::with(1, &RedisServer::options());
    let expected = run(&steps, &mut servers.single.client(), &[&servers.single]);
    let seen = run(&steps, &mut servers.proxy.client(), &[&servers.backends[0]]);
    check_relations(&steps, &expected, &seen);
}

#[test]
fn every_command_gets_the_reply_of_a_single_server_in_one_pipeline() {
    let steps = script::steps();
    let servers = Servers::start();
    let backends: Vec<_> = servers.backends.iter().collect();
    let expected = run(&steps, &mut servers.single.client(), &[&servers.single]);
    let seen = run_pipelined(&steps, &mut servers.proxy.client(), &backends);
    check_relations(&steps, &expected, &seen);
}

fn check_relations(steps: &[script::Step], expected: &[Vec<u8>], seen: &[Vec<u8>]) {
    let mut differences = Vec::new();
    for ((case, expected), seen) in cases(steps).zip(expected).zip(seen) {
        if !case.relation.holds(expected, seen) {
            let difference = difference(&case.request, expected, seen);
            differences.push(format!("{} {difference}", case.place));
        }
    }
    check_none("differences", &differences);
}

#[test]
fn the_script_covers_success_and_failure_of_every_forwarded_command() {
    let (table, steps) = (table(), script::steps());
    let single = RedisServer::start();
    let replies = run(&steps, &mut single.client(), &[&single]);
    let (mut succeeds, mut fails) = (BTreeSet::new(), BTreeSet::new());
    for (case, reply) in cases(&steps).zip(&replies) {
        if let Some(command) = called(&table, &case.request) {
            let names = if is_error(reply) { &mut fails } else { &mut succeeds };
            names.insert(command.name());
        }
    }
    let mut missing = Vec::new();
    for command in table.commands() {
        let name = command.name();
        let has_case = succeeds.contains(name) || fails.contains(name);
        if is_forwarded(command) && has_command(&single, command) {
            if !succeeds.contains(name) {
                missing.push(format!("{name}: no case that succeeds"));
            }
            if !fails.contains(name) {
                missing.push(format!("{name}: no case that fails"));
            }
        } else if is_redis7()
            && (is_forwarded(command) || matches!(command.policy(), Policy::Local(_)))
        {
            let is_excused = LOCAL_WITHOUT_CASE.iter().any(|(excused, _)| *excused == name);
            if has_case == is_excused {
                missing.push(format!("{name}: has a case {has_case}, excused {is_excused}"));
            }
        }
        // The other commands are covered by `refusals`.
    }
    check_none("gaps", &missing);
}

#[test]
fn quit_works_as_on_a_single_server() {
    let servers = Servers::start();
    for request in [&["QUIT"][..], &["QUIT", "now"]] {
        let (mut single, mut proxy) = (servers.single.client(), servers.proxy.client());
        assert_eq!(proxy.text(request), single.text(request));
        single.expect_closed();
        proxy.expect_closed();
    }
}

#[test]
fn client_reply_works_as_on_a_single_server() {
    let servers = Servers::start();
    let mut replies = [servers.single.client(), servers.proxy.client()].map(|mut client| {
        client.send("PING before\r\nCLIENT REPLY SKIP\r\nSET a 1\r\nGET a\r\n");
        client.send("CLIENT REPLY OFF\r\nSET a 2\r\nNOSUCH\r\nCLIENT REPLY SKIP\r\nPING\r\n");
        client.send("CLIENT REPLY ON\r\nGET a\r\n");
        client.send("CLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nPING\r\nPING after\r\n");
        client.read_replies(5).escape_ascii().to_string()
    });
    let [single, proxy] = &mut replies;
    assert_eq!(proxy, single);
}

fn table() -> CommandTable {
    CommandTable::load().expect("the table is whole")
}

/// Returns whether a server has a command or a subcommand.
fn has_command(server: &RedisServer, command: &Command) -> bool {
    server.client().text(&["COMMAND", "INFO", command.name()]).starts_with("*1\r\n*")
}

/// Returns whether it is a command of Codis or Keyway, which the single server does not know.
fn is_of_codis(command: &Command) -> bool {
    command.name().starts_with("slots") || command.name().starts_with("proxy")
}

/// Returns whether the proxy forwards the command and the single server knows it.
fn is_forwarded(command: &Command) -> bool {
    match command.policy() {
        _ if is_of_codis(command) => false,
        Policy::Keyed
        | Policy::Blocking
        | Policy::EvalSha
        | Policy::KeyedUnlessBlocking
        | Policy::Sort
        | Policy::FanOut(_)
        | Policy::Publish(_)
        | Policy::AnyBackend => true,
        Policy::NamedSlot
        | Policy::NamedBackend
        | Policy::Container
        | Policy::Local(_)
        | Policy::Operator(_)
        | Policy::Cluster(_)
        | Policy::ClusterSlot
        | Policy::ClusterDisabled
        | Policy::Refused(_) => false,
    }
}

/// Returns the command or subcommand of a request.
fn called<'t>(table: &'t CommandTable, request: &Request) -> Option<&'t Command> {
    let command = table.lookup(request.first()?)?;
    let prefix = format!("{}|", command.name());
    let is_container = table.commands().any(|sub| sub.name().starts_with(&prefix));
    match request.get(1) {
        Some(sub) if is_container => table.lookup_full(&[prefix.as_bytes(), sub].concat()),
        _ => Some(command),
    }
}

#[test]
fn patterns_of_channels_match_as_on_a_single_server() {
    let servers = Servers::start();
    let [single, proxy] = [servers.single.addr(), servers.proxy.addr()].map(|addr| {
        let [mut subscriber, mut client] = [addr; 2].map(integration::RawClient::connect);
        subscriber.text(&["PSUBSCRIBE", "News.*"]);
        subscriber.text(&["SUBSCRIBE", "Sport"]);
        client.send("PUBLISH news.a x\r\nPUBLISH News.a x\r\n");
        client.send("PUBSUB CHANNELS sport*\r\nPUBSUB CHANNELS [R-T]port\r\n");
        client.read_replies(4).escape_ascii().to_string()
    });
    assert_eq!(proxy, single);
}
