//! The sections of the file, with the rules and defaults of Samaritan.
//!
//! Settings without effect cause a warning. `bootstrap/services.rs` reads the services.
//!
//! Pure.

mod discovery;
mod health_check;
mod services;

use std::cell::RefCell;

pub use self::discovery::Discovery;
use self::discovery::{discovery, instance};
use self::services::{address, service};
use crate::service::{Address, Service};
use crate::value::{Choices, Findings, Value};
use crate::yaml;

const LOG_LEVELS: Choices<LogLevel> = &[
    ("INFO", 0, LogLevel::Info),
    // The misspelling is Samaritan's own, and the only name that it accepts for this level.
    ("WARING", 1, LogLevel::Warning),
    ("WARNING", 1, LogLevel::Warning),
    ("WARN", 1, LogLevel::Warning),
    ("ERROR", 2, LogLevel::Error),
    ("QUIET", 3, LogLevel::Quiet),
    ("DEBUG", -1, LogLevel::Debug),
];

/// Whether the log is sent to syslog.
const LOG_OUTPUTS: Choices<bool> = &[("STDOUT", 0, false), ("SYSLOG", 1, true)];

const SINKS: Choices<()> = &[("STATSD", 1, ())];

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The address of the admin API.
    pub admin: Address,
    /// The minimum log level.
    pub log_level: LogLevel,
    /// The addresses of StatsD servers.
    pub statsd: Vec<String>,
    /// The services of the file. There may be none if services come from a management server.
    pub services: Vec<Service>,
    /// Where further services come from.
    pub discovery: Option<Discovery>,
}

/// The result of [`parse`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parsed {
    /// The content; `None` if there are errors.
    pub bootstrap: Option<Bootstrap>,
    /// All errors and warnings.
    pub findings: Findings,
}

/// The minimum log level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogLevel {
    /// Details.
    Debug,
    /// Important events.
    #[default]
    Info,
    /// Problems that the proxy can handle.
    Warning,
    /// Problems that an operator must solve.
    Error,
    /// Nothing.
    Quiet,
}

/// Reads a file. `has_discovery`: whether services can come from a management server.
#[must_use]
pub fn parse(text: &str, has_discovery: bool) -> Parsed {
    parse_for(text, has_discovery, None)
}

/// Like [`parse`]. `belong` is the flag `-service`, which replaces `instance.belong`: the service
/// whose dependencies the process serves.
#[must_use]
pub fn parse_for(text: &str, has_discovery: bool, belong: Option<&str>) -> Parsed {
    let node = match yaml::parse(text) {
        Ok(node) => node,
        Err(problem) => {
            let findings = Findings { errors: vec![problem], warnings: Vec::new() };
            return Parsed { bootstrap: None, findings };
        }
    };
    let findings = RefCell::default();
    let bootstrap = bootstrap(Value::root(&node, &findings), has_discovery, belong);
    let mut findings = findings.take();
    for found in [&mut findings.errors, &mut findings.warnings] {
        found.sort_by_key(|problem| (problem.line, problem.column));
    }
    let bootstrap = if findings.errors.is_empty() { bootstrap } else { None };
    Parsed { bootstrap, findings }
}

fn bootstrap(
    file: Value<'_>,
    has_discovery: bool,
    given_belong: Option<&str>,
) -> Option<Bootstrap> {
    let mut file = file.section(&[
        "instance",
        "log",
        "stats",
        "admin",
        "static_services",
        "dynamic_source_config",
    ]);
    let [id, belong] = file.take("instance").map(instance).unwrap_or_default();
    let belong = given_belong.map(str::to_owned).or(belong);
    let source = file.take("dynamic_source_config");
    let has_management_server = source.is_some() && belong.is_some();
    let discovery = source.and_then(|source| discovery(source, id, belong, has_discovery));
    let log_level = file.take("log").and_then(log_level).unwrap_or_default();
    let statsd = file.take("stats").map(sinks).unwrap_or_default();
    let admin = file.require(
        "admin",
        " with the address of the admin API: `admin: {bind: {ip: \
        127.0.0.1, port: 12345}}`",
    );
    let admin = admin.and_then(|admin| {
        admin.section(&["bind"]).require("bind", " with `ip` and `port`").and_then(address)
    });
    let list = if has_management_server {
        file.take("static_services")
    } else {
        Some(file.require("static_services", ": a list with at least one service")?)
    };
    let items = list.as_ref().map(Value::items).unwrap_or_default();
    let is_empty = items.is_empty();
    let mut services: Vec<Service> = Vec::new();
    for item in items {
        services.extend(service(item, &services));
    }
    // A refused service is missing from `services`, too. It already has its own error, so this one
    // is only added for an empty list, or if there is no other error.
    if let Some(list) = list
        && services.is_empty()
        && !has_management_server
        && (is_empty || !list.has_errors())
    {
        list.refuse("must contain at least one service for `Redis` or `TCP`");
    }
    Some(Bootstrap { admin: admin?, log_level, statsd, services, discovery })
}

fn log_level(log: Value<'_>) -> Option<LogLevel> {
    let mut log = log.section(&["level", "output"]);
    if let Some(output) = log.take("output") {
        let mut output = output.section(&["type", "target"]);
        let is_syslog = output.take("type").and_then(|kind| kind.choice(LOG_OUTPUTS));
        if is_syslog == Some(true) {
            output.value().warn(
                "has no effect: the log is written to standard error, or to a file with `--log`. A \
                 service manager can forward it to syslog",
            );
        }
    }
    log.take("level")?.choice(LOG_LEVELS)
}

/// The addresses of the sinks.
fn sinks(stats: Value<'_>) -> Vec<String> {
    let Some(sinks) = stats.section(&["sinks"]).take("sinks") else { return Vec::new() };
    let sink = |sink: Value<'_>| {
        let mut sink = sink.section(&["type", "endpoint"]);
        sink.require("type", ": `STATSD`")?.choice(SINKS)?;
        let endpoint = sink.require("endpoint", " with the address of the StatsD, `host:port`")?;
        host_and_port(&endpoint)
    };
    sinks.items().into_iter().filter_map(sink).collect()
}

fn host_and_port(value: &Value<'_>) -> Option<String> {
    let text = value.text()?;
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_host = !host.is_empty() && !host.contains(|letter: char| "/@ ".contains(letter));
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if !is_address {
        value.refuse("must be `host:port`");
    }
    is_address.then(|| text.to_owned())
}

#[cfg(test)]
mod tests;
