//! What the handlers use: the actors, settings and counters of the proxy.

use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, MailboxError};
use actors::queries::Workers;
use actors::topology::{FillError, TopologyActor};
use actors::worker::Shared;
use config::LogLevel;
use discovery::coordination::CoordinatorStatus;
use discovery::lease::ProxyLease;
use discovery::sentinel::SentinelActor;
use mover::MoverActor;
use slog::Logger;

use crate::proxy::identity::Identity;
use crate::proxy::meter::MeterActor;
use crate::proxy::registration::Registration;
use crate::shared::reply::Refusal;

/// The timeout for an actor. Dashboards wait for one second, so a refusal still reaches them.
pub(crate) const ACTOR_TIMEOUT: Duration = Duration::from_millis(800);

const NO_RESPONSE: &str =
    "the proxy did not respond in time, it is starting, stopping or overloaded";

/// Changes the log level.
pub type SetLogLevel = Arc<dyn Fn(LogLevel) + Send + Sync>;

/// The proxy behind the admin server.
#[derive(Clone)]
pub struct Admin {
    /// Settings, counters and lifecycle.
    pub shared: Arc<Shared>,
    /// Questions to all workers.
    pub workers: Workers,
    /// Has the slot table.
    pub topology: Addr<TopologyActor>,
    /// Follows the sentinels.
    pub sentinels: Addr<SentinelActor>,
    /// Migrates slots; `None` without a `state_dir`.
    pub mover: Option<Addr<MoverActor>>,
    /// The status of the session with the coordinator, if one is configured.
    pub coordinator: Option<Arc<dyn CoordinatorStatus>>,
    /// The lease, which a dashboard may demand.
    pub lease: ProxyLease,
    /// The registration with a dashboard.
    pub registration: Arc<Registration>,
    /// Counts since the last reset.
    pub meter: Addr<MeterActor>,
    /// The model, the accepted xauths and host names.
    pub identity: Arc<Identity>,
    /// Changes the log level.
    pub set_log_level: SetLogLevel,
    /// The log.
    pub log: Logger,
}

/// The refusal when an actor does not answer a question in time.
pub(crate) fn no_response(_: MailboxError) -> Refusal {
    Refusal::new(NO_RESPONSE)
}

/// The refusal when an actor does not confirm a change in time. The actor may have made the
/// change, or may still make it.
pub(crate) fn no_result(_: MailboxError) -> Refusal {
    Refusal::unfinished(NO_RESPONSE)
}

/// The response to a failed change of the slots.
pub(crate) fn not_filled(error: &FillError) -> Refusal {
    match error {
        FillError::NotSaved(_) => Refusal::unfinished(error.to_string()),
        _ => Refusal::new(error.to_string()),
    }
}
