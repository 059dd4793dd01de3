//! What fills the memory of the servers: the response of [`MEMORY_PATH`] of a dashboard.

use serde::{Deserialize, Serialize};

/// With `?group=N`, the sums and keys are those of one group.
pub const MEMORY_PATH: &str = "/api/keyway/memory";

/// The default rate of a measurement, for each server.
pub const KEYS_PER_SECOND: u64 = 25_000;

/// The last measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryReport {
    /// When the measurement began, in milliseconds since 1970. This time identifies the measurement.
    pub started_ms: u64,
    /// Whether keys are still being read.
    pub is_running: bool,
    /// All groups, also if the other fields are for one of them.
    pub groups: Vec<MeasuredGroup>,
    /// Why the names of keys and prefixes are replaced.
    pub hidden_because: Option<String>,
    /// The sums. They are estimates until all keys are read.
    pub usage: MemoryUsage,
}

/// The progress for a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeasuredGroup {
    /// Its number.
    pub id: u16,
    /// The server that is read.
    pub server: String,
    /// The keys that were read.
    pub keys_read: u64,
    /// The number of all keys of the group.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
    /// The `used_memory_dataset` of the server, if that is much more than the sum of all its keys.
    pub larger_dataset: Option<u64>,
    /// All keys were read, so the figures are not estimates.
    pub is_complete: bool,
    /// Why none of its servers could be read to the end.
    pub error: Option<String>,
}

/// The memory of keys, as MEMORY USAGE reports it. Each list begins with its largest entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUsage {
    /// All keys.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
    /// The largest keys that were read.
    pub largest: Vec<LargeKey>,
    /// The largest prefixes, each followed by the larger ones within it. The empty name stands for keys without a prefix.
    pub prefixes: Vec<MemoryPart>,
    /// By the reply to TYPE.
    pub types: Vec<MemoryPart>,
    /// By the time until keys expire.
    pub deadlines: Vec<MemoryPart>,
}

/// Some of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryPart {
    /// What the keys have in common. Bytes other than printable ASCII are escaped.
    pub name: String,
    /// The number of listed prefixes that contain this one.
    pub depth: usize,
    /// The number of keys.
    pub keys: u64,
    /// Their memory.
    pub bytes: u64,
}

/// A key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKey {
    /// Its name, or the beginning of a long name. Bytes other than printable ASCII are escaped.
    pub name: String,
    /// Its group.
    pub group: u16,
    /// Its database.
    pub database: u32,
    /// The reply to TYPE.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its memory.
    pub bytes: u64,
    /// The time until the key expires.
    pub ttl_ms: Option<u64>,
}
