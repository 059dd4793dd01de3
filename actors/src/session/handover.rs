//! Passes the client on to the process that replaces this one.
//!
//! ```text
//! HandOver ─► may it leave? ─ yes ─► reads no more requests ─► last reply is written ─► socket and state
//!                  ▲                                                                    to the new process
//!                  └─ no: checked again after each of its requests
//! ```
//!
//! A client stays while its state is on a connection to a server or in this process: in a transaction, with
//! watched keys, subscriptions, tracking or a blocked command. The process disconnects it when it ends.

use actix::prelude::*;
use bytes::Bytes;
use command::Protocol;
use net::socket;
use resp::request::RequestFramer;
use slog::warn;

use super::authentication::request_limits;
use super::client_state::ClientState;
use super::record::Library;
use super::transaction::Watched;
use super::{Phase, SessionActor};
use crate::client_error::CloseReason;
use crate::handed_client::{ClientReceiver, HandedClient, HandedState};
use crate::logins::{Login, Logins, is_acl_user};
use crate::worker::Settings;

/// Passes the client on as soon as possible.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct HandOver(pub(crate) ClientReceiver);

impl Handler<HandOver> for SessionActor {
    type Result = ();

    fn handle(&mut self, order: HandOver, _ctx: &mut Self::Context) {
        // The session continues with `advance` after this message.
        self.successor = Some(order.0);
    }
}

/// The next step after all messages were handled. Returns the reason to end when the client has left.
#[cold]
pub(super) fn advance(session: &mut SessionActor) -> Result<(), CloseReason> {
    // An ACL user with a long pipeline always waits for a check. The new process repeats it.
    let is_checking = session.phase == Phase::Holding && session.cancellable.is_none();
    if (session.phase == Phase::Open || is_checking) && may_leave(session) {
        session.phase = Phase::Leaving;
    }
    if session.phase != Phase::Leaving || !session.window.is_empty() || !session.out.is_empty() {
        return Ok(());
    }
    let Some(successor) = session.successor.take() else { return Ok(()) };
    let state = session.client.to_handed(&session.links.logins, session.worker.clock.now_ms());
    let sent =
        socket::duplicate(&session.io).map_err(|error| error.to_string()).and_then(|socket| {
            let unread = [&session.stalled[..], &session.input].concat().into();
            let client = HandedClient { socket, state, unread };
            successor.send(client).map_err(|_| "the new process has ended".to_owned())
        });
    match sent {
        Ok(()) => Err(CloseReason::HandedOver),
        Err(error) => {
            warn!(session.worker.log, "a client was not handed over to the new process";
                "session" => session.client.record.id, "error" => error);
            Err(CloseReason::Shutdown)
        }
    }
}

/// Whether the client has no state that a session or a connection to a server keeps.
pub(super) fn may_leave(session: &SessionActor) -> bool {
    let (client, record) = (&session.client, &session.client.record);
    !client.transaction.is_open()
        && !client.refused.is_open()
        && matches!(*client.watched.borrow(), Watched::Nothing)
        && !record.topics.get().is_any()
        && !record.is_monitor.get()
        && !record.runs_alone.get()
        && record.tracking.get().is_none()
        && client.new_link.is_none()
        && !client.is_marked
        && session.pushes.bytes() == 0
}

impl SessionActor {
    /// Restores a client that another process has handed over.
    pub(crate) fn restore(&mut self, state: &HandedState, unread: Bytes) {
        let now_ms = self.worker.clock.now_ms();
        self.client.restore(state, &self.worker.settings, now_ms);
        if let Some(password) = &state.acl_password
            && is_acl_user(&self.worker.settings, &state.user)
        {
            let login = Login::new(&state.user, password.clone(), &self.client.record);
            self.client.log_in(login, &self.links.logins);
        }
        let is_authenticated = self.client.is_authenticated();
        self.framer = RequestFramer::new(request_limits(&self.worker.settings, is_authenticated));
        self.stalled = unread;
    }
}

impl ClientState {
    fn to_handed(&self, logins: &Logins, now_ms: u64) -> HandedState {
        let record = &self.record;
        let library = record.library();
        HandedState {
            id: record.id,
            peer: record.peer,
            age_ms: now_ms.saturating_sub(record.connected_ms),
            name: record.name.borrow().to_string(),
            lib_name: library.name.into(),
            lib_version: library.version.into(),
            user: record.user.borrow().to_string(),
            database: record.database.get(),
            is_resp3: record.protocol.get() == Protocol::Resp3,
            is_authenticated: self.is_authenticated() && !self.is_acl_user(),
            acl_password: logins.of(record).map(|login| login.password.clone()),
            replies: self.handed_replies(),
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
        // The old process knew what the client has written.
        self.update_primary_reads(settings, now_ms);
    }
}
