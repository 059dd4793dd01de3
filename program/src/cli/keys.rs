//! The commands of `keyway admin --dashboard` that save, load and import keys.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use admin_api::SlotSet;
use clap::{Args, Subcommand, ValueEnum};

/// A command for all keys.
#[derive(Subcommand)]
pub(crate) enum KeysCommand {
    Save(SaveArgs),
    Load(LoadArgs),
    /// Let clients get LOADING until `keys load --exclusive` has ended
    ///
    /// In a recovery, run it before the groups are added. Clients that reconnect can then create no key before the load.
    Close {
        /// Confirm that for a product that serves clients
        #[arg(long)]
        yes: bool,
    },
    /// Serve clients again after `keys close`, or after `keys load --exclusive` has failed
    Open {
        /// Confirm that they may find only a part of the keys
        #[arg(long)]
        yes: bool,
    },
    Check(CheckArgs),
    Usage(UsageArgs),
}

/// Save the keys of all groups as of one moment, while clients write
///
/// The command reads the primaries itself. It takes their password and the settings for TLS from
/// --config, or from variables such as KEYWAY_PRODUCT_AUTH.
#[derive(Args)]
pub(crate) struct SaveArgs {
    /// A new or empty directory
    pub(crate) directory: PathBuf,
    /// Save into a new subdirectory that is named after the time. Then delete older ones, so that N are left
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<NonZeroUsize>,
    /// If no complete backup is possible, save the groups that answer, without a common moment
    ///
    /// The exit status is 3 then, and no complete backup is deleted.
    #[arg(long)]
    pub(crate) best_effort: bool,
    /// Once a week, also prove the restore of the new backup with a temporary server, if the memory allows
    #[arg(long)]
    pub(crate) weekly_restore: bool,
    /// Run this command with the new directory as its last argument, such as `restic backup`
    ///
    /// Only its success records the backup and deletes older ones. Spaces separate its words; no shell
    /// reads them.
    #[arg(long, value_name = "COMMAND", env = "KEYWAY_BACKUP_THEN")]
    pub(crate) then: Option<String>,
}

impl SaveArgs {
    /// The command of `--then`. An empty variable means none.
    pub(crate) fn then_command(&self) -> Option<&str> {
        self.then.as_deref().filter(|line| !line.trim().is_empty())
    }
}

/// Load a backup, or RDB files, into the groups
///
/// All files and the free memory are checked before a key is written. No key is deleted. The
/// command writes to the primaries itself, with the same settings as `keys save`.
#[derive(Args)]
pub(crate) struct LoadArgs {
    /// The directory of a backup, or RDB files of Redis 2.8 or later, or of Valkey
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Only load the keys that match this pattern, such as `user:*`, and no functions; can be repeated
    #[arg(long = "match", value_name = "PATTERN")]
    pub(crate) patterns: Vec<OsString>,
    /// Only load the keys of this database, and no functions; can be repeated
    #[arg(long = "database", value_name = "N")]
    pub(crate) databases: Vec<u32>,
    /// Only load the keys of these slots, such as those of a lost group: `0-511`
    #[arg(long, value_name = "SLOTS", value_parser = super::values::slots)]
    pub(crate) slots: Option<SlotSet>,
    /// Let groups that are caches evict keys, also those that they have already
    #[arg(long)]
    pub(crate) allow_eviction: bool,
    /// Accept what the check finds missing in the files, such as the later writes of an append-only directory
    #[arg(long)]
    pub(crate) yes: bool,
    /// Replace the keys and function libraries that the product has already
    #[arg(long, conflicts_with = "keep_existing")]
    pub(crate) replace: bool,
    /// Keep them, and only load the missing ones
    #[arg(long)]
    pub(crate) keep_existing: bool,
    /// Let clients get LOADING until the load has ended. If it fails, repeat it, or run `keys open`
    #[arg(long, conflicts_with = "check")]
    pub(crate) exclusive: bool,
    /// Only check; write nothing
    #[arg(long)]
    pub(crate) check: bool,
}

impl LoadArgs {
    /// Whether no option limits the keys.
    pub(crate) fn takes_all(&self) -> bool {
        self.patterns.is_empty() && self.databases.is_empty() && self.slots.is_none()
    }
}

/// Read a backup, or RDB files, without any running product
#[derive(Args)]
pub(crate) struct CheckArgs {
    /// The directory of a backup, or RDB files
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Also load them into this empty server, and compare it with them. It must belong to no product
    ///
    /// A password needs the form `redis://:PASSWORD@HOST:PORT`. The word `temporary` starts `redis-server` or
    /// `valkey-server` for the check. If a dashboard of the saved product answers, it records the result.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) load_into: Option<String>,
}

/// Show what fills the memory: the largest keys, and the memory by prefix, type and deadline
///
/// The leading dashboard reads the size of each key, from replicas where possible. Ctrl-C stops
/// that, and shows the estimate so far. The exit status is 1 if a group could not be read.
#[derive(Args)]
pub(crate) struct UsageArgs {
    /// Show the keys of this group
    #[arg(long, value_name = "ID")]
    pub(crate) group: Option<u16>,
    /// Read at most so many keys per second from each server
    #[arg(
        long,
        value_name = "N",
        default_value_t = admin_api::memory::KEYS_PER_SECOND,
        value_parser = super::values::count::<u64>
    )]
    pub(crate) keys_per_second: u64,
    /// Show the last result, or the estimate of the running measurement, and start none
    #[arg(long, conflicts_with = "keys_per_second")]
    pub(crate) last: bool,
}

/// The rule for keys that several sources have.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Duplicates {
    /// Take that of the source which is given first
    First,
    /// Take none of them, as for a cache
    Drop,
}

/// A step of an import.
#[derive(Subcommand)]
pub(crate) enum ImportCommand {
    /// Begin to copy and to follow the sources. The product must be empty, and refuses writes until `finish`
    Start {
        /// A server, a node of a Redis Cluster, or the servers of a pool, such as
        /// `rediss://USER:PASSWORD@HOST:PORT`. `-` reads them from standard input, which hides passwords
        #[arg(value_name = "URL", required = true)]
        sources: Vec<String>,
        /// Wait until all keys are copied, and show the progress
        #[arg(long)]
        wait: bool,
        /// What to do with a key that several servers of a pool have. By default, it stops the import
        #[arg(long, value_name = "RULE")]
        duplicates: Option<Duplicates>,
        /// Let groups that are caches evict keys. Clients then get LOADING until `finish`
        #[arg(long)]
        allow_eviction: bool,
        /// Start even if the changes of a source cannot be followed: its writers have stopped
        #[arg(long)]
        yes: bool,
    },
    /// Show the progress, the lag and the time left
    Status,
    /// Compare all keys and functions of the sources and of the product
    Verify,
    /// Take the last changes, and open the product for writes. The writers of the sources must have stopped
    Finish {
        /// Open it even if a source still changes or does not answer. The product lacks these changes
        #[arg(long)]
        force: bool,
    },
    /// Delete all keys of the product, and open it. The sources keep their keys
    Cancel {
        /// Confirm that
        #[arg(long)]
        yes: bool,
    },
}

impl ImportCommand {
    /// Whether a risk for keys is confirmed.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(self, Self::Start { yes: true, .. } | Self::Cancel { yes: true })
    }
}
