//! The topology of the proxy: owns the slot table and updates it on all workers together.
//!
//! ```text
//! FillSlots ─► PrepareFill to every router ─► all answered ─► CommitFill to every router ─► Ok
//!                                              deadline    ─► AbortFill to every router ─► Err
//! ```
//!
//! When a fill is answered, no request of the old assignment is in flight in this proxy. At no time do
//! two workers use different assignments of a slot. Only requests of the filled slots wait. A fill is
//! one round, even if it concerns all slots.
//!
//! | message           | from                 | effect                                            |
//! |-------------------|----------------------|---------------------------------------------------|
//! | `AddRouter`       | wiring               | the router takes part in every later round        |
//! | `FillSlots`       | admin server, membership | a round, after the earlier ones               |
//! | `UpdateSlots`     | admin server         | a fill of a dashboard: holds only slots that change |
//! | `BeginMigration`  | admin server         | a fill; refused if servers would migrate in a cycle |
//! | `SwitchPrimaries` | SentinelActor        | a fill of the slots of replaced primaries         |
//! | `LockSlots`       | membership           | a fill that locks all slots: requests wait        |
//! | `ChangeLock`      | admin server         | a round for a lock that several proxies share     |
//! | `SetRules`        | admin server         | a round over all slots with new placement rules   |
//! | `QuerySlots`      | admin server         | returns the current table                         |
//! | `QueryFills`      | admin server         | returns the pending fills and the held slots      |
//! | `Freeze`, `Thaw`  | replacement          | ends and allows updates, see `replacement`        |
//!
//! A failed primary may hang instead of closing its connections. Then a round closes them (`CutOff`)
//! after the time that the fill allows, or after [`SWITCH_DRAIN_TIMEOUT`] when primaries are switched.
//! Their requests fail. Otherwise one hung request would delay the new primary until
//! `backend_recv_timeout`. These limits also apply to earlier rounds that wait for the same primaries.
//!
//! Supervision: started by wiring, runs as long as the process.
//!
//! With a [`SaveSlots`], every round is answered only after the table was saved. Requests do not wait
//! for the disk. After a crash between commit and save, the proxy starts with the old table; the sender
//! of the fill has not received an answer. Changes of a shared lock are saved before they take effect,
//! because other proxies rely on them (K-1 of `routing::slot_lock`).
//!
//! Bounds: one round at a time; at most [`FILLS_WAITING_MAX`] fills wait. A round ends within
//! `fill_timeout`, plus a second and the time for closing connections if primaries are switched.
//! Queries do not wait for rounds.
//!
//! Invariants: T-3 between rounds, the slot tables of all routers are equal to the table of the topology
//! actor. T-4 every round of a slot update, even an aborted one, increases the epoch by one.

mod begin;
mod cut_off;
mod plan;
mod replacement;
mod round;
mod rules;
mod update;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use routing::directions::CYCLE_REFUSAL;
use routing::slot_lock::LockState;
use routing::{BackendAddr, LockChange, SlotAssignment, SlotId, SlotTable};
use slog::{Logger, info, warn};
use thiserror::Error;
use tokio::sync::oneshot;

pub use self::begin::BeginMigration;
use self::begin::Reversing;
use self::plan::Plan;
use self::replacement::Frozen;
pub use self::replacement::{Freeze, Predecessor, Thaw};
use self::round::{run_round, save_slots};
pub use self::rules::SetRules;
pub use self::update::UpdateSlots;
use crate::router::RouterActor;

/// The maximum number of fills that wait for the current one.
pub const FILLS_WAITING_MAX: usize = 64;

/// How long a round waits for requests in flight to a replaced primary.
pub const SWITCH_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Saves a slot table to disk, for the next start of the proxy. It may block.
pub type SaveSlots = Arc<dyn Fn(&SlotTable) -> std::io::Result<()> + Send + Sync>;

/// Adds a router. It was started with the same table as this actor.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AddRouter(pub Addr<RouterActor>);

/// Assigns slots, on all workers or on none.
#[derive(Clone, Debug, Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct FillSlots {
    /// The slots and their new assignments. If a slot occurs twice, the last assignment counts.
    pub changes: Vec<(SlotId, SlotAssignment)>,
    /// When the connections of requests that are still in flight are closed, so that the requests fail;
    /// `None`: never.
    pub cut_off_after: Option<Duration>,
}

/// A successful fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filled {
    /// The epoch of the new table.
    pub epoch: u64,
    /// How long the slots were held.
    pub held: Duration,
    /// The state of the lock for a [`ChangeLock`], otherwise `Unknown`.
    pub lock: LockState,
}

/// Why a fill has failed. The slots are unchanged unless the text says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FillError {
    /// Requests of the slots were still in flight at the deadline.
    #[error(
        "requests of the slots were still in flight after {0:?}, nothing was changed: try again"
    )]
    Deadline(Duration),
    /// Servers would migrate slots in a cycle (N-7).
    #[error(
        "the migration of slot {0} {refusal}: nothing was changed, wait until other slots \
         have moved",
        refusal = CYCLE_REFUSAL
    )]
    Cycle(SlotId),
    /// Too many fills are waiting.
    #[error("{FILLS_WAITING_MAX} slot updates are waiting already: try again")]
    Busy,
    /// The proxy is stopping.
    #[error("the proxy is stopping")]
    Stopping,
    /// Another process takes over.
    #[error("a new process is replacing the proxy, nothing was changed: try again")]
    Replaced,
    /// The slots are updated, but the table was not saved.
    #[error(
        "the slots were updated, but could not be saved in `state_dir` ({0}): see the log, and try \
         again"
    )]
    NotSaved(std::io::ErrorKind),
    /// The table could not be saved, and the update depends on that.
    #[error("the slots could not be saved in `state_dir` ({0}), nothing was changed: see the log")]
    NoRoom(std::io::ErrorKind),
    /// A slot migration has locked the slot on several proxies.
    #[error(
        "slot {0} is locked by a migration that is starting, nothing was changed: try again in a \
         few seconds"
    )]
    Locked(SlotId),
    /// The assignment of a slot has changed since its lock was requested.
    #[error(
        "slot {0} has another assignment now, nothing was changed: give the slots the same \
         assignment on all proxies first"
    )]
    Moved(SlotId),
    /// Placement rules cannot change during a migration.
    #[error("slot {0} migrates, nothing was changed: wait for the end of its move")]
    Migrating(SlotId),
    /// A migration cannot begin while the placement rules change.
    #[error("the placement rules are being changed, nothing was changed: see `placement list`")]
    RulesPending,
}

/// Replaces failed or demoted primaries, on all workers or on none. The rest of each assignment stays
/// the same. The slots are selected when the round begins, so earlier fills are not undone.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct SwitchPrimaries(pub Vec<PrimarySwitch>);

/// The primary of a group and its successor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PrimarySwitch {
    /// The group.
    pub group: u32,
    /// The old primary. It is replaced in slots that it serves, and in slots that migrate from it.
    pub old: BackendAddr,
    /// The new primary.
    pub new: BackendAddr,
}

/// Locks every slot that has a primary, on all workers or on none: requests wait. The rest of each
/// assignment stays the same. The slots are selected when the round begins.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct LockSlots {
    /// When the connections of requests that are still in flight are closed; `None`: never.
    pub cut_off_after: Option<Duration>,
}

/// Changes a lock that several proxies share, on all workers or on none.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct ChangeLock {
    /// The change.
    pub change: LockChange,
    /// Refuses to lock slots if servers would migrate them in a cycle (N-7). Only a simulation of the
    /// consequences sets this to false.
    pub refuses_cycle: bool,
}

/// Returns the slot table.
#[derive(Message)]
#[rtype(result = "SlotTable")]
pub struct QuerySlots;

/// Returns the pending fills.
#[derive(Message)]
#[rtype(result = "Fills")]
pub struct QueryFills;

/// The pending fills.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fills {
    /// The number of fills, including the current one.
    pub count: usize,
    /// The slots that the current fill holds.
    pub held: Arc<[SlotId]>,
}

/// The current round has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct RoundEnded {
    round: Round,
    result: Result<Filled, FillError>,
}

struct Round {
    epoch: u64,
    /// The table with the new assignments.
    table: SlotTable,
    plan: Plan,
    answer: oneshot::Sender<Result<Filled, FillError>>,
}

/// The request that a round carries out.
enum Order {
    Fill(FillSlots),
    Update(UpdateSlots),
    Begin(FillSlots),
    Switch(Vec<PrimarySwitch>),
    Lock(LockSlots),
    Shared(ChangeLock),
    Rules(SetRules),
}

/// A waiting order with the channel for its result.
type WaitingOrder = (Order, oneshot::Sender<Result<Filled, FillError>>);

/// Owns the slot table of the proxy, and updates it on all workers together, one round at a time.
pub struct TopologyActor {
    table: SlotTable,
    /// The epoch of the last round, including aborted ones (T-4).
    epoch: u64,
    routers: Vec<Addr<RouterActor>>,
    is_filling: bool,
    /// The slots of the current round.
    held: Arc<[SlotId]>,
    waiting: VecDeque<WaitingOrder>,
    reversing: Reversing,
    timeout: Duration,
    save: Option<SaveSlots>,
    /// The last update is in effect, but was not saved.
    is_unsaved: bool,
    frozen: Frozen,
    /// The process that this one replaces. It is ended before the first round.
    predecessor: Option<Predecessor>,
    log: Logger,
}

impl TopologyActor {
    /// Creates the actor with its first table. The routers start with the same table.
    #[must_use]
    pub fn new(table: SlotTable, timeout: Duration, log: Logger) -> Self {
        Self {
            epoch: table.epoch(),
            table,
            routers: Vec::new(),
            is_filling: false,
            held: Arc::default(),
            waiting: VecDeque::new(),
            reversing: Reversing::default(),
            timeout,
            save: None,
            is_unsaved: false,
            frozen: Frozen::default(),
            predecessor: None,
            log,
        }
    }

    /// Updates slots only after another process has ended.
    #[must_use]
    pub fn after(self, predecessor: Option<Predecessor>) -> Self {
        Self { predecessor, ..self }
    }

    /// Saves the table after every round.
    #[must_use]
    pub fn saving(self, save: Option<SaveSlots>) -> Self {
        Self { save, ..self }
    }
}

impl Actor for TopologyActor {
    type Context = Context<Self>;
}

impl Handler<AddRouter> for TopologyActor {
    type Result = ();

    fn handle(&mut self, router: AddRouter, _ctx: &mut Self::Context) {
        self.routers.push(router.0);
    }
}

impl Handler<QuerySlots> for TopologyActor {
    type Result = MessageResult<QuerySlots>;

    fn handle(&mut self, _: QuerySlots, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.table.clone())
    }
}

impl Handler<QueryFills> for TopologyActor {
    type Result = MessageResult<QueryFills>;

    fn handle(&mut self, _: QueryFills, _ctx: &mut Self::Context) -> Self::Result {
        let count = usize::from(self.is_filling) + self.waiting.len();
        MessageResult(Fills { count, held: Arc::clone(&self.held) })
    }
}

impl Handler<FillSlots> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, fill: FillSlots, ctx: &mut Self::Context) -> Self::Result {
        self.limit_round_before(&fill);
        self.take(Order::Fill(fill), ctx)
    }
}

impl Handler<SwitchPrimaries> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, switch: SwitchPrimaries, ctx: &mut Self::Context) -> Self::Result {
        // The current round may be waiting for the primaries that are being replaced.
        let replaced = switch.0.iter().map(|switch| switch.old.clone());
        self.limit_current_round(replaced.collect(), SWITCH_DRAIN_TIMEOUT);
        self.take(Order::Switch(switch.0), ctx)
    }
}

impl Handler<LockSlots> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, lock: LockSlots, ctx: &mut Self::Context) -> Self::Result {
        self.take(Order::Lock(lock), ctx)
    }
}

impl Handler<ChangeLock> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, change: ChangeLock, ctx: &mut Self::Context) -> Self::Result {
        self.take(Order::Shared(change), ctx)
    }
}

impl Handler<RoundEnded> for TopologyActor {
    type Result = ();

    fn handle(&mut self, ended: RoundEnded, ctx: &mut Self::Context) {
        let RoundEnded { round, result } = ended;
        let slots = round.plan.changes.len();
        // An update that could not be saved is in effect.
        if matches!(result, Ok(_) | Err(FillError::NotSaved(_))) {
            self.reversing.update(&self.table, &round.plan.changes);
            self.table = round.table;
            self.is_unsaved = result.is_err();
        }
        match &result {
            Ok(filled) => info!(self.log, "slots filled"; "slots" => slots,
                "epoch" => round.epoch, "held_us" => filled.held.as_micros()),
            Err(error) => warn!(self.log, "slots not filled"; "slots" => slots,
                "epoch" => round.epoch, "error" => %error),
        }
        // The receiver may be closed. That does not matter: the table is correct.
        let _ = round.answer.send(result);
        self.is_filling = false;
        self.held = Arc::default();
        self.next_round(ctx);
        self.finish_freeze();
    }
}

impl TopologyActor {
    fn take(
        &mut self,
        order: Order,
        ctx: &Context<Self>,
    ) -> ResponseFuture<Result<Filled, FillError>> {
        if self.frozen.is_frozen {
            return Box::pin(std::future::ready(Err(FillError::Replaced)));
        }
        if self.waiting.len() >= FILLS_WAITING_MAX {
            return Box::pin(std::future::ready(Err(FillError::Busy)));
        }
        let (answer, answered) = oneshot::channel();
        self.waiting.push_back((order, answer));
        self.next_round(ctx);
        Box::pin(async move { answered.await.unwrap_or(Err(FillError::Stopping)) })
    }

    /// Begins the next round if there is none.
    fn next_round(&mut self, ctx: &Context<Self>) {
        while !self.is_filling
            && let Some((order, answer)) = self.next_order()
        {
            // An order that changes nothing still needs a round if the table has to be saved, or if
            // it is a fill and the process that this one replaces has to be ended.
            let needs_round = self.is_unsaved
                || (matches!(order, Order::Fill(_) | Order::Update(_))
                    && self.predecessor.is_some());
            match Plan::of(&self.table, order) {
                Ok(plan) if plan.changes_nothing() && !needs_round => {
                    let lock = plan.lock.unwrap_or_default();
                    let epoch = self.table.epoch();
                    let held = Duration::ZERO;
                    let _ = answer.send(Ok(Filled { epoch, held, lock }));
                }
                Ok(plan) => self.begin_round(plan, answer, ctx),
                Err(error) => {
                    warn!(self.log, "slots not filled"; "error" => %error);
                    let _ = answer.send(Err(error));
                }
            }
        }
    }

    fn begin_round(
        &mut self,
        plan: Plan,
        answer: oneshot::Sender<Result<Filled, FillError>>,
        ctx: &Context<Self>,
    ) {
        debug_assert!(!self.is_filling, "rounds run one at a time");
        self.is_filling = true;
        self.epoch += 1;
        debug_assert!(self.epoch > self.table.epoch(), "T-4: the table accepts only a newer epoch");
        self.limit_new_round();
        if let Some(fill) = &plan.limited_by {
            self.limit_round_before(fill);
        }
        self.held = plan.changes.iter().map(|(slot, _)| *slot).collect();
        let mut table = self.table.clone();
        // The epoch is newer than that of the table, because rounds run one at a time (T-4).
        let _ = table.fill(self.epoch, plan.changes.iter().cloned());
        if let Some(locks) = &plan.locks {
            table.set_locks(locks.clone());
        }
        if let Some(rules) = &plan.rules {
            table.set_rules(rules.as_ref().clone());
        }
        let timeout = plan.give_up_after.unwrap_or(self.timeout).min(self.timeout);
        let round = Round { epoch: self.epoch, table, plan, answer };
        let me = ctx.address();
        let routers = self.routers.clone();
        let save = self.save.clone();
        let log = self.log.clone();
        let slots = Arc::clone(&self.held);
        let predecessor = self.predecessor.take();
        net::spawn(async move {
            if let Some(predecessor) = predecessor {
                predecessor.end().await;
            }
            let result = async {
                if round.plan.is_saved_first {
                    save_slots(save.as_ref(), &round.table, &log)
                        .await
                        .map_err(FillError::NoRoom)?;
                }
                let filled = run_round(&routers, &round, slots, timeout).await?;
                if !round.plan.is_saved_first {
                    let saved = save_slots(save.as_ref(), &round.table, &log).await;
                    saved.map_err(FillError::NotSaved)?;
                }
                Ok(filled)
            };
            let result = result.await;
            #[expect(clippy::disallowed_methods, reason = "BOUND: one round at a time")]
            me.do_send(RoundEnded { round, result });
        });
    }
}

#[cfg(test)]
mod tests;
