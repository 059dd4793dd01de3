//! The JSON of Codis 3. The fields are in the order of the files.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::Serialize;

use crate::codec::Stored;
use crate::codec::is_zero;

/// The state of a slot migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActionState {
    /// The slot has no migration.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Waits in the queue.
    Pending,
    /// The proxies have not been notified yet.
    Preparing,
    /// The proxies have locked the slot.
    Prepared,
    /// Keys are being moved.
    Migrating,
    /// All keys have moved, but the proxies have not been notified yet.
    Finished,
}

/// The migration of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotAction {
    /// The position in the queue.
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u32,
    /// The state.
    #[serde(skip_serializing_if = "is_zero")]
    pub state: ActionState,
    /// The target group; 0 for none.
    #[serde(skip_serializing_if = "is_zero")]
    pub target_id: u16,
    /// How proxies move the keys of requests meanwhile: 0 sync, 1 semi-async. Codis has one setting for this,
    /// and ignores the field.
    #[serde(skip_serializing_if = "is_zero")]
    pub forward_method: u8,
    /// Whether the target's copy of a key is never older than the source's. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub keeps_target: bool,
    /// Whether the source logs in to the target as its own ACL user. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub has_source_user: bool,
    /// Whether keys move even if the target evicts others for them. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub allows_eviction: bool,
    /// Whether keys may move one by one although clients use scripts. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub allows_scripts: bool,
    /// The options of `slots move` that do not have their default. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub options: serde_json::Map<String, serde_json::Value>,
}

/// A slot. A slot without a node is offline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Slot {
    /// Its number.
    pub id: u16,
    /// The group that serves the slot; 0 for none.
    pub group_id: u16,
    /// The pending operation.
    pub action: SlotAction,
    /// Other groups in which a copy has left keys of the slot, or is writing them. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub leftovers: BTreeSet<u16>,
}

/// The state of the synchronization of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncState {
    /// No synchronization was requested.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Waits in the queue.
    Pending,
    /// In progress.
    Syncing,
    /// Done.
    Synced,
    /// Failed.
    SyncedFailed,
}

/// A request to synchronize a server with the primary of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncAction {
    /// The position in the queue.
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u32,
    /// The state.
    #[serde(skip_serializing_if = "is_zero")]
    pub state: SyncState,
}

/// A server of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupServer {
    /// Its address.
    #[serde(rename = "server")]
    pub addr: String,
    /// The data center.
    pub datacenter: String,
    /// The pending operation.
    pub action: SyncAction,
    /// Whether it may serve reads.
    pub replica_group: bool,
}

/// The state of the promotion of a new primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotingState {
    /// The group has no promotion.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// The proxies have not been notified yet.
    Preparing,
    /// The proxies have locked the slots of the group.
    Prepared,
    /// The new primary is in place, but the proxies have not been notified yet.
    Finished,
}

/// The promotion of a new primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Promoting {
    /// The index of the new primary.
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u32,
    /// The state.
    #[serde(skip_serializing_if = "is_zero")]
    pub state: PromotingState,
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// Its number.
    pub id: u16,
    /// Its servers; the first one is the primary.
    pub servers: Vec<GroupServer>,
    /// The promotion in progress.
    pub promoting: Promoting,
    /// Whether proxies may have an older version of the group.
    pub out_of_sync: bool,
}

/// The Sentinels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sentinels {
    /// Their addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<String>,
    /// Whether the Sentinels may have an older version of the groups.
    pub out_of_sync: bool,
}

/// A proxy.
// This type repeats `admin_api::Model`, because `coordinator` and `admin_api` must not depend on each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxy {
    /// The number that the dashboard has assigned.
    #[serde(skip_serializing_if = "is_zero")]
    pub id: u32,
    /// The token.
    pub token: String,
    /// The start time as free text.
    pub start_time: String,
    /// The address of the admin API.
    pub admin_addr: String,
    /// The network type for clients.
    pub proto_type: String,
    /// The address for clients.
    pub proxy_addr: String,
    /// The node for Jodis clients; empty if there is none.
    #[serde(skip_serializing_if = "is_zero")]
    pub jodis_path: String,
    /// The product.
    pub product_name: String,
    /// The process id.
    pub pid: u32,
    /// The working directory.
    pub pwd: String,
    /// The operating system as free text.
    pub sys: String,
    /// The host name.
    pub hostname: String,
    /// The data center.
    pub datacenter: String,
}

/// The dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dashboard {
    /// The token.
    pub token: String,
    /// The start time as free text.
    pub start_time: String,
    /// The address of the API.
    pub admin_addr: String,
    /// The product.
    pub product_name: String,
    /// The process id.
    pub pid: u32,
    /// The working directory.
    pub pwd: String,
    /// The operating system as free text.
    pub sys: String,
    /// The admin address of the proxy that runs the dashboard, with `keyway serve`. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub own_proxy: String,
    /// The warning if other machines can use the dashboard without a password. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub open_port: String,
    /// The version of Keyway. Ignored by Codis.
    #[serde(skip_serializing_if = "is_zero")]
    pub version: String,
}

/// The record of a proxy for Jodis clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Jodis {
    /// The address for clients: host and port, without the brackets of IPv6.
    pub addr: String,
    /// The address of the admin API.
    pub admin: String,
    /// The start time as free text.
    pub start: String,
    /// Always `online`: clients ignore proxies in other states.
    pub state: String,
    /// The token.
    pub token: String,
}

impl Stored for Slot {
    const WHAT: &'static str = "a slot";
    const IS_PRETTY: bool = true;
}

impl Stored for Group {
    const WHAT: &'static str = "a group";
    const IS_PRETTY: bool = true;
}

impl Stored for Sentinels {
    const WHAT: &'static str = "the sentinels";
    const IS_PRETTY: bool = true;
}

impl Stored for Proxy {
    const WHAT: &'static str = "a proxy";
    const IS_PRETTY: bool = true;
}

impl Stored for Dashboard {
    const WHAT: &'static str = "a dashboard";
    const IS_PRETTY: bool = true;
}

impl Stored for Jodis {
    const WHAT: &'static str = "a proxy for clients";
    const IS_PRETTY: bool = true;
}
