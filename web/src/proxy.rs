//! The admin HTTP server of a proxy.
//!
//! It implements the admin protocol of Codis 3.2, so `codis-dashboard`, `codis-admin`, `codis-fe` and
//! `codis-ha` work with it, and adds its own routes. The types of the protocol are in `admin_api`.
//!
//! | file             | contents                                                                 |
//! |------------------|--------------------------------------------------------------------------|
//! | `key_names.rs`   | hides the names of keys                                                  |
//! | `admin.rs`       | what all handlers use                                                    |
//! | `identity.rs`    | the model and the accepted xauths of this proxy                          |
//! | `queries.rs`     | GET routes                                                               |
//! | `commands.rs`    | PUT routes                                                               |
//! | `moves.rs`       | routes for slot migrations; `locks.rs` for the locks of their slots      |
//! | `stats.rs`       | the response of `/proxy`; `meter.rs` the actor that computes statistics  |
//! | `view.rs`        | a snapshot of the proxy for the following routes                         |
//! | `live.rs`        | the data of the live page, with `history.rs` and `slow.rs`               |
//! | `push.rs`        | pushes metrics to other systems                                          |
//! | `lease.rs`       | the lease of this proxy                                                  |
//! | `primaries.rs`   | the processes that this proxy may use as primaries                       |
//! | `liveness.rs`    | which servers answer this proxy                                          |
//! | `peers.rs`       | whether only this proxy cannot confirm writes                            |
//! | `registration.rs` | the generation of the slots, and the dashboard of this proxy            |
//! | `find.rs`        | the slot and the server of a key                                         |
//! | `client_load.rs` | the load of each user and client name                                    |
//! | `coordinator.rs` | the state of the coordinator session                                     |
//! | `debug_vars.rs`  | routes for the tools of Codis 1.9, Codis 2.0 and RebornDB                |
//!
//! Handlers read counters and ask actors; no response waits for a slot update, a backend or a client,
//! and every request to an actor has a timeout.
//!
//! Bounds: those of `server.rs` and `throttle.rs`; the size of request bodies is limited in
//! `body.rs`.

pub(crate) mod admin;
pub(crate) mod backends;
pub(crate) mod client_load;
pub(crate) mod commands;
pub(crate) mod coordinator;
pub(crate) mod debug_vars;
pub(crate) mod find;
pub(crate) mod history;
pub(crate) mod hot_keys;
pub(crate) mod identity;
pub(crate) mod key_names;
pub(crate) mod lease;
pub(crate) mod live;
pub(crate) mod liveness;
pub(crate) mod locks;
pub(crate) mod meter;
pub(crate) mod moves;
pub(crate) mod peers;
pub(crate) mod placement;
pub mod primaries;
pub(crate) mod push;
pub(crate) mod queries;
pub(crate) mod readiness;
pub(crate) mod registration;
pub(crate) mod slow;
pub(crate) mod stats;
pub(crate) mod usage;
pub(crate) mod view;

use std::io;
use std::net::TcpListener;

use actix::Addr;
use actix_server::Server;
use actix_web::{guard, web};
use admin_api::UpdateOrder;

use self::admin::Admin;
use self::history::HistoryActor;
use crate::metrics;
use crate::shared::{foreign_pages, page, server};

/// Starts the server on a bound socket. The handle of the returned server stops it. `connections_max` can
/// only lower the usual limit.
///
/// # Errors
/// The socket cannot be used.
pub fn serve(
    listener: TcpListener,
    admin: Admin,
    history: Addr<HistoryActor>,
    connections_max: usize,
) -> io::Result<Server> {
    let update_order = web::Data::new(UpdateOrder::default());
    let last_measurement = web::Data::new(client_load::LastMeasurement::default());
    let logs = server::Logs { log: admin.log.clone(), audit: admin.shared.settings.audit.clone() };
    server::listen(listener, connections_max, logs, move |app| {
        let own_site =
            foreign_pages::OwnSite { hosts: admin.identity.hosts.clone(), log: admin.log.clone() };
        app.app_data(web::Data::new(admin.clone()))
            .app_data(web::Data::new(own_site))
            .app_data(update_order.clone())
            .app_data(last_measurement.clone())
            .app_data(web::Data::new(history.clone()));
        routes(app);
    })
}

/// All routes. Other paths and methods return 404.
fn routes(app: &mut web::ServiceConfig) {
    let get = || web::route().guard(guard::Any(guard::Get()).or(guard::Head()));
    app.route("/", get().to(page::root))
        .route("/page/{file}", get().to(page::file))
        .route("/metrics", get().to(metrics::page))
        .route("/keyway/live", get().to(queries::live))
        .route("/keyway/history", get().to(history::page))
        .route("/keyway/find", get().to(find::page))
        .route("/keyway/readiness", get().to(readiness::page))
        .route("/keyway/hotkeys", get().to(hot_keys::page))
        .route("/keyway/config", get().to(queries::public_config))
        .route("/keyway/coordinator", get().to(coordinator::page))
        .route("/debug/vars", get().to(debug_vars::page))
        .route("/setloglevel", get().to(debug_vars::set_log_level))
        .route("/setloglevel", web::put().to(debug_vars::set_log_level))
        .route("/healthz", get().to(queries::healthz))
        .route("/readyz", get().to(queries::readyz))
        .route("/keyway/stats", get().to(queries::keyway_stats))
        .route("/proxy", get().to(queries::overview))
        .route("/proxy/model", get().to(queries::model_page))
        .route("/proxy/stats", get().to(queries::stats_page))
        .route("/proxy/slots", get().to(queries::slots_page));
    let put = web::put;
    app.route("/api/proxy/model", get().to(queries::model))
        .route("/api/proxy/xping/{xauth}", get().to(queries::xping))
        .route("/api/proxy/stats/{xauth}", get().to(queries::stats))
        .route("/api/proxy/stats/{xauth}/{flags}", get().to(queries::stats))
        .route("/api/proxy/slots/{xauth}", get().to(queries::slots))
        .route("/api/proxy/liveness/{xauth}", get().to(liveness::page))
        .route("/api/proxy/clients/{xauth}", get().to(client_load::page))
        .route("/api/proxy/lease/{xauth}", put().to(lease::change))
        .route("/api/proxy/primaries/{xauth}", put().to(primaries::expect))
        .route("/api/proxy/groups/{xauth}", get().to(registration::groups))
        .route("/api/proxy/groups/{xauth}", put().to(registration::set_groups))
        .route("/api/proxy/start/{xauth}", put().to(commands::start))
        .route("/api/proxy/stats/reset/{xauth}", put().to(commands::reset_stats))
        .route("/api/proxy/forcegc/{xauth}", put().to(commands::force_gc))
        .route("/api/proxy/drain/{xauth}", put().to(commands::drain))
        .route("/api/proxy/shutdown/{xauth}", put().to(commands::shut_down))
        .route("/api/proxy/loglevel/{xauth}/{level}", put().to(commands::set_log_level))
        .route("/api/proxy/fillslots/{xauth}", put().to(commands::fill_slots))
        .route("/api/proxy/slots/move/{xauth}", web::post().to(moves::start))
        .route("/api/proxy/slots/moves/{xauth}", get().to(moves::list))
        .route("/api/proxy/slots/move/{id}/{control}/{xauth}", put().to(moves::control))
        .route("/api/proxy/slots/adopt/{xauth}", web::post().to(moves::adopt))
        .route("/api/proxy/slots/forget/{addr}/{xauth}", put().to(moves::forget))
        .route("/api/proxy/slots/include/{addr}/{xauth}", put().to(moves::include))
        .route("/api/proxy/slots/lock/{order}/{xauth}", put().to(locks::change))
        .route("/api/proxy/slots/lease/{id}/{xauth}", put().to(locks::renew))
        .route("/api/proxy/placement/{xauth}", get().to(placement::report))
        .route("/api/proxy/placement/{xauth}", put().to(placement::set))
        .route("/api/proxy/placement/change/{xauth}", web::post().to(placement::change))
        .route("/api/proxy/placement/dismiss/{xauth}", put().to(placement::dismiss))
        .route("/api/proxy/placement/vouches/{xauth}", put().to(placement::vouch))
        .route("/api/proxy/placement/plan/{xauth}", web::post().to(placement::plan))
        .route("/api/proxy/placement/suggest/{xauth}", web::post().to(placement::suggest))
        .route("/api/proxy/sentinels/{xauth}", put().to(commands::set_sentinels))
        .route("/api/proxy/sentinels/{xauth}/rewatch", put().to(commands::rewatch_sentinels))
        .default_service(web::to(queries::not_found));
}
