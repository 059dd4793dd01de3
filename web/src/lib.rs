//! The HTTP servers, with their APIs and pages.
//!
//! | module      | contents                                             |
//! |-------------|------------------------------------------------------|
//! | `proxy`     | the admin server of a proxy                          |
//! | `dashboard` | the server of a dashboard                            |
//! | `samaritan` | the admin server of Samaritan, for several services  |
//! | `metrics`   | all metrics for Prometheus                           |
//! | `shared`    | connections, access control and responses            |

mod dashboard;
mod metrics;
mod proxy;
mod samaritan;
mod shared;

pub use actix_web::dev::ServerHandle;
pub use dashboard::{
    AcceptedSecrets, DashboardAdmin, ProductHistoryActor, check_hashes, hash_password,
    serve_dashboard, serve_liveness,
};
pub use metrics::describe as describe_metrics;
pub use proxy::admin::{Admin, SetLogLevel};
pub use proxy::history::HistoryActor;
pub use proxy::identity::Identity;
pub use proxy::meter::MeterActor;
pub use proxy::peers::compare_with_peers;
pub use proxy::push::Reports;
pub use proxy::registration::{DiskProblem, FirstSlots, Registration, SaveJoined};
pub use proxy::{primaries, serve};
pub use samaritan::{
    RunningService, RunningServices, ServicesAdmin, ServicesServer, serve_services,
};
