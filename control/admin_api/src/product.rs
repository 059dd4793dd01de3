//! The state of a product, as a dashboard reports it to its page and to `keyway admin`.

use routing::durability::DurabilityMode;
use routing::placement::RuleSet;
use serde::{Deserialize, Serialize};

use crate::moves::CopyReport;
use crate::slot_set::SlotSet;

/// A product.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProductReport {
    /// Its name.
    pub product_name: String,
    /// The address of the leading dashboard.
    pub leader: String,
    /// The addresses of the running dashboards, if they have a coordinator.
    #[serde(default)]
    pub dashboards: Vec<String>,
    /// The version of each dashboard by its address, also for a single dashboard. Empty for a version before
    /// 0.3.0.
    #[serde(default)]
    pub dashboard_versions: std::collections::BTreeMap<String, String>,
    /// For how many seconds the dashboards have had no contact with the coordinator: this is the last known state. `None`:
    /// the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_for: Option<u64>,
    /// What needs attention, the most important first.
    pub problems: Vec<String>,
    /// Risks that have no effect yet.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The problems and then the warnings, for programs.
    #[serde(default)]
    pub details: Vec<ProblemReport>,
    /// The common causes of some of the problems.
    #[serde(default)]
    pub incidents: Vec<crate::incidents::IncidentReport>,
    /// The setting `failover`: `off`, `advise` or `on`.
    #[serde(default)]
    pub failover: String,
    /// When writes are acknowledged.
    #[serde(default)]
    pub durability: DurabilityMode,
    /// The addresses of the replicas that have all acknowledged writes.
    #[serde(default)]
    pub in_sync: Vec<String>,
    /// The groups.
    pub groups: Vec<GroupReport>,
    /// Slots without a group.
    pub offline: SlotSet,
    /// The proxies.
    pub proxies: Vec<ProxyReport>,
    /// The setting `client_addr`: the load balancer in front of the proxies. Empty: none is known.
    #[serde(default)]
    pub client_addr: String,
    /// The Sentinels.
    #[serde(default)]
    pub sentinels: Vec<SentinelReport>,
    /// The placement rules.
    #[serde(default)]
    pub placement: RuleSet,
    /// The rules that each framework needs.
    #[serde(default)]
    pub presets: std::collections::BTreeMap<String, Vec<String>>,
    /// The running migrations.
    pub migrations: Vec<MigrationReport>,
    /// Slots whose migration waits.
    pub waiting: SlotSet,
    /// All slots that migrate or wait for it. Earlier versions do not report them.
    #[serde(default)]
    pub moving: SlotSet,
    /// Whether migrations are paused.
    pub is_paused: bool,
    /// Primaries that some observers do not reach.
    #[serde(default)]
    pub silent_primaries: Vec<SilentPrimaryReport>,
    /// The last failovers, the newest first.
    #[serde(default)]
    pub failovers: Vec<FailoverReport>,
    /// The running import.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<crate::keys::ImportReport>,
    /// The last import has opened the product with its keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_import_finished: bool,
    /// The moment of the last backup of the keys, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<u64>,
    /// More about the last backups.
    #[serde(default)]
    pub backups: crate::backups::BackupStatus,
    /// The digests of the scripts for which an operator vouches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vouched_scripts: Vec<String>,
    /// The last changes, the newest first.
    pub events: Vec<EventReport>,
}

impl ProductReport {
    /// The group that has a server.
    #[must_use]
    pub fn group_of(&self, addr: &str) -> Option<&GroupReport> {
        self.groups.iter().find(|group| group.servers.iter().any(|server| server.addr == addr))
    }

    /// Whether a replica follows its primary and has its keys. With durable writes, it must be in the in-sync set.
    #[must_use]
    pub fn is_synchronized(&self, replica: &ServerReport) -> bool {
        let has_in_sync_set =
            |group: &GroupReport| !self.durability.is_off() && !group.slots.is_empty();
        replica.lag.is_some()
            && (self.in_sync.contains(&replica.addr)
                || !self.group_of(&replica.addr).is_some_and(has_in_sync_set))
    }

    /// All slots that migrate or wait for it, also for an earlier version.
    #[must_use]
    pub fn moving_slots(&self) -> SlotSet {
        let running = self.migrations.iter().flat_map(|migration| migration.slots.iter());
        SlotSet::of(self.moving.iter().chain(self.waiting.iter()).chain(running).collect())
    }
}

/// A problem or a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemReport {
    /// A stable name, such as `dead_primary`.
    pub kind: String,
    /// What is wrong. Without a command.
    pub text: String,
    /// Nothing is wrong yet.
    pub is_warning: bool,
    /// The group that it concerns.
    pub group: Option<u16>,
    /// What ends the problem without losing an acknowledged write.
    pub remedy: Option<RemedyReport>,
    /// If there is no `remedy`, the ways to end the problem. The text says what each one may lose.
    #[serde(default)]
    pub choices: Vec<RemedyReport>,
}

/// A reason why a server is not known to be fit for its place in a list of groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlawReport {
    /// The server.
    pub addr: String,
    /// The kind that the flaw would have as a problem.
    pub kind: String,
    /// What is wrong, and how to correct it.
    pub text: String,
    /// The server cannot be added.
    pub is_unusable: bool,
    /// The promotion of the server would lose keys or refuse writes.
    pub is_loss: bool,
}

/// A request that ends a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemedyReport {
    /// The text of its button.
    pub label: String,
    /// The command line.
    pub command: String,
    /// The body for `POST /api/keyway/orders`.
    pub order: serde_json::Value,
}

/// A Redis Sentinel.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SentinelReport {
    /// Its address.
    pub addr: String,
    /// Why it does not answer.
    pub error: Option<String>,
    /// The groups of the product that it monitors.
    pub groups: usize,
    /// The monitored groups whose primary does not answer this Sentinel.
    pub down: usize,
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupReport {
    /// Its number.
    pub id: u16,
    /// Its slots.
    pub slots: SlotSet,
    /// Whether a replica is being promoted.
    pub is_promoting: bool,
    /// The last time that its primary came back with less data, while no other server had it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_loss: Option<RestartLossReport>,
    /// Whether its slots migrate to the other groups, so that it can be removed.
    #[serde(default)]
    pub is_draining: bool,
    /// Its servers. The first one is the primary.
    pub servers: Vec<ServerReport>,
}

/// Data that a primary has lost at a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartLossReport {
    /// When the loss was found, in seconds since 1970.
    pub time: u64,
    /// The keys of the primary when it was last seen with its data.
    pub keys_before: u64,
    /// The keys of the primary after the restart.
    pub keys_after: u64,
}

/// A server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerReport {
    /// Its address.
    pub addr: String,
    /// Its data center.
    pub datacenter: String,
    /// Why it has no statistics; `None`: it answers.
    pub error: Option<String>,
    /// The role that it reports: `master` or `slave`.
    pub role: String,
    /// The id of its process. Empty for a dashboard before 0.3.0.
    #[serde(default)]
    pub run_id: String,
    /// The version of Redis or Valkey.
    pub version: String,
    /// The number of keys in all databases.
    pub keys: u64,
    /// Used memory in bytes.
    pub memory: u64,
    /// The limit of the memory in bytes; 0: no limit.
    pub memory_max: u64,
    /// The bytes by which the memory of a primary has grown per second in the last minutes. `None`: unknown.
    #[serde(default)]
    pub memory_growth: Option<u64>,
    /// Requests per second.
    pub ops: u64,
    /// Connected clients.
    pub clients: u64,
    /// The bytes of its primary that a replica has not received; `None`: it is not connected.
    pub lag: Option<u64>,
    /// The state of its synchronization; empty: none was requested.
    pub sync: String,
    /// Whether it may serve reads.
    pub serves_reads: bool,
    /// The server answers, but does not follow its primary. Or it should be the primary, but is a
    /// replica or lacks its data.
    #[serde(default)]
    pub has_wrong_role: bool,
    /// The server writes its first append-only file after a full synchronization. Until that ends, a
    /// restart brings back its earlier data. `None`: the dashboard is older than 0.5.0.
    #[serde(default)]
    pub is_in_first_rewrite: Option<bool>,
    /// Whether an operator restarts it.
    #[serde(default)]
    pub is_in_maintenance: bool,
    /// Its `replica-priority`, if it is a replica. With 0, it should never become the primary.
    #[serde(default)]
    pub priority: Option<u64>,
}

/// A proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProxyReport {
    /// Its number.
    pub id: u32,
    /// Its token.
    pub token: String,
    /// The address for clients.
    pub addr: String,
    /// What clients need to connect to it. `None`: unknown.
    #[serde(default)]
    pub client_port: Option<ClientPort>,
    /// The address of its admin API.
    pub admin_addr: String,
    /// Whether the admin API uses HTTPS.
    #[serde(default)]
    pub has_tls: bool,
    /// Its data center.
    pub datacenter: String,
    /// Why it has no statistics; `None`: it answers.
    pub error: Option<String>,
    /// Why it has no lease although it needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_lease: Option<String>,
    /// Whether it accepts clients.
    pub is_online: bool,
    /// Whether it stops when its last client has left.
    #[serde(default)]
    pub is_draining: bool,
    /// Requests per second.
    pub ops: u64,
    /// Connected clients.
    pub clients: u64,
    /// Used processors.
    pub cpu: f64,
    /// Memory in bytes.
    pub memory: u64,
}

/// What clients need to connect to a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientPort {
    /// Whether its address for clients uses TLS.
    pub has_tls: bool,
    /// A second port with TLS, if the address for clients has no TLS.
    pub tls_port: Option<u16>,
    /// Whether clients with TLS must present a certificate.
    pub needs_certificate: bool,
    /// Whether clients must send a password.
    pub needs_password: bool,
    /// The user with the client password, unless that is `default`.
    pub user: Option<String>,
}

/// Slots that are migrating together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MigrationReport {
    /// The group that had the slots.
    pub source: u16,
    /// The group that receives the slots.
    pub target: u16,
    /// The slots.
    pub slots: SlotSet,
    /// Keys that have moved, without those that requests have moved.
    pub keys: u64,
    /// The bytes of the keys that have moved.
    pub bytes: u64,
    /// The estimated number of keys of the slots at the start, but at least `keys`.
    pub keys_total: u64,
    /// Seconds since the start.
    pub seconds: u64,
    /// The estimated remaining seconds.
    pub seconds_left: Option<u64>,
    /// Why the migration makes no progress.
    pub error: Option<String>,
    /// The state of its copy; null if keys move one by one.
    #[serde(default)]
    pub copy: Option<CopyReport>,
}

/// A change that was requested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventReport {
    /// When the change ended, in seconds since 1970.
    pub time: u64,
    /// Who requested the change.
    pub user: String,
    /// What was requested.
    pub action: String,
    /// Why the change failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The order was accepted, and is executed later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_queued: bool,
}

/// A primary that some observers do not reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentPrimaryReport {
    /// The group.
    pub group: u16,
    /// The primary.
    pub addr: String,
    /// Seconds since the first question without an answer.
    pub seconds: u64,
    /// The number of observers that get no answer.
    pub silent: usize,
    /// The number of all observers.
    pub observers: usize,
    /// Whether enough observers have had no answer for long enough.
    pub is_dead: bool,
    /// The replica that should take over.
    pub replica: Option<String>,
    /// Why the replica does not take over by itself.
    pub obstacle: Option<String>,
}

/// A replica that has replaced a dead primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverReport {
    /// When, in seconds since 1970.
    pub time: u64,
    /// The group.
    pub group: u16,
    /// The old primary.
    pub old: String,
    /// The new primary.
    pub new: String,
    /// The replication offset of the new primary. No write before it is lost.
    #[serde(default)]
    pub offset: u64,
    /// The bytes of its replication stream that the old primary had sent to no replica, as far as they are known.
    pub lost_bytes: u64,
    /// The time in which the lost writes were made, in milliseconds.
    pub lost_ms: u64,
    /// `lost_bytes` and `lost_ms` are lower bounds, because the process of the old primary has not answered
    /// since.
    #[serde(default)]
    pub is_loss_unknown: bool,
    /// The migrating slots in which older keys may be lost, too, such as `0-99`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub slots_at_risk: String,
}

/// The beginning of the action of an event that warns about an accepted order.
pub const WARNING_PREFIX: &str = "warning: ";

/// A warning is not added to the events again within this many seconds.
pub const WARNING_SECONDS: u64 = 30;
