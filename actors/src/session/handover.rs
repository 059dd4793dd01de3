//! Passes the client on to the process that replaces this one.
//!
//! ```text
//! HandOver ─► may it leave? ─ yes ─► reads no more requests ─► last reply is written ─► socket and state
//!                  ▲                                                                    to the new process
//!                  └─ no: checked again after each of its requests
//! ```
//!
//! A blocking command is interrupted first (`interruption.rs`). A subscriber is sent earlier, and released when it has
//! received its last message from this process (`subscribers/client_topics/switch.rs`).
//!
//! A client stays while its state is on a connection to a server or in this process: in a transaction, with
//! watched keys, tracking or MONITOR. Such a client is disconnected when this process ends.
//!
//! The keys of a TLS connection cannot leave the process. Such a client is closed when all its requests are answered, and connects
//! to the new process.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::prelude::*;
use command::Protocol;
use net::socket;
use resp::request::RequestFramer;
use slog::{info, warn};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

use super::authentication::request_limits;
use super::client_state::ClientState;
use super::closing::interrupt;
use super::interruption::Cause;
use super::transaction::Watched;
use super::{Phase, SessionActor, pipeline};
use crate::auth::login::{Login, LoginStatus};
use crate::auth::logins::is_acl_user;
use crate::client::handed_client::{
    Arrival, ClientReceiver, HandedClient, HandedState, HandedSubscriber,
};
use crate::client::record::Library;
use crate::message::client_error::CloseReason;
use crate::message::conn_mode::ConnMode;
use crate::server_state::primary_losses::PrimaryLosses;
use crate::servers::Servers;
use crate::subscribers::client_topics::switch::{self, Switch};
use crate::worker::{Settings, Worker};

/// Passes the client on as soon as possible.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct HandOver(pub(crate) ClientReceiver);

/// The proxy that receives the client.
pub(super) struct Successor {
    receiver: ClientReceiver,
    /// Set after the client has been sent to the receiver as a subscriber.
    subscriber: Option<SentSubscriber>,
    /// Ends when a TLS client is old enough to be closed.
    min_age_timer: Option<Pin<Box<Sleep>>>,
}

/// A TLS client is not closed before this age. Libraries report an error instead of connecting
/// again if a connection ends during their first requests.
const TLS_AGE_MIN_MS: u64 = 1000;

struct SentSubscriber {
    stage: SwitchStage,
    release: oneshot::Sender<()>,
}

enum SwitchStage {
    Running(Pin<Box<dyn Future<Output = Result<Switch, &'static str>>>>),
    /// The switch discards the messages that the successor delivers.
    Finished {
        _switch: Switch,
    },
}

impl Handler<HandOver> for SessionActor {
    type Result = ();

    fn handle(&mut self, order: HandOver, _ctx: &mut Self::Context) {
        // The session continues with `advance` after this message.
        self.successor =
            Some(Box::new(Successor { receiver: order.0, subscriber: None, min_age_timer: None }));
    }
}

/// The next step after all messages were handled. Returns the reason to end when the client has left.
#[cold]
pub(super) fn advance(
    session: &mut SessionActor,
    cx: &mut TaskContext<'_>,
) -> Result<(), CloseReason> {
    let Some(mut successor) = session.successor.take() else { return Ok(()) };
    if session.io.is_tls() {
        close_between_requests(session, &mut successor, cx);
        session.successor = Some(successor);
        return Ok(());
    }
    // An ACL user with a long pipeline always waits for a check of permissions, and would never be
    // found in the phase `Open`. It may leave anyway, because the new process repeats the check.
    let is_checking = session.phase == Phase::Holding && session.cancellable.is_none();
    if (session.phase == Phase::Open || is_checking) && may_hand_over(session, &successor.receiver)
    {
        session.phase = Phase::Leaving;
        interrupt(session, Cause::HandOver);
    }
    let mut left = Ok(());
    if session.phase == Phase::Leaving && session.window.is_empty() {
        restore_withdrawn(session);
        if session.client.record.topics.get().is_any() {
            left = advance_subscriber(session, &mut successor, cx);
        } else if session.out.is_empty() {
            left = match successor.receiver.clients.send(handed(session)?) {
                Ok(()) => Err(CloseReason::HandedOver),
                // This process disconnects its remaining clients now.
                Err(_) => Err(CloseReason::Shutdown),
            };
        }
    }
    session.successor = Some(successor);
    left
}

/// Closes a TLS client, which cannot be handed over, when it is old enough and has nothing pending.
fn close_between_requests(
    session: &mut SessionActor,
    successor: &mut Successor,
    cx: &mut TaskContext<'_>,
) {
    let age_ms = session.worker.clock.now_ms().saturating_sub(session.client.record.connected_ms);
    let min_age_timer = successor.min_age_timer.get_or_insert_with(|| {
        Box::pin(sleep(Duration::from_millis(TLS_AGE_MIN_MS.saturating_sub(age_ms))))
    });
    let is_between = session.phase == Phase::Open
        && session.window.is_empty()
        && session.out.is_empty()
        && session.input.stalled.is_empty()
        && session.input.backlog.bytes() == 0
        && session.input.partial.is_empty();
    if min_age_timer.as_mut().poll(cx).is_ready() && is_between && !is_bound(session) {
        session.drain(CloseReason::Shutdown);
        cx.waker().wake_by_ref();
    }
}

/// Makes a blocking command that has taken nothing the next request.
fn restore_withdrawn(session: &mut SessionActor) {
    if let Some(blocking) = &session.client.blocking
        && let Some(request) = blocking.take_withdrawn()
    {
        session.input.stalled = [&request[..], &session.input.stalled].concat().into();
        session.client.repeat_request();
        let command = session.client.record.last_command.get();
        if pipeline::may_write(command.and_then(|id| session.worker.commands.get(id))) {
            session.pipeline.remove_write();
        }
    }
}

/// The client with a second descriptor of its socket.
fn handed(session: &SessionActor) -> Result<HandedClient, CloseReason> {
    debug_assert!(session.window.is_empty(), "the reply to a request in flight would be lost");
    let socket = socket::duplicate(&session.io).map_err(|error| {
        warn!(session.worker.log, "a client was not handed over to the new process";
            "session" => session.client.record.id, "error" => %error);
        CloseReason::Shutdown
    })?;
    let state = session.client.to_handed(&session.worker, session.pipeline.writes() > 0);
    let buffered = [&session.input.stalled[..], &session.input.partial].into_iter();
    let unread = Vec::from_iter(buffered.chain(session.input.backlog.chunks())).concat().into();
    Ok(HandedClient { socket, state, unread, subscriber: None })
}

/// Sends a subscriber to the successor, and releases it after its last message. If the switch fails, the
/// client continues in this process.
fn advance_subscriber(
    session: &mut SessionActor,
    successor: &mut Successor,
    cx: &mut TaskContext<'_>,
) -> Result<(), CloseReason> {
    let mut sent = match successor.subscriber.take() {
        Some(sent) => sent,
        None => send_subscriber(session, &successor.receiver)?,
    };
    if let SwitchStage::Running(switch) = &mut sent.stage {
        match switch.as_mut().poll(cx) {
            Poll::Pending => {}
            Poll::Ready(Ok(switch)) => sent.stage = SwitchStage::Finished { _switch: switch },
            Poll::Ready(Err(reason)) => {
                info!(session.worker.log, "a subscriber stays in the old process";
                    "session" => session.client.record.id, "reason" => reason);
                successor.receiver.accepts_subscribers = false;
                session.phase = Phase::Open;
                // Wakes the session for the requests that have waited.
                cx.waker().wake_by_ref();
                return Ok(());
            }
        }
    }
    let is_written =
        session.out.is_empty() && session.pushes.bytes() == 0 && session.client.replies.len() == 0;
    if is_written && matches!(sent.stage, SwitchStage::Finished { .. }) {
        return match sent.release.send(()) {
            Ok(()) => Err(CloseReason::HandedOver),
            Err(()) => Err(CloseReason::Shutdown),
        };
    }
    successor.subscriber = Some(sent);
    Ok(())
}

fn send_subscriber(
    session: &mut SessionActor,
    receiver: &ClientReceiver,
) -> Result<SentSubscriber, CloseReason> {
    let client = handed(session)?;
    let clients = receiver.clients.clone();
    let (release, released) = oneshot::channel();
    let topics = Rc::clone(session.client.topics(&session.links.subscribers));
    let switch = switch::leave(topics, move |subscriptions| {
        let subscriber = Some(HandedSubscriber { subscriptions, released });
        let sent = clients.send(HandedClient { subscriber, ..client });
        sent.map_err(|_| "the time for the hot restart has ended")
    });
    Ok(SentSubscriber { stage: SwitchStage::Running(Box::pin(switch)), release })
}

/// Whether the receiver can continue everything that the client has begun.
fn may_hand_over(session: &SessionActor, receiver: &ClientReceiver) -> bool {
    let client = &session.client;
    let record = &session.client.record;
    let is_blocked = client.blocking.as_ref().is_some_and(|command| command.is_running());
    // A client with tracking, which stays, may have redirected its messages to this one.
    let may_keep_topics = receiver.accepts_subscribers && !record.is_addressed.get();
    !receiver.clients.is_closed()
        && (is_blocked || !record.runs_alone.get())
        && (may_keep_topics || !record.topics.get().is_any())
        && !is_bound(session)
}

/// Whether the client has no state that a session or a connection to a server keeps.
pub(super) fn may_leave(session: &SessionActor) -> bool {
    let record = &session.client.record;
    !record.topics.get().is_any() && !record.runs_alone.get() && !is_bound(session)
}

/// Whether the client has state that no other session can continue.
fn is_bound(session: &SessionActor) -> bool {
    let client = &session.client;
    let record = &session.client.record;
    client.transaction.is_open()
        || client.refused.is_open()
        || !matches!(*client.watched.borrow(), Watched::Nothing)
        || record.is_monitor.get()
        || record.tracking.get().is_some()
        || client.new_link.is_some()
        || client.is_marked
        || session.pushes.bytes() > 0
}

impl SessionActor {
    /// Restores a client that another process has handed over. For a subscriber, it returns a future that
    /// tells whether the session may start.
    pub(crate) fn restore(
        &mut self,
        Arrival { state, unread, subscriber }: Arrival,
    ) -> Option<impl Future<Output = bool> + use<>> {
        let now_ms = self.worker.clock.now_ms();
        self.client.restore(&state, &self.worker.settings, now_ms);
        if self.worker.settings.default_user().is_some() && state.is_authenticated {
            // The old process had authenticated the client as the user of the proxy. Here the ACL
            // user `default` takes that place, so the client is treated like a new one.
            self.client.set_authenticated(false, now_ms);
            self.client.log_in_without_password(None, &self.worker, &self.links.logins);
        }
        // ORDER: the subscriptions are restored before the login, whose checks include them.
        let arrived = subscriber.map(|subscriber| {
            let topics = Rc::clone(self.client.topics(&self.links.subscribers));
            let servers = Servers::new(&self.worker, &self.links.router, ConnMode::own(0));
            let send = async move |server, request| drop(servers.ask(&server, &request).await);
            switch::arrive(topics, send, subscriber)
        });
        if let Some(password) = state.acl_password
            && is_acl_user(&self.worker.settings, &state.user)
        {
            let login = Login::new(&state.user, Some(password), &self.client.record);
            if login.check_with_file(&self.worker) != Some(LoginStatus::Invalid) {
                self.client.log_in(login, false, &self.worker, &self.links.logins);
            }
        }
        let is_authenticated = self.client.is_authenticated();
        self.input.framer =
            RequestFramer::new(request_limits(&self.worker.settings, is_authenticated));
        self.input.stalled = unread;
        self.pipeline.add_writes(state.has_pipeline_written.into());
        arrived
    }
}

impl ClientState {
    fn to_handed(&self, worker: &Worker, has_pipeline_written: bool) -> HandedState {
        let record = &self.record;
        let library = record.library();
        HandedState {
            id: record.id,
            peer: record.peer,
            age_ms: worker.clock.now_ms().saturating_sub(record.connected_ms),
            name: record.name.borrow().to_string(),
            lib_name: library.name.into(),
            lib_version: library.version.into(),
            user: record.user.borrow().to_string(),
            database: record.database.get(),
            is_resp3: record.protocol.get() == Protocol::Resp3,
            is_authenticated: self.is_authenticated() && !self.is_acl_user(),
            acl_password: record.login().and_then(|login| login.password.clone()),
            replies: self.handed_replies(),
            writes: worker.shared.primary_losses.to_handed(record.unconfirmed_since.get()),
            has_pipeline_written,
        }
    }

    fn restore(&mut self, state: &HandedState, settings: &Settings, now_ms: u64) {
        let record = &self.record;
        *record.name.borrow_mut() = state.name.as_str().into();
        let library = Library {
            name: state.lib_name.as_str().into(),
            version: state.lib_version.as_str().into(),
        };
        *record.library.borrow_mut() = Some(Box::new(library));
        *record.user.borrow_mut() = state.user.as_str().into();
        record.database.set(state.database);
        record.protocol.set(if state.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        self.set_authenticated(state.is_authenticated, now_ms);
        self.restore_replies(state.replies);
        self.record.unconfirmed_since.set(PrimaryLosses::mark_of(state.writes));
        // Only the old process knew which slots the client has written recently. So with
        // `own-writes`, all its reads go to primaries for a while.
        self.update_primary_reads(settings, now_ms);
    }
}
