//! The section `static_services`.
//!
//! Pure.

use core::net::IpAddr;

use super::health_check::health_check;
use crate::service::{
    Address, CONNECT_TIMEOUT, Compression, Endpoint, EndpointType, IDLE_TIMEOUT, Listener, Policy,
    Protocol, ReadStrategy, RedisOption, Service, ServiceConfig,
};
use crate::value::{Choices, Section, Value};

/// The protocols of a service. `None` means that Samaritan accepts the protocol, but starts no service for
/// it.
const PROTOCOLS: Choices<Option<Protocol>> =
    &[("Redis", 3, Some(Protocol::Redis)), ("TCP", 1, Some(Protocol::Tcp)), ("MySQL", 2, None)];

const STRATEGIES: Choices<ReadStrategy> = &[
    ("MASTER", 0, ReadStrategy::Primary),
    ("REPLICA", 1, ReadStrategy::Replica),
    ("BOTH", 2, ReadStrategy::Both),
];

const ALGORITHMS: Choices<()> = &[("SNAPPY", 0, ())];

const STATES: Choices<()> = &[("UP", 0, ()), ("DOWN", 1, ()), ("UNKNOWN", 2, ())];

const TYPES: Choices<EndpointType> =
    &[("MAIN", 0, EndpointType::Main), ("BACKUP", 1, EndpointType::Backup)];

pub(super) fn address(value: Value<'_>) -> Option<Address> {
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
pub(super) fn service(value: Value<'_>, earlier: &[Service]) -> Option<Service> {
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
    let hint = " with `listener` and `protocol`: Samaritan does not start such a service. \
                Remove it or add the section";
    let config = service.require("config", hint).and_then(|value| config(value, earlier));
    let parsed = Service { name: name?, config: config?, endpoints: endpoints? };
    if relays_to_itself(&parsed) {
        service.value().refuse(
            "has its own listener as an endpoint, so one client would use up all open files: \
             name the address of a server",
        );
    }
    Some(parsed)
}

fn relays_to_itself(service: &Service) -> bool {
    let own = service.config.listener.address;
    let is_own = |addr: Address| {
        let is_local = addr.ip.is_loopback() && addr.ip.is_ipv4() == own.ip.is_ipv4();
        addr.port == own.port && (addr.ip == own.ip || (own.ip.is_unspecified() && is_local))
    };
    service.config.protocol == Protocol::Tcp
        && service.endpoints.iter().any(|endpoint| is_own(endpoint.address))
}

fn endpoint(value: Value<'_>) -> Option<Endpoint> {
    let mut endpoint = value.section(&["address", "state", "type"]);
    if let Some(state) = endpoint.take("state") {
        // The value is not used. The call only reports an invalid one.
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
    let given = config.require("protocol", ": `Redis` or `TCP`");
    let protocol = given.as_ref().and_then(|protocol| protocol.choice(PROTOCOLS));
    // `Some(None)` is a valid protocol for which no service starts: see `PROTOCOLS`.
    if let (Some(given), Some(None)) = (&given, protocol) {
        given.warn(
            "starts no service, as in Samaritan: use `TCP`, with a `mysql_checker` in \
             `health_check`",
        );
        return None;
    }
    let protocol = protocol.flatten();
    let is_tcp = protocol == Some(Protocol::Tcp);
    let foreign_options =
        if is_tcp { ["redis_option", "mysql_option"] } else { ["tcp_option", "mysql_option"] };
    for option in foreign_options.into_iter().filter_map(|name| config.take(name)) {
        option.refuse("does not match `protocol`: remove it");
    }
    let health_check = match config.take("health_check") {
        Some(check) if is_tcp => health_check(check),
        Some(check) => {
            check.warn("has no effect for Redis, as in Samaritan: remove it");
            None
        }
        None => None,
    };
    let mut timeout = |name, default| match config.take(name) {
        Some(value) => value.duration().unwrap_or(default),
        None => default,
    };
    let connect_timeout = timeout("connect_timeout", CONNECT_TIMEOUT);
    let idle_timeout = timeout("idle_timeout", IDLE_TIMEOUT);
    let lb_policy = config.take("lb_policy").and_then(|policy| policy.choice(Policy::CHOICES));
    let redis_option = config.take("redis_option").map(redis_option);
    let listener = config.require("listener", " with the address for clients");
    let listener = listener.and_then(|value| listener_of(value, earlier));
    Some(ServiceConfig {
        listener: listener?,
        connect_timeout,
        idle_timeout,
        health_check,
        lb_policy: lb_policy.unwrap_or_default(),
        protocol: protocol?,
        redis_option,
    })
}

fn listener_of(value: Value<'_>, earlier: &[Service]) -> Option<Listener> {
    let mut listener = value.section(&["address", "connection_limit"]);
    let limit = listener.take("connection_limit").map_or(Some(0), |limit| limit.number(u32::MAX));
    let address = listener.require("address", " with `ip` and `port`").and_then(address)?;
    let same = |service: &&Service| service.config.listener.address == address;
    if address.port > 0
        && let Some(other) = earlier.iter().find(same)
    {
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
