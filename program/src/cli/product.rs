//! The commands of `keyway admin --dashboard`.

use admin_api::SlotSet;
use clap::{ArgAction, Args, Subcommand};
use dashboard::product::Share;
use routing::BackendAddr;
use routing::durability::DurabilityMode;

use super::values::{self, GroupOrHost, Place, bytes, slots, switch, word};

/// A command for a dashboard.
#[derive(Subcommand)]
pub(crate) enum ProductCommand {
    /// Show groups, proxies, migrations and problems of the product
    Status,
    /// Succeed only if no process is down or behind; for scripts that stop a machine
    ///
    /// All primaries must serve, and all servers must have their keys, also in their append-only
    /// files. All proxies, dashboards and members of the coordinator must answer. No slot may move, and
    /// no server may be in maintenance.
    Health(HealthArgs),
    /// Show the last changes of the product, the newest first
    Events {
        /// Maximum number of events
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
        /// Show only the changes of this user. If the dashboard has no users, give the address of a
        /// client
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// Add, fill, drain and remove servers until the product matches a file
    ///
    /// The file has one list for each group: groups = [["a:6379", "b:6379"], ["c:6379"]]. The first
    /// server of a new group becomes its primary. In other groups, the order only matters for
    /// --primaries. A replica can move to another list. The command can be interrupted and repeated,
    /// and stops at every risk that needs a confirmation.
    Apply(ApplyArgs),
    /// Add and remove servers
    Group {
        #[command(subcommand)]
        command: GroupCommand,
    },
    /// Make a replica the primary of its group, without losing writes
    Promote {
        /// The replica
        #[arg(value_name = "HOST:PORT", value_parser = values::server)]
        server: BackendAddr,
        /// Promote even if writes or keys are lost. Without this flag, the refusal shows the loss
        #[arg(long, alias = "yes")]
        force: bool,
    },
    /// Prepare the restart of a server or of a machine, without losing writes
    ///
    /// If the server is a primary, a replica is promoted first. The command returns when you can
    /// stop the server. After its restart, the server is used as a replica.
    Maintenance {
        /// The server, or a host for all its servers. If one of these has the port 6379, write `HOST:*`
        #[arg(value_name = "HOST[:PORT]", value_parser = values::place)]
        server: Place,
    },
    /// Let writes wait for replicas, so that a failover loses no acknowledged write
    Durability {
        /// `off`, `on`, or `strict`, which refuses writes while no replica is in sync
        mode: DurabilityMode,
    },
    /// Show what would happen if a primary died or a machine were lost; changes nothing
    Drill {
        /// The number of a group, or a host
        #[arg(value_name = "GROUP|HOST", value_parser = values::group_or_host)]
        group: GroupOrHost,
    },
    /// Assign slots to the group that has their keys already; no key moves
    Assign {
        /// The group; 0 takes the slots offline
        #[arg(long, value_name = "GROUP")]
        to: u16,
        /// Slots, such as `0-99,200`
        #[arg(long, value_name = "SLOTS", value_parser = slots)]
        slots: SlotSet,
        /// Assign the slots even if other groups have keys of them. Clients will not find these
        /// keys
        #[arg(long, visible_alias = "force")]
        yes: bool,
    },
    /// Move slots and their keys to a group
    Migrate {
        /// The number of the group that receives the slots
        #[arg(long, value_name = "GROUP")]
        to: u16,
        /// Slots, such as `0-99,200`
        #[arg(
            long, value_name = "SLOTS", value_parser = slots, conflicts_with = "from",
            required_unless_present = "from"
        )]
        slots: Option<SlotSet>,
        /// Take the slots from this group
        #[arg(long, value_name = "GROUP", requires = "count")]
        from: Option<u16>,
        /// The number of slots to take from that group
        #[arg(long, value_name = "N", requires = "from")]
        count: Option<usize>,
        /// Start even if clients use scripts, which can lose keys that they do not declare, or if another group has keys
        /// of offline slots
        #[arg(long)]
        yes: bool,
        /// Move keys even if the target does not have room for them and evicts keys; only for caches
        #[arg(long)]
        allow_eviction: bool,
        /// Move slots even if that is known to break a script; `placement suggest` shows how to avoid it
        #[arg(long)]
        allow_broken_scripts: bool,
    },
    /// Spread slots, keys, memory or load evenly over all groups
    Rebalance {
        /// What to spread evenly: slots, keys, memory or load. Keys, memory and load are estimates,
        /// so small differences are not corrected
        #[arg(long, value_name = "SHARE", default_value = "slots", value_parser = word::<Share>)]
        by: Share,
        /// Start the migrations; otherwise the plan is only shown, with its risks
        #[arg(long)]
        yes: bool,
        /// Wait until the slots have moved, and show the progress
        #[arg(long, requires = "yes")]
        wait: bool,
        /// Start even if offline slots go to a group that lacks their keys, if other programs use a
        /// source, or if keys move one by one while clients use scripts
        #[arg(long, requires = "yes")]
        force: bool,
        /// Move keys even if the target does not have room for them and evicts keys; only for caches
        #[arg(long)]
        allow_eviction: bool,
        /// Move slots even if that is known to break a script; `placement suggest` shows how to avoid it
        #[arg(long)]
        allow_broken_scripts: bool,
    },
    /// Limit, pause or cancel migrations, or delete the keys that prevent one
    Migrations {
        #[command(subcommand)]
        command: MigrationsCommand,
    },
    /// Add and remove proxies
    Proxies {
        #[command(subcommand)]
        command: ProxiesCommand,
    },
    /// Let Redis Sentinels replace dead primaries
    Sentinels {
        #[command(subcommand)]
        command: SentinelsCommand,
    },
    /// Show what fills the memory, save all keys in files, or load such files
    Keys {
        #[command(subcommand)]
        command: super::KeysCommand,
    },
    /// Copy the keys of a server, a Redis Cluster or a managed service, and follow their changes
    Import {
        #[command(subcommand)]
        command: super::ImportCommand,
    },
    #[command(flatten)]
    Backups(super::BackupCommand),
}

/// The arguments of `health`.
#[derive(Args)]
pub(crate) struct HealthArgs {
    /// Ignore the replicas, the proxy, the dashboard and the member of the coordinator on this machine
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(crate) except: Vec<crate::setup::Host>,
    /// This machine must have a proxy. A proxy that has stopped in order is not listed any more
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(crate) with: Vec<crate::setup::Host>,
    /// The keys must also fit into this number of groups
    #[arg(long, value_name = "GROUPS")]
    pub(crate) room_in: Option<std::num::NonZeroU64>,
    /// Wait so long for that
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub(crate) wait: u32,
}

/// The arguments of `apply`.
#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct ApplyArgs {
    /// The file; `-` reads standard input
    pub(crate) file: std::path::PathBuf,
    /// Make the changes; otherwise the plan is only shown
    #[arg(long)]
    pub(crate) yes: bool,
    /// Only remove servers whose address matches this pattern, such as `cache-*`. Other servers
    /// that are not listed stay, and keep their slots
    #[arg(long, value_name = "PATTERN")]
    pub(crate) within: Option<String>,
    /// Skip the listed servers that the product does not have, because they do not run yet
    #[arg(long)]
    pub(crate) no_add: bool,
    /// Make the first server of each list the primary of its group, for example after a reboot
    #[arg(long)]
    pub(crate) primaries: bool,
    /// At the end, wait until all listed replicas have the keys of their primaries, and have restarted
    /// if they are in maintenance
    #[arg(long, requires = "yes")]
    pub(crate) wait: bool,
}

impl ProductCommand {
    /// The flag that confirms a risk for keys, and whether it is given. `None`: the command has no such risk.
    pub(crate) fn confirmation(&self) -> Option<(&'static str, bool)> {
        match self {
            Self::Promote { force, .. } | Self::Rebalance { force, .. } => {
                Some(("--force", *force))
            }
            Self::Assign { yes, .. }
            | Self::Migrate { yes, .. }
            | Self::Group {
                command:
                    GroupCommand::Add { yes, .. }
                    | GroupCommand::AddReplica { yes, .. }
                    | GroupCommand::Drain { yes, .. }
                    | GroupCommand::Synchronize { yes, .. }
                    | GroupCommand::RemoveServer { yes, .. },
            }
            | Self::Migrations { command: MigrationsCommand::DeleteStray { yes, .. } }
            | Self::Proxies { command: ProxiesCommand::Add { yes, .. } } => Some(("--yes", *yes)),
            Self::Keys {
                command: super::KeysCommand::Close { yes } | super::KeysCommand::Open { yes },
            } => Some(("--yes", *yes)),
            Self::Import { command } => Some(("--yes", command.is_confirmed())),
            Self::Backups(command) => Some(("--yes", command.is_confirmed())),
            _ => None,
        }
    }
}

/// A command for servers.
#[derive(Subcommand)]
pub(crate) enum GroupCommand {
    /// Add a group for each primary, with its replicas. The first groups of a product share all
    /// slots
    Add {
        /// The servers
        #[arg(
            value_name = "HOST:PORT",
            required = true,
            value_parser = values::server,
            value_delimiter = ','
        )]
        servers: Vec<BackendAddr>,
        /// Add a server even if it has keys that clients will not find
        #[arg(long)]
        yes: bool,
    },
    /// Add the listed groups and replicas if they are missing; removes nothing
    ///
    /// Deployment tools can safely repeat this command. The first server of a new group is its
    /// primary. The first groups of a product share all slots; later groups get slots with
    /// `rebalance`.
    Ensure {
        /// The servers of one group, separated by commas
        #[arg(value_name = "HOST:PORT,...", required = true, value_parser = values::servers)]
        groups: Vec<::std::vec::Vec<BackendAddr>>,
    },
    /// Create a group with this number and this primary, without slots
    Create {
        /// The number of the group
        group: u16,
        /// The primary
        #[arg(value_name = "HOST:PORT", value_parser = values::server)]
        server: BackendAddr,
        /// The data center of the server
        #[arg(long, value_name = "NAME", default_value = "")]
        datacenter: String,
    },
    /// Add a replica to a group. Its data is replaced by that of the primary
    AddReplica {
        /// The number of the group
        group: u16,
        /// The server
        #[arg(value_name = "HOST:PORT", value_parser = values::server)]
        server: BackendAddr,
        /// The data center of the server
        #[arg(long, value_name = "NAME", default_value = "")]
        datacenter: String,
        /// Add the server even if it has keys, which are deleted
        #[arg(long)]
        yes: bool,
    },
    /// Let servers replicate the primaries of their groups again
    Synchronize {
        /// The servers
        #[arg(value_name = "HOST:PORT", required = true, value_parser = values::server)]
        servers: Vec<BackendAddr>,
        /// Synchronize a server even if that deletes data which its primary does not have
        #[arg(long)]
        yes: bool,
    },
    /// Succeed only if a server is the primary of its group, or is synchronized with it; for probes
    CheckServer {
        /// The server
        #[arg(value_name = "HOST:PORT", value_parser = values::server)]
        server: BackendAddr,
        /// The `run_id` in its INFO. Fail while the dashboard has only seen another process
        #[arg(long, value_name = "ID")]
        run_id: Option<String>,
    },
    /// Announce that the primary of a group restarts from an older file, so that no replica takes over
    ExpectRestore {
        /// The number of the group
        group: u16,
        /// Withdraw the announcement
        #[arg(long)]
        cancel: bool,
    },
    /// Let proxies read from replicas, those in their own data center first
    ReplicaReads {
        /// Whether the servers may serve reads
        #[arg(value_parser = switch, value_name = "on|off", action = ArgAction::Set)]
        is_enabled: bool,
        /// Only this server, for example before its maintenance [default: all]
        #[arg(long, value_name = "HOST:PORT", value_parser = values::server)]
        server: Option<BackendAddr>,
        /// Only the servers of this group [default: all]
        #[arg(long, value_name = "GROUP", conflicts_with = "server")]
        group: Option<u16>,
    },
    /// Spread the slots of a group over the other groups, then remove it with its servers
    Drain {
        /// The number of the group
        group: u16,
        /// Wait until the group is removed
        #[arg(long)]
        wait: bool,
        /// Stop the drain. Slots that have migrated stay where they are
        #[arg(long, conflicts_with_all = ["wait", "yes", "allow_eviction"])]
        cancel: bool,
        /// Drain even if clients use scripts, or if the group has keys of slots that it does not
        /// serve
        #[arg(long)]
        yes: bool,
        /// Move keys even if the target does not have room for them and evicts keys; only for caches
        #[arg(long)]
        allow_eviction: bool,
        /// Move slots even if that is known to break a script; `placement suggest` shows how to avoid it
        #[arg(long)]
        allow_broken_scripts: bool,
    },
    /// Remove a server from its group
    RemoveServer {
        /// The server
        #[arg(value_name = "HOST:PORT", value_parser = values::server)]
        server: BackendAddr,
        /// Remove the server even if it may have the only copy of some keys
        #[arg(long)]
        yes: bool,
    },
    /// Remove a group that has no servers; use `drain` for a group that is in use
    Remove {
        /// The number of the group
        group: u16,
    },
}

/// A command for all migrations.
#[derive(Subcommand)]
pub(crate) enum MigrationsCommand {
    /// Pause all migrations; their slots are still served
    Pause,
    /// Resume the paused migrations
    Resume {
        /// Move keys even if the target does not have room for them and evicts keys; only for caches
        #[arg(long)]
        allow_eviction: bool,
    },
    /// Cancel the migration of these slots and of the slots in the same batch; their keys return to
    /// the source
    Cancel {
        /// The slots, such as `0-1023`
        #[arg(value_parser = slots)]
        slots: SlotSet,
    },
    /// Delete stray keys, which block a migration because its target already has them
    DeleteStray {
        /// All slots of the migration, as `status` names them
        #[arg(value_parser = slots)]
        slots: SlotSet,
        /// Also delete keys that the source lacks or has with another value. They may be the only
        /// copies
        #[arg(long)]
        yes: bool,
    },
    /// Limit the rate of each migration; 0: no limit
    Limit {
        /// Keys per second
        #[arg(long, value_name = "N", default_value_t = 0, value_parser = values::count::<u64>)]
        keys_per_second: u64,
        /// Bytes per second, such as `20mb`
        #[arg(long, value_name = "BYTES", default_value = "0", value_parser = bytes)]
        bytes_per_second: u64,
    },
}

/// A command for Sentinels.
#[derive(Subcommand)]
pub(crate) enum SentinelsCommand {
    /// Add Sentinels, which monitor all groups from then on
    Add {
        /// The addresses of the Sentinels
        #[arg(
            value_name = "HOST:PORT",
            required = true,
            value_parser = values::sentinel,
            value_delimiter = ','
        )]
        sentinels: Vec<BackendAddr>,
    },
    /// Configure all Sentinels again, for example with new settings
    Resync,
    /// Remove a Sentinel, and make it stop monitoring the groups
    Remove {
        /// The address of the Sentinel
        #[arg(value_name = "HOST:PORT", value_parser = values::sentinel)]
        sentinel: BackendAddr,
        /// Remove the Sentinel even if it does not answer. Do not start it again with its old
        /// configuration
        #[arg(long)]
        force: bool,
    },
}

/// A command for proxies.
#[derive(Subcommand)]
pub(crate) enum ProxiesCommand {
    /// Register a proxy and put it online
    Add {
        /// The admin address of the proxy
        #[arg(value_name = "HOST:PORT", value_parser = values::proxy)]
        proxy: BackendAddr,
        /// Add the proxy even if that overwrites its own slots, so that clients do not find their
        /// keys
        #[arg(long)]
        yes: bool,
    },
    /// Send all slots to a proxy again
    Resend {
        /// The admin address of the proxy
        #[arg(value_name = "HOST:PORT", value_parser = values::proxy)]
        proxy: BackendAddr,
    },
    /// Mark a proxy as not ready for new clients, and stop it when its last client has left
    Drain {
        /// The admin address of the proxy
        #[arg(value_name = "HOST:PORT", value_parser = values::proxy)]
        proxy: BackendAddr,
    },
    /// Stop a proxy and remove it
    Remove {
        /// The admin address of the proxy
        #[arg(value_name = "HOST:PORT", value_parser = values::proxy)]
        proxy: BackendAddr,
        /// Remove the proxy even if it does not answer. End its process first, or it keeps serving
        /// clients with outdated slots. The servers close its connections
        #[arg(long)]
        force: bool,
        /// Also succeed if the product does not have this proxy
        #[arg(long)]
        if_listed: bool,
    },
}
