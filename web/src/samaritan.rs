//! The admin server of Samaritan: its routes for all services of a process.
//!
//! | file         | contents                                                  |
//! |--------------|-----------------------------------------------------------|
//! | `metrics.rs` | the metrics of all services, with the names of Samaritan  |
//! | `relays.rs`  | the metrics of the TCP services                           |
//! | `formats.rs` | the text formats of `/stats`, of Prometheus and of StatsD |
//!
//! ```text
//! every 5 s: metrics ─┬─► changes since the last time ─► StatsD servers
//!                     └─► LastFlush ─┐
//! GET /stats:       metrics ─────────┴─► text
//! ```
//!
//! Each service also has the admin API of a proxy at its own address. As in that API, a password protects the
//! routes if one is set: `admin_read_token` for reading, `admin_auth` or `product_auth` for the shutdown.
//!
//! Bounds: those of `server.rs`. A report to a StatsD takes at most [`SEND_TIMEOUT`].

mod formats;
mod metrics;
mod relays;

use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{HOST, ORIGIN};
use actix_web::{HttpRequest, HttpResponse, web};
use actors::queries::Workers;
use actors::worker::Shared;
use config::{Config, Secret};
use relay::RelayStats;
use slog::{Logger, info, o};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use self::metrics::{LastFlush, Metric, metrics};
use crate::proxy::push::{Health, log_change, send_to_statsd};
use crate::shared::hosts::HostNames;
use crate::shared::reply;
use crate::shared::security::{authorization, guess};
use crate::shared::server::{Logs, listen};
use actix_web::dev::ServerHandle;

/// The interval of reports, and of the changes that `/stats` shows.
const FLUSH_PERIOD: Duration = Duration::from_secs(5);

/// The timeout for a report to a StatsD.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for running requests when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time in which accepted connections can send their request when another process takes over the socket.
const HANDOVER_DELAY: Duration = Duration::from_millis(200);

const JSON: &str = "application/json; charset=UTF-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// A running service.
#[derive(Clone)]
pub struct RunningService {
    /// Its name.
    pub name: String,
    /// Its settings and counters.
    pub shared: Arc<Shared>,
    /// Queries to its workers.
    pub workers: Workers,
}

/// What the admin server returns.
pub struct ServicesAdmin {
    /// All services. They can change at any time.
    pub running: watch::Receiver<RunningServices>,
    /// The settings of the process: passwords and host names.
    pub config: Config,
    /// Notified by a request to stop the process.
    pub stop: Arc<Notify>,
    /// The addresses of StatsD servers.
    pub statsd: Vec<String>,
    /// The log.
    pub log: Logger,
}

/// All services at one time.
#[derive(Clone, Default)]
pub struct RunningServices {
    /// The services for Redis that accept clients.
    pub services: Vec<RunningService>,
    /// The TCP services that accept clients, with their names.
    pub relays: Vec<(String, Arc<RelayStats>)>,
    /// The names of the services that do not accept clients yet.
    pub waiting: Vec<String>,
    /// The response of `/config`.
    pub config_page: String,
}

/// The running admin server.
pub struct ServicesServer {
    server: ServerHandle,
    flushes: JoinHandle<()>,
}

impl ServicesServer {
    /// Leaves new connections to another process with the same socket, and stops the server.
    pub async fn hand_over(self) {
        let _ = timeout(STOP_TIMEOUT, self.server.pause()).await;
        // Stopping closes all connections whose request has not been read yet. So the connections
        // that were just accepted get some time to send theirs.
        sleep(HANDOVER_DELAY).await;
        self.stop().await;
    }

    /// Finishes running requests within a timeout, and stops the server and the reports.
    pub async fn stop(self) {
        self.flushes.abort();
        let _ = timeout(STOP_TIMEOUT, self.server.stop(true)).await;
    }
}

/// What the handlers use.
struct State {
    admin: ServicesAdmin,
    hostname: String,
    hosts: HostNames,
    last_flush: Mutex<LastFlush>,
}

impl State {
    fn services(&self) -> RunningServices {
        self.admin.running.borrow().clone()
    }

    /// Whether the request has one of these secrets, as `Authorization: Bearer ...`.
    fn has_secret(request: &HttpRequest, secrets: &[&Secret]) -> bool {
        let Some(given) = authorization(request, "bearer") else { return false };
        // `count` compares all secrets, so the time does not show which one matches.
        let is_right =
            || secrets.iter().filter(|secret| secret.matches(given.as_bytes())).count() > 0;
        guess(request, is_right) == Some(true)
    }

    /// Returns the response for an unknown host name. Metrics have no such check: Prometheus can use any name.
    fn refuse_host(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let host = request.headers().get(HOST).map(|host| host.to_str().unwrap_or("?"));
        let text = "unknown host name: use the IP address, or add the name to KEYWAY_ADMIN_HOSTS\n";
        host.filter(|host| !self.hosts.accepts(host))
            .map(|_| reply::text(StatusCode::FORBIDDEN, text))
    }

    /// Returns the response for callers that may not read.
    fn refuse_reader(&self, request: &HttpRequest) -> Option<HttpResponse> {
        let config = &self.admin.config;
        let secrets = config.reader_secrets();
        let is_open = config.admin_read_token.is_empty();
        (!is_open && !Self::has_secret(request, &secrets))
            .then(crate::shared::security::unauthorized)
    }
}

type StateData = web::Data<State>;

/// Starts the server on a bound socket, and the reports to StatsD servers.
///
/// # Errors
/// The socket cannot be used.
pub fn serve_services(
    listener: TcpListener,
    admin: ServicesAdmin,
    connections_max: usize,
) -> io::Result<ServicesServer> {
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let address = listener.local_addr()?.to_string();
    let hosts = HostNames::of(&admin.config, &hostname, &address);
    let state = web::Data::new(State { admin, hostname, hosts, last_flush: Mutex::default() });
    let data = state.clone();
    let logs = Logs { log: state.admin.log.clone(), audit: None };
    let server = listen(listener, connections_max, logs, move |app| {
        app.app_data(data.clone());
        routes(app);
    })?;
    let handle = server.handle();
    net::spawn(server);
    Ok(ServicesServer { server: handle, flushes: net::spawn(flush(state)) })
}

fn routes(app: &mut web::ServiceConfig) {
    // With a resource, other methods get the status 405.
    app.service(web::resource("/config").route(web::get().to(config_page)))
        .service(web::resource("/stats").route(web::get().to(stats)))
        .service(web::resource("/stats/prometheus").route(web::get().to(prometheus)))
        .service(web::resource("/ops/shutdown").route(web::post().to(shut_down)))
        .default_service(web::to(crate::proxy::queries::not_found));
}

async fn config_page(request: HttpRequest, state: StateData) -> HttpResponse {
    let refused = state.refuse_host(&request).or_else(|| state.refuse_reader(&request));
    refused.unwrap_or_else(|| {
        HttpResponse::Ok().content_type(JSON).body(state.admin.running.borrow().config_page.clone())
    })
}

async fn stats(request: HttpRequest, state: StateData) -> HttpResponse {
    if let Some(refused) = state.refuse_reader(&request) {
        return refused;
    }
    let metrics = metrics(&state.services()).await;
    let last_flush = state.last_flush.lock().unwrap_or_else(PoisonError::into_inner);
    HttpResponse::Ok().content_type(TEXT).body(formats::text(&metrics, &last_flush))
}

async fn prometheus(request: HttpRequest, state: StateData) -> HttpResponse {
    if let Some(refused) = state.refuse_reader(&request) {
        return refused;
    }
    let metrics = metrics(&state.services()).await;
    HttpResponse::Ok().content_type(TEXT).body(formats::prometheus(&metrics, &state.hostname))
}

/// Stops all services. Requests in flight are finished.
async fn shut_down(request: HttpRequest, state: StateData) -> HttpResponse {
    let answer = |status, text: &str| {
        let body = serde_json::json!({ "msg": text });
        HttpResponse::build(status).content_type(JSON).body(body.to_string())
    };
    // Browsers always send `Origin` with a POST request. Refusing it keeps web pages from stopping
    // the process through the browser of an operator.
    if request.headers().contains_key(ORIGIN) {
        return answer(StatusCode::FORBIDDEN, "requests from web pages are refused");
    }
    let config = &state.admin.config;
    if !config.is_admin_open() && !State::has_secret(&request, &config.admin_passwords()) {
        let text = "this route needs the header `Authorization: Bearer <admin_auth>`";
        return answer(StatusCode::UNAUTHORIZED, text);
    }
    let from = request.peer_addr().map_or_else(String::new, |peer| peer.to_string());
    info!(state.admin.log, "admin request accepted"; "request" => "shutdown", "from" => from);
    state.admin.stop.notify_one();
    answer(StatusCode::OK, "OK")
}

/// Computes the changes of all metrics, and sends them to the StatsD servers.
async fn flush(state: StateData) {
    let targets = state.admin.statsd.iter();
    let mut targets: Vec<_> = targets
        .map(|server| {
            let log = state.admin.log.new(o!("target" => server.clone(), "kind" => "statsd"));
            (server, Health::default(), log)
        })
        .collect();
    let mut ticks = interval(FLUSH_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let changes = state.advance(metrics(&state.services()).await);
        let lines = formats::statsd(&changes, &state.hostname);
        for (server, health, log) in &mut targets {
            let sent = match timeout(SEND_TIMEOUT, send_to_statsd(server, &lines)).await {
                Ok(sent) => sent.map_err(|error| error.to_string()),
                Err(_) => Err("timeout".to_owned()),
            };
            log_change(health.note(sent.is_ok()), sent, log);
        }
    }
}

impl State {
    /// Returns the changes since the last call.
    fn advance(&self, metrics: Vec<Metric>) -> Vec<Metric> {
        self.last_flush.lock().unwrap_or_else(PoisonError::into_inner).advance(metrics)
    }
}
