//! The messages of the management server, and their conversion to the types of the configuration file.
//!
//! The rules and defaults are those of the file (crate `samaritan`).

use std::net::IpAddr;
use std::time::Duration;

use config::Secret;
use samaritan::{
    Address, CONNECT_TIMEOUT, Checker, Compression, Endpoint, EndpointType, Exchange, HealthCheck,
    IDLE_TIMEOUT, Listener, Payload, PayloadError, Policy, Protocol, ReadStrategy, RedisOption,
    ServiceConfig,
};
use thiserror::Error;

#[expect(unreachable_pub, reason = "the crate `integration` exports the same file")]
pub(super) mod wire;

/// The numbers of the protocols.
const TCP: i32 = 1;
const REDIS: i32 = 3;

/// The value that marks a server which is only used as a backup.
const BACKUP_TYPE: i32 = 1;

/// Why a service or one of its servers cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Invalid {
    #[error("it has no settings")]
    Empty,
    #[error("its protocol is not Redis or TCP")]
    Protocol,
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`{0}` is not an IP address with a port")]
    Address(String),
    #[error("`{field}` cannot be {value}")]
    Value { field: &'static str, value: i64 },
    #[error("a text of its health check {0}")]
    Payload(#[from] PayloadError),
    #[error("its health check has no valid `username`")]
    Username,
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
        BACKUP_TYPE => EndpointType::Backup,
        _ => EndpointType::Main,
    };
    Ok(Endpoint { address: address_of(address)?, kind })
}

/// The settings of a service.
pub(super) fn config_of(config: &wire::Config) -> Result<ServiceConfig, Invalid> {
    if *config == wire::Config::default() {
        return Err(Invalid::Empty);
    }
    let protocol = match config.protocol {
        REDIS => Protocol::Redis,
        TCP => Protocol::Tcp,
        _ => return Err(Invalid::Protocol),
    };
    let health_check = match &config.health_check {
        Some(check) if protocol == Protocol::Tcp => Some(health_check_of(check)?),
        _ => None,
    };
    let listener = config.listener.as_ref().ok_or(Invalid::Missing("listener"))?;
    let address = listener.address.as_ref().ok_or(Invalid::Missing("listener.address"))?;
    let listener =
        Listener { address: address_of(address)?, connection_limit: listener.connection_limit };
    Ok(ServiceConfig {
        listener,
        connect_timeout: timeout("connect_timeout", config.connect_timeout, CONNECT_TIMEOUT)?,
        idle_timeout: timeout("idle_timeout", config.idle_timeout, IDLE_TIMEOUT)?,
        lb_policy: Policy::numbered(config.lb_policy)
            .ok_or_else(|| value("lb_policy", config.lb_policy))?,
        health_check,
        protocol,
        redis_option: config.redis_option.as_ref().map(redis_option_of).transpose()?,
    })
}

/// The health check of a TCP service.
fn health_check_of(check: &wire::HealthCheck) -> Result<HealthCheck, Invalid> {
    let required = |field, given: Option<wire::Duration>| {
        duration_of(field, given.ok_or(Invalid::Missing(field))?)
    };
    Ok(HealthCheck {
        interval: required("health_check.interval", check.interval)?,
        timeout: required("health_check.timeout", check.timeout)?,
        fall_threshold: check.fall_threshold,
        rise_threshold: check.rise_threshold,
        checker: checker_of(check)?,
    })
}

fn checker_of(check: &wire::HealthCheck) -> Result<Checker, Invalid> {
    if let Some(wire::AtcpChecker { action: actions }) = &check.atcp_checker {
        if actions.is_empty() {
            return Err(Invalid::Missing("atcp_checker.action"));
        }
        let mut steps = Vec::new();
        for action in actions {
            steps.push(Exchange {
                send: Payload::parse(&action.send)?,
                expect: Payload::parse(&action.expect)?,
            });
        }
        Ok(Checker::Exchange { steps })
    } else if let Some(mysql) = &check.mysql_checker {
        Checker::mysql(&mysql.username).ok_or(Invalid::Username)
    } else if let Some(redis) = &check.redis_checker {
        Ok(Checker::Redis { password: Secret::new(&redis.password) })
    } else {
        Ok(Checker::Connect {})
    }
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
        // 0 is Snappy, the only algorithm.
        match (algorithm, threshold) {
            (0, 0) => Err(value("compression.threshold", 0)),
            (0, _) => Ok(Compression { enable, threshold }),
            _ => Err(value("compression.algorithm", algorithm)),
        }
    });
    Ok(RedisOption { read_strategy, compression: compression.transpose()? })
}

/// A time limit that has a default.
fn timeout(
    field: &'static str,
    given: Option<wire::Duration>,
    default: Duration,
) -> Result<Duration, Invalid> {
    given.map_or(Ok(default), |given| duration_of(field, given))
}

/// A duration above zero.
fn duration_of(field: &'static str, given: wire::Duration) -> Result<Duration, Invalid> {
    let duration = match (u64::try_from(given.seconds), u32::try_from(given.nanos)) {
        (Ok(seconds), Ok(nanos)) if nanos < 1_000_000_000 => Duration::new(seconds, nanos),
        _ => Duration::ZERO,
    };
    if duration.is_zero() { Err(value(field, given.seconds)) } else { Ok(duration) }
}
