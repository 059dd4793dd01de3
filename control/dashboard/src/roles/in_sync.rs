//! Keeps the in-sync sets of a product with durable writes: docs/internals/decisions/0020-durable-writes.md.
//!
//! ```text
//! outside ── it keeps up ──► joining ── all proxies wait for it, and then it has the primary's offset ──► member
//!    ▲──────────────────────────┴──────── behind for `failover_after`, restarted, or synchronizing ───────────┘
//! ```
//!
//! Invariants:
//! I-3 a replica leaves in the store first, and on the proxies afterwards. None leaves while the primary does not answer.
//! I-4 a replica becomes a member only when all proxies wait for it, and it has all writes that were acknowledged before.
//!
//! Bounds: one change per [`PERIOD`] and group. [`watch`] waits for no proxy, so a silent proxy delays only joins.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::{Group, SyncState};
use routing::BackendAddr;
use routing::durability::{DurabilityMode, RunIds};
use tokio::time::{Instant, sleep, timeout};
use transfer::Confirmation;

use super::histories;
use crate::control::Control;
use crate::error::DashboardError;
use crate::events::{OWN_NAME, now};
use crate::problems::Problem;
use crate::product::durability::InSyncSet;
use crate::product::{
    Comparison, Mandate, PrimaryState, ProductChange, ServerState, Sight, is_promoting,
};

const PERIOD: Duration = Duration::from_millis(200);

/// The pause between two questions for the offset of a replica, and the time that it gets before the set is read again.
const OFFSET_PAUSE: Duration = Duration::from_millis(10);
const OFFSET_TIMEOUT: Duration = Duration::from_secs(1);

/// An offset of the primary that a replica has to reach next.
#[derive(Clone, Copy)]
struct Mark {
    offset: u64,
    seen: Instant,
    /// It has reached the one before in time.
    was_prompt: bool,
}

fn is_off(control: &Control) -> bool {
    control.read(|product| product.durability().mode.is_off())
}

/// Lets replicas leave, and begin to join, until it is aborted.
pub(crate) async fn watch(control: Rc<Control>) {
    let mut marks = BTreeMap::new();
    loop {
        while is_off(&control) {
            marks.clear();
            control.changed.notified().await;
        }
        let (mut earlier, mut changes) = (std::mem::take(&mut marks), Vec::new());
        for (id, compared) in histories::compare_groups(&control, |_| Some(Mandate::default())) {
            let group = control.read(|it| it.group(id).filter(|_| !is_promoting(it, id)).cloned());
            let Some(group) = group.filter(|_| compared.primary == PrimaryState::Serving) else {
                continue;
            };
            let own = marks.entry(id).or_insert(earlier.remove(&id).unwrap_or_default());
            let old = control.read(|product| product.durability().set_of(id));
            if let Some(new) =
                next_set(&control, &group, &compared, &old, own).filter(|new| *new != old)
            {
                changes.push((id, compared.lineage, old, new));
            }
        }
        for (id, lineage, old, new) in changes {
            // INVARIANT I-3: the last answer may be older than the end of the primary.
            if control
                .servers
                .state(&lineage.primary)
                .await
                .is_ok_and(|it| it.run_id == lineage.run_id)
            {
                store(&control, id, &lineage.primary, &old, new).await;
            }
        }
        sleep(PERIOD).await;
    }
}

/// The set of a group whose primary serves.
fn next_set(
    control: &Control,
    group: &Group,
    compared: &Comparison,
    old: &InSyncSet,
    marks: &mut BTreeMap<String, Mark>,
) -> Option<InSyncSet> {
    let (last, after) = (control.servers.last(), control.settings.failover.after);
    let (first, replicas) = group.servers.split_first()?;
    let (primary, seen) =
        last.get(&first.addr).and_then(|it| Some((it.state.as_ref()?, it.observed.seen)))?;
    let mut set = old.clone();
    if set.members.get(&first.addr) != Some(&primary.run_id) {
        (set.members, set.joining) =
            ([(first.addr.clone(), primary.run_id.clone())].into(), RunIds::new());
        marks.clear();
    }
    marks.retain(|addr, _| replicas.iter().any(|it| it.addr == *addr));
    for (server, answer) in replicas.iter().filter_map(|it| Some((it, last.get(&it.addr)?))) {
        let (addr, state) = (&server.addr, answer.state.as_ref());
        let next = Mark { offset: primary.offset, seen, was_prompt: false };
        let mark = marks.entry(addr.clone()).or_insert(next);
        let compared_at = state.map_or(seen, |_| seen.min(answer.observed.seen));
        let is_late = compared_at.saturating_duration_since(mark.seen) >= after;
        let current =
            state.filter(|it| it.replicates(&first.addr, primary) && it.offset >= mark.offset);
        let keeps_up = mark.was_prompt && !is_late;
        if current.is_some() {
            *mark = Mark { was_prompt: !is_late, ..next };
        }
        let known = set.members.get(addr).or(set.joining.get(addr));
        let must_leave = match answer.sight() {
            Sight::Answer(state) => {
                !can_take_over(state) || known.is_some_and(|id| *id != state.run_id)
            }
            Sight::Silent(time) => time >= after || was_just_replaced(control, addr),
            Sight::Unasked => false,
        };
        if must_leave
            || (is_late && current.is_none())
            || compared.lineage.is_incomplete(addr)
            || control.maintained.borrow().contains_key(addr)
        {
            set.members.remove(addr);
            set.joining.remove(addr);
        } else if let Some(state) = current.filter(|_| keeps_up && known.is_none())
            && matches!(server.action.state, SyncState::Nothing | SyncState::Synced)
        {
            set.joining.insert(addr.clone(), state.run_id.clone());
        }
    }
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::HastyJoin) {
        set.members.append(&mut set.joining);
    }
    expect_refusals(control, compared, &mut set);
    Some(set)
}

/// Lets proxies read the counts of refused commands, unless all awaited servers have the same software (INVARIANT I-5).
fn expect_refusals(control: &Control, compared: &Comparison, set: &mut InSyncSet) {
    let last = control.servers.last();
    let awaited = Vec::from_iter(set.members.keys().chain(set.joining.keys()));
    let known = Vec::from_iter(
        awaited.iter().filter_map(|addr| Some(&last.get(*addr)?.state.as_ref()?.software)),
    );
    let is_mixed = known.iter().any(|software| Some(software) != known.first())
        || (known.len() < awaited.len() && !set.refusals.is_empty());
    let count = |addr: &String| Some((addr.clone(), compared.lineage.refusals.get(addr)?.count));
    set.refusals = awaited.into_iter().filter(|_| is_mixed).filter_map(count).collect();
}

/// A failover has already waited for such a server, and the writes of its group must not wait again.
fn was_just_replaced(control: &Control, addr: &str) -> bool {
    let since = now().saturating_sub(control.settings.failover.after.as_secs());
    control.losses.records().iter().any(|it| it.old == addr && it.time >= since)
}

/// Servers before Redis 4.0 do not report their history.
fn can_take_over(state: &ServerState) -> bool {
    let is_syncing = state.is_loading || state.link.as_ref().is_some_and(|link| link.is_syncing);
    state.priority != 0 && state.history.is_some() && state.role_refusal.is_none() && !is_syncing
}

/// Replaces a set, unless it or its primary has changed meanwhile. Proxies only get stored sets (INVARIANT I-3).
async fn store(control: &Control, group: u16, primary: &str, old: &InSyncSet, new: InSyncSet) {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::UnstoredLeave)
        && new.members.len() < old.members.len()
    {
        for it in control
            .proxies
            .durability
            .borrow_mut()
            .groups
            .iter_mut()
            .filter(|it| it.primary == primary)
        {
            it.awaited.clone_from(&new.members);
        }
        return drop(control.fill(&[]).await);
    }
    let stored = control.change(|product| {
        let mut next = product.durability().clone();
        let is_same = next.set_of(group) == *old && product.primary(group) == Some(primary);
        let is_valid = is_same && !next.mode.is_off() && !is_promoting(product, group);
        next.replace(group, new.clone());
        Ok(Vec::from_iter(is_valid.then_some(ProductChange::Durability(next))))
    });
    if stored.await.is_ok_and(|changes| !changes.is_empty()) {
        for (from, to, text) in [(old, &new, "is not in sync any more"), (&new, old, "is in sync")]
        {
            for addr in from
                .members
                .keys()
                .filter(|addr| *addr != primary && !to.members.contains_key(*addr))
            {
                control
                    .note(OWN_NAME, format!("group {group}: the replica {addr} {text}"), None)
                    .await;
            }
        }
    }
}

/// Sends changed sets to the proxies, and completes joins, until it is aborted.
pub(crate) async fn deliver(control: Rc<Control>) {
    let mut delivered = None;
    loop {
        let current = control.read(|product| product.durability().clone());
        let joins = Vec::from_iter(current.sets.iter().filter(|(_, set)| !set.joining.is_empty()));
        if current.mode.is_off() || (delivered.as_ref() == Some(&current) && joins.is_empty()) {
            control.changed.notified().await;
            continue;
        }
        // INVARIANT I-4.
        if delivered.as_ref() == Some(&current) || control.fill(&[]).await.is_ok() {
            for (group, old) in joins {
                let primary =
                    control.read(|it| it.primary(*group).map(str::to_owned)).unwrap_or_default();
                if old.members.contains_key(&primary)
                    && have_all(&control, *group, &primary, old.members.get(&primary), &old.joining)
                        .await
                {
                    let mut new = old.clone();
                    new.members.append(&mut new.joining);
                    store(&control, *group, &primary, old, new).await;
                }
            }
            delivered = Some(current.clone());
        }
        if control.read(|product| *product.durability() == current) {
            sleep(PERIOD).await;
        }
    }
}

/// Whether these processes soon have all that a primary has now.
async fn have_all(
    control: &Control,
    group: u16,
    primary: &str,
    run_id: Option<&String>,
    servers: &RunIds,
) -> bool {
    let compared = async {
        let goal = control
            .servers
            .state(primary)
            .await
            .ok()
            .filter(|it| run_id.is_none_or(|id| *id == it.run_id))?;
        for (addr, id) in servers.iter().filter(|(addr, _)| *addr != primary) {
            let follows = |it: &ServerState| it.run_id == *id && it.replicates(primary, &goal);
            while control.servers.state(addr).await.ok().filter(follows)?.offset < goal.offset {
                sleep(OFFSET_PAUSE).await;
            }
        }
        Some(())
    };
    // ORDER: the comparison uses the answers that had the offset (INVARIANT I-5).
    timeout(OFFSET_TIMEOUT, compared).await == Ok(Some(()))
        && histories::compare_group(control, group, &Mandate::default())
            .is_some_and(|compared| !servers.keys().any(|addr| compared.lineage.has_refused(addr)))
}

/// Waits until the whole sets of these groups have what their primaries have now. A replica that stalls leaves meanwhile.
pub(crate) async fn confirm(
    control: &Control,
    groups: impl Iterator<Item = u16>,
) -> Result<(), DashboardError> {
    let deadline = Instant::now() + control.settings.failover.after + 3 * OFFSET_TIMEOUT;
    for id in groups {
        while let Some(group) = control.read(|product| product.awaited(id)) {
            let is_enough =
                group.is_protected || control.read(|it| it.durability().mode) == DurabilityMode::On;
            if is_enough
                && have_all(
                    control,
                    id,
                    &group.primary,
                    group.awaited.get(&group.primary),
                    &group.awaited,
                )
                .await
            {
                break;
            }
            if Instant::now() >= deadline {
                return Err(DashboardError::Server(format!(
                    "no in-sync replica of group {id} confirms the copied keys"
                )));
            }
            sleep(PERIOD).await;
        }
    }
    Ok(())
}

/// The same for keys that were sent to a server. It fails if that server is replaced, because its successor may lack them.
pub(crate) fn confirmation<'c>(
    control: &'c Control,
    primary: &BackendAddr,
) -> Option<Confirmation<'c>> {
    if control.read(|product| product.durability().mode.is_off()) {
        return None;
    }
    let primary = primary.clone();
    Some(Box::pin(async move {
        let group = || {
            control.read(|product| {
                let is_its = |id: &u16| {
                    product.primary(*id).and_then(|it| it.parse().ok()).as_ref() == Some(&primary)
                };
                product
                    .groups()
                    .map(|group| group.id)
                    .find(is_its)
                    .ok_or_else(|| format!("{primary} is no longer a primary"))
            })
        };
        confirm(control, std::iter::once(group()?)).await.map_err(|error| error.to_string())?;
        group()?;
        // Another leader may have added members.
        control.may_act().then_some(()).ok_or_else(|| "this dashboard no longer leads".to_owned())
    }))
}

/// The groups with slots whose writes are not protected, or that wait for a member.
pub(crate) fn problems(control: &Control, all: &BTreeMap<u16, Comparison>) -> Vec<Problem> {
    control.read(|product| {
        let (durability, used) = (product.durability(), product.used_groups());
        let effect = match durability.mode {
            DurabilityMode::Off => return Vec::new(),
            DurabilityMode::On => "only its primary has new writes",
            DurabilityMode::Strict => "its writes are refused",
        };
        let problem = |group: &Group| {
            let (id, mut replicas) = (group.id, durability.replicas(group).peekable());
            if replicas.peek().is_none() {
                let remedy = match durability.set_of(id).joining.is_empty() {
                    true => "repair or add a replica",
                    false => "a replica joins as soon as all proxies answer or are removed",
                };
                let text = format!("group {id} has no in-sync replica, so {effect}, and no replica takes over by itself: {remedy}");
                return Some(Problem::new("not_in_sync", text).of_group(id));
            }
            all.get(&id).filter(|it| it.primary == PrimaryState::Undecided)?;
            let addr = replicas.find(|addr| control.servers.last().get(*addr).is_some_and(|it| it.state.is_none()))?;
            let text = format!("group {id} is not served until its in-sync replica {addr} answers, because only it may have all writes: start it, or remove it from the group");
            Some(Problem::new("silent_member", text).of_group(id))
        };
        let uncounted = |group: &Group| {
            let last = control.servers.last();
            let has_no_count = |addr: &&String| last.get(*addr).and_then(|answer| answer.state.as_ref()).is_some_and(|state| state.refused_commands.is_none());
            let addr = durability.replicas(group).find(has_no_count)?;
            let text = format!("group {}: it is unknown whether the replica {addr} executes all writes, because it does not count refused commands: upgrade it to Redis 6 or later", group.id);
            Some(Problem::new("unchecked_replica", text).of_group(group.id).warning())
        };
        let groups = product.groups().filter(|group| used.contains(&group.id));
        groups.filter_map(|group| problem(group).or_else(|| uncounted(group))).collect()
    })
}
