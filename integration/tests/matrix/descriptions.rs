//! COMMAND and its subcommands describe every command exactly as a single server does, also those
//! that the proxy refuses. The commands of Redis 7.0 always have the descriptions of that version.

use crate::refusals::is_known_to_redis;
use crate::script::{self, Request};
use crate::servers::{Servers, cases, is_redis7};
use crate::{called, is_forwarded, table};

/// Requests that the proxy refuses, each with `|` between the arguments.
const REFUSED: &[&str] = &[
    "MIGRATE|host|1|k|0|1000",
    "MIGRATE|host|1|k|0|1000|KEYS|a",
    "MIGRATE|host|1||0|1000|COPY|KEYS|a|b",
    "MIGRATE|host|1||0|1000|AUTH|keys|KEYS|a",
    "MIGRATE|host|1||0|1000|AUTH2|keys|keys|REPLACE|KEYS|a|b",
    "MIGRATE|host|1||0|1000|KEYS",
    "MIGRATE|host|1||0|1000",
    "MIGRATE|host|1|k",
    "BLPOP|a|b|0",
    "BLMOVE|a|b|LEFT|RIGHT|0",
    "BLMPOP|0|2|a|b|LEFT",
    "BZMPOP|0|1|a|MIN",
    "BRPOPLPUSH|a|b|0",
    "XREAD|BLOCK|0|STREAMS|a|b|0|0",
    "WATCH|a|b",
    "MULTI|a",
    "RESTORE-ASKING|k|0|value",
    "PUBLISH|channel|message",
    "SSUBSCRIBE|channel|other",
    "DEBUG|OBJECT|k",
    "CONFIG|SET|maxmemory|1",
    "CLUSTER|KEYSLOT|k",
    "SHUTDOWN|NOSAVE",
];

fn words(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn commands_are_described_as_on_a_single_server() {
    let table = table();
    // Redis lists the subcommands of a container in random order.
    let is_container = |name: &str| {
        let prefix = format!("{name}|");
        table.commands().any(|sub| sub.name().starts_with(&prefix))
    };
    let requests: Vec<Request> = table
        .commands()
        .filter(|command| is_known_to_redis(command) && !is_container(command.name()))
        .filter(|command| is_redis7() || command.is_newer())
        .flat_map(|command| {
            ["INFO", "DOCS"].map(|question| words(&["COMMAND", question, command.name()]))
        })
        .collect();
    Servers::start().check_same_replies(&requests);
}

#[test]
fn command_getkeys_finds_the_same_keys_as_a_single_server() {
    let table = table();
    let steps = script::steps();
    let forwarded = cases(&steps)
        .filter(|case| called(&table, &case.request).is_some_and(is_forwarded))
        .map(|case| case.request.clone());
    let refused = REFUSED.iter().map(|line| words(&line.split('|').collect::<Vec<_>>()));
    let mut requests = Vec::new();
    let is_of_server = |inner: &Request| {
        inner.len() > 1 && called(&table, inner).is_some_and(command::Command::is_newer)
    };
    for inner in forwarded.chain(refused).filter(|inner| is_redis7() || is_of_server(inner)) {
        for question in ["GETKEYS", "GETKEYSANDFLAGS"] {
            let mut request = words(&["COMMAND", question]);
            request.extend(inner.iter().cloned());
            requests.push(request);
        }
    }
    Servers::start().check_same_replies(&requests);
}

#[test]
fn help_describes_the_supported_subcommands() {
    let servers = Servers::start();
    let mut client = servers.proxy.client();
    let table = table();
    for container in ["client", "config", "latency", "slowlog"] {
        let help = client.text(&[container, "HELP"]);
        let described: Vec<_> = help.lines().filter_map(|line| line.split(' ').next()).collect();
        for command in table.commands().filter(|command| !command.is_newer()) {
            if let Some(name) = command.name().strip_prefix(&format!("{container}|")) {
                let line = format!("+{}", name.to_uppercase());
                let is_described = described.contains(&&*line);
                assert_eq!(is_described, command.is_supported(), "{container} {name}: {help}");
            }
        }
    }
}
