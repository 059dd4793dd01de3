//! The settings of a dashboard.

use std::time::Duration;

use config::{EarlyFailover, FailoverMode, Secret};
use coordinator::Timeouts;
use coordinator::codis3::Dashboard;
use net::Credentials;
use routing::placement::RuleSet;

/// The settings of a dashboard.
#[derive(Clone, Debug)]
pub struct DashboardSettings {
    /// The model of this dashboard, which names the product.
    pub model: Dashboard,
    /// The password for the admin APIs of the proxies.
    pub proxy_password: Secret,
    /// The credentials for the Redis servers.
    pub logins: Logins,
    /// The placement rules of a new product.
    pub placement: RuleSet,
    /// Whether slots are copied if that is possible.
    pub copies_slots: bool,
    /// The maximum number of slots whose keys move one by one at the same time.
    pub slots_at_once: usize,
    /// The maximum number of pairs of groups between which slots migrate at the same time.
    pub batches_max: usize,
    /// The time for a replica to catch up with its primary before a promotion.
    pub promotion_timeout: Duration,
    /// What happens when a primary is dead.
    pub failover: FailoverSettings,
    /// The replicas that a primary needs to accept writes; 0: the dashboard does not set it.
    pub min_replicas_to_write: usize,
    /// A timer is expected to save the keys.
    pub expects_backups: bool,
    /// How Sentinels monitor the groups.
    pub sentinels: SentinelSettings,
    /// The time limits of the coordinator.
    pub timeouts: Timeouts,
    /// The certificates of this dashboard.
    pub files: net::watched::WatchedFiles,
}

/// The credentials for the Redis servers.
#[derive(Clone, Debug, Default)]
pub struct Logins {
    /// For all servers that are not listed.
    pub general: Credentials,
    /// The setting `server_logins`.
    pub listed: config::Servers,
}

impl Logins {
    /// The credentials for one server.
    #[must_use]
    pub fn of(&self, addr: &str) -> Credentials {
        match self.listed.iter().find(|url| url.addr == addr && !url.password.is_empty()) {
            Some(url) => Credentials {
                user: url.user.clone().unwrap_or_default(),
                password: url.password.clone(),
            },
            None => self.general.clone(),
        }
    }
}

/// How Sentinels monitor the groups. The fields have the names of their options.
#[derive(Clone, Debug, Default)]
pub struct SentinelSettings {
    /// The credentials for the Sentinels.
    pub credentials: Credentials,
    /// The timeout for the configuration of a Sentinel.
    pub client_timeout: Duration,
    /// The number of Sentinels that must agree that a primary is dead.
    pub quorum: usize,
    /// The number of replicas that follow a new primary at the same time.
    pub parallel_syncs: usize,
    /// The time without an answer after which a server is dead for a Sentinel.
    pub down_after: Duration,
    /// The timeout for a failover.
    pub failover_timeout: Duration,
    /// A script that Sentinels run for events; empty: none.
    pub notification_script: String,
    /// A script that Sentinels run after a failover; empty: none.
    pub client_reconfig_script: String,
}

/// What happens when a primary is dead.
#[derive(Clone, Copy, Debug)]
pub struct FailoverSettings {
    /// Whether a replica takes over.
    pub mode: FailoverMode,
    /// The time without an answer after which a primary is dead.
    pub after: Duration,
    /// The minimum time between two failovers of a group.
    pub pause: Duration,
    /// Whether a process that has ended needs no timer.
    pub early: EarlyFailover,
    /// How long proxies hold new requests for a primary that a replica would replace.
    pub hold: Duration,
}

/// The longest `failover_after` with which [`EarlyFailover::Auto`] replaces a primary early. An operator who
/// sets a longer time wants to wait for a restart.
const EARLY_AFTER_MAX: Duration = Duration::from_secs(5);

impl FailoverSettings {
    pub(crate) fn is_early(self) -> bool {
        self.mode == FailoverMode::On
            && match self.early {
                EarlyFailover::Auto => self.after <= EARLY_AFTER_MAX,
                EarlyFailover::On => true,
                EarlyFailover::Off => false,
            }
    }
}
