//! Checks the target of a lane before `MIGRATE` sends keys to it.
//!
//! `MIGRATE` itself does not protect the keys. If the target lacks their database, it stores them in another one. If it is
//! full, it may evict others. So the migrator first sends `INFO memory` over its own connection to the target, which has
//! selected this database.
//!
//! | result                                         | the lane                                                        |
//! |------------------------------------------------|-----------------------------------------------------------------|
//! | the target does not evict keys, or may do so   | moves keys for [`CHECK_PERIOD_MS`]                              |
//! | it must not have restarted                     | sends one `MIGRATE` (`expected_primaries.rs`)                   |
//! | it evicts keys, and has room                   | sends one `MIGRATE`                                             |
//! | it evicts keys, and is nearly full             | only releases keys that the source does not have, with `EXISTS` |
//! | no reply within `migration_timeout`            | pauses: all its requests fail                                   |
//!
//! Bounds: one check in flight per lane.

use std::sync::Arc;

use bytes::Bytes;
use net::migrate::ServerMemory;
use slog::warn;

use super::MigratorActor;
use super::lane::{LaneId, TargetState};
use super::queues::Key;
use super::source::SourceCommand;
use super::wire::MoveMethod;

/// How long the result of a check is valid.
const CHECK_PERIOD_MS: u64 = 1000;

/// How long a target counts as full.
const FULL_MS: u64 = 100;

/// The reasons that clients get when their keys cannot move.
const FULL: &str = "the target is nearly full and would evict keys";
const SILENT: &str = "the target does not answer, or does not have this database";

/// Whether a lane has to wait for a check of its target. Starts the check.
pub(super) fn waits_for_target(migrator: &mut MigratorActor, id: &LaneId) -> bool {
    let now_ms = migrator.worker.clock.now_ms();
    let Some(lane) = migrator.lanes.get_mut(id) else { return false };
    if id.method != MoveMethod::Migrate || !lane.is_ready(id.method) {
        return false;
    }
    match lane.target {
        TargetState::Open { until_ms, .. } | TargetState::Closed { until_ms, .. }
            if now_ms < until_ms =>
        {
            return false;
        }
        TargetState::Asked { .. } => return true,
        _ => lane.target = TargetState::Asked { sent_ms: now_ms },
    }
    let mut request = Vec::new();
    resp::encode::request(&mut request, &[b"INFO", b"memory"]);
    let command = SourceCommand::CheckTarget(id.clone());
    migrator.send_command(&id.migration, id.database, request, command);
    true
}

/// Handles the reply to a check. An error, such as a missing permission, still shows that the database exists.
pub(super) fn take_target_reply(migrator: &mut MigratorActor, id: LaneId, reply: &Bytes) {
    let now_ms = migrator.worker.clock.now_ms();
    let memory = ServerMemory::parse(&String::from_utf8_lossy(reply));
    let is_guarded = memory.evicts && !id.migration.allows_eviction;
    // The source connects to the target itself, and would also send keys to a restarted process.
    // The proxy's connection checks the run id, so a check before each move notices a restart.
    let expected = migrator.worker.shared.expected_primaries.run_id_of(&id.migration.target);
    let is_for_one_move = is_guarded || expected.is_some();
    migrator.lanes.entry(&id).target = if is_guarded && memory.room() == Some(0) {
        TargetState::Closed { until_ms: now_ms + FULL_MS, text: FULL.to_owned() }
    } else {
        TargetState::Open { until_ms: now_ms + CHECK_PERIOD_MS, is_for_one_move }
    };
    migrator.lanes.mark_changed(id);
}

/// Handles a check that gets no reply.
pub(super) fn take_target_failure(migrator: &mut MigratorActor, id: LaneId) {
    migrator.lanes.entry(&id).target = TargetState::Unknown;
    pause_for_target(migrator, id);
}

/// Fails the requests that wait for a target that hangs.
pub(super) fn expire_target_checks(migrator: &mut MigratorActor) {
    let timeout_ms = migrator.worker.settings.config.migration_timeout.as_millis();
    let now_ms = migrator.worker.clock.now_ms();
    let late = migrator
        .lanes
        .with_late_check(|sent_ms| u128::from(now_ms.saturating_sub(sent_ms)) >= timeout_ms);
    if !late.is_empty() {
        late.into_iter().for_each(|id| pause_for_target(migrator, id));
        migrator.finish_message();
    }
}

fn pause_for_target(migrator: &mut MigratorActor, id: LaneId) {
    let failed = migrator.lanes.entry(&id).pause(migrator.worker.clock.now_ms(), 0, SILENT);
    if !failed.is_empty() {
        warn!(migrator.worker.log,
            "keys not moved: the target does not answer, or lacks their database";
            "target" => %id.migration.target, "database" => id.database,
            "worker" => migrator.worker.index, "keys" => failed.len());
    }
    migrator.fail_keys(&failed, Some((id.method, SILENT)));
    migrator.lanes.mark_changed(id);
}

/// Asks the source whether it has any of these keys, which cannot move now. `text` is the reason why they
/// cannot.
pub(super) fn look_up(migrator: &mut MigratorActor, id: &LaneId, keys: Vec<Key>, text: String) {
    let names = keys.iter().map(|(_, key)| key.as_ref());
    let args: Vec<&[u8]> = std::iter::once(b"EXISTS".as_slice()).chain(names).collect();
    let mut request = Vec::new();
    resp::encode::request(&mut request, &args);
    let migration = Arc::clone(&id.migration);
    let command = SourceCommand::LookUp { lane: id.clone(), keys, text };
    migrator.send_command(&migration, id.database, request, command);
}

/// Releases the keys that the source does not have. Requests for the others fail.
pub(super) fn take_look_up_reply(
    migrator: &mut MigratorActor,
    id: LaneId,
    keys: Vec<Key>,
    text: &str,
    reply: &Bytes,
) {
    let lane = migrator.lanes.entry(&id);
    lane.end_command();
    if reply.starts_with(b":0\r") {
        if migrator.worker.shared.in_sync.is_on() {
            migrator.begin_release(&id, keys, super::Side::Source);
        } else {
            migrator.release_keys(&keys);
        }
    } else if keys.len() > 1 {
        lane.add_single(keys);
    } else {
        migrator.fail_keys(&keys, Some((id.method, text)));
    }
    migrator.lanes.mark_changed(id);
}
