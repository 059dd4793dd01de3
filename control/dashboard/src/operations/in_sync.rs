//! Keeps the in-sync sets of a product with durable writes: docs/internals/decisions/0020-durable-writes.md.
//!
//! ```text
//! outside ── it keeps up ──► joining ── all proxies wait for it, and then it has the primary's offset ──► member
//!    ▲──────────────────────────┴──────── behind for `failover_after`, ended, restarted, or synchronizing ────┘
//! ```
//!
//! Invariants:
//! I-3 a replica leaves its in-sync set in the store first, and on the proxies afterwards. Otherwise a
//!     failover could choose a replica that lacks acknowledged writes. No replica leaves unless the primary
//!     still answers.
//! I-4 a replica becomes a member of an in-sync set only when all proxies wait for it, and it has all writes
//!     that were acknowledged before.
//! I-6 a primary that only answers a proxy still counts as answering. But no member leaves its in-sync set
//!     while most responding observers report the primary silent.
//!
//! Bounds: one change per round and group; a round follows [`PERIOD`] or a change of the product. [`watch`] waits for no update of a proxy, so a silent proxy delays only joins.

mod views;
mod witnesses;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use coordinator::codis3::Group;
use futures_util::future::join_all;
use routing::durability::DurabilityMode;
use tokio::time::{Instant, sleep, timeout};

use self::views::Sources;
use self::witnesses::Witnesses;
use crate::clients::observer::Observer;
use crate::clients::observers::silent_to_most;
use crate::control::replicas::have_all;
use crate::control::{Control, histories};
use crate::operations::failover::Failover;
use crate::operations::failover::ends::Ends;
use crate::problem::Problem;
use crate::product::durability::InSyncSet;
use crate::product::failover::in_sync::Marks;
use crate::product::{Comparison, Policy, PrimaryState, ProductChange, is_promoting};

const PERIOD: Duration = Duration::from_millis(200);

/// The least pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// A set that should be stored.
struct SetChange {
    compared: Comparison,
    old: InSyncSet,
    new: InSyncSet,
}

impl SetChange {
    fn removes_member(&self) -> bool {
        self.old.members.keys().any(|addr| !self.new.members.contains_key(addr))
    }
}

/// What the leader remembers of a group between two rounds.
#[derive(Default)]
struct GroupWatch {
    marks: Marks,
    /// A set that waits for a later answer of the primary, and since when.
    due: Option<(InSyncSet, Instant)>,
}

/// Lets replicas leave, and begin to join, until it is aborted.
pub(crate) async fn watch(control: Rc<Control>, observer: Rc<Observer>, failover: Rc<Failover>) {
    let mut groups = BTreeMap::new();
    loop {
        while !control.is_durable() {
            groups.clear();
            control.changed.notified().await;
        }
        let changed = control.changed.notified();
        let begun = Instant::now();
        let changes = observer
            .read(|last| due_changes(&control, &Witnesses::of(last), &failover.ends, &mut groups));
        // The pause is eight times as long as the round took. So with hundreds of groups, the other
        // tasks still get most of the time.
        let pause = (begun.elapsed() * 8).clamp(PAUSE_MIN, PERIOD);
        // INVARIANT I-6: if most observers do not reach a primary, its replica may be the healthy server, and
        // stays in the set.
        let shrinking = changes.iter().filter(|change| change.removes_member());
        let primaries =
            Vec::from_iter(shrinking.map(|change| change.compared.lineage.primary.clone()));
        let silent = silent_to_most(&control.proxies, &failover.observers(), &primaries).await;
        let apply = async |SetChange { compared, old, new }| {
            let lineage = &compared.lineage;
            // INVARIANT I-3: the primary is asked again before its set changes, because it may have ended
            // since its last answer.
            let still_runs = async || {
                control
                    .servers
                    .state(&lineage.primary)
                    .await
                    .is_ok_and(|state| state.run_id == lineage.run_id)
            };
            let is_witnessed = compared.primary == PrimaryState::Silent;
            if !silent.contains(&lineage.primary) && (is_witnessed || still_runs().await) {
                store(&control, lineage.group, &lineage.primary, &old, new).await;
            }
        };
        join_all(changes.into_iter().map(apply)).await;
        // A change of the product ends the wait early, because after a promotion, writes wait until
        // the old primary has left the set.
        let _ = tokio::join!(sleep(pause), timeout(PERIOD, changed));
    }
}

/// The sets that should change. If the leader does not reach the primary, a change is only due once a proxy
/// has seen the primary after the decision.
fn due_changes(
    control: &Control,
    witnesses: &Witnesses<'_>,
    ends: &Ends,
    groups: &mut BTreeMap<u16, GroupWatch>,
) -> Vec<SetChange> {
    let mut earlier = std::mem::take(groups);
    let sources = Sources { control, witnesses, ends };
    let change = |(id, compared): (u16, Comparison)| {
        let group = control.read(|product| {
            if is_promoting(product, id) { None } else { product.group(id).cloned() }
        })?;
        let primary = sources.primary(&compared)?;
        let watch = groups.entry(id).or_insert(earlier.remove(&id).unwrap_or_default());
        let old = control.read(|product| product.durability().set_of(id));
        let new = sources.next_set(&group, &compared, &primary, &old, &mut watch.marks);
        watch.due.take_if(|(due, _)| *due != new);
        if new == old {
            return None;
        }
        let (_, since) = watch.due.get_or_insert_with(|| (new.clone(), Instant::now()));
        let is_due = compared.primary == PrimaryState::Serving || primary.seen > *since;
        is_due.then_some(SetChange { compared, old, new })
    };
    histories::compare_groups(control, |_| Some(Policy::default()))
        .into_iter()
        .filter_map(change)
        .collect()
}

/// Replaces a set, unless it or its primary has changed meanwhile. Proxies only get stored sets (INVARIANT I-3).
async fn store(control: &Control, group: u16, primary: &str, old: &InSyncSet, new: InSyncSet) {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::UnstoredLeave)
        && new.members.len() < old.members.len()
    {
        for set in control
            .proxies
            .durability
            .borrow_mut()
            .groups
            .iter_mut()
            .filter(|set| set.primary == primary)
        {
            set.awaited.clone_from(&new.members);
        }
        return drop(control.send_settings().await);
    }
    let stored = control.change_if(|product| {
        let mut next = product.durability().clone();
        let is_same = next.set_of(group) == *old && product.primary(group) == Some(primary);
        let is_valid = is_same && !next.mode.is_off() && !is_promoting(product, group);
        next.replace(group, new.clone());
        is_valid.then_some(ProductChange::Durability(next))
    });
    if stored.await.unwrap_or(false) {
        for (from, to, text) in [(old, &new, "is not in sync any more"), (&new, old, "is in sync")]
        {
            for addr in from
                .members
                .keys()
                .filter(|addr| *addr != primary && !to.members.contains_key(*addr))
            {
                control.report(format!("group {group}: the replica {addr} {text}")).await;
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
        // INVARIANT I-4. A join only completes after all proxies have this version of the sets, and
        // so wait for the joining replica.
        if delivered.as_ref() == Some(&current) || control.send_settings().await.is_ok() {
            for (group, old) in joins {
                let primary = control.primary(*group).unwrap_or_default();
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
        let changed = async {
            while control.read(|product| *product.durability() == current) {
                control.changed.notified().await;
            }
        };
        let _ = timeout(PERIOD, changed).await;
    }
}

/// The groups with slots whose writes are not protected, or that wait for a member.
pub(crate) fn problems(control: &Control, all: &BTreeMap<u16, Comparison>) -> Vec<Problem> {
    control.read(|product| {
        let durability = product.durability();
        let used = product.used_groups();
        let effect = match durability.mode {
            DurabilityMode::Off => return Vec::new(),
            DurabilityMode::On => "only its primary has new writes",
            DurabilityMode::Strict => "its writes are refused",
        };
        let problem = |group: &Group| {
            let id = group.id;
            let mut replicas = durability.replicas(group).peekable();
            if replicas.peek().is_none() {
                let maintained = control.maintained.borrow();
                let remedy = if !durability.set_of(id).joining.is_empty() {
                    "a replica joins as soon as all proxies answer or are removed"
                } else if group.servers.iter().any(|server| maintained.contains_key(&server.addr)) {
                    "its replica is in maintenance, and joins when it has restarted"
                } else {
                    "repair or add a replica that the proxies reach"
                };
                let text = format!(
                    "group {id} has no in-sync replica, so {effect}, and no replica takes over \
                     by itself: {remedy}"
                );
                return Some(Problem::new(ProblemKind::NotInSync, text).of_group(id));
            }
            all.get(&id).filter(|compared| compared.primary == PrimaryState::Undecided)?;
            let addr = replicas.find(|addr| {
                control.servers.last().get(*addr).is_some_and(|server| server.state.is_none())
            })?;
            let text = format!(
                "group {id} is not served until its in-sync replica {addr} answers, because only \
                 it may have all writes: start it, or remove it from the group"
            );
            Some(Problem::new(ProblemKind::SilentMember, text).of_group(id))
        };
        let uncounted = |group: &Group| {
            let last = control.servers.last();
            let has_no_count = |addr: &&String| {
                last.get(*addr)
                    .and_then(|answer| answer.state.as_ref())
                    .is_some_and(|state| state.refused_commands.is_none())
            };
            let addr = durability.replicas(group).find(has_no_count)?;
            let text = format!(
                "group {}: it is unknown whether the replica {addr} executes all writes, because \
                 it does not count refused commands: upgrade it to Redis 6 or later",
                group.id
            );
            Some(Problem::new(ProblemKind::UncheckedReplica, text).of_group(group.id).warning())
        };
        let unlike = |group: &Group| {
            let has_file = |addr: &String| {
                control
                    .servers
                    .last_state(addr)
                    .filter(|state| !state.is_loading && !state.is_rewriting)
                    .map(|state| state.aof_bytes.is_some())
            };
            let members = durability.set_of(group.id).members;
            let [with, without] = [true, false]
                .map(|wanted| members.keys().find(|addr| has_file(addr) == Some(wanted)));
            let text = format!(
                "group {}: {} has no append-only file, unlike {}. If it is the last one to stop, \
                 the group returns with old keys: give all servers the same persistence",
                group.id, without?, with?
            );
            Some(Problem::new(ProblemKind::DifferentSettings, text).of_group(group.id).warning())
        };
        let groups = product.groups().filter(|group| used.contains(&group.id));
        groups
            .filter_map(|group| {
                problem(group).or_else(|| uncounted(group)).or_else(|| unlike(group))
            })
            .collect()
    })
}
