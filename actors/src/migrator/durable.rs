//! Moves the keys of requests while writes are durable.
//!
//! ```text
//! MIGRATE COPY ─► the set of the target confirms ─► UNLINK on the source ─► the set of the source confirms ─► writes run
//!      └─► reads run                                 the source has no such key ──┘
//! ```
//!
//! The first confirmation keeps a failover of the target from losing the key. The second one keeps a failover of the source from
//! bringing back a key that a client has changed. Until then both copies are equal, so reads wait for no replica.
//!
//! A release that fails only fails the writes that were waiting when it began. Later writes get a new one, with its own time limit.
//!
//! Bounds: those of the gate. A slot update waits for confirmations for at most [`DRAIN_PATIENCE_MS`].

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;

use super::lane::LaneId;
use super::queues::{EntryId, Key, KeyState, Keys};
use super::source::SourceCommand;
use super::{MigratorActor, Side};
use crate::backend_conn::gate;
use crate::message::client_error::RequestFailure;
use crate::server_state::gates::Unconfirmed;

/// How long a drain waits for a confirmation. A stalled replica must not block the update that
/// removes it.
const DRAIN_PATIENCE_MS: u64 = 500;

/// Keys between their copy and their release. They count as waiting requests, so no UNLINK follows an update of their slots (N-5).
pub(super) struct Release {
    lane: LaneId,
    keys: Keys,
    /// The first request that has entered after the release began.
    first_later: EntryId,
}

/// The releases that wait at a gate.
#[derive(Default)]
pub(super) struct Confirmations {
    pub(super) reply_to: Option<Recipient<Confirmed>>,
    /// The releases by their number, each with the time at which it began to wait.
    open: BTreeMap<u64, (Release, u64)>,
    next: u64,
}

/// The answer of a gate.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Confirmed {
    number: u64,
    side: Side,
    is_confirmed: bool,
}

impl Handler<Confirmed> for MigratorActor {
    type Result = ();

    fn handle(&mut self, answer: Confirmed, _ctx: &mut Self::Context) {
        let Some((release, _)) = self.confirmations.open.remove(&answer.number) else { return };
        match (answer.is_confirmed, answer.side) {
            (false, _) => self.abandon(&release),
            (true, Side::Target) => {
                let names = release.keys.iter().map(|(_, key)| key.as_ref());
                let mut request = Vec::new();
                resp::encode::request(
                    &mut request,
                    &Vec::from_iter([&b"UNLINK"[..]].into_iter().chain(names)),
                );
                let migration = Arc::clone(&release.lane.migration);
                let database = release.lane.database;
                self.send_command(
                    &migration,
                    database,
                    request,
                    SourceCommand::DeleteCopied(release),
                );
            }
            (true, Side::Source) => {
                release.keys.iter().for_each(|key| self.remember(key));
                self.release_keys(&release.keys);
                self.waiting_by_slot.remove(&release.keys);
            }
        }
        self.finish_message();
    }
}

impl MigratorActor {
    /// Begins to release keys whose current values the target has. `first` is the side that confirms next.
    pub(super) fn begin_release(&mut self, lane: &LaneId, keys: Vec<Key>, first: Side) {
        // Only keys for which a request of this migration waits are released. A waiting request
        // delays the update of its slot; the slot of any other key may have been updated already.
        let needs_release = |key: &Key| {
            let waiting = self.queues.first(key).and_then(|id| self.queues.payload(id));
            waiting.is_some_and(|waiting| waiting.migration == lane.migration)
                && self.queues.state(key) != Some(KeyState::Released)
        };
        let keys = Keys::from_iter(keys.into_iter().filter(needs_release));
        if keys.is_empty() {
            return;
        }
        let first_later = self.queues.next_id();
        keys.iter().for_each(|key| self.queues.set_state(key, KeyState::Copied(first_later)));
        self.waiting_by_slot.add(&keys);
        self.confirm(Release { lane: lane.clone(), keys: keys.clone(), first_later }, first);
        self.advance(keys);
    }

    /// Asks the gate of one side to confirm a release. The answer arrives as [`Confirmed`].
    #[expect(clippy::disallowed_methods, reason = "BOUND: one per open release")]
    pub(super) fn confirm(&mut self, release: Release, side: Side) {
        let Some(reply_to) = self.confirmations.reply_to.clone() else { return };
        let number = self.confirmations.next;
        let migration = &release.lane.migration;
        self.confirmations.next += 1;
        let server = if side == Side::Source { &migration.source } else { &migration.target };
        let bytes = release.keys.iter().map(|key| size_of_val(key) + key.1.len()).sum();
        let finish = move |result: Result<(), Unconfirmed>| {
            reply_to.do_send(Confirmed { number, side, is_confirmed: result.is_ok() });
        };
        gate::hold(&self.worker, server, bytes, Box::new(finish));
        self.confirmations.open.insert(number, (release, self.worker.clock.now_ms()));
    }

    /// Fails the writes that have waited for a whole release; they were not sent. Begins again for later ones.
    pub(super) fn abandon(&mut self, Release { lane, keys, first_later }: &Release) {
        self.waiting_by_slot.remove(keys);
        let mut keys = keys.clone();
        // A release outlasts the read that began it, so a key may have a newer one.
        keys.retain(|key| self.queues.state(key) == Some(KeyState::Copied(*first_later)));
        keys.iter().for_each(|key| self.queues.set_state(key, KeyState::Unconfirmed));
        let is_refused = [&lane.migration.source, &lane.migration.target]
            .into_iter()
            .any(|server| self.worker.shared.in_sync.refuses_writes(server));
        let failure =
            if is_refused { RequestFailure::NoReplicas } else { RequestFailure::MoveFailed };
        let may_repeat = !is_refused && self.drains.is_empty();
        let mut later = Vec::new();
        for id in self.queues.waiting_for(&keys) {
            if self.only_reads(id) {
                continue;
            }
            if may_repeat && id >= *first_later {
                later.push(id);
            } else if let Some((own, waiting)) = self.remove(id) {
                self.fail(&waiting, failure, None);
                keys.extend(own);
            }
        }
        // ORDER: the reads before the later writes run first, because they would wait for the new copy.
        self.advance(keys);
        // The target may have lost its copy, so a new confirmation alone would not be enough.
        for id in later {
            self.request_keys(id);
        }
    }

    /// Gives up the confirmations that delay a slot update.
    pub(super) fn expire_confirmations(&mut self) {
        let now_ms = self.worker.clock.now_ms();
        while !self.drains.is_empty()
            && let Some(oldest) = self.confirmations.open.first_entry()
            && now_ms >= oldest.get().1 + DRAIN_PATIENCE_MS
        {
            let (release, _) = oldest.remove();
            self.abandon(&release);
            self.finish_message();
        }
    }

    /// Whether a request can run while the source may still have its keys.
    pub(super) fn may_read_copies(&self, id: EntryId) -> bool {
        let is_missing = |key| {
            matches!(self.queues.state(key), Some(KeyState::Unrequested | KeyState::Requested))
        };
        !self.queues.keys(id).iter().any(is_missing) && self.only_reads(id)
    }

    fn only_reads(&self, id: EntryId) -> bool {
        self.queues.payload(id).is_some_and(|waiting| {
            // A dedicated connection sends EXISTS to have its keys moved before it writes, so
            // EXISTS counts as a write. The third line of an encoded request is its command.
            let is_exists = waiting.frame.split(|byte| *byte == b'\n').nth(2) == Some(b"EXISTS\r");
            !is_exists && !crate::backend_conn::effects::may_write(&self.worker, &waiting.frame)
        })
    }
}
