//! Writes metrics to an InfluxDB (API version 1) in its line protocol.
//!
//! ```text
//! codis_usage,admin_addr=A,hostname=H,... ops_total=197i,...,rusage_cpu=0.25,... 1795160000000000000
//! measurement tags                        fields                                 nanoseconds
//! ```
//!
//! All fields are integers except for `rusage_cpu`. Because of a bug, Codis writes
//! `runtime_gc_total_pausems` as a string. An InfluxDB with data of Codis therefore refuses the line:
//! proxies of Codis and Keyway need separate databases.

use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use admin_api::Model;
use admin_api::http::{HttpClient, Method, Response, excerpt, send};
use admin_api::stats::Stats;
use config::{Config, Secret};

use super::PushError;
use super::figures::{Figure, figures};

const MEASUREMENT: &str = "codis_usage";

/// An InfluxDB that receives a line for each report.
pub(super) struct Influx {
    http: HttpClient,
    url: String,
    user: String,
    password: Secret,
}

impl Influx {
    pub(super) fn new(http: HttpClient, config: &Config) -> Self {
        Self {
            http,
            url: write_url(
                &config.metrics_report_influxdb_server,
                &config.metrics_report_influxdb_database,
            ),
            user: config.metrics_report_influxdb_username.clone(),
            password: config.metrics_report_influxdb_password.clone(),
        }
    }

    pub(super) async fn send(&self, line: String, limit: Duration) -> Result<(), PushError> {
        let mut request = self.http.request(Method::POST, &self.url);
        if !self.user.is_empty() {
            request = request.basic_auth(&self.user, self.password.expose());
        }
        let response = send(request, line.into_bytes(), limit).await;
        check(&response.map_err(PushError::Http)?).map_err(PushError::Influx)
    }
}

/// The URL to which lines are posted.
fn write_url(server: &str, database: &str) -> String {
    let server = server.trim_end_matches('/');
    let mut url = format!("{server}/write?consistency=&db=");
    for byte in database.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            url.push(char::from(byte));
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(url, "%{byte:02X}");
        }
    }
    url.push_str("&precision=ns&rp=");
    url
}

/// The response of an InfluxDB that has not stored a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WriteRefused {
    status: u16,
    /// An excerpt of the body.
    cause: String,
}

impl fmt::Display for WriteRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}: {}", self.status, self.cause)
    }
}

/// An InfluxDB responds with 204, some HTTP proxies with 200.
fn check(response: &Response) -> Result<(), WriteRefused> {
    if matches!(response.status, 200 | 204) {
        return Ok(());
    }
    let cause = String::from_utf8_lossy(&response.body);
    Err(WriteRefused { status: response.status, cause: excerpt(&cause) })
}

/// The line of a report.
pub(super) fn line(model: &Model, stats: &Stats, at: SystemTime) -> String {
    let nanoseconds = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let mut line = MEASUREMENT.to_owned();
    // InfluxDB recommends to sort tags by name.
    for (name, value) in [
        ("admin_addr", &model.admin_addr),
        ("hostname", &model.hostname),
        ("product_name", &model.product_name),
        ("proxy_addr", &model.proxy_addr),
        ("token", &model.token),
    ] {
        // A tag without a value makes the whole line invalid.
        if !value.is_empty() {
            line.push_str(&format!(",{name}={}", escaped(value)));
        }
    }
    let mut separator = ' ';
    for (name, figure) in figures(stats) {
        // In the line protocol, the suffix `i` marks an integer.
        let suffix = match figure {
            Figure::Whole(_) => "i",
            Figure::Ratio(_) => "",
        };
        line.push_str(&format!("{separator}{name}={figure}{suffix}"));
        separator = ',';
    }
    line.push_str(&format!(" {}\n", nanoseconds));
    line
}

/// Escapes the value of a tag.
fn escaped(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for c in value.chars() {
        match c {
            ',' | '=' | ' ' => escaped.extend(['\\', c]),
            c if c.is_control() || c == '\\' => escaped.push('_'),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::super::figures::samples;
    use super::*;

    #[test]
    fn a_line_has_the_tags_and_fields_of_codis() {
        let at = UNIX_EPOCH + Duration::from_nanos(1_795_159_446_878_625_546);
        let expected = concat!(
            "codis_usage,admin_addr=127.0.0.1:21081,hostname=vm,product_name=lab,",
            "proxy_addr=127.0.0.1:29000,token=65d26f90a00076a88f002a630a459483 ",
            "ops_total=197i,ops_fails=1i,ops_redis_errors=71i,ops_qps=5i,",
            "sessions_total=204i,sessions_alive=3i,rusage_mem=34127872i,rusage_cpu=0.25,",
            "runtime_gc_num=0i,runtime_gc_total_pausems=0i,runtime_num_procs=2i,",
            "runtime_num_goroutines=9i,runtime_num_cgo_call=0i,runtime_num_mem_offheap=77i ",
            "1795159446878625546\n",
        );
        assert_eq!(line(&samples::model(), &samples::stats(), at), expected);
    }

    #[test]
    fn tags_are_escaped() {
        let model = Model {
            hostname: "a b,c=d\ne\\".to_owned(),
            product_name: String::new(),
            ..samples::model()
        };
        let line = line(&model, &samples::stats(), UNIX_EPOCH);
        assert!(line.contains(r",hostname=a\ b\,c\=d_e_,proxy_addr="), "{line}");
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn the_url_contains_the_database() {
        let expected = "http://h:8086/write?consistency=&db=codis&precision=ns&rp=";
        assert_eq!(write_url("http://h:8086", "codis"), expected);
        assert_eq!(write_url("http://h:8086/", "codis"), expected);
        let expected = "http://h/write?consistency=&db=a%26b%20%C3%A4&precision=ns&rp=";
        assert_eq!(write_url("http://h", "a&b ä"), expected);
    }

    #[test]
    fn errors_contain_the_response() {
        let response = |status, body: &str| Response { status, body: body.to_owned().into() };
        assert_eq!(check(&response(204, "")), Ok(()));
        let body = "{\"error\":\"database not found: \\\"codis\\\"\"}\n";
        let expected = "status 404: {\"error\":\"database not found: \\\"codis\\\"\"}";
        assert_eq!(
            check(&response(404, body)).map_err(|error| error.to_string()),
            Err(expected.to_owned())
        );
    }
}
