//! Validates the settings for sending metrics (`metrics_report_*`).
//!
//! Only `http://` URLs are supported, because metrics are sent without TLS. URLs with a user name
//! or password are refused, because the admin API and the log show them.

use std::time::Duration;

use crate::addr;
use crate::settings::Config;
use crate::typed_addr::Peer;
use crate::units::duration_text;
use crate::validate::Findings;

/// The minimum interval. Rates are computed once per second.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// Checks the settings and raises too short intervals to the minimum, as Codis does.
pub(crate) fn check(config: &mut Config, findings: &mut Findings) {
    for (key, url) in [
        ("metrics_report_server", &config.metrics_report_server),
        ("metrics_report_influxdb_server", &config.metrics_report_influxdb_server),
    ] {
        if !url.is_empty()
            && let Err(wrong) = check_url(url)
        {
            findings.require(false, key, || wrong.to_owned());
        }
    }
    let has_database = !config.metrics_report_influxdb_database.is_empty();
    let needs_database = !config.metrics_report_influxdb_server.is_empty();
    findings.require(has_database || !needs_database, "metrics_report_influxdb_database", || {
        "is required with `metrics_report_influxdb_server`".to_owned()
    });
    // HTTP basic authentication separates the user from the password with a colon, so the name
    // cannot have one.
    let has_colon = config.metrics_report_influxdb_username.contains(':');
    findings.require(!has_colon, "metrics_report_influxdb_username", || {
        "must not contain a colon".to_owned()
    });
    let statsd = &mut config.metrics_report_statsd_server;
    findings.parse_optional_addr("metrics_report_statsd_server", statsd, |text| {
        Peer::STATSD.addr(text)
    });
    let prefix = &config.metrics_report_statsd_prefix;
    let is_name = prefix.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    findings.require(is_name, "metrics_report_statsd_prefix", || {
        "must consist of letters, digits, `.`, `_`, `-` and `/`".to_owned()
    });
    raise_periods(config, findings);
}

fn raise_periods(config: &mut Config, findings: &mut Findings) {
    for (key, period) in [
        ("metrics_report_period", &mut config.metrics_report_period),
        ("metrics_report_influxdb_period", &mut config.metrics_report_influxdb_period),
        ("metrics_report_statsd_period", &mut config.metrics_report_statsd_period),
    ] {
        findings.warn_if(*period < PERIOD_MIN, key, || {
            format!("is raised to {}, the minimum", duration_text(PERIOD_MIN))
        });
        *period = PERIOD_MIN.max(*period);
    }
}

/// Accepts `http://host[:port][/path][?query]`. Errors do not quote the URL.
fn check_url(url: &str) -> Result<(), &'static str> {
    let form = "is not a URL: use `http://host:port/path`";
    let wrong_scheme = if url.starts_with("https://") {
        "must start with `http://`: TLS is not supported"
    } else {
        form
    };
    let rest = url.strip_prefix("http://").ok_or(wrong_scheme)?;
    let is_plain = rest.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '#' | '<' | '>'));
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    if authority.contains('@') {
        return Err("must not contain a user name or a password");
    }
    match addr::with_default_port(authority, 80) {
        Ok(_) if is_plain => Ok(()),
        _ => Err(form),
    }
}

#[cfg(test)]
mod tests;
