//! The protobuf messages of Samaritan's service `api.DiscoveryService`, as far as they have an effect.
//!
//! Unknown fields are ignored. All responses are changes; the first one after a subscription contains everything.
//! The management server of the tests includes this file.

use std::collections::HashMap;

use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct DependencyRequest {
    #[prost(message, optional, tag = "1")]
    pub instance: Option<Instance>,
}

/// A proxy process.
#[derive(Clone, PartialEq, Message)]
pub struct Instance {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub version: String,
    /// The service whose dependencies the instance proxies.
    #[prost(string, tag = "3")]
    pub belong: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct DependencyResponse {
    #[prost(message, repeated, tag = "1")]
    pub added: Vec<Service>,
    #[prost(message, repeated, tag = "2")]
    pub removed: Vec<Service>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Service {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Subscription {
    #[prost(string, repeated, tag = "1")]
    pub svc_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub svc_names_unsubscribe: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfigResponse {
    #[prost(map = "string, message", tag = "1")]
    pub updated: HashMap<String, Config>,
}

#[derive(Clone, PartialEq, Message)]
pub struct EndpointResponse {
    #[prost(string, tag = "1")]
    pub svc_name: String,
    #[prost(message, repeated, tag = "2")]
    pub added: Vec<Endpoint>,
    #[prost(message, repeated, tag = "3")]
    pub removed: Vec<Endpoint>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Endpoint {
    #[prost(message, optional, tag = "1")]
    pub address: Option<Address>,
    /// MAIN = 0, BACKUP = 1.
    #[prost(int32, tag = "3")]
    pub r#type: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Address {
    #[prost(string, tag = "1")]
    pub ip: String,
    #[prost(uint32, tag = "2")]
    pub port: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Config {
    #[prost(message, optional, tag = "1")]
    pub listener: Option<Listener>,
    #[prost(message, optional, tag = "2")]
    pub health_check: Option<HealthCheck>,
    #[prost(message, optional, tag = "3")]
    pub connect_timeout: Option<Duration>,
    #[prost(message, optional, tag = "4")]
    pub idle_timeout: Option<Duration>,
    /// ROUND_ROBIN = 0, LEAST_CONNECTION = 1, RANDOM = 2, CLUSTER_PROVIDED = 3.
    #[prost(int32, tag = "5")]
    pub lb_policy: i32,
    /// UNKNOWN = 0, TCP = 1, MySQL = 2, Redis = 3.
    #[prost(int32, tag = "6")]
    pub protocol: i32,
    #[prost(message, optional, tag = "8")]
    pub redis_option: Option<RedisOption>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Listener {
    #[prost(message, optional, tag = "1")]
    pub address: Option<Address>,
    #[prost(uint32, tag = "2")]
    pub connection_limit: u32,
}

/// A duration with the fields of `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Duration {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct RedisOption {
    /// MASTER = 0, REPLICA = 1, BOTH = 2.
    #[prost(int32, tag = "1")]
    pub read_strategy: i32,
    #[prost(message, optional, tag = "2")]
    pub compression: Option<Compression>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Compression {
    #[prost(bool, tag = "1")]
    pub enable: bool,
    /// SNAPPY = 0.
    #[prost(int32, tag = "2")]
    pub algorithm: i32,
    #[prost(uint32, tag = "3")]
    pub threshold: u32,
}

/// A health check, with at most one checker. Without one, or with `tcp_checker`, a check only connects.
#[derive(Clone, PartialEq, Message)]
pub struct HealthCheck {
    #[prost(message, optional, tag = "1")]
    pub interval: Option<Duration>,
    #[prost(message, optional, tag = "2")]
    pub timeout: Option<Duration>,
    #[prost(uint32, tag = "3")]
    pub fall_threshold: u32,
    #[prost(uint32, tag = "4")]
    pub rise_threshold: u32,
    #[prost(message, optional, tag = "6")]
    pub atcp_checker: Option<AtcpChecker>,
    #[prost(message, optional, tag = "7")]
    pub mysql_checker: Option<MysqlChecker>,
    #[prost(message, optional, tag = "8")]
    pub redis_checker: Option<RedisChecker>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AtcpChecker {
    #[prost(message, repeated, tag = "1")]
    pub action: Vec<Action>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Action {
    #[prost(bytes = "vec", tag = "1")]
    pub send: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub expect: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct MysqlChecker {
    #[prost(string, tag = "1")]
    pub username: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct RedisChecker {
    #[prost(string, tag = "1")]
    pub password: String,
}
