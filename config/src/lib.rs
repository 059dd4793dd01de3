//! Typed configuration: defaults, sources, validation and generated documentation.
//!
//! [`Loader`] builds a [`Config`] from a file, the environment and flags. The values of a loaded
//! `Config` are valid and need no further checks. `settings.rs` contains the table of all settings,
//! from which the fields, the defaults, [`default_file`] and [`reference()`] are generated.
//!
//! Each kind of value has one parser, which the command line also uses: `units.rs` (numbers, durations, sizes),
//! `words.rs` (booleans, lists), `typed_addr.rs` and [`BackendUrl`] (addresses), `choices.rs` (names).
//!
//! This crate does no I/O: the caller reads the files. Of the other crates of the project, it only depends on
//! `routing`.

mod addr;
mod admin;
mod backend_url;
mod choices;
mod cluster_reads;
mod coordinated;
mod dashboard;
mod datacenters;
mod earlier;
mod error;
mod foreign;
mod ini;
mod loader;
mod open_ports;
mod placement;
mod proxy_table;
mod reports;
mod secret;
mod security;
mod serve;
mod setting_names;
mod settings;
mod show;
mod state_path;
mod table;
mod text_file;
mod typed_addr;
mod types;
mod units;
mod users;
mod validate;
mod value;
mod words;

pub use addr::{AddrError, check_connectable, check_server};
pub use backend_url::{BackendUrl, BackendUrlError};
pub use choices::{
    ClientCertificates, ClusterReads, Compat, Compression, CoordinatorLoss, CoordinatorName,
    CrossSlot, CrossSlotTransactions, EarlyFailover, FailoverMode, KeyNames, LogFormat, LogLevel,
    MigrationMethod, ProtoType, ReplicaReads, ServerFailures, StoreName, Topology,
};
pub use dashboard::DashboardConfig;
pub use datacenters::datacenters;
pub use error::{ConfigError, Origin, Problem};
pub use loader::any_file::AnySettings;
pub use loader::serve::{ADMIN_USER, ServeLoader, Served};
pub use loader::{Loaded, Loader, ReadSecret, has_secrets};
pub use secret::Secret;
pub use security::{Networks, TlsFiles, TlsSettings, user_limit};
pub use serve::ServeConfig;
pub use setting_names::{SettingNames, setting_names, use_names_of_serve};
pub use settings::Config;
pub use show::{default_file, public_json, reference};
pub use state_path::StatePath;
pub use table::{Section, Table};
pub use text_file::file_text;
pub use typed_addr::{Peer, addr_items};
pub use types::{
    ByteCount, Count, FilePath, List, Microseconds, Milliseconds, Period, Servers, Switch, Text,
    Url,
};
pub use units::{
    duration_text, parse_count, parse_duration, parse_duration_in, parse_long_duration, parse_size,
    size_text,
};
pub use users::{HASH_PREFIX, User, UserRole, Users};
pub use validate::Findings;
pub use words::{list_items, parse_switch, plain_word};
