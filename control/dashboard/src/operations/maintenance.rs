//! Maintenance of servers: a server is taken out of use, restarted by an operator, and used again.
//!
//! ```text
//! primary ──► a replica is promoted ──► replica without reads ──► stored ── it restarts ──► it follows its primary again
//! ```
//!
//! *Stored* means that the server is in the stored list of servers in maintenance, with its
//! `run_id`. A restart is recognized by a new `run_id`. The next leader continues with that list.

use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::Group;
use slog::info;
use tokio::time::{Instant, sleep};

use crate::clients::store::Document;
use crate::control::guard::Consent;
use crate::control::notes::Maintained;
use crate::control::{Control, histories, strict};
use crate::error::{DashboardError, Result};
use crate::events::now;
use crate::operations::{groups, promotions};
use crate::order::OrderResult;
use crate::product::{Cause, Comparison, PrimaryState, Refusal, ReplicaState, check_migrations};

/// How long the other servers may take to follow a new primary.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(40);
/// The pause between two checks whether the servers follow a new primary.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// For how long a restore is expected.
const RESTORE_SECONDS: u64 = 3600;
/// How often the servers are looked at.
const PERIOD: Duration = Duration::from_secs(1);

/// Notes that a request takes a server out of use. Meanwhile no other server of its group can enter
/// maintenance, and the server is not promoted.
struct Leaving<'c>(&'c Control, u16);

impl<'c> Leaving<'c> {
    fn note(control: &'c Control, group: &Group, addr: &str) -> Result<Self, Refusal> {
        let id = group.id;
        if let Some(other) = other_in_maintenance(control, group, addr) {
            return Err(Refusal::new(format!(
                "{addr} cannot be stopped now: {other} of group {id} is in maintenance; restart \
                 it first, or remove it from the group"
            )));
        }
        if let Some(other) = control.leaving.borrow().get(&id) {
            return Err(Refusal::new(format!(
                "{addr} cannot be stopped now: another request begins the maintenance of {other} \
                 in group {id}"
            )));
        }
        control.leaving.borrow_mut().insert(id, addr.to_owned());
        Ok(Self(control, id))
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.0.leaving.borrow_mut().remove(&self.1);
    }
}

/// Takes a server out of use. Returns what the operator can do now.
pub(crate) async fn begin(control: &Control, addr: &str) -> Result<String> {
    let group = control.read(|product| product.group_of_server(addr).cloned());
    let group = group.ok_or_else(|| Refusal::new(format!("no group has the server {addr}")))?;
    strict::check_spare(control, group.id, addr).await?;
    let _leaving = Leaving::note(control, &group, addr)?;
    // ORDER: this empty change waits for a promotion that is being stored. Later promotions see that the
    // server is leaving.
    control.change(|product| product.idle_group(group.id).map(|_| Vec::new())).await?;
    let info = control.servers.info(addr).await;
    let info = info.map_err(|error| DashboardError::Server(format!("{addr}: {error}")))?;
    histories::refresh(control, group.id).await;
    check_other_copy(control, group.id, addr)?;
    if control.primary(group.id).as_deref() == Some(addr) {
        let compared = control.comparison(group.id);
        let has_spare = compared
            .as_ref()
            .is_some_and(|one| one.current.iter().filter(|other| *other != addr).count() > 1);
        let replica = match compared {
            Some(one) => one.candidate.map_err(|reason| reason.to_string()),
            None => Err("it was removed".to_owned()),
        };
        let replica = replica.map_err(|reason| {
            Refusal::new(format!("{addr} is the primary of group {}: {reason}", group.id))
        })?;
        promotions::promote_planned(control, group.id, &replica.addr, Consent::Missing).await?;
        let deadline = Instant::now() + FOLLOW_TIMEOUT;
        wait_for_role(control, group.id, addr, deadline).await?;
        // The PINGs of a primary advance the offsets of its replicas. A replica that has got one
        // more than the new primary is ahead of it, and needs a snapshot. So the order waits until
        // another replica is current again, before the server may be stopped.
        while has_spare
            && Instant::now() < deadline
            && !has_other_replica(control, group.id, addr).await
        {
            sleep(LOOK_PAUSE).await;
        }
    }
    let serves_reads = control.read(|product| product.serves_reads(addr));
    if serves_reads {
        groups::set_replica_reads(control, Some(group.id), Some(addr), false).await?;
    }
    // A failover may have begun meanwhile.
    control.read(|product| product.idle_group(group.id).map(drop))?;
    if control.primary(group.id).as_deref() == Some(addr) {
        return Err(
            Refusal::new(format!("{addr} has just become a primary: repeat the request")).into()
        );
    }
    let run_id = info.get("run_id").cloned().unwrap_or_default();
    // If the request is repeated, the first one has already turned the reads off.
    let known = control.maintained.borrow().get(addr).map(|known| known.serves_reads);
    let serves_reads = serves_reads || known.unwrap_or_default();
    control.maintained.borrow_mut().insert(addr.to_owned(), Maintained { run_id, serves_reads });
    control.store_document(Document::Maintenance, &control.maintained).await?;
    let warning = if has_other_replica(control, group.id, addr).await {
        String::new()
    } else {
        format!(". Warning: until then, group {} has no replica that can take over", group.id)
    };
    Ok(format!(
        "{addr} can be stopped now: no proxy uses it. When it has restarted, it follows its \
         primary again{warning}"
    ))
}

/// Fails unless the primary is known to have the keys of a server.
fn check_other_copy(control: &Control, group: u16, addr: &str) -> Result<(), Refusal> {
    let has_keys = control.servers.last_state(addr).is_none_or(|state| state.keys > 0);
    let is_only_copy = |one: Comparison| {
        let is_replica = one.replicas.iter().any(|(other, _)| other == addr);
        one.primary == PrimaryState::Lost
            || (one.primary != PrimaryState::Serving && is_replica && has_keys)
            || one.replicas.contains(&(addr.to_owned(), ReplicaState::OnlyCopy))
    };
    if control.comparison(group).is_some_and(is_only_copy) {
        Err(Refusal::new(format!(
            "{addr} may have the only copy of some keys: solve the problem of group {group} first"
        )))
    } else {
        Ok(())
    }
}

/// Announces or cancels a restore from a file. The next process of the primary that has keys is then
/// accepted, whatever data it lacks. No replica takes over until then.
pub(crate) async fn expect_restore(
    control: &Control,
    group: u16,
    is_expected: bool,
) -> Result<OrderResult> {
    let addr = control.primary(group);
    let addr = addr.ok_or_else(|| Refusal::new(format!("group {group} has no server")))?;
    if !is_expected {
        return histories::update(control, group, |history| history.restores_until = None)
            .await
            .map(|()| OrderResult::Done);
    }
    if let Some(obstacle) = crate::operations::sentinels::failover_obstacle(control) {
        return Err(Refusal::new(obstacle.to_string()).into());
    }
    control.read(|product| {
        product.idle_group(group).and_then(|_| check_migrations(product, group, Cause::Planned))
    })?;
    histories::update(control, group, |history| {
        history.restores_until = Some(now() + RESTORE_SECONDS);
    })
    .await?;
    Ok(OrderResult::Text(format!(
        "restart {addr} from its file within an hour. Its replicas keep their keys until you \
         synchronize them"
    )))
}

/// Whether another replica of the group is up to date, and answers.
async fn has_other_replica(control: &Control, group: u16, addr: &str) -> bool {
    let current = control.comparison(group).map(|one| one.current).unwrap_or_default();
    // After a promotion, the synchronization of the replicas is still marked as pending. So the
    // comparison decides here, and not that mark.
    let replicas = control.servers_of(group).into_iter().skip(1);
    let others = Vec::from_iter(replicas.filter(|other| other != addr && current.contains(other)));
    control.servers.silent(&others, PERIOD).await.len() < others.len()
}

/// Another server of the group that is in maintenance. With two servers in maintenance, the group might have
/// no replica left.
fn other_in_maintenance(control: &Control, group: &Group, addr: &str) -> Option<String> {
    let maintained = control.maintained.borrow();
    let mut others = group.servers.iter().filter(|server| server.addr != addr);
    others.find(|server| maintained.contains_key(&server.addr)).map(|server| server.addr.clone())
}

/// Waits until the former primary follows the new one, or turns out to be unable to load its
/// snapshots.
async fn wait_for_role(control: &Control, group: u16, addr: &str, deadline: Instant) -> Result<()> {
    let is_settled = |(one, verdict): &(String, ReplicaState)| {
        one == addr
            && matches!(
                verdict,
                ReplicaState::Following
                    | ReplicaState::Refusing
                    | ReplicaState::Loading
                    | ReplicaState::TooOld
            )
    };
    let compared = || control.comparison(group);
    while !compared().is_some_and(|one| one.replicas.iter().any(is_settled)) {
        if Instant::now() >= deadline {
            let text = format!("{addr} does not follow the new primary yet: repeat the request");
            return Err(DashboardError::Unfinished(text));
        }
        sleep(LOOK_PAUSE).await;
    }
    Ok(())
}

/// Uses servers again after their restart.
pub(crate) async fn run(control: Rc<Control>) {
    loop {
        let restarted = control.maintained.borrow().clone().into_iter().find(|(addr, server)| {
            control.servers.last_state(addr).is_some_and(|state| state.run_id != server.run_id)
        });
        if let Some((addr, server)) = restarted {
            let error =
                use_again(&control, &addr, &server).await.err().map(|error| error.to_string());
            info!(control.log, "a server has restarted after its maintenance"; "server" => &addr,
                "error" => &error);
            control.maintained.borrow_mut().remove(&addr);
            control.save_document(Document::Maintenance, &control.maintained).await;
            control.report_result(format!("use {addr} again after its maintenance"), error).await;
        }
        sleep(PERIOD).await;
    }
}

async fn use_again(control: &Control, addr: &str, server: &Maintained) -> Result<()> {
    let Some(group) = control.read(|product| product.group_of_server(addr).cloned()) else {
        return Ok(());
    };
    // The server may have been promoted in the meantime. As the primary, it has nobody to follow.
    if group.servers.first().is_some_and(|first| first.addr != addr) {
        crate::operations::roles::request(control, addr).await?;
    }
    if server.serves_reads {
        groups::set_replica_reads(control, Some(group.id), Some(addr), true).await?;
    }
    Ok(())
}
