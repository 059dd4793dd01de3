//! A fill: slots of the table get new assignments, in two phases. This is the part of one worker.
//!
//! A *round* is one such fill, from `PrepareFill` to its commit or abort. Its epoch identifies it.
//!
//! ```text
//!          PrepareFill                   fence resolves            CommitFill
//! routed ───────────────► held, fence put ───────────► prepared ────────────► routed as assigned
//!    ▲                         │                           │  AbortFill
//!    └─────────────────────────┴───────────────────────────┘  (the old assignments)
//! ```
//!
//! Between the two phases, no request of these slots is in flight on this worker, and none is sent.
//! When all workers are prepared, the new assignments are safe for all of them. If the old primary is
//! known to be down, the round does not wait for it: `CutOff` closes its connections, which resolves
//! the fence.
//!
//! Invariants: U-1 a `PrepareFill` is answered only when every forwarded request of its slots has a reply or
//! an error, so that no request can reach the old server after a slot has changed. U-2 the router ignores a
//! message of a slot update whose epoch is not that of the current round.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix::prelude::*;
use routing::placement::RuleSet;
use routing::{BackendAddr, SlotAssignment, SlotId};
use slog::{debug, error};

use super::RouterActor;
use super::redirect::redirect_targets;
use super::routes::BackendIndex;
use crate::backend_conn::fence::FenceToken;

/// The round in progress.
pub(super) struct Filling {
    epoch: u64,
    /// The backends that may have requests of its slots in flight.
    backends: BTreeSet<BackendIndex>,
    /// Set when the connections are to be closed.
    cut: Option<CutOff>,
}

/// Holds slots: their requests are parked. Answered when none of their requests is in flight.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub struct PrepareFill {
    /// The round.
    pub epoch: u64,
    /// The slots that get new assignments.
    pub slots: Arc<[SlotId]>,
}

/// Installs the new assignments of a prepared round and sends the parked requests.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub struct CommitFill {
    /// The round.
    pub epoch: u64,
    /// Every slot of the round with its new assignment.
    pub changes: Arc<[(SlotId, SlotAssignment)]>,
    /// New placement rules. A round with new rules has all slots.
    pub rules: Option<Arc<RuleSet>>,
}

/// Closes the connections that a round waits for. Their requests in flight fail, except reads that
/// another server can answer, which are parked.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub struct CutOff {
    /// The round.
    pub epoch: u64,
    /// The backends to close; `None`: all.
    pub only: Option<Arc<[BackendAddr]>>,
}

/// Aborts a round: the slots keep their assignments.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub struct AbortFill {
    /// The round.
    pub epoch: u64,
}

impl Handler<PrepareFill> for RouterActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, prepare: PrepareFill, _ctx: &mut Self::Context) -> Self::Result {
        if !self.worker.shared.lifecycle.has_started() {
            // ORDER: connections learn that they are outdated before the first request (`unchecked_conns.rs`).
            #[expect(clippy::disallowed_methods, reason = "BOUND: one per connection and round")]
            self.backends.conns().for_each(|conn| conn.addr.do_send(super::Tick));
        }
        // If the table already has this epoch or a later one, nobody gets a token, and the message
        // is answered at once.
        let (token, resolved) = FenceToken::new();
        if prepare.epoch > self.table.epoch() {
            // The abort of the previous round may not have arrived yet. Its slots are routed again
            // first: `backends_of` finds no backends for held slots, so the fence would not wait for
            // their requests in flight (U-1).
            if self.filling.take().is_some() {
                self.install();
            }
            let backends = self.routes.backends_of(&prepare.slots);
            self.drain_moving(prepare.epoch, &prepare.slots, &token);
            for slot in prepare.slots.iter() {
                self.routes.hold(*slot);
            }
            self.worker.servers.slot_owners.hold(&prepare.slots);
            self.backends.put_fence(&backends, &token);
            self.reservations.put_fence(&prepare.slots, &token);
            self.filling = Some(Filling { epoch: prepare.epoch, backends, cut: None });
            self.publish_holding();
        }
        // INVARIANT U-1: the fence resolves when no connection holds a token.
        drop(token);
        Box::pin(async move {
            let _ = resolved.await;
        })
    }
}

impl Handler<CommitFill> for RouterActor {
    type Result = ();

    fn handle(&mut self, commit: CommitFill, _ctx: &mut Self::Context) {
        // INVARIANT U-2: a commit of another round is ignored.
        if !is_current(self.filling.as_ref(), commit.epoch) {
            debug!(self.worker.log, "commit of an earlier round ignored"; "epoch" => commit.epoch);
            return;
        }
        if let Some(rules) = &commit.rules {
            self.set_rules(rules);
        }
        self.filling = None;
        if let Err(stale) = self.table.fill(commit.epoch, commit.changes.iter().cloned()) {
            error!(self.worker.log, "slot table refused a fill"; "error" => %stale);
        }
        self.install();
    }
}

impl Handler<CutOff> for RouterActor {
    type Result = ();

    fn handle(&mut self, cut: CutOff, _ctx: &mut Self::Context) {
        // INVARIANT U-2: a cut-off of another round is ignored.
        if let Some(filling) = self.filling.as_mut().filter(|round| round.epoch == cut.epoch) {
            self.backends.cut_off(&filling.backends, cut.only.as_deref());
            self.reservations.cut_off(cut.only.as_deref());
            filling.cut = Some(cut);
        }
    }
}

impl Handler<AbortFill> for RouterActor {
    type Result = ();

    fn handle(&mut self, abort: AbortFill, _ctx: &mut Self::Context) {
        if is_current(self.filling.as_ref(), abort.epoch) {
            self.filling = None;
            self.install();
        }
    }
}

impl RouterActor {
    /// Called when the migrator has no request of the round's slots. The fence is put behind the requests
    /// that the migrator has sent (N-5).
    pub(super) fn continue_draining(&mut self, epoch: u64, token: &FenceToken) {
        // INVARIANT U-2: a drain of another round is ignored.
        let Some(filling) = self.filling.as_ref().filter(|round| round.epoch == epoch) else {
            return;
        };
        self.backends.put_fence(&filling.backends, token);
        if let Some(cut) = &filling.cut {
            self.backends.cut_off(&filling.backends, cut.only.as_deref());
        }
    }

    /// Compiles the table, sends the parked requests, and closes connections that no slot needs.
    fn install(&mut self) {
        self.compile();
        self.release();
        let needed = self.routes.backends().chain(redirect_targets(self)).collect();
        self.backends.retain(&needed);
        // Outages are stored by backend index, and another backend may get the index of a removed
        // one. So the outages of removed backends must be forgotten now.
        self.update_outages();
    }
}

/// Whether a message with this epoch belongs to the round in progress.
fn is_current(filling: Option<&Filling>, epoch: u64) -> bool {
    filling.is_some_and(|filling| filling.epoch == epoch)
}
