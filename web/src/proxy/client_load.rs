//! `GET /api/proxy/clients/{xauth}`: measures the load of each user and client name for a second.
//!
//! Bounds: one measurement at a time. Requests that arrive meanwhile get its result.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::{HttpRequest, web};
use actors::stats::client_load::{self, Load};
use admin_api::client_load::{ClientLoad, ClientsReport, OTHERS};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::proxy::admin::Admin;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::check_xauth;

/// The last result, and when its measurement has ended. The mutex is locked during a measurement.
#[derive(Default)]
pub(crate) struct LastMeasurement(Mutex<Option<(ClientsReport, Instant)>>);

/// Serves `GET /api/proxy/clients/{xauth}`: waits for a measurement, and returns its result.
pub(crate) async fn page(
    request: HttpRequest,
    admin: web::Data<Admin>,
    last: web::Data<LastMeasurement>,
) -> Response {
    check_xauth(&request, &admin)?;
    let arrived = Instant::now();
    let mut last = last.0.lock().await;
    // A measurement that has ended while this request waited for the lock is recent enough.
    if let Some((report, ended)) = &*last
        && *ended >= arrived
    {
        return Ok(reply::compact_json(report));
    }
    let measured = admin.workers.measure_clients().await;
    let (workers, time) =
        measured.ok_or_else(|| Refusal::new("a worker did not respond in time"))?;
    let report = ClientsReport::sum(workers.into_iter().map(|tables| ClientsReport {
        users: rates(tables.users, time),
        names: rates(tables.names, time),
        missing_proxies: Vec::new(),
    }));
    let response = reply::compact_json(&report);
    *last = Some((report, Instant::now()));
    Ok(response)
}

#[expect(clippy::cast_precision_loss, reason = "the counts of one second are small")]
fn rates(table: BTreeMap<String, Load>, time: Duration) -> Vec<ClientLoad> {
    let rate = |count: u64| (count as f64 / time.as_secs_f64()).round();
    let row = |(name, load): (String, Load)| ClientLoad {
        name: if name == client_load::OTHERS { OTHERS.to_owned() } else { name },
        connections: load.connections as f64,
        requests_per_second: rate(load.requests),
        errors_per_second: rate(load.errors),
        bytes_in_per_second: rate(load.bytes_in),
        bytes_out_per_second: rate(load.bytes_out),
    };
    table.into_iter().map(row).collect()
}
