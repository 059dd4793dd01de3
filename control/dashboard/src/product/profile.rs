//! What a server offers its clients: memory, settings and indexes. `fitness.rs` compares them.

use std::collections::BTreeSet;
use std::time::Duration;

use net::migrate::ServerMemory;
use net::replica_buffer::{REPLICA_BUFFER_SETTING, ReplicaBufferLimit};
use net::tls::Validity;

use super::server_state::{ServerInfo, version};

/// The setting by which a primary sends snapshots without a file.
pub(crate) const DISKLESS_FIELD: &str = "repl-diskless-sync";

/// The settings that are fields under their own names.
pub(crate) const COMPARED_SETTINGS: [&str; 8] = [
    EVENTS,
    DATABASES,
    VALUE_LIMIT,
    SAVE_POINTS,
    ON_SIGTERM,
    SYNC_REPLICAS_MAX,
    CLIENT_MEMORY,
    REPLICA_BUFFER_SETTING,
];
pub(crate) const DISK_SETTINGS: [&str; 2] = [STOPS_WRITES, IGNORES_DISK];

const EVENTS: &str = "notify-keyspace-events";
const DATABASES: &str = "databases";
const VALUE_LIMIT: &str = "proto-max-bulk-len";
const SAVE_POINTS: &str = "save";
const ON_SIGTERM: &str = "shutdown-on-sigterm";
const SYNC_REPLICAS_MAX: &str = "repl-diskless-sync-max-replicas";
const CLIENT_MEMORY: &str = "maxmemory-clients";
const STOPS_WRITES: &str = "stop-writes-on-bgsave-error";
pub(crate) const IGNORES_DISK: &str = "replica-ignore-disk-write-errors";

/// The field for the number of Sentinels that watch a server. It is missing if the server does not tell.
pub(crate) const SENTINELS_FIELD: &str = "keyway_sentinels";

/// The field for the names of a server's search indexes, as a JSON array.
pub(crate) const INDEXES_FIELD: &str = "keyway_indexes";

/// The field for the beginning and the end of the validity of a server's certificate, as a JSON array.
pub(crate) const CERTIFICATE_FIELD: &str = "keyway_certificate";

/// The field for how many milliseconds a server's clock is ahead of the dashboard's: at least and at most, as
/// a JSON array.
pub(crate) const CLOCK_FIELD: &str = "keyway_clock_lead";

/// Whether a server can write its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    /// The server can write its files, or accepts writes anyway.
    Harmless,
    /// The server cannot write its files, and as a primary it refuses writes.
    Failing,
    /// Like `Failing`, but as a replica, the server also aborts at the next write. Since Redis 7.0.
    Fatal,
}

/// The part of a server's state that does not concern its replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) is_proxy: bool,
    pub(crate) is_cluster_node: bool,
    pub(crate) memory: ServerMemory,
    /// The part of the memory that has keys and values.
    pub(crate) dataset: u64,
    pub(crate) policy: String,
    /// `notify-keyspace-events`. Like `databases` and `value_bytes_max`, it is `None` if the server refuses
    /// CONFIG.
    pub(crate) events: Option<String>,
    pub(crate) databases: Option<u64>,
    pub(crate) value_bytes_max: Option<u64>,
    /// Above this size of all client buffers, the server closes its largest clients. `None` without such a
    /// limit.
    pub(crate) client_memory_max: Option<u64>,
    /// The limit of the output buffer for a replica. `None` if the server refuses CONFIG.
    pub(crate) replica_buffer: Option<ReplicaBufferLimit>,
    pub(crate) indexes: BTreeSet<String>,
    pub(crate) sentinels: Option<u64>,
    pub(crate) disk: Disk,
    /// The last rewrite of its append-only file has failed.
    pub(crate) has_failed_rewrite: bool,
    /// With this many waiting replicas, the server sends its snapshot without a delay. 0: never.
    pub(crate) sync_replicas_max: u64,
    /// The server is known to save no snapshot when it stops.
    pub(crate) stops_unsaved: bool,
    /// The server writes the snapshot for a replica to the file that it loads when it starts.
    pub(crate) syncs_by_file: bool,
    pub(crate) certificate: Option<Validity>,
    /// See [`CLOCK_FIELD`]. `None` before Redis 6.2.
    clock_lead_ms: Option<(i64, i64)>,
}

impl Profile {
    pub(crate) fn of(info: &ServerInfo) -> Self {
        let text = |name: &str| info.get(name).map(String::as_str);
        let number = |name: &str| text(name)?.parse::<u64>().ok();
        let memory = ServerMemory::of(text);
        let certificate = text(CERTIFICATE_FIELD).and_then(|json| serde_json::from_str(json).ok());
        let saves_on_sigterm =
            text(ON_SIGTERM).is_some_and(|flags| flags.split(' ').any(|flag| flag == "save"));
        Self {
            is_proxy: info.contains_key(net::client::PROXY_FIELD),
            is_cluster_node: text("cluster_enabled") == Some("1"),
            memory,
            dataset: number("used_memory_dataset").unwrap_or(memory.used),
            policy: text("maxmemory_policy").unwrap_or_default().to_owned(),
            events: info.get(EVENTS).cloned(),
            databases: number(DATABASES),
            value_bytes_max: number(VALUE_LIMIT),
            client_memory_max: text(CLIENT_MEMORY).and_then(|text| client_memory(text, memory)),
            replica_buffer: text(REPLICA_BUFFER_SETTING).and_then(ReplicaBufferLimit::parse),
            indexes: text(INDEXES_FIELD)
                .and_then(|json| serde_json::from_str(json).ok())
                .unwrap_or_default(),
            // Each Sentinel subscribes to a channel, so a server without channels has no Sentinels.
            sentinels: if has_channels(info) { number(SENTINELS_FIELD) } else { Some(0) },
            disk: disk(info),
            syncs_by_file: text(DISKLESS_FIELD) == Some("no"),
            has_failed_rewrite: text("aof_enabled") == Some("1")
                && text("aof_last_bgrewrite_status") == Some("err"),
            sync_replicas_max: number(SYNC_REPLICAS_MAX).unwrap_or(0),
            stops_unsaved: text(SAVE_POINTS) == Some("") && !saves_on_sigterm,
            certificate: certificate.map(|(start, end)| Validity { start, end }),
            clock_lead_ms: text(CLOCK_FIELD).and_then(|json| serde_json::from_str(json).ok()),
        }
    }

    /// By how much the clock of this server is certainly ahead of that of another server.
    pub(crate) fn clock_lead_over(&self, other: &Self) -> Option<Duration> {
        let (own_least, _) = self.clock_lead_ms?;
        let (_, other_most) = other.clock_lead_ms?;
        u64::try_from(own_least.saturating_sub(other_most)).ok().map(Duration::from_millis)
    }

    /// Whether this server publishes every kind of event that another server does.
    pub(crate) fn has_events_of(&self, other: &Self) -> bool {
        let Some((own, other)) = self.events.as_ref().zip(other.events.as_ref()) else {
            return true;
        };
        transfer::has_events_of(own, other)
    }
}

/// The bytes of `maxmemory-clients`, which can be a percentage of `maxmemory`. 0 means no limit.
fn client_memory(setting: &str, memory: ServerMemory) -> Option<u64> {
    let bytes = match setting.strip_suffix('%') {
        Some(percent) => (memory.limit / 100).saturating_mul(percent.parse().ok()?),
        None => setting.parse().ok()?,
    };
    (bytes > 0).then_some(bytes)
}

/// Whether any client has subscribed to a channel.
pub(crate) fn has_channels(info: &ServerInfo) -> bool {
    info.get("pubsub_channels").is_some_and(|count| count != "0")
}

/// Whether the last snapshot of a server, or the last write to its append-only file, has failed.
pub(crate) fn has_disk_error(info: &ServerInfo) -> bool {
    ["rdb_last_bgsave_status", "aof_last_write_status"]
        .iter()
        .any(|name| info.get(*name).is_some_and(|status| status == "err"))
}

/// Whether a server can write its files. A setting that is unknown counts with its default.
fn disk(info: &ServerInfo) -> Disk {
    let is = |name: &str, value: &str| info.get(name).is_some_and(|found| found == value);
    let stops_for_snapshots =
        is("rdb_last_bgsave_status", "err") && !is(STOPS_WRITES, "no") && !is(SAVE_POINTS, "");
    if !(stops_for_snapshots || (is("aof_last_write_status", "err") && is("aof_enabled", "1"))) {
        return Disk::Harmless;
    }
    let aborts = version(info, "redis_version") >= Some((7, 0)) && !is(IGNORES_DISK, "yes");
    if aborts { Disk::Fatal } else { Disk::Failing }
}
