//! The rules for reads on the replicas of a Redis Cluster.
//!
//! * A write waits for the client's earlier reads of its slot. These reads use other connections and may be
//!   repeated on the primary, so they could otherwise see the later write.
//! * With `cluster_check_misses`, a read only uses a replica if its reply shows whether the replica has all its keys
//!   (`backend_conn/misses.rs`).
//!
//! Bounds: [`READS_MAX`] slots. Then every write waits.

use command::{Access, Args, CommandTable, Plan, Planned, Policy};
use routing::SlotId;
use smallvec::SmallVec;

use super::SessionActor;
use super::entry::state::ReadsInFlight;

/// The most slots of a client's reads that are tracked.
const READS_MAX: usize = 2048;

/// The most arguments of a read on a replica while misses are checked. The reply to a longer one
/// can be so large that it is passed on before it is complete, even if all its values are empty.
/// The read could then not be repeated on the primary.
const ARGS_MAX: usize = 1024;

impl ReadsInFlight {
    fn add(&mut self, slots: &[SlotId]) {
        let room = READS_MAX.saturating_sub(self.0.len());
        self.0.extend(slots.iter().copied().take(room));
    }

    pub(super) fn may_see_write_to(&self, slots: &[SlotId]) -> bool {
        self.0.len() >= READS_MAX || slots.iter().any(|slot| self.0.contains(slot))
    }
}

/// Whether a request must wait for the replies to all earlier ones. A request that need not wait is recorded
/// as sent.
#[inline(never)]
pub(super) fn must_wait(session: &mut SessionActor, planned: &Planned<'_>) -> bool {
    let (slots, access): (SmallVec<SlotId, 16>, _) = match &planned.plan {
        Plan::Forward { slot, access } => (SmallVec::from([*slot]), *access),
        Plan::EvalSha { slot, .. } => (SmallVec::from([*slot]), Access::Write),
        Plan::FanOut(keys) => {
            (keys.slots().collect(), planned.command.map_or(Access::Write, |known| known.access()))
        }
        Plan::Local(_) | Plan::Publish { .. } | Plan::NamedBackend | Plan::Reject(_) => {
            return must_wait_for_slots(session, &[], Access::Read);
        }
    };
    must_wait_for_slots(session, &slots, access)
}

/// Like [`must_wait`], but for a request with these slots.
#[inline(never)]
pub(super) fn must_wait_for_slots(
    session: &mut SessionActor,
    slots: &[SlotId],
    access: Access,
) -> bool {
    if session.window.is_empty() {
        session.stages.reads_in_flight = ReadsInFlight::default();
    }
    if access == Access::Read {
        session.stages.reads_in_flight.add(slots);
        return false;
    }
    session.stages.reads_in_flight.may_see_write_to(slots)
}

/// Whether a read must not use a replica. A read after CLIENT CACHING must not while misses are checked,
/// because CLIENT CACHING would not be repeated with the read.
#[inline]
pub(super) fn needs_primary(
    session: &SessionActor,
    planned: &Planned<'_>,
    args: &Args<'_>,
) -> bool {
    let worker = &session.worker;
    let client = &session.client;
    client.reads_from_primaries(worker.clock.now_ms())
        || (worker.settings.config.checks_misses()
            && (client.is_marked || may_hide_miss(&worker.commands, planned, args)))
}

/// Whether a replica could lack a key of a read without the proxy noticing it.
#[inline(never)]
fn may_hide_miss(commands: &CommandTable, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    match (&planned.plan, planned.command) {
        // The request is split by slot, so a part only has several keys if they share a slot.
        (Plan::FanOut(keys), _) => keys.has_keys_in_same_slot(),
        _ if args.len() > ARGS_MAX => true,
        (_, Some(command)) if command.only_key(args.len()).is_some() => false,
        (_, Some(command)) if command.runs_script() || command.policy() == Policy::Sort => true,
        // The reply of LCS for missing keys has text, so it does not look like a miss. Counting the
        // keys below is not enough, because both keys can be the same.
        (_, Some(command)) if command.name().eq_ignore_ascii_case("lcs") => true,
        _ => commands.request_keys(args).len() > 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_for_reads_of_their_slots_and_all_wait_at_the_limit() {
        let slot = |number| SlotId::new(number).unwrap();
        let mut reads = ReadsInFlight::default();
        reads.add(&[slot(1), slot(2)]);
        assert!(reads.may_see_write_to(&[slot(3), slot(2)]));
        assert!(!reads.may_see_write_to(&[slot(3)]));
        reads.add(&[slot(1); READS_MAX]);
        assert_eq!(reads.0.len(), READS_MAX);
        assert!(reads.may_see_write_to(&[slot(3)]));
    }
}
