//! The last check of a replica before its promotion, and whose data it replaces.

use std::time::Duration;

use crate::control::Control;
use crate::product::{Cause, Comparison, Heir, Lineage, PrimaryState, Refusal, ServerState};

/// If no dashboard has seen the primary lately, it is superseded by a replica that was connected so long ago.
const UNSEEN_MAX: Duration = Duration::from_secs(80);

/// What the promotion of a replica means for the data of the other servers.
pub(super) fn heir(
    control: &Control,
    group: u16,
    (addr, state): (&str, &ServerState),
    cause: Cause,
) -> Result<Heir, Refusal> {
    let compared = control.comparison(group);
    let compared = compared.ok_or_else(|| Refusal::new(format!("group {group} has no server")))?;
    let has_history = compared.extents.contains_key(addr);
    let Lineage { primary, run_id, .. } = &compared.lineage;
    let heir = Heir {
        addr: addr.to_owned(),
        run_id: state.run_id.clone(),
        history: state.history.clone(),
        branch: state.branch.clone(),
        keys: state.keys,
        primary_offset: control.servers.recents().of(primary, run_id).map_or(0, |it| it.offset()),
        has_history: cause == Cause::Planned || has_history,
        superseded: Vec::new(),
        earlier: Vec::new(),
        is_forced: cause == Cause::Forced && compared.primary == PrimaryState::Serving,
        is_planned: cause == Cause::Planned,
    };
    // INVARIANT I-8.
    if let Some(latest) = compared.latest.as_ref().filter(|latest| latest.candidate.addr == addr) {
        return Ok(Heir {
            superseded: latest.covered.clone(),
            earlier: latest.earlier.clone(),
            ..heir
        });
    }
    // INVARIANT I-2: it may have left since it was chosen. No set changes during a promotion.
    let has_refused = compared.lineage.has_refused(addr);
    let is_member = control.read(|it| it.durability().has_member(group, addr, &state.run_id));
    let is_outside = is_member.is_some_and(|is_member| !is_member || has_refused);
    if is_outside && matches!(cause, Cause::Dead | Cause::Lost) {
        return Err(Refusal::new(format!("{addr} is not in sync any more")));
    }
    if cause == Cause::Dead && !has_history {
        return Err(Refusal::new(format!(
            "{addr} has lost the data of its primary in the meantime"
        )));
    }
    if has_refused {
        return Ok(heir);
    }
    // INVARIANT I-2: a file with more keys than a member only lacks the latest deletions.
    let is_in_sync = matches!(cause, Cause::Dead | Cause::Lost)
        && compared.complete.contains(addr)
        && compared.lineage.restores_until.is_none();
    let is_complete = cause == Cause::Planned || is_in_sync;
    Ok(Heir { superseded: superseded(control, &compared, &heir, state, is_complete), ..heir })
}

/// The servers whose data may be replaced after the promotion. `is_complete`: the heir has all acknowledged writes.
fn superseded(
    control: &Control,
    compared: &Comparison,
    heir: &Heir,
    state: &ServerState,
    is_complete: bool,
) -> Vec<String> {
    let lineage = &compared.lineage;
    let addr = &heir.addr;
    let own = compared.extents.get(addr).map(|extent| extent.offset);
    let is_covered = |other: &String| match compared.extents.get(other) {
        Some(extent) => {
            !extent.has_diverged && !extent.has_own_writes && Some(extent.offset) <= own
        }
        None => false,
    };
    let others = compared.replicas.iter().map(|(other, _)| other).filter(|other| *other != addr);
    let others = others.filter(|other| {
        is_covered(other) || (is_complete && lineage.server(other).standing.is_covered())
    });
    // If the primary may have run on for long without its replica, it keeps its data when it returns.
    let recents = control.servers.recents();
    let last = recents.of(&lineage.primary, &lineage.run_id);
    let is_recent = last.is_some()
        || state.link.as_ref().and_then(|link| link.down_for).is_some_and(|time| time < UNSEEN_MAX);
    // The same if it may have writes that only another replica has received: in its memory, or in a file of unknown age.
    let has_unknown_file = matches!(compared.primary, PrimaryState::Lost | PrimaryState::Undecided)
        && !compared.extents.contains_key(&lineage.primary);
    let may_have_more = last.map_or(has_unknown_file, |last| {
        own < Some(last.replicated) || (has_unknown_file && own < Some(last.offset()))
    });
    let replaces_primary = is_complete
        || (is_recent
            && !may_have_more
            && lineage.restores_until.is_none()
            && !heir.is_forced
            && compared.current.contains(addr));
    others.chain(replaces_primary.then_some(&lineage.primary)).cloned().collect()
}
