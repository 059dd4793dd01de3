//! Stray keys: keys on a server that does not serve their slots.
//!
//! Stray keys remain from earlier times, or were written without a proxy. When their slots move to that
//! server, clients would find them. So the target is searched before a move is accepted, for a limited time,
//! and before each batch is locked.
//!
//! Stray keys may also be the only copies of live data. So an error only advises deleting them if the source
//! has all of them with the same values. Other stray keys are only deleted with `allow_key_loss`.
//!
//! Slots that migrate to the target already are not searched. The target may have their keys.

use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::{KEY_LOSS_ADVICE, StrayKeys};
use slog::{info, warn};
use tokio::time::timeout;

use crate::checks::memory::ObstacleKind;
use crate::checks::prepare;
use crate::copy::leftovers;
use crate::error::{TransferError, key_text};
use crate::key_transfer::KeyTransfer;
use crate::server::census::KeyCount;
use crate::server::scan::Scan;
use crate::server::{ServerConn, ServerError};
use crate::shared::compare;
use crate::shared::compare::Counterpart;

/// Stray keys to list in the error.
const NAMED_MAX: usize = 5;

/// The most characters of a stray key that an error shows.
const NAME_CHARS_MAX: usize = 80;

/// What an operator can do about stray keys.
#[derive(Clone, Debug)]
pub struct StrayAdvice {
    /// The advice if the source has all stray keys with the same values.
    pub for_copies: String,
    /// The advice if the stray keys may be the only copies. It must not advise deleting them.
    pub for_others: String,
}

impl Default for StrayAdvice {
    fn default() -> Self {
        Self {
            for_copies: "delete them with `--stray delete`".to_owned(),
            for_others:
                "`--stray keep` keeps those that the source does not have, and replaces the others"
                    .to_owned(),
        }
    }
}

/// The result of a search.
#[derive(Default)]
struct Found {
    /// The first [`NAMED_MAX`] stray keys, and one more to show that there are others.
    keys: Vec<Vec<u8>>,
    /// A key that the source may not have with the same value. The search has ended there.
    without_copy: Option<Vec<u8>>,
    /// Whether all stray keys were compared, and the source has each of them.
    is_complete: bool,
}

/// The name of the connection of a [`StrayDeletion`].
const DELETION_NAME: &str = "keyway-stray-keys";

/// The deletion of stray keys by a driver that can be replaced while it is suspended.
///
/// A late deletion would remove keys that have migrated in the meantime. So every driver calls
/// [`Self::fence`] before it locks slots. A driver that deletes keys checks after [`Self::connect`] that it
/// is still responsible.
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
    /// The target does not answer, refuses a request, or is a proxy.
    pub async fn connect(transfer: &'t KeyTransfer) -> Result<Self, TransferError> {
        let addr = &transfer.request.target;
        let mut target = transfer.context.connect(addr, Some(DELETION_NAME)).await?;
        prepare::server_info(&mut target).await?;
        Ok(Self { transfer, target })
    }

    /// The text for an operator if the deletion would lose keys. The servers are compared for at most `time`.
    ///
    /// # Errors
    /// A server does not answer or refuses a request.
    pub async fn risk(
        transfer: &KeyTransfer,
        time: Duration,
    ) -> Result<Option<String>, TransferError> {
        Ok(risk(transfer, &transfer.request.slots, time).await?)
    }

    /// Deletes the keys of the slots on the target. Without `allows_loss`, only those that the source has, too.
    ///
    /// # Errors
    /// A server does not answer or refuses a request, a key has no copy, or another driver has ended the deletion.
    pub async fn run(mut self, allows_loss: bool) -> Result<(), TransferError> {
        let slots = &self.transfer.request.slots;
        Ok(delete(&mut self.target, self.transfer, slots, allows_loss).await?)
    }
}

/// The stray keys of a target, compared with the source.
#[derive(Default)]
struct Compared {
    all: u64,
    missing: u64,
    /// The keys that may have another value on the source.
    different: u64,
}

/// The text for an operator if the source does not have all stray keys.
async fn risk(
    transfer: &KeyTransfer,
    slots: &SlotSet,
    time: Duration,
) -> Result<Option<String>, ServerError> {
    let mut compared = Compared::default();
    let searched = timeout(time, compare_all(transfer, slots, &mut compared)).await;
    // A timeout is no error: the counts so far are reported as incomplete.
    let is_complete = searched.ok().transpose()?.is_some();
    let Compared { all, missing, different } = compared;
    let source = &transfer.request.source;
    let target = &transfer.request.target;
    let count = |keys| KeyCount { keys, is_complete };
    Ok((missing + different > 0).then(|| {
        format!(
            "{target} may have the only copy of {}: of {} in these slots, {missing} missing on \
             {source}, and {different} not known to have the same value there. If these are the \
             live keys, the slots belong to {target} without a migration",
            count(missing + different),
            count(all)
        )
    }))
}

async fn compare_all(
    transfer: &KeyTransfer,
    slots: &SlotSet,
    compared: &mut Compared,
) -> Result<(), ServerError> {
    let (mut source, mut target) = transfer.connect_both().await?;
    for database in target.databases().await? {
        target.select(database).await?;
        let has_database = source.select(database).await.is_ok();
        let mut scan = Scan::new(&transfer.context.placement);
        while !scan.is_over() {
            let keys = scan.next_of(&mut target, slots).await?;
            let found = if has_database {
                compare::counterparts(&mut target, &mut source, &keys).await?
            } else {
                keys.iter().map(|key| (key.as_slice(), Counterpart::Missing)).collect()
            };
            for one in found {
                compared.all += 1;
                if one.1 == Counterpart::Missing {
                    compared.missing += 1;
                } else if !compare::has_copy(&mut target, &mut source, one).await? {
                    compared.different += 1;
                }
            }
        }
    }
    Ok(())
}

/// Searches the target for some time. Fails if it has stray keys, and the request does not say what to do with them,
/// or would delete their only copies without `allow_key_loss`.
pub async fn check_stray_keys(
    transfer: &KeyTransfer,
    slots: &SlotSet,
    time: Duration,
) -> Result<(), TransferError> {
    let options = &transfer.request.options;
    if options.stray == StrayKeys::Delete
        && !options.allow_key_loss
        && let Some(risk) = risk(transfer, slots, time).await?
    {
        return Err(TransferError::Unfit { text: format!("{risk}. {KEY_LOSS_ADVICE}") });
    }
    if options.stray != StrayKeys::Refuse {
        return Ok(());
    }
    let mut found = Found::default();
    timeout(time, find(transfer, slots, &mut found)).await.unwrap_or(Ok(()))?;
    if found.keys.is_empty() { Ok(()) } else { Err(refusal(transfer, &found)) }
}

/// Whether the target has no key of the slots. Deletes stray keys first if the request says so.
///
/// # Errors
/// The target has stray keys, and the request does not say what to do with them.
pub async fn is_clean(transfer: &KeyTransfer, slots: &SlotSet) -> Result<bool, TransferError> {
    let KeyTransfer { request, context, .. } = transfer;
    let mut target = transfer.connect(&request.target).await?;
    // A copy that was given up may still write, so its connections are closed. A refusal is ignored, because
    // the driver of such a copy would have needed the same permission.
    match leftovers::fence(&mut target, transfer, slots).await {
        Err(ServerError::Refused { .. }) => {}
        fenced => fenced?,
    }
    if request.options.stray == StrayKeys::Delete {
        delete(&mut target, transfer, slots, request.options.allow_key_loss).await?;
        return Ok(true);
    }
    let mut found = Found::default();
    find(transfer, slots, &mut found).await?;
    let Some(first) = found.keys.first() else { return Ok(true) };
    if request.options.stray == StrayKeys::Refuse {
        return Err(refusal(transfer, &found));
    }
    warn!(context.log,
        "the target keeps stray keys; where the source has the same key, the source's replaces it";
        "target" => %request.target, "slots" => %slots, "first" => key_text(first));
    Ok(false)
}

fn refusal(transfer: &KeyTransfer, found: &Found) -> TransferError {
    let source = &transfer.request.source;
    let target = &transfer.request.target;
    let name = |key: &Vec<u8>| format!("`{}`", short_name(key));
    let names: Vec<String> = found.keys.iter().take(NAMED_MAX).map(name).collect();
    let more = if found.keys.len() > NAMED_MAX { " and more" } else { "" };
    let StrayAdvice { for_copies, for_others } = &transfer.stray_advice;
    let doubt = match &found.without_copy {
        Some(key) => format!("{} was not found on {source} with the same value", name(key)),
        None => format!("Not all of them could be compared with {source} in time"),
    };
    let (kind, end, advice) = if found.is_complete {
        (
            ObstacleKind::StrayCopies,
            format!("{source} has all of them with the same values"),
            format!(": {for_copies}"),
        )
    } else {
        (
            ObstacleKind::StrayKeys,
            format!(
                "{doubt}, so these may be the only copies. A script may have written them, or \
                 the slots may be assigned to the wrong server: look at them first"
            ),
            format!(". {for_others}"),
        )
    };
    let text = format!(
        "{target} has keys of slots that it does not serve: {}{more}. Clients would find them \
         after the move. {end}",
        names.join(", ")
    );
    TransferError::Unfit { text: transfer.notes.obstructed(kind, text, &advice) }
}

/// The beginning of a key as text.
fn short_name(key: &[u8]) -> String {
    let text = key_text(key);
    let start: String = text.chars().take(NAME_CHARS_MAX).collect();
    format!("{start}{}", if start.len() < text.len() { "…" } else { "" })
}

/// Searches the target for keys of some slots, until one has no copy on the source.
async fn find(
    transfer: &KeyTransfer,
    slots: &SlotSet,
    found: &mut Found,
) -> Result<(), ServerError> {
    let (mut source, mut target) = transfer.connect_both().await?;
    for database in target.databases().await? {
        target.select(database).await?;
        let mut scan = Scan::new(&transfer.context.placement);
        while !scan.is_over() {
            let keys = scan.next_of(&mut target, slots).await?;
            let Some(first) = keys.first() else { continue };
            found.keys.extend(keys.iter().take(NAMED_MAX + 1 - found.keys.len()).cloned());
            let is_refused = transfer.request.options.stray == StrayKeys::Refuse;
            // The comparison only chooses the advice of a refusal. In the other cases, the first
            // stray key ends the search.
            let without_copy = if is_refused && source.select(database).await.is_ok() {
                compare::first_without_copy(&mut target, &mut source, &keys).await?
            } else {
                Some(first.as_slice())
            };
            if let Some(key) = without_copy {
                found.without_copy = Some(key.to_vec());
                return Ok(());
            }
        }
    }
    found.is_complete = true;
    Ok(())
}

/// Deletes all keys of some slots. No client uses them on this server, so one scan finds all. Without `allows_loss`, it fails
/// at a key that the source does not have with the same value.
async fn delete(
    conn: &mut ServerConn,
    transfer: &KeyTransfer,
    slots: &SlotSet,
    allows_loss: bool,
) -> Result<(), ServerError> {
    let placement = &transfer.context.placement;
    let mut deleted = 0;
    let source_addr = &transfer.request.source;
    let mut source = if allows_loss { None } else { Some(transfer.connect(source_addr).await?) };
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(placement);
        while !scan.is_over() {
            let keys = scan.next_of(conn, slots).await?;
            if keys.is_empty() {
                continue;
            }
            if let Some(source) = &mut source {
                source.select(database).await?;
                if let Some(key) = compare::first_without_copy(conn, source, &keys).await? {
                    return Err(ServerError::Unfit(format!(
                        "{} may have the only copy of `{}`: it was not found on {source_addr} \
                         with the same value. Its deletion needs a new request with a \
                         confirmation",
                        conn.addr(),
                        short_name(key)
                    )));
                }
            }
            conn.delete(&keys).await?;
            deleted += keys.len() as u64;
            transfer.observer.deleted(keys.len() as u64);
        }
    }
    if deleted > 0 {
        info!(transfer.context.log, "stray keys are deleted on the target";
            "target" => %conn.addr(), "slots" => %slots, "keys" => deleted);
    }
    Ok(())
}
