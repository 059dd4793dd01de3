//! Holds back a request until the proxy can process it.
//!
//! | reason                                                         | until                    |
//! |----------------------------------------------------------------|--------------------------|
//! | CLIENT PAUSE (`worker/pause.rs`)                               | the end of the pause     |
//! | too many replies wait for replicas (`backend_conn/gate.rs`)    | enough of them have left |
//! | the command is unknown (`command::CommandTable::name_to_learn`)| a server has described it |
//!
//! The request stays in `stalled`, and the session reads no others, so TCP limits the waiting data. A task
//! wakes the session, which then plans the request again. The task is cancelled if the client disconnects.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use command::{
    Args, CommandTable, Description, Effect, LocalCommand, OperatorCommand, Plan, Planned,
    TransactionCommand,
};
use resp::value::Value;
use routing::{BackendAddr, SlotId};
use slog::{Logger, warn};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{Outcome, Request, Stage, permissions, units};
use crate::message::reply::Reply;
use crate::servers::Servers;
use crate::session::commands::ANSWER_TIMEOUT;
use crate::session::{Phase, SessionActor, authentication, key_order};
use crate::worker::Worker;

/// Holds requests during CLIENT PAUSE.
pub(super) struct ClientPause;

impl Stage for ClientPause {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.worker.pause.is_active()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        Outcome::wait_if(
            !Self::may_skip(session) && pause_before(session, &request.planned, &request.args),
        )
    }
}

/// Holds the writes for a server whose gate is full (INVARIANT I-7). While they wait in the session, they
/// delay no other client and no slot update.
pub(super) struct GateLimit;

impl Stage for GateLimit {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.worker.servers.gates.is_any_full()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        Outcome::wait_if(!Self::may_skip(session) && gate_before(session, request))
    }
}

/// Whether a request has to wait for a full gate. The deadlines of the held replies limit the wait.
#[cold]
fn gate_before(session: &mut SessionActor, request: &Request<'_>) -> bool {
    if effect_now(session, &request.planned, &request.args) != Some(Effect::Write) {
        return false;
    }
    let worker = Rc::clone(&session.worker);
    let slots = match session.client.transaction.queued() {
        Some(queue) => queue.slots.clone(),
        None => {
            let keys = request.commands.request_keys(&request.args);
            keys.iter().map(|key| worker.slot_of(session.client.next_database(), key)).collect()
        }
    };
    if !has_full_gate(&worker, &slots) {
        return false;
    }
    permissions::hold_briefly(session, async move {
        while has_full_gate(&worker, &slots) {
            worker.servers.gates.relieved.notified().await;
        }
    });
    true
}

/// Whether a server of these slots has a full gate. A write without slots may go to any server.
fn has_full_gate(worker: &Worker, slots: &[SlotId]) -> bool {
    worker.servers.gates.full_servers().iter().any(|server| {
        slots.is_empty()
            || slots.iter().any(|slot| worker.servers.slot_owners.may_serve(server, *slot))
    })
}

/// Holds a request that must not overtake earlier ones, until their replies have arrived.
pub(super) struct EarlierReplies;

impl Stage for EarlierReplies {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        key_order::allows_single_keys(session)
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let must_wait = !request.is_queued
            && match request.planned.plan {
                Plan::Local(LocalCommand::Blocking) if !session.window.is_empty() => {
                    session.stages.joined_with = Some(request.ticket);
                    true
                }
                Plan::Local(local) if local.runs_alone() => match units::plan(session, request) {
                    Some((unit, must_wait)) => {
                        request.unit = Some(unit);
                        must_wait
                    }
                    None => !session.window.is_empty(),
                },
                // RESET closes the connections on which the earlier requests of a tracking client
                // run. So it waits for their replies.
                Plan::Local(LocalCommand::Reset) => {
                    session.client.record.tracking.get().is_some() && !session.window.is_empty()
                }
                Plan::Local(_) => false,
                _ => {
                    let Request { commands, planned, args, .. } = &*request;
                    session.worker.servers.is_cluster
                        && key_order::must_wait(session, commands, planned, args)
                }
            };
        if must_wait {
            session.stages.waits_for_replies = true;
        }
        Outcome::wait_if(must_wait)
    }
}

/// The effect of a request; `None` if it is only queued or refused.
fn effect_now(session: &SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> Option<Effect> {
    match planned.plan {
        Plan::Reject(_) => None,
        Plan::Local(LocalCommand::Transaction(TransactionCommand::Exec)) => {
            Some(session.client.transaction.effect())
        }
        _ if session.client.transaction.is_open() => None,
        _ => Some(session.worker.commands.effect(args)),
    }
}

/// Whether a request has to wait because of CLIENT PAUSE.
#[cold]
fn pause_before(session: &mut SessionActor, planned: &Planned<'_>, args: &Args<'_>) -> bool {
    let Some(order) = session.worker.pause.current() else {
        return false;
    };
    let Some(effect) = effect_now(session, planned, args) else { return false };
    // Operators can always change or end the pause.
    let is_exempt = matches!(
        planned.plan,
        Plan::Local(LocalCommand::Operator(OperatorCommand::Pause | OperatorCommand::Unpause))
    );
    if is_exempt || (order.is_for_writes && effect == Effect::Read) {
        return false;
    }
    let pause = Rc::clone(&session.worker.pause);
    // INFO counts the client as a blocked one.
    let blocked = session.worker.shared.blocked_clients.add(session.client.record.id);
    blocked.record_blocked();
    hold_until(session, async move {
        pause.wait().await;
        drop(blocked);
    });
    true
}

/// Whether a request has to wait until the servers have described its command.
pub(in crate::session) fn learn_before(
    session: &mut SessionActor,
    commands: &Arc<CommandTable>,
    args: &Args<'_>,
) -> bool {
    if !session.client.is_authenticated() || authentication::is_http(args) {
        return false;
    }
    let Some(name) = commands.name_to_learn(args, session.worker.clock.now_ms()) else {
        return false;
    };
    let name: Box<[u8]> = name.into();
    let servers = Servers::new(&session.worker, &session.links.router, session.client.mode());
    let commands = Arc::clone(commands);
    let worker = Rc::clone(&session.worker);
    hold_until(session, async move {
        // A command of the table can be planned without an answer.
        let is_needed = commands.lookup_full(&name).is_none();
        let replies = ask_for_description(&servers, &name, is_needed).await;
        let info = description(replies.as_deref(), &name, &worker.log);
        commands.learn(&name, &info, worker.clock.now_ms());
    });
    true
}

/// Holds the request until `ready` has finished. The wait is cancelled if the client disconnects.
fn hold_until(session: &mut SessionActor, ready: impl Future<Output = ()> + 'static) {
    let me = session.client.replies.reply_to().clone();
    session.phase = Phase::Holding;
    let waiting = net::spawn(async move {
        ready.await;
        me.send(Reply::Resume);
    });
    session.cancellable = Some(waiting.abort_handle());
}

pub(in crate::session) fn resume(session: &mut SessionActor) {
    if session.phase == Phase::Holding {
        session.phase = Phase::Open;
        session.cancellable = None;
    }
}

/// The replies to COMMAND INFO that arrive within [`ANSWER_TIMEOUT`], so that a server that hangs does not
/// hide the replies of the others. If a description `is_needed`, the first reply may take as long as any
/// reply of a server. `None` if there are no servers.
async fn ask_for_description(
    servers: &Servers,
    name: &[u8],
    is_needed: bool,
) -> Option<Vec<(Bytes, BackendAddr)>> {
    let mut request = Vec::new();
    resp::encode::request(&mut request, &[b"COMMAND", b"INFO", name]);
    let request = Bytes::from(request);
    let mut questions = JoinSet::new();
    for server in servers.worker().servers.with_slots.borrow().iter().cloned() {
        let servers = servers.clone();
        let request = request.clone();
        questions.spawn_local(async move { (servers.ask(&server, &request).await, server) });
    }
    if questions.is_empty() {
        return None;
    }
    let begun = Instant::now();
    let mut replies = Vec::new();
    let mut limit = if is_needed { servers.reply_timeout() } else { ANSWER_TIMEOUT };
    while let Ok(Some(Ok((reply, server)))) = timeout_at(begun + limit, questions.join_next()).await
    {
        // One server has answered, so the others only get the short limit.
        if reply.starts_with(b"*") {
            limit = ANSWER_TIMEOUT;
        }
        replies.push((reply, server));
    }
    Some(replies)
}

/// The description of a command, from the first server that knows the command.
fn description(replies: Option<&[(Bytes, BackendAddr)]>, name: &[u8], log: &Logger) -> Description {
    let mut found = None;
    let mut missing_on = None;
    let mut is_unavailable = replies.is_none();
    for (reply, server) in replies.unwrap_or_default() {
        // Only matters if no reply has a description. A server that answers without an error, or
        // that forbids or does not know COMMAND (`ERR un...`), has refused. Other errors count as
        // no answer.
        is_unavailable |= !reply.starts_with(b"-")
            || reply.starts_with(b"-NOPERM")
            || reply.starts_with(b"-ERR un");
        let Ok(Some((Value::Array(mut entries), _))) = Value::decode(reply) else { continue };
        match entries.pop() {
            Some(entry @ Value::Array(_)) => found = found.or(Some(entry)),
            _ => missing_on = Some(server),
        }
    }
    if found.is_some()
        && let Some(server) = missing_on
    {
        // Logged once per command, because the command is known from now on.
        warn!(log, "backends have different versions or modules: \
            a command only works for some keys";
            "command" => %name.escape_ascii(), "missing_on" => %server);
    }
    match (found, missing_on) {
        (Some(entry), _) => Description::Found(entry),
        (None, Some(_)) => Description::Missing,
        (None, None) if is_unavailable => Description::Unavailable,
        (None, None) => Description::Unanswered,
    }
}
