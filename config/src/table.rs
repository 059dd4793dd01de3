//! What the tables of settings have in common: the types of settings, and the macro that generates a table.
//!
//! The tables are in `settings.rs` and `dashboard.rs`.

use crate::choices::{
    ClientCertificates, ClusterReads, Compat, Compression, CoordinatorLoss, CoordinatorName,
    CrossSlot, CrossSlotTransactions, EarlyFailover, FailoverMode, KeyNames, LogFormat, LogLevel,
    MigrationMethod, ProtoType, ReplicaReads, ServerFailures, StoreName, Topology,
};
use crate::secret::Secret;
use crate::state_path::StatePath;
use crate::types::{
    ByteCount, Count, FilePath, List, Microseconds, Milliseconds, Period, Servers, Switch, Text,
    Url,
};
use crate::users::Users;
use crate::validate::Findings;

/// The type of a setting and its field in a [`Table`].
pub(crate) enum Field<C> {
    Text(fn(&mut C) -> &mut Text),
    Url(fn(&mut C) -> &mut Url),
    Secret(fn(&mut C) -> &mut Secret),
    Count(fn(&mut C) -> &mut Count),
    Microseconds(fn(&mut C) -> &mut Microseconds),
    Milliseconds(fn(&mut C) -> &mut Milliseconds),
    List(fn(&mut C) -> &mut List),
    ByteCount(fn(&mut C) -> &mut ByteCount),
    Period(fn(&mut C) -> &mut Period),
    Switch(fn(&mut C) -> &mut Switch),
    FilePath(fn(&mut C) -> &mut FilePath),
    StatePath(fn(&mut C) -> &mut StatePath),
    Servers(fn(&mut C) -> &mut Servers),
    Users(fn(&mut C) -> &mut Users),
    ProtoType(fn(&mut C) -> &mut ProtoType),
    LogLevel(fn(&mut C) -> &mut LogLevel),
    LogFormat(fn(&mut C) -> &mut LogFormat),
    Compat(fn(&mut C) -> &mut Compat),
    MigrationMethod(fn(&mut C) -> &mut MigrationMethod),
    ReplicaReads(fn(&mut C) -> &mut ReplicaReads),
    CrossSlot(fn(&mut C) -> &mut CrossSlot),
    ServerFailures(fn(&mut C) -> &mut ServerFailures),
    CrossSlotTransactions(fn(&mut C) -> &mut CrossSlotTransactions),
    Topology(fn(&mut C) -> &mut Topology),
    ClusterReads(fn(&mut C) -> &mut ClusterReads),
    Compression(fn(&mut C) -> &mut Compression),
    CoordinatorName(fn(&mut C) -> &mut CoordinatorName),
    StoreName(fn(&mut C) -> &mut StoreName),
    EarlyFailover(fn(&mut C) -> &mut EarlyFailover),
    FailoverMode(fn(&mut C) -> &mut FailoverMode),
    CoordinatorLoss(fn(&mut C) -> &mut CoordinatorLoss),
    ClientCertificates(fn(&mut C) -> &mut ClientCertificates),
    KeyNames(fn(&mut C) -> &mut KeyNames),
}

/// One setting.
pub(crate) struct Key<C: 'static> {
    pub(crate) name: &'static str,
    pub(crate) doc: &'static [&'static str],
    pub(crate) field: Field<C>,
}

/// A section of the default file.
pub struct Section<C: 'static> {
    pub(crate) title: &'static str,
    pub(crate) keys: &'static [Key<C>],
}

/// A table of settings: that of a proxy ([`Config`](crate::Config)), or that of a dashboard.
pub trait Table: Default + Clone + Sized + 'static {
    /// The prefix of its environment variables.
    const PREFIX: &'static str;
    /// Short names of environment variables, the same as the flags.
    const SHORT_VARIABLES: &'static [(&'static str, &'static str)];
    /// Whether files and flags may contain the names of older proxies.
    const HAS_EARLIER_NAMES: bool;
    /// The command that prints the default file.
    const DEFAULT_CONFIG: &'static str;
    /// The settings with which the default file begins.
    const COMMON: &'static [&'static str];
    /// The first lines of the default file.
    const HEAD: &'static str;

    /// All settings in the order of the default file.
    fn sections() -> &'static [Section<Self>];

    /// Checks all settings, and may correct them.
    fn check(&mut self) -> Findings;
}

/// Generates a table. `@tls` begins the section for TLS with the settings that both tables have.
macro_rules! settings {
    ($(#[doc = $about:literal])+ $table:ident $(
        [$title:literal]
        $( $(#[doc = $doc:literal])+ $name:ident: $kind:ident = $default:expr; )+
    )+ @tls $($rest:tt)*) => {
        settings! {
            $(#[doc = $about])+ $table
            $([$title] $( $(#[doc = $doc])+ $name: $kind = $default; )+)+

            ["TLS (docs/operating/tls.md)"]

            /// The certificate of this process, followed by its intermediate ones, in PEM format. All files
            /// for TLS are read again when they change.
            tls_cert_file: FilePath = None;
            /// Its private key, without a passphrase.
            tls_key_file: FilePath = None;
            /// The authorities for the certificates of clients, proxies and dashboards. Empty: those of the
            /// system, and clients cannot send certificates.
            tls_ca_file: FilePath = None;
            /// Serve HTTPS on `admin_addr`, and use it for all proxies and dashboards. Their certificates
            /// must have the names or addresses that they advertise.
            admin_tls: Switch = false;
            /// Whether HTTPS clients need a certificate of `tls_ca_file`: `off`, `optional` or `required`.
            /// Proxies and dashboards send their `tls_cert_file`.
            admin_tls_auth_clients: ClientCertificates = ClientCertificates::Off;
            /// Use TLS for all servers and Sentinels, not only for those whose address begins with
            /// `rediss://`.
            backend_tls: Switch = false;
            /// The authorities for the certificates of servers. Empty: those of the system.
            backend_tls_ca_file: FilePath = None;
            /// The certificate for servers that ask for one.
            backend_tls_cert_file: FilePath = None;
            /// Its private key.
            backend_tls_key_file: FilePath = None;
            /// The name that the certificates of all servers must have. Empty: the host of their address.
            backend_tls_server_name: Text = String::new();
            /// Check the certificates of servers. Without this, anyone can pretend to be a server.
            backend_tls_verify: Switch = true;
            /// Check their names, too. Off: any certificate of `backend_tls_ca_file` is accepted, as in Redis.
            backend_tls_verify_name: Switch = true;
            /// Use TLS for ZooKeeper and etcd. An address of etcd can also begin with `https://`.
            coordinator_tls: Switch = false;
            /// The authorities for the certificates of coordinators. Empty: those of the system.
            coordinator_tls_ca_file: FilePath = None;
            /// The certificate for coordinators that ask for one.
            coordinator_tls_cert_file: FilePath = None;
            /// Its private key.
            coordinator_tls_key_file: FilePath = None;
            $($rest)*
        }
    };
    ($(#[doc = $about:literal])+ $table:ident $(
        [$title:literal]
        $( $(#[doc = $doc:literal])+ $name:ident: $kind:ident = $default:expr; )+
    )+) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $table {
            $($( $(#[doc = $doc])+ pub $name: $kind, )+)+
        }

        impl Default for $table {
            fn default() -> Self {
                Self { $($( $name: $default, )+)+ }
            }
        }

        /// All settings in the order of the default file.
        pub(crate) const SECTIONS: &[$crate::table::Section<$table>] = &[
            $($crate::table::Section {
                title: $title,
                keys: &[$($crate::table::Key {
                    name: stringify!($name),
                    doc: &[$($doc),+],
                    field: $crate::table::Field::$kind(|config| &mut config.$name),
                },)+],
            },)+
        ];
    };
}

pub(crate) use settings;

/// Finds a setting.
pub(crate) fn key<C: Table>(name: &str) -> Option<&'static Key<C>> {
    keys().find(|key| key.name == name)
}

/// All settings.
pub(crate) fn keys<C: Table>() -> impl Iterator<Item = &'static Key<C>> {
    C::sections().iter().flat_map(|section| section.keys)
}
