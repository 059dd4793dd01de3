//! The command line of `keyway admin`.

use std::path::PathBuf;

use admin_api::SlotSet;
use admin_api::moves::{Comparison, MethodChoice, MoveOptions, StrayKeys};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use routing::BackendAddr;

use super::placement::PlacementCommand;
use super::product::ProductCommand;
use super::values::{self, bytes, slots, word};

/// The heading of options for moves that a proxy runs.
const TUNING: &str = "How keys move";

const EXAMPLES: &str = "\
Examples:
  keyway admin slots move --slots 0-99,200 --to 10.0.0.3:6379 --wait
  keyway admin --proxy 10.0.0.7:11080 --json stats | jq .ops.qps
  keyway admin --dashboard 10.0.0.9:18080 group add 10.0.0.5:6379 10.0.0.6:6379
  keyway admin --dashboard 10.0.0.9:18080 status";

/// Inspect and control a running proxy, or a whole product
///
/// A product is all that one dashboard manages: its servers, their slots, and its proxies.
/// The exit status is 0 on success, and 1 if the request was refused or got no response.
#[derive(Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub(crate) struct AdminArgs {
    /// Admin address of the proxy [default: from the configuration file, or 127.0.0.1:11080]
    ///
    /// `slots move`, `slots adopt` and `placement` accept several: the first proxy runs the move, the others take
    /// part in it. `slots forget` sends the request to all of them.
    #[arg(
        long,
        value_name = "ADDR",
        env = "KEYWAY_ADMIN",
        value_delimiter = ',',
        global = true,
        value_parser = values::proxy_url
    )]
    pub(crate) proxy: Vec<BackendAddr>,
    /// Addresses of the dashboards, separated by commas, for the commands that concern the whole product
    /// [default: from the configuration file, or 127.0.0.1:18080]
    #[arg(
        long,
        value_name = "ADDR",
        env = "KEYWAY_DASHBOARD",
        value_delimiter = ',',
        global = true,
        value_parser = values::dashboard
    )]
    pub(crate) dashboard: Vec<BackendAddr>,
    /// `USER:PASSWORD` for a dashboard with users; prefer the environment variable
    #[arg(long, value_name = "LOGIN", env = "KEYWAY_LOGIN", global = true, hide_env_values = true)]
    pub(crate) login: Option<String>,
    /// Settings file of `keyway serve`, a proxy or a dashboard, with its addresses and passwords
    #[arg(short, long, value_name = "FILE", env = "KEYWAY_CONFIG", global = true)]
    pub(crate) config: Option<PathBuf>,
    /// Only the environment names the settings file, so the file may be meant for another command.
    #[arg(skip)]
    pub(crate) is_config_inherited: bool,
    /// The command line names a dashboard, and no proxy of the environment is asked.
    #[arg(skip)]
    pub(crate) skips_proxy: bool,
    /// Name of the product [default: from the configuration file, or from the proxy]
    #[arg(
        long, alias = "product_name", value_name = "NAME", env = "KEYWAY_PRODUCT_NAME",
        global = true, value_parser = NonEmptyStringValueParser::new()
    )]
    pub(crate) product_name: Option<String>,
    /// Password of the admin API (`admin_auth`). Other users of the machine can see it here: prefer the
    /// file or the environment variable
    #[arg(
        long,
        alias = "admin_auth",
        value_name = "PASSWORD",
        env = "KEYWAY_ADMIN_AUTH",
        global = true,
        hide_env_values = true
    )]
    pub(crate) admin_auth: Option<String>,
    /// Password of the product (`product_auth`), if the proxy has no `admin_auth`
    #[arg(
        long,
        alias = "product_auth",
        value_name = "PASSWORD",
        env = "KEYWAY_PRODUCT_AUTH",
        global = true,
        hide_env_values = true
    )]
    pub(crate) product_auth: Option<String>,
    #[command(flatten)]
    pub(crate) tls: super::TlsArgs,
    /// Print the response as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: AdminCommand,
}

impl AdminArgs {
    /// Whether the arguments choose a proxy. In the container of a dashboard, KEYWAY_ADMIN is only the
    /// address on which a proxy would listen.
    pub(crate) fn names_proxy(&self) -> bool {
        self.proxy.iter().any(|proxy| !proxy.as_str().starts_with("0.0.0.0:"))
    }
}

/// A command for a proxy.
#[derive(Subcommand)]
pub(crate) enum AdminCommand {
    /// Check that the proxy responds and accepts the password
    Ping,
    /// Show addresses, product and process of the proxy; needs no password
    Model,
    /// Show the statistics of the proxy and of each command
    Stats,
    /// Show the servers of all slots, or move slots to another server
    ///
    /// If a dashboard manages the proxy, the dashboard runs the moves, and `pause`, `resume` and
    /// `cancel` apply to all its migrations.
    Slots {
        #[command(subcommand)]
        command: Option<SlotsCommand>,
    },
    /// Show the state of all backends, starting with those that are down
    Backends,
    /// Show the slot and the server of a key
    ///
    /// With --dashboard, also show its type, size and deadline.
    Find {
        /// The key
        key: std::ffi::OsString,
        /// The database of the key, if placement rules depend on it
        #[arg(long, value_name = "N")]
        database: Option<u16>,
    },
    /// List the commands and scripts that could fail with several servers
    ///
    /// The listed commands work only because one server has all slots. Scripts are listed because
    /// they may use keys that they do not declare. The report also suggests placement rules, and
    /// names the programs that bypass the given proxies. With --dashboard, it covers all proxies.
    Readiness,
    /// Show, change or suggest the rules that keep keys on one server
    ///
    /// Without a dashboard, name every proxy that serves the slots. See docs/clients/frameworks.md.
    Placement {
        #[command(subcommand)]
        command: PlacementCommand,
    },
    /// Show the keys with the most requests
    ///
    /// With --dashboard, add up all proxies, and show the keys with at least one request per second.
    Hotkeys {
        /// The number of keys
        #[arg(default_value = "10")]
        count: usize,
        /// Count the requests of the last 10s, 1m or 5m
        #[arg(
            long, value_name = "SECONDS", default_value = "10",
            value_parser = values::window
        )]
        window: String,
    },
    /// Assign slots to servers, without moving their keys
    ///
    /// Either all slots of the file are assigned or none. Returns when all requests to the previous
    /// servers are finished. Other slots do not change.
    Fill {
        /// JSON file with slots, in the format of Codis; `-` reads standard input
        file: PathBuf,
    },
    /// Put the proxy online: accept clients
    Start,
    /// Stop the proxy after it has finished the requests in flight
    Shutdown,
    /// Change the log level
    Loglevel {
        /// Minimum log level: error, warn, info, debug or none
        #[arg(value_parser = values::log_level)]
        level: String,
    },
    /// Reset the statistics
    Reset,
    #[command(flatten)]
    Product(ProductCommand),
}

impl AdminCommand {
    /// Whether either a proxy or its dashboard executes this command.
    pub(crate) fn may_be_for_dashboards(&self) -> bool {
        match self {
            Self::Slots { command } => matches!(
                command,
                None | Some(
                    SlotsCommand::Move(_)
                        // Only the moves of proxies have ids, so a command with one is for a proxy.
                        | SlotsCommand::Status { id: None }
                        | SlotsCommand::Pause { id: None }
                        | SlotsCommand::Resume { id: None, .. }
                        | SlotsCommand::Cancel { id: None }
                )
            ),
            Self::Readiness | Self::Placement { .. } => true,
            _ => false,
        }
    }
}

/// A command for slots.
#[derive(Subcommand)]
pub(crate) enum SlotsCommand {
    Move(Box<MoveArgs>),
    /// Show the moves and their progress
    Status {
        /// Id of a move [default: all moves]
        id: Option<u64>,
    },
    /// Pause a move; its slots are still served
    Pause {
        /// Id of the move [default: the only unfinished move]
        id: Option<u64>,
    },
    /// Resume a paused move
    Resume {
        /// Id of the move [default: the only unfinished move]
        id: Option<u64>,
        /// Move keys even if the target does not have room for them and evicts keys; only for caches
        #[arg(long)]
        allow_eviction: bool,
    },
    /// Cancel a move: unfinished slots return to their source, finished slots stay on the target
    Cancel {
        /// Id of the move [default: the only unfinished move]
        id: Option<u64>,
    },
    /// Continue the moves of a lost proxy
    ///
    /// The first proxy continues the moves, the others take part. Name every proxy that serves the slots,
    /// except for the lost one.
    Adopt,
    /// Stop waiting for a lost proxy
    ///
    /// Sends the request to every named proxy. Use it only if the lost proxy does not run and will never
    /// be started again with its `state_dir`: see docs/reference/slot-moves.md.
    Forget {
        /// Admin address of the lost proxy, as it was given to `slots move`
        #[arg(value_name = "ADDR", value_parser = values::proxy)]
        lost: BackendAddr,
    },
}

/// Move slots and their keys to another server while clients use them
///
/// Without a dashboard, name every proxy that serves the slots: the first one runs the move, and continues it after a
/// restart. A dashboard adds the target as a new group if necessary. See docs/reference/slot-moves.md.
///
/// With --wait, the exit status is 4 if the move was cancelled. It is 3 if the move is incomplete,
/// for example because keys remain on the source or the target has evicted keys.
#[derive(Args)]
pub(crate) struct MoveArgs {
    /// Slots, such as `0-99,200`, or `all`
    #[arg(long, value_name = "SLOTS", value_parser = slots)]
    pub(crate) slots: SlotSet,
    /// Target: the primary that receives the slots
    #[arg(long, value_name = "HOST:PORT", value_parser = values::server)]
    pub(crate) to: BackendAddr,
    /// Group id of the target [default: that of its other slots]
    #[arg(long, value_name = "ID")]
    pub(crate) group: Option<u32>,
    /// Wait until the move has ended, and show its progress
    #[arg(long)]
    pub(crate) wait: bool,
    /// Move keys even if the target does not have room for them and evicts keys; only for caches
    #[arg(long)]
    pub(crate) allow_eviction: bool,
    /// Move slots even if that is known to break a script; `placement suggest` shows how to avoid it
    #[arg(long)]
    pub(crate) allow_broken_scripts: bool,
    /// Accept the risks that `keyway admin readiness` lists: commands that fail with several
    /// servers, scripts with undeclared keys, and other programs that use the source. With `--stray
    /// delete`, also delete keys that the source does not have
    #[arg(long)]
    pub(crate) yes: bool,
    /// Number of slots that migrate at the same time, if keys move one by one
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "N",
        default_value_t = MoveOptions::default().slots_at_once
    )]
    pub(crate) slots_at_once: usize,
    /// Number of servers from which keys move at the same time
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "N",
        default_value_t = MoveOptions::default().concurrency
    )]
    pub(crate) concurrency: usize,
    /// Maximum number of keys per second; 0: no limit
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "N",
        default_value_t = 0,
        value_parser = values::count::<u64>
    )]
    pub(crate) keys_per_second: u64,
    /// Maximum number of bytes per second, such as `20mb`; 0: no limit
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "BYTES",
        default_value = "0",
        value_parser = bytes
    )]
    pub(crate) bytes_per_second: u64,
    /// Target duration of one MIGRATE, in milliseconds
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "MS",
        default_value_t = MoveOptions::default().batch_time_ms,
        value_parser = values::milliseconds
    )]
    pub(crate) batch_time: u64,
    /// Maximum number of keys in one MIGRATE
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "N",
        default_value_t = MoveOptions::default().batch_keys_max,
        value_parser = values::count::<usize>
    )]
    pub(crate) batch_keys: usize,
    /// Maximum number of bytes in one MIGRATE
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "BYTES",
        default_value = "1mb",
        value_parser = bytes
    )]
    pub(crate) batch_bytes: u64,
    /// Keys above this size are reported, and moved one by one after the others
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "BYTES",
        default_value = "1mb",
        value_parser = bytes
    )]
    pub(crate) big_key_bytes: u64,
    /// Keys above this size are reported but not moved; their slots stay in migration. 0: no limit
    #[arg(
        long,
        help_heading = TUNING,
        value_name = "BYTES",
        default_value = "0",
        value_parser = bytes
    )]
    pub(crate) max_key_bytes: u64,
    /// Keys to compare on both servers: none, sample (one in 64) or all
    #[arg(long, help_heading = TUNING, default_value = "sample", value_parser = word::<Comparison>)]
    pub(crate) verify: Comparison,
    /// Method: auto, copy, migrate, codis-sync or codis-async
    #[arg(long, help_heading = TUNING, default_value = "auto", value_parser = word::<MethodChoice>)]
    pub(crate) method: MethodChoice,
    /// What to do if the target already has keys of these slots: refuse the move, keep the keys, or
    /// delete them before the move
    #[arg(long, help_heading = TUNING, default_value = "refuse", value_parser = word::<StrayKeys>)]
    pub(crate) stray: StrayKeys,
}
