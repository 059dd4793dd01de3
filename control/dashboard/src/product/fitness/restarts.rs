//! The flaws that only show when a server restarts.

use std::time::Duration;

use admin_api::problems::ProblemKind;

use super::{Flaw, Server};

/// The time that the dashboard needs to find a restart and to park the replicas.
const SYNC_DELAY_MIN: Duration = Duration::from_secs(3);

/// The flaw of a primary that would send its snapshot to its `replicas` before they can be parked.
pub(super) fn fast_sync(Server { addr, state }: Server<'_>, replicas: usize) -> Option<Flaw> {
    let has_short_delay = state.sync_delay.is_some_and(|delay| delay < SYNC_DELAY_MIN);
    let settings = if has_short_delay && replicas > 0 {
        "repl-diskless-sync yes and repl-diskless-sync-delay 5"
    } else if (1..=replicas as u64).contains(&state.profile.sync_replicas_max) {
        "repl-diskless-sync-max-replicas 0"
    } else {
        return None;
    };
    let text = format!(
        "if {addr} restarts without its data, its replicas delete theirs before the dashboard can \
         prevent it: set {settings} on all servers of the group"
    );
    Some(Flaw::warning(ProblemKind::FastSync, text))
}

/// A server without persistence that writes a snapshot for each backup, move and new replica.
pub(super) fn old_snapshot(Server { addr, state }: Server<'_>) -> Option<Flaw> {
    let leaves_snapshot =
        state.profile.syncs_by_file && state.profile.stops_unsaved && state.aof_bytes.is_none();
    leaves_snapshot.then(|| {
        Flaw::warning(
            ProblemKind::OldSnapshot,
            format!(
                "{addr} saves nothing, but a backup, a move or a new replica leaves a snapshot, \
                 whose old keys return when it restarts: set repl-diskless-sync yes, and delete \
                 that file"
            ),
        )
    })
}

pub(super) fn failed_rewrite(Server { addr, state }: Server<'_>) -> Option<Flaw> {
    let text = format!(
        "{addr} has failed to rewrite its append-only file. After a full synchronization, that \
         file has old keys until a rewrite succeeds: its log has the reason"
    );
    state.profile.has_failed_rewrite.then(|| Flaw::warning(ProblemKind::FailingDisk, text))
}
