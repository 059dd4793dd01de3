//! The commands of `keyway admin --dashboard` that save and replace the product.

use std::path::PathBuf;

use clap::Subcommand;

/// A command for the whole product.
#[derive(Subcommand)]
pub(crate) enum BackupCommand {
    /// Save the groups, slots and proxies of the product in a file; no keys
    Backup {
        /// The file; `-`: standard output
        file: PathBuf,
    },
    /// Replace the groups and slots of the product by those of a backup
    Restore {
        /// The file
        file: PathBuf,
        /// Give each slot to the group that has its keys now
        #[arg(long)]
        by_keys: bool,
        /// Also if the proxies, the product or the keys show other slots. Clients do not find their keys any more
        #[arg(long)]
        yes: bool,
    },
    /// Let an outdated dashboard take the state from the proxies
    Recover {
        /// Keep the state of the dashboard instead, and send it to the proxies
        #[arg(long)]
        keep_product: bool,
        /// Also if a proxy loses slots. Clients do not find their keys any more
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
