//! The membership of the proxy in a product of Codis 1.9, Codis 2.0 or RebornDB. The product is stored in
//! a coordinator: the proxy registers there and takes its slots from there.
//!
//! ```text
//! coordinator: proxy/ID, fence/ADDR  ◄── registration                          FillSlots, LockSlots
//!              slots, servers        ──► reading ──► routes ──► filling ─────────────────► TopologyActor
//!              actions               ──► actions ──► execution ──┘ │
//!              ActionResponse/N/ID   ◄─────────────────────────────┘ when the slots are drained
//! ```
//!
//! [`Membership::start`] starts one task (`task`) and returns a handle to it. The task writes the status
//! (`status`), which the admin server reads. Nothing here is on the data path: if the coordinator is not
//! reachable, the proxy serves requests with the last known routes until the session is over.
//!
//! Supervision: the task runs until the proxy leaves the product. If the proxy cannot be a member, because
//! another live proxy has its id or address, the task reports that and ends, and the process ends.
//!
//! Bounds: those of `reading` and `execution`; one fill at a time; leaving has a deadline.
//!
//! Invariants:
//!
//! * L-1 to L-3: see `task`. L-4 and L-5: see `registration`.
//! * A-1: an action is answered only after its slots have been filled and drained, or while no slot is
//!   served, and only if it names this process or a dead predecessor (`execution`, `incarnations`).
//! * A-2: invalid nodes of a slot or a group in the coordinator change no route (`routes`).
//! * A-3: a migration begins only with an action about the slot (`filling`).

mod actions;
mod address;
mod announced;
mod comparing;
mod execution;
mod filling;
mod incarnations;
mod predecessor;
mod process;
mod reading;
mod registration;
mod routes;
mod session;
mod slots;
mod status;
mod task;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::topology::TopologyActor;
use actors::worker::Shared;
use config::Config;
use coordinator::{CoordinatorError, Timeouts};
use routing::KeySpace;
use slog::Logger;
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::address::advertised;
use self::status::MembershipStatus;
use self::task::MembershipTask;
use crate::coordination::{Connect, CoordinatorStatus, connect_by, kind_of};

/// The key space of Codis and RebornDB products.
const KEY_SPACE: KeySpace = KeySpace::Codis;

/// The limit for leaving the product, including a last attempt to connect.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(13);

/// What a member needs from the proxy.
pub struct MemberDependencies {
    /// The settings, the lifecycle and the lease on the slots.
    pub shared: Arc<Shared>,
    /// Fills the slots.
    pub topology: Addr<TopologyActor>,
    /// Opens sessions with the coordinator.
    pub connect: Connect,
    /// The advertised address for clients.
    pub addr: String,
    /// The advertised address of `/debug/vars`.
    pub debug_var_addr: String,
    /// Whether `addr` belongs to this machine alone. Then a process that had it before ran here.
    pub is_own_host: bool,
    /// Returns the current time as text: the start time of an incarnation.
    pub start_at: Rc<dyn Fn() -> String>,
    /// Ends the process, with the reason why the proxy cannot be a member.
    pub fail: Rc<dyn Fn(String)>,
    /// The log.
    pub log: Logger,
}

/// Opens sessions with the coordinator in the settings.
#[must_use]
pub fn connect_to_product(config: &Config) -> Connect {
    let defaults = Timeouts::default();
    let session = config.coordinator_session_timeout;
    let timeouts = Timeouts { session, call: defaults.call.min(session / 2), ..defaults };
    let addrs = config.coordinator_addr.clone();
    let auth = config.coordinator_auth.clone();
    connect_by(kind_of(config), addrs, auth, timeouts)
}

/// The handle to a member's task.
pub struct Membership {
    status: Arc<MembershipStatus>,
    leave: watch::Sender<bool>,
}

impl Membership {
    /// Starts the task, which registers the proxy.
    ///
    /// # Errors
    /// The product's name, the proxy's id or its address cannot be part of a path.
    pub fn start(deps: MemberDependencies) -> Result<Self, CoordinatorError> {
        let shared = &deps.shared;
        let config = &shared.settings.config;
        let lifecycle = Arc::clone(&shared.lifecycle);
        let status = Arc::new(MembershipStatus::new(config, lifecycle, deps.log.clone()));
        let (leave, must_leave) = watch::channel(false);
        let task = MembershipTask::new(deps, Arc::clone(&status), must_leave)?;
        net::spawn(task.run());
        Ok(Self { status, leave })
    }

    /// The status of the member.
    #[must_use]
    pub fn status(&self) -> Arc<dyn CoordinatorStatus> {
        self.status.clone()
    }

    /// Leaves the product, after the proxy has stopped serving clients. Returns when the fence and the
    /// node are deleted, or at the deadline.
    pub async fn leave(&self) {
        self.leave.send_replace(true);
        // The task drops the receiver when it ends.
        let _ = timeout(LEAVE_TIMEOUT, self.leave.closed()).await;
    }
}

#[cfg(test)]
mod tests;
