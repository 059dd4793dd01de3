//! The mover of a proxy: accepts requests for slot migrations ("moves") and runs them one by one.
//!
//! | message        | from         | what happens                                                       |
//! |----------------|--------------|--------------------------------------------------------------------|
//! | `StartMove`    | admin server | the move is checked, saved and queued                              |
//! | `AdoptMoves`   | admin server | the moves of lost proxies become new moves of this one             |
//! | `QueryMoves`   | admin server | returns a report of all moves                                      |
//! | `ControlMove`  | admin server | a move is paused, resumed or cancelled                             |
//! | `PrepareLock`  | admin server | checks an order about a lock; a new lock gets its lease watched    |
//! | `RenewLock`    | admin server | the owner of a lock has renewed the lease                          |
//! | `EndLock`      | admin server | the outcome of a lock is known                                     |
//! | `ForgetProxy`  | admin server | moves and locks stop waiting for a proxy                           |
//! | `IncludeProxy` | admin server | a proxy has restarted: all moves include it                        |
//! | `ChangeRules`, `SuggestRules` | admin server | see `placement.rs`                                  |
//! | `AwaitSlots`   | wiring       | returns when the slot table of this proxy is up to date            |
//! | `HaltMoves`    | wiring       | the proxy stops: no new step begins                                |
//! | `SuspendMoves`, `ResumeMoves` | wiring | another process takes over, or has failed to          |
//!
//! Supervision: started by wiring, lives as long as the process. At the start it first brings the slot
//! table up to date (`rejoin.rs`), then continues unfinished moves. A crash loses only the measured
//! rates: see `journal.rs`.
//!
//! Bounds: one move runs at a time, [`WAITING_MAX`](crate::WAITING_MAX) are queued. Every request to a
//! proxy or server has a time limit. A paused move keeps its turn. While a move waits for slots of other
//! moves (`direction.rs`), the next one runs.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use admin_api::moves::{Included, LockForm, MoveRequest, MoverReport};
use net::state_file::StateError;
use routing::slot_lock::{LEASE, LockOrder};
use routing::{SlotLock, SlotTable};
use slog::{info, warn};
use tokio::time::{Instant, sleep};

use crate::accept::accept;
use crate::adoption;
use crate::engine;
use crate::error::MoverError;
use crate::lease::{Leases, open_locks};
use crate::moves::{MoverDependencies, Moves, Run};
use crate::record::MoveControl;
use crate::rejoin;
use crate::report::report;

/// How often the mover checks whether the process was suspended.
const SUSPENSION_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Starts a move and returns its id.
#[derive(Message)]
#[rtype(result = "Result<u64, MoverError>")]
pub struct StartMove(pub MoveRequest);

/// Continues the moves of lost proxies. Returns the ids of the new moves.
#[derive(Message)]
#[rtype(result = "Result<Vec<u64>, MoverError>")]
pub struct AdoptMoves {
    /// The slot table of this proxy.
    pub table: SlotTable,
    /// Admin addresses of the other proxies that take part, as in [`MoveRequest`].
    pub proxies: Vec<String>,
}

/// Asks for a report of all moves.
#[derive(Message)]
#[rtype(result = "MoverReport")]
pub struct QueryMoves;

/// Pauses, resumes or cancels a move. The change is saved before it takes effect.
#[derive(Message)]
#[rtype(result = "Result<(), MoverError>")]
pub struct ControlMove {
    /// The move.
    pub id: u64,
    /// What to do with it.
    pub control: MoveControl,
}

/// Stops the mover: running steps finish, no new one begins. Moves continue after the next start.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HaltMoves;

/// Begins no steps any more, because another process takes over the moves. Refused while a move is working.
#[derive(Message)]
#[rtype(result = "Result<(), MoverError>")]
pub struct SuspendMoves;

/// Continues after [`SuspendMoves`]: the other process has failed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ResumeMoves;

/// Checks an order about a lock before the slots change. For a new lock, the lease starts.
#[derive(Message)]
#[rtype(result = "Result<(), MoverError>")]
pub struct PrepareLock {
    /// The order.
    pub order: LockOrder,
    /// The lock.
    pub lock: LockForm,
}

/// Renews the lease of the lock with this id.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RenewLock(pub String);

/// The outcome of the lock with this id is known: its lease ends.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EndLock(pub String);

/// An operator has declared that the proxy with this admin address never comes back. Moves and locks
/// stop waiting for it.
#[derive(Message)]
#[rtype(result = "Result<(), MoverError>")]
pub struct ForgetProxy(pub String);

/// The proxy with this admin address has restarted. From now on all moves include it.
#[derive(Message)]
#[rtype(result = "Included")]
pub struct IncludeProxy(pub String);

/// Returns when the slot table of this proxy is up to date, so that it may serve clients.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AwaitSlots;

/// A move has ended or waits: the next one may run.
#[derive(Message)]
#[rtype(result = "()")]
struct NextMove;

/// Accepts the requests for moves on a proxy, and runs the moves one by one.
pub struct MoverActor {
    pub(crate) moves: Rc<Moves>,
    leases: Rc<Leases>,
    /// Locks that were open when the process ended.
    open_locks: Vec<LockForm>,
}

impl MoverActor {
    /// Opens the mover with the moves of a file and the slot table with which the proxy starts.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open(
        file: PathBuf,
        deps: MoverDependencies,
        table: &SlotTable,
    ) -> Result<Self, StateError> {
        let key_space = table.key_space();
        let leases = Leases::new(Rc::clone(&deps.fleet), key_space, deps.log.clone());
        let moves = Rc::new(Moves::open(file, deps, key_space)?);
        for lock in table.locks() {
            let SlotLock { participants, own_index, sequence, .. } = lock;
            moves.note_participants(participants, *own_index, *sequence);
        }
        Ok(Self { moves, leases, open_locks: open_locks(table) })
    }
}

impl Actor for MoverActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        for lock in &self.open_locks {
            self.leases.watch(lock.clone());
        }
        let moves = Rc::clone(&self.moves);
        let me = ctx.address();
        let open_locks = self.open_locks.clone();
        net::spawn(async move {
            rejoin::rejoin(&moves, &open_locks).await;
            if moves.is_halted.get() {
                // A halt ends `rejoin` early, so the slots may be out of date and the proxy must
                // not become ready.
                return;
            }
            moves.set_ready();
            #[expect(clippy::disallowed_methods, reason = "BOUND: once")]
            me.do_send(NextMove);
        });
        let moves = Rc::clone(&self.moves);
        let me = ctx.address();
        net::spawn(async move {
            loop {
                moves.has_waiting.notified().await;
                #[expect(clippy::disallowed_methods, reason = "BOUND: one per pause of a batch")]
                me.do_send(NextMove);
            }
        });
        net::spawn(crate::placement::resume_changes(Rc::clone(&self.moves)));
        net::spawn(rejoin_after_suspension(Rc::clone(&self.moves)));
    }
}

/// A process that was suspended for longer than a lease may have missed slot migrations, like one
/// that has restarted.
async fn rejoin_after_suspension(moves: Rc<Moves>) {
    loop {
        let before = Instant::now();
        sleep(SUSPENSION_CHECK_PERIOD).await;
        let suspended = before.elapsed().saturating_sub(SUSPENSION_CHECK_PERIOD);
        if suspended > LEASE {
            warn!(moves.deps.log, "the process was suspended, comparing slots with other proxies";
                "seconds" => suspended.as_secs());
            rejoin::rejoin(&moves, &[]).await;
        }
    }
}

impl Handler<StartMove> for MoverActor {
    type Result = ResponseActFuture<Self, Result<u64, MoverError>>;

    fn handle(&mut self, order: StartMove, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        let accepted = async move { accept(&moves, order.0).await };
        Box::pin(accepted.into_actor(self).map(|run, me, ctx| {
            let id = run?.record.borrow().id;
            me.run_next(ctx);
            Ok(id)
        }))
    }
}

impl Handler<AdoptMoves> for MoverActor {
    type Result = ResponseActFuture<Self, Result<Vec<u64>, MoverError>>;

    fn handle(&mut self, order: AdoptMoves, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        let adopted = async move { adoption::adopt(&moves, &order.table, &order.proxies).await };
        Box::pin(adopted.into_actor(self).map(|ids, me, ctx| {
            me.run_next(ctx);
            ids
        }))
    }
}

impl Handler<QueryMoves> for MoverActor {
    type Result = MessageResult<QueryMoves>;

    fn handle(&mut self, _: QueryMoves, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(report(&self.moves, Instant::now()))
    }
}

impl Handler<ControlMove> for MoverActor {
    type Result = ResponseFuture<Result<(), MoverError>>;

    fn handle(&mut self, order: ControlMove, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move { moves.control(order.id, order.control).await })
    }
}

impl Handler<PrepareLock> for MoverActor {
    type Result = Result<(), MoverError>;

    fn handle(&mut self, order: PrepareLock, _ctx: &mut Self::Context) -> Self::Result {
        let PrepareLock { order, lock } = order;
        // Without a record of the lock, the answer depends on the slot table, which may be out of date. But a
        // lock that is newer than all locks of this proxy was never taken here, and the proxy may answer
        // that. The other proxies need the answer to unlock their slots, and this proxy waits for these
        // slots.
        let has_record = self.open_locks.iter().any(|open| open.id == lock.id);
        let is_new =
            order == LockOrder::Expire && self.moves.peers.borrow().is_newer(lock.sequence);
        if !self.moves.is_ready() && !has_record && !is_new {
            return Err(MoverError::Rejoining);
        }
        if order == LockOrder::Lock {
            self.moves.note_participants(&lock.participants, lock.own_index, lock.sequence);
            if !self.leases.watch(lock) {
                return Err(MoverError::TooManyLocks);
            }
        }
        Ok(())
    }
}

impl Handler<RenewLock> for MoverActor {
    type Result = ();

    fn handle(&mut self, lock: RenewLock, _ctx: &mut Self::Context) {
        self.leases.renew(&lock.0);
    }
}

impl Handler<EndLock> for MoverActor {
    type Result = ();

    fn handle(&mut self, lock: EndLock, _ctx: &mut Self::Context) {
        self.leases.end(&lock.0);
    }
}

impl Handler<ForgetProxy> for MoverActor {
    type Result = ResponseActFuture<Self, Result<(), MoverError>>;

    fn handle(&mut self, proxy: ForgetProxy, _ctx: &mut Self::Context) -> Self::Result {
        let addr = proxy.0;
        let proxy = self.moves.deps.fleet.proxy(&addr);
        // A proxy that still answers is not forgotten: it would keep serving its old assignments.
        let asked = async move { proxy.mover().await.is_ok() };
        Box::pin(asked.into_actor(self).then(move |is_running, me, _| {
            if !is_running {
                me.leases.forget_proxy(&addr);
                me.moves.forget_proxy(&addr);
            }
            let moves = Rc::clone(&me.moves);
            let forgotten = async move {
                if is_running {
                    return Err(MoverError::Running(addr));
                }
                moves.save().await.map_err(MoverError::Unsaved)
            };
            forgotten.into_actor(me)
        }))
    }
}

impl Handler<IncludeProxy> for MoverActor {
    type Result = ResponseFuture<Included>;

    fn handle(&mut self, proxy: IncludeProxy, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move { rejoin::include(&moves, &proxy.0).await })
    }
}

impl Handler<AwaitSlots> for MoverActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: AwaitSlots, _ctx: &mut Self::Context) -> Self::Result {
        let moves = Rc::clone(&self.moves);
        Box::pin(async move { moves.ready().await })
    }
}

impl Handler<HaltMoves> for MoverActor {
    type Result = ();

    fn handle(&mut self, _: HaltMoves, _ctx: &mut Self::Context) {
        self.moves.is_halted.set(true);
        for run in self.moves.runs() {
            run.changed.notify_waiters();
        }
    }
}

impl Handler<SuspendMoves> for MoverActor {
    type Result = Result<(), MoverError>;

    fn handle(&mut self, _: SuspendMoves, _ctx: &mut Self::Context) -> Self::Result {
        let changes_rules = self.moves.has_reserved() && self.moves.rule_change.borrow().is_some();
        if changes_rules || self.moves.runs().iter().any(|run| run.is_working()) {
            return Err(MoverError::Working);
        }
        self.moves.is_halted.set(true);
        Ok(())
    }
}

impl Handler<ResumeMoves> for MoverActor {
    type Result = ();

    fn handle(&mut self, _: ResumeMoves, ctx: &mut Self::Context) {
        self.moves.is_halted.set(false);
        self.run_next(ctx);
    }
}

impl Handler<NextMove> for MoverActor {
    type Result = ();

    fn handle(&mut self, _: NextMove, ctx: &mut Self::Context) {
        self.run_next(ctx);
    }
}

impl MoverActor {
    /// Runs the oldest queued move, if no move is working.
    fn run_next(&self, ctx: &Context<Self>) {
        if !self.moves.is_ready() {
            return;
        }
        let runs = self.moves.runs();
        let is_queued = |run: &&Rc<Run>| {
            !run.is_being_accepted.get()
                && !run.is_running.get()
                && run.record.borrow().ended_at.is_none()
        };
        // After a restart there may be several started moves, because a move runs while an earlier
        // one waits for slots. They may have locked slots, so none of them waits for its turn.
        for run in runs.iter().filter(is_queued).filter(|run| run.record.borrow().has_begun()) {
            self.run(run, ctx);
        }
        if runs.iter().any(|run| run.is_working()) {
            return;
        }
        if let Some(run) = runs.iter().find(is_queued) {
            self.run(run, ctx);
        }
    }

    fn run(&self, run: &Rc<Run>, ctx: &Context<Self>) {
        run.is_running.set(true);
        let moves = Rc::clone(&self.moves);
        let run = Rc::clone(run);
        let me = ctx.address();
        info!(moves.deps.log, "move starts"; "move" => run.record.borrow().id);
        net::spawn(async move {
            engine::run(moves, run).await;
            #[expect(clippy::disallowed_methods, reason = "BOUND: one per move")]
            me.do_send(NextMove);
        });
    }
}
