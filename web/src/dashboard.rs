//! The HTTP server of a dashboard.
//!
//! | file        | contents                                                                |
//! |-------------|-------------------------------------------------------------------------|
//! | `access.rs` | users and their roles; `passwords.rs`                                   |
//! | `codis.rs`  | the API of Codis 3 below `/api/topom`, for its tools and proxies        |
//! | `stats.rs`  | the statistics in the JSON of Codis                                     |
//! | `report.rs` | the state of the product for the page and `keyway admin`                |
//! | `orders.rs` | requests of the page and of `keyway admin`                              |
//! | `page.rs`   | the page; `explanations.rs`                                             |
//! | `history.rs` | the last hour of requests, errors and memory, for the page              |
//! | `memory.rs` | what fills the memory of the servers                                    |
//! | `questions.rs` | keys, load and safety                                                |
//! | `leader.rs` | passes requests on to the leader                                        |
//! | `grants.rs` | extends the leases of proxies                                           |
//! | `liveness.rs` | which servers answer this dashboard                                   |
//!
//! Every dashboard of a product answers every request: a dashboard that is not the leader passes the request
//! on.
//!
//! Bounds: those of `server.rs` and of `body.rs`; [`ORDER_TIMEOUT`] per order.

mod access;
mod codis;
mod explanations;
mod grants;
mod history;
mod leader;
mod liveness;
mod memory;
mod metrics;
mod orders;
mod page;
mod passwords;
mod questions;
mod report;
mod secrets;
mod stats;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actix_server::Server;
use actix_web::middleware::from_fn;
use actix_web::{guard, web};
use actors::audit::AuditLog;
use admin_api::client_load::CLIENTS_PATH;
use admin_api::hot_keys::HOT_KEYS_PATH;
use admin_api::lease::GRANTS_PATH;
use admin_api::liveness::LIVENESS_PATH;
use admin_api::memory::MEMORY_PATH;
use admin_api::safety::SAFETY_PATH;
use admin_api::servers::FIND_PATH;
use config::{Secret, User};
use dashboard::stored::Dashboard;
use dashboard::{
    DashboardActor, DashboardError, DashboardRole, LastTerm, ProductOverview, QueryOverview,
};
use net::watched::WatchedFiles;
use slog::Logger;
use tokio::sync::Notify;

pub use self::history::ProductHistoryActor;
pub use self::passwords::{check_hashes, hash_password};
pub use self::secrets::AcceptedSecrets;
use crate::proxy::admin::SetLogLevel;
use crate::shared::foreign_pages::OwnSite;
use crate::shared::hosts::HostNames;
use crate::shared::reply;
use crate::shared::reply::Refusal;
use crate::shared::server::{Logs, listen};

/// The timeout for an order. Codis' tools wait for one minute.
const ORDER_TIMEOUT: Duration = Duration::from_secs(55);

/// The timeout for the actor.
const ACTOR_TIMEOUT: Duration = Duration::from_secs(2);

/// The dashboard behind the server.
#[derive(Clone)]
pub struct DashboardAdmin {
    /// The actor.
    pub dashboard: Addr<DashboardActor>,
    /// The history for the page.
    pub history: Addr<ProductHistoryActor>,
    /// The model of this dashboard.
    pub model: Dashboard,
    /// The public settings, as JSON.
    pub config: serde_json::Value,
    /// The users. Without any, everyone may do everything.
    pub users: Vec<User>,
    /// The secrets of other processes and of Prometheus.
    pub secrets: AcceptedSecrets,
    /// Whether Codis' tools need no user.
    pub has_codis_tools: bool,
    /// Additional host names, separated by commas.
    pub hosts: String,
    /// The address of the load balancer; empty: none is known.
    pub client_addr: String,
    /// Changes the log level.
    pub set_log_level: SetLogLevel,
    /// Notified when the process has to stop.
    pub stop: Arc<Notify>,
    /// The files that are read again when they change.
    pub files: WatchedFiles,
    /// The audit log.
    pub audit: Option<Arc<AuditLog>>,
    /// The log.
    pub log: Logger,
}

impl DashboardAdmin {
    /// Whether the readers of this dashboard may see the names of keys.
    ///
    /// The proxies only show the names to callers that have their password. The dashboard has it,
    /// so a dashboard without users would show everyone what the proxies protect.
    fn shows_keys(&self) -> bool {
        !self.users.is_empty() || self.secrets.are_proxies_open()
    }

    /// The state of the product. Without contact with the coordinator, returns the last known state, and for
    /// how long it has been outdated.
    async fn last_overview(&self) -> Result<(Box<ProductOverview>, Option<Outdated>), Refusal> {
        let role = self.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await;
        if let Ok(DashboardRole::Searching(Some(error), Some(LastTerm::Own(overview, until)))) =
            role
        {
            return Ok((overview, Some(Outdated { seconds: until.elapsed().as_secs(), error })));
        }
        self.overview().await.map(|overview| (overview, None))
    }

    /// The state of the product.
    async fn overview(&self) -> Result<Box<ProductOverview>, Refusal> {
        let role = self.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await;
        match role.map_err(|_| Refusal::new("the dashboard did not respond in time"))? {
            DashboardRole::Leading(overview) => Ok(overview),
            DashboardRole::Following(_) => Err(refused(&DashboardError::NoLeader)),
            DashboardRole::Searching(None, _) => Err(refused(&DashboardError::NoLeader)),
            DashboardRole::Searching(Some(error), _) => {
                Err(Refusal::new(format!("no contact with the coordinator: {error}")))
            }
        }
    }
}

/// Why a state is not the current one.
struct Outdated {
    seconds: u64,
    error: String,
}

fn refused(error: &DashboardError) -> Refusal {
    match error {
        DashboardError::Unconfirmed(risk) => Refusal::unconfirmed(risk.clone()),
        DashboardError::Store(_) | DashboardError::Unfinished(_) => {
            Refusal::unfinished(error.to_string())
        }
        DashboardError::Refused(dashboard::product::Refusal::Busy(activity))
            if activity.ends_by_itself() =>
        {
            Refusal::busy(error.to_string())
        }
        error => Refusal::new(error.to_string()),
    }
}

/// The response to an order whose result this dashboard has not seen.
fn unanswered(cause: &str) -> Refusal {
    Refusal::unfinished(format!("{cause}: look at the product for its result"))
}

/// Starts the server on a bound socket. The handle of the returned server stops it.
///
/// # Errors
/// The socket cannot be used.
pub fn serve_dashboard(
    listener: TcpListener,
    admin: DashboardAdmin,
    connections_max: usize,
) -> io::Result<Server> {
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let hosts = HostNames::new(&hostname, &[&admin.model.admin_addr], &admin.hosts);
    let logs = Logs { log: admin.log.clone(), audit: admin.audit.clone() };
    listen(listener, connections_max, logs, move |app| {
        app.app_data(web::Data::new(passwords::Passwords::new()));
        let questioners = Questioners {
            product_name: admin.model.product_name.clone(),
            passwords: admin.secrets.proxy_passwords().to_vec(),
        };
        app.app_data(web::Data::new(questioners));
        let own_site = OwnSite { hosts: hosts.clone(), log: admin.log.clone() };
        app.app_data(web::Data::new(admin.clone())).app_data(web::Data::new(own_site));
        // Requests about grants prove that they have the password of the proxies, and have no user.
        // So this route is outside the scope that checks users.
        app.service(web::resource(GRANTS_PATH).get(grants::report).put(grants::extend));
        app.service(web::scope("").wrap(from_fn(access::check)).configure(routes));
    })
}

/// Who may ask whether a server answers.
#[derive(Clone)]
struct Questioners {
    product_name: String,
    passwords: Vec<Secret>,
}

/// Starts a server with only the route [`LIVENESS_PATH`], for `keyway ha`.
///
/// # Errors
/// The socket cannot be used.
pub fn serve_liveness(
    listener: TcpListener,
    product_name: &str,
    password: &Secret,
    connections_max: usize,
    log: &Logger,
) -> io::Result<Server> {
    let questioners =
        Questioners { product_name: product_name.to_owned(), passwords: vec![password.clone()] };
    listen(listener, connections_max, Logs { log: log.clone(), audit: None }, move |app| {
        app.app_data(web::Data::new(questioners.clone()));
        app.route(LIVENESS_PATH, web::get().to(liveness::page));
    })
}

/// All routes. Other paths and methods return 404.
fn routes(app: &mut web::ServiceConfig) {
    let get = || web::route().guard(guard::Any(guard::Get()).or(guard::Head()));
    app.route("/", get().to(page::root))
        .route("/page/{file}", get().to(page::file))
        .route("/healthz", get().to(leader::healthz))
        .route("/readyz", get().to(leader::readyz))
        .route("/metrics", get().to(metrics::page))
        .route("/api/keyway/product", get().to(report::page))
        .route("/api/keyway/events", get().to(report::events))
        .route("/api/keyway/history", get().to(history::page))
        .route("/api/keyway/load", get().to(questions::load))
        .route(HOT_KEYS_PATH, get().to(questions::hot_keys))
        .route(CLIENTS_PATH, get().to(questions::clients))
        .route(FIND_PATH, get().to(questions::find))
        .route(SAFETY_PATH, get().to(questions::safety))
        .route(MEMORY_PATH, get().to(memory::page))
        .route(LIVENESS_PATH, get().to(liveness::page))
        .route("/api/keyway/orders", web::post().to(orders::execute));
    codis::routes(app);
    app.default_service(web::to(async || reply::not_found()));
}
