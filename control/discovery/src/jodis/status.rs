//! The status of the registration for Jodis clients: written by its task, read by the admin server.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use actors::worker::Lifecycle;
use config::Topology;
use coordinator::{Coordinator, CoordinatorError, Kind, NodePath, SessionState};

use crate::coordination::{Alarm, Contact, CoordinatorReport, CoordinatorStatus, MembershipState};

/// The reason why the proxy is not registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// No coordinator is reachable at the addresses.
    Unreachable,
    /// The coordinator refuses the user or the password.
    Refused,
    /// The nodes belong to another user.
    Denied,
    /// The coordinator is reachable but its calls fail.
    Failing,
    /// Another registered proxy has the same token.
    TokenTaken,
}

impl Trouble {
    pub(super) fn of(error: &CoordinatorError) -> Self {
        match error {
            CoordinatorError::Unreachable { .. } => Self::Unreachable,
            CoordinatorError::Refused { .. } => Self::Refused,
            CoordinatorError::Denied { .. } => Self::Denied,
            _ => Self::Failing,
        }
    }

    /// What an operator can do about this trouble.
    fn hint(self) -> &'static str {
        match self {
            Self::Unreachable => "check `jodis_addr` and the coordinator",
            Self::Refused => "check `jodis_auth`",
            Self::Denied => "check `jodis_auth` and the owner of the nodes",
            Self::Failing => "check the coordinator",
            Self::TokenTaken => {
                "clients see only one of them; the token is computed from the product, the \
                 listeners' addresses and the machine's network interfaces: one of these must \
                 differ"
            }
        }
    }
}

/// The status of the registration for Jodis clients. Its task writes it, and the admin server
/// reads it.
pub(super) struct RegistrationStatus {
    kind: Kind,
    addrs: String,
    path: NodePath,
    /// The alarm if Jodis clients cannot use the proxy's address.
    addr_alarm: Option<Alarm>,
    lifecycle: Arc<Lifecycle>,
    state: Mutex<State>,
}

struct State {
    session: Option<Arc<dyn Coordinator>>,
    session_since: Option<SystemTime>,
    sessions: u64,
    membership: MembershipState,
    trouble: Option<(Trouble, Alarm)>,
}

impl State {
    fn unregister(&mut self) {
        if self.membership == MembershipState::Online {
            self.membership = MembershipState::Unregistered;
        }
    }

    fn end_session(&mut self) -> Option<Arc<dyn Coordinator>> {
        self.unregister();
        self.session_since = None;
        self.session.take()
    }
}

impl RegistrationStatus {
    /// The status before the first session. `addr` is the address in the proxy's node.
    pub(super) fn new(
        kind: Kind,
        addrs: String,
        path: NodePath,
        addr: &str,
        lifecycle: Arc<Lifecycle>,
    ) -> Self {
        let text = || {
            format!(
                "Jodis clients cannot use the address `{addr}`, because they split it at its first \
                 colon: set `host_proxy` to a name or an IPv4 address"
            )
        };
        let is_ipv6 = addr.matches(':').count() > 1;
        let addr_alarm = is_ipv6.then(|| Alarm { text: text(), since: SystemTime::now() });
        let state = Mutex::new(State {
            session: None,
            session_since: None,
            sessions: 0,
            membership: MembershipState::Unregistered,
            trouble: None,
        });
        Self { kind, addrs, path, addr_alarm, lifecycle, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin_session(&self, session: Arc<dyn Coordinator>) {
        let mut state = self.state();
        state.session = Some(session);
        state.session_since = Some(SystemTime::now());
        state.sessions += 1;
        if state.trouble.as_ref().is_some_and(|(trouble, _)| *trouble == Trouble::Unreachable) {
            state.trouble = None;
        }
    }

    pub(super) fn end_session(&self) {
        // The binding keeps the session beyond this statement, so it is dropped after the lock is
        // released.
        let _session = self.state().end_session();
    }

    /// Notes that the node is missing or wrong.
    pub(super) fn unregister(&self) {
        self.state().unregister();
    }

    /// Notes that the node is ours and complete. Returns whether that is new.
    pub(super) fn register(&self) -> bool {
        let mut state = self.state();
        let is_new = state.membership != MembershipState::Online;
        state.membership = MembershipState::Online;
        state.trouble = None;
        is_new
    }

    /// Notes that the proxy leaves. Returns the session if there is one.
    pub(super) fn leave(&self) -> Option<Arc<dyn Coordinator>> {
        let mut state = self.state();
        let session = state.end_session();
        state.membership = MembershipState::Leaving;
        state.trouble = None;
        session
    }

    /// Notes why the proxy is not registered. Returns the text of the alarm if the reason is new.
    pub(super) fn set_trouble(&self, trouble: Trouble, what: &str) -> Option<String> {
        let text = format!("{what}: {}", trouble.hint());
        match &mut self.state().trouble {
            Some((known, alarm)) if *known == trouble => {
                alarm.text = text;
                None
            }
            other => {
                *other = Some((trouble, Alarm { text: text.clone(), since: SystemTime::now() }));
                Some(text)
            }
        }
    }

    /// The alarm if Jodis clients cannot use the proxy's address.
    pub(super) fn addr_alarm(&self) -> Option<&str> {
        self.addr_alarm.as_ref().map(|alarm| alarm.text.as_str())
    }
}

impl CoordinatorStatus for RegistrationStatus {
    fn report(&self) -> CoordinatorReport {
        let state = self.state();
        let contact = match state.session.as_ref().map(|session| session.session().state()) {
            Some(SessionState::Connected) => Contact::Connected,
            Some(SessionState::Disconnected) => Contact::Disconnected,
            Some(SessionState::Expired | SessionState::Refused | SessionState::Closed) | None => {
                Contact::Connecting
            }
        };
        let membership = match state.membership {
            MembershipState::Unregistered if !self.lifecycle.has_started() => {
                MembershipState::Waiting
            }
            membership => membership,
        };
        let is_online = state.membership == MembershipState::Online;
        let trouble = state.trouble.as_ref().map(|(_, alarm)| alarm);
        let alarms: Vec<Alarm> = trouble.into_iter().chain(&self.addr_alarm).cloned().collect();
        CoordinatorReport {
            topology: Topology::Codis3,
            kind: self.kind,
            addrs: self.addrs.clone(),
            contact,
            session_since: state.session_since,
            sessions: state.sessions,
            membership,
            node: is_online.then(|| self.path.to_string()),
            last_action: None,
            actions_answered: 0,
            actions_waiting: 0,
            alarm_count: alarms.len(),
            alarms,
        }
    }
}
