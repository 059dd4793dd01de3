//! The orders that change roles: `promote`, `synchronize` and `add-replica`, with their risks.

use std::time::Duration;

use coordinator::codis3::SyncState;
use tokio::time::{sleep, timeout};

use crate::clients::servers::NewRole;
use crate::control::guard::{self, Consent};
use crate::control::{Control, histories};
use crate::error::Result;
use crate::operations::promotions::{self, Promoted};
use crate::order::OrderResult;
use crate::product::{
    Cause, Comparison, PrimaryState, Product, Refusal, ReplicaState, ServerState, Standing,
    begin_promotion, is_clearly_more, slot_set, slots_at_risk,
};

/// How long a planned promotion waits for the other servers to follow. A wrong role that remains is a problem in `status`.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(3);

/// A group after a new look at its servers.
struct Look {
    id: u16,
    primary: String,
    compared: Comparison,
}

impl Look {
    async fn at(control: &Control, id: u16) -> Result<Self> {
        control.read(|product| product.existing_group(id).map(drop))?;
        let servers = control.servers_of(id);
        // All servers are asked, also those that `histories::refresh` would skip after a timeout:
        // they may have returned since.
        control.servers.refresh(servers.clone()).await;
        let found = control.comparison(id).zip(servers.into_iter().next());
        let (compared, primary) =
            found.ok_or_else(|| Refusal::new(format!("group {id} has no server")))?;
        Ok(Self { id, primary, compared })
    }

    fn verdict(&self, addr: &str) -> Option<&ReplicaState> {
        self.compared.replicas.iter().find(|(one, _)| one == addr).map(|(_, verdict)| verdict)
    }
}

fn keys_of(control: &Control, addr: &str) -> u64 {
    control.servers.last_state(addr).map_or(0, |state| state.keys)
}

/// Whether a server cannot load the snapshots of another one.
fn is_older(control: &Control, addr: &str, other: &str) -> bool {
    control
        .servers
        .last_state(addr)
        .zip(control.servers.last_state(other))
        .is_some_and(|(own, other)| !own.format.reads(other.format))
}

/// Checks that the data of a new server may be replaced by that of a group.
pub(crate) async fn check_replica(
    control: &Control,
    group: u16,
    addr: &str,
    consent: Consent,
) -> Result<()> {
    let primary = control.read(|product| {
        product.existing_group(group).map(|_| product.primary(group).map(str::to_owned))
    })?;
    let Some(primary) = primary else { return Ok(()) };
    let state = control.servers.state(addr).await?;
    if !state.is_linked() {
        control.servers.check_port(addr).await?;
    }
    if control
        .servers
        .state(&primary)
        .await
        .is_ok_and(|one| !state.replicates(&primary, &one) && !state.can_follow(&one))
    {
        return guard::require(consent, too_old(addr, &primary, state.keys));
    }
    let coverage = control.histories.of(group).coverage(&state);
    let is_copy =
        coverage.is_some_and(|coverage| !coverage.has_diverged && !coverage.has_own_writes);
    // A connected replica of another group only has keys that its primary keeps, so moving it to
    // this group loses none.
    let follows_member = control.read(|product| {
        let mut primaries = product.groups().filter_map(|group| product.primary(group.id));
        primaries.any(|primary| state.follows(primary))
    });
    if is_copy || (state.is_linked() && follows_member) || (state.keys == 0 && !state.is_loading) {
        return Ok(());
    }
    guard::require(
        consent,
        format!("{addr} has {} keys that it deletes as a replica of group {group}", state.keys),
    )
}

fn too_old(addr: &str, primary: &str, keys: u64) -> String {
    format!(
        "{addr} is older than {primary}: as its replica, it would delete its {keys} keys, and \
         probably fail to load the new ones"
    )
}

/// Lets a server follow the primary of its group. Its data may be replaced.
pub(crate) async fn release(control: &Control, addr: &str) -> Result<()> {
    let id = group_of(control, addr)?;
    histories::update(control, id, |lineage| {
        if lineage.primary != addr {
            lineage.set_standing(addr, Standing::Released);
        }
    })
    .await?;
    request(control, addr).await
}

/// Makes a connected replica load a snapshot. With a replication id of its own, it cannot continue without one.
pub(super) async fn refill(control: &Control, addr: &str) -> Result<()> {
    let detached = control.servers.set_role(addr, NewRole::Primary, ServerState::is_linked);
    detached.await?;
    release(control, addr).await
}

/// Requests the synchronization of a replica.
pub(crate) async fn request(control: &Control, addr: &str) -> Result<()> {
    let requested = |product: &Product| {
        let mut servers = product
            .group_of_server(addr)
            .into_iter()
            .flat_map(|group| group.servers.iter().skip(1));
        let is_needed =
            servers.any(|one| one.addr == addr && one.action.state != SyncState::Pending);
        is_needed.then(|| product.request_sync(addr)).into_iter().collect()
    };
    control.change(requested).await.map(drop)
}

fn group_of(control: &Control, addr: &str) -> Result<u16, Refusal> {
    let id = control.read(|product| product.group_of_server(addr).map(|group| group.id));
    id.ok_or_else(|| Refusal::new(format!("no group has the server {addr}")))
}

/// Executes the order that a server gets the role that the product has for it.
pub(crate) async fn synchronize(control: &Control, addr: &str, consent: Consent) -> Result<()> {
    let look = Look::at(control, group_of(control, addr)?).await?;
    if addr == look.primary || look.compared.primary == PrimaryState::Lost {
        return keep_primary(control, &look, consent).await;
    }
    let keys = keys_of(control, addr);
    let primary = &look.primary;
    let risk = match look.verdict(addr) {
        Some(ReplicaState::Twin(other)) => {
            return Err(Refusal::new(format!("{addr} is the same server as {other}")).into());
        }
        Some(ReplicaState::TooOld) => too_old(addr, primary, keys),
        Some(ReplicaState::OnlyCopy) => {
            format!(
                "{addr} has {keys} keys and may be their only copy: it deletes them as a replica \
                 of {primary}, which has {} keys",
                keys_of(control, primary)
            )
        }
        Some(ReplicaState::Incomplete | ReplicaState::Refusing) => {
            if is_older(control, addr, primary) {
                guard::require(consent, too_old(addr, primary, keys))?;
            }
            return refill(control, addr).await;
        }
        // No confirmation is needed here, because the data is not released: the loop in `roles.rs`
        // applies the guard when the server and its primary answer.
        _ => {
            histories::update(control, look.id, |_| {}).await?;
            return request(control, addr).await;
        }
    };
    guard::require(consent, risk)?;
    release(control, addr).await
}

/// Gives the role of a primary to the server that the product lists as the primary, with the data that it
/// has.
async fn keep_primary(control: &Control, look: &Look, consent: Consent) -> Result<()> {
    let id = look.id;
    let addr = &look.primary;
    let state = control.servers.state(addr).await?;
    if look.compared.primary == PrimaryState::Lost {
        let others: Vec<&String> = look
            .compared
            .replicas
            .iter()
            .map(|(other, _)| other)
            .filter(|other| control.servers.last_state(other).is_some())
            .collect();
        let copies = others.iter().map(|other| match keys_of(control, other) {
            0 => format!("{other} would get these"),
            keys => format!("{other} would delete its {keys} keys"),
        });
        let copies = copies.collect::<Vec<_>>().join(", ");
        guard::require(
            consent,
            format!(
                "the primary {addr} has {} keys, and may lack writes. As its replica, {copies}",
                state.keys
            ),
        )?;
        histories::update(control, id, |lineage| {
            for other in others {
                lineage.set_standing(other, Standing::Released);
            }
        })
        .await?;
    }
    if state.link.is_some() {
        let is_same = |now: &ServerState| now.run_id == state.run_id;
        control.servers.set_role(addr, NewRole::Primary, is_same).await?;
    }
    histories::update(control, id, |_| {}).await
}

/// Executes the order that a server becomes the primary of its group.
pub(crate) async fn promote(
    control: &Control,
    group: u16,
    addr: &str,
    consent: Consent,
) -> Result<OrderResult> {
    let look = Look::at(control, group).await?;
    let primary = &look.compared.primary;
    let old = &look.primary;
    if addr == old && matches!(primary, PrimaryState::Demoted(_) | PrimaryState::Lost) {
        return keep_primary(control, &look, consent).await.map(|()| OrderResult::Done);
    }
    let is_serving = *primary == PrimaryState::Serving;
    // A move into the group waits for the choice between its two copies, so that choice must not
    // wait for the move, as a planned promotion does. A move out of the group ends by itself.
    let is_choice = look.verdict(addr) == Some(&ReplicaState::OnlyCopy)
        && !control.read(|product| product.sends_keys(group));
    let checked = if is_serving && !is_choice { Cause::Planned } else { Cause::Forced };
    control.read(|product| begin_promotion(product, group, addr, checked))?;
    if is_serving
        && !matches!(
            look.verdict(addr),
            Some(ReplicaState::OnlyCopy | ReplicaState::Incomplete | ReplicaState::Refusing)
        )
    {
        let is_older = is_older(control, old, addr);
        promotions::promote_planned(control, group, addr, consent).await?;
        let is_late = timeout(FOLLOW_TIMEOUT, await_followers(control, group)).await.is_err()
            || !control.may_act();
        return Ok(if is_older {
            OrderResult::Text(format!(
                "{addr} is the new primary. {old} cannot load its snapshots: upgrade or replace it"
            ))
        } else if is_late {
            OrderResult::Text(format!(
                "{addr} is the new primary. Not all other servers are known to follow it yet: \
                 see `status`"
            ))
        } else {
            OrderResult::Done
        });
    }
    let state = control.servers.state(addr).await?;
    let mut risks = risks(control, &look, addr, &state);
    let is_member =
        control.read(|product| product.durability().has_member(group, addr, &state.run_id));
    risks.extend(
        (is_member == Some(false))
            .then(|| format!("{addr} is not in sync, so it may lack acknowledged writes")),
    );
    let cause = match (risks.is_empty(), primary) {
        (true, PrimaryState::Demoted(Some(other))) if other == addr => Cause::Swapped,
        (true, _) => Cause::Lost,
        (false, _) => guard::require(consent, risks.join("; ")).map(|()| Cause::Forced)?,
    };
    let loss = if !risks.is_empty() {
        format!("As confirmed: {}", risks.join("; "))
    } else if is_member.is_some() {
        "It was in sync, so no acknowledged write is lost".to_owned()
    } else {
        format!(
            "The old one did not answer as a primary: writes that it had not sent to \
             {addr} are lost"
        )
    };
    Ok(match promotions::promote(control, group, addr, cause).await? {
        Promoted::WithoutPrimary if cause != Cause::Swapped => {
            OrderResult::Text(format!("{addr} is the new primary. {loss}"))
        }
        _ => OrderResult::Done,
    })
}

/// Waits until the servers of a group have their roles. Only then can the dashboard stop without leaving two primaries.
async fn await_followers(control: &Control, group: u16) {
    let has_wrong_role = |compared: Comparison| {
        compared.replicas.iter().any(|(_, verdict)| matches!(verdict, ReplicaState::Astray(_)))
    };
    loop {
        histories::refresh(control, group).await;
        let compared = control.comparison(group);
        if !control.may_act() || !compared.is_some_and(has_wrong_role) {
            return;
        }
        sleep(super::MERGE_TIME).await;
    }
}

/// What the promotion of a server loses, besides the last writes of a dead primary.
fn risks(control: &Control, look: &Look, addr: &str, state: &ServerState) -> Vec<String> {
    let Look { id, primary, compared } = look;
    let coverage = compared.coverages.get(addr);
    let keys = state.keys;
    let best = compared
        .candidate
        .as_ref()
        .ok()
        .filter(|best| best.addr != addr && !compared.current.contains(addr));
    let is_copy = compared.lineage.server(addr).standing == Standing::Copy
        && (!state.is_linked() || state.follows(primary));
    let is_followed = compared.primary == PrimaryState::Demoted(Some(addr.to_owned()));
    let own = match (coverage, best) {
        _ if is_followed => None,
        _ if state.is_loading => Some(format!("{addr} has not loaded its data yet")),
        (None, _) if keys == 0 => Some(format!(
            "{addr} has never received the data of its primary: it would serve an empty group"
        )),
        (None, _) if !is_copy => Some(format!(
            "the {keys} keys of {addr} may not come from the primary {primary}: the group would \
             lose its own"
        )),
        (Some(coverage), _) if coverage.has_diverged => Some(format!(
            "{addr} does not follow the primary yet, so its data is outdated: it has {keys} keys \
             of an earlier primary"
        )),
        (_, Some(best)) => Some(format!(
            "{addr} has {keys} keys, but {} has newer data, with {} keys",
            best.addr,
            keys_of(control, &best.addr)
        )),
        _ => shortfall(control, look, addr, keys),
    };
    let old_keys = control
        .servers
        .last_state(primary)
        .filter(|old| !old.is_loading || compared.primary == PrimaryState::Serving)
        .map_or(0, |old| old.keys);
    let has_more = coverage.is_none_or(|own| {
        compared
            .coverages
            .get(primary)
            .is_none_or(|old| old.offset > own.offset || old.has_own_writes)
    });
    let is_primary = control.servers.last_state(primary).is_some_and(|old| old.link.is_none());
    let hidden = (old_keys > 0
        && !is_followed
        && (is_primary || (has_more && compared.primary != PrimaryState::Lost)))
        .then(|| {
            format!(
                "the primary {primary} answers and has {old_keys} keys: the writes that {addr} \
                 lacks would be lost"
            )
        });
    let slots = control.read(|product| slots_at_risk(product, *id));
    let moved = (!slots.is_empty()).then(|| {
        format!(
            "slots {} migrate from group {id}: {addr} may have outdated copies of keys that have \
             moved, which would replace newer ones",
            slot_set(&slots)
        )
    });
    let is_other_copy = look.verdict(addr) == Some(&ReplicaState::OnlyCopy);
    let arrived =
        (is_other_copy && control.read(|product| product.receives_keys(*id))).then(|| {
            format!(
                "slots migrate to group {id}: each key that a client has used since {addr} stopped \
             following is only on {primary}, and would be lost however old it is"
            )
        });
    let restored = compared.lineage.restores_until.map(|_| {
        format!("an operator restores {primary} from a file: clients would not get these keys")
    });
    let refused = compared
        .lineage
        .has_refused(addr)
        .then(|| format!("{addr} has refused commands of its primary, and lacks their writes"));
    [own, refused, hidden, moved, arrived, restored].into_iter().flatten().collect()
}

/// What a replica is known to lack, by the last answers of its primary.
fn shortfall(control: &Control, look: &Look, addr: &str, keys: u64) -> Option<String> {
    let lineage = &look.compared.lineage;
    let recents = control.servers.recents();
    let last = recents.of(&lineage.primary, &lineage.run_id);
    let lag = last
        .zip(look.compared.coverages.get(addr))
        .filter(|(last, own)| last.is_behind(own.offset) == Some(true));
    let is_current = look.compared.current.contains(addr);
    // The stored number can be twice the real one, so without a recent answer only less than half
    // of it counts as fewer.
    let has_fewer = last.map_or(keys < lineage.keys / 2, |last| is_clearly_more(last.keys, keys));
    let known = lineage.server(addr);
    let age = match lag {
        Some((last, own)) => {
            format!("lacks the writes of at least {} seconds", last.loss(own.offset).ms / 1000)
        }
        None if known.is_behind && !is_current => "was behind for an unknown time".to_owned(),
        None if (has_fewer && !is_current) || known.lacks_keys => "lacks keys".to_owned(),
        None => return None,
    };
    let before =
        last.map_or_else(|| format!("about {}", lineage.keys), |last| last.keys.to_string());
    Some(format!("{addr} {age}: it has {keys} keys, and the primary {} had {before}", look.primary))
}
