//! Holds back the logins and the requests of ACL users until the servers have checked them (ADR 13).
//!
//! ```text
//! request ─► PermissionCheck: wait ─► task: ACL GETUSER or ACL DRYRUN ─► Resume
//!         ─► the same request again ─► PermissionCheck: continue ─► PermissionRefusal, or execute as for any client
//! ```
//!
//! Every request of such a client passes [`PermissionCheck`] before it is queued, answered or forwarded. So no command
//! needs a check of its own.
//!
//! Bounds: one check per client at a time. The session reads no requests meanwhile.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use command::{Args, Command, LocalCommand, Plan, Planned, TransactionCommand};
use resp::request::{Framed, RequestFramer};
use tokio::time::Instant;

use super::{Outcome, Request, Stage};
use crate::auth::logins::{Login, LoginStatus, is_acl_user};
use crate::auth::users::acl_log::AclEvent;
use crate::auth::users::rules::PasswordHash;
use crate::auth::verdict::{Denial, DryRun, Verdict};
use crate::message::client_error::{CloseReason, text};
use crate::message::conn_mode::ConnMode;
use crate::message::reply::{Reply, Ticket};
use crate::servers::Servers;
use crate::session::commands::login_of_hello;
use crate::session::dialect_rules::DialectRules;
use crate::session::transaction::{Queue, StepAnswer};
use crate::session::{Phase, SessionActor};
use crate::stats::reject_reason::RejectReason;

/// A request that has waited longer after its check is checked again. A client can delay it by not reading its
/// replies, and an operator with CLIENT PAUSE.
const VERDICT_AGE_MAX: Duration = Duration::from_millis(250);

const EXEC: Plan = Plan::Local(LocalCommand::Transaction(TransactionCommand::Exec));

/// Holds a request until it is checked. No later stage may hold it, because a verdict is only valid for one request.
pub(super) struct PermissionCheck;

impl Stage for PermissionCheck {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.is_acl_user()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let Request { planned, args, .. } = &*request;
        let is_login =
            matches!(planned.plan, Plan::Local(LocalCommand::Auth | LocalCommand::Hello));
        Outcome::wait_if(
            (is_login || session.client.is_acl_user()) && check(session, planned, args),
        )
    }
}

/// Answers a request that its check has denied.
pub(super) struct PermissionRefusal;

impl Stage for PermissionRefusal {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        PermissionCheck::may_skip(session)
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if !session.client.is_denied() {
            return Outcome::Continue;
        }
        refuse(session, &request.planned, request.ticket);
        Outcome::Answered
    }
}

#[cold]
fn check(session: &mut SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    let checked = session.client.check.take().and_then(|check| check.take());
    let is_revoked = session.client.is_acl_user() && session.client.record.is_revoked.get();
    session.client.verdict = checked
        .filter(|(_, time)| time.elapsed() <= VERDICT_AGE_MAX && !is_revoked)
        .map(|(verdict, _)| verdict);
    if session.client.verdict.is_some() {
        return false;
    }
    match planned.plan {
        Plan::Local(LocalCommand::Auth) => check_login(session, args.get(1).zip(args.get(2))),
        Plan::Local(LocalCommand::Hello) => check_login(session, login_of_hello(args)),
        // As in Redis, every user may send QUIT and RESET.
        Plan::Local(LocalCommand::Quit | LocalCommand::Reset) | Plan::Reject(_) => false,
        _ => check_request(session, planned, args),
    }
}

fn check_login(session: &mut SessionActor, given: Option<(&[u8], &[u8])>) -> bool {
    let Some((user, password)) = given else { return false };
    let user = std::str::from_utf8(user).unwrap_or_default();
    if !DialectRules::of(session.worker.commands.dialect()).has_users
        || !is_acl_user(&session.worker.settings, user)
    {
        return false;
    }
    let login = Login::new(user, PasswordHash::of(password), &session.client.record);
    let logins = Rc::clone(&session.links.logins);
    hold(session, async move {
        let status = logins.check(&login).await;
        Verdict::Login(login, status)
    });
    true
}

fn check_request(session: &mut SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    let (logins, record) = (Rc::clone(&session.links.logins), &session.client.record);
    let Some(login) = logins.of(record).filter(|_| !record.is_revoked.get()) else {
        let denial = Denial::unlogged(text::ACL_REVOKED);
        session.client.verdict = Some(Box::new(Verdict::Denied(denial)));
        return false;
    };
    if matches!(planned.plan, Plan::Local(LocalCommand::PubSub(_))) {
        login.topics.replace(Rc::downgrade(session.client.topics(&session.links.subscribers)));
    }
    let queued = session.client.transaction.queued();
    let selected = queued.and_then(|queue| queue.database_at(queue.requests_len));
    let mut dry_runs = vec![dry_run(session, &login, args, selected)];
    if let Some(queue) = queued.filter(|_| planned.plan == EXEC) {
        add_queued(session, &login, queue, &mut dry_runs);
    }
    let (worker, router) = (Rc::clone(&session.worker), session.links.router.clone());
    hold(session, async move {
        // Another process has handed over the client.
        let is_unchecked = login.server.borrow().is_none();
        if is_unchecked && logins.check(&login).await != LoginStatus::Valid {
            return Verdict::Denied(Denial::unlogged(text::ACL_UNCHECKED));
        }
        for dry_run in dry_runs {
            let servers = Servers::new(&worker, &router, ConnMode::own(dry_run.database));
            if let Err(denial) = dry_run.ask(&servers, &login).await {
                return Verdict::Denied(denial);
            }
        }
        Verdict::Allowed
    });
    true
}

/// The check of a request. `selected`: the database that its transaction has selected before it.
fn dry_run(
    session: &SessionActor,
    login: &Login,
    args: &Args<'_>,
    selected: Option<u16>,
) -> DryRun {
    let database = selected.unwrap_or(session.client.mode().database);
    DryRun::new(&session.worker, login, args, database)
}

/// Checks the requests of a transaction again, because the permissions may have changed since they were queued.
fn add_queued(session: &SessionActor, login: &Login, queue: &Queue, dry_runs: &mut Vec<DryRun>) {
    for step in &queue.locals {
        if let StepAnswer::Command { frame, .. } = &step.answer {
            let check = |args: &Args<'_>| dry_run(session, login, args, step.database);
            dry_runs.extend(session.worker.with_args(frame, check));
        }
    }
    let mut framer = RequestFramer::new(session.worker.settings.request_limits());
    let (mut rest, mut spans, mut position) = (&queue.requests[..], Vec::new(), 0);
    while let Ok(Framed::Request { len }) = framer.next(rest, &mut spans) {
        let selected = queue.database_at(position);
        dry_runs.push(dry_run(session, login, &Args::new(rest, &spans), selected));
        (rest, position) = (rest.get(len..).unwrap_or_default(), position + 1);
    }
}

/// Unlike in `holding.rs`, the task is not cancelled: a client that has closed its sending side gets its replies.
fn hold(session: &mut SessionActor, verdict: impl Future<Output = Verdict> + 'static) {
    let (me, check) = (session.client.replies.reply_to().clone(), Rc::new(Cell::new(None)));
    session.client.check = Some(Rc::clone(&check));
    session.phase = Phase::Holding;
    actix_rt::spawn(async move {
        check.set(Some((Box::new(verdict.await), Instant::now())));
        me.send(Reply::Resume);
    });
}

/// Answers a request that was denied.
#[cold]
fn refuse(session: &mut SessionActor, planned: &Planned<'_>, ticket: Ticket) {
    let (client, worker) = (&mut session.client, &session.worker);
    let Some(Verdict::Denied(mut denial)) = client.verdict.take().map(|verdict| *verdict) else {
        return;
    };
    let now_ms = worker.clock.now_ms();
    worker.counters.count_rejected(RejectReason::NoPermission, planned.command.map(Command::id));
    if let Some((reason, object)) = denial.logged {
        let context = if client.transaction.is_open() { "multi" } else { "toplevel" };
        let user = client.record.user.borrow().to_string();
        let line = client.record.line(now_ms, &worker.commands);
        worker.shared.users.log.add(AclEvent { reason, context, object, user }, line, now_ms);
    }
    client.transaction.abort();
    if planned.plan == EXEC {
        client.transaction.take();
        client.watched.take();
        client.update_primary_reads(&worker.settings, now_ms);
        denial.error.insert_str(0, text::EXEC_REFUSED);
    } else if denial.error == text::ACL_UNCHECKED && affects_later_requests(&planned.plan) {
        // The following requests of a pipeline must not run without their transaction, or in another database.
        session.drain(CloseReason::AfterReply);
    }
    session.reply(ticket, |reply| reply.error(&denial.error));
}

fn affects_later_requests(plan: &Plan) -> bool {
    use TransactionCommand::{Multi, Watch};
    matches!(plan, Plan::Local(LocalCommand::Transaction(Multi | Watch) | LocalCommand::Select))
}
