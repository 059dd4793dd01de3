//! Plans a request again if its first plan depends on the servers: requests that work only because one server
//! has all slots, and commands that only some servers have. Comparisons with values that are never compressed
//! are also planned again.

use std::mem::replace;
use std::sync::Arc;

use command::Rejection::{Refused, Undescribed, UnknownCommand, UnknownSubcommand};
use command::{Access, Args, CommandTable, Plan, Planned, RefusalReason, compared_value};
use config::CrossSlot;
use routing::placement::KeyPair;

use super::holding::learn_before;
use super::{Outcome, Request, Stage};
use crate::session::SessionActor;
use crate::stats::readiness::{Reason, is_whole};

/// Completes the plan of a request.
pub(super) struct FinalPlan;

impl Stage for FinalPlan {
    /// The plan for one key does not depend on the servers.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if may_change(&request.planned.plan) {
            // Moves the plan out of the request. `NamedBackend` is only a placeholder: the plan is
            // replaced below, or made anew after the wait.
            let first = Planned {
                plan: replace(&mut request.planned.plan, Plan::NamedBackend),
                ..request.planned
            };
            let Some(changed) = plan_again(session, request.commands, first, &request.args) else {
                return Outcome::Wait;
            };
            (request.planned, request.unready) = changed;
        }
        request.is_queued = session.client.transaction.queues(&request.planned);
        Outcome::Continue
    }
}

/// Whether a plan may depend on the servers.
#[inline]
fn may_change(plan: &Plan) -> bool {
    match plan {
        Plan::Reject(_) => true,
        Plan::FanOut(keys) => is_whole(keys),
        _ => false,
    }
}

/// Returns the final plan of a request, with the reason if it would fail with several servers. `None` if the
/// request has to wait for its plan.
#[cold]
fn plan_again<'t>(
    session: &mut SessionActor,
    commands: &'t Arc<CommandTable>,
    planned: Planned<'t>,
    args: &Args<'_>,
) -> Option<(Planned<'t>, Option<Reason>)> {
    if matches!(planned.plan, Plan::Reject(UnknownCommand { .. } | UnknownSubcommand { .. })) {
        if learn_before(session, commands, args) {
            return None;
        }
        if commands.is_unanswered(args) {
            return Some((Planned { plan: Plan::Reject(Undescribed), ..planned }, None));
        }
    }
    let placement = session.worker.servers.placement.borrow();
    let slots = placement.of(session.client.next_database());
    if matches!(planned.plan, Plan::Reject(Refused { refusal: RefusalReason::Compression, .. }))
        && let Some((codec, value)) = session.worker.value_codec.as_ref().zip(compared_value(args))
        && codec.is_never_compressed(value)
    {
        return Some((commands.plan_uncompressed(planned, args, slots), None));
    }
    if let Some(command) = planned.plan.search_command()
        && may_route_search(session)
    {
        if session.client.is_allowed() {
            session.worker.key_uses().links.note(&KeyPair::of_search(command));
        }
        if let Some(slot) = slots.slot_of_indexes() {
            // An index has state, such as cursors, that only the primary knows.
            let plan = Plan::Forward { slot, access: Access::Write };
            return Some((Planned { plan, ..planned }, None));
        }
        if session.worker.servers.has_one_server.get() {
            return Some((commands.plan_on_one_server(planned, args, slots), Some(Reason::Index)));
        }
    }
    let merges = session.worker.settings.config.cross_slot == CrossSlot::Merge;
    let is_merged = merges && commands.can_merge(&planned, args);
    let reason = if is_merged { None } else { Reason::of(&planned.plan) };
    if !session.worker.servers.has_one_server.get() {
        return Some((if merges { commands.plan_merged(planned, args) } else { planned }, None));
    }
    Some((commands.plan_on_one_server(planned, args, slots), reason))
}

/// Whether a rule for the database can give a command of a search module its server. A transaction only follows its keys.
fn may_route_search(session: &SessionActor) -> bool {
    session.worker.can_place_keys()
        && session.client.next_database() == 0
        && !session.client.transaction.is_open()
}

/// Records a request that would fail with several servers, unless the client may not send it.
#[cold]
pub(in crate::session) fn note_unready(
    session: &SessionActor,
    planned: &Planned<'_>,
    reason: Reason,
    args: &Args<'_>,
) {
    let worker = &session.worker;
    let client = &session.client;
    if client.is_allowed() {
        worker.note_unready(planned.command, reason, args);
    }
}
