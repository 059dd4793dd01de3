//! Validates the settings, whatever source they come from.
//!
//! Each finding names a setting, for which the loader knows the position.

use std::net::IpAddr;
use std::time::Duration;

use crate::addr::{self, AddrError};
use crate::admin;
use crate::choices::{ClusterReads, ProtoType};
use crate::coordinated;
use crate::datacenters;
use crate::reports;
use crate::security;
use crate::settings::Config;
use crate::typed_addr::Peer;
use crate::units::{duration_text, size_text};

/// Each worker is a thread with its own connections to all backends, so a larger number must be a
/// mistake.
const WORKERS_MAX: usize = 1024;

/// Redis has no limit. The proxy opens a connection for each database in use.
const DATABASES_MAX: usize = 65_536;

/// Offsets within a request are stored in 32 bits.
const REQUEST_BYTES_END: u64 = 4 << 30;

/// Minimum memory for requests and replies.
const ROOM_BYTES_MIN: usize = 1 << 20;

/// Each worker stores this number of slow requests, which have up to several kilobytes each.
const SLOW_REQUESTS_MAX: usize = 10_000;

/// More frequent pings would only cause load.
const PING_PERIOD_MIN: Duration = Duration::from_secs(1);

/// Errors and warnings.
#[derive(Default)]
pub struct Findings {
    pub(crate) errors: Vec<Finding>,
    pub(crate) warnings: Vec<Finding>,
}

/// An error or a warning.
pub(crate) struct Finding {
    /// The invalid setting.
    pub(crate) key: &'static str,
    /// The setting that it was compared with. If `key` has its default value, the error points to
    /// this setting instead.
    pub(crate) other: Option<&'static str>,
    /// The message.
    pub(crate) text: String,
}

impl Findings {
    pub(crate) fn require(
        &mut self,
        is_met: bool,
        key: &'static str,
        rule: impl FnOnce() -> String,
    ) {
        if !is_met {
            self.errors.push(Finding { key, other: None, text: format!("`{key}` {}", rule()) });
        }
    }

    /// Replaces a text by the result of its parser.
    pub(crate) fn parse_addr(
        &mut self,
        key: &'static str,
        text: &mut String,
        parse: impl FnOnce(&str) -> Result<String, AddrError>,
    ) {
        match parse(text) {
            Ok(parsed) => *text = parsed,
            Err(error) => self.require(false, key, || format!("cannot be used: {error}")),
        }
    }

    /// Like [`Self::parse_addr`], but for a setting that may be empty.
    pub(crate) fn parse_optional_addr(
        &mut self,
        key: &'static str,
        text: &mut String,
        parse: impl FnOnce(&str) -> Result<String, AddrError>,
    ) {
        if !text.is_empty() {
            self.parse_addr(key, text, parse);
        }
    }

    /// Requires a name that can be part of a path in the coordinator.
    pub(crate) fn require_product_name(&mut self, name: &str) {
        self.require(!name.is_empty(), "product_name", || "must not be empty".to_owned());
        let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        let is_clean = name.chars().all(is_valid) && !name.starts_with(['.', '-']);
        self.require(is_clean, "product_name", || {
            "must consist of letters, digits, `_`, `.` and `-`, and must start with a letter, a \
             digit or `_`"
                .to_owned()
        });
    }

    /// Requires that a setting is not larger than another setting, whose formatted value is
    /// `limit`.
    fn require_order(&mut self, is_met: bool, key: &'static str, other: &'static str, limit: &str) {
        if !is_met {
            self.errors.push(Finding {
                key,
                other: Some(other),
                text: format!("`{key}` must be at most `{other}`, which is {limit}"),
            });
        }
    }

    pub(crate) fn warn_if(
        &mut self,
        is_odd: bool,
        key: &'static str,
        what: impl FnOnce() -> String,
    ) {
        if is_odd {
            self.warnings.push(Finding { key, other: None, text: format!("`{key}` {}", what()) });
        }
    }
}

/// Checks all settings. Also completes addresses, raises a too short ping interval to the minimum, as Codis
/// does, and resolves `compat = "auto"`.
pub(crate) fn check(config: &mut Config) -> Findings {
    let mut findings = Findings::default();
    check_names(config, &mut findings);
    security::check(config, &mut findings);
    check_addresses(config, &mut findings);
    admin::check(config, &mut findings);
    check_process(config, &mut findings);
    check_sessions(config, &mut findings);
    check_backends(config, &mut findings);
    check_servers(config, &mut findings);
    check_dashboards(config, &mut findings);
    check_cluster(config, &mut findings);
    crate::placement::check(config, &mut findings);
    check_time_order(config, &mut findings);
    check_ineffective(config, &mut findings);
    reports::check(config, &mut findings);
    coordinated::check(config, &mut findings);
    config.compat = config.compat.resolved(config.topology);
    findings
}

fn check_names(config: &Config, findings: &mut Findings) {
    findings.require_product_name(&config.product_name);
    for (user_key, user, password_key, password) in [
        ("product_user", &config.product_user, "product_auth", &config.product_auth),
        ("session_user", &config.session_user, "session_auth", &config.session_auth),
    ] {
        let is_useless = !user.is_empty() && password.is_empty();
        findings.require(!is_useless, user_key, || {
            format!("requires a password: set `{password_key}` or leave the user empty")
        });
    }
}

fn check_addresses(config: &mut Config, findings: &mut Findings) {
    if !config.is_tls_only() || config.tls_listen.is_empty() {
        findings
            .parse_addr("proxy_addr", &mut config.proxy_addr, |text| Peer::PROXY.listen_addr(text));
    }
    // The same address for both means one port, with TLS. With port 0, each gets its own.
    if config.proxy_addr == config.tls_listen && !config.tls_listen.ends_with(":0") {
        config.proxy_addr.clear();
    }
    findings.parse_addr("admin_addr", &mut config.admin_addr, |text| Peer::ADMIN.listen_addr(text));
    let proxy = Peer::PROXY.like(config.listen_addr());
    let admin = Peer::ADMIN.like(&config.admin_addr);
    findings.parse_optional_addr("host_proxy", &mut config.host_proxy, |text| proxy.addr(text));
    findings.parse_optional_addr("host_admin", &mut config.host_admin, |text| admin.addr(text));
    for (key, addr) in [("proxy_addr", &config.proxy_addr), ("tls_listen", &config.tls_listen)] {
        let is_same = *addr == config.admin_addr && !addr.ends_with(":0") && !addr.is_empty();
        findings.require(!is_same, "admin_addr", || format!("must differ from `{key}`"));
    }
    let host = addr::host(config.listen_addr()).parse();
    if matches!(host, Ok(IpAddr::V6(_))) && config.proto_type == ProtoType::Tcp4 {
        config.proto_type = ProtoType::Tcp;
    }
    if matches!(host, Ok(IpAddr::V4(_))) && config.proto_type == ProtoType::Tcp6 {
        findings.errors.push(Finding {
            key: "proxy_addr",
            other: Some("proto_type"),
            text: format!(
                "`proxy_addr` does not match `proto_type`, which is {}: \
                 set `proto_type` to `tcp` (KEYWAY_PROTO_TYPE=tcp)",
                config.proto_type
            ),
        });
    }
}

fn check_cluster(config: &Config, findings: &mut Findings) {
    if let Err(error) = datacenters::check(&config.cluster_datacenters) {
        findings.require(false, "cluster_datacenters", || error.to_string());
    }
    let is_useless =
        config.cluster_reads == ClusterReads::Datacenter && config.proxy_datacenter.is_empty();
    findings.require(!is_useless, "cluster_reads", || {
        "requires `proxy_datacenter` if it is `datacenter`".to_owned()
    });
}

fn check_process(config: &mut Config, findings: &mut Findings) {
    findings.require(config.workers <= WORKERS_MAX, "workers", || {
        format!("must be at most {WORKERS_MAX}")
    });
    findings.require(config.slowlog_log_slower_than >= -1, "slowlog_log_slower_than", || {
        "must be at least -1".to_owned()
    });
    findings.require(config.slowlog_max_len <= SLOW_REQUESTS_MAX, "slowlog_max_len", || {
        format!("must be at most {SLOW_REQUESTS_MAX}")
    });
    let delay = config.dashboard_retry_delay;
    findings.require(delay >= Duration::from_millis(1), "dashboard_retry_delay", || {
        "must be at least 1ms".to_owned()
    });
    // In Codis, 0 only selects another allocator, and does not mean "no memory". So it becomes the
    // default.
    if config.proxy_max_offheap_size == 0 {
        config.proxy_max_offheap_size = Config::default().proxy_max_offheap_size;
    }
    let room = config.proxy_max_offheap_size;
    findings.require(room >= ROOM_BYTES_MIN, "proxy_max_offheap_size", || {
        format!("must be at least {}", size_text(ROOM_BYTES_MIN))
    });
    // A request has to fit in this memory, so the proxy could never accept one of the maximum size.
    if config.session_request_bytes_max > room {
        findings.warnings.push(Finding {
            key: "proxy_max_offheap_size",
            other: Some("session_request_bytes_max"),
            text: format!(
                "`proxy_max_offheap_size` is below `session_request_bytes_max` ({}): \
                 requests larger than {} do not fit",
                size_text(config.session_request_bytes_max),
                size_text(room),
            ),
        });
    }
}

fn check_sessions(config: &Config, findings: &mut Findings) {
    for (key, number) in [
        ("session_max_pipeline", config.session_max_pipeline),
        ("session_window_bytes_max", config.session_window_bytes_max),
        ("session_request_bytes_max", config.session_request_bytes_max),
        ("session_bulk_bytes_max", config.session_bulk_bytes_max),
        ("session_elements_max", config.session_elements_max),
        ("session_inline_bytes_max", config.session_inline_bytes_max),
        ("session_output_pause_bytes", config.session_output_pause_bytes),
        ("session_output_bytes_max", config.session_output_bytes_max),
    ] {
        findings.require(number > 0, key, || "must be at least 1".to_owned());
    }
    let request_max = config.session_request_bytes_max;
    let is_addressable = u64::try_from(request_max).is_ok_and(|max| max < REQUEST_BYTES_END);
    findings
        .require(is_addressable, "session_request_bytes_max", || "must be below 4gb".to_owned());
    findings.require_order(
        config.session_inline_bytes_max <= request_max,
        "session_inline_bytes_max",
        "session_request_bytes_max",
        &size_text(request_max),
    );
    findings.require_order(
        config.session_output_pause_bytes <= config.session_output_bytes_max,
        "session_output_pause_bytes",
        "session_output_bytes_max",
        &size_text(config.session_output_bytes_max),
    );
}

fn check_backends(config: &mut Config, findings: &mut Findings) {
    for (key, number) in [
        ("backend_max_pipeline", config.backend_max_pipeline),
        ("backend_waiting_max", config.backend_waiting_max),
        ("backend_waiting_bytes_max", config.backend_waiting_bytes_max),
        ("backend_number_databases", config.backend_number_databases),
    ] {
        findings.require(number > 0, key, || "must be at least 1".to_owned());
    }
    let is_within_limit = config.backend_number_databases <= DATABASES_MAX;
    findings.require(is_within_limit, "backend_number_databases", || {
        format!("must be at most {DATABASES_MAX}")
    });
    for (key, time) in [
        ("backend_connect_timeout", config.backend_connect_timeout),
        ("backend_retry_delay_min", config.backend_retry_delay_min),
        ("backend_retry_delay_max", config.backend_retry_delay_max),
    ] {
        findings
            .require(time >= Duration::from_millis(1), key, || "must be at least 1ms".to_owned());
    }
    findings.require_order(
        config.backend_retry_delay_min <= config.backend_retry_delay_max,
        "backend_retry_delay_min",
        "backend_retry_delay_max",
        &duration_text(config.backend_retry_delay_max),
    );
    for (key, number) in [
        ("backend_primary_parallel", config.backend_primary_parallel),
        ("backend_replica_parallel", config.backend_replica_parallel),
    ] {
        findings.warn_if(number > 1, key, || {
            "has no effect: Keyway opens one connection per worker, server and database; set \
             `workers` instead"
                .to_owned()
        });
    }
    let period = config.backend_ping_period;
    let is_too_short = !period.is_zero() && period < PING_PERIOD_MIN;
    findings.warn_if(is_too_short, "backend_ping_period", || {
        format!("is raised to {}, the minimum", duration_text(PING_PERIOD_MIN))
    });
    if is_too_short {
        config.backend_ping_period = PING_PERIOD_MIN;
    }
}

fn check_dashboards(config: &mut Config, findings: &mut Findings) {
    findings.parse_optional_addr("dashboards", &mut config.dashboards, |text| {
        Peer::DASHBOARD.addrs(text)
    });
    let is_alone = config.servers.is_empty()
        && config.cluster.is_empty()
        && !config.topology.is_in_coordinator();
    findings.require(config.dashboards.is_empty() || is_alone, "dashboards", || {
        "cannot be used with `servers`, `cluster` or a `topology` whose slots come from a \
         coordinator"
            .to_owned()
    });
}

fn check_servers(config: &Config, findings: &mut Findings) {
    if let Err(error) = config.check_backends(&config.servers) {
        findings.require(false, "servers", || format!("cannot be used: {error}"));
    }
    let is_contradictory = !config.servers.is_empty() && config.topology.is_in_coordinator();
    findings.require(!is_contradictory, "servers", || {
        format!(
            "cannot be used with topology `{}`: the coordinator assigns the slots",
            config.topology
        )
    });
}

/// A backend has `backend_recv_timeout` to reply. Moving a key must take less time, because it is a
/// request. A slot update must have more time, because it waits for requests in flight.
fn check_time_order(config: &Config, findings: &mut Findings) {
    let reply_max = config.backend_recv_timeout;
    let migration_max = config.migration_timeout;
    // No warning for the default: most proxies with a short `backend_recv_timeout` never move a
    // key.
    let is_tuned = migration_max != Config::default().migration_timeout;
    for (key, is_met, relation) in [
        ("migration_timeout", !is_tuned || migration_max < reply_max, "shorter"),
        ("fill_timeout", config.fill_timeout > reply_max, "longer"),
    ] {
        if !reply_max.is_zero() && !is_met {
            let reply_max = duration_text(reply_max);
            findings.warnings.push(Finding {
                key,
                other: Some("backend_recv_timeout"),
                text: format!(
                    "`{key}` should be {relation} than `backend_recv_timeout`, which is {reply_max}"
                ),
            });
        }
    }
}

/// Codis settings without effect cause a warning only if they were changed.
fn check_ineffective(config: &Config, findings: &mut Findings) {
    let default = Config::default();
    for (key, bytes, default) in [
        ("proxy_heap_placeholder", config.proxy_heap_placeholder, default.proxy_heap_placeholder),
        ("backend_recv_bufsize", config.backend_recv_bufsize, default.backend_recv_bufsize),
        ("backend_send_bufsize", config.backend_send_bufsize, default.backend_send_bufsize),
        ("session_recv_bufsize", config.session_recv_bufsize, default.session_recv_bufsize),
        ("session_send_bufsize", config.session_send_bufsize, default.session_send_bufsize),
    ] {
        findings.warn_if(bytes != default && bytes != 0, key, || {
            "has no effect: Keyway sizes its buffers automatically".to_owned()
        });
    }
}
