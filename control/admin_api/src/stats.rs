//! The statistics of a proxy, as Codis 3.2 defines them.
//!
//! Codis' programs decode them into fixed types. With a fraction instead of an integer, or a number instead of
//! a string, a dashboard marks the proxy as faulty. Only `cpu` and `cpu_fraction` are fractions. Values
//! without an equivalent in Keyway, such as those of a garbage collector, are 0.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::generation::RegistrationStats;

/// The statistics of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Whether the proxy accepts clients.
    pub online: bool,
    /// Whether the proxy is shutting down.
    pub closed: bool,
    /// Whether clients should use other proxies, because this one will stop. Unknown to Codis.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Files that an operator has to correct. Unknown to Codis.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The Redis Sentinels.
    pub sentinels: SentinelStats,
    /// Requests.
    pub ops: Ops,
    /// Clients.
    pub sessions: Sessions,
    /// CPU time and memory.
    pub rusage: ResourceUsage,
    /// The use of replicas.
    pub backend: BackendPolicy,
    /// Memory and threads, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Runtime>,
    /// Only for a dashboard of Keyway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registration: Option<RegistrationStats>,
}

/// The Redis Sentinels that the proxy follows; an empty object without any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SentinelStats {
    /// Their addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<String>,
    /// The primaries by the ids of their groups.
    #[serde(rename = "masters", skip_serializing_if = "BTreeMap::is_empty")]
    pub primaries: BTreeMap<String, String>,
    /// Whether a primary has been replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub switched: bool,
}

/// Requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ops {
    /// Requests since the last reset.
    pub total: u64,
    /// Failed requests that disconnected their client.
    pub fails: u64,
    /// Error replies.
    pub redis: RedisErrors,
    /// Requests in the last second.
    pub qps: u64,
    /// The commands, if requested.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "list_or_null")]
    pub cmd: Vec<CommandOps>,
}

/// Error replies to clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RedisErrors {
    /// Their number.
    pub errors: u64,
}

/// The requests of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandOps {
    /// The name in upper case; empty for unknown commands.
    pub opstr: String,
    /// Requests.
    pub calls: u64,
    /// Their total time in microseconds.
    pub usecs: u64,
    /// Their average time in microseconds.
    pub usecs_percall: u64,
    /// Failed requests that disconnected their client.
    pub fails: u64,
    /// Error replies.
    pub redis_errtype: u64,
}

/// Clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sessions {
    /// Clients since the last reset.
    pub total: u64,
    /// Connected clients.
    pub alive: u64,
}

/// CPU time and memory of the process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceUsage {
    /// The time of the response.
    pub now: String,
    /// CPU time per second of the last second.
    pub cpu: f64,
    /// Memory in bytes.
    pub mem: u64,
    /// The values of the operating system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raw: Option<ProcessUsage>,
}

/// What the operating system reports. Times in nanoseconds, memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessUsage {
    /// Time in user mode.
    pub utime: u64,
    /// Time in kernel mode.
    pub stime: u64,
    /// Time of child processes in user mode.
    pub cutime: u64,
    /// Time of child processes in kernel mode.
    pub cstime: u64,
    /// Threads.
    pub num_threads: u64,
    /// Virtual memory.
    pub vm_size: u64,
    /// Resident memory.
    pub vm_rss: u64,
}

impl ProcessUsage {
    /// Processor time in nanoseconds.
    #[must_use]
    pub fn processor_ns(&self) -> u64 {
        self.utime.saturating_add(self.stime)
    }
}

/// The use of replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendPolicy {
    /// Whether replicas serve no reads.
    pub primary_only: bool,
}

/// Memory and threads, with the names of a Go runtime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runtime {
    /// All memory.
    pub general: RuntimeMemory,
    /// The heap.
    pub heap: RuntimeHeap,
    /// The garbage collector.
    pub gc: RuntimeCollector,
    /// Workers.
    pub num_procs: u64,
    /// Threads.
    pub num_goroutines: u64,
    /// Always 0.
    pub num_cgo_call: u64,
    /// Buffered bytes of requests and replies.
    pub mem_offheap: u64,
}

/// Memory in bytes, and the number of allocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "fields of Go's runtime.MemStats")]
pub struct RuntimeMemory {
    pub alloc: u64,
    pub sys: u64,
    pub lookups: u64,
    pub mallocs: u64,
    pub frees: u64,
}

/// The heap in bytes, and the number of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "fields of Go's runtime.MemStats")]
pub struct RuntimeHeap {
    pub alloc: u64,
    pub sys: u64,
    pub idle: u64,
    pub inuse: u64,
    pub objects: u64,
}

/// The garbage collector, which Keyway does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "fields of Go's runtime.MemStats")]
pub struct RuntimeCollector {
    pub num: u64,
    pub cpu_fraction: f64,
    pub total_pausems: u64,
}

impl Runtime {
    /// Workers are reported as processors, threads as goroutines.
    #[must_use]
    pub fn of(usage: &ProcessUsage, workers: u64, buffered_bytes: u64) -> Self {
        let alloc = usage.vm_rss;
        let sys = usage.vm_size;
        Self {
            general: RuntimeMemory { alloc, sys, ..RuntimeMemory::default() },
            heap: RuntimeHeap { alloc, sys, inuse: alloc, ..RuntimeHeap::default() },
            num_procs: workers,
            num_goroutines: usage.num_threads,
            mem_offheap: buffered_bytes,
            ..Self::default()
        }
    }
}

/// Go programs write an empty list as `null`.
fn list_or_null<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<CommandOps>, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests;
