//! How requests enter a session: every request passes the [`Stage`]s of this file in their order.
//!
//! ```text
//! requests.rs: frame ─┬─► compression ─► stages ─► reply, transaction or batch
//!                     └─► forwarding.rs: the fast path, for known commands with one key ─► batch
//! ```
//!
//! A client only uses the fast path while every stage allows it. So a new check is a new stage, and cannot be skipped by
//! mistake. For ACL users and for compression, the fast path has a filter for each request (`user_filter.rs`).
//! `integration/tests/clients/entry_paths.rs` sends the same pipelines through both paths.

mod auditing;
pub(super) mod batch;
pub(super) mod compression;
pub(super) mod evalsha;
mod execution;
mod forwarding;
pub(super) mod holding;
pub(super) mod key_uses;
mod named_backend;
mod permissions;
mod planning;
pub(super) mod queueing;
mod refusals;
pub(super) mod requests;
pub(super) mod state;
pub(super) mod units;
mod user_filter;
mod user_limits;

use std::ops::Range;
use std::sync::Arc;

use command::{Args, CommandTable, Plan, Planned};
use resp::request::Span;

use super::SessionActor;
use crate::client::window::Tag;
use crate::message::reply::Ticket;
use crate::stats::readiness::Reason;
use batch::Batch;
use units::UnitPlan;

macro_rules! stages {
    ($($stage:ty),+ $(,)?) => {
        /// Lets a request pass all stages in their order. Returns false if the request has to wait.
        #[inline]
        fn pass_stages(session: &mut SessionActor, request: &mut Request<'_>) -> bool {
            $(match <$stage>::run(session, request) {
                Outcome::Continue => {}
                Outcome::Wait => return false,
                Outcome::Answered => return true,
            })+
            true
        }

        /// Whether the next requests of a client may use the fast path.
        #[inline]
        fn may_skip_stages(session: &SessionActor) -> bool {
            $(<$stage>::may_skip(session))&&+
        }
    };
}

stages! {
    // A request that waits passes the following stages again.
    planning::FinalPlan,
    permissions::ScriptRestriction,
    holding::ClientPause,
    holding::GateLimit,
    holding::EarlierReplies,
    key_uses::ScriptObservation,
    key_uses::ScriptCoverage,
    user_limits::RateLimit,
    permissions::PermissionCheck,
    // From here on, a request passes each stage once, and cannot wait.
    execution::Statistics,
    user_limits::UserCount,
    refusals::HttpRefusal,
    execution::WindowEntry,
    refusals::PasswordRefusal,
    permissions::PermissionRefusal,
    refusals::SubscriberRefusal,
    refusals::ImportRefusal,
    queueing::TransactionRefusal,
    auditing::AuditTrail,
    evalsha::ScriptKeeping,
    key_uses::KeyRecording,
    queueing::TransactionQueue,
    execution::PipelineWrites,
    execution::Execution,
}

/// A step that every request passes.
trait Stage {
    /// Whether the fast path may skip this stage. It may if [`Self::run`] would do nothing that the fast path
    /// does not do, for each request with one key whose command is only forwarded. Such requests must not
    /// change the result of this function.
    fn may_skip(session: &SessionActor) -> bool;

    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome;
}

/// What happens after a stage.
enum Outcome {
    /// The next stage gets the request.
    Continue,
    /// The request stays in the input, and begins again later. Only allowed before the request has entered
    /// the window.
    Wait,
    /// The request is answered, queued or sent.
    Answered,
}

impl Outcome {
    fn wait_if(must_wait: bool) -> Self {
        if must_wait { Self::Wait } else { Self::Continue }
    }
}

/// A request on its way through the stages.
struct Request<'r> {
    commands: &'r Arc<CommandTable>,
    /// The data of the batch.
    data: &'r [u8],
    /// The position of the client's request in `data`.
    frame: Range<usize>,
    /// The position of the request for the server in `data`. Usually equal to `frame`.
    sent: Range<usize>,
    args: Args<'r>,
    planned: Planned<'r>,
    /// Why the request would fail with several servers, if it only works because there is one.
    unready: Option<Reason>,
    /// Whether the request becomes part of a transaction.
    is_queued: bool,
    /// Set if the request is an EXEC whose transaction is sent to a shared connection.
    unit: Option<UnitPlan>,
    /// The place of the request in the window, which it takes in [`execution::WindowEntry`].
    ticket: Ticket,
    tag: Tag,
    batch: &'r mut Batch,
}

/// Lets a request pass the stages. Returns false if it has to wait.
fn enter(
    session: &mut SessionActor,
    commands: &Arc<CommandTable>,
    data: &[u8],
    (frame, sent): (Range<usize>, Range<usize>),
    spans: &[Span],
    batch: &mut Batch,
) -> bool {
    let request = data.get(frame.clone()).unwrap_or_default();
    let args = Args::new(request, spans);
    let planned = session
        .worker
        .with_slots(session.client.next_database(), |slots| commands.plan_in(&args, slots));
    // Remembers the command, so that later requests with it can use the fast path.
    if matches!(planned.plan, Plan::Forward { .. }) && may_skip_stages(session) {
        session.worker.forwarded.add(commands, request, spans);
    }
    let mut request = Request {
        planned: named_backend::plan(planned, &args, commands.dialect()),
        unready: None,
        is_queued: false,
        unit: None,
        ticket: session.window.next_ticket(),
        tag: Tag::default(),
        commands,
        data,
        frame,
        sent,
        args,
        batch,
    };
    pass_stages(session, &mut request)
}
