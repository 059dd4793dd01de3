//! `keys save --best-effort`: a backup of the groups that answer, without a reservation and without a hold.

use std::path::Path;
use std::time::UNIX_EPOCH;

use admin_api::backups::SavedBackup;
use admin_api::keys::{KeyFacts, ReachableKeys};
use anyhow::{Context as _, Result, ensure};
use dashboard::{Logins, Order};
use transfer::{KeySave, Manifest, ProductSize, TransferError};

use super::report::Progress;
use super::reservation::{facts_of, when_possible};
use super::{Client, access};

/// Writes the files. `last` is the previous backup.
pub(super) async fn save(
    dashboard: &Client<'_>,
    logins: &Logins,
    directory: &Path,
    last: Option<SavedBackup>,
) -> Result<Manifest> {
    let before = when_possible(|| locate(dashboard)).await?;
    let earlier_facts = facts_of(dashboard).await;
    let context = access::unchecked_context(&before.layout, logins);
    // If a group fails now, the size is unknown and counts as 0. That is no reason to give up: the
    // reserve of the disk is still checked while the other groups are written.
    let size = ProductSize::of(&before.layout, &context).await.unwrap_or_default();
    size.check_room(directory, last)?;
    // No reservation keeps the slots in place. So the backup only counts if they are still where
    // they were before it began.
    let confirmed = async {
        let time_ms = UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
        ensure!(
            is_unchanged(&before, &locate(dashboard).await?),
            "a group has got another primary, or other slots"
        );
        Ok((time_ms, with_leftovers(facts_of(dashboard).await, earlier_facts)))
    };
    let confirm = async {
        confirmed
            .await
            .map_err(|error: anyhow::Error| TransferError::Failed { text: format!("{error:#}") })
    };
    let progress = Progress::new("saved", size.keys);
    let count = |keys| progress.count(keys);
    Ok(KeySave::write_best_effort(&before, &context, directory, confirm, &count).await?)
}

async fn locate(dashboard: &Client<'_>) -> Result<ReachableKeys> {
    admin_api::from_json(&dashboard.order(&Order::LocateKeys).await?)
        .context("read where the keys are")
}

/// Whether each group that answered before still has its primary, its data and its slots. Others may have returned.
fn is_unchanged(before: &ReachableKeys, after: &ReachableKeys) -> bool {
    before.layout.rules == after.layout.rules
        && before.layout.groups.iter().all(|group| after.layout.groups.contains(group))
}

/// Adds the leftovers of the `earlier` facts. A copy of slots may have begun or ended between the forks, and
/// its keys are known leftovers in both cases.
fn with_leftovers(facts: Option<KeyFacts>, earlier: Option<KeyFacts>) -> Option<KeyFacts> {
    let mut facts = facts?;
    facts.leftovers.extend(earlier?.leftovers);
    Some(facts)
}
