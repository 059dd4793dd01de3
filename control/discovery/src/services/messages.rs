//! The messages of the management server, and their conversion to the types of the configuration file.
//!
//! The rules and defaults are those of the file (crate `samaritan`). Only services for Redis are accepted.

use std::net::IpAddr;
use std::time::Duration;

use samaritan::{
    Address, CONNECT_TIMEOUT, Compression, Endpoint, EndpointType, IDLE_TIMEOUT, Listener,
    ReadStrategy, RedisOption, ServiceConfig,
};
use thiserror::Error;

#[expect(unreachable_pub, reason = "the crate `integration` exports the same file")]
pub(super) mod wire;

/// The number of the protocol of Redis.
const REDIS: i32 = 3;

/// The value that marks a server which is only used without others.
const BACKUP: i32 = 1;

/// Why a service or one of its servers cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Invalid {
    #[error("it has no settings")]
    Empty,
    #[error("its protocol is not Redis: Keyway only proxies Redis")]
    Protocol,
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`{0}` is not an IP address with a port")]
    Address(String),
    #[error("`{field}` cannot be {value}")]
    Value { field: &'static str, value: i64 },
}

fn value(field: &'static str, value: impl Into<i64>) -> Invalid {
    Invalid::Value { field, value: value.into() }
}

/// An address with a port.
fn address_of(address: &wire::Address) -> Result<Address, Invalid> {
    let wire::Address { ip, port } = address;
    let invalid = || Invalid::Address(format!("{}:{port}", ip.escape_debug()));
    let parsed = ip.parse::<IpAddr>().map_err(|_| invalid())?;
    let port = u16::try_from(*port).ok().filter(|port| *port > 0);
    Ok(Address { ip: parsed, port: port.ok_or_else(invalid)? })
}

/// A server. Its state has no effect, as in Samaritan.
pub(super) fn endpoint_of(endpoint: &wire::Endpoint) -> Result<Endpoint, Invalid> {
    let address = endpoint.address.as_ref().ok_or(Invalid::Missing("address"))?;
    let kind = match endpoint.r#type {
        BACKUP => EndpointType::Backup,
        _ => EndpointType::Main,
    };
    Ok(Endpoint { address: address_of(address)?, kind })
}

/// The settings of a service.
pub(super) fn config_of(config: &wire::Config) -> Result<ServiceConfig, Invalid> {
    if *config == wire::Config::default() {
        return Err(Invalid::Empty);
    }
    if config.protocol != REDIS {
        return Err(Invalid::Protocol);
    }
    let listener = config.listener.as_ref().ok_or(Invalid::Missing("listener"))?;
    let address = listener.address.as_ref().ok_or(Invalid::Missing("listener.address"))?;
    let listener =
        Listener { address: address_of(address)?, connection_limit: listener.connection_limit };
    Ok(ServiceConfig {
        listener,
        connect_timeout: timeout("connect_timeout", config.connect_timeout, CONNECT_TIMEOUT)?,
        idle_timeout: timeout("idle_timeout", config.idle_timeout, IDLE_TIMEOUT)?,
        lb_policy: samaritan::lb_policy(config.lb_policy)
            .ok_or_else(|| value("lb_policy", config.lb_policy))?,
        protocol: "Redis",
        redis_option: config.redis_option.as_ref().map(redis_option_of).transpose()?,
    })
}

/// The settings for Redis.
fn redis_option_of(option: &wire::RedisOption) -> Result<RedisOption, Invalid> {
    let read_strategy = match option.read_strategy {
        0 => ReadStrategy::Primary,
        1 => ReadStrategy::Replica,
        2 => ReadStrategy::Both,
        other => return Err(value("read_strategy", other)),
    };
    let compression = option.compression.as_ref().map(|compression| {
        let wire::Compression { enable, algorithm, threshold } = *compression;
        match (algorithm, threshold) {
            (0, 0) => Err(value("compression.threshold", 0)),
            (0, _) => Ok(Compression { enable, threshold }),
            _ => Err(value("compression.algorithm", algorithm)),
        }
    });
    Ok(RedisOption { read_strategy, compression: compression.transpose()? })
}

/// A duration above zero.
fn timeout(
    field: &'static str,
    given: Option<wire::Duration>,
    default: Duration,
) -> Result<Duration, Invalid> {
    let Some(wire::Duration { seconds, nanos }) = given else { return Ok(default) };
    let duration = match (u64::try_from(seconds), u32::try_from(nanos)) {
        (Ok(seconds), Ok(nanos)) if nanos < 1_000_000_000 => Duration::new(seconds, nanos),
        _ => Duration::ZERO,
    };
    match duration.is_zero() {
        true => Err(value(field, seconds)),
        false => Ok(duration),
    }
}
