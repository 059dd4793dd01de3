//! The migrator: holds requests of migrating slots until their keys have arrived at the target.
//!
//! A migrating slot has a source, which may still have some of its keys, and a target, its primary.
//! Before a request is sent to the target, the source must release its keys: it moves them, or replies
//! that it does not have them. `docs/internals/key-migration.md` describes the rules (N-1 to N-6) and the
//! commands for the servers.
//!
//! | message         | from             | effect                                                 |
//! |-----------------|------------------|--------------------------------------------------------|
//! | `MoveKeys`      | RouterActor      | requests are queued by key, sources get commands       |
//! | `DrainSlots`    | RouterActor      | answered when no request of the slots waits here       |
//! | `Reply::Batch`  | BackendConnActor | replies of sources                                     |
//! | `Reply::Failed` | BackendConnActor | a source does not reply: the requests for its keys fail|
//! | `Tick`          | RouterActor      | late checks end; sessions learn that requests wait     |
//!
//! Supervision: the router starts it with the first slot that migrates; it runs as long as its worker.
//!
//! Bounds: requests hold the credit of their sessions. At most [`RELEASED_KEYS_MAX`] released keys are
//! remembered. Each command has the deadline of the source's connection.
//!
//! | file          | content                                                  |
//! |---------------|----------------------------------------------------------|
//! | `queues.rs`   | the order of requests for each key                       |
//! | `lane.rs`     | which keys a source moves next                           |
//! | `server_state/turns.rs` | prevents servers from moving keys in a cycle   |
//! | `wire.rs`     | encodes commands for sources and decodes their replies   |
//! | `source.rs`   | sends commands to sources and handles the replies        |
//! | `target.rs`   | checks that a target can receive keys without loss       |
//! | `exec.rs`     | requests that the source executes itself                 |
//! | `deadlines.rs` | restores the deadlines that `MIGRATE` has delayed       |
//! | `durable.rs`  | waits for the in-sync replicas of both servers           |

mod deadlines;
mod durable;
mod exec;
mod lane;
mod messages;
mod migration;
mod queues;
mod source;
mod target;
mod wire;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use bytes::{Bytes, BytesMut};

use routing::{BackendAddr, SlotId};
use smallvec::SmallVec;

use crate::backend_conn::{Before, ConnMode, ForwardBatch, ForwardRequest};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Piece, RepliesFailed, Reply, ReplySpan, ReplyTo};
use crate::server_state::turns::TurnFreed;
use crate::stats::slow_log::Stamps;
use crate::worker::{Tick, Worker};
use lane::{LaneId, Lanes};
use queues::{EntryId, Key, KeyQueues, Keys};
use source::{Source, SourceCommand};
use wire::MoveMethod;

pub(crate) use messages::{DrainSlots, ForwardFor, MoveKeys, MoveRequest, Side, SlotsDrained};
pub(crate) use migration::Migration;

/// The most released keys that each worker remembers.
const RELEASED_KEYS_MAX: usize = 32 * 1024;

/// Longer keys are not remembered.
const REMEMBERED_KEY_BYTES_MAX: usize = 256;

/// The number of ticks between two notices to a session that its requests still wait.
const TICKS_PER_NOTICE: u32 = 20;

/// A request that waits for its keys.
struct Waiting {
    reply_to: ReplyTo,
    /// What its client has selected.
    mode: ConnMode,
    /// The bytes of the request alone.
    frame: Bytes,
    request: ForwardRequest,
    migration: Arc<Migration>,
    method: MoveMethod,
    entered_ms: u64,
    /// How often the request was sent to the source for execution.
    tries: u32,
    /// The source executes the request now, or a retry is scheduled.
    is_executing: bool,
}

/// Holds the requests of a worker for migrating slots until their keys have arrived at the target.
pub struct MigratorActor {
    worker: Rc<Worker>,
    /// The router. Both addresses lead to the same mailbox, so their messages keep their order.
    forward_to: Recipient<ForwardFor>,
    drained_to: Recipient<SlotsDrained>,
    /// Set when the actor starts.
    reply_to: Option<ReplyTo>,
    turn_to: Option<Recipient<TurnFreed>>,
    queues: KeyQueues<Waiting>,
    /// Keys that their sources have released, until their slots are filled.
    released: HashSet<Key>,
    lanes: Lanes,
    sources: BTreeMap<BackendAddr, Source>,
    /// Commands without a reply, by the number of their ticket.
    commands: HashMap<u32, SourceCommand>,
    next_command: u32,
    confirmations: durable::Confirmations,
    partial_replies: PartialReplies,
    waiting_by_slot: SlotCounts,
    drains: Vec<DrainSlots>,
    ticks: u32,
}

impl MigratorActor {
    pub(crate) fn new(
        worker: Rc<Worker>,
        forward_to: Recipient<ForwardFor>,
        drained_to: Recipient<SlotsDrained>,
    ) -> Self {
        let waiting_by_slot = SlotCounts::new(&worker);
        Self {
            worker,
            forward_to,
            drained_to,
            reply_to: None,
            turn_to: None,
            queues: KeyQueues::default(),
            released: HashSet::new(),
            lanes: Lanes::default(),
            sources: BTreeMap::new(),
            commands: HashMap::new(),
            next_command: 0,
            confirmations: durable::Confirmations::default(),
            partial_replies: PartialReplies::default(),
            waiting_by_slot,
            drains: Vec::new(),
            ticks: 0,
        }
    }
}

impl Actor for MigratorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.reply_to = Some(ReplyTo::new(ctx.address().recipient()));
        self.confirmations.reply_to = Some(ctx.address().recipient());
        self.turn_to = Some(ctx.address().recipient());
    }
}

impl Handler<MoveKeys> for MigratorActor {
    type Result = ();

    fn handle(&mut self, batch: MoveKeys, _ctx: &mut Self::Context) {
        for MoveRequest { request, migration } in batch.requests {
            let (frame, request) = request.detached(&batch.data, &batch.parts);
            let waiting = Waiting {
                reply_to: batch.reply_to.clone(),
                mode: batch.mode,
                frame,
                request,
                migration,
                method: MoveMethod::Migrate,
                entered_ms: self.worker.clock.now_ms(),
                tries: 0,
                is_executing: false,
            };
            self.accept(batch.mode.database, waiting);
        }
        self.finish_message();
    }
}

impl Handler<DrainSlots> for MigratorActor {
    type Result = ();

    fn handle(&mut self, drain: DrainSlots, _ctx: &mut Self::Context) {
        self.drains.push(drain);
        self.finish_message();
    }
}

impl Handler<Reply> for MigratorActor {
    type Result = ();

    fn handle(&mut self, reply: Reply, ctx: &mut Self::Context) {
        match reply {
            Reply::Batch(batch) => {
                let mut start = 0;
                for span in &batch.replies {
                    let range = start..start + span.len as usize;
                    start = range.end;
                    let bytes = batch.data.slice(range);
                    if let Some(reply) = self.partial_replies.add_piece(span, bytes) {
                        self.take_reply(span.ticket.number(), &reply, batch.stamps, ctx);
                    }
                }
            }
            Reply::Failed(RepliesFailed { failed, .. }) => {
                for (ticket, _, failure) in failed {
                    self.partial_replies.0.remove(&ticket.number());
                    self.take_failure(ticket.number(), failure);
                }
            }
            // The commands for sources are neither split nor parked.
            Reply::Split(_)
            | Reply::Local(..)
            | Reply::Push(_)
            | Reply::MessagesMissed
            | Reply::Invalidate(_)
            | Reply::RedirectBroken
            | Reply::Monitor(_)
            | Reply::StillParked
            | Reply::Piped(_)
            | Reply::Shared(_)
            | Reply::Mail
            | Reply::Resume => {}
        }
        self.finish_message();
    }
}

impl Handler<Tick> for MigratorActor {
    type Result = ();

    fn handle(&mut self, _: Tick, _ctx: &mut Self::Context) {
        target::expire_target_checks(self);
        self.expire_confirmations();
        self.ticks = self.ticks.wrapping_add(1);
        if !self.ticks.is_multiple_of(TICKS_PER_NOTICE) {
            return;
        }
        let now_ms = self.worker.clock.now_ms();
        self.lanes.remove_idle(now_ms);
        let mut notified = HashSet::new();
        for waiting in self.queues.payloads().chain(self.sources.values().flat_map(Source::waiting))
        {
            if notified.insert(waiting.reply_to.id()) {
                waiting.reply_to.send(Reply::StillParked);
            }
        }
    }
}

impl MigratorActor {
    /// Accepts a request: finds its keys and the method for moving them.
    fn accept(&mut self, database: u16, mut waiting: Waiting) {
        let keys = keys_of(&self.worker, database, &waiting.frame);
        if keys.is_empty() {
            self.forward_to_target(waiting);
            return;
        }
        self.waiting_by_slot.add(&keys);
        match self.method(&waiting.migration) {
            Some(method) => {
                waiting.method = method;
                self.enqueue(keys, waiting);
            }
            // Released keys need no move, so the method does not matter.
            None if self.has_released_all(&keys, &waiting.migration.source) => {
                self.enqueue(keys, waiting);
            }
            None => self.wait_for_capabilities(keys, waiting),
        }
    }

    fn enqueue(&mut self, keys: Keys, waiting: Waiting) {
        debug_assert!(!keys.is_empty(), "a request without keys would wait in no queue");
        let is_exec = waiting.method == MoveMethod::SemiAsync;
        let released = &self.released;
        let id = self.queues.enter(keys, waiting, |key| {
            if released.contains(key) {
                queues::KeyState::Released
            } else {
                queues::KeyState::Unrequested
            }
        });
        if !is_exec && !self.request_keys(id) {
            return;
        }
        if self.queues.is_first(id) {
            // One key is enough for `advance` to find the request.
            self.advance(self.queues.keys(id).iter().take(1).cloned().collect());
        }
    }

    /// Forwards the requests that can be executed now, beginning with the first ones for some keys
    /// (N-3).
    fn advance(&mut self, keys: Keys) {
        let mut keys = keys.into_vec();
        while let Some(key) = keys.pop() {
            let Some(id) = self.queues.first(&key).filter(|id| self.queues.is_first(*id)) else {
                continue;
            };
            let Some(waiting) = self.queues.payload(id) else {
                continue;
            };
            if waiting.method == MoveMethod::SemiAsync {
                self.exec(id);
            } else if (self.queues.are_keys_released(id) || self.may_read_copies(id))
                && let Some((own, waiting)) = self.remove(id)
            {
                self.forward_to_target(waiting);
                keys.extend(own);
            }
        }
    }

    /// Sends a request to the target. INVARIANT N-1: the source has released every key of the request.
    fn forward_to_target(&self, waiting: Waiting) {
        let Waiting { reply_to, mode, frame: data, request, migration, .. } = waiting;
        let before = if mode.is_marked { Before::Caching } else { Before::Nothing };
        let batch = ForwardBatch {
            reply_to,
            data,
            parts: Bytes::new(),
            requests: SmallVec::from([request]),
            before,
        };
        self.forward(&migration, Side::Target, mode, batch);
    }

    #[expect(clippy::disallowed_methods, reason = "BOUND: requests hold credit of their session")]
    fn forward(&self, migration: &Arc<Migration>, side: Side, mode: ConnMode, batch: ForwardBatch) {
        let migration = Arc::clone(migration);
        self.forward_to.do_send(ForwardFor { migration, side, mode, batch });
    }

    /// Removes a request that is answered or can be forwarded. The caller checks the requests behind
    /// it with `advance`.
    fn remove(&mut self, id: EntryId) -> Option<(Keys, Waiting)> {
        let (keys, waiting) = self.queues.remove(id)?;
        self.waiting_by_slot.remove(&keys);
        Some((keys, waiting))
    }

    /// Sends the commands and reports that the handled message has made possible.
    // ORDER: a drained slot is reported after its last request was forwarded, so that the fence of
    // the round is put behind this request (N-5).
    #[expect(clippy::disallowed_methods, reason = "BOUND: one per round")]
    fn finish_message(&mut self) {
        self.send_moves();
        if self.drains.is_empty() {
            return;
        }
        let is_busy = |slot: &SlotId| self.waiting_by_slot.has_any(*slot);
        let (busy, drained): (Vec<_>, Vec<_>) = std::mem::take(&mut self.drains)
            .into_iter()
            .partition(|drain: &DrainSlots| drain.slots.iter().any(is_busy));
        self.drains = busy;
        if !drained.is_empty() {
            // After the fill, the slots may migrate anew, and a source may have these keys again.
            // So their releases must be forgotten.
            self.released.clear();
        }
        for DrainSlots { epoch, token, .. } in drained {
            self.drained_to.do_send(SlotsDrained { epoch, token });
        }
    }

    /// Fails all requests that wait for any of some keys, with the error of the source if it gave one.
    fn fail_keys(&mut self, keys: &[Key], error: Option<(MoveMethod, &str)>) {
        let dialect = self.worker.commands.dialect();
        let text = error.map(|(method, text)| wire::refusal_text(dialect, method, text));
        let mut freed = Keys::new();
        for id in self.queues.waiting_for(keys) {
            if let Some((own, waiting)) = self.remove(id) {
                self.fail(&waiting, RequestFailure::MoveFailed, text.as_deref());
                freed.extend(own);
            }
        }
        self.advance(freed);
    }

    fn fail(&self, waiting: &Waiting, failure: RequestFailure, text: Option<&str>) {
        self.worker.counters.key_move_failures_total.add(1);
        let failed = vec![(waiting.request.ticket, waiting.request.part, failure)];
        let stamps = Stamps::unsent(self.worker.clock.now_us());
        let text = text.map(Box::from);
        waiting.reply_to.send(Reply::Failed(RepliesFailed { failed, text, stamps }));
    }
}

/// The keys of a request.
fn keys_of(worker: &Worker, database: u16, frame: &Bytes) -> Keys {
    let found = worker.keys_of(frame);
    let key = |(database, name)| (database, Bytes::copy_from_slice(name));
    let mut keys: Keys = found.with_databases(database).map(key).collect();
    keys.dedup();
    for destination in found.destinations(worker.settings.config.backend_number_databases).map(key)
    {
        if !keys.contains(&destination) {
            keys.push(destination);
        }
    }
    keys
}

/// The number of waiting requests by slot. A request counts once for each of its keys.
struct SlotCounts {
    worker: Rc<Worker>,
    counts: Vec<u32>,
}

impl SlotCounts {
    fn new(worker: &Rc<Worker>) -> Self {
        Self {
            worker: Rc::clone(worker),
            counts: vec![0; usize::from(worker.commands.key_space().slot_count())],
        }
    }

    fn add(&mut self, keys: &Keys) {
        self.update(keys, |count| count + 1);
    }

    fn remove(&mut self, keys: &Keys) {
        self.update(keys, |count| count.saturating_sub(1));
    }

    fn update(&mut self, keys: &Keys, change: impl Fn(u32) -> u32) {
        for (database, key) in keys {
            if let Some(count) =
                self.counts.get_mut(self.worker.current_slot_of(*database, key).index())
            {
                *count = change(*count);
            }
        }
    }

    fn has_any(&self, slot: SlotId) -> bool {
        self.counts.get(slot.index()).is_some_and(|count| *count > 0)
    }
}

/// Replies that have arrived in part, by the number of their ticket.
#[derive(Default)]
struct PartialReplies(HashMap<u32, BytesMut>);

impl PartialReplies {
    /// Adds a piece of a reply. Returns the reply if it is complete.
    fn add_piece(&mut self, span: &ReplySpan, bytes: Bytes) -> Option<Bytes> {
        let number = span.ticket.number();
        if span.piece == Piece::Whole {
            return Some(bytes);
        }
        self.0.entry(number).or_default().extend_from_slice(&bytes);
        let is_complete = span.piece == Piece::Last;
        is_complete.then(|| self.0.remove(&number).unwrap_or_default().freeze())
    }
}
