//! Checks the logins and the requests of ACL users (decision 13).
//!
//! ```text
//! request ─► PermissionCheck ─┬─ the proxy decides (`auth/grants.rs`) ───────────────────────┬─► PermissionRefusal, or execute
//!                             └─ wait ─► task: ACL GETUSER or ACL DRYRUN ─► the same request ─┘
//! ```
//!
//! Every request of such a client passes [`PermissionCheck`] or, on the fast path, `user_filter.rs`. So no command needs a check
//! of its own.
//!
//! Bounds: one check by the servers per client at a time. The session reads no requests meanwhile.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acl::{AclUser, PasswordHash};
use command::{Args, Command, LocalCommand, Plan, Planned, TransactionCommand};
use routing::BackendAddr;
use tokio::time::{Instant, timeout_at};

use super::{Outcome, Request, Stage, auditing};
use crate::auth::grants::Grants;
use crate::auth::login::{Login, LoginStatus};
use crate::auth::logins::is_server_user;
use crate::auth::verdict::{Denial, DryRun, Verdict, required_scope};
use crate::message::client_error::{CloseReason, text};
use crate::message::conn_mode::ConnMode;
use crate::message::reply::Reply;
use crate::servers::Servers;
use crate::session::commands::login_of_hello;
use crate::session::dialect_rules::DialectRules;
use crate::session::transaction::StepAnswer;
use crate::session::{Phase, SessionActor};
use crate::stats::reject_reason::RejectReason;
use crate::users::acl_log::AclEvent;

/// A request that has waited longer than this after its check is checked again. A client can delay a request
/// by not reading its replies, and an operator can delay it with CLIENT PAUSE.
const VERDICT_AGE_MAX: Duration = Duration::from_millis(250);

/// A failed check is only repeated on new servers within this time from its start. Later, its client may
/// have given up, which a session does not notice while it waits for a check.
const SWITCH_TIME_MAX: Duration = Duration::from_secs(1);

const EXEC: Plan = Plan::Local(LocalCommand::Transaction(TransactionCommand::Exec));

/// Lets the script of a restricted user run like a transaction, which is logged in as that user: see `auth/script_user.rs`.
pub(super) struct ScriptRestriction;

impl Stage for ScriptRestriction {
    /// The keys of scripts have no fixed position.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if session.client.is_acl_user()
            && request.planned.command.is_some_and(Command::runs_script)
            && !request.is_queued
            && !matches!(request.planned.plan, Plan::Reject(_))
            && session.client.script_user().is_some()
        {
            request.planned.plan =
                Plan::Local(LocalCommand::Transaction(TransactionCommand::Script));
        }
        Outcome::Continue
    }
}

/// Holds a request until it is checked. No later stage may hold the request, because a verdict is
/// only valid for one request. A *verdict* here is the result of the check of a login or of a
/// request.
pub(super) struct PermissionCheck;

impl Stage for PermissionCheck {
    /// The fast path only takes the requests of an ACL user that its filter allows.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let Request { planned, args, .. } = &*request;
        let is_login =
            matches!(planned.plan, Plan::Local(LocalCommand::Auth | LocalCommand::Hello));
        Outcome::wait_if(
            (is_login || session.client.is_acl_user()) && wait_for_check(session, planned, args),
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
        refuse(session, request);
        Outcome::Answered
    }
}

/// Checks a login, or a request of an ACL user. Returns true if the request has to wait for the servers.
#[inline(never)]
fn wait_for_check(session: &mut SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    let checked = session.client.check.take().and_then(|check| check.take());
    let is_revoked = session.client.is_acl_user() && session.client.record.is_revoked.get();
    session.client.verdict = checked
        .filter(|(_, time)| time.elapsed() <= VERDICT_AGE_MAX && !is_revoked)
        .map(|(verdict, _)| verdict);
    if session.client.verdict.is_some() {
        return false;
    }
    match planned.plan {
        Plan::Local(LocalCommand::Auth)
            if args.len() == 2 && session.worker.settings.default_user().is_some() =>
        {
            check_login(session, args.get(1).map(|password| (&b"default"[..], password)))
        }
        Plan::Local(LocalCommand::Auth) => check_login(session, args.get(1).zip(args.get(2))),
        Plan::Local(LocalCommand::Hello) => check_login(session, login_of_hello(args)),
        // As in Redis, every user may send QUIT and RESET.
        Plan::Local(LocalCommand::Quit | LocalCommand::Reset) | Plan::Reject(_) => false,
        _ => check_request(session, planned, args),
    }
}

/// Checks the user and the password of AUTH or HELLO. Returns true if the request has to wait for
/// the servers.
fn check_login(session: &mut SessionActor, given: Option<(&[u8], &[u8])>) -> bool {
    let Some((user, password)) = given else { return false };
    let user = std::str::from_utf8(user).unwrap_or_default();
    let login = Login::new(user, Some(PasswordHash::of(password)), &session.client.record);
    if let Some(status) = login.check_with_file(&session.worker) {
        session.client.verdict = Some(Box::new(Verdict::Login(login, status)));
        return false;
    }
    if !DialectRules::of(session.worker.commands.dialect()).has_users
        || !is_server_user(&session.worker.settings, user)
    {
        return false;
    }
    let logins = Rc::clone(&session.links.logins);
    hold(session, async move {
        let status = logins.check(&login).await;
        Verdict::Login(login, status)
    });
    true
}

/// Checks a request of an ACL user. Returns true if it has to wait for the servers.
fn check_request(session: &mut SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    let record = &session.client.record;
    let valid_login = if record.is_revoked.get() { None } else { record.login() };
    let Some(login) = valid_login else {
        let is_unchecked = record.login().is_some_and(|login| login.is_unchecked());
        let denial =
            Denial::unlogged(if is_unchecked { text::ACL_UNCHECKED } else { text::ACL_REVOKED });
        session.client.verdict = Some(Box::new(Verdict::Denied(denial)));
        return false;
    };
    if matches!(planned.plan, Plan::Local(LocalCommand::PubSub(_))) {
        login.topics.replace(Rc::downgrade(session.client.topics(&session.links.subscribers)));
    }
    let is_allowed = match login.grants().as_deref() {
        Some(Grants::File(user)) => {
            let denial = denial_by_file(session, user, planned, args);
            session.client.verdict = denial.map(|denial| Box::new(Verdict::Denied(denial)));
            return false;
        }
        Some(Grants::Servers(grants)) if planned.plan != EXEC => {
            planned.command.is_some_and(|command| {
                grants.allows(&session.worker, command, args)
                    && login.scope.get() >= required_scope(command, args)
            })
        }
        Some(Grants::Servers(_)) | None => false,
    };
    if !is_allowed {
        ask_servers(session, login, planned, args);
    }
    !is_allowed
}

fn denial_by_file(
    session: &SessionActor,
    user: &AclUser,
    planned: &Planned<'_>,
    args: &Args<'_>,
) -> Option<Denial> {
    let commands = &session.worker.commands;
    let mut denial = Denial::by_rules(&user.permissions, commands, planned.command, args);
    if planned.plan == EXEC {
        for_each_queued(session, |args, _| {
            if denial.is_none() {
                let command = commands.plan(args).command;
                denial = Denial::by_rules(&user.permissions, commands, command, args);
            }
        });
    }
    denial
}

#[cold]
fn ask_servers(
    session: &mut SessionActor,
    login: Rc<Login>,
    planned: &Planned<'_>,
    args: &Args<'_>,
) {
    let dry_run = |args: &Args<'_>, selected: Option<u16>| {
        DryRun::new(
            &session.worker,
            &login,
            args,
            selected.unwrap_or(session.client.mode().database),
        )
    };
    let queued = session.client.transaction.queued();
    let mut dry_runs =
        vec![dry_run(args, queued.and_then(|queue| queue.database_at(queue.requests_len)))];
    if planned.plan == EXEC {
        for_each_queued(session, |args, selected| dry_runs.push(dry_run(args, selected)));
        DryRun::join(&mut dry_runs);
    }
    let worker = Rc::clone(&session.worker);
    let links = Rc::clone(&session.links);
    let command = planned.command.map(Command::id);
    hold(session, async move {
        // A login has no grants yet if another process has handed over the client, or if its certificate has
        // named the user.
        if login.grants().is_none() && links.logins.check(&login).await != LoginStatus::Valid {
            return Verdict::Denied(Denial::unlogged(text::ACL_UNCHECKED));
        }
        let grants = login.grants();
        for dry_run in dry_runs {
            let servers = Servers::new(&worker, &links.router, ConnMode::own(dry_run.database));
            if let Err(denial) = dry_run.ask(&servers, &login).await {
                return Verdict::Denied(denial);
            }
        }
        if let (Some(Grants::Servers(grants)), Some(command)) =
            (grants.as_deref(), command.and_then(|id| worker.commands.get(id)))
        {
            grants.confirm(command);
        }
        Verdict::Allowed
    });
}

/// Visits each request of a transaction, with the database that the transaction has selected before it. EXEC
/// checks the requests again, because the permissions may have changed since they were queued.
fn for_each_queued(session: &SessionActor, mut visit: impl FnMut(&Args<'_>, Option<u16>)) {
    let Some(queue) = session.client.transaction.queued() else { return };
    for step in &queue.locals {
        if let StepAnswer::Command { frame, .. } = &step.answer {
            session.worker.with_args(frame, |args| visit(args, step.database));
        }
    }
    for (position, request) in queue.each_request().enumerate() {
        session.worker.with_args(request, |args| visit(args, queue.database_at(position)));
    }
}

/// Holds the request until `verdict` is ready, and leaves the result in `ClientState::check`.
///
/// If the check has failed because a server was just being replaced, as in a promotion, it leaves
/// no result. The request is then checked again, by the new servers.
fn hold(session: &mut SessionActor, verdict: impl Future<Output = Verdict> + 'static) {
    let check = Rc::new(Cell::new(None));
    session.client.check = Some(Rc::clone(&check));
    let servers = Servers::new(&session.worker, &session.links.router, ConnMode::own(0));
    let asked = session.worker.servers.with_slots.borrow().clone();
    let deadline = Instant::now() + SWITCH_TIME_MAX;
    hold_briefly(session, async move {
        let verdict = verdict.await;
        if verdict.is_unchecked() && are_replaced(&servers, &asked, deadline).await {
            return;
        }
        check.set(Some((Box::new(verdict), Instant::now())));
    });
}

/// Waits for the end of a running change of the slots. Returns whether they have other servers than
/// `asked` before the deadline.
async fn are_replaced(servers: &Servers, asked: &[BackendAddr], deadline: Instant) -> bool {
    if Instant::now() >= deadline {
        return false;
    }
    matches!(timeout_at(deadline, servers.list()).await, Ok(Ok(list)) if list.all() != asked)
}

/// Holds the request until `ready` has finished. Unlike in `holding.rs`, the task is not cancelled
/// at the end of the input, so a client that has closed its sending side gets its replies.
/// Therefore `ready` must end by itself.
pub(super) fn hold_briefly(session: &mut SessionActor, ready: impl Future<Output = ()> + 'static) {
    let me = session.client.replies.reply_to().clone();
    session.phase = Phase::Holding;
    net::spawn(async move {
        ready.await;
        me.send(Reply::Resume);
    });
}

/// Answers a request that was denied.
#[cold]
fn refuse(session: &mut SessionActor, request: &Request<'_>) {
    let Some(Verdict::Denied(mut denial)) = session.client.verdict.take().map(|verdict| *verdict)
    else {
        return;
    };
    auditing::note_denied(session, request, &denial.error);
    let client = &mut session.client;
    let worker = &session.worker;
    let planned = &request.planned;
    let now_ms = worker.clock.now_ms();
    worker.counters.count_rejected(RejectReason::NoPermission, planned.command.map(Command::id));
    if let Some(login) = client.record.login()
        && let Some(account) = login.account()
    {
        account.denied.fetch_add(1, Ordering::Relaxed);
    }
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
    session.reply(request.ticket, |reply| reply.error(&denial.error));
}

fn affects_later_requests(plan: &Plan) -> bool {
    use TransactionCommand::{Multi, Watch};
    matches!(plan, Plan::Local(LocalCommand::Transaction(Multi | Watch) | LocalCommand::Select))
}
