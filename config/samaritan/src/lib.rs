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
//! | `page.rs`      | the configuration as JSON, as the admin API returns it     |
//!
//! Samaritan reads the file by the rules of protobuf: unknown keys are errors, and names are accepted in
//! snake case and in camel case. This crate reports all errors at once, each with its position, its path and
//! what to do. Some values are also accepted that Samaritan refuses, such as enums in lower case.
//!
//! Pure: the caller reads the file. Bounds: those of `yaml.rs`.

mod bootstrap;
mod page;
mod value;
mod yaml;

pub use bootstrap::{
    Address, Bootstrap, CONNECT_TIMEOUT, Compression, Discovery, Endpoint, EndpointType,
    IDLE_TIMEOUT, Listener, LogLevel, Parsed, ReadStrategy, RedisOption, Service, ServiceConfig,
    lb_policy, parse,
};
pub use page::config_page;
pub use value::{Findings, Problem};
