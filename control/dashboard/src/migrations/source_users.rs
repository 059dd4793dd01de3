//! The ACL users as which the sources of migrations log in to their targets: see [`SourceUser`].
//!
//! | when                                       | on the primary of the target                               |
//! |--------------------------------------------|------------------------------------------------------------|
//! | a batch begins whose source has a replica  | the user of the source is created                          |
//! | a group has a new primary; a step repeats  | it is created again; earlier sources lose all permissions  |
//! | the batch has ended                        | it is deleted                                              |
//! | this primary becomes a replica             | all sources lose their permissions (`servers.rs`)          |

use std::time::Duration;

use slog::warn;
use tokio::time::timeout;
use transfer::{SourceUser, TransferError};

use crate::control::Control;
use crate::migrations::arrivals::{context, primary_of};
use crate::product::batch_with_source_user;

/// How long a promotion waits for the target. Both groups may have lost their primaries.
const PROMOTION_DELAY_MAX: Duration = Duration::from_secs(1);

/// Creates the user for a new batch. False if the batch has none.
pub(crate) async fn create(control: &Control, ends: (u16, u16)) -> Result<bool, TransferError> {
    let is_needed = control
        .read(|product| product.group(ends.0).is_some_and(|source| source.servers.len() > 1));
    let Some(user) = user_of(control, ends).filter(|_| is_needed) else { return Ok(false) };
    match user.create().await {
        Err(TransferError::Unfit { text }) => {
            warn!(control.log, "the target cannot refuse late keys after a failover of the source: use Redis 6 or \
                later, and permit ACL"; "target" => %user.target, "error" => text);
            Ok(false)
        }
        created => created.map(|()| true),
    }
}

/// Lets the target of a group's batch accept only the keys of the current source.
///
/// INVARIANT D-7.
pub(crate) async fn admit(control: &Control, group: u16) -> Result<(), TransferError> {
    let ends = control.read(|product| batch_with_source_user(product, group));
    match ends.and_then(|ends| user_of(control, ends)) {
        Some(user) => user.admit().await,
        None => Ok(()),
    }
}

/// The same before proxies use the new primary of a group. If it fails, the batch repeats it.
pub(crate) async fn admit_new_primary(control: &Control, group: u16) {
    if !matches!(timeout(PROMOTION_DELAY_MAX, admit(control, group)).await, Ok(Ok(()))) {
        warn!(control.log, "the target of a migration has no user for its source yet"; "group" => group);
    }
}

/// Deletes the user of a batch that has ended. If it fails, the next batch revokes its permissions.
pub(crate) async fn delete(control: &Control, ends: (u16, u16)) {
    if let Some(user) = user_of(control, ends)
        && let Err(error) = user.delete().await
    {
        warn!(control.log, "cannot delete the user of a source"; "target" => %user.target, "error" => %error);
    }
}

fn user_of(control: &Control, (source, target): (u16, u16)) -> Option<SourceUser> {
    let primary = |group| primary_of(control, group);
    let credentials_of = context(control, source, target).credentials_of;
    Some(SourceUser { source: primary(source)?, target: primary(target)?, credentials_of })
}
