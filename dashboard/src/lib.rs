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
//! | file             | content                                                         |
//! |------------------|-----------------------------------------------------------------|
//! | `actor.rs`       | the DashboardActor: leads or follows                            |
//! | `term.rs`        | what a leader reads and runs                                    |
//! | `place.rs`       | where the product is stored                                     |
//! | `election.rs`    | which dashboard is the leader                                   |
//! | `isolation.rs`   | a leader without proxies or servers resigns                     |
//! | `product.rs`     | the state of a product, and all rules; no I/O                   |
//! | `store.rs`       | the product in the coordinator                                  |
//! | `control.rs`     | changes of the product, and updates of all proxies              |
//! | `hanging.rs`     | slot updates that wait for a primary that hangs                 |
//! | `codis_proxies.rs` | checks migrations for the proxies of Codis                    |
//! | `order.rs`       | the requests of operators; `orders.rs` executes them            |
//! | `proxy_orders.rs` | adds, starts, drains and removes proxies                       |
//! | `guard.rs`       | steps that need a confirmation                                  |
//! | `new_servers.rs` | adds servers with their replicas, and gives slots to them       |
//! | `old_product.rs` | reads a product of Codis 1.9, Codis 2.0 or RebornDB             |
//! | `weights.rs`     | estimates the keys, the memory and the load of slots            |
//! | `migrations.rs`  | runs slot migrations                                            |
//! | `source_users.rs` | lets targets refuse the keys of a source that was replaced      |
//! | `arrivals.rs`    | keys that arrive while their group promotes a replica            |
//! | `roles.rs`       | the loop that repairs groups; `product/compare.rs` decides      |
//! | `histories.rs`   | stores the lineage of each group's data                         |
//! | `replication.rs` | promotions                                                      |
//! | `detector.rs`    | finds primaries that do not answer                              |
//! | `failover.rs`    | replaces primaries that are dead or have lost their data        |
//! | `problems.rs`    | what needs attention, with remedies                             |
//! | `losses.rs`      | records the writes that a failover loses                        |
//! | `standby.rs`     | watches the primaries while another dashboard leads             |
//! | `leases.rs`      | the leases of proxies                                           |
//! | `expectations.rs` | sends proxies the run ids of the primaries                     |
//! | `maintenance.rs` | takes servers out of use for a restart                          |
//! | `min_replicas.rs` | lets isolated primaries refuse writes                          |
//! | `sentinels.rs`   | configures and follows Redis Sentinels                          |
//! | `observers.rs`   | asks dashboards and proxies whether servers answer them         |
//! | `ha.rs`          | replaces dead primaries of products with an old dashboard       |
//! | `observer.rs`    | the state of proxies and servers                                |
//! | `events.rs`      | the log of all changes                                          |
//! | `overview.rs`    | what a dashboard knows about its product                        |
//! | `proxies.rs`     | requests to proxies; `servers.rs` to Redis servers              |
//! | `sim.rs`         | hooks for the simulation                                        |
//!
//! Everything runs on one thread, and every wait has a time limit.

mod actor;
mod arrivals;
mod codis_proxies;
mod control;
mod detector;
mod election;
mod error;
mod events;
mod expectations;
mod failover;
mod guard;
mod ha;
mod hanging;
mod histories;
mod isolation;
mod leases;
mod losses;
mod maintenance;
mod migrations;
mod min_replicas;
mod new_servers;
mod observer;
mod observers;
mod old_product;
mod order;
mod orders;
mod overview;
mod place;
mod problems;
pub mod product;
mod proxies;
mod proxy_orders;
mod replication;
mod roles;
mod sentinels;
mod servers;
mod settings;
#[cfg(feature = "sim")]
pub mod sim;
mod source_users;
mod standby;
mod store;
mod term;
mod weights;

pub use actor::{
    DashboardActor, Execute, GrantLease, QueryGrant, QueryLoad, QueryOverview, Reload, Resign,
};
pub use coordinator::codis3 as stored;
pub use error::DashboardError;
pub use events::{ProductEvent, RequestCounts};
pub use failover::SilentPrimary;
pub use ha::{HaSettings, OldDashboardClient, read_product_name, replace_dead_primaries};
pub use losses::FailoverRecord;
pub use migrations::BatchProgress;
pub use observer::{Observations, Observed};
pub use old_product::{ImportError, OldProduct, read_old_product};
pub use order::{Allowed, Order, OrderResult};
pub use overview::{DashboardRole, LastTerm, ProductOverview};
pub use place::Place;
pub use problems::{Problem, Remedy};
pub use product::key_count;
pub use proxies::{SlotRequests, Unanswered};
pub use sentinels::{MonitoredGroup, SentinelState, agreed_primaries};
pub use servers::ServerInfo;
pub use settings::{DashboardSettings, FailoverSettings, SentinelSettings};
