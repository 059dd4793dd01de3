//! Pushes metrics to a URL, an InfluxDB or a StatsD.
//!
//! | file         | contents                                       |
//! |--------------|------------------------------------------------|
//! | `figures.rs` | the metrics and their names                    |
//! | `json.rs`    | a JSON document for a URL                      |
//! | `influx.rs`  | a line for an InfluxDB                         |
//! | `statsd.rs`  | gauges for a StatsD                            |
//! | `health.rs`  | log lines about a target, and the backoff      |
//!
//! Each target has its own loop, on the thread of the admin server's actors. Reports that cannot be sent in
//! time are dropped.
//!
//! ```text
//! tick ─► read metrics ─► send ─► ok: next tick
//!                           └──► failed: WARN once, pause for 1, 2, 4, 8, then 15 s, next tick
//! ```
//!
//! Bounds: one report per target at a time; a report takes less than its period and at most
//! [`SEND_TIMEOUT_MAX`].

mod figures;
mod health;
mod influx;
mod json;
mod statsd;

use std::fmt;
use std::time::{Duration, SystemTime};

use admin_api::http::{HttpClient, HttpError};
use admin_api::stats::Stats;
use config::Config;
use slog::{Logger, info, o, warn};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use crate::proxy::admin::Admin;
use crate::proxy::queries::current_stats;
use crate::proxy::stats::Flags;
use crate::shared::reply::Refusal;

use health::Change;
pub(crate) use health::Health;
pub(crate) use statsd::send_lines as send_to_statsd;

/// The timeout for a connection to a target.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The upper limit for the timeout of a report.
const SEND_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// The loops of all targets. The loops end when this value is dropped.
pub struct Reports(Vec<JoinHandle<()>>);

impl Reports {
    /// Starts a loop for each configured target.
    #[must_use]
    pub fn start(admin: &Admin) -> Self {
        let config = &admin.shared.settings.config;
        let targets = Target::all(config);
        Self(
            targets
                .into_iter()
                .map(|(target, period)| net::spawn(run(target, period, admin.clone())))
                .collect(),
        )
    }
}

impl Drop for Reports {
    fn drop(&mut self) {
        for task in &self.0 {
            task.abort();
        }
    }
}

/// Why a report has not reached its target.
#[derive(Debug)]
enum PushError {
    /// The proxy could not read its own statistics.
    Stats(Refusal),
    Json(serde_json::Error),
    Http(HttpError),
    /// The receiver of the JSON document has responded with a status other than 200.
    Status(u16),
    Influx(influx::WriteRefused),
    Statsd(std::io::Error),
}

impl fmt::Display for PushError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stats(refusal) => refusal.fmt(f),
            Self::Json(error) => error.fmt(f),
            Self::Http(error) => error.fmt(f),
            Self::Status(status) => write!(f, "status {status}"),
            Self::Influx(refused) => refused.fmt(f),
            Self::Statsd(error) => error.fmt(f),
        }
    }
}

/// A receiver of metrics.
enum Target {
    Json(json::Json),
    Influx(influx::Influx),
    Statsd(statsd::Statsd),
}

impl Target {
    /// The configured targets and their periods.
    fn all(config: &Config) -> Vec<(Self, Duration)> {
        let mut targets = Vec::new();
        if !config.metrics_report_server.is_empty() {
            let target =
                json::Json::new(HttpClient::new(CONNECT_TIMEOUT), &config.metrics_report_server);
            targets.push((Self::Json(target), config.metrics_report_period));
        }
        if !config.metrics_report_influxdb_server.is_empty() {
            let target = influx::Influx::new(HttpClient::new(CONNECT_TIMEOUT), config);
            targets.push((Self::Influx(target), config.metrics_report_influxdb_period));
        }
        if !config.metrics_report_statsd_server.is_empty() {
            let target = statsd::Statsd::new(config);
            targets.push((Self::Statsd(target), config.metrics_report_statsd_period));
        }
        targets
    }

    /// Kind and host for the log, without path, query and user.
    fn name(&self, config: &Config) -> (&'static str, String) {
        match self {
            Self::Json(_) => ("url", authority(&config.metrics_report_server)),
            Self::Influx(_) => ("influxdb", authority(&config.metrics_report_influxdb_server)),
            Self::Statsd(_) => ("statsd", config.metrics_report_statsd_server.clone()),
        }
    }

    async fn send(&self, admin: &Admin, stats: Stats, limit: Duration) -> Result<(), PushError> {
        let model = &admin.identity.model;
        match self {
            Self::Json(target) => target.send(admin, stats, limit).await,
            Self::Influx(target) => {
                let line = influx::line(model, &stats, SystemTime::now());
                target.send(line, limit).await
            }
            Self::Statsd(target) => target.send(model, &stats).await,
        }
    }
}

async fn run(target: Target, period: Duration, admin: Admin) {
    let (kind, name) = target.name(&admin.shared.settings.config);
    let log = admin.log.new(o!("target" => name, "kind" => kind));
    let limit = send_timeout(period);
    let mut health = Health::default();
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let deadline = Instant::now() + limit;
        let sent = timeout_at(deadline, report(&target, &admin, limit)).await;
        let sent = sent.unwrap_or(Err(PushError::Http(HttpError::Timeout(limit))));
        log_change(health.note(sent.is_ok()), sent, &log);
        sleep(health.pause()).await;
    }
}

async fn report(target: &Target, admin: &Admin, limit: Duration) -> Result<(), PushError> {
    let stats = current_stats(admin, Flags::RUNTIME).await.map_err(PushError::Stats)?;
    target.send(admin, stats, limit).await
}

/// Logs when a target starts to fail and when it works again.
pub(crate) fn log_change(
    change: Option<Change>,
    sent: Result<(), impl fmt::Display>,
    log: &Logger,
) {
    match (change, sent) {
        (Some(Change::Fails), Err(error)) => {
            warn!(log, "cannot push metrics, reports are dropped"; "error" => error.to_string());
        }
        (Some(Change::Works), _) => info!(log, "metrics are pushed again"),
        _ => {}
    }
}

/// The timeout of a report: shorter than the period, so that reports do not overlap.
fn send_timeout(period: Duration) -> Duration {
    SEND_TIMEOUT_MAX.min(period * 9 / 10)
}

/// The host and the port of a URL.
fn authority(url: &str) -> String {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    rest.split(['/', '?']).next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests;
