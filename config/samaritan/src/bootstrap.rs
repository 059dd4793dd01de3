//! The sections of the file, with the rules and defaults of Samaritan.
//!
//! Only services for Redis are accepted. Settings without effect for them cause a warning.
//!
//! Pure.

mod discovery;

use core::net::IpAddr;
use std::cell::RefCell;
use std::time::Duration;

use serde::{Serialize, Serializer};

pub use self::discovery::Discovery;
use self::discovery::{discovery, instance};
use crate::value::{Choices, Findings, Section, Value};
use crate::yaml;

/// The default of `connect_timeout`.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The default of `idle_timeout`.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

const LOG_LEVELS: Choices<LogLevel> = &[
    ("INFO", 0, LogLevel::Info),
    // Samaritan only accepts this spelling.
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

/// How to proxy the protocol instead; `None` for Redis.
const PROTOCOLS: Choices<Option<&str>> = &[
    ("Redis", 3, None),
    ("TCP", 1, Some("Keyway only proxies Redis. Use HAProxy or `stream` of nginx for TCP")),
    ("MySQL", 2, Some("Keyway only proxies Redis. Use ProxySQL or HAProxy for MySQL")),
];

/// `None` for the default.
const POLICIES: Choices<Option<&str>> = &[
    ("ROUND_ROBIN", 0, None),
    ("LEAST_CONNECTION", 1, Some("LEAST_CONNECTION")),
    ("RANDOM", 2, Some("RANDOM")),
    ("CLUSTER_PROVIDED", 3, Some("CLUSTER_PROVIDED")),
];

const STRATEGIES: Choices<ReadStrategy> = &[
    ("MASTER", 0, ReadStrategy::Primary),
    ("REPLICA", 1, ReadStrategy::Replica),
    ("BOTH", 2, ReadStrategy::Both),
];

const ALGORITHMS: Choices<()> = &[("SNAPPY", 0, ())];

const STATES: Choices<()> = &[("UP", 0, ()), ("DOWN", 1, ()), ("UNKNOWN", 2, ())];

const TYPES: Choices<EndpointType> =
    &[("MAIN", 0, EndpointType::Main), ("BACKUP", 1, EndpointType::Backup)];

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// The address of the admin API.
    pub admin: Address,
    /// The minimum log level.
    pub log_level: LogLevel,
    /// The addresses of StatsD servers.
    pub statsd: Vec<String>,
    /// The services. At least one, unless a management server has more.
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

/// An IP address with a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Address {
    /// The IP address.
    pub ip: IpAddr,
    /// The port; 0 to listen on any free one.
    pub port: u16,
}

/// A service: its own address for clients, and its own servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Service {
    /// Its unique name.
    pub name: String,
    /// Its settings.
    pub config: ServiceConfig,
    /// Its servers, at least one.
    pub endpoints: Vec<Endpoint>,
}

/// The settings of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceConfig {
    /// Accepts clients.
    pub listener: Listener,
    /// The maximum time to connect to a server.
    #[serde(serialize_with = "seconds")]
    pub connect_timeout: Duration,
    /// Has no effect for Redis.
    #[serde(serialize_with = "seconds")]
    pub idle_timeout: Duration,
    /// Has no effect for Redis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lb_policy: Option<&'static str>,
    /// Always `Redis`.
    pub protocol: &'static str,
    /// Settings for Redis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_option: Option<RedisOption>,
}

/// The address for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// The address.
    pub address: Address,
    /// The maximum number of clients; 0: unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub connection_limit: u32,
}

/// Settings for Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RedisOption {
    /// The nodes that serve reads.
    #[serde(skip_serializing_if = "is_default")]
    pub read_strategy: ReadStrategy,
    /// Compressed values. Without this section, they are returned as they are stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
}

/// The nodes that serve reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ReadStrategy {
    /// The primary.
    #[default]
    #[serde(rename = "MASTER")]
    Primary,
    /// A replica, or the primary if there is none.
    Replica,
    /// All nodes.
    Both,
}

/// Compressed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Compression {
    /// Whether new values are compressed. Compressed values are always expanded.
    #[serde(skip_serializing_if = "is_default")]
    pub enable: bool,
    /// The minimum size of compressed values in bytes.
    pub threshold: u32,
}

/// A server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    /// Its address.
    pub address: Address,
    /// Whether it is only used without others.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub kind: EndpointType,
}

/// When an endpoint is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum EndpointType {
    /// Always.
    #[default]
    Main,
    /// Only if no endpoint of the service is `Main`.
    Backup,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes a duration like protobuf: `3s`, `0.500s`.
fn seconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    let (seconds, nanos) = (duration.as_secs(), duration.subsec_nanos());
    serializer.collect_str(&match nanos {
        0 => format!("{seconds}s"),
        _ if nanos % 1_000_000 == 0 => format!("{seconds}.{:03}s", nanos / 1_000_000),
        _ if nanos % 1000 == 0 => format!("{seconds}.{:06}s", nanos / 1000),
        _ => format!("{seconds}.{nanos:09}s"),
    })
}

/// The value of `lb_policy` with this number. The inner `None` is the default.
#[must_use]
pub fn lb_policy(number: i32) -> Option<Option<&'static str>> {
    POLICIES.iter().find(|(_, known, _)| *known == number).map(|(.., policy)| *policy)
}

/// Reads a file. `has_discovery`: whether services can come from a management server.
#[must_use]
pub fn parse(text: &str, has_discovery: bool) -> Parsed {
    let node = match yaml::parse(text) {
        Ok(node) => node,
        Err(problem) => {
            let findings = Findings { errors: vec![problem], warnings: Vec::new() };
            return Parsed { bootstrap: None, findings };
        }
    };
    let findings = RefCell::default();
    let bootstrap = bootstrap(Value::root(&node, &findings), has_discovery);
    let mut findings = findings.take();
    for found in [&mut findings.errors, &mut findings.warnings] {
        found.sort_by_key(|problem| (problem.line, problem.column));
    }
    Parsed { bootstrap: bootstrap.filter(|_| findings.errors.is_empty()), findings }
}

fn bootstrap(file: Value<'_>, has_discovery: bool) -> Option<Bootstrap> {
    let mut file = file.section(&[
        "instance",
        "log",
        "stats",
        "admin",
        "static_services",
        "dynamic_source_config",
    ]);
    let [id, belong] = file.take("instance").map(instance).unwrap_or_default();
    let source = file.take("dynamic_source_config");
    let has_source = source.is_some() && belong.is_some();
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
    let list = match has_source {
        true => file.take("static_services"),
        false => Some(file.require("static_services", ": a list with at least one service")?),
    };
    let items = list.as_ref().map(Value::items).unwrap_or_default();
    if let Some(list) = list.filter(|_| items.is_empty() && !has_source) {
        list.refuse("must contain at least one service");
    }
    let mut services: Vec<Service> = Vec::new();
    for item in items {
        services.extend(service(item, &services));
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

fn address(value: Value<'_>) -> Option<Address> {
    let mut address = value.section(&["ip", "port"]);
    let port = address.take("port").map_or(Some(0), |port| port.number(u16::MAX.into()));
    let ip = address.require("ip", ": an IP address")?;
    let parsed = ip.text()?.parse::<IpAddr>();
    if parsed.is_err() {
        ip.refuse("must be an IP address, not a host name");
    }
    Some(Address { ip: parsed.ok()?, port: u16::try_from(port?).ok()? })
}

/// Reads a service. `earlier`: the services before it.
fn service(value: Value<'_>, earlier: &[Service]) -> Option<Service> {
    let mut service = value.section(&["name", "config", "endpoints"]);
    let name = service.require("name", "").and_then(|name| {
        let text = name.text()?;
        if earlier.iter().any(|service| service.name == text) {
            name.refuse("is the name of another service: each service needs its own name");
        }
        Some(text.to_owned())
    });
    let endpoints = service.require("endpoints", ": a list with at least one server");
    let endpoints = endpoints.map(|list| {
        let items = list.items();
        if items.is_empty() {
            list.refuse("must contain at least one server");
        }
        items.into_iter().filter_map(endpoint).collect()
    });
    let hint = " with `listener` and `protocol`: Samaritan does not start such a service. Remove it \
                or add the section";
    let config = service.require("config", hint).and_then(|value| config(value, earlier));
    Some(Service { name: name?, config: config?, endpoints: endpoints? })
}

fn endpoint(value: Value<'_>) -> Option<Endpoint> {
    let mut endpoint = value.section(&["address", "state", "type"]);
    if let Some(state) = endpoint.take("state") {
        state.choice(STATES);
        state.warn("has no effect, as in Samaritan: remove it");
    }
    let kind = endpoint.take("type").and_then(|kind| kind.choice(TYPES)).unwrap_or_default();
    let address = endpoint.require("address", " with `ip` and `port`").and_then(address)?;
    if address.port == 0 {
        endpoint.value().refuse("requires a port: `address: {ip: ..., port: 6379}`");
    }
    Some(Endpoint { address, kind })
}

fn config(value: Value<'_>, earlier: &[Service]) -> Option<ServiceConfig> {
    let mut config = value.section(&[
        "listener",
        "connect_timeout",
        "idle_timeout",
        "health_check",
        "lb_policy",
        "protocol",
        "tcp_option",
        "redis_option",
        "mysql_option",
    ]);
    let protocol = config.require("protocol", ": `Redis`");
    let alternative = protocol.as_ref().and_then(|protocol| protocol.choice(PROTOCOLS));
    if let (Some(protocol), Some(Some(alternative))) = (&protocol, alternative) {
        protocol.refuse(&format!("is not supported: {alternative}, and remove this service"));
        return None;
    }
    for name in ["tcp_option", "mysql_option"] {
        if let Some(option) = config.take(name) {
            option.refuse("does not match `protocol`: remove it");
        }
    }
    let ignored = "has no effect for Redis, as in Samaritan: remove it";
    if let Some(check) = config.take("health_check") {
        check.warn(ignored);
    }
    let mut timeout = |name, default| match config.take(name) {
        Some(value) => value.duration().unwrap_or(default),
        None => default,
    };
    let connect_timeout = timeout("connect_timeout", CONNECT_TIMEOUT);
    let idle_timeout = timeout("idle_timeout", IDLE_TIMEOUT);
    let lb_policy = config.take("lb_policy").and_then(|policy| policy.choice(POLICIES));
    let redis_option = config.take("redis_option").map(redis_option);
    let listener = config.require("listener", " with the address for clients");
    let listener = listener.and_then(|value| listener_of(value, earlier));
    Some(ServiceConfig {
        listener: listener?,
        connect_timeout,
        idle_timeout,
        lb_policy: lb_policy.flatten(),
        protocol: "Redis",
        redis_option,
    })
}

fn listener_of(value: Value<'_>, earlier: &[Service]) -> Option<Listener> {
    let mut listener = value.section(&["address", "connection_limit"]);
    let limit = listener.take("connection_limit").map_or(Some(0), |limit| limit.number(u32::MAX));
    let address = listener.require("address", " with `ip` and `port`").and_then(address)?;
    let same = |service: &&Service| service.config.listener.address == address;
    if let Some(other) = earlier.iter().find(same).filter(|_| address.port > 0) {
        let text =
            format!("has the same address as the service `{}`: use another port", other.name);
        listener.value().refuse(&text);
    }
    Some(Listener { address, connection_limit: limit? })
}

fn redis_option(value: Value<'_>) -> RedisOption {
    let mut option = value.section(&["read_strategy", "compression"]);
    let strategy = option.take("read_strategy").and_then(|strategy| strategy.choice(STRATEGIES));
    let compression = option.take("compression").and_then(compression);
    RedisOption { read_strategy: strategy.unwrap_or_default(), compression }
}

fn compression(value: Value<'_>) -> Option<Compression> {
    let mut section: Section<'_> = value.section(&["enable", "algorithm", "threshold"]);
    let enable = section.take("enable").map_or(Some(false), |enable| enable.switch());
    if let Some(algorithm) = section.take("algorithm") {
        algorithm.choice(ALGORITHMS)?;
    }
    let threshold = section.require("threshold", ": the minimum size of compressed values")?;
    let bytes = threshold.number(u32::MAX)?;
    if bytes == 0 {
        threshold.refuse("must be above 0");
    }
    Some(Compression { enable: enable?, threshold: bytes })
}

#[cfg(test)]
mod tests;
