//! What a server says about its data and its replication: the fields of INFO that the rules use.

use std::collections::BTreeMap;
use std::time::Duration;

use net::probe::ListedReplica;
use routing::durability::REFUSALS_FIELD;
use serde::{Deserialize, Serialize};

use super::persistence::Persistence;
use super::profile::Profile;
use super::refusals::{ModuleErrors, Software, module_errors};

/// The fields of INFO, and some settings.
pub type ServerInfo = BTreeMap<String, String>;

/// The field for the seconds that a primary waits before it sends a snapshot to a replica.
pub(crate) const SYNC_DELAY_FIELD: &str = "keyway_sync_delay";

/// The field for the error with which a server refuses to change its role.
pub(crate) const ROLE_REFUSAL_FIELD: &str = "keyway_role_refusal";

/// The field for the scheme in the address of a server. The servers that it names have the same one.
pub(crate) const SCHEME_FIELD: &str = "keyway_scheme";

/// The setting that keeps a replica from evicting keys by itself.
pub(crate) const IGNORES_LIMIT_FIELD: &str = "replica-ignore-maxmemory";
/// The setting by which a primary refuses writes, in all versions.
pub(crate) const MIN_REPLICAS_FIELD: &str = "min-slaves-to-write";
/// The field that says why a server would not use the ports of the product for its replication.
pub(crate) const PORT_MISMATCH_FIELD: &str = "keyway_port_mismatch";
/// A replica that follows this address keeps its data and its history, because no server has the port.
pub(crate) const PARKED: &str = "127.0.0.1:0";

/// What dashboards, proxies, replicas, monitoring and subscribers send to a server. None of it changes a key.
const HARMLESS_COMMANDS: &str = "acl auth client cluster command config dbsize echo exists \
    ft._list get hello info keys lastsave latency memory module ping psubscribe psync pttl \
    publish pubsub readonly replconf replicaof role scan script select slaveof slowlog \
    spublish ssubscribe subscribe time ttl type wait";
const CHILD_FIELDS: [&str; 3] =
    ["rdb_bgsave_in_progress", "aof_rewrite_in_progress", "module_fork_in_progress"];
/// Old servers report the time since 1970 for a replica that never had a connection. So a time from
/// this value on, about 30 years, counts as missing.
const DOWN_SECONDS_MAX: u64 = 1_000_000_000;

/// A place in a replication stream. Offsets are only comparable within one id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) id: String,
    pub(crate) offset: u64,
}

/// The connection of a replica to its primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaLink {
    pub(crate) primary: String,
    pub(crate) is_up: bool,
    /// The replica receives a snapshot.
    pub(crate) is_syncing: bool,
    /// The time since the replica last received data, while it is connected.
    pub(crate) idle_for: Option<Duration>,
    /// The time without a connection; `None`: this process has never had one.
    pub(crate) down_for: Option<Duration>,
}

/// The version of the snapshots that a server writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotFormat {
    Redis(u64),
    /// Valkey 9 and later, by major version.
    Valkey(u64),
}

/// The last format that both Redis and Valkey read.
const COMMON_FORMAT: u64 = 11;

impl SnapshotFormat {
    fn of(info: &ServerInfo) -> Self {
        match version(info, "valkey_version") {
            Some((major @ 9.., _)) => return Self::Valkey(major),
            Some(_) => return Self::Redis(COMMON_FORMAT),
            None => {}
        }
        Self::Redis(match version(info, "redis_version").unwrap_or_default() {
            (..=2, _) | (3, ..2) => 6,
            (3, _) => 7,
            (4, _) => 8,
            (5 | 6, _) => 9,
            (7, ..2) => 10,
            (7, ..4) => COMMON_FORMAT,
            (7, _) | (8, ..5) => 12,
            // Each later version may have a format of its own. So it gets a made-up number that is
            // above all known ones, and grows with the version.
            (major, minor) => major * 100 + minor,
        })
    }

    /// Whether a server with this format can load the snapshots of another one.
    pub(crate) fn reads(self, other: Self) -> bool {
        match (self, other) {
            (Self::Redis(own), Self::Redis(other)) | (Self::Valkey(own), Self::Valkey(other)) => {
                own >= other
            }
            (Self::Valkey(_), Self::Redis(other)) => other <= COMMON_FORMAT,
            (Self::Redis(_), Self::Valkey(_)) => false,
        }
    }
}

/// What a server reports in INFO about its data and its replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerState {
    /// Identifies the process.
    pub(crate) run_id: String,
    pub(crate) uptime: Duration,
    pub(crate) keys: u64,
    /// The keys that this process has deleted because they had expired, also while it loaded them.
    pub(crate) expired_keys: u64,
    /// The process has deleted keys or fields by itself, which adds to its append-only file.
    pub(crate) has_deleted: bool,
    pub(crate) is_loading: bool,
    /// The server evicts keys when its memory is full.
    pub(crate) is_cache: bool,
    /// The server has evicted keys, and also evicts as a replica.
    pub(crate) evicts_as_replica: bool,
    /// The connection to the primary of the server. `None` if the server is a primary.
    pub(crate) link: Option<ReplicaLink>,
    /// The replication id. Replicas before Redis 4.0 do not report it.
    pub(crate) history: Option<String>,
    pub(crate) offset: u64,
    /// The position at which `history` has branched off an earlier id: at a promotion, or at a start from a
    /// snapshot.
    pub(crate) branch: Option<Position>,
    /// The first offset from which a replica can continue without a snapshot.
    pub(crate) backlog_from: Option<u64>,
    pub(crate) priority: u64,
    /// The executed commands that may have changed keys. `None`: it does not report them.
    pub(crate) possible_writes: Option<u64>,
    /// The size of its append-only file.
    pub(crate) aof_bytes: Option<u64>,
    /// The part of the append-only file that its last rewrite has written.
    pub(crate) aof_base: Option<u64>,
    /// A rewrite of the append-only file runs or is scheduled.
    pub(crate) is_rewriting: bool,
    pub(crate) persistence: Persistence,
    /// The server has forked, and cannot fork again before the child process has ended.
    pub(crate) has_child: bool,
    /// The size of the files that it is loading.
    pub(crate) loading_bytes: Option<u64>,
    pub(crate) format: SnapshotFormat,
    pub(crate) software: Software,
    /// The commands of its primaries that have failed on it. `None` before Redis 6.
    pub(crate) refused_commands: Option<u64>,
    pub(crate) module_errors: ModuleErrors,
    /// The addresses of its replicas, and whether they have the data.
    pub(crate) replicas: Vec<(String, bool)>,
    /// See [`SYNC_DELAY_FIELD`]; `None`: it refuses CONFIG.
    pub(crate) sync_delay: Option<Duration>,
    /// See [`MIN_REPLICAS_FIELD`].
    pub(crate) min_replicas: u64,
    /// See [`PORT_MISMATCH_FIELD`].
    pub(crate) port_mismatch: Option<String>,
    /// See [`ROLE_REFUSAL_FIELD`].
    pub(crate) role_refusal: Option<String>,
    pub(crate) profile: Profile,
}

impl ServerState {
    pub(crate) fn of(info: &ServerInfo) -> Self {
        let number = |name: &str| info.get(name)?.parse::<u64>().ok();
        let seconds = |name: &str| {
            number(name).filter(|count| *count < DOWN_SECONDS_MAX).map(Duration::from_secs)
        };
        let is = |name: &str, value: &str| info.get(name).is_some_and(|found| found == value);
        let is_up = is("master_link_status", "up");
        let link = is("role", "slave").then(|| ReplicaLink {
            primary: followed(info).unwrap_or_default(),
            is_up,
            is_syncing: is("master_sync_in_progress", "1"),
            idle_for: if is_up { seconds("master_last_io_seconds_ago") } else { None },
            down_for: if is_up {
                Some(Duration::ZERO)
            } else {
                seconds("master_link_down_since_seconds")
            },
        });
        let run_id = info.get("run_id").cloned().unwrap_or_default();
        let id = info.get("master_replid").cloned();
        let old_offset = if id.is_none() { number("slave_repl_offset") } else { None };
        let branch = info.get("master_replid2").zip(number("second_repl_offset"));
        let aof_size = if is("aof_enabled", "1") { number("aof_current_size") } else { None };
        Self {
            uptime: seconds("uptime_in_seconds").unwrap_or_default(),
            keys: key_count(info),
            expired_keys: ["rdb_last_load_keys_expired", "expired_keys"]
                .into_iter()
                .filter_map(number)
                .fold(0, u64::saturating_add),
            is_loading: is("loading", "1") || is("async_loading", "1"),
            has_deleted: ["expired_keys", "expired_subkeys", "expired_fields", "evicted_keys"]
                .into_iter()
                .any(|name| number(name) > Some(0)),
            is_cache: number("maxmemory") > Some(0) && !is("maxmemory_policy", "noeviction"),
            evicts_as_replica: is(IGNORES_LIMIT_FIELD, "no") && number("evicted_keys") > Some(0),
            // Before Redis 4.0, the run id of a primary is its replication id.
            history: id.or_else(|| link.is_none().then(|| run_id.clone())),
            offset: old_offset.or_else(|| number("master_repl_offset")).unwrap_or_default(),
            // `second_repl_offset` and the first offset of the backlog name the next byte, while
            // other offsets name the last one. So 1 is subtracted from both.
            branch: branch
                .map(|(id, next)| Position { id: id.clone(), offset: next.saturating_sub(1) }),
            backlog_from: number("repl_backlog_first_byte_offset")
                .and_then(|first| first.checked_sub(1)),
            priority: number("slave_priority").unwrap_or(100),
            possible_writes: possible_writes(info),
            aof_bytes: aof_size
                .map(|bytes| bytes.saturating_add(number("aof_buffer_length").unwrap_or(0))),
            aof_base: number("aof_base_size"),
            is_rewriting: is("aof_rewrite_in_progress", "1") || is("aof_rewrite_scheduled", "1"),
            persistence: Persistence::of(info),
            has_child: CHILD_FIELDS.into_iter().any(|name| is(name, "1")),
            loading_bytes: if is("loading", "1") { number("loading_total_bytes") } else { None },
            format: SnapshotFormat::of(info),
            software: Software::of(info),
            refused_commands: number(REFUSALS_FIELD),
            module_errors: module_errors(info),
            replicas: replicas(info),
            sync_delay: seconds(SYNC_DELAY_FIELD),
            min_replicas: number(MIN_REPLICAS_FIELD).unwrap_or(0),
            port_mismatch: info.get(PORT_MISMATCH_FIELD).cloned(),
            role_refusal: info.get(ROLE_REFUSAL_FIELD).cloned(),
            profile: Profile::of(info),
            run_id,
            link,
        }
    }

    /// The number of keys that the process has loaded, if it has executed no write since.
    pub(crate) fn loaded_keys(&self) -> u64 {
        self.keys.saturating_add(self.expired_keys)
    }

    /// Whether the server is a replica of this address.
    pub(crate) fn follows(&self, addr: &str) -> bool {
        self.link.as_ref().is_some_and(|link| link.primary == addr)
    }

    /// Whether the server is a replica with a connection.
    pub(crate) fn is_linked(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_up)
    }

    /// Whether the server receives the writes of `primary` at `addr`, perhaps through another replica.
    pub(crate) fn replicates(&self, addr: &str, primary: &Self) -> bool {
        self.is_linked()
            && match &self.history {
                Some(_) => self.history == primary.history,
                None => self.follows(addr),
            }
    }

    /// Whether the server can load a snapshot of `primary`, or continue without a snapshot.
    pub(crate) fn can_follow(&self, primary: &Self) -> bool {
        let end = match &primary.branch {
            Some(branch) if self.history.as_ref() == Some(&branch.id) => Some(branch.offset),
            _ => (self.history == primary.history).then_some(u64::MAX),
        };
        let continues = primary
            .backlog_from
            .zip(end)
            .is_some_and(|(from, end)| (from..=end).contains(&self.offset));
        self.format.reads(primary.format) || continues
    }
}

/// The major and the minor number in a field.
pub(super) fn version(info: &ServerInfo, name: &str) -> Option<(u64, u64)> {
    let mut parts = info.get(name)?.split('.').map(|part| part.parse::<u16>().ok());
    Some((u64::from(parts.next()??), u64::from(parts.next()??)))
}

/// The address that a replica follows.
pub(crate) fn followed(info: &ServerInfo) -> Option<String> {
    Some(with_scheme(info, &join(info.get("master_host")?, info.get("master_port")?)))
}

fn with_scheme(info: &ServerInfo, addr: &str) -> String {
    let scheme = if addr == PARKED { None } else { info.get(SCHEME_FIELD) };
    format!("{}{addr}", scheme.map_or("", String::as_str))
}

fn replicas(info: &ServerInfo) -> Vec<(String, bool)> {
    let lines = (0..).map_while(|index| info.get(&format!("slave{index}")));
    lines
        .filter_map(|line| ListedReplica::parse(line))
        .map(|replica| (with_scheme(info, &replica.addr), replica.is_online))
        .collect()
}

fn possible_writes(info: &ServerInfo) -> Option<u64> {
    // Without this field, INFO has no statistics, so missing commands would not mean that none has
    // run.
    info.get("total_commands_processed")?;
    if is_parked_since_start(info) {
        return Some(0);
    }
    let is_primary = followed(info).is_none();
    let calls = |(name, value): (&String, &String)| {
        let command = name.strip_prefix("cmdstat_")?.split('|').next()?;
        let calls = value.strip_prefix("calls=")?.split(',').next()?.parse().ok()?;
        let is_harmless = HARMLESS_COMMANDS.split(' ').any(|one| one.eq_ignore_ascii_case(command));
        // A reset erases the counts of earlier commands. Servers report it since Redis 7.0.
        let may_hide_writes = is_primary && name == "cmdstat_config|resetstat";
        (!is_harmless || may_hide_writes).then_some(calls)
    };
    Some(info.iter().filter_map(calls).fold(0, u64::saturating_add))
}

/// Whether a process has been a parked, read-only replica since its start. Such a process has refused all
/// writes.
fn is_parked_since_start(info: &ServerInfo) -> bool {
    let has_succeeded = |line: &String| {
        let field = |name| line.split(',').find_map(|field| field.strip_prefix(name));
        field("calls=") != field("failed_calls=")
    };
    let mut changes =
        ["cmdstat_slaveof", "cmdstat_replicaof"].into_iter().filter_map(|name| info.get(name));
    followed(info).as_deref() == Some(PARKED)
        && info.get("slave_read_only").is_some_and(|value| value == "1")
        && !changes.any(has_succeeded)
}

/// Joins a host and a port. INFO has IPv6 addresses without brackets.
fn join(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The number of keys in all databases.
#[must_use]
pub fn key_count(info: &ServerInfo) -> u64 {
    let databases = info.iter().filter(|(name, _)| {
        name.strip_prefix("db").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
    });
    let keys = |value: &String| value.strip_prefix("keys=")?.split(',').next()?.parse::<u64>().ok();
    databases.filter_map(|(_, value)| keys(value)).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(text: &str) -> ServerState {
        ServerState::of(&crate::clients::servers::fields(&text.replace(' ', "\n")))
    }

    #[test]
    fn ipv6_addresses_get_brackets() {
        let state =
            state("role:slave master_host:::1 master_port:7 slave0:ip=::1,port=8,state=online");
        assert!(state.follows("[::1]:7"));
        assert_eq!(state.replicas, [("[::1]:8".to_owned(), true)]);
    }

    #[test]
    fn no_command_has_changed_a_process_that_is_parked_since_its_start() {
        let parked = "total_commands_processed:9 role:slave master_host:127.0.0.1 master_port:0 \
                      slave_read_only:1 cmdstat_hgetall:calls=3";
        for (more, writes) in [
            ("", 0),
            ("cmdstat_slaveof:calls=1,failed_calls=1", 0),
            ("cmdstat_slaveof:calls=2,failed_calls=1", 3),
            ("slave_read_only:0", 3),
            ("master_port:1", 3),
        ] {
            assert_eq!(state(&format!("{parked} {more}")).possible_writes, Some(writes), "{more}");
        }
    }

    #[test]
    fn a_reset_of_the_statistics_may_hide_the_writes_of_a_primary() {
        for (fields, writes) in [
            ("cmdstat_config|resetstat:calls=1", 1),
            ("cmdstat_config|resetstat:calls=0,rejected_calls=1", 0),
            ("cmdstat_config|resetstat:calls=1 master_host:127.0.0.1 master_port:0", 0),
            ("cmdstat_config|get:calls=1", 0),
        ] {
            let state = state(&format!("total_commands_processed:1 {fields}"));
            assert_eq!(state.possible_writes, Some(writes), "{fields}");
        }
    }

    #[test]
    fn a_server_reads_older_snapshots_of_its_kind() {
        let format = |version: &str| state(version).format;
        for (reader, writer, expected) in [
            ("redis_version:7.0.15", "redis_version:3.2.11", true),
            ("redis_version:3.2.11", "redis_version:7.0.15", false),
            ("redis_version:7.4.1", "redis_version:8.0.0", true),
            ("redis_version:8.0.0", "redis_version:8.8.0", false),
            ("redis_version:7.2.4", "redis_version:7.2.4 valkey_version:8.1.0", true),
            ("valkey_version:9.1.0", "redis_version:7.2.4", true),
            ("valkey_version:9.1.0", "redis_version:7.4.0", false),
            ("redis_version:8.8.0", "redis_version:7.2.4 valkey_version:9.0.0", false),
        ] {
            assert_eq!(format(reader).reads(format(writer)), expected, "{reader} {writer}");
        }
    }
}
