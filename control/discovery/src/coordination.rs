//! The status of the proxy in a coordinator, and how sessions with a coordinator are opened. Shared by
//! [`codis1_membership`](crate::codis1_membership) and [`jodis`](crate::jodis).

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use config::{Config, CoordinatorName, Secret, Topology};
use coordinator::{Coordinator, CoordinatorError, Kind, Timeouts, connect};

/// The number of alarms that a report contains. More are only counted.
pub const ALARMS_REPORTED_MAX: usize = 64;

/// How long calls may fail before an alarm is raised. The delay is needed because a coordinator may restart.
pub(crate) const ALARM_DELAY: Duration = Duration::from_secs(5);

/// A session that is being opened.
pub type Connecting = Pin<Box<dyn Future<Output = Result<Arc<dyn Coordinator>, CoordinatorError>>>>;

/// Opens sessions with a coordinator.
pub type Connect = Rc<dyn Fn() -> Connecting>;

/// Opens sessions with the coordinator at these addresses. `auth` may be empty.
pub(crate) fn connect_by(kind: Kind, addrs: String, auth: Secret, timeouts: Timeouts) -> Connect {
    #[cfg(feature = "sim")]
    if let Some(connector) = crate::sim::coordinator() {
        return Rc::new(move || connector(timeouts));
    }
    Rc::new(move || {
        let addrs = addrs.clone();
        let auth = auth.clone();
        Box::pin(async move {
            let credentials = Some(auth.expose()).filter(|auth| !auth.is_empty());
            connect(kind, &addrs, credentials, timeouts).await
        })
    })
}

/// The status of the proxy in a coordinator. Any thread may read it, and no call to the coordinator
/// delays the answer.
pub trait CoordinatorStatus: Send + Sync {
    /// Returns the current status.
    fn report(&self) -> CoordinatorReport;
}

/// The status of the proxy in a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorReport {
    /// The source of the slot table.
    pub topology: Topology,
    /// The kind of the coordinator.
    pub kind: Kind,
    /// The coordinator's addresses.
    pub addrs: String,
    /// The state of the connection.
    pub contact: Contact,
    /// When the session began; `None` without a session.
    pub session_since: Option<SystemTime>,
    /// The number of sessions since the start of the proxy.
    pub sessions: u64,
    /// The state of the proxy in the product.
    pub membership: MembershipState,
    /// The node of the proxy; `None` while there is none.
    pub node: Option<String>,
    /// The last action for this proxy.
    pub last_action: Option<ActionReport>,
    /// The number of actions that the proxy has answered.
    pub actions_answered: u64,
    /// The number of actions that have not taken effect, and are not answered yet.
    pub actions_waiting: usize,
    /// Problems that need an operator: at most [`ALARMS_REPORTED_MAX`].
    pub alarms: Vec<Alarm>,
    /// The number of all alarms.
    pub alarm_count: usize,
}

/// The state of the connection to the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// There is no session; the proxy is opening one.
    Connecting,
    /// The session is connected.
    Connected,
    /// The session still exists, but the connection is lost.
    Disconnected,
}

impl Contact {
    /// The name in the admin API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Connected => "connected",
            Self::Disconnected => "disconnected",
        }
    }
}

/// The state of the proxy in the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipState {
    /// The proxy is not registered: it has not started, or has no session.
    Unregistered,
    /// The proxy is registered and waits until the dashboard puts it online.
    Waiting,
    /// The proxy serves clients.
    Online,
    /// The proxy is shutting down.
    Leaving,
}

impl MembershipState {
    /// The name in the admin API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unregistered => "unregistered",
            Self::Waiting => "waiting",
            Self::Online => "online",
            Self::Leaving => "leaving",
        }
    }
}

/// An action and its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionReport {
    /// The name of the action's node.
    pub sequence: String,
    /// The action's type as stored in the coordinator, such as `slot_migrate`.
    pub kind: &'static str,
    /// When the proxy first saw the action.
    pub seen: SystemTime,
    /// The time until the proxy answered the action; `None` if it has not answered yet.
    pub answered_after: Option<Duration>,
}

/// A problem that needs an operator. It is reported until it is solved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The problem and what to do about it.
    pub text: String,
    /// When the problem was first seen.
    pub since: SystemTime,
}

/// The kind of the coordinator in the settings.
#[must_use]
pub fn kind_of(config: &Config) -> Kind {
    match config.coordinator_name {
        CoordinatorName::ZooKeeper => Kind::ZooKeeper,
        CoordinatorName::Etcd => Kind::Etcd,
    }
}
