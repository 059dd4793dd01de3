//! `keyway admin state` and `recover`.
//!
//! Bounds: a backup has at most [`BACKUP_BYTES_MAX`] bytes.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use dashboard::Order;
use net::state_file;

use super::product::Client;
use crate::cli::BackupCommand;

/// The largest request that a dashboard accepts.
const BACKUP_BYTES_MAX: u64 = 8 << 20;

/// The order for a command.
pub(super) fn order(command: &BackupCommand) -> Result<Order> {
    if let Some(args) = command.restored() {
        let backup = read(&args.file)
            .with_context(|| format!("read the backup `{}`", args.file.display()))?;
        return Ok(Order::Restore { backup, by_keys: args.by_keys });
    }
    Ok(match command {
        BackupCommand::Recover { keep_product, .. } => {
            Order::Recover { keeps_product: *keep_product }
        }
        _ => Order::Backup,
    })
}

/// Saves a backup, and returns the output of the command.
pub(super) async fn save(dashboard: &Client<'_>, file: &Path, is_json: bool) -> Result<String> {
    let response = dashboard.order(&Order::Backup).await?;
    let backup: String = admin_api::from_json(&response).context("read the backup")?;
    if file == Path::new("-") {
        return Ok(backup);
    }
    // A device must not be replaced by a file.
    ensure!(file.is_file() || !file.exists(), "`{}` is not a regular file", file.display());
    // The file is replaced atomically, so an earlier backup stays complete if this one fails.
    state_file::replace(&std::path::absolute(file)?, format!("{backup}\n").as_bytes())?;
    Ok(if is_json {
        "\"OK\"".to_owned()
    } else {
        format!("the product was saved in `{}`", file.display())
    })
}

fn read(file: &Path) -> Result<serde_json::Value> {
    let mut bytes = Vec::new();
    let input: Box<dyn Read> = if file == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(File::open(file)?)
    };
    input.take(BACKUP_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= BACKUP_BYTES_MAX, "it has more than {BACKUP_BYTES_MAX} bytes");
    Ok(serde_json::from_slice(&bytes)?)
}
