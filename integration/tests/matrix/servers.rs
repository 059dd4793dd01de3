//! A single server, and a proxy with three other servers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use integration::raw_client::encode;
use integration::redis_server::RedisOptions;
use integration::{KeywayProxy, RawClient, RedisServer};

use crate::script::{Case, Request, Step};

/// Commands that the proxy itself sends to servers.
const COMMANDS_OF_THE_PROXY: [&str; 4] = ["command|info", "info", "ping", "select"];

/// Whether the servers are those of Redis 7.0. `KEYWAY_REDIS_SERVER` selects others.
pub(crate) fn is_redis7() -> bool {
    static VERSION: LazyLock<Option<String>> =
        LazyLock::new(|| RedisServer::start().info("server", "redis_version"));
    VERSION.as_ref().expect("a version").starts_with("7.0.")
}

/// A single server, and a proxy with several servers.
#[derive(Debug)]
pub(crate) struct Servers {
    // Dropped before the servers that it uses.
    pub(crate) proxy: KeywayProxy,
    pub(crate) backends: Vec<RedisServer>,
    pub(crate) single: RedisServer,
}

impl Servers {
    pub(crate) fn start() -> Self {
        Self::with(3, &RedisServer::options())
    }

    /// Starts a proxy with this number of servers. `options` are those of the servers.
    pub(crate) fn with(count: usize, options: &RedisOptions) -> Self {
        let backends: Vec<_> = (0..count).map(|_| options.clone().start()).collect();
        Self {
            proxy: KeywayProxy::options().over(&backends).start(),
            backends,
            single: RedisServer::start(),
        }
    }

    /// Sends requests to the single server and the proxy on new connections, and checks that the
    /// replies are equal.
    pub(crate) fn check_same_replies(&self, requests: &[Request]) {
        let (mut single, mut proxy) = (self.single.client(), self.proxy.client());
        let mut differences = Vec::new();
        for request in requests {
            let (expected, seen) = (single.command(request), proxy.command(request));
            if expected != seen {
                differences.push(difference(request, &expected, &seen));
            }
        }
        check_none("differences", &differences);
    }

    /// Returns how often each server has executed each command, except for those that the proxy
    /// itself sends.
    pub(crate) fn executed(&self) -> Vec<BTreeMap<String, String>> {
        self.backends.iter().map(executed).collect()
    }
}

fn executed(server: &RedisServer) -> BTreeMap<String, String> {
    let stats = server.client().text(&["INFO", "commandstats"]);
    stats
        .lines()
        .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(':'))
        .filter(|(command, _)| !COMMANDS_OF_THE_PROXY.contains(command))
        .map(|(command, stats)| (command.to_owned(), stats.to_owned()))
        .collect()
}

/// Runs the script request by request and returns the replies.
pub(crate) fn run(
    steps: &[Step],
    client: &mut RawClient,
    servers: &[&RedisServer],
) -> Vec<Vec<u8>> {
    let mut replies = Vec::new();
    for step in steps {
        match step {
            Step::Setup(request) => prepare(servers, request),
            Step::Case(case) => replies.push(client.command(&case.request)),
        }
    }
    replies
}

/// Runs the script in pipelines, which end only at preparation steps, and returns the replies.
pub(crate) fn run_pipelined(
    steps: &[Step],
    client: &mut RawClient,
    servers: &[&RedisServer],
) -> Vec<Vec<u8>> {
    let mut replies = Vec::new();
    for part in steps.chunk_by(|_, next| matches!(next, Step::Case(_))) {
        let mut pipeline = Vec::new();
        let mut requests = 0;
        for step in part {
            match step {
                Step::Setup(request) => prepare(servers, request),
                Step::Case(case) => {
                    pipeline.extend(encode(&case.request));
                    requests += 1;
                }
            }
        }
        client.send(&pipeline);
        replies.extend((0..requests).map(|_| client.read_reply()));
    }
    replies
}

pub(crate) fn prepare(servers: &[&RedisServer], request: &Request) {
    for server in servers {
        let reply = server.client().command(request);
        assert!(!is_error(&reply), "{}: {}", shown(request), reply.escape_ascii());
    }
}

pub(crate) fn cases(steps: &[Step]) -> impl Iterator<Item = &Case> {
    steps.iter().filter_map(|step| match step {
        Step::Case(case) => Some(case),
        Step::Setup(_) => None,
    })
}

pub(crate) fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
}

/// Formats a request as text.
pub(crate) fn shown(request: &Request) -> String {
    let arguments = request.iter().map(|argument| argument.escape_ascii().to_string());
    arguments.collect::<Vec<_>>().join(" ")
}

/// Formats both replies to a request.
pub(crate) fn difference(request: &Request, expected: &[u8], seen: &[u8]) -> String {
    let (expected, seen) = (expected.escape_ascii(), seen.escape_ascii());
    format!("{}\n  expected {expected}\n  seen     {seen}", shown(request))
}

/// Fails with a list of all findings.
pub(crate) fn check_none(what: &str, findings: &[String]) {
    let list = findings.join("\n");
    assert!(findings.is_empty(), "{} {what}:\n{list}", findings.len());
}
