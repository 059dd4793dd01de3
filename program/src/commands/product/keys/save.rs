//! `keyway admin keys save`.
//!
//! Bounds: [`ATTEMPTS_MAX`] attempts.

use std::path::Path;
use std::time::Duration;

use admin_api::backups::{BackupNote, SavedBackup};
use anyhow::{Context as _, Result, bail, ensure};
use dashboard::{KeysResult, Logins};
use serde_json::json;
use tokio::time::{Instant, sleep};
use transfer::{Manifest, TransferError};

use super::directory::{BackupDirectory, LOSS_KEPT_MS};
use super::program::run_then;
use super::report::{note, time_text};
use super::reservation::Reservation;
use super::{Client, access, best_effort, interruptible, moment, trial};
use crate::cli::SaveArgs;
use crate::commands::slots::warn;
use crate::process::output::{self, Failure};
use crate::proxy::Signals;

const ATTEMPTS_MAX: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The exit status after a backup of the groups that answer.
const STATUS_INCOMPLETE: u8 = 3;

/// One run of the command.
struct SaveCommand<'a> {
    dashboard: &'a Client<'a>,
    reservation: Reservation<'a>,
    args: &'a SaveArgs,
    logins: &'a Logins,
}

/// A backup on the disk.
struct Saved {
    directory: BackupDirectory,
    manifest: Manifest,
    /// The number of older backups that this one has replaced.
    deleted: usize,
}

/// Runs the command, and returns its output.
pub(super) async fn run(
    dashboard: &Client<'_>,
    args: &SaveArgs,
    logins: &Logins,
    is_json: bool,
) -> Result<String, Failure> {
    let command =
        SaveCommand { dashboard, reservation: Reservation::new(dashboard, false), args, logins };
    let mut signals = Signals::new()?;
    let begun = Instant::now();
    let saved = match interruptible(&mut signals, Box::pin(command.save())).await {
        Ok(saved) => saved,
        Err(error) => {
            command.reservation.abandon().await;
            note(dashboard, BackupNote::SaveFailed(format!("{error:#}"))).await;
            return Err(error.into());
        }
    };
    let text = if is_json { saved.json() } else { saved.text() };
    if let Some(lacks) = &saved.manifest.best_effort {
        let reason =
            format!("`{}` is incomplete: {}", saved.directory.path.display(), lacks.text());
        note(dashboard, BackupNote::SaveFailed(reason.clone())).await;
        output::print(format!("{text}\n").as_bytes())?;
        output::report("error", &reason);
        return Err(Failure::Status(STATUS_INCOMPLETE));
    }
    let backup = SavedBackup {
        keys: saved.manifest.keys,
        bytes: saved.manifest.bytes(),
        duration_ms: begun.elapsed().as_millis().try_into().unwrap_or(u64::MAX),
        is_copied: args.then_command().is_some(),
    };
    note(dashboard, BackupNote::Saved(backup)).await;
    // The restore of an empty backup proves nothing, and would delay the next proof by a week.
    if args.weekly_restore && saved.manifest.keys > 0 {
        let restored = trial::restore_weekly(dashboard, &saved.directory.path);
        interruptible(&mut signals, Box::pin(restored)).await.context(text.clone())?;
    }
    Ok(text)
}

impl SaveCommand<'_> {
    async fn save(&self) -> Result<Saved> {
        let directory = BackupDirectory::create(&self.args.directory, self.args.keep)?;
        if let Err(error) = directory.delete_abandoned() {
            warn(&format!("the files of an interrupted backup stay: {error:#}"));
        }
        let last = self.dashboard.product().await.ok().and_then(|report| report.backups.last);
        let manifest = match self.write(&directory.path, last).await {
            Err(error) if self.args.best_effort => {
                warn(&format!("{error:#}. The groups that answer are saved instead"));
                self.reservation.abandon().await;
                let saved = best_effort::save(self.dashboard, self.logins, &directory.path, last);
                Box::pin(saved).await
            }
            written => written,
        };
        let manifest = manifest.context("no backup was saved")?;
        warn_of_losses(&manifest);
        ensure!(
            manifest.untested.count == 0,
            "the files are in `{}`, but a load may get some keys wrong, so older backups stay: \
             {}. Remove the reason why this backup has recorded changes",
            directory.path.display(),
            manifest.untested
        );
        // `--then` only gets complete backups. In the repository to which it copies, an incomplete
        // one would count as the latest, and replace complete ones.
        if manifest.is_complete()
            && let Some(line) = self.args.then_command()
        {
            // The command of `--then` copies the files, which can take hours. The reservation is no
            // longer needed, and would keep slots from moving for that long.
            self.reservation.abandon().await;
            if let Err(error) = directory.copy_with(run_then(line, &directory.path)).await {
                // Without this, an outage of the storage would fill the disk, and then prevent all
                // later backups.
                if directory.is_marked_as_not_copied()
                    && let Err(error) = directory.delete_older(&manifest)
                {
                    warn(&format!("older backups stay: {error:#}"));
                }
                let path = directory.path.display();
                return Err(error.context(format!("the backup is only in `{path}`")));
            }
        }
        if manifest.is_complete()
            && let Err(error) =
                self.reservation.release(Some(KeysResult::Saved(manifest.time_ms))).await
        {
            warn(&format!(
                "the backup is complete, but the dashboard does not know its time: {error:#}"
            ));
        }
        let deleted = directory
            .delete_older(&manifest)
            .context("the backup is complete, but older ones stay")?;
        Ok(Saved { directory, manifest, deleted })
    }

    /// Writes the files. After a failover, it begins again.
    async fn write(&self, directory: &Path, last: Option<SavedBackup>) -> Result<Manifest> {
        let reservation = &self.reservation;
        let mut attempts = 0;
        loop {
            let layout = reservation.begin().await?;
            let context = access::context(&layout, self.logins).await?;
            let saved = moment::save(reservation, (&layout, &context), directory, last);
            attempts += 1;
            let reason = match reservation.keeping(&layout, Box::pin(saved)).await {
                Ok(Ok(saved)) => return Ok(saved),
                Ok(Err(TransferError::Unfit { text })) => bail!("{text}"),
                Ok(Err(error)) => error.to_string(),
                Err(error) => format!("{error:#}"),
            };
            ensure!(attempts < ATTEMPTS_MAX, "{reason}");
            warn(&format!("the backup begins again: {reason}"));
            sleep(ATTEMPT_PAUSE).await;
        }
    }
}

/// Warns if a group has recently lost keys, because the new backup is then not the one to restore.
fn warn_of_losses(manifest: &Manifest) {
    let losses = manifest.facts.iter().flat_map(|facts| &facts.loss_times);
    if let Some(loss_ms) = losses.map(|time| time.saturating_mul(1000)).max()
        && manifest.time_ms.saturating_sub(loss_ms) < LOSS_KEPT_MS
    {
        warn(&format!(
            "a group has lost keys by a restart at {}, and this backup may lack them: look for \
             them in an earlier one",
            time_text(loss_ms)
        ));
    }
}

impl Saved {
    fn json(&self) -> String {
        let manifest = &self.manifest;
        json!({
            "directory": self.directory.path.display().to_string(),
            "time_ms": manifest.time_ms,
            "held_ms": manifest.held_ms,
            "keys": manifest.keys,
            "bytes": manifest.bytes(),
            "deleted": self.deleted,
            "best_effort": manifest.best_effort,
        })
        .to_string()
    }

    fn text(&self) -> String {
        let path = self.directory.path.display();
        let keys = self.manifest.keys;
        let time = time_text(self.manifest.time_ms);
        format!(
            "about {keys} keys as of {time} were saved in `{path}`; clients have waited for {} ms",
            self.manifest.held_ms
        )
    }
}
