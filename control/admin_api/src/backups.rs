//! What a dashboard remembers of the backups of the keys. The commands that save and check backups report
//! their results.

use serde::{Deserialize, Serialize};

/// The last results. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// The last complete backup. `None` also if it is from a version before 0.5.0.
    pub last: Option<SavedBackup>,
    /// A backup that has failed since the last complete one.
    pub failure: Option<BackupFailure>,
    /// When a backup was last loaded into a scratch server, and found equal.
    pub proven_restore: Option<u64>,
    /// A trial restore that has failed since the last successful one.
    pub restore_failure: Option<BackupFailure>,
}

/// A complete backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedBackup {
    /// The keys in its snapshots.
    pub keys: u64,
    /// The size of its files.
    pub bytes: u64,
    /// How long the command has run.
    pub duration_ms: u64,
    /// The command that `--then` names, which is meant to copy the backup elsewhere, has succeeded.
    pub is_copied: bool,
}

/// A command that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupFailure {
    /// When the command has ended.
    pub time: u64,
    /// Its error.
    pub reason: String,
}

/// The result that a command reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupNote {
    /// `keys save` has succeeded.
    Saved(SavedBackup),
    /// A backup has failed for this reason.
    SaveFailed(String),
    /// A trial restore has succeeded.
    Restored,
    /// A trial restore has failed for this reason.
    RestoreFailed(String),
}

/// Longer reasons are cut.
const REASON_CHARS_MAX: usize = 500;

impl BackupStatus {
    /// Adds the result of a command that has ended at `now`.
    pub fn add(&mut self, note: &BackupNote, now: u64) {
        let failure = |reason: &str| BackupFailure {
            time: now,
            reason: reason.chars().take(REASON_CHARS_MAX).collect(),
        };
        match note {
            BackupNote::Saved(backup) => {
                self.last = Some(*backup);
                self.failure = None;
            }
            BackupNote::SaveFailed(reason) => self.failure = Some(failure(reason)),
            BackupNote::Restored => {
                self.proven_restore = Some(now);
                self.restore_failure = None;
            }
            BackupNote::RestoreFailed(reason) => self.restore_failure = Some(failure(reason)),
        }
    }
}
