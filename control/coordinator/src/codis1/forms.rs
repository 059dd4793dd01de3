//! The JSON of Codis 1 and 2. The fields are in the order of the nodes.

use std::fmt;

use serde::Deserialize;
use serde::Serialize;

use crate::codec::Stored;
use crate::codec::null_if_empty;

/// The status of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotStatus {
    /// No group serves the slot.
    #[default]
    Offline,
    /// The group of the slot serves it.
    Online,
    /// The slot will migrate soon: requests wait.
    PreMigrate,
    /// The keys of the slot move from another group to its group.
    Migrate,
}

/// The groups of a migration; both are -1 without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MigrateStatus {
    /// The source group.
    pub from: i32,
    /// The target group.
    pub to: i32,
}

impl Default for MigrateStatus {
    fn default() -> Self {
        Self { from: -1, to: -1 }
    }
}

/// The state of a slot. The status is required: if a missing one counted as offline, the slot would
/// lose its route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotState {
    /// The status.
    pub status: SlotStatus,
    /// The groups of its migration.
    #[serde(default)]
    pub migrate_status: MigrateStatus,
    /// Always `0`.
    #[serde(default)]
    pub last_op_ts: String,
}

/// A slot. The group and the state are required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The product.
    #[serde(default)]
    pub product_name: String,
    /// Its number.
    #[serde(default)]
    pub id: i32,
    /// The group that serves the slot, or the target group during a migration; -1 for none.
    pub group_id: i32,
    /// Its state.
    pub state: SlotState,
}

/// The role of a server. The names in the JSON are those of Codis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerType {
    /// The primary.
    #[serde(rename = "master")]
    Primary,
    /// A replica.
    #[serde(rename = "slave")]
    Replica,
    /// Not in use.
    #[default]
    #[serde(rename = "offline")]
    Offline,
}

/// A server of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The role.
    #[serde(rename = "type")]
    pub kind: ServerType,
    /// Its group.
    pub group_id: i32,
    /// Its address.
    pub addr: String,
}

/// A group. It has no node of its own, but actions contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// Its number.
    pub id: i32,
    /// The product.
    pub product_name: String,
    /// Its servers, in any order.
    #[serde(serialize_with = "null_if_empty")]
    pub servers: Vec<Server>,
}

/// The state of a proxy, which the proxy and dashboards write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProxyState {
    /// The proxy waits until a dashboard puts it online.
    #[default]
    Offline,
    /// The proxy serves clients.
    Online,
    /// The proxy must shut down.
    MarkOffline,
}

impl fmt::Display for ProxyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "offline",
            Self::Online => "online",
            Self::MarkOffline => "mark_offline",
        })
    }
}

/// A proxy. Dashboards rewrite its node with these members only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxy {
    /// Its id.
    pub id: String,
    /// The address for clients.
    pub addr: String,
    /// Unused.
    pub last_event: String,
    /// Unused.
    pub last_event_ts: i64,
    /// The status.
    pub state: ProxyState,
    /// Free text.
    pub description: String,
    /// The address of `/debug/vars`.
    pub debug_var_addr: String,
    /// The process id.
    pub pid: i64,
    /// The start time: a text that is only compared.
    pub start_at: String,
}

/// A process that holds the lock or waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lock {
    /// The purpose.
    pub desc: String,
    /// The host name.
    pub hostname: String,
    /// The process id.
    pub pid: i64,
}

/// A slot that will be migrated (Codis 2.0).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Task {
    /// The slot.
    pub slot_id: i32,
    /// The target group.
    pub new_group: i32,
    /// The delay between steps in milliseconds.
    pub delay: i64,
    /// The time of the request in seconds.
    pub create_at: String,
    /// The progress in percent.
    pub percent: i32,
    /// Free text, such as `pending`.
    pub status: String,
}

/// The running dashboard (Codis 2.0, RebornDB).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dashboard {
    /// The address of its API.
    pub addr: String,
    /// The process id.
    pub pid: i64,
}

/// An agent (RebornDB).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Agent {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The address of its API.
    pub addr: String,
    /// The process id.
    pub pid: i64,
}

/// The leader of the agents (RebornDB).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leader {
    /// The host name.
    pub hostname: String,
    /// The process id.
    pub pid: i64,
}

impl Stored for Slot {
    const WHAT: &'static str = "a slot";
    const IS_PRETTY: bool = false;
}

impl Stored for Server {
    const WHAT: &'static str = "a server";
    const IS_PRETTY: bool = false;
}

impl Stored for Group {
    const WHAT: &'static str = "a group";
    const IS_PRETTY: bool = false;
}

impl Stored for Proxy {
    const WHAT: &'static str = "a proxy";
    const IS_PRETTY: bool = false;
}

impl Stored for Lock {
    const WHAT: &'static str = "a lock";
    const IS_PRETTY: bool = false;
}

impl Stored for Task {
    const WHAT: &'static str = "a migration task";
    const IS_PRETTY: bool = false;
}

impl Stored for Dashboard {
    const WHAT: &'static str = "a dashboard";
    const IS_PRETTY: bool = false;
}

impl Stored for Agent {
    const WHAT: &'static str = "an agent";
    const IS_PRETTY: bool = false;
}

impl Stored for Leader {
    const WHAT: &'static str = "a leader";
    const IS_PRETTY: bool = false;
}
