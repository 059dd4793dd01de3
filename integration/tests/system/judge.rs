//! Decides which findings of the clients the faults of a round explain. It uses no process and no clock.
//!
//! | finding      | explanation                                                                                       |
//! |--------------|---------------------------------------------------------------------------------------------------|
//! | an error     | a fault of its proxy or its group at that time, or any fault during an operation on its slot      |
//! | lost writes  | without durability, they are the last ones before a failover or a restart. Or all copies are lost |
//! | a difference | it depends on a write that may be lost in this way                                                |
//! | a lost job   | the same, or a fault has made the delivery of its pop impossible                                  |
//! | a missed message | a failover of its group, or a restart of its primary unless failures disconnect clients       |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::findings::{ClientError, Findings, LostJobs, MISSED_KEY, Span, Write};
use crate::plan::Rows;
use crate::round::may_lose_old_keys;
use crate::site::Victim;

/// A suspension of this length is clearly shorter than `failover_after`.
const DISTURBANCE_MAX: Duration = Duration::from_secs(4);

/// A held reply waits at least this long for a new in-sync set.
const SET_WAIT_MIN: Duration = Duration::from_millis(12_500);

/// Requests wait at least this long for keys that move to the slots of new rules.
const RULE_CHANGE_WAIT: Duration = Duration::from_secs(15);

/// What a fault does to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// It runs, but refuses requests.
    Refusing,
    Frozen,
    /// It loses some of its connections.
    CutOff,
    /// It ends in order.
    Stopped,
    Killed,
    /// It is killed, and returns with less data.
    LostData,
}

/// What has happened in a round.
pub(crate) struct Facts {
    pub(crate) rows: Rows,
    /// The group of each slot before and after the round.
    pub(crate) owners: [Vec<usize>; 2],
    /// The group in which a replica is promoted, or which `apply` removes.
    pub(crate) group: usize,
    /// The slots of a move, and their new group.
    pub(crate) moved: (Range<usize>, usize),
    /// The servers that can have been primaries when they failed.
    pub(crate) primaries: Vec<usize>,
    pub(crate) harms: Vec<(Victim, Harm)>,
    /// A proxy that has reported at its stop that a server has not answered its blocking commands.
    pub(crate) unanswered_proxy: Option<usize>,
    /// All replicas have the writes that were acknowledged before.
    pub(crate) replicated_at: SystemTime,
    /// From the first fault to the repair of the last one.
    pub(crate) faults: Option<Span>,
    pub(crate) recovered_at: SystemTime,
    /// The group of each reported failover, and a time at which its old primary got no more requests.
    pub(crate) failovers: Vec<(usize, SystemTime)>,
}

impl Facts {
    /// The violated rules, with a few examples of each.
    pub(crate) fn violations(&self, findings: &Findings) -> Vec<String> {
        let ledgers = findings.ledgers.iter().filter_map(|ledger| {
            let text = self.check_ledger(&ledger.writes).err()?;
            Some(format!("Y-2: the ledger of `{}`: {text}", ledger.form.write))
        });
        let jobs = findings.lost_jobs.iter().filter_map(|jobs| self.check_jobs(jobs).err());
        let differences =
            findings.differences.iter().filter(|found| !self.may_lose(found.slot, found.span));
        let differences = differences.map(|found| {
            format!("Y-1: slot {}, {:?}: {:.700}", found.slot, found.span, found.text)
        });
        let errors = findings.errors.iter().filter(|error| {
            !self.explains_error(error) && !self.waits_for_rules(error, &findings.errors)
        });
        let errors = BTreeMap::from_iter(errors.map(|error| (&error.text, error)));
        let errors = errors.values().map(|error| format!("Y-3: no fault explains {error:?}"));
        let gaps = findings.missed_messages.iter().filter(|gap| !self.explains_gap(gap));
        let gaps = gaps.map(|gap| format!("Y-1: a connected subscriber has missed {gap:?}"));
        let failovers = self.failovers.iter().filter(|(group, _)| !self.explains_failover(*group));
        let failovers = failovers
            .map(|(group, _)| format!("Y-3: no fault explains the failover of group {group}"));
        ledgers
            .chain(jobs.take(3))
            .chain(differences.take(5))
            .chain(errors.take(5))
            .chain(gaps.take(3))
            .chain(failovers)
            .collect()
    }

    /// The groups that can have had the keys of a slot.
    fn groups_of(&self, slot: usize) -> BTreeSet<usize> {
        let [before, after] = &self.owners;
        let mut groups = BTreeSet::from([before[slot], after[slot]]);
        if self.rows.has("move") && self.moved.0.contains(&slot) {
            groups.insert(self.moved.1);
        }
        if self.rows.has("placement") {
            groups.insert(
                before[routing::slot_of(crate::events::TAG_OF_NEW_RULES.as_bytes()).index()],
            );
        }
        if self.rows.has("apply") {
            groups.extend(0..self.rows.number("groups="));
        }
        groups
    }

    /// The harms of the primary of a group, and those of its replicas.
    fn harms_of(&self, group: usize) -> [Vec<Harm>; 2] {
        let size = 1 + self.rows.number("replicas=");
        [true, false].map(|is_primary| {
            let is_meant =
                |at: usize| at / size == group && self.primaries.contains(&at) == is_primary;
            let harms = self
                .harms
                .iter()
                .filter(|(victim, _)| matches!(victim, Victim::Server(at) if is_meant(*at)));
            harms.map(|(_, harm)| *harm).collect()
        })
    }

    fn harm_of_proxy(&self, proxy: usize) -> Option<Harm> {
        self.harms
            .iter()
            .rfind(|(victim, _)| *victim == Victim::Proxy(proxy))
            .map(|(_, harm)| *harm)
    }

    fn failovers_of(&self, group: usize) -> impl Iterator<Item = SystemTime> {
        self.failovers.iter().filter(move |(failed, _)| *failed == group).map(|(_, time)| *time)
    }

    fn explains_failover(&self, group: usize) -> bool {
        let is_short =
            self.faults.is_some_and(|faults| faults.end < faults.start + DISTURBANCE_MAX);
        let [primary, _] = self.harms_of(group);
        primary.iter().any(|harm| *harm != Harm::Frozen || !is_short)
    }

    fn explains_error(&self, error: &ClientError) -> bool {
        let is_in_time =
            |faults: Span| Span { end: self.recovered_at, ..faults }.overlaps(error.span);
        // Only a majority of the dashboards extends leases without the coordinator.
        let may_lose_leases =
            self.rows.has("failover=on member: dashboard: dashboards=1|dashboards=2");
        let lacks_memory = error.text.contains("OOM ") || error.text == MISSED_KEY;
        if lacks_memory && error.slots.iter().any(|slot| self.is_evicted(*slot)) {
            return true;
        }
        self.faults.is_some_and(is_in_time)
            && (may_lose_leases
                || self.harm_of_proxy(error.proxy).is_some()
                || error.slots.iter().any(|slot| self.is_disturbed(*slot))
                || (error.slots.is_empty()
                    && (0..routing::SLOTS).any(|slot| self.is_disturbed(slot))))
    }

    fn explains_gap(&self, gap: &ClientError) -> bool {
        let is_replaced = |group: usize| {
            let [primary, _] = self.harms_of(group);
            let has_restarted = primary
                .iter()
                .any(|harm| matches!(harm, Harm::Stopped | Harm::Killed | Harm::LostData));
            self.failovers_of(group).next().is_some()
                || (has_restarted && self.rows.has("failures=error"))
        };
        self.explains_error(gap)
            && gap.slots.iter().flat_map(|slot| self.groups_of(*slot)).any(is_replaced)
    }

    /// On a busy machine, new rules can need more time for many keys than requests wait. One of them must have waited that long.
    fn waits_for_rules(&self, error: &ClientError, all: &[ClientError]) -> bool {
        let is_refused = |error: &ClientError| {
            ["TRYAGAIN slot is being changed", "TRYAGAIN placement rules"]
                .iter()
                .any(|text| error.text.contains(text))
        };
        self.rows.has("placement keys=many")
            && is_refused(error)
            && all.iter().any(|other| {
                is_refused(other) && other.span.end >= other.span.start + RULE_CHANGE_WAIT
            })
    }

    fn is_disturbed(&self, slot: usize) -> bool {
        // A fault can keep an operation from unlocking its slots.
        let may_be_locked = self.rows.has("placement|apply|backup")
            || (self.rows.has("move") && self.moved.0.contains(&slot))
            || (self.rows.has("promotion") && self.groups_of(slot).contains(&self.group));
        let needs_replicas = self.rows.is_durable() || self.rows.has("reads=replicas");
        may_be_locked
            || self.groups_of(slot).into_iter().any(|group| {
                let [primary, replicas] = self.harms_of(group);
                !primary.is_empty() || (needs_replicas && !replicas.is_empty())
            })
    }

    /// Whether an operator had to promote an evicting replica, which was the last copy. It continues to evict.
    fn has_evicting_primary(&self, group: usize) -> bool {
        let [primary, _] = self.harms_of(group);
        self.rows.has("memory=evicting")
            && primary.contains(&Harm::LostData)
            && self.failovers_of(group).next().is_some()
    }

    fn is_evicted(&self, slot: usize) -> bool {
        self.groups_of(slot).into_iter().any(|group| self.has_evicting_primary(group))
    }

    /// The period whose writes a group may have lost.
    fn loss_of(&self, group: usize) -> Option<Span> {
        let [primary, replicas] = self.harms_of(group);
        let has_restarted = primary.contains(&Harm::LostData);
        if has_restarted && may_lose_old_keys(&self.rows) {
            return Some(Span { start: UNIX_EPOCH, end: self.recovered_at });
        }
        if self.rows.is_durable() {
            return None;
        }
        // The remedy for a restarted primary can drop the writes since the restart.
        let end = if has_restarted { self.recovered_at } else { self.failovers_of(group).max()? };
        // A key that a request has moved is like a new write.
        let loses_older =
            replicas.contains(&Harm::LostData) || self.rows.has("method=migrate move|apply");
        Some(Span { start: if loses_older { UNIX_EPOCH } else { self.replicated_at }, end })
    }

    fn may_lose(&self, slot: usize, written: Span) -> bool {
        let mut losses = self.groups_of(slot).into_iter().filter_map(|group| self.loss_of(group));
        self.is_evicted(slot) || losses.any(|loss| loss.overlaps(written))
    }

    /// Each failover or restart may take one unbroken series of the writes of a group, which reaches up to the fault.
    fn check_ledger(&self, writes: &[Write]) -> Result<(), String> {
        let lost = Vec::from_iter(
            writes.iter().filter(|write| write.is_lost && !self.may_lose(write.slot, write.span)),
        );
        if let (Some(first), Some(last)) = (lost.first(), lost.last()) {
            return Err(format!("{} writes are lost, from {first:?} to {last:?}", lost.len()));
        }
        // A slot that moves has a history of its own.
        let mut histories = BTreeMap::<_, Vec<&Write>>::new();
        for write in writes.iter().filter(|write| !self.is_evicted(write.slot)) {
            let groups = self.groups_of(write.slot);
            let moving_slot = (groups.len() > 1).then_some(write.slot);
            histories.entry((groups, moving_slot)).or_default().push(write);
        }
        for ((groups, _), history) in histories {
            let causes = groups.iter().map(|group| {
                let [primary, _] = self.harms_of(*group);
                self.failovers_of(*group).count()
                    + primary.iter().filter(|harm| **harm == Harm::LostData).count()
            });
            let series =
                history.chunk_by(|a, b| a.is_lost == b.is_lost).filter(|series| series[0].is_lost);
            let firsts = Vec::from_iter(series.map(|series| series[0]));
            let is_early =
                |write: &Write| self.faults.is_none_or(|faults| write.span.end < faults.start);
            let has_gap = history
                .windows(2)
                .any(|pair| pair[0].is_lost && !pair[1].is_lost && is_early(pair[1]));
            if has_gap || firsts.len() > causes.sum() {
                return Err(format!(
                    "the lost writes are not the last ones; their series begin with {firsts:?}"
                ));
            }
        }
        Ok(())
    }

    fn check_jobs(&self, LostJobs { pushes, failed_pops }: &LostJobs) -> Result<(), String> {
        let lost =
            Vec::from_iter(pushes.iter().filter(|push| !self.may_lose(push.slot, push.span)));
        if lost.len() <= failed_pops.iter().filter(|pop| self.may_take_job(pop)).count() {
            return Ok(());
        }
        Err(format!(
            "Y-2: {} jobs are lost, such as {:?}; first failed pop: {:?}",
            lost.len(),
            lost[0],
            failed_pops.first()
        ))
    }

    /// Whether the reply to an executed pop could not be delivered. A proxy that stops in order has to deliver it, unless
    /// the server only executes the pop after the end of that proxy: nothing withdraws a request from a suspended server.
    fn may_take_job(&self, pop: &ClientError) -> bool {
        let is_sudden = |harm: &Harm| matches!(harm, Harm::Killed | Harm::LostData | Harm::CutOff);
        let has_waited = pop.span.end >= pop.span.start + SET_WAIT_MIN;
        let may_keep_set = self.rows.has("durability=strict replicas=1|servers=upgrading")
            || (has_waited
                && self.harms.iter().any(|(victim, harm)| {
                    !matches!(victim, Victim::Server(_)) && *harm != Harm::Stopped
                }));
        let loses_replies = |group: usize| {
            let [primary, replicas] = self.harms_of(group);
            let is_unconfirmed =
                primary.contains(&Harm::Frozen) || (may_keep_set && !replicas.is_empty());
            primary.iter().any(|harm| is_sudden(harm) || *harm == Harm::Stopped)
                || self.failovers_of(group).next().is_some()
                || (self.rows.is_durable() && is_unconfirmed)
                || (primary.contains(&Harm::Frozen) && self.unanswered_proxy == Some(pop.proxy))
        };
        self.harm_of_proxy(pop.proxy).as_ref().is_some_and(is_sudden)
            || pop.slots.iter().flat_map(|slot| self.groups_of(*slot)).any(loses_replies)
    }
}

/// A backup has the writes of a ledger up to one moment, which is after its start. `is_saved` has an element for each write.
pub(crate) fn check_moment(
    writes: &[Write],
    is_saved: &[bool],
    start: SystemTime,
) -> Result<(), String> {
    let kept = writes.iter().zip(is_saved).filter(|(write, _)| !write.is_lost);
    let mut later = kept.skip_while(|(_, is_saved)| **is_saved);
    match (later.next(), later.find(|(_, is_saved)| **is_saved)) {
        (Some((missing, _)), Some((saved, _))) => {
            Err(format!("it lacks {missing:?}, but has {saved:?}"))
        }
        (Some((missing, _)), _) if missing.span.end < start => {
            Err(format!("it lacks the earlier {missing:?}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
