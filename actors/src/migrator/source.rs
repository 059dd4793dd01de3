//! The commands for the sources of migrating slots, and what follows from their replies.

use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use config::MigrationMethod;
use net::migrate::{Deadlines, Migrate, source_user};
use routing::{BackendAddr, Direction};
use slog::{info, warn};
use smallvec::SmallVec;

use super::deadlines::AskedDeadlines;
use super::durable::Release;
use super::lane::{MOVE_PAUSE_MS, TargetState};
use super::queues::{EntryId, Key, KeyState, Keys};
use super::wire::{self, Capabilities, MoveMethod, MoveReply};
use super::{
    LaneId, Migration, MigratorActor, RELEASED_KEYS_MAX, REMEMBERED_KEY_BYTES_MAX, Side, Waiting,
    target,
};
use crate::backend_conn::{Before, ConnMode, ForwardBatch, ForwardRequest};
use crate::message::client_error::RequestFailure;
use crate::message::reply::Ticket;
use crate::server_state::turns::{MoveTurn, TurnFreed};
use crate::stats::slow_log::Stamps;
use crate::worker::Settings;

/// A command to which a server has not replied yet. `CheckTarget` and `RestoreDeadlines` are for the target,
/// and all others for the source.
pub(super) enum SourceCommand {
    /// Returns the supported commands.
    Capabilities(BackendAddr),
    /// Returns the deadline of a key that is about to move.
    Deadline(AskedDeadlines, Key),
    /// Moves or copies keys to the target.
    Move { sent: SentMove, deadlines: AskedDeadlines, _turn: MoveTurn },
    /// Corrects the keys of a move on the target. The bytes are the reply to that move.
    RestoreDeadlines(SentMove, Bytes),
    /// Deletes a key that the target has already.
    Delete { lane: LaneId, key: Key },
    /// Deletes keys that the in-sync replicas of the target have.
    DeleteCopied(Release),
    /// Executes a request.
    Exec(EntryId),
    /// Returns the memory of the target.
    CheckTarget(LaneId),
    /// Returns whether the source has keys that cannot move. `text` is the reason why they cannot.
    LookUp { lane: LaneId, keys: Vec<Key>, text: String },
}

/// The keys of one command that moves them, or only `copies` them.
pub(super) struct SentMove {
    pub(super) lane: LaneId,
    keys: Vec<Key>,
    sent_ms: u64,
    copies: bool,
}

/// What is known about a source.
pub(super) enum Source {
    /// The capabilities of the source were requested; these requests wait for them.
    Requested(Vec<(Keys, Waiting)>),
    Known(Capabilities),
}

impl Source {
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Waiting> {
        self.entries().iter().map(|(_, waiting)| waiting)
    }

    fn waiting_keys(&self) -> impl Iterator<Item = &Key> {
        self.entries().iter().flat_map(|(keys, _)| keys)
    }

    fn entries(&self) -> &[(Keys, Waiting)] {
        match self {
            Self::Requested(waiting) => waiting,
            Self::Known(_) => &[],
        }
    }
}

/// Another worker has finished moving keys, so a waiting lane may continue.
impl Handler<TurnFreed> for MigratorActor {
    type Result = ();

    fn handle(&mut self, _: TurnFreed, _ctx: &mut Self::Context) {
        self.lanes.retry_turns();
        self.finish_message();
    }
}

impl MigratorActor {
    /// The method for moving the keys of a migration; `None` if it needs capabilities of the source
    /// that are not known yet. `MIGRATE` needs them for the deadlines.
    pub(super) fn method(&self, migration: &Migration) -> Option<MoveMethod> {
        let capabilities = || match self.sources.get(&migration.source)? {
            Source::Known(capabilities) => Some(*capabilities),
            Source::Requested(_) => None,
        };
        // The commands of Codis servers compute slots without rules, and cannot copy a key.
        let needs_migrate = self.worker.servers.placement.borrow().has_rules()
            || self.worker.shared.in_sync.is_on();
        match self.worker.settings.config.migration_method {
            MigrationMethod::Auto if !needs_migrate => {
                Some(capabilities()?.method(migration.is_semi_async))
            }
            MigrationMethod::Sync if !needs_migrate => Some(MoveMethod::Sync),
            MigrationMethod::SemiAsync if !needs_migrate => Some(MoveMethod::SemiAsync),
            _ => capabilities().and(Some(MoveMethod::Migrate)),
        }
    }

    /// Whether a source has released all these keys, and no earlier request for any of them waits for
    /// its capabilities (N-3). Such keys are served while the source is not reachable.
    pub(super) fn has_released_all(&self, keys: &Keys, source: &BackendAddr) -> bool {
        let earlier = self.sources.get(source).map(Source::waiting_keys);
        keys.iter().all(|key| self.released.contains(key))
            && !earlier.into_iter().flatten().any(|key| keys.contains(key))
    }

    pub(super) fn wait_for_capabilities(&mut self, keys: Keys, waiting: Waiting) {
        let addr = waiting.migration.source.clone();
        let migration = Arc::clone(&waiting.migration);
        if let Some(Source::Requested(others)) = self.sources.get_mut(&addr) {
            others.push((keys, waiting));
            return;
        }
        let database = keys.first().map_or(0, |(database, _)| *database);
        self.sources.insert(addr.clone(), Source::Requested(vec![(keys, waiting)]));
        let mut request = Vec::new();
        resp::encode::request(&mut request, &wire::CAPABILITIES);
        self.send_command(&migration, database, request, SourceCommand::Capabilities(addr));
    }

    /// Requests the keys of a request that were not requested yet. Returns false if the request has
    /// failed, because the source pauses.
    pub(super) fn request_keys(&mut self, id: EntryId) -> bool {
        let Some(waiting) = self.queues.payload(id) else {
            return false;
        };
        let migration = Arc::clone(&waiting.migration);
        let method = waiting.method;
        let now_ms = self.worker.clock.now_ms();
        let mut missing = self.queues.keys(id).to_vec();
        missing.retain(|key| {
            matches!(self.queues.state(key), Some(KeyState::Unrequested | KeyState::Unconfirmed))
        });
        for keys in missing.chunk_by(|first, second| first.0 == second.0) {
            let Some((database, _)) = keys.first() else { continue };
            let lane_id = LaneId { migration: Arc::clone(&migration), database: *database, method };
            let lane = self.lanes.entry(&lane_id);
            if let Some(text) = lane.paused(now_ms).map(str::to_owned) {
                self.fail_keys(keys, Some((method, &text)));
                return false;
            }
            for key in keys {
                self.queues.set_state(key, KeyState::Requested);
                lane.add(key.clone());
            }
            self.lanes.mark_changed(lane_id);
        }
        true
    }

    /// Sends the next moves of the changed lanes, as far as their limits allow.
    pub(super) fn send_moves(&mut self) {
        while let Some(lane_id) = self.lanes.pop_changed() {
            if target::waits_for_target(self, &lane_id) {
                continue;
            }
            let Some(turn) = self.turn(&lane_id) else {
                continue;
            };
            let queues = &self.queues;
            let Some(keys) = self
                .lanes
                .get_mut(&lane_id)
                .and_then(|lane| lane.next(lane_id.method, |key| queues.is_waited_for(key)))
            else {
                continue;
            };
            if let Some(text) = self.lanes.entry(&lane_id).use_target() {
                target::look_up(self, &lane_id, keys, text);
                continue;
            }
            let has_user = lane_id.migration.has_source_user
                && self.lanes.get_mut(&lane_id).is_some_and(|lane| !lane.lacks_source_user);
            let copies = self.worker.shared.in_sync.is_on();
            let request = encode_move(&self.worker.settings, &lane_id, &keys, has_user, copies);
            let sent_ms = self.worker.clock.now_ms();
            let migration = Arc::clone(&lane_id.migration);
            let database = lane_id.database;
            let deadlines = AskedDeadlines::ask(self, &lane_id, &keys);
            let sent = SentMove { lane: lane_id.clone(), keys, sent_ms, copies };
            let command = SourceCommand::Move { sent, deadlines, _turn: turn };
            self.worker.counters.key_moves_total.add(1);
            self.send_command(&migration, database, request, command);
            // The lane may allow another one.
            self.lanes.mark_changed(lane_id);
        }
    }

    /// The turn for the next move of a lane; `None` if the lane has nothing to move or must wait.
    fn turn(&mut self, id: &LaneId) -> Option<MoveTurn> {
        let lane = self.lanes.get_mut(id)?;
        let turn_to = self.turn_to.as_ref()?;
        let direction =
            Direction { source: id.migration.source.clone(), target: id.migration.target.clone() };
        let turns = &self.worker.shared.move_turns;
        if !lane.is_ready(id.method) {
            if std::mem::take(&mut lane.waits_for_turn) {
                turns.withdraw(&direction, turn_to);
                // Other lanes of this direction used the same entry of the queue.
                self.lanes.retry_turns();
            }
            return None;
        }
        let turn = turns.take(direction, turn_to);
        lane.waits_for_turn = turn.is_none();
        turn
    }

    /// Sends a command to the source of a migration, or to its target.
    pub(super) fn send_command(
        &mut self,
        migration: &Arc<Migration>,
        database: u16,
        request: Vec<u8>,
        command: SourceCommand,
    ) {
        let side = match command {
            SourceCommand::CheckTarget(_) | SourceCommand::RestoreDeadlines(..) => Side::Target,
            _ => Side::Source,
        };
        let Some(reply_to) = self.reply_to.clone() else {
            return;
        };
        // Wrapping is safe: there are far fewer commands in flight than numbers.
        let number = self.next_command;
        self.next_command = number.wrapping_add(1);
        self.commands.insert(number, command);
        let len = u32::try_from(request.len()).unwrap_or(u32::MAX);
        let forward = ForwardRequest::for_backend(Ticket::from_number(number), len);
        let data = Bytes::from(request);
        let parts = Bytes::new();
        let batch = ForwardBatch {
            reply_to,
            data,
            parts,
            requests: SmallVec::from([forward]),
            before: Before::Nothing,
        };
        self.forward(migration, side, ConnMode::own(database), batch);
    }

    /// Handles the reply to a command.
    pub(super) fn take_reply(
        &mut self,
        number: u32,
        reply: &Bytes,
        stamps: Stamps,
        ctx: &mut Context<Self>,
    ) {
        match self.commands.remove(&number) {
            Some(SourceCommand::Capabilities(source)) => self.take_capabilities(&source, reply),
            Some(SourceCommand::Deadline(deadlines, key)) => deadlines.take_reply(&key, reply),
            Some(SourceCommand::Move { sent, deadlines, .. }) => {
                deadlines.restore(self, sent, reply);
            }
            Some(SourceCommand::RestoreDeadlines(sent, moved)) => {
                let is_postponed = reply.strip_prefix(b"-").is_some_and(Deadlines::is_postponed);
                self.end_correction(sent, &moved, is_postponed);
            }
            Some(SourceCommand::Delete { lane, key }) => self.take_delete_reply(lane, key, reply),
            Some(SourceCommand::DeleteCopied(release)) => match reply.first() {
                Some(b':') => self.confirm(release, Side::Source),
                _ => self.abandon(&release),
            },
            Some(SourceCommand::Exec(id)) => self.take_exec_reply(id, reply, stamps, ctx),
            Some(SourceCommand::CheckTarget(lane)) => target::take_target_reply(self, lane, reply),
            Some(SourceCommand::LookUp { lane, keys, text }) => {
                target::take_look_up_reply(self, lane, keys, &text, reply);
            }
            None => {}
        }
    }

    /// Handles a command that gets no reply. Whether the source has executed it is not known (N-1).
    pub(super) fn take_failure(&mut self, number: u32, failure: RequestFailure) {
        match self.commands.remove(&number) {
            Some(SourceCommand::Capabilities(source)) => {
                if let Some(Source::Requested(waiting)) = self.sources.remove(&source) {
                    for (keys, waiting) in waiting {
                        self.fail(&waiting, RequestFailure::MoveFailed, None);
                        self.waiting_by_slot.remove(&keys);
                    }
                }
            }
            Some(SourceCommand::CheckTarget(lane)) => target::take_target_failure(self, lane),
            Some(
                SourceCommand::Move { sent: SentMove { lane, keys, .. }, .. }
                | SourceCommand::LookUp { lane, keys, .. },
            ) => {
                self.forget_capabilities(&lane.migration.source);
                self.lanes.end_command(&lane);
                self.fail_keys(&keys, None);
                self.lanes.mark_changed(lane);
            }
            Some(SourceCommand::Delete { lane, key }) => {
                self.lanes.end_command(&lane);
                self.fail_keys(&[key], None);
                self.lanes.mark_changed(lane);
            }
            Some(SourceCommand::DeleteCopied(release)) => self.abandon(&release),
            Some(SourceCommand::Exec(id)) => self.fail_exec(id, failure, None),
            Some(SourceCommand::RestoreDeadlines(sent, moved)) => {
                self.end_correction(sent, &moved, true);
            }
            Some(SourceCommand::Deadline(..)) | None => {}
        }
    }

    /// Handles the reply to a move after the correction of its deadlines. If the correction was postponed,
    /// copied keys are not released.
    fn end_correction(&mut self, sent: SentMove, moved: &[u8], is_postponed: bool) {
        if !(is_postponed && sent.copies) {
            return self.take_move_reply(sent, moved);
        }
        self.lanes.end_command(&sent.lane);
        self.fail_keys(&sent.keys, None);
        self.lanes.mark_changed(sent.lane);
    }

    /// Forgets the capabilities of a source, since another server may get its address. Requests that
    /// wait for its capabilities are not affected.
    pub(super) fn forget_capabilities(&mut self, source: &BackendAddr) {
        if let Some(Source::Known(_)) = self.sources.get(source) {
            self.sources.remove(source);
        }
    }

    fn take_capabilities(&mut self, source: &BackendAddr, reply: &Bytes) {
        let capabilities = Capabilities::decode(reply);
        info!(self.worker.log, "source of migrating slots"; "backend" => %source,
            "worker" => self.worker.index, "supports" => %capabilities);
        let known = self.sources.insert(source.clone(), Source::Known(capabilities));
        if let Some(Source::Requested(waiting)) = known {
            for (keys, mut waiting) in waiting {
                waiting.method = self.method(&waiting.migration).unwrap_or(MoveMethod::Migrate);
                self.enqueue(keys, waiting);
            }
        }
    }

    pub(super) fn take_move_reply(&mut self, sent: SentMove, reply: &[u8]) {
        let SentMove { lane: ref lane_id, keys, sent_ms, copies } = sent;
        // The side that confirms first, if the keys were only copied. With NOKEY, the target has
        // got nothing, so only the replicas of the source have to confirm.
        let side = if reply.starts_with(b"+NOKEY") { Side::Source } else { Side::Target };
        let confirmer = copies.then_some(side);
        let now_ms = self.worker.clock.now_ms();
        let method = lane_id.method;
        let lane = self.lanes.entry(lane_id);
        lane.end_command();
        let had_user =
            lane_id.migration.has_source_user && !std::mem::take(&mut lane.lacks_source_user);
        // After a failed login, the target closes the connection if a key is large. The source then
        // reports a write error, as for a timeout, but before `migration_timeout` has passed.
        let is_early = u128::from(now_ms.saturating_sub(sent_ms))
            < self.worker.settings.config.migration_timeout.as_millis();
        let is_login_failure = |text: &str| {
            text.contains("WRONGPASS") || (is_early && text.contains("writing to target"))
        };
        match MoveReply::decode(method, reply) {
            MoveReply::Released => match confirmer {
                Some(side) => self.begin_release(lane_id, keys, side),
                None => self.release_keys(&keys),
            },
            // The target does not accept the source's own user: it has restarted, or the dashboard
            // has another password than this proxy. The keys are tried again with the proxy's
            // credentials.
            MoveReply::Failed(text) | MoveReply::Unreachable(text)
                if had_user && is_login_failure(&text) =>
            {
                lane.lacks_source_user = true;
                lane.add_single(keys);
            }
            // The error does not say which key has caused it, so each key is tried alone.
            MoveReply::TargetHasKey | MoveReply::Failed(_) if keys.len() > 1 => {
                lane.add_single(keys);
            }
            MoveReply::TargetHasKey if confirmer.is_some() => {
                self.begin_release(lane_id, keys, Side::Target);
            }
            MoveReply::TargetHasKey => {
                keys.into_iter().for_each(|key| self.delete_key(lane_id, key));
            }
            MoveReply::Unreachable(text) => {
                let mut failed = keys;
                if is_early && method == MoveMethod::Migrate {
                    // The error came before the timeout, so the target does not hang, and the lane
                    // need not pause. The target closes the connection for a key that is too large,
                    // for example.
                    lane.target = TargetState::Closed {
                        until_ms: now_ms + MOVE_PAUSE_MS,
                        text: text.clone(),
                    };
                } else {
                    lane.target = TargetState::Unknown;
                    failed.extend(lane.pause(now_ms, now_ms.saturating_sub(sent_ms), &text));
                }
                warn!(self.worker.log, "keys not moved: the source cannot reach the target";
                    "source" => %lane_id.migration.source, "target" => %lane_id.migration.target,
                    "worker" => self.worker.index, "keys" => failed.len(), "error" => &text);
                self.fail_keys(&failed, Some((method, &text)));
            }
            MoveReply::Failed(text) => {
                lane.target = TargetState::Unknown;
                warn!(self.worker.log, "key not moved"; "source" => %lane_id.migration.source,
                    "target" => %lane_id.migration.target, "worker" => self.worker.index,
                    "error" => &text);
                if text.contains("unknown command") {
                    self.forget_capabilities(&lane_id.migration.source);
                }
                self.fail_keys(&keys, Some((method, &text)));
            }
        }
        self.lanes.mark_changed(lane_id.clone());
    }

    /// Deletes a key at the source, because the copy of the target is the valid one. Without this, the
    /// key could be moved again after a client has deleted it at the target.
    fn delete_key(&mut self, lane_id: &LaneId, key: Key) {
        if let Some(lane) = self.lanes.get_mut(lane_id) {
            lane.begin_command();
        }
        let mut request = Vec::new();
        resp::encode::request(&mut request, &[b"UNLINK", &key.1]);
        let migration = Arc::clone(&lane_id.migration);
        let database = lane_id.database;
        let command = SourceCommand::Delete { lane: lane_id.clone(), key };
        self.send_command(&migration, database, request, command);
    }

    fn take_delete_reply(&mut self, lane: LaneId, key: Key, reply: &Bytes) {
        self.lanes.end_command(&lane);
        if reply.first() == Some(&b':') {
            self.release_keys(&[key]);
        } else {
            let text = wire::error_text(reply);
            self.fail_keys(&[key], Some((lane.method, &text)));
        }
        self.lanes.mark_changed(lane);
    }

    /// The source has released these keys: it does not have them, and does not get them again while
    /// their slots migrate. Their requests can be executed at the target.
    pub(super) fn release_keys(&mut self, keys: &[Key]) {
        for key in keys {
            self.queues.set_state(key, KeyState::Released);
            // A key is only remembered if a request waits for it. Otherwise nothing has delayed the
            // update of its slot, and the release may belong to a migration that has ended.
            if self.queues.is_waited_for(key) {
                self.remember(key);
            }
        }
        self.advance(keys.iter().cloned().collect());
    }

    /// Remembers a released key, so that later requests need not ask the source. A full set is
    /// emptied, which only costs further questions.
    pub(super) fn remember(&mut self, key: &Key) {
        if self.released.len() >= RELEASED_KEYS_MAX {
            self.released.clear();
        }
        if key.1.len() <= REMEMBERED_KEY_BYTES_MAX {
            self.released.insert(key.clone());
        }
    }
}

/// Encodes the command that moves some keys.
fn encode_move(
    settings: &Settings,
    lane: &LaneId,
    keys: &[Key],
    has_user: bool,
    copies: bool,
) -> Vec<u8> {
    let target = &lane.migration.target;
    let timeout = settings.config.migration_timeout;
    if let (MoveMethod::Sync, Some((_, key))) = (lane.method, keys.first()) {
        // The reply releases all keys of the command, so none may be left out.
        debug_assert_eq!(keys.len(), 1, "SLOTSMGRTTAGONE names only one key");
        return wire::tag_one(target, timeout, key);
    }
    let credentials = settings.credentials_of(target);
    let user = has_user.then(|| source_user(&lane.migration.source, credentials));
    let migrate = Migrate {
        target,
        credentials: user.as_ref().unwrap_or(credentials),
        database: lane.database.into(),
        timeout,
        replaces: lane.migration.replaces,
        copies,
    };
    wire::migrate(&migrate, keys)
}
