//! The directory of a new backup, and the deletion of older ones beside it.
//!
//! Only files that a backup has written are deleted, and only in directories that are named after a time.

use std::fs::{self, DirBuilder};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use admin_api::times::rfc3339;
use anyhow::{Context as _, Result, ensure};
use transfer::{MANIFEST_NAME, Manifest};

/// The names of subdirectories. `0` stands for any digit.
const NAME: &[u8] = b"00000000T000000Z";

/// An empty file in a backup for which the command of `--then` has failed.
const NOT_COPIED: &str = "not-copied";

/// A backup without a manifest that has not changed for this time was interrupted.
const ABANDONED_AFTER: Duration = Duration::from_hours(24);

/// For how long the last backup before a loss of keys stays.
pub(super) const LOSS_KEPT_MS: u64 = 7 * 24 * 3600 * 1000;

/// The directory into which a backup is written. A new one is removed again if it stays empty.
pub(super) struct BackupDirectory {
    pub(super) path: PathBuf,
    keep: Option<NonZeroUsize>,
    is_new: bool,
}

impl BackupDirectory {
    /// Creates the directory `given`, or with `keep` a subdirectory that is named after the time. Fails
    /// unless the directory is empty.
    pub(super) fn create(given: &Path, keep: Option<NonZeroUsize>) -> Result<Self> {
        ensure!(
            given.as_os_str() != "-" && !given.to_string_lossy().contains("://"),
            "a backup is saved in a local directory, not in a URL or the standard output: copy it \
             from there"
        );
        let name = || {
            let digits = String::from_iter(
                rfc3339(SystemTime::now()).chars().filter(|character| !"-:".contains(*character)),
            );
            // 15 characters are the date, `T` and the time in whole seconds, as in `NAME`.
            format!("{digits:.15}Z")
        };
        let path = keep.map_or_else(|| given.to_owned(), |_| given.join(name()));
        let is_new = !path.exists();
        let context = || format!("create `{}`", path.display());
        DirBuilder::new().recursive(true).mode(0o700).create(&path).with_context(context)?;
        let mut entries = path.read_dir().with_context(context)?.flatten();
        ensure!(
            // The root of a new file system has this directory, and still counts as empty.
            entries.all(|entry| entry.file_name() == "lost+found"),
            "`{}` is not empty: choose another directory, or let `--keep N` create one for each \
             backup",
            path.display()
        );
        Ok(Self { path, keep, is_new })
    }

    /// The other backups and their remains beside this one, the oldest first.
    fn others(&self) -> Result<Vec<PathBuf>> {
        // Without `keep`, the user has chosen the directory, and its neighbours are not ours.
        if self.keep.is_none() {
            return Ok(Vec::new());
        }
        let Some(parent) = self.path.parent() else { return Ok(Vec::new()) };
        let is_named = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().as_encoded_bytes();
            name.iter().map(|byte| if byte.is_ascii_digit() { &b'0' } else { byte }).eq(NAME)
        };
        let others = parent.read_dir()?.flatten().map(|entry| entry.path());
        let mut others = Vec::from_iter(
            others.filter(|path| is_named(path) && !path.is_symlink() && *path != self.path),
        );
        others.sort();
        Ok(others)
    }

    /// Deletes the files of interrupted backups, which could leave no room for the new one.
    pub(super) fn delete_abandoned(&self) -> Result<()> {
        for path in self.others()?.iter().filter(|path| is_abandoned(path)) {
            fs::remove_dir_all(path).with_context(|| format!("delete `{}`", path.display()))?;
        }
        Ok(())
    }

    /// Awaits the command of `--then`. Unless it succeeds, the backup is marked as not copied, also
    /// if this future is dropped because of a signal.
    pub(super) async fn copy_with(&self, command: impl Future<Output = Result<()>>) -> Result<()> {
        let mut mark = NotCopiedMark(Some(self.path.join(NOT_COPIED)));
        command.await?;
        mark.0 = None;
        Ok(())
    }

    /// Whether the backup has the mark of a failed `--then`.
    pub(super) fn is_marked_as_not_copied(&self) -> bool {
        self.path.join(NOT_COPIED).exists()
    }

    /// Deletes the older backups that need not be kept, and returns their number. Backups of other products
    /// stay.
    pub(super) fn delete_older(&self, new: &Manifest) -> Result<usize> {
        let Some(keep) = self.keep else { return Ok(0) };
        // All backups of this product that were written to the end, and so have a manifest. This
        // includes those with gaps, for which `Manifest::is_complete` is false.
        let mut backups = Vec::new();
        for path in self.others()? {
            if let Ok(manifest) = Manifest::read(&path)
                && manifest.product_name == new.product_name
            {
                backups.push((path, manifest));
            }
        }
        let times_of = |is_counted: fn(&Manifest) -> bool| -> Vec<u64> {
            let manifests = backups.iter().map(|(_, manifest)| manifest);
            manifests
                .filter(|manifest| is_counted(manifest))
                .map(|manifest| manifest.time_ms)
                .collect()
        };
        let complete = times_of(Manifest::is_complete);
        let incomplete = times_of(|manifest| manifest.best_effort.is_some());
        // A manifest only has the last loss of each group, so earlier losses are collected from the
        // older manifests.
        let all = backups.iter().map(|(_, manifest)| manifest).chain([new]);
        let losses = Vec::from_iter(
            all.flat_map(|backup| &backup.facts).flat_map(|facts| facts.loss_times.clone()),
        );
        // A backup with gaps only replaces other backups with gaps. After a complete backup, those with gaps
        // only stay if they precede a loss of keys.
        let kept = if new.is_complete() {
            [
                match self.last_copied(&backups) {
                    Some(copied) => kept_beside(copied, &complete, keep, new.time_ms, &losses),
                    None => kept_times(&complete, keep, new.time_ms, &losses),
                },
                // The count includes the new backup, so 1 keeps none of the latest older ones. Only
                // those before a loss remain.
                kept_times(&incomplete, NonZeroUsize::MIN, new.time_ms, &losses),
            ]
            .concat()
        } else {
            [
                times_of(|manifest| manifest.best_effort.is_none()),
                kept_times(&incomplete, keep, new.time_ms, &losses),
            ]
            .concat()
        };
        // From here on, the list holds the backups to delete.
        backups.retain(|(_, manifest)| !kept.contains(&manifest.time_ms));
        for (path, manifest) in &backups {
            debug_assert!(
                new.is_complete() || manifest.best_effort.is_some(),
                "a backup with gaps must only replace other backups with gaps"
            );
            // The manifest is deleted first: without it, the remaining files do not count as a backup.
            for file in [MANIFEST_NAME, NOT_COPIED]
                .into_iter()
                .chain(manifest.files())
                .map(|name| path.join(name))
            {
                if file.exists() {
                    fs::remove_file(&file)
                        .with_context(|| format!("delete `{}`", file.display()))?;
                }
            }
            // The directory stays if it has other files.
            let _ = fs::remove_dir(path);
        }
        Ok(backups.len())
    }

    /// The time of the last complete backup whose `--then` has not failed, if that of the new
    /// backup has. The command may be a check, so this may be the last backup that is good.
    fn last_copied(&self, backups: &[(PathBuf, Manifest)]) -> Option<u64> {
        if !self.is_marked_as_not_copied() {
            return None;
        }
        let is_copied = |path: &Path| !path.join(NOT_COPIED).exists();
        let (_, last) =
            backups.iter().rfind(|(path, manifest)| manifest.is_complete() && is_copied(path))?;
        Some(last.time_ms)
    }
}

/// Like [`kept_times`], but the backup with the time `copied` stays in any case. It takes the place
/// of another one, so that failures of `--then` do not fill the disk.
fn kept_beside(
    copied: u64,
    older: &[u64],
    keep: NonZeroUsize,
    now_ms: u64,
    losses: &[u64],
) -> Vec<u64> {
    let mut kept = kept_times(older, keep, now_ms, losses);
    if !kept.contains(&copied) {
        let one_fewer = NonZeroUsize::new(keep.get() - 1).unwrap_or(NonZeroUsize::MIN);
        kept = kept_times(older, one_fewer, now_ms, losses);
        kept.push(copied);
    }
    kept
}

/// The times of the older backups that stay: the latest `keep - 1`, because `keep` includes the new
/// backup, and the last one before each recent loss of keys, because only that backup has the lost
/// keys.
fn kept_times(older: &[u64], keep: NonZeroUsize, now_ms: u64, losses: &[u64]) -> Vec<u64> {
    let losses = losses.iter().map(|time| time.saturating_mul(1000));
    let recent = losses.filter(|loss_ms| now_ms.saturating_sub(*loss_ms) < LOSS_KEPT_MS);
    // The time of a loss is rounded down, so a backup in that second may be from before it, or not.
    let bounds = recent.flat_map(|loss_ms| [loss_ms, loss_ms.saturating_add(1000)]);
    let before = bounds.filter_map(|bound| older.iter().rfind(|time| **time < bound));
    older.iter().rev().take(keep.get() - 1).chain(before).copied().collect()
}

/// Whether a directory only has old, incomplete files of a backup.
fn is_abandoned(path: &Path) -> bool {
    let is_old = |path: &Path| {
        path.metadata()
            .and_then(|metadata| metadata.modified())
            .is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age >= ABANDONED_AFTER))
    };
    let is_partial = |path: PathBuf| {
        path.extension().is_some_and(|extension| extension == "partial") && is_old(&path)
    };
    is_old(path)
        && path
            .read_dir()
            .is_ok_and(|mut all| all.all(|entry| entry.is_ok_and(|entry| is_partial(entry.path()))))
}

/// Creates the file [`NOT_COPIED`] at this path when it is dropped.
struct NotCopiedMark(Option<PathBuf>);

impl Drop for NotCopiedMark {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // Without the mark, no older backup is deleted.
            let _ = fs::write(path, "");
        }
    }
}

impl Drop for BackupDirectory {
    fn drop(&mut self) {
        if self.is_new {
            // The removal fails unless the directory is empty.
            let _ = fs::remove_dir(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use serde_json::json;
    use tempfile::TempDir;

    use super::*;

    const DAY: u64 = 86_400;

    /// A backup from the beginning of a day. The losses happen in the middle of theirs.
    fn manifest(day: u64, untested: u64, loss_days: &[u64]) -> String {
        let file = |name| json!({"name": name, "bytes": 0, "crc64": "00"});
        let losses = Vec::from_iter(loss_days.iter().map(|day| day * DAY + DAY / 2));
        json!({
            "format": 1, "product_name": "p", "time_ms": day * DAY * 1000, "held_ms": 1,
            "values": "", "rules": [],
            "groups": [{
                "id": 1, "slots": "0-1023", "snapshot": file("1.rdb"), "changes": file("1.changes")
            }],
            "facts": {"loss_times": losses}, "untested": {"count": untested, "examples": []},
        })
        .to_string()
    }

    /// Which backups of the days 1 to 4 stay after a new one with `--keep 2`.
    fn kept_days(untested_days: &[u64], new: &str) -> Vec<u64> {
        let dir = TempDir::new().unwrap();
        let path = |day| dir.path().join(format!("1970010{day}T000000Z"));
        for day in 1..=4 {
            let text = manifest(day, untested_days.contains(&day).into(), &[]);
            fs::create_dir(path(day)).unwrap();
            fs::write(path(day).join(MANIFEST_NAME), text).unwrap();
        }
        let directory = BackupDirectory::create(dir.path(), NonZeroUsize::new(2)).unwrap();
        directory.delete_older(&Manifest::parse(new.as_bytes()).unwrap()).unwrap();
        (1..=4).filter(|day| path(*day).exists()).collect()
    }

    #[test]
    fn the_last_backup_before_a_loss_stays_for_a_week() {
        assert_eq!(kept_days(&[], &manifest(5, 0, &[])), [4]);
        assert_eq!(kept_days(&[], &manifest(9, 0, &[2])), [2, 4]);
        assert_eq!(kept_days(&[], &manifest(10, 0, &[2])), [4]);
    }

    #[test]
    fn failed_copies_do_not_fill_the_disk_and_the_last_copied_backup_stays() {
        let dir = TempDir::new().unwrap();
        let path = |day| dir.path().join(format!("1970010{day}T000000Z"));
        let save = |day, is_copied: bool| {
            let text = manifest(day, 0, &[]);
            fs::create_dir(path(day)).unwrap();
            fs::write(path(day).join(MANIFEST_NAME), &text).unwrap();
            let directory =
                BackupDirectory { path: path(day), keep: NonZeroUsize::new(3), is_new: false };
            if !is_copied {
                // The command is interrupted.
                let copy = std::pin::pin!(directory.copy_with(std::future::pending()));
                assert!(copy.poll(&mut Context::from_waker(Waker::noop())).is_pending());
            }
            directory.delete_older(&Manifest::parse(text.as_bytes()).unwrap()).unwrap();
            Vec::from_iter((1..=day).filter(|day| path(*day).exists()))
        };
        save(1, true);
        save(2, true);
        assert_eq!(save(3, false), [1, 2, 3]);
        assert_eq!(save(4, false), [2, 3, 4]);
        assert_eq!(save(5, false), [2, 4, 5]);
        assert_eq!(save(6, true), [4, 5, 6]);
    }

    #[test]
    fn a_backup_with_untested_forms_does_not_count() {
        assert_eq!(kept_days(&[4], &manifest(5, 0, &[])), [3]);
        assert_eq!(kept_days(&[2], &manifest(5, 0, &[2])), [1, 4]);
    }
}
