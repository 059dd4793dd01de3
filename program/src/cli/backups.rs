//! The commands of `keyway admin --dashboard` that save and replace the product.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

/// A command for the state of the dashboard.
#[derive(Subcommand)]
pub(crate) enum StateCommand {
    /// Save the groups, slots and proxies of the product in a file, without any keys
    Save {
        /// The file; `-`: standard output
        file: PathBuf,
    },
    /// Replace the groups and slots of the product by those of such a file
    Restore(RestoreArgs),
}

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// The file; `-`: standard input
    pub(crate) file: PathBuf,
    /// Give each slot to the group that has its keys now
    #[arg(long)]
    pub(crate) by_keys: bool,
    /// Restore even if slots have changed since the backup. Clients will not find the keys of
    /// these slots
    #[arg(long)]
    pub(crate) yes: bool,
}

/// A command for the whole product.
#[derive(Subcommand)]
pub(crate) enum BackupCommand {
    /// Save or restore the groups, slots and proxies of the product, without any keys
    State {
        #[command(subcommand)]
        command: StateCommand,
    },
    /// The earlier name of `state save`
    Backup {
        /// The file; `-`: standard output
        file: PathBuf,
    },
    /// The earlier name of `state restore`
    Restore(RestoreArgs),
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
        self.restored().is_some_and(|restore| restore.yes)
            || matches!(self, Self::Recover { yes: true, .. })
    }

    /// The file that the command saves.
    pub(crate) fn saved(&self) -> Option<&Path> {
        match self {
            Self::Backup { file } | Self::State { command: StateCommand::Save { file } } => {
                Some(file)
            }
            _ => None,
        }
    }

    /// The arguments of the command, if it restores a file.
    pub(crate) fn restored(&self) -> Option<&RestoreArgs> {
        match self {
            Self::Restore(args) | Self::State { command: StateCommand::Restore(args) } => {
                Some(args)
            }
            _ => None,
        }
    }
}
