//! The fields of INFO with a fixed name, in the order of Redis 7.0.
//!
//! `docs/reference/info.md` is generated from this table. A field that does not apply to a proxy has the value
//! of a server that does not use the feature, because tools expect the field.

use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use command::TopicKind;

use super::values::{Values, human};
use crate::session::commands::cluster;

/// The name of a field, and where its value comes from.
pub(super) type Field = (&'static str, Source);

/// Where the value of a field comes from. `Sum` to `Human` are computed from the INFO of all servers.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// A value that never changes.
    Fixed(&'static str),
    /// A value of the proxy.
    Proxy(fn(&Values<'_>) -> String),
    /// Computed from several fields of the servers.
    Servers(fn(&Values<'_>) -> String),
    /// The sum of this field.
    Sum,
    /// The largest value of this field.
    Largest,
    /// The smallest value of this field.
    Smallest,
    /// The value of the first server.
    First,
    /// `ok`, or the value of a server that reports something else.
    Status,
    /// The quotient of two sums.
    Ratio(&'static str, &'static str),
    /// The quotient of two sums, in percent.
    Percent(&'static str, &'static str),
    /// The sum of another field, in a human-readable unit.
    Human(&'static str),
}

use Source::{First, Fixed, Human, Largest, Percent, Proxy, Ratio, Servers, Smallest, Status, Sum};

const NO_REPLICATION_ID: &str = "0000000000000000000000000000000000000000";

/// How often the timer of a server runs per second. Some tools compute with this value.
const HZ: &str = "10";

pub(super) const SERVER: &[Field] = &[
    ("redis_version", Proxy(|values| values.shared.redis_version().to_owned())),
    ("redis_git_sha1", Fixed("00000000")),
    ("redis_git_dirty", Fixed("0")),
    ("redis_build_id", Fixed("0")),
    ("redis_mode", Proxy(|values| cluster::mode(&values.shared.settings.config).to_owned())),
    ("os", Proxy(|_| format!("{} {}", std::env::consts::OS, std::env::consts::ARCH))),
    ("arch_bits", Proxy(|_| usize::BITS.to_string())),
    ("monotonic_clock", Fixed("POSIX clock_gettime")),
    ("multiplexing_api", Fixed("epoll")),
    ("process_id", Proxy(|_| std::process::id().to_string())),
    ("process_supervised", Fixed("no")),
    ("run_id", Proxy(|values| values.shared.run_id.clone())),
    ("tcp_port", Proxy(|values| values.shared.listen.port().to_string())),
    ("server_time_usec", Proxy(|_| unix_us().to_string())),
    ("uptime_in_seconds", Proxy(|values| uptime_s(values).to_string())),
    ("uptime_in_days", Proxy(|values| (uptime_s(values) / 86_400).to_string())),
    ("hz", Fixed(HZ)),
    ("configured_hz", Fixed(HZ)),
    // The clock of Redis' eviction: 24 bits of the Unix time.
    ("lru_clock", Proxy(|_| (unix_us() / 1_000_000 % (1 << 24)).to_string())),
    ("executable", Fixed("keyway")),
    ("config_file", Fixed("")),
    ("io_threads_active", Fixed("0")),
];

pub(super) const CLIENTS: &[Field] = &[
    ("connected_clients", Proxy(|values| values.shared.clients().to_string())),
    ("cluster_connections", Fixed("0")),
    ("maxclients", Proxy(|values| values.shared.settings.config.proxy_max_clients.to_string())),
    ("client_recent_max_input_buffer", Fixed("0")),
    ("client_recent_max_output_buffer", Fixed("0")),
    ("blocked_clients", Proxy(|values| values.shared.blocked_clients.count().to_string())),
    (
        "tracking_clients",
        Proxy(|values| values.shared.tracking_clients.load(Ordering::Relaxed).to_string()),
    ),
    ("clients_in_timeout_table", Fixed("0")),
];

pub(super) const MEMORY: &[Field] = &[
    ("used_memory", Sum),
    ("used_memory_human", Human("used_memory")),
    ("used_memory_rss", Sum),
    ("used_memory_rss_human", Human("used_memory_rss")),
    ("used_memory_peak", Sum),
    ("used_memory_peak_human", Human("used_memory_peak")),
    ("used_memory_peak_perc", Percent("used_memory", "used_memory_peak")),
    ("used_memory_overhead", Sum),
    ("used_memory_startup", Sum),
    ("used_memory_dataset", Sum),
    ("used_memory_dataset_perc", Servers(|values| values.dataset_percent())),
    ("allocator_allocated", Sum),
    ("allocator_active", Sum),
    ("allocator_resident", Sum),
    ("total_system_memory", Servers(|values| values.system_memory().to_string())),
    ("total_system_memory_human", Servers(|values| human(values.system_memory()))),
    ("used_memory_lua", Sum),
    ("used_memory_vm_eval", Sum),
    ("used_memory_lua_human", Human("used_memory_lua")),
    ("used_memory_scripts_eval", Sum),
    // All servers have the scripts of SCRIPT LOAD, and the same functions, so a sum would count
    // each of them several times.
    ("number_of_cached_scripts", Largest),
    ("number_of_functions", Largest),
    ("number_of_libraries", Largest),
    ("used_memory_vm_functions", Sum),
    ("used_memory_vm_total", Sum),
    ("used_memory_vm_total_human", Human("used_memory_vm_total")),
    ("used_memory_functions", Sum),
    ("used_memory_scripts", Sum),
    ("used_memory_scripts_human", Human("used_memory_scripts")),
    ("maxmemory", Servers(|values| values.memory_max().to_string())),
    ("maxmemory_human", Servers(|values| human(values.memory_max()))),
    ("maxmemory_policy", First),
    ("allocator_frag_ratio", Ratio("allocator_active", "allocator_allocated")),
    ("allocator_frag_bytes", Sum),
    ("allocator_rss_ratio", Ratio("allocator_resident", "allocator_active")),
    ("allocator_rss_bytes", Sum),
    ("rss_overhead_ratio", Ratio("used_memory_rss", "allocator_resident")),
    ("rss_overhead_bytes", Sum),
    ("mem_fragmentation_ratio", Ratio("used_memory_rss", "used_memory")),
    ("mem_fragmentation_bytes", Sum),
    ("mem_not_counted_for_evict", Sum),
    ("mem_replication_backlog", Sum),
    ("mem_total_replication_buffers", Sum),
    ("mem_clients_slaves", Sum),
    ("mem_clients_normal", Sum),
    ("mem_cluster_links", Sum),
    ("mem_aof_buffer", Sum),
    ("mem_allocator", First),
    ("active_defrag_running", Largest),
    ("lazyfree_pending_objects", Sum),
    ("lazyfreed_objects", Sum),
];

pub(super) const PERSISTENCE: &[Field] = &[
    // Some client libraries wait while this is 1, and one server that loads its data must not stop
    // all clients.
    ("loading", Fixed("0")),
    ("async_loading", Fixed("0")),
    ("current_cow_peak", Sum),
    ("current_cow_size", Sum),
    ("current_cow_size_age", Largest),
    ("current_fork_perc", Largest),
    ("current_save_keys_processed", Sum),
    ("current_save_keys_total", Sum),
    ("rdb_changes_since_last_save", Sum),
    ("rdb_bgsave_in_progress", Largest),
    ("rdb_last_save_time", Smallest),
    ("rdb_last_bgsave_status", Status),
    ("rdb_last_bgsave_time_sec", Largest),
    ("rdb_current_bgsave_time_sec", Largest),
    ("rdb_saves", Sum),
    ("rdb_last_cow_size", Sum),
    ("rdb_last_load_keys_expired", Sum),
    ("rdb_last_load_keys_loaded", Sum),
    ("aof_enabled", Largest),
    ("aof_rewrite_in_progress", Largest),
    ("aof_rewrite_scheduled", Largest),
    ("aof_last_rewrite_time_sec", Largest),
    ("aof_current_rewrite_time_sec", Largest),
    ("aof_last_bgrewrite_status", Status),
    ("aof_rewrites", Sum),
    ("aof_rewrites_consecutive_failures", Largest),
    ("aof_last_write_status", Status),
    ("aof_last_cow_size", Sum),
    ("module_fork_in_progress", Largest),
    ("module_fork_last_cow_size", Sum),
];

pub(super) const STATS: &[Field] = &[
    ("total_connections_received", Proxy(|values| values.total(|of| of.clients_total.value()))),
    ("total_commands_processed", Proxy(|values| values.total(|of| of.requests_since_reset()))),
    ("instantaneous_ops_per_sec", Proxy(|values| format!("{:.0}", values.rates.requests))),
    ("total_net_input_bytes", Proxy(|values| values.total(|of| of.client_bytes_in.value()))),
    ("total_net_output_bytes", Proxy(|values| values.total(|of| of.client_bytes_out.value()))),
    ("total_net_repl_input_bytes", Sum),
    ("total_net_repl_output_bytes", Sum),
    ("instantaneous_input_kbps", Proxy(|values| kilobytes(values.rates.bytes_in))),
    ("instantaneous_output_kbps", Proxy(|values| kilobytes(values.rates.bytes_out))),
    ("instantaneous_input_repl_kbps", Largest),
    ("instantaneous_output_repl_kbps", Largest),
    ("rejected_connections", Proxy(|values| values.clients_refused())),
    ("sync_full", Sum),
    ("sync_partial_ok", Sum),
    ("sync_partial_err", Sum),
    ("expired_keys", Sum),
    ("expired_stale_perc", Largest),
    ("expired_time_cap_reached_count", Sum),
    ("expire_cycle_cpu_milliseconds", Sum),
    ("evicted_keys", Sum),
    ("evicted_clients", Sum),
    ("total_eviction_exceeded_time", Sum),
    ("current_eviction_exceeded_time", Largest),
    ("keyspace_hits", Sum),
    ("keyspace_misses", Sum),
    ("pubsub_channels", Proxy(|values| values.topics(TopicKind::Channel))),
    ("pubsub_patterns", Proxy(|values| values.topics(TopicKind::Pattern))),
    ("pubsubshard_channels", Proxy(|values| values.topics(TopicKind::SlotChannel))),
    ("latest_fork_usec", Largest),
    ("total_forks", Sum),
    ("migrate_cached_sockets", Sum),
    ("slave_expires_tracked_keys", Sum),
    ("active_defrag_hits", Sum),
    ("active_defrag_misses", Sum),
    ("active_defrag_key_hits", Sum),
    ("active_defrag_key_misses", Sum),
    ("total_active_defrag_time", Sum),
    ("current_active_defrag_time", Largest),
    ("tracking_total_keys", Sum),
    ("tracking_total_items", Sum),
    ("tracking_total_prefixes", Largest),
    ("unexpected_error_replies", Sum),
    ("total_error_replies", Proxy(|values| values.total(|of| of.errors.total()))),
    ("dump_payload_sanitizations", Sum),
    ("total_reads_processed", Sum),
    ("total_writes_processed", Sum),
    ("io_threaded_reads_processed", Sum),
    ("io_threaded_writes_processed", Sum),
    ("reply_buffer_shrinks", Sum),
    ("reply_buffer_expands", Sum),
];

/// The proxy is a primary whose replicas are those that replicate through it. Clients must not look for the replicas of
/// the servers.
pub(super) const REPLICATION: &[Field] = &[
    ("role", Fixed("master")),
    ("connected_slaves", Proxy(|values| values.shared.replicas.describe())),
    ("master_failover_state", Fixed("no-failover")),
    ("master_replid", Proxy(|values| values.shared.run_id.clone())),
    ("master_replid2", Fixed(NO_REPLICATION_ID)),
    ("master_repl_offset", Fixed("0")),
    ("second_repl_offset", Fixed("-1")),
    ("repl_backlog_active", Fixed("0")),
    ("repl_backlog_size", Fixed("0")),
    ("repl_backlog_first_byte_offset", Fixed("0")),
    ("repl_backlog_histlen", Fixed("0")),
];

pub(super) const CPU: &[Field] = &[
    ("used_cpu_sys", Proxy(|values| seconds(values.usage.stime))),
    ("used_cpu_user", Proxy(|values| seconds(values.usage.utime))),
    ("used_cpu_sys_children", Proxy(|values| seconds(values.usage.cstime))),
    ("used_cpu_user_children", Proxy(|values| seconds(values.usage.cutime))),
    ("used_cpu_sys_main_thread", Proxy(|values| seconds(values.main_thread().stime))),
    ("used_cpu_user_main_thread", Proxy(|values| seconds(values.main_thread().utime))),
];

pub(super) const CLUSTER: &[Field] = &[(
    "cluster_enabled",
    Proxy(|values| u8::from(values.shared.settings.config.cluster_clients).to_string()),
)];

pub(super) const KEYWAY: &[Field] = &[
    ("keyway_version", Fixed(env!("CARGO_PKG_VERSION"))),
    ("servers", Proxy(|values| values.servers.to_string())),
    ("servers_missing", Proxy(|values| values.servers_missing().to_string())),
    ("workers", Proxy(|values| values.shared.counters.len().to_string())),
    ("proxy_memory_rss", Proxy(|values| values.usage.vm_rss.to_string())),
    ("clients_buffered_bytes", Proxy(|values| values.shared.buffered.bytes().to_string())),
    ("backend_connections", Proxy(|values| values.total(|of| of.backend_conns.value()))),
    ("requests_failed", Proxy(|values| values.total(|of| of.failures_total.value()))),
    ("requests_rejected", Proxy(|values| values.total(|of| of.rejected_total.value()))),
    ("backend_error_replies", Proxy(|values| values.total(|of| of.backend_errors_total.value()))),
    ("compressed_values", Proxy(|values| values.total(|of| of.compression.values_total.value()))),
    (
        "compression_saved_bytes",
        Proxy(|values| values.total(|of| of.compression.saved_bytes_total.value())),
    ),
    ("clients_closed_by_limits", Proxy(|values| values.total(|of| of.limit_closes_total.value()))),
];

fn unix_us() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()
}

fn uptime_s(values: &Values<'_>) -> u64 {
    values.shared.started.elapsed().as_secs()
}

fn seconds(ns: u64) -> String {
    format!("{:.6}", ns as f64 / 1e9)
}

fn kilobytes(bytes: f64) -> String {
    format!("{:.2}", bytes / 1024.0)
}
