//! The requests of operators, which are called *orders*, and their results. `leader/orders.rs`
//! executes them.

pub(crate) mod form;
pub(crate) mod source_url;
mod text;

use admin_api::backups::BackupNote;
use admin_api::keys::{DuplicateRule, KeyFacts, KeyHold, KeyLayout, KeyMoment};
use admin_api::placement::{PlacementAdvice, RuleChangePlan};
use admin_api::product::FlawReport;
use routing::durability::DurabilityMode;
use routing::placement::{Dismissal, PlacementRule, RuleEdit, RuleReplacement};
use serde::{Deserialize, Serialize};

use self::source_url::SourceUrl;
use crate::product::{RebalancePlan, Share};

/// The beginning of the event of [`Order::Restore`].
pub(crate) const RESTORE_TEXT: &str = "restore a backup";

/// A request that changes the product. In JSON, `order` has the name of the variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields have the names of the variants' nouns")]
pub enum Order {
    /// Creates an empty group.
    CreateGroup { group: u16 },
    /// Removes an empty group.
    RemoveGroup { group: u16 },
    /// Spreads the slots of a group over the other groups, and then removes it with its servers.
    DrainGroup {
        group: u16,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Ends the drain of a group, and cancels the migrations of the group.
    CancelDrain { group: u16 },
    /// Adds a server to a group.
    AddServer {
        group: u16,
        addr: String,
        #[serde(default)]
        datacenter: String,
    },
    /// Adds a server to a group and lets it replicate the primary.
    AddReplica {
        group: u16,
        addr: String,
        #[serde(default)]
        datacenter: String,
    },
    /// Removes a server from a group.
    RemoveServer { group: u16, addr: String },
    /// Adds primaries with their replicas, one group each, and assigns offline slots to them.
    AddServers { addrs: Vec<String> },
    /// Returns the flaws that the servers would have in these groups. Changes nothing.
    CheckServers { groups: Vec<Vec<String>> },
    /// Takes over the groups of an earlier product, with their servers, and its slots with their groups.
    Import { groups: Vec<(u16, Vec<String>)>, slots: Vec<(u16, u16)> },
    /// Makes a replica the primary of its group.
    Promote { group: u16, addr: String },
    /// Takes a server out of use, so that it can be restarted. If it is a primary, a replica is promoted first.
    Maintain { addr: String },
    /// Lets the primary of a group restart from an older file without a failover, or ends that.
    ExpectRestore { group: u16, is_expected: bool },
    /// Returns what would happen if the primary of a group died. Changes nothing.
    Drill { group: u16 },
    /// Decides whether writes wait for replicas.
    SetDurability { mode: DurabilityMode },
    /// Lets a server serve reads; without an address, all servers of the group; without a group, all.
    SetReplicaReads { group: Option<u16>, addr: Option<String>, is_enabled: bool },
    /// Lets a server replicate the primary of its group.
    Synchronize { addr: String },
    /// Withdraws the request for the synchronization of a server.
    CancelSynchronization { addr: String },
    /// Sends the slots of a group to all proxies again; without a group, all slots.
    Resend { group: Option<u16> },
    /// Registers the proxy with this admin address, and starts it.
    AddProxy { addr: String, is_new: bool },
    /// Sends all slots to a proxy and starts it.
    ReinitProxy { token: String },
    /// Lets the clients of a proxy find other proxies. The proxy is stopped and removed when the last client
    /// has left.
    DrainProxy { token: String },
    /// Stops a proxy and removes it. With `is_forced`, also if it does not answer.
    RemoveProxy { token: String, is_forced: bool },
    /// Requests migrations: slots with their new groups.
    Migrate {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        options: Option<Box<admin_api::moves::MoveOptions>>,
        slots: Vec<(u16, u16)>,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Fails if these migrations would be refused. Changes nothing.
    CheckMigrations {
        slots: Vec<(u16, u16)>,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Requests the migration of some slots of a group.
    MigrateSome {
        source: u16,
        target: u16,
        count: usize,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Cancels the migrations of slots. If they have begun, their keys return, also those of slots that migrate
    /// together with them.
    CancelMigrations { slots: Vec<u16> },
    /// Lets a migration that waits because of stray keys delete them: the keys that its target has in these slots.
    DeleteStrayKeys { slots: Vec<u16> },
    /// Lets all requested migrations continue if their targets evict keys.
    AllowEviction,
    /// Pauses or resumes all migrations.
    PauseMigrations { is_paused: bool },
    /// Limits the keys and bytes per second of each migration; 0: no limit.
    LimitMigrations { keys_per_second: u64, bytes_per_second: u64 },
    /// Assigns slots without moving keys; group 0: offline.
    Assign { slots: Vec<(u16, u16)> },
    /// Plans an even distribution; with `is_confirmed`, the migrations are requested.
    Rebalance {
        is_confirmed: bool,
        #[serde(default)]
        by: Share,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Changes the placement rules, and moves the keys that get another server.
    ChangePlacement {
        #[serde(default)]
        add: Vec<PlacementRule>,
        #[serde(default)]
        remove: Vec<PlacementRule>,
        #[serde(default)]
        before: Option<PlacementRule>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replace: Option<RuleReplacement>,
    },
    /// Returns what a change of the placement rules would do. Changes nothing.
    PlanPlacement { edit: RuleEdit },
    /// Returns the rules that the clients of all proxies need. Changes nothing.
    SuggestPlacement {
        /// The prefixes that stay spread, written as in rules.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        spread: Vec<String>,
    },
    /// Removes records of the keys that clients use together, and returns their number.
    DismissRecords { records: Dismissal },
    /// Lets the script with this digest need no rule, or withdraws that.
    VouchForScript {
        digest: String,
        #[serde(default)]
        is_withdrawn: bool,
    },
    /// Returns a line for each slot that has most keys or requests. Changes nothing.
    FindCrowdedSlots,
    /// Adds Sentinels, which monitor all groups from then on.
    AddSentinels { addrs: Vec<String> },
    /// Removes a Sentinel. With `is_forced`, also if it does not answer.
    RemoveSentinel { addr: String, is_forced: bool },
    /// Configures all Sentinels again, and sends them to all proxies.
    ResyncSentinels,
    /// Removes the proxy with this admin address, if it confirms that it has stopped.
    SignOffProxy { addr: String },
    /// Returns a backup of the product, as a JSON text.
    Backup,
    /// Replaces the product by a backup. With `by_keys`, each slot gets the group that has its keys.
    Restore {
        backup: serde_json::Value,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        by_keys: bool,
    },
    /// Lets an outdated dashboard take the state from the proxies; with `keeps_product`, they get its state instead.
    Recover {
        #[serde(default)]
        keeps_product: bool,
    },
    /// Keeps slots and rules as they are for some seconds, and returns where the keys are. A repetition extends that.
    ReserveKeys { id: String, is_load: bool },
    /// Returns what a backup records, and what a load compares with that.
    DescribeKeys,
    /// Returns the groups that answer, for a backup without a reservation.
    LocateKeys,
    /// Holds all slots for a moment, and returns the positions of the primaries.
    MarkKeys { id: String },
    /// Holds all slots until the next order, for at most half a second. Meanwhile, primaries fork as soon as they get PSYNC.
    HoldKeys { id: String },
    /// Ends the hold of [`Self::HoldKeys`], and returns its moment. Fails if the hold has ended by itself.
    ResumeKeys { id: String },
    /// Ends a reservation.
    ReleaseKeys { id: String, result: Option<KeysResult> },
    /// Lets clients get LOADING, for the load with this reservation. Without one, an operator prepares a load.
    CloseKeys { id: Option<String> },
    /// Opens a product that was closed for a load. This needs a confirmation, unless the load has ended or
    /// has written nothing.
    OpenKeys {
        #[serde(default)]
        has_load_ended: bool,
    },
    /// Stores the result of a command for backups.
    NoteBackup { note: BackupNote },
    /// Begins to copy and to follow foreign servers. The product refuses writes from then on.
    StartImport {
        sources: Vec<SourceUrl>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        duplicates: Option<DuplicateRule>,
        /// Groups that are caches may evict keys. Clients then cannot read before the end.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        allows_eviction: bool,
    },
    /// Begins to compare all keys, and returns the id that the result will have.
    VerifyImport,
    /// Begins to take the last changes of an import, and returns the id that the result will have. With
    /// `is_forced`, opens the product in any case.
    FinishImport {
        #[serde(default)]
        is_forced: bool,
    },
    /// Deletes all keys, and opens the product.
    CancelImport,
    /// Begins to measure the memory of all keys, unless that runs. Returns the `started_ms` of its report.
    MeasureKeys {
        #[serde(default)]
        keys_per_second: Option<u64>,
    },
    /// Ends the measurement of the memory of all keys.
    StopMeasuring,
}

/// What has happened under a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeysResult {
    /// A backup of this moment is complete, in milliseconds since 1970.
    Saved(u64),
    /// The number of keys that were loaded.
    Loaded(u64),
}

impl Order {
    /// The body of the request for this order. Unlike the usual JSON of an order, the body has the passwords
    /// of sources.
    ///
    /// # Errors
    /// Those of `serde_json`.
    pub fn to_request(&self) -> serde_json::Result<Vec<u8>> {
        let Self::StartImport { sources, .. } = self else { return serde_json::to_vec(self) };
        let mut body = serde_json::to_value(self)?;
        if let Some(field) = body.get_mut("sources") {
            *field = sources.iter().map(SourceUrl::expose).collect();
        }
        serde_json::to_vec(&body)
    }

    /// Whether the order has only been accepted when it returns.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        matches!(
            self,
            Self::Migrate { .. }
                | Self::MigrateSome { .. }
                | Self::Rebalance { .. }
                | Self::DrainGroup { .. }
                | Self::DeleteStrayKeys { .. }
                | Self::FinishImport { is_forced: false }
        )
    }

    /// The accepted risks of an order that starts migrations.
    pub fn allowed_mut(&mut self) -> Option<&mut Allowed> {
        match self {
            Self::Migrate { allow, .. }
            | Self::MigrateSome { allow, .. }
            | Self::Rebalance { allow, .. }
            | Self::DrainGroup { allow, .. } => Some(allow),
            _ => None,
        }
    }

    /// The proxy that the order concerns.
    #[must_use]
    pub fn proxy_token(&self) -> Option<&str> {
        match self {
            Self::ReinitProxy { token }
            | Self::DrainProxy { token }
            | Self::RemoveProxy { token, .. } => Some(token),
            _ => None,
        }
    }
}

/// The result of an order.
#[derive(Clone, Debug, PartialEq)]
pub enum OrderResult {
    /// It was executed.
    Done,
    /// The new groups of slots, planned or requested.
    Plan(RebalancePlan),
    /// A message for the operator.
    Text(String),
    /// Suggested placement rules.
    Advice(Box<PlacementAdvice>),
    /// What a change of the placement rules would do.
    RulePlan(RuleChangePlan),
    /// Why servers are not fit.
    Flaws(Vec<FlawReport>),
    /// Where the keys are.
    Layout(KeyLayout),
    /// The groups that answer.
    Reachable(admin_api::keys::ReachableKeys),
    /// The moment of a backup.
    Moment(KeyMoment),
    /// Whether the primaries can fork now.
    Hold(KeyHold),
    /// What a backup records.
    Facts(KeyFacts),
}

/// The risks that an operator accepts for a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Allowed {
    /// Clients use scripts or functions.
    pub scripts: bool,
    /// A target evicts keys.
    pub eviction: bool,
    /// A script is known to break. Omitted if false, like the whole value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub broken_scripts: bool,
}

impl Allowed {
    /// Whether no risk is accepted. Such a value is omitted in JSON, because earlier versions refuse unknown
    /// fields.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature is serde's")]
    pub(crate) fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}
