//! The states of a promotion: a replica becomes the primary of its group.
//!
//! ```text
//! preparing ──► prepared ──► finished ──► (over)
//!     └── aborted ┘
//! ```
//!
//! In `prepared`, all proxies hold the requests for the group. `operations/promotions.rs` executes the steps.

use std::time::Duration;

use coordinator::codis3::{
    ActionState, GroupServer, Promoting, PromotingState, Slot, SyncAction, SyncState,
};

use super::groups::{last_sync_index, place_of};
use super::{Operation, Product, ProductChange, Refusal};

/// Why a replica is promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// An operator has requested the promotion, and the primary answers.
    Planned,
    /// An operator has requested the promotion, and the primary does not answer.
    Lost,
    /// The dashboard has found the primary dead, or without its data.
    Dead,
    /// The primary is a replica of the other server.
    Swapped,
    /// An operator has confirmed what the promotion loses.
    Forced,
}

impl Cause {
    /// How long proxies wait for replies of the old primary. A dead one has not replied for
    /// `failover_after`, so a longer wait would gain nothing. `None`: they are not cut off.
    #[must_use]
    pub fn cut_off_after(self) -> Option<Duration> {
        match self {
            Self::Planned => None,
            Self::Lost | Self::Swapped | Self::Forced => Some(Duration::from_secs(1)),
            Self::Dead => Some(Duration::from_millis(100)),
        }
    }
}

/// Starts the promotion of a replica.
///
/// While slots migrate, a primary is only replaced if it does not answer:
///
/// * The replica of a source may still have keys that have moved to the target. They must not replace newer ones, so the
///   target's copy has to take precedence (`keeps_target`).
/// * The replica of a target has the keys that have moved, because their source deletes them only then (`confirm.rs` of the
///   mover). Keys that a request has moved in the last moment are lost like new writes.
///
/// # Errors
/// The group does not have the replica, or slots migrate.
pub fn begin_promotion(
    product: &Product,
    id: u16,
    addr: &str,
    cause: Cause,
) -> Result<ProductChange, Refusal> {
    let mut group = product.idle_group(id)?.clone();
    let place = place_of(&group, addr)?;
    if place == 0 {
        return Err(Refusal::new(format!("{addr} is already the primary of group {id}")));
    }
    check_migrations(product, id, cause)?;
    let index = u32::try_from(place).unwrap_or_default();
    group.promoting = Promoting { index, state: PromotingState::Preparing };
    Ok(ProductChange::Group(group))
}

/// Whether the migrations of a group permit a promotion, see [`begin_promotion`].
pub(crate) fn check_migrations(product: &Product, id: u16, cause: Cause) -> Result<(), Refusal> {
    match cause {
        Cause::Planned => product.admit(Operation::PlannedPromotion(id)),
        Cause::Lost | Cause::Dead | Cause::Swapped if !slots_at_risk(product, id).is_empty() => {
            Err(Refusal::new(format!(
                "slots migrate from group {id}, and its replica may have outdated copies of \
                 keys that have moved: start the primary again, or promote with force"
            )))
        }
        _ => Ok(()),
    }
}

/// The slots in which outdated keys of a group's replica would replace those of the target.
pub(crate) fn slots_at_risk(product: &Product, id: u16) -> Vec<u16> {
    let has_moved =
        |slot: &&Slot| matches!(slot.action.state, ActionState::Prepared | ActionState::Migrating);
    let slots = product.slots.iter().filter(has_moved);
    slots
        .filter(|slot| slot.group_id == id && !slot.action.keeps_target)
        .map(|slot| slot.id)
        .collect()
}

/// The next state of a promotion. In `Finished`, the new primary is the first server and the old one the
/// last; after that, the promotion is over, and the other servers have to follow the new primary.
///
/// # Errors
/// The group does not exist.
pub fn continue_promotion(product: &Product, id: u16) -> Result<ProductChange, Refusal> {
    let mut group = product.existing_group(id)?.clone();
    let Promoting { index, state } = group.promoting.clone();
    group.promoting = match state {
        PromotingState::Nothing => Promoting::default(),
        PromotingState::Finished => {
            let last = last_sync_index(product);
            for (server, index) in group.servers.iter_mut().skip(1).zip(last + 1..) {
                server.action = SyncAction { index, state: SyncState::Pending };
            }
            Promoting::default()
        }
        PromotingState::Preparing => Promoting { index, state: PromotingState::Prepared },
        PromotingState::Prepared => {
            let place = usize::try_from(index).unwrap_or(usize::MAX);
            if place == 0 || place >= group.servers.len() {
                return Err(Refusal::new(format!("group {id} has no server {place} to promote")));
            }
            let new = group.servers.remove(place);
            let old = group.servers.remove(0);
            group.servers.insert(0, new);
            group.servers.push(old);
            group.servers.iter_mut().for_each(|server| server.action = SyncAction::default());
            Promoting { index: 0, state: PromotingState::Finished }
        }
    };
    Ok(ProductChange::Group(group))
}

/// Ends a promotion that has not changed a server yet.
#[must_use]
pub fn abort_promotion(product: &Product, id: u16) -> Option<ProductChange> {
    let mut group = product.group(id)?.clone();
    group.promoting = Promoting::default();
    Some(ProductChange::Group(group))
}

/// Ends a promotion whose replica may have stopped following its primary, and requests its synchronization. Both are one change:
/// otherwise, a leader that fails in between would leave the group without this replica.
#[must_use]
pub(crate) fn undo_promotion(product: &Product, id: u16) -> Option<ProductChange> {
    let mut group = product.group(id)?.clone();
    let promoting = std::mem::take(&mut group.promoting);
    if promoting.state == PromotingState::Prepared
        && let Some(replica) = group.servers.get_mut(usize::try_from(promoting.index).ok()?)
    {
        let index = last_sync_index(product) + 1;
        replica.action = SyncAction { index, state: SyncState::Pending };
    }
    Some(ProductChange::Group(group))
}

/// Makes another server the primary, because Redis Sentinels have done so. The old one has to follow it when it
/// returns. `None`: the group does not have the server, or it is the primary already.
#[must_use]
pub fn switch_primary(product: &Product, id: u16, addr: &str) -> Option<ProductChange> {
    let mut group = product.idle_group(id).ok()?.clone();
    let place = place_of(&group, addr).ok().filter(|place| *place > 0)?;
    let new = group.servers.remove(place);
    let mut old = group.servers.remove(0);
    let index = last_sync_index(product) + 1;
    old.action = SyncAction { index, state: SyncState::Pending };
    group.servers.insert(0, GroupServer { action: SyncAction::default(), ..new });
    group.servers.push(old);
    Some(ProductChange::Group(group))
}
