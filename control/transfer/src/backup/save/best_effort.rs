//! Saves the groups that answer, each as of its own moment.

use std::path::Path;

use admin_api::SlotSet;
use admin_api::keys::{KeyFacts, KeyGroup, ReachableKeys};
use futures_util::future::{join_all, try_join_all};
use routing::KeySpace;

use super::{Attempt, GroupLink, KeySave};
use crate::backup::manifest::{BestEffort, FORMAT, Manifest, VALUES};
use crate::copy::link::Content;
use crate::error::{NamedKeys, TransferError, failed};
use crate::request::TransferContext;

impl KeySave {
    /// Saves as many of these groups as possible in an empty directory.
    ///
    /// `confirm` runs when all primaries have forked. It must fail if slots have changed their group since
    /// `reachable` was read, because their keys may then be in no snapshot. It returns the time in
    /// milliseconds since 1970, and the facts of the product.
    ///
    /// # Errors
    /// No group can be saved, or the files cannot be written.
    pub async fn write_best_effort(
        reachable: &ReachableKeys,
        context: &TransferContext,
        directory: &Path,
        confirm: impl Future<Output = Result<(u64, Option<KeyFacts>), TransferError>>,
        progress: &dyn Fn(u64),
    ) -> Result<Manifest, TransferError> {
        let layout = &reachable.layout;
        let mut omissions = reachable.omissions.clone();
        let mut links = Vec::new();
        for forked in join_all(layout.groups.iter().map(|group| fork(group, context))).await {
            match forked {
                Ok(link) => links.push(link),
                Err(error) => omissions.push(error.to_string()),
            }
        }

        let attempt = Attempt::new(directory, true, progress);
        let saves = links.into_iter().enumerate().map(async |(index, link)| {
            match attempt.save(index, link).await {
                // The fault of a server only leaves its group out. Other errors, such as a full
                // disk, end the backup.
                Err(TransferError::Failed { text }) => Ok(Err(text)),
                saved => saved.map(Ok),
            }
        });
        let ((time_ms, facts), results) = tokio::try_join!(biased; confirm, try_join_all(saves))?;
        let mut groups = Vec::new();
        for result in results {
            match result {
                Ok(group) => groups.push(group),
                Err(reason) => omissions.push(reason),
            }
        }
        if groups.is_empty() {
            return Err(failed(format!("no group can be saved: {}", omissions.join("; "))));
        }

        let is_missing = |slot: &_| !groups.iter().any(|group| group.slots.contains(*slot));
        let missing = SlotSet::of(KeySpace::Codis.slots().filter(is_missing).collect());
        let manifest = Manifest {
            format: FORMAT,
            product_name: layout.product_name.clone(),
            time_ms,
            held_ms: 0,
            keys: attempt.keys.get(),
            values: VALUES.to_owned(),
            rules: layout.rules.clone(),
            groups,
            facts,
            untested: NamedKeys::default(),
            best_effort: Some(BestEffort { missing, omissions }),
        };
        attempt.finish(&manifest)?;
        Ok(manifest)
    }
}

async fn fork(group: &KeyGroup, context: &TransferContext) -> Result<GroupLink, TransferError> {
    let mut link = GroupLink::connect(group, context, Content::SnapshotOnly).await?;
    link.request().await?;
    Ok(link)
}
