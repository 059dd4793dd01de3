//! Executes promotions.
//!
//! ```text
//! preparing ──► prepared ──► finished ──► (over)
//! ```
//!
//! | state     | what happens                                                                    |
//! |-----------|---------------------------------------------------------------------------------|
//! | preparing | the replica has to be connected to the primary, if that answers                 |
//! | prepared  | all proxies hold the requests for the group, no keys arrive; the replica receives the last writes |
//! | finished  | the replica is the primary, and the proxies send requests to it                 |
//!
//! If the replica does not catch up in time, the old primary stays. A primary that does not answer cannot be
//! waited for: writes that the replica has not received are lost, and `losses.rs` reports them. Afterwards, `roles.rs`
//! lets the other servers follow.

use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::PromotingState;
use slog::{info, warn};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::servers::{NewRole, RoleError, StateError};
use crate::control::guard::Consent;
use crate::control::{Control, histories, losses, strict};
use crate::error::{DashboardError, Result};
use crate::operations::migrations::arrivals::{end_arrivals, end_departures};
use crate::operations::migrations::source_users;
use crate::operations::sentinels;
use crate::product::failover::Succession;
use crate::product::{
    Cause, Heir, PARKED, PrimaryState, Product, ProductChange, Refusal, ServerState,
    abort_promotion, begin_promotion, continue_promotion, undo_promotion,
};

/// How often open promotions are searched without a change.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// The pause between two questions for the offsets.
const OFFSET_PAUSE: Duration = Duration::from_millis(20);

/// The time for a replica that has all writes to get the rest of the stream.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for a dead primary to answer after all.
const LAST_LOOK: Duration = Duration::from_millis(300);

/// The time for the proxies to subscribe on the new primary. Each proxy waits up to a second for that
/// primary.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_millis(1500);

/// The delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Continues open promotions until the task is aborted.
pub(crate) async fn run(control: Rc<Control>) {
    // Promotions that an earlier leader has begun.
    for group in open_promotions(&control, |state| state != PromotingState::Nothing) {
        continue_later(&control, group);
    }
    loop {
        let changed = control.changed.notified();
        // A promotion stays in `Finished` if the proxies could not be updated, so that step is
        // repeated.
        for group in open_promotions(&control, |state| state == PromotingState::Finished) {
            continue_later(&control, group);
        }
        let _ = timeout(SEARCH_PERIOD, changed).await;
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
    /// The writes that it had received when the old primary died.
    WithoutPrimary,
}

/// Promotes a replica of a primary that serves. Nothing is lost, unless the operator has confirmed it.
pub(crate) async fn promote_planned(
    control: &Control,
    group: u16,
    replica: &str,
    consent: Consent,
) -> Result<()> {
    check_in_use(control, group, replica)?;
    control.check_successor(group, replica, consent).await?;
    strict::check_successor(control, group, replica).await?;
    let servers = control.read(|product| product.existing_group(group).cloned())?.servers;
    for follower in servers.iter().filter(|one| one.addr != replica) {
        control.servers.check_port(&follower.addr).await?;
    }
    promote(control, group, replica, Cause::Planned).await.map(drop)
}

fn check_in_use(control: &Control, group: u16, replica: &str) -> Result<(), Refusal> {
    let is_leaving = control.leaving.borrow().get(&group).is_some_and(|addr| addr == replica);
    if is_leaving || control.maintained.borrow().contains_key(replica) {
        Err(Refusal::new(format!(
            "{replica} is in maintenance and may be stopped: restart it first"
        )))
    } else {
        Ok(())
    }
}

/// Promotes a replica. Unless the promotion is planned, the writes that the replica has not received may be lost.
pub(crate) async fn promote(
    control: &Control,
    group: u16,
    replica: &str,
    cause: Cause,
) -> Result<Promoted> {
    let begun = |product: &Product| {
        if cause == Cause::Planned {
            check_in_use(control, group, replica)?;
        }
        begin_promotion(product, group, replica, cause)
    };
    control.change_one(begun).await?;
    let promoting = Promoting::note(control, group);
    let promoted = match begin(control, group, replica, cause).await {
        Ok(promoted) => finish(control, group).await.map(|()| promoted),
        Err(error) => abort(control, group).await.and(Err(error)),
    };
    // ORDER: the guard is dropped before the update. The next promotion of the group may begin
    // during the update, and a later drop would remove the note of that request.
    drop(promoting);
    update_proxies(control, group).await;
    promoted
}

/// After a promotion: proxies read from the replicas of the new primary, or use the old one again. Those that do not
/// answer are updated later.
async fn update_proxies(control: &Control, group: u16) {
    if state_of(control, group) == PromotingState::Nothing
        && let Err(error) = control.fill_group(group).await
    {
        warn!(
            control.log,
            "a promotion is over, but a proxy does not know it yet";
            "group" => group,
            "error" => %error
        );
    }
}

/// Completes a promotion. If the replica does not accept its role, the old primary stays.
async fn finish(control: &Control, group: u16) -> Result<()> {
    let completed = complete(control, group).await;
    match completed {
        Err(error) if state_of(control, group) == PromotingState::Prepared => {
            give_back(control, group).await.and(Err(error))
        }
        other => other,
    }
}

/// Undoes a prepared promotion, so that the old primary stays. The replica may still turn into a primary when
/// it answers again. But no proxy uses it, and it is then made to follow the old primary.
async fn give_back(control: &Control, group: u16) -> Result<()> {
    let old = control.primary(group).unwrap_or_default();
    let accepted = control.histories.of(group).run_id;
    let is_parked = |state: &ServerState| state.run_id == accepted && state.follows(PARKED);
    if control.servers.last_state(&old).as_ref().is_some_and(is_parked) {
        // The error is ignored, because `roles.rs` then sets the role again.
        let _ = control.servers.set_role(&old, NewRole::Primary, is_parked).await;
    }
    control.change_if(|product| undo_promotion(product, group)).await.map(drop)
}

/// The replica that a group promotes.
fn promoted_replica(control: &Control, group: u16) -> String {
    let place = control.read(|product| usize::try_from(product.group(group)?.promoting.index).ok());
    place.and_then(|place| control.servers_of(group).into_iter().nth(place)).unwrap_or_default()
}

async fn abort(control: &Control, group: u16) -> Result<()> {
    control.change_if(|product| abort_promotion(product, group)).await.map(drop)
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

/// Completes or aborts an open promotion, depending on its state. After an error, it is tried again later.
async fn finish_promotion(control: &Control, group: u16, promoting: Promoting<'_>) {
    let done = match state_of(control, group) {
        PromotingState::Nothing => Ok(()),
        PromotingState::Preparing => {
            let replica = promoted_replica(control, group);
            let text = format!(
                "group {group} keeps its primary: the previous dashboard had only begun to \
                 promote {replica}"
            );
            control.report(text).await;
            abort(control, group).await
        }
        PromotingState::Prepared => finish_prepared(control, group).await,
        PromotingState::Finished => finish(control, group).await,
    };
    if let Err(error) = done {
        warn!(
            control.log,
            "a promotion makes no progress, trying again";
            "group" => group,
            "error" => %error
        );
    }
    if state_of(control, group) != PromotingState::Nothing {
        return sleep(RETRY_DELAY).await;
    }
    drop(promoting);
    update_proxies(control, group).await;
}

/// Continues a prepared promotion. The earlier leader has either changed the role of the replica already, or
/// has not waited for it.
async fn finish_prepared(control: &Control, group: u16) -> Result<()> {
    let replica = promoted_replica(control, group);
    let role = control.servers.role(&replica).await;
    // INVARIANT F-8. Without a stored record of a loss, the promotion counts as planned, and so has
    // to wait for the last writes of the primary.
    let is_planned = !control.losses.has_pending_record(group);
    if !role.is_ok_and(|role| role.primary.is_none())
        && let Err(error) = catch_up(control, group, &replica, is_planned).await
    {
        return give_back(control, group).await.and(Err(error));
    }
    finish(control, group).await
}

/// Holds the requests of the group and waits for the replica. Afterwards the promotion cannot be undone.
async fn begin(control: &Control, group: u16, replica: &str, cause: Cause) -> Result<Promoted> {
    let old = control.primary(group).unwrap_or_default();
    let is_alive = cause == Cause::Planned;
    if is_alive {
        let offsets = control.servers.offsets(&old, replica).await?;
        if offsets.is_none() {
            let text = format!(
                "{replica} does not replicate {old}, or its first synchronization has not \
                 finished: look at its state, and synchronize it if it has none"
            );
            return Err(Refusal::new(text).into());
        }
    }
    let state = control.servers.state(replica).await?;
    let heir = heir(control, group, replica, &state, cause)?;
    histories::update(control, group, |lineage| lineage.heir = Some(heir)).await?;
    losses::begin(control, group, (replica, &state), cause).await?;
    sentinels::release(control, group).await?;
    let slots = control.slots_of_group(group);
    let (new, before) = control.read(|product| {
        Ok::<_, Refusal>((
            vec![continue_promotion(product, group)?],
            product.group(group).cloned().map(ProductChange::Group).into_iter().collect::<Vec<_>>(),
        ))
    })?;
    control.lock(&slots, &new, &before, cause.cut_off_after()).await?;
    catch_up(control, group, replica, is_alive).await
}

/// What the promotion of a replica with this answer means for the data of the other servers.
fn heir(
    control: &Control,
    group: u16,
    addr: &str,
    state: &ServerState,
    cause: Cause,
) -> Result<Heir, Refusal> {
    let Some(compared) = &control.comparison(group) else {
        return Err(Refusal::new(format!("group {group} has no server")));
    };
    let is_member =
        control.read(|product| product.durability().has_member(group, addr, &state.run_id));
    let recents = &control.servers.recents();
    Succession { compared, recents, addr, state, cause, is_member }.heir()
}

/// Whether a dead primary has returned with its data. Then nothing needs to be lost.
async fn has_returned(control: &Control, group: u16, old: &str) -> bool {
    let before = control.histories.of(group);
    if before.heir.is_some_and(|heir| heir.is_forced)
        || !control.servers.silent(&[old.to_owned()], LAST_LOOK).await.is_empty()
    {
        return false;
    }
    // The primary has answered PING. If it does not answer INFO, it is only busy, so `Silent`
    // counts as returned below.
    let _ = control.servers.info(old).await;
    let compared = control.comparison(group);
    compared.is_some_and(|one| match one.primary {
        PrimaryState::Serving => one.lineage.loss == before.loss,
        PrimaryState::Silent | PrimaryState::Unasked => true,
        PrimaryState::Demoted(_) | PrimaryState::Undecided | PrimaryState::Lost => false,
    })
}

/// Makes a replica a primary, if it still is the server that was chosen. After a late reply, its role decides.
async fn make_primary(control: &Control, group: u16, new: &str) -> Result<()> {
    let heir = control.histories.of(group).heir.filter(|heir| heir.addr == new);
    let is_heir = |state: &ServerState| heir.as_ref().is_none_or(|heir| heir.is_unchanged(state));
    let Err(error) = control.servers.set_role(new, NewRole::Primary, is_heir).await else {
        return Ok(());
    };
    let is_done =
        control.servers.state(new).await.is_ok_and(|state| state.link.is_none() && is_heir(&state));
    if is_done { Ok(()) } else { Err(error.into()) }
}

/// Waits until a replica has all writes of the primary. All proxies hold the requests for the group.
async fn catch_up(
    control: &Control,
    group: u16,
    replica: &str,
    is_alive: bool,
) -> Result<Promoted> {
    let old = control.primary(group).unwrap_or_default();
    end_arrivals(control, group).await?;
    if !is_alive && !has_returned(control, group, &old).await {
        warn!(
            control.log,
            "promoting a replica without its primary: writes that it has not received are lost";
            "group" => group,
            "primary" => &old,
            "replica" => replica
        );
        return Ok(Promoted::WithoutPrimary);
    }
    end_departures(control, group).await?;
    let deadline = Instant::now() + control.settings.promotion_timeout;
    loop {
        let offsets = control.servers.offsets(&old, replica).await?;
        match offsets {
            Some((primary, replica)) if replica >= primary => {
                check_keys(control, group)?;
                losses::discard(control, group).await?;
                break;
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
    if is_alive && control.is_durable() {
        // The replica has all writes of clients already. What it lacks after that time was not
        // written by a client, so a failure here is only a warning.
        let ended = timeout(LAST_BYTES_TIMEOUT, end_stream(control, group, &old, replica)).await;
        if let Err(error) = ended.unwrap_or(Err(StreamError::Late)) {
            warn!(
                control.log,
                "the stream of the old primary has not ended, so the replicas may need a snapshot";
                "group" => group,
                "primary" => &old,
                "error" => %error
            );
        }
    }
    Ok(Promoted::Complete)
}

/// Why a replica may lack the end of the stream of the old primary.
#[derive(Debug, Error)]
enum StreamError {
    #[error(transparent)]
    NotParked(RoleError),
    #[error(transparent)]
    UnknownOffset(#[from] StateError),
    #[error("timed out")]
    Late,
}

/// Parks the old primary, and waits until the replica has the end of its stream.
///
/// Otherwise that stream continues without clients, by PING or an expired key. The other members would then be ahead of the new
/// primary, and need a snapshot. Meanwhile none of them could confirm a write.
async fn end_stream(
    control: &Control,
    group: u16,
    old: &str,
    replica: &str,
) -> Result<(), StreamError> {
    let accepted = control.histories.of(group).run_id;
    let is_accepted = |state: &ServerState| state.run_id == accepted && state.link.is_none();
    // The old primary may be parked after an error, too. So the wait for the offsets comes first,
    // and the error is returned afterwards.
    let parked = control.servers.set_role(old, NewRole::Parked, is_accepted).await;
    while control.servers.offsets(old, replica).await?.is_some_and(|(end, reached)| reached < end) {
        sleep(OFFSET_PAUSE).await;
    }
    parked.map(drop).map_err(StreamError::NotParked)
}

/// Fails if the promoted replica lacks keys. Now that the offsets are equal, no write explains a difference.
fn check_keys(control: &Control, group: u16) -> Result<(), Refusal> {
    let addr = promoted_replica(control, group);
    let compared = control.comparison(group);
    if compared.is_some_and(|one| one.lineage.is_incomplete(&addr)) {
        Err(Refusal::new(format!(
            "{addr} has the offset of its primary, but lacks keys or has refused commands: see \
             `status`"
        )))
    } else {
        Ok(())
    }
}

/// Changes the roles, and sends the requests of the group to its new primary.
async fn complete(control: &Control, group: u16) -> Result<()> {
    if state_of(control, group) == PromotingState::Prepared {
        let new = promoted_replica(control, group);
        make_primary(control, group, &new).await?;
        let is_failover = control.losses.has_pending_record(group);
        let switched = |product: &Product| {
            let left = is_failover.then(|| product.without_last_partner(group, &new)).flatten();
            Ok(Vec::from_iter([continue_promotion(product, group)?].into_iter().chain(left)))
        };
        control.change(switched).await?;
        info!(control.log, "a replica was promoted"; "group" => group, "primary" => new);
        if !is_failover {
            // ORDER: all proxies subscribe on the new primary before any of them publishes there. A proxy
            // that does not answer is reported by the next update.
            let _ = timeout(SUBSCRIPTION_TIMEOUT, control.send_settings()).await;
        }
    }
    source_users::admit_new_primary(control, group).await;
    // ORDER: requests do not wait for the report, and a proxy that does not answer does not prevent it.
    let slots = control.slots_of_group(group);
    let (filled, reported) = tokio::join!(control.fill(&slots), losses::report(control, group));
    filled.and(reported)?;
    control.change_one(|product| continue_promotion(product, group)).await?;
    let new = control.primary(group).unwrap_or_default();
    control.report(format!("group {group} has the new primary {new}")).await;
    Ok(())
}
