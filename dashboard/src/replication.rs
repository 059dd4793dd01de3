//! Changes the roles of servers: replicas that follow their primary, and promotions.
//!
//! ```text
//! synchronization   pending ──► syncing ──► synced, or synced_failed
//! promotion         preparing ──► prepared ──► finished ──► (over)
//! ```
//!
//! | promotion | what happens                                                                    |
//! |-----------|---------------------------------------------------------------------------------|
//! | preparing | the replica has to be connected to the primary, if that answers                 |
//! | prepared  | all proxies hold the requests for the group, no keys arrive; the replica receives the last writes |
//! | finished  | the replica is the primary, and the proxies send requests to it                 |
//!
//! If the replica does not catch up in time, the old primary stays. A primary that does not answer cannot be
//! waited for: writes that the replica has not received are lost, and `losses.rs` reports them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::{GroupServer, PromotingState, SyncState};
use slog::{info, warn};
use tokio::time::{Instant, sleep, timeout};

use crate::arrivals::{end_arrivals, end_departures};
use crate::control::Control;
use crate::error::DashboardError;
use crate::events::OWN_NAME;
use crate::guard::Consent;
use crate::orders::OrderResult;
use crate::product::{
    Cause, Product, ProductChange, Refusal, abort_promotion, begin_promotion, continue_promotion,
    undo_promotion,
};
use crate::{losses, sentinels, source_users};

/// How often requests are searched without a change.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// The pause between two questions for the offsets.
const OFFSET_PAUSE: Duration = Duration::from_millis(20);

/// The time for a dead primary to answer after all.
const LAST_LOOK: Duration = Duration::from_millis(300);

/// The delay before a server that did not accept its role is asked again.
const SYNC_RETRY_DELAY: Duration = Duration::from_secs(3);

/// The delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Executes requested synchronizations and continues promotions until it is aborted.
pub(crate) async fn run(control: Rc<Control>) {
    let mut failed: BTreeMap<String, Instant> = BTreeMap::new();
    // Promotions that an earlier leader has begun.
    for group in open_promotions(&control, |state| state != PromotingState::Nothing) {
        continue_later(&control, group);
    }
    loop {
        let changed = control.changed.notified();
        // The proxies could not be updated before.
        for group in open_promotions(&control, |state| state == PromotingState::Finished) {
            continue_later(&control, group);
        }
        if let Some((addr, primary)) = next_sync(&control, &failed) {
            match synchronize(&control, &addr, primary.as_deref()).await {
                Ok(true) => drop(failed.remove(&addr)),
                Ok(false) | Err(_) => drop(failed.insert(addr, Instant::now() + SYNC_RETRY_DELAY)),
            }
        } else {
            let _ = timeout(SEARCH_PERIOD, changed).await;
        }
    }
}

/// Groups whose promotion has such a state, unless a request is executing it.
fn open_promotions(control: &Control, is_open: impl Fn(PromotingState) -> bool) -> Vec<u16> {
    let busy = control.promoting.borrow();
    control.read(|product| {
        let open = product.groups().filter(|group| is_open(group.promoting.state));
        open.map(|group| group.id).filter(|group| !busy.contains(group)).collect()
    })
}

/// The next server to synchronize, with its primary.
fn next_sync(
    control: &Control,
    failed: &BTreeMap<String, Instant>,
) -> Option<(String, Option<String>)> {
    let now = Instant::now();
    control.read(|product| {
        let servers = product.groups().flat_map(|group| {
            let primary = group.servers.first().map(|server| server.addr.clone());
            group.servers.iter().map(move |server| (server, primary.clone()))
        });
        // A server that was unreachable gets its role when it returns.
        let is_open = |server: &GroupServer| match server.action.state {
            SyncState::Nothing | SyncState::Synced => false,
            SyncState::Pending | SyncState::Syncing | SyncState::SyncedFailed => {
                failed.get(&server.addr).is_none_or(|retry| *retry <= now)
            }
        };
        let open = servers.filter(|(server, _)| is_open(server));
        let (server, primary) = open.min_by_key(|(server, _)| server.action.index)?;
        Some((server.addr.clone(), primary.filter(|primary| *primary != server.addr)))
    })
}

/// Sets the role of a server. False if it does not answer or refuses.
async fn synchronize(
    control: &Control,
    addr: &str,
    primary: Option<&str>,
) -> Result<bool, DashboardError> {
    let has_failed = control.read(|product| {
        let servers = product.group_of_server(addr).into_iter().flat_map(|group| &group.servers);
        let mut servers = servers.filter(|server| server.addr == addr);
        servers.any(|server| server.action.state == SyncState::SyncedFailed)
    });
    let set = async |state| {
        let changed =
            |product: &Product| Ok(product.set_sync_state(addr, state).into_iter().collect());
        control.change(changed).await
    };
    if !has_failed {
        set(SyncState::Syncing).await?;
    }
    losses::correct(control, addr).await?;
    let state = match control.servers.replicate(addr, primary).await {
        Ok(()) => {
            info!(control.log, "a server has its role"; "server" => addr,
                "primary" => primary.unwrap_or("itself"));
            SyncState::Synced
        }
        // It is tried again, but logged and stored once.
        Err(_) if has_failed => return Ok(false),
        Err(error) => {
            warn!(control.log, "cannot set the role of a server, trying again until it answers";
                "server" => addr, "error" => error);
            SyncState::SyncedFailed
        }
    };
    set(state).await?;
    if state == SyncState::Synced {
        update_reads(control, addr).await;
    }
    Ok(state == SyncState::Synced)
}

/// Lets proxies read from a server that follows its primary now, if it serves reads.
async fn update_reads(control: &Control, addr: &str) {
    let group = control.read(|product| {
        let group = product.group_of_server(addr)?;
        let mut servers = group.servers.iter();
        servers.any(|one| one.addr == addr && one.replica_group).then_some(group.id)
    });
    if let Some(group) = group
        && let Err(error) = control.fill(&slots_of_group(control, group)).await
    {
        warn!(control.log, "a proxy does not read from a replica yet"; "server" => addr, "error" => %error);
    }
}

/// Notes that a request executes the promotion of a group.
struct Promoting<'c>(&'c Control, u16);

impl<'c> Promoting<'c> {
    fn note(control: &'c Control, group: u16) -> Self {
        control.promoting.borrow_mut().insert(group);
        Self(control, group)
    }
}

impl Drop for Promoting<'_> {
    fn drop(&mut self) {
        self.0.promoting.borrow_mut().remove(&self.1);
    }
}

/// What a promoted replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promoted {
    /// All writes of the old primary.
    Complete,
    /// Those that it had received when the old primary died.
    WithoutPrimary,
}

/// Executes the order to promote a replica.
pub(crate) async fn order_promotion(
    control: &Control,
    group: u16,
    addr: &str,
    _: Consent,
) -> Result<OrderResult, DashboardError> {
    Ok(match promote(control, group, addr).await? {
        Promoted::Complete => OrderResult::Done,
        Promoted::WithoutPrimary => OrderResult::Text(format!(
            "{addr} is the new primary. The old one did not answer: writes that it had not sent to {addr} are lost"
        )),
    })
}

/// Promotes a replica. If the primary does not answer, the writes that the replica has not received are lost.
pub(crate) async fn promote(
    control: &Control,
    group: u16,
    replica: &str,
) -> Result<Promoted, DashboardError> {
    let old = control.read(|product| product.primary(group).map(str::to_owned)).unwrap_or_default();
    let cause = match control.servers.info(&old).await {
        Ok(_) => Cause::Planned,
        Err(_) => Cause::Lost,
    };
    if cause == Cause::Planned && control.maintained.borrow().contains_key(replica) {
        let text = format!("{replica} is in maintenance and may be stopped: restart it first");
        return Err(Refusal::new(text).into());
    }
    run_promotion(control, group, replica, cause).await
}

/// Promotes a replica whose primary is dead.
pub(crate) async fn take_over(
    control: &Control,
    group: u16,
    replica: &str,
) -> Result<Promoted, DashboardError> {
    run_promotion(control, group, replica, Cause::Dead).await
}

async fn run_promotion(
    control: &Control,
    group: u16,
    replica: &str,
    cause: Cause,
) -> Result<Promoted, DashboardError> {
    control.change(|product| Ok(vec![begin_promotion(product, group, replica, cause)?])).await?;
    let promoting = Promoting::note(control, group);
    let promoted = match begin(control, group, replica, cause).await {
        Ok(promoted) => finish(control, group).await.map(|()| promoted),
        Err(error) => abort(control, group).await.and(Err(error)),
    };
    // ORDER: the next promotion may begin during the update, and belongs to its own request.
    drop(promoting);
    update_proxies(control, group).await;
    promoted
}

/// After a promotion: proxies read from the replicas of the new primary, or use the old one again. Those that do not
/// answer are updated later.
async fn update_proxies(control: &Control, group: u16) {
    if state_of(control, group) == PromotingState::Nothing
        && let Err(error) = control.fill(&slots_of_group(control, group)).await
    {
        warn!(control.log, "a promotion is over, but a proxy does not know it yet"; "group" => group,
            "error" => %error);
    }
}

/// Completes a promotion. If the replica does not accept its role, the old primary stays.
async fn finish(control: &Control, group: u16) -> Result<(), DashboardError> {
    let completed = complete(control, group).await;
    match completed {
        Err(error) if state_of(control, group) == PromotingState::Prepared => {
            give_back(control, group).await.and(Err(error))
        }
        other => other,
    }
}

/// The old primary stays. The replica may still become a primary when it answers again. No proxy uses it, and it follows
/// then.
async fn give_back(control: &Control, group: u16) -> Result<(), DashboardError> {
    let undone = |product: &Product| Ok(undo_promotion(product, group).into_iter().collect());
    control.change(undone).await.map(drop)
}

/// The replica that a group promotes.
fn promoted_replica(product: &Product, group: u16) -> Option<String> {
    let group = product.group(group)?;
    let place = usize::try_from(group.promoting.index).ok()?;
    group.servers.get(place).map(|server| server.addr.clone())
}

async fn abort(control: &Control, group: u16) -> Result<(), DashboardError> {
    let ended = |product: &Product| Ok(abort_promotion(product, group).into_iter().collect());
    control.change(ended).await.map(drop)
}

fn state_of(control: &Control, group: u16) -> PromotingState {
    let state = |product: &Product| product.group(group).map(|group| group.promoting.state);
    control.read(state).unwrap_or_default()
}

/// Continues a promotion without its request. Each group has its own task, because proxies hold the requests for it.
fn continue_later(control: &Rc<Control>, group: u16) {
    control.promoting.borrow_mut().insert(group);
    let shared = Rc::clone(control);
    control.spawn(async move {
        finish_promotion(&shared, group, Promoting(&shared, group)).await;
    });
}

/// After an error, it is tried again later.
async fn finish_promotion(control: &Control, group: u16, promoting: Promoting<'_>) {
    let done = match state_of(control, group) {
        PromotingState::Nothing => Ok(()),
        PromotingState::Preparing => abort(control, group).await,
        PromotingState::Prepared => finish_prepared(control, group).await,
        PromotingState::Finished => finish(control, group).await,
    };
    if let Err(error) = done {
        warn!(control.log, "a promotion makes no progress, trying again"; "group" => group, "error" => %error);
    }
    if state_of(control, group) != PromotingState::Nothing {
        return sleep(RETRY_DELAY).await;
    }
    drop(promoting);
    update_proxies(control, group).await;
}

/// The earlier leader has changed the role of the replica already, or has not waited for it.
async fn finish_prepared(control: &Control, group: u16) -> Result<(), DashboardError> {
    let replica = control.read(|product| promoted_replica(product, group)).unwrap_or_default();
    let role = control.servers.role(&replica).await;
    // INVARIANT F-8.
    let is_planned = !control.losses.is_accepted(group);
    if !role.is_ok_and(|role| role.primary.is_none())
        && let Err(error) = catch_up(control, group, &replica, is_planned).await
    {
        return give_back(control, group).await.and(Err(error));
    }
    finish(control, group).await
}

/// Holds the requests of the group and waits for the replica. Afterwards the promotion cannot be undone.
async fn begin(
    control: &Control,
    group: u16,
    replica: &str,
    cause: Cause,
) -> Result<Promoted, DashboardError> {
    let old = control.read(|product| product.primary(group).map(str::to_owned)).unwrap_or_default();
    let is_alive = cause == Cause::Planned;
    if is_alive {
        let offsets =
            control.servers.offsets(&old, replica).await.map_err(DashboardError::Server)?;
        if offsets.is_none() {
            let text = format!(
                "{replica} does not replicate {old}, or its first synchronization has not finished: look at \
                 its state, and synchronize it if it has none"
            );
            return Err(Refusal::new(text).into());
        }
    } else if !control.servers.has_data(replica).await.map_err(DashboardError::Server)? {
        let text = format!(
            "{replica} has never received the data of its primary: it would serve an empty group"
        );
        return Err(Refusal::new(text).into());
    }
    losses::begin(control, group, replica, cause).await?;
    sentinels::release(control, group).await?;
    let slots = slots_of_group(control, group);
    let (new, before) = control.read(|product| {
        Ok::<_, Refusal>((
            vec![continue_promotion(product, group)?],
            product.group(group).cloned().map(ProductChange::Group).into_iter().collect::<Vec<_>>(),
        ))
    })?;
    control.lock(&slots, &new, &before, cause.cut_off_after()).await?;
    catch_up(control, group, replica, is_alive).await
}

/// Waits until a replica has all writes of the primary. All proxies hold the requests for the group.
async fn catch_up(
    control: &Control,
    group: u16,
    replica: &str,
    is_alive: bool,
) -> Result<Promoted, DashboardError> {
    let old = control.read(|product| product.primary(group).map(str::to_owned)).unwrap_or_default();
    end_arrivals(control, group).await?;
    // It may have returned in the meantime. Then nothing needs to be lost.
    let last_look = async || control.servers.silent(std::slice::from_ref(&old), LAST_LOOK).await;
    if !is_alive && !last_look().await.is_empty() {
        warn!(control.log, "promoting a replica without its primary: writes that it has not received are lost";
            "group" => group, "primary" => &old, "replica" => replica);
        return Ok(Promoted::WithoutPrimary);
    }
    end_departures(control, group).await?;
    let deadline = Instant::now() + control.settings.promotion_timeout;
    loop {
        let offsets =
            control.servers.offsets(&old, replica).await.map_err(DashboardError::Server)?;
        match offsets {
            Some((primary, replica)) if replica >= primary => {
                return losses::discard(control, group).await.map(|()| Promoted::Complete);
            }
            _ if Instant::now() >= deadline => {
                let behind = offsets.map_or_else(
                    || "it is not connected".to_owned(),
                    |(primary, replica)| format!("{} bytes are missing", primary - replica),
                );
                let text = format!("{replica} has not caught up with {old} in time ({behind})");
                return Err(DashboardError::Server(text));
            }
            _ => sleep(OFFSET_PAUSE).await,
        }
    }
}

/// Changes the roles, and sends the requests of the group to its new primary.
async fn complete(control: &Control, group: u16) -> Result<(), DashboardError> {
    let promoting = control.read(|product| product.group(group).map(|one| one.promoting.clone()));
    let promoting = promoting.unwrap_or_default();
    if promoting.state == PromotingState::Prepared {
        let new = control.read(|product| promoted_replica(product, group)).unwrap_or_default();
        control.servers.replicate(&new, None).await.map_err(DashboardError::Server)?;
        control.change(|product| Ok(vec![continue_promotion(product, group)?])).await?;
        info!(control.log, "a replica was promoted"; "group" => group, "primary" => new);
    }
    source_users::admit_new_primary(control, group).await;
    // ORDER: requests do not wait for the report, and a proxy that does not answer does not prevent it.
    let slots = slots_of_group(control, group);
    let (filled, reported) = tokio::join!(control.fill(&slots), losses::report(control, group));
    filled.and(reported)?;
    control.change(|product| Ok(vec![continue_promotion(product, group)?])).await?;
    let new = control.read(|product| product.primary(group).map(str::to_owned)).unwrap_or_default();
    control.note(OWN_NAME, format!("group {group} has the new primary {new}"), None).await;
    Ok(())
}

/// The slots whose requests go to a group.
pub(crate) fn slots_of_group(control: &Control, group: u16) -> Vec<u16> {
    control.read(|product| {
        let slots = product.slots().iter();
        let slots = slots.filter(|slot| slot.group_id == group || slot.action.target_id == group);
        slots.map(|slot| slot.id).collect()
    })
}
