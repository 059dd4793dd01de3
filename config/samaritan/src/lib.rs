//! The configuration file of Samaritan, `samaritan.yaml`.
//!
//! ```text
//! text ── yaml ──► nodes with positions ── value, bootstrap ──► Bootstrap ── page ──► GET /config
//! ```
//!
//! | file           | contents                                                  |
//! |----------------|-----------------------------------------------------------|
//! | `yaml.rs`      | reads YAML into nodes with their positions                 |
//! | `value.rs`     | types of values: numbers, durations, enums, sections       |
//! | `bootstrap.rs` | the sections of the file and their rules                   |
//! | `service.rs`   | the settings of a service, with `health_check.rs`          |
//! | `page.rs`      | the configuration as JSON, as the admin API returns it     |
//!
//! Samaritan reads the file by the rules of protobuf: unknown keys are errors, and names are accepted in
//! snake case and in camel case. This crate reports all errors at once, each with its position, its path and
//! what to do. Some values are also accepted that Samaritan refuses, such as enums in lower case.
//!
//! Pure: the caller reads the file. Bounds: those of `yaml.rs`.

mod bootstrap;
mod health_check;
mod page;
mod service;
mod value;
mod yaml;

pub use bootstrap::{Bootstrap, Discovery, LogLevel, Parsed, parse, parse_for};
pub use health_check::{Checker, Exchange, HealthCheck, PAYLOAD_BYTES_MAX, Payload, PayloadError};
pub use page::config_page;
pub use service::{
    Address, CONNECT_TIMEOUT, Compression, Endpoint, EndpointType, IDLE_TIMEOUT, Listener, Policy,
    Protocol, ReadStrategy, RedisOption, Service, ServiceConfig,
};
pub use value::{Findings, Problem};
