//! Stray keys: keys on a server that does not serve their slots.
//!
//! They remain from earlier times, or were written without a proxy. When their slots move to that
//! server, clients would find them. So the target is searched before a move is accepted, for up to
//! [`SEARCH_TIMEOUT`], and before each batch is locked.
//!
//! Slots that migrate to the target already are not searched. The target may have their keys.

use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::StrayKeys;
use routing::KeySpace;
use slog::{info, warn};
use tokio::time::timeout;

use super::scan::Scan;
use super::server::{ANSWER_TIMEOUT, ServerConn, ServerError};
use super::{KeyTransfer, TransferError, key_text};

/// Stray keys to list in the error.
const NAMED_MAX: usize = 10;

/// Time limit for the search before a move is accepted. The search before each batch has none.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// What an operator can do about stray keys.
pub(super) const ADVICE: &str = "order it with `--stray delete` to delete them first, or with `--stray keep` to keep \
    those that the source does not have";

/// The name of the connection of a [`StrayDeletion`].
const DELETION_NAME: &str = "keyway-stray-keys";

/// The deletion of stray keys by a driver that can be replaced while it is suspended.
///
/// A late deletion would remove keys that have migrated in the meantime. So every driver calls [`Self::fence`] before it locks
/// slots. One that deletes keys checks that it is still responsible after [`Self::connect`].
pub struct StrayDeletion<'t> {
    transfer: &'t KeyTransfer,
    target: ServerConn,
}

impl<'t> StrayDeletion<'t> {
    /// Ends all deletions on the target.
    ///
    /// # Errors
    /// The target does not answer or refuses a request.
    pub async fn fence(transfer: &KeyTransfer) -> Result<(), TransferError> {
        Ok(transfer.connect(&transfer.request.target).await?.fence(DELETION_NAME).await?)
    }

    /// Connects to the target.
    ///
    /// # Errors
    /// The target does not answer or refuses a request.
    pub async fn connect(transfer: &'t KeyTransfer) -> Result<Self, TransferError> {
        let addr = &transfer.request.target;
        let credentials = (transfer.context.credentials_of)(addr);
        Ok(Self {
            transfer,
            target: ServerConn::connect(addr, &credentials, Some(DELETION_NAME)).await?,
        })
    }

    /// Deletes the keys of the slots on the target.
    ///
    /// # Errors
    /// The target does not answer or refuses a request, or another driver has ended the deletion.
    pub async fn run(mut self) -> Result<(), TransferError> {
        Ok(delete(&mut self.target, self.transfer, &self.transfer.request.slots).await?)
    }
}

/// The error for stray keys, if there are any and the request does not say what to do with them.
pub(crate) async fn refusal(
    target: &mut ServerConn,
    key_space: KeySpace,
    slots: &SlotSet,
    choice: StrayKeys,
) -> Result<Option<String>, ServerError> {
    if choice != StrayKeys::Refuse {
        return Ok(None);
    }
    let found = timeout(SEARCH_TIMEOUT, find(target, key_space, slots)).await;
    let found = found.unwrap_or(Ok(Vec::new()))?;
    Ok((!found.is_empty()).then(|| text(target, &found, ADVICE)))
}

/// Whether the target has no key of the slots. Deletes stray keys first if the request says so.
///
/// # Errors
/// It has some, and the request does not say what to do with them.
pub(crate) async fn is_clean(
    transfer: &KeyTransfer,
    slots: &SlotSet,
) -> Result<bool, TransferError> {
    let KeyTransfer { request, context, .. } = transfer;
    let (key_space, log) = (context.key_space, &context.log);
    let mut target = transfer.connect(&request.target).await?;
    if request.options.stray == StrayKeys::Delete {
        delete(&mut target, transfer, slots).await?;
        return Ok(true);
    }
    let found = find(&mut target, key_space, slots).await?;
    if found.is_empty() {
        return Ok(true);
    }
    if request.options.stray == StrayKeys::Refuse {
        return Err(TransferError::Unfit { text: text(&target, &found, &transfer.stray_advice) });
    }
    warn!(log, "the target keeps stray keys; where the source has the same key, the source's \
        replaces it"; "target" => %request.target, "slots" => %slots,
        "first" => found.first().map(|key| key_text(key)));
    Ok(false)
}

fn text(target: &ServerConn, found: &[Vec<u8>], advice: &str) -> String {
    let names: Vec<String> = found.iter().map(|key| format!("`{}`", key_text(key))).collect();
    let more = if found.len() < NAMED_MAX { "" } else { " and perhaps more" };
    format!(
        "{} has keys of slots that it does not serve: {}{more}. Clients would find them after the move: {advice}",
        target.addr(),
        names.join(", ")
    )
}

/// The first keys of some slots.
async fn find(
    conn: &mut ServerConn,
    key_space: KeySpace,
    slots: &SlotSet,
) -> Result<Vec<Vec<u8>>, ServerError> {
    let mut found = Vec::new();
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(key_space);
        while !scan.is_over() {
            found.extend(scan.next_of(conn, slots).await?);
            if found.len() >= NAMED_MAX {
                found.truncate(NAMED_MAX);
                return Ok(found);
            }
        }
    }
    Ok(found)
}

/// Deletes all keys of some slots. No client uses them on this server, so one scan finds all.
async fn delete(
    conn: &mut ServerConn,
    transfer: &KeyTransfer,
    slots: &SlotSet,
) -> Result<(), ServerError> {
    let (key_space, mut deleted) = (transfer.context.key_space, 0);
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(key_space);
        while !scan.is_over() {
            let keys = scan.next_of(conn, slots).await?;
            if keys.is_empty() {
                continue;
            }
            deleted += keys.len() as u64;
            let request = |command| -> Vec<&[u8]> {
                std::iter::once(command).chain(keys.iter().map(Vec::as_slice)).collect()
            };
            let answer = conn.ask(&request(b"UNLINK"), ANSWER_TIMEOUT).await?;
            if answer.as_error().is_some() {
                // UNLINK needs Redis 4.0.
                conn.expect(&request(b"DEL")).await?;
            }
        }
    }
    if deleted > 0 {
        info!(transfer.context.log, "stray keys are deleted on the target"; "target" => %conn.addr(),
            "slots" => %slots, "keys" => deleted);
    }
    Ok(())
}
