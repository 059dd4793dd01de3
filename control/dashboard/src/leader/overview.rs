//! What a dashboard knows about its product: the answer to [`crate::QueryOverview`].

use std::collections::{BTreeMap, BTreeSet};

use admin_api::product::{EventReport, SilentPrimaryReport};
use config::FailoverMode;
use coordinator::codis3::Dashboard;
use tokio::time::Instant;

use crate::clients::observer::Observations;
use crate::control::losses::FailoverRecord;
use crate::events::RequestCounts;
use crate::operations::migrations::BatchProgress;
use crate::problem::Problem;
use crate::product::{Product, RestartLoss};

/// The role of a dashboard.
#[derive(Clone, Debug)]
pub enum DashboardRole {
    /// This dashboard looks for the leader. The text says why it has not found one.
    Searching(Option<String>, Option<LastTerm>),
    /// Another dashboard is the leader.
    Following(Box<Dashboard>),
    /// This dashboard is the leader.
    Leading(Box<ProductOverview>),
}

/// What a dashboard remembers of the last leader while it looks for a new one.
#[derive(Clone, Debug)]
pub enum LastTerm {
    /// This dashboard was the leader itself until this time.
    Own(Box<ProductOverview>, Instant),
    /// The leader that this dashboard has followed.
    Other(Box<Dashboard>),
}

/// The state of a product.
#[derive(Clone, Debug)]
pub struct ProductOverview {
    /// Groups, slots and proxies.
    pub product: Product,
    /// The bytes by which the memory of primaries grows in a second, by address, if that is known.
    pub growth: BTreeMap<String, u64>,
    /// What needs attention, the most important first.
    pub problems: Vec<Problem>,
    /// The setting `failover`.
    pub failover: FailoverMode,
    /// The last answers of proxies and servers.
    pub observations: Observations,
    /// The groups that are being drained.
    pub draining: BTreeSet<u16>,
    /// The running migrations.
    pub migrations: Vec<BatchProgress>,
    /// Whether migrations are paused.
    pub is_paused: bool,
    /// The limit of each migration in keys per second; 0: none.
    pub keys_per_second: u64,
    /// The last changes.
    pub events: Vec<EventReport>,
    /// The number of requested changes.
    pub requests: RequestCounts,
    /// Why proxies have no lease although they need one, by token.
    pub missing_leases: BTreeMap<String, String>,
    /// The number of the leader, greater than that of every earlier one.
    pub epoch: u64,
    /// The versions of the running dashboards by their address, if they have a coordinator.
    pub dashboards: BTreeMap<String, String>,
    /// The primaries that do not answer.
    pub silent_primaries: Vec<SilentPrimaryReport>,
    /// The servers that answer, but do not have their role.
    pub wrong_roles: BTreeSet<String>,
    /// The run ids of the processes that write their first file after a full synchronization, by address.
    pub first_rewrites: BTreeMap<String, String>,
    /// The last loss of data at a restart, by group.
    pub restart_losses: BTreeMap<u16, RestartLoss>,
    /// The servers in maintenance.
    pub maintained: BTreeSet<String>,
    /// The running import.
    pub import: Option<admin_api::keys::ImportReport>,
    /// The last import has opened the product with its keys.
    pub is_import_finished: bool,
    /// The moment of the last backup of the keys, in milliseconds since 1970.
    pub last_backup_ms: Option<u64>,
    /// More about the last backups.
    pub backups: admin_api::backups::BackupStatus,
    /// The digests of the scripts for which an operator vouches.
    pub vouched_scripts: Vec<String>,
    /// The last failovers, the oldest one first.
    pub failovers: Vec<FailoverRecord>,
}
