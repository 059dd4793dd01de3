//! The commands of `keyway admin --dashboard` that save and replace the product.

use std::path::PathBuf;

use clap::Subcommand;

/// A command for the whole product.
#[derive(Subcommand)]
pub(crate) enum BackupCommand {
    /// Save the groups, slots and proxies of the product in a file, without any keys
    Backup {
        /// The file; `-`: standard output
        file: PathBuf,
    },
    /// Replace the groups and slots of the product by those of a backup
    Restore {
        /// The file; `-`: standard input
        file: PathBuf,
        /// Give each slot to the group that has its keys now
        #[arg(long)]
        by_keys: bool,
        /// Restore even if slots have changed since the backup. Clients will not find the keys of
        /// these slots
        #[arg(long)]
        yes: bool,
    },
    /// Rebuild a lost or outdated product from the slots of the running proxies
    Recover {
        /// Keep the state of the dashboard instead, and send it to the proxies
        #[arg(long)]
        keep_product: bool,
        /// Continue even if the slots of a proxy are overwritten. Clients will not find the keys of
        /// these slots
        #[arg(long)]
        yes: bool,
    },
}

impl BackupCommand {
    /// Whether a risk for keys is confirmed.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(self, Self::Restore { yes: true, .. } | Self::Recover { yes: true, .. })
    }
}
