//! Plans requests again whose first plan depends on the servers: those that work only because one server
//! has all slots, and commands that are not in the table.

use std::sync::Arc;

use command::{Args, CommandTable, Plan, Planned, Rejection};
use config::CrossSlot;

use super::SessionActor;
use super::holding::learn_before;
use crate::readiness::{Reason, is_whole};

/// Whether a plan may depend on the servers.
#[inline]
pub(super) fn may_change(plan: &Plan) -> bool {
    match plan {
        Plan::Reject(_) => true,
        Plan::FanOut(keys) => is_whole(keys),
        _ => false,
    }
}

/// Returns the final plan of a request. `None` if the request has to wait for it.
#[cold]
pub(super) fn plan_again<'t>(
    session: &mut SessionActor,
    commands: &'t Arc<CommandTable>,
    planned: Planned<'t>,
    args: &Args<'_>,
) -> Option<Planned<'t>> {
    if matches!(planned.plan, Plan::Reject(Rejection::UnknownCommand { .. }))
        && learn_before(session, commands, args)
    {
        return None;
    }
    let merges = session.worker.settings.config.cross_slot == CrossSlot::Merge;
    if !session.worker.has_one_server.get() {
        return Some(if merges { commands.plan_merged(planned, args) } else { planned });
    }
    let is_merged = merges && commands.can_merge(&planned, args);
    let reason = Reason::of(&planned.plan).filter(|_| !is_merged);
    let planned = commands.plan_on_one_server(planned, args);
    // A request that waits for earlier ones or for its permission is planned again. It counts once.
    let runs_alone = matches!(planned.plan, Plan::Local(local) if local.runs_alone());
    if let (Some(reason), Some(command)) = (reason, planned.command)
        && (!runs_alone || session.window.is_empty())
        && session.client.check.is_none()
    {
        session.worker.readiness.borrow_mut().note(commands, command, reason, args);
    }
    Some(planned)
}
