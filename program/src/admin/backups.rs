//! The lines of `status` for the backups of the keys.

use std::time::{Duration, UNIX_EPOCH};

use admin_api::product::ProductReport;
use admin_api::times::rfc3339;
use transfer::megabytes;

/// The last backup and the last proven restore. Empty if the product has no backup.
pub(super) fn status(report: &ProductReport) -> String {
    let Some(time) = report.last_backup else { return String::new() };
    let mut text = format!("\nlast backup of the keys: {}", date(time));
    if let Some(backup) = report.backups.last {
        text += &format!(", {} keys in {}", backup.keys, megabytes(backup.bytes));
        text += if backup.is_copied { ", with a copy" } else { ", without a known copy" };
    }
    let restore = report.backups.proven_restore.map_or_else(|| "none".to_owned(), date);
    format!("{text}\nlast proven restore: {restore}\n")
}

fn date(seconds: u64) -> String {
    UNIX_EPOCH
        .checked_add(Duration::from_secs(seconds))
        .map_or_else(|| "unknown".to_owned(), rfc3339)
}
