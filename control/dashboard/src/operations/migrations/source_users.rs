//! The ACL users as which the sources of migrations log in to their targets: see [`SourceUser`].
//!
//! | when                                       | on the primary of the target                               |
//! |--------------------------------------------|------------------------------------------------------------|
//! | a batch begins whose source has a replica  | the user of the source is created                          |
//! | a group has a new primary; a step repeats  | it is created again; earlier sources lose all permissions  |
//! | the batch has ended                        | it is deleted, as soon as the server permits that          |
//! | this primary becomes a replica             | all sources lose their permissions (`servers.rs`)          |

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use slog::warn;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use transfer::{SourceUser, TransferError};

use crate::control::Control;
use crate::product::batch_with_source_user;

/// How long a promotion waits for the target. Both groups may have lost their primaries.
const PROMOTION_DELAY_MAX: Duration = Duration::from_secs(1);

/// For how long a deletion that has failed is repeated.
const DELETION_TIME_MAX: Duration = Duration::from_mins(10);
/// The pause between two attempts to delete a user.
const DELETION_PAUSE: Duration = Duration::from_millis(250);

/// Creates the user for a new batch. False if the batch has none.
pub(crate) async fn create(control: &Control, ends: (u16, u16)) -> Result<bool, TransferError> {
    let is_needed = control
        .read(|product| product.group(ends.0).is_some_and(|source| source.servers.len() > 1));
    let Some(user) = user_of(control, ends) else { return Ok(false) };
    if !is_needed {
        return Ok(false);
    }
    match user.create().await {
        Err(TransferError::Unfit { text }) => {
            warn!(
                control.log,
                "the target cannot refuse late keys after a failover of the source: use Redis 6 or \
                later, and permit ACL";
                "target" => %user.target,
                "error" => text
            );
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

/// Calls [`admit`] before proxies use the new primary of a group. If that fails, the batch
/// repeats it.
pub(crate) async fn admit_new_primary(control: &Control, group: u16) {
    if !matches!(timeout(PROMOTION_DELAY_MAX, admit(control, group)).await, Ok(Ok(()))) {
        warn!(
            control.log,
            "the target of a migration has no user for its source yet";
            "group" => group
        );
    }
}

/// The users whose deletion is repeated, by source and target. An entry holds `None` when its deletion is no
/// longer due.
#[derive(Default)]
pub(super) struct UserDeletions(RefCell<BTreeMap<(u16, u16), DueUser>>);

type DueUser = Rc<Mutex<Option<SourceUser>>>;

impl UserDeletions {
    /// Deletes the user of a batch that has ended. If all attempts fail, the next batch revokes its permissions.
    pub(super) async fn delete(&self, control: &Control, ends: (u16, u16)) {
        let Some(user) = user_of(control, ends) else { return };
        let Err(error) = user.delete().await else { return };
        warn!(
            control.log,
            "cannot delete the user of a source";
            "target" => %user.target,
            "error" => %error
        );
        self.cancel(ends).await;
        let due = Rc::new(Mutex::new(Some(user)));
        self.0.borrow_mut().insert(ends, Rc::clone(&due));
        control.spawn(async move {
            let end = Instant::now() + DELETION_TIME_MAX;
            while Instant::now() < end {
                sleep(DELETION_PAUSE).await;
                let due = due.lock().await;
                let Some(user) = due.as_ref() else { return };
                if user.delete().await.is_ok() {
                    return;
                }
            }
        });
    }

    /// Stops repeating a deletion, before a batch creates the user again. Waits for an attempt that has
    /// begun.
    pub(super) async fn cancel(&self, ends: (u16, u16)) {
        let due = self.0.borrow_mut().remove(&ends);
        if let Some(due) = due {
            due.lock().await.take();
        }
    }
}

fn user_of(control: &Control, (source, target): (u16, u16)) -> Option<SourceUser> {
    let primary = |group| control.primary_addr(group);
    let credentials_of = control.context_between(source, target).credentials_of;
    Some(SourceUser { source: primary(source)?, target: primary(target)?, credentials_of })
}
