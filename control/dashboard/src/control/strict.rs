//! Refuses planned steps after which the mode `strict` would refuse the writes of clients.

use std::time::Duration;

use routing::durability::{DurabilityMode, RunIds};
use tokio::time::timeout;

use crate::control::Control;
use crate::product::Refusal;

/// The time for a member to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for a replica that has just caught up to join its set.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

fn is_strict(control: &Control) -> bool {
    control.read(|product| product.durability().mode == DurabilityMode::Strict)
}

/// The in-sync set of a group, if the mode is `strict` and the group has or receives slots.
fn needed_members(control: &Control, group: u16) -> Option<RunIds> {
    let is_needed =
        is_strict(control) && control.read(|product| product.used_groups().contains(&group));
    is_needed.then(|| control.read(|product| product.durability().set_of(group).members))
}

/// Refuses to take a server out of use if its group would then have no in-sync replica.
pub(crate) async fn check_spare(control: &Control, group: u16, addr: &str) -> Result<(), Refusal> {
    let members = needed_members(control, group)
        .filter(|members| members.len() > 1 && members.contains_key(addr));
    let Some(members) = members else { return Ok(()) };
    let mut others = Vec::from_iter(members.into_keys());
    // A member that has just died is still in the set, so only those that answer count. If `addr`
    // itself is silent, the others are not checked.
    let silent = control.servers.silent(&others, ANSWER_TIMEOUT).await;
    others.retain(|other| {
        other != addr && (silent.contains_key(addr) || !silent.contains_key(other))
    });
    // The set includes the primary, so a replica is only left with two members.
    if others.len() > 1 {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "without {addr}, group {group} has no in-sync replica, and its writes are refused: add \
         a replica, or run `durability on` first"
    )))
}

/// Refuses a planned promotion of a replica that does not join the in-sync set in time. The set of a new
/// primary that was no member begins without replicas.
pub(crate) async fn check_successor(
    control: &Control,
    group: u16,
    addr: &str,
) -> Result<(), Refusal> {
    let joined = async {
        while needed_members(control, group)
            .is_some_and(|members| members.len() > 1 && !members.contains_key(addr))
        {
            control.changed.notified().await;
        }
    };
    if timeout(JOIN_TIMEOUT, joined).await.is_ok() {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "{addr} is not in sync, so writes would be refused after its promotion: wait until it \
         is, or run `durability on` first"
    )))
}

/// Refuses a target without an in-sync replica, before keys move one by one. From then on, the target takes
/// the writes of the moving slots.
pub(crate) fn check_target(control: &Control, group: u16) -> Result<(), Refusal> {
    if !is_strict(control) {
        return Ok(());
    }
    let awaited = control.read(|product| product.awaited(group));
    if awaited.is_none_or(|awaited| awaited.is_protected) {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "group {group} has no in-sync replica, so it would refuse the writes of these slots: \
         they move when it has one"
    )))
}
