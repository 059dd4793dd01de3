//! The control plane of a product: groups, slots and proxies.
//!
//! ```text
//! HTTP server (crate `web`) ── Execute, QueryOverview ──► DashboardActor
//!                                                          │ leads, if the election says so
//!      coordinator ◄── store ◄── control ◄── orders, migrations, roles ◄── compare ◄── observer
//!                                   │                 │           │                       │
//!                          proxies ◄┘     servers ◄───┴───────────┴───────────────────────┘
//! ```
//!
//! | module       | content |
//! |--------------|---------|
//! | `actor`      | the DashboardActor: leads or follows |
//! | `leader`     | the election, the term of a leader, and what the others do |
//! | `product`    | the state of a product, and all rules; no I/O |
//! | `store`      | the product in the coordinator |
//! | `control`    | changes of the product, and updates of all proxies |
//! | `orders`     | the requests of operators |
//! | `guard`      | steps that need a confirmation |
//! | `proxies`    | requests to proxies, their leases, and how they join and leave |
//! | `servers`    | requests to Redis servers |
//! | `observer`   | asks proxies and servers for their state |
//! | `roles`      | repairs groups; promotions and maintenance; `product/compare.rs` decides |
//! | `failover`   | finds and replaces primaries that are dead or have lost their data |
//! | `sentinels`  | configures and follows Redis Sentinels |
//! | `migrations` | runs slot migrations |
//! | `keys`       | imports, and the part of a dashboard in backups of keys |
//! | `problems`   | what needs attention, with remedies |
//! | `events`     | the log of all changes |
//! | `overview`   | what a dashboard knows about its product |
//! | `sim`        | hooks for the simulation |
//!
//! Everything runs on one thread, and every wait has a time limit.

mod actor;
mod control;
mod error;
mod events;
mod failover;
mod guard;
mod keys;
mod leader;
mod migrations;
mod observer;
mod orders;
mod overview;
mod problems;
pub mod product;
mod proxies;
mod roles;
mod sentinels;
mod servers;
mod settings;
#[cfg(feature = "sim")]
pub mod sim;
mod store;

pub use actor::{
    DashboardActor, Execute, GrantLease, QueryGrant, QueryLoad, QueryOverview, Reload, Resign,
};
pub use coordinator::codis3 as stored;
pub use error::DashboardError;
pub use events::{ProductEvent, RequestCounts};
pub use failover::SilentPrimary;
pub use failover::ha::{HaSettings, OldDashboardClient, read_product_name, replace_dead_primaries};
pub use failover::losses::FailoverRecord;
pub use keys::LATER;
pub use migrations::BatchProgress;
pub use observer::{Observations, Observed};
pub use orders::old_product::{ImportError, OldProduct, read_old_product};
pub use orders::order::{Allowed, KeysResult, Order, OrderResult};
pub use orders::source_url::SourceUrl;
pub use overview::{DashboardRole, LastTerm, ProductOverview};
pub use problems::{Problem, Remedy};
pub use product::key_count;
pub use proxies::{ProxyActivity, SlotRequests, Unanswered};
pub use sentinels::{MonitoredGroup, SentinelState, agreed_primaries};
pub use servers::ServerInfo;
pub use settings::{DashboardSettings, FailoverSettings, Logins, SentinelSettings};
pub use store::place::Place;
pub use store::relocation::{Relocation, RelocationError};
