//! Settings with a fixed set of values.
//!
//! Values are case-insensitive, `_` equals `-`, and the names that other programs use are accepted too. The names
//! `on` and `off` stand for all forms of a boolean.

use std::fmt;

use crate::words::{parse_switch, plain_word};

/// A word that is not a value of its setting. The text follows the name of the setting.
#[derive(Debug, thiserror::Error)]
#[error("must be one of {known}, not `{word}`")]
pub(crate) struct UnknownChoice {
    known: String,
    word: String,
}

/// A setting with a fixed set of values.
pub(crate) trait Choice: Copy + PartialEq + 'static {
    /// All values with their names.
    const WORDS: &'static [(&'static str, Self)];

    /// More names, which messages do not list.
    const ALIASES: &'static [(&'static str, Self)] = &[];

    /// Finds a value by its name.
    fn of_word(word: &str) -> Option<Self> {
        let find = |word: &str| {
            let mut known = Self::WORDS.iter().chain(Self::ALIASES);
            known.find(|(known, _)| *known == word).map(|(_, value)| *value)
        };
        // A word that is no name may be a boolean such as `yes`, which stands for `on` or `off`.
        find(&plain_word(word))
            .or_else(|| find(if parse_switch(word).ok()? { "on" } else { "off" }))
    }

    /// Like [`Self::of_word`], but with an error whose text follows the name of a setting.
    fn parse(word: &str) -> Result<Self, UnknownChoice> {
        let unknown = || UnknownChoice { known: Self::words(), word: word.to_owned() };
        Self::of_word(word).ok_or_else(unknown)
    }

    /// The name of a value.
    fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, value)| *value == self).map_or("", |(word, _)| word)
    }

    /// All names, for error messages.
    fn words() -> String {
        let words: Vec<String> = Self::WORDS.iter().map(|(w, _)| format!("`{w}`")).collect();
        words.join(", ")
    }
}

/// Whether TLS clients need a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Clients are not asked for a certificate.
    #[default]
    Off,
    /// A client may send no certificate, but not an invalid one.
    Optional,
    /// Each client needs a valid certificate.
    Required,
}

impl Choice for ClientCertificates {
    const WORDS: &'static [(&'static str, Self)] =
        &[("off", Self::Off), ("optional", Self::Optional), ("required", Self::Required)];
    const ALIASES: &'static [(&'static str, Self)] = &[("on", Self::Required)];
}

/// How metrics and pages show the names of keys, the strictest way last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyNames {
    /// As they are.
    Show,
    /// As a hash, which distinguishes keys.
    Hash,
    /// Not at all.
    Hide,
}

impl Choice for KeyNames {
    const WORDS: &'static [(&'static str, Self)] =
        &[("show", Self::Show), ("hash", Self::Hash), ("hide", Self::Hide)];
}

/// The address family of the clients' listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtoType {
    /// IPv4 or IPv6, depending on the address.
    Tcp,
    /// IPv4 only.
    Tcp4,
    /// IPv6 only.
    Tcp6,
}

impl Choice for ProtoType {
    const WORDS: &'static [(&'static str, Self)] =
        &[("tcp", Self::Tcp), ("tcp4", Self::Tcp4), ("tcp6", Self::Tcp6)];
}

/// The minimum log level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// The log is disabled.
    None,
    /// Problems that an operator must solve.
    Error,
    /// Problems that the proxy can handle.
    Warn,
    /// Important events.
    Info,
    /// Details for debugging.
    Debug,
}

impl Choice for LogLevel {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("error", Self::Error),
        ("warn", Self::Warn),
        ("info", Self::Info),
        ("debug", Self::Debug),
    ];
    const ALIASES: &'static [(&'static str, Self)] = &[
        ("off", Self::None),
        ("quiet", Self::None),
        ("silent", Self::None),
        ("nothing", Self::None),
        ("err", Self::Error),
        ("erro", Self::Error),
        ("critical", Self::Error),
        ("fatal", Self::Error),
        ("warning", Self::Warn),
        ("notice", Self::Info),
        ("information", Self::Info),
        ("debg", Self::Debug),
        ("verbose", Self::Debug),
        ("trace", Self::Debug),
    ];
}

impl std::str::FromStr for LogLevel {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        Self::parse(word).map_err(|error| error.to_string())
    }
}

/// The log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    Term,
    /// One JSON object per line.
    Json,
}

impl Choice for LogFormat {
    const WORDS: &'static [(&'static str, Self)] = &[("term", Self::Term), ("json", Self::Json)];
    const ALIASES: &'static [(&'static str, Self)] =
        &[("text", Self::Term), ("plain", Self::Term), ("console", Self::Term)];
}

macro_rules! display_as_word {
    ($($choice:ty),+) => {
        $(impl fmt::Display for $choice {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        })+
    };
}

/// The proxy whose behavior Keyway imitates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compat {
    /// Depends on the topology. Validation replaces this value, so that a loaded configuration
    /// never has it.
    #[default]
    Auto,
    /// None: behave like a Redis server.
    Redis,
    /// Codis 3.2.
    Codis,
    /// Codis 1.9.
    Codis1,
    /// Codis 2.0.
    Codis2,
    /// RebornDB.
    Reborn,
    /// Samaritan.
    Samaritan,
}

impl Compat {
    /// Resolves `auto`.
    pub(crate) fn resolved(self, topology: Topology) -> Self {
        match (self, topology) {
            (Self::Auto, Topology::Codis3) => Self::Redis,
            (Self::Auto, Topology::Codis1) => Self::Codis1,
            (Self::Auto, Topology::Codis2) => Self::Codis2,
            (Self::Auto, Topology::Reborn) => Self::Reborn,
            (chosen, _) => chosen,
        }
    }
}

impl Choice for Compat {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("redis", Self::Redis),
        ("codis", Self::Codis),
        ("codis1", Self::Codis1),
        ("codis2", Self::Codis2),
        ("reborn", Self::Reborn),
        ("samaritan", Self::Samaritan),
    ];
    const ALIASES: &'static [(&'static str, Self)] =
        &[("valkey", Self::Redis), ("codis3", Self::Codis), ("reborndb", Self::Reborn)];
}

/// Where slot assignments come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Topology {
    /// A dashboard that calls the admin API, a file, or the command line.
    #[default]
    Codis3,
    /// A coordinator, in the format of Codis 1.9.
    Codis1,
    /// A coordinator, in the format of Codis 2.0.
    Codis2,
    /// A coordinator, in the format of RebornDB.
    Reborn,
}

impl Topology {
    /// Whether slot assignments come from a coordinator.
    #[must_use]
    pub fn is_in_coordinator(self) -> bool {
        match self {
            Self::Codis3 => false,
            Self::Codis1 | Self::Codis2 | Self::Reborn => true,
        }
    }
}

impl Choice for Topology {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("codis3", Self::Codis3),
        ("codis1", Self::Codis1),
        ("codis2", Self::Codis2),
        ("reborn", Self::Reborn),
    ];
    const ALIASES: &'static [(&'static str, Self)] = &[("reborndb", Self::Reborn)];
}

/// The type of a coordinator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CoordinatorName {
    /// ZooKeeper.
    #[default]
    ZooKeeper,
    /// etcd, version 3 of its API.
    Etcd,
}

impl Choice for CoordinatorName {
    const WORDS: &'static [(&'static str, Self)] =
        &[("zookeeper", Self::ZooKeeper), ("zk", Self::ZooKeeper), ("etcd", Self::Etcd)];
}

/// Where a dashboard stores its product.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StoreName {
    /// A local directory.
    #[default]
    Directory,
    /// A local directory in the format of Codis.
    Filesystem,
    /// ZooKeeper.
    ZooKeeper,
    /// etcd, version 3 of its API.
    Etcd,
}

impl Choice for StoreName {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("directory", Self::Directory),
        ("filesystem", Self::Filesystem),
        ("zookeeper", Self::ZooKeeper),
        ("zk", Self::ZooKeeper),
        ("etcd", Self::Etcd),
    ];
    const ALIASES: &'static [(&'static str, Self)] = &[("fs", Self::Filesystem)];
}

/// What the proxy does when its coordinator session has expired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CoordinatorLoss {
    /// Continue with the last known slots.
    #[default]
    Serve,
    /// Lock the slots: requests wait.
    Lock,
}

impl Choice for CoordinatorLoss {
    const WORDS: &'static [(&'static str, Self)] = &[("serve", Self::Serve), ("lock", Self::Lock)];
}

/// Commands that move a single key during a slot migration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MigrationMethod {
    /// The best method that the source supports.
    #[default]
    Auto,
    /// `MIGRATE`.
    Migrate,
    /// `SLOTSMGRTTAGONE`.
    Sync,
    /// `SLOTSMGRT-EXEC-WRAPPER`.
    SemiAsync,
}

impl Choice for MigrationMethod {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("migrate", Self::Migrate),
        ("sync", Self::Sync),
        ("semi-async", Self::SemiAsync),
    ];
}

/// Reads that go to replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaReads {
    /// All reads.
    #[default]
    Any,
    /// All reads except those of slots that the client has recently written to.
    OwnWrites,
}

impl Choice for ReplicaReads {
    const WORDS: &'static [(&'static str, Self)] =
        &[("any", Self::Any), ("own-writes", Self::OwnWrites)];
}

/// The nodes of a Redis Cluster that serve reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClusterReads {
    /// The primary of the slot.
    #[default]
    Primary,
    /// A replica, or the primary if none is available.
    Replica,
    /// All nodes of the slot.
    Both,
    /// The nodes with the lowest latency.
    Nearest,
    /// The nodes in the data centre of the proxy.
    Datacenter,
}

impl Choice for ClusterReads {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("primary", Self::Primary),
        ("replica", Self::Replica),
        ("both", Self::Both),
        ("nearest", Self::Nearest),
        ("datacenter", Self::Datacenter),
    ];
    const ALIASES: &'static [(&'static str, Self)] =
        &[("master", Self::Primary), ("slave", Self::Replica), ("replicas", Self::Replica)];
}

/// What a dashboard does when a primary is dead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FailoverMode {
    /// Nothing. Primaries are not watched.
    Off,
    /// The dashboard reports the dead primary and the best replica.
    #[default]
    Advise,
    /// The dashboard promotes the best replica.
    On,
}

impl Choice for FailoverMode {
    const WORDS: &'static [(&'static str, Self)] =
        &[("off", Self::Off), ("advise", Self::Advise), ("on", Self::On)];
}

/// Whether a server whose process has ended is replaced before `failover_after`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EarlyFailover {
    /// Unless `failover_after` is longer than its default.
    #[default]
    Auto,
    /// Wherever waiting would save no write.
    On,
    /// Never.
    Off,
}

impl Choice for EarlyFailover {
    const WORDS: &'static [(&'static str, Self)] =
        &[("auto", Self::Auto), ("on", Self::On), ("off", Self::Off)];
}

/// How the values of strings and hashes are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// As the client has sent them.
    #[default]
    Off,
    /// As the client has sent them, but compressed values are expanded when they are read.
    Read,
    /// Compressed with Snappy, as by Samaritan.
    Snappy,
    /// Compressed with Zstandard.
    Zstd,
}

impl Choice for Compression {
    const WORDS: &'static [(&'static str, Self)] =
        &[("off", Self::Off), ("read", Self::Read), ("snappy", Self::Snappy), ("zstd", Self::Zstd)];
    const ALIASES: &'static [(&'static str, Self)] =
        &[("none", Self::Off), ("zstandard", Self::Zstd)];
}

/// Requests with keys in several slots that cannot be split.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CrossSlot {
    /// Allowed while one server has all slots.
    #[default]
    Auto,
    /// Always refused.
    Strict,
    /// As `Auto`, and the proxy merges the values of some reads.
    Merge,
}

impl Choice for CrossSlot {
    const WORDS: &'static [(&'static str, Self)] =
        &[("auto", Self::Auto), ("strict", Self::Strict), ("merge", Self::Merge)];
}

/// Transactions with keys on several servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CrossSlotTransactions {
    /// Such transactions are refused.
    #[default]
    Refuse,
    /// A transaction without WATCH runs as one transaction per server.
    Split,
}

impl Choice for CrossSlotTransactions {
    const WORDS: &'static [(&'static str, Self)] =
        &[("refuse", Self::Refuse), ("split", Self::Split)];
}

/// What clients see if a server fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServerFailures {
    /// An error that says whether the request may have been executed.
    #[default]
    Error,
    /// What clients would see while one Redis restarts: a closed connection, or LOADING.
    Disconnect,
}

impl Choice for ServerFailures {
    const WORDS: &'static [(&'static str, Self)] =
        &[("error", Self::Error), ("disconnect", Self::Disconnect)];
}

display_as_word!(
    ServerFailures,
    ClientCertificates,
    KeyNames,
    ProtoType,
    LogLevel,
    LogFormat,
    Compat,
    ClusterReads,
    Compression,
    Topology,
    CoordinatorName,
    StoreName,
    EarlyFailover,
    FailoverMode,
    CoordinatorLoss,
    MigrationMethod,
    ReplicaReads,
    CrossSlot,
    CrossSlotTransactions
);
