//! A service, as the file or a management server describes it. It is serialized in the format of `GET /config`.

use core::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::health_check::HealthCheck;

/// The default of `connect_timeout`.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The default of `idle_timeout`.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// An IP address with a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Address {
    /// The IP address.
    pub ip: IpAddr,
    /// The port; 0 to listen on any free one.
    pub port: u16,
}

impl From<Address> for SocketAddr {
    fn from(address: Address) -> Self {
        Self::new(address.ip, address.port)
    }
}

/// A service: its own address for clients, and its own servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Service {
    /// The unique name of the service.
    pub name: String,
    /// The settings of the service.
    pub config: ServiceConfig,
    /// The servers of the service. There is at least one, unless a management server has removed all those of
    /// a TCP service.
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
    /// For TCP: a connection without any bytes for this long is closed.
    #[serde(serialize_with = "seconds")]
    pub idle_timeout: Duration,
    /// For TCP: how its servers are checked. `None`: all count as healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// For TCP: how the server of a connection is chosen.
    #[serde(skip_serializing_if = "is_default")]
    pub lb_policy: Policy,
    /// The protocol of the service's clients.
    pub protocol: Protocol,
    /// Settings for Redis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis_option: Option<RedisOption>,
}

/// What the clients of a service speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Protocol {
    /// Requests are routed by their keys.
    Redis,
    /// Anything: bytes are relayed unchanged.
    #[serde(rename = "TCP")]
    Tcp,
}

/// How a TCP service chooses among its healthy servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Policy {
    /// One after the other.
    #[default]
    RoundRobin,
    /// The one with the fewest connections.
    LeastConnection,
    /// Any one.
    Random,
    /// Meant for Redis. For TCP, it is the same as `RoundRobin`.
    ClusterProvided,
}

impl Policy {
    /// The names and numbers of all policies.
    pub(crate) const CHOICES: &[(&str, i32, Self)] = &[
        ("ROUND_ROBIN", 0, Self::RoundRobin),
        ("LEAST_CONNECTION", 1, Self::LeastConnection),
        ("RANDOM", 2, Self::Random),
        ("CLUSTER_PROVIDED", 3, Self::ClusterProvided),
    ];

    /// The policy with this number.
    #[must_use]
    pub fn numbered(number: i32) -> Option<Self> {
        Self::CHOICES.iter().find(|(_, known, _)| *known == number).map(|(.., policy)| *policy)
    }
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
    /// The address of the server.
    pub address: Address,
    /// Whether the server is a main one or a backup.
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
    /// Only if no endpoint of the service is `Main`, or for TCP if none of those is healthy.
    Backup,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes a duration like protobuf: `3s`, `0.500s`.
pub(crate) fn seconds<S: Serializer>(
    duration: &Duration,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let seconds = duration.as_secs();
    let nanos = duration.subsec_nanos();
    serializer.collect_str(&match nanos {
        0 => format!("{seconds}s"),
        _ if nanos.is_multiple_of(1_000_000) => format!("{seconds}.{:03}s", nanos / 1_000_000),
        _ if nanos.is_multiple_of(1000) => format!("{seconds}.{:06}s", nanos / 1000),
        _ => format!("{seconds}.{nanos:09}s"),
    })
}
