//! The control plane of a product: groups, slots and proxies.
//!
//! Each folder is a layer, and uses only the layers below it.
//!
//! | layer        | content |
//! |--------------|---------|
//! | `leader`     | the DashboardActor, the term of a leader, its orders and its problems. `ha` is `keyway ha` |
//! | `operations` | what a leader does in several steps: moves, promotions, imports and others |
//! | `control`    | changes the product, updates the proxies, and makes the checks that all operations need |
//! | `clients`    | requests to the coordinator, to servers and to proxies |
//! | `product`    | the state of a product, and all rules; no I/O |
//!
//! The other modules have types for all layers, and `sim` has the hooks for the simulation.
//!
//! Everything runs on one thread, and every wait has a time limit.

mod clients;
mod control;
mod error;
mod events;
mod ha;
mod leader;
mod operations;
mod order;
mod problem;
pub mod product;
mod settings;
#[cfg(feature = "sim")]
pub mod sim;

pub use clients::observer::Observations;
pub use clients::old_product::{ImportError, OldProduct, read_old_product};
pub use clients::proxies::{ProxyActivity, SlotRequests, Unanswered};
pub use clients::sentinels::{MonitoredGroup, SentinelState};
pub use clients::servers::Observed;
pub use clients::servers::ServerInfo;
pub use clients::servers::other_dashboards::dashboard_among;
pub use clients::store::place::Place;
pub use clients::store::relocation::{Relocation, RelocationError};
pub use control::losses::FailoverRecord;
pub use coordinator::codis3 as stored;
pub use error::DashboardError;
pub use events::RequestCounts;
pub use ha::{HaSettings, OldDashboardClient, read_product_name, replace_dead_primaries};
pub use leader::actor::questions::{
    QueryClients, QueryHotKeys, QueryKey, QueryLoad, QueryMemory, QuerySafety,
};
pub use leader::actor::{
    DashboardActor, Execute, GrantLease, QueryGrant, QueryOverview, Reload, Resign,
};
pub use leader::key_lookup::KeyAccess;
pub use leader::overview::{DashboardRole, LastTerm, ProductOverview};

pub use operations::keys::usage::Measured;
pub use operations::migrations::BatchProgress;
pub use operations::sentinels::agreed_primaries;
pub use order::source_url::SourceUrl;
pub use order::{Allowed, KeysResult, Order, OrderResult};
pub use problem::{Problem, Remedy};
pub use product::key_count;
pub use settings::{DashboardSettings, FailoverSettings, Logins, SentinelSettings};
