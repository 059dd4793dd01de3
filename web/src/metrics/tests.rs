use std::collections::BTreeSet;

use actors::backend_conn::ConnState;
use actors::queries::ProxyOverview;
use actors::stats::latency::{Histogram, RequestClass, Snapshot};
use actors::worker::CommandCounts;
use admin_api::product::{GroupReport, ProductReport, ServerReport};

use super::table::{ALL, DEPRECATED};
use super::*;
use crate::proxy::backends::tests::{conn, table as slot_table};
use crate::proxy::coordinator::tests::report;
use crate::proxy::view::{Command, Process};

/// Metrics of the proxy, and those that every process has.
const PREFIXES: [&str; 2] = ["keyway_", "process_"];

fn latency() -> Snapshot {
    let histogram = Histogram::default();
    for latency_us in [15, 16, 100, 1_000_000, 90_000_000] {
        histogram.record(latency_us, 2);
    }
    histogram.snapshot()
}

fn view() -> View {
    let mut ready = conn("a:1", ConnState::Ready);
    ready.latency = latency();
    let conns = vec![ready, conn("b:1", ConnState::Down)];
    let table = slot_table("a:1", "b:1");
    View {
        confirmations: Default::default(),
        is_online: true,
        uptime_ms: 1500,
        buffered_bytes_max: 1 << 30,
        processor_ns: 2_500_000_000,
        process: Process { open_files: 12, started_at: 1000.5, ..Process::default() },
        rejected: vec![("arguments", 1), ("http", 0)],
        failures: vec![("backend_down", 2)],
        commands: vec![Command {
            name: "get".to_owned(),
            counts: CommandCounts { calls: 4, latency_us: 1500, errors: 1, rejected: 0 },
        }],
        backends: backends::by_addr(&conns, &table),
        latency: RequestClass::ALL.map(|class| (class, latency())).into(),
        overview: ProxyOverview {
            version: "1.2.3",
            run_id: String::new(),
            uptime_seconds: 1,
            listen: String::new(),
            workers: 2,
            workers_silent: 0,
            clients: 3,
            clients_max: 100,
            clients_idle: 2,
            clients_total: 7,
            clients_closed_by_limits_total: 0,
            compressed_values_total: 0,
            compression_saved_bytes_total: 0,
            wrong_passwords_total: 0,
            requests_total: 40,
            requests_rejected_total: 1,
            requests_failed_total: 2,
            key_moves_total: 0,
            key_move_failures_total: 0,
            backend_errors_total: 3,
            reads_merged_total: 8,
            client_bytes_in_total: 400,
            client_bytes_out_total: 500,
            buffered_bytes: 0,
            requests_parked: 5,
            parked_bytes: 155,
            abandoned_requests_total: 6,
            reads_repeated_total: 7,
            subscription_gaps_total: 8,
            resident_bytes: 1 << 20,
            commands: Vec::new(),
            backends: conns,
        },
        slow: vec![("queue", 1), ("backend", 5), ("write", 0)],
        table,
        slot_requests: Vec::new(),
        fills: 1,
        held: routing::SlotId::new(1).into_iter().collect(),
        hot_keys: vec![admin_api::hot_keys::HotKeyLine {
            key: "user:\"1\"".to_owned(),
            requests_per_second: 12.3,
            ..Default::default()
        }],
        mover: admin_api::moves::MoverReport::default(),
        coordinator: Some(report()),
        has_lease_session: None,
        security: security::SecurityView::default(),
        handshakes_failed: 0,
        users: Vec::new(),
    }
}

/// The metric of a sample.
fn family_of(sample: &str) -> &str {
    let name = sample.split(['{', ' ']).next().unwrap();
    let is_known = |name: &&str| ALL.iter().chain(product::ALL).any(|metric| metric.name == *name);
    let endings = ["_bucket", "_sum", "_count"];
    let stem = endings.iter().find_map(|ending| name.strip_suffix(ending).filter(is_known));
    stem.unwrap_or(name)
}

#[test]
fn every_metric_has_one_header_before_its_samples() {
    let text = render(&view());
    let mut current = "";
    let mut seen = BTreeSet::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            current = rest.split(' ').next().unwrap();
            assert!(seen.insert(current), "{current} comes twice");
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            assert_eq!(rest.split(' ').next(), Some(current));
        } else {
            assert_eq!(family_of(line), current, "{line}");
        }
    }
    let all: BTreeSet<_> =
        ALL.iter().chain(DEPRECATED).chain(security::ALL).map(|metric| metric.name).collect();
    assert_eq!(seen, all);
}

#[test]
fn names_follow_the_conventions_of_prometheus() {
    for metric in ALL.iter().chain(DEPRECATED).chain(product::ALL).chain(security::ALL) {
        let is_plain = |text: &str| text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        let has_prefix = PREFIXES.iter().any(|prefix| metric.name.starts_with(prefix));
        assert!(has_prefix && is_plain(metric.name), "{}", metric.name);
        assert!(metric.labels.iter().all(|label| is_plain(label)), "{}", metric.name);
        let is_total = metric.name.ends_with("_total");
        assert_eq!(is_total, metric.kind == table::Kind::Counter, "{}", metric.name);
        assert!(metric.help.ends_with('.') && !metric.help.contains('|'), "{}", metric.name);
    }
}

#[test]
fn a_histogram_is_cumulative() {
    let text = render(&view());
    let samples: Vec<(&str, f64)> = text
        .lines()
        .filter_map(|line| line.strip_prefix("keyway_backend_duration_seconds")?.rsplit_once(' '))
        .filter(|(labels, _)| labels.contains("a:1"))
        .map(|(labels, value)| (labels, value.parse().unwrap()))
        .collect();
    let value = |ending: &str| {
        let found = samples.iter().find(|(labels, _)| labels.contains(ending));
        found.unwrap_or_else(|| panic!("no {ending} in {samples:?}")).1
    };
    assert_eq!(value(r#"le="0.000016""#), 2.0);
    assert_eq!(value(r#"le="0.000032""#), 4.0);
    assert_eq!(value(r#"le="0.000128""#), 6.0);
    assert_eq!(value(r#"le="16.777216""#), 8.0);
    assert_eq!(value(r#"le="+Inf""#), 10.0);
    assert_eq!(value("_count"), 10.0);
    assert!((value("_sum") - 182.000_262).abs() < 1e-9);
    let bounded = samples.iter().filter(|(labels, _)| labels.contains(",le="));
    assert!(bounded.is_sorted_by_key(|(_, value)| *value), "{samples:?}");
}

#[test]
fn samples_have_labels_and_times_in_seconds() {
    let text = render(&view());
    for line in [
        "keyway_build_info{version=\"1.2.3\"} 1",
        "process_cpu_seconds_total 2.5",
        "process_start_time_seconds 1000.5",
        "process_open_fds 12",
        "keyway_cpu_seconds_total 2.5",
        "keyway_resident_memory_bytes 1048576",
        "keyway_uptime_seconds 1.5",
        "keyway_requests_rejected_total{reason=\"arguments\"} 1",
        "keyway_requests_failed_total{reason=\"backend_down\"} 2",
        "keyway_command_requests_total{command=\"get\"} 4",
        "keyway_command_duration_seconds_total{command=\"get\"} 0.0015",
        "keyway_backend_up{backend=\"a:1\",role=\"primary\"} 1",
        "keyway_backend_up{backend=\"b:1\",role=\"primary\"} 0",
        "keyway_backend_connections{backend=\"b:1\",role=\"primary\",state=\"down\"} 1",
        "keyway_slots{state=\"offline\"} 1022",
        "keyway_slots{state=\"held\"} 1",
        "keyway_slots{state=\"normal\"} 1",
        "keyway_requests_parked 5",
        "keyway_abandoned_requests_total 6",
        "keyway_reads_repeated_total 7",
        "keyway_subscription_gaps_total 8",
        "keyway_parked_bytes 155",
        "keyway_coordinator_connected 1",
        "keyway_coordinator_sessions_total 2",
        "keyway_coordinator_membership{state=\"online\"} 1",
        "keyway_coordinator_membership{state=\"waiting\"} 0",
        "keyway_coordinator_actions_answered_total 41",
        "keyway_coordinator_actions_waiting 1",
        "keyway_coordinator_last_action_timestamp_seconds 1000060.5",
        "keyway_coordinator_alarms 1",
    ] {
        assert!(text.lines().any(|known| known == line), "no `{line}` in:\n{text}");
    }
}

#[test]
fn coordinator_metrics_need_a_coordinator() {
    let text = render(&View { coordinator: None, ..view() });
    assert!(!text.contains("keyway_coordinator"), "{text}");
    let text = render(&View { coordinator: None, has_lease_session: Some(false), ..view() });
    assert!(text.contains("keyway_coordinator_connected 0"), "{text}");
    let young = CoordinatorReport { session_since: None, last_action: None, ..report() };
    let text = render(&View { coordinator: Some(young), ..view() });
    assert!(text.contains("keyway_coordinator_connected"), "{text}");
    for absent in ["session_age_seconds", "last_action_timestamp_seconds"] {
        assert!(!text.contains(absent), "{text}");
    }
}

#[test]
fn backends_have_no_samples_while_a_worker_is_busy() {
    let mut view = view();
    view.overview.workers_silent = 1;
    let text = render(&view);
    let is_sample = |line: &&str| line.starts_with("keyway_backend_replies_total{");
    assert_eq!(text.lines().find(is_sample), None);
    assert!(text.contains("keyway_workers_silent 1"), "{text}");
}

#[test]
fn label_values_are_escaped() {
    let mut text = exposition::Exposition::default();
    text.family(&table::BUILD_INFO).sample(&["a\"b\\c\nd"], 1);
    let last = text.finish();
    assert_eq!(last.lines().last(), Some(r#"keyway_build_info{version="a\"b\\c\nd"} 1"#));
}

/// All names of metrics in a text.
fn names_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_metric = |word: &&str| PREFIXES.iter().any(|prefix| word.starts_with(prefix));
    words.filter(is_metric).map(family_of).collect()
}

#[test]
fn the_dashboard_and_the_alerts_use_existing_metrics() {
    let known: BTreeSet<_> = ALL.iter().chain(security::ALL).map(|metric| metric.name).collect();
    let of_product: BTreeSet<_> = product::ALL.iter().map(|metric| metric.name).collect();
    for (file, text, known) in [
        ("keyway.json", include_str!("../../../docs/grafana/keyway.json"), &known),
        ("alerts.yml", include_str!("../../../docs/prometheus/alerts.yml"), &known),
        (
            "keyway-product.json",
            include_str!("../../../docs/grafana/keyway-product.json"),
            &of_product,
        ),
        (
            "product-alerts.yml",
            include_str!("../../../docs/prometheus/product-alerts.yml"),
            &of_product,
        ),
    ] {
        let used = names_in(text);
        let unknown: Vec<_> = used.difference(known).collect();
        assert!(unknown.is_empty() && used.len() > 5, "{file}: {unknown:?} of {used:?}");
        if file.ends_with(".json") {
            serde_json::from_str::<serde_json::Value>(text).unwrap();
        }
    }
}

#[test]
fn the_product_metrics_follow_the_state_of_the_product() {
    let server = |addr: &str, role: &str, error: Option<&str>| ServerReport {
        addr: addr.to_owned(),
        role: role.to_owned(),
        error: error.map(str::to_owned),
        lag: Some(7),
        ..ServerReport::default()
    };
    let servers = vec![server("a:1", "master", None), server("b:1", "master", None)];
    let dead = vec![server("c:1", "", Some("connection refused"))];
    let product = ProductReport {
        groups: vec![
            GroupReport { id: 1, servers, ..GroupReport::default() },
            GroupReport { id: 2, servers: dead, ..GroupReport::default() },
        ],
        ..ProductReport::default()
    };
    let leadership =
        product::Leadership { epoch: 3, requests: dashboard::RequestCounts { done: 4, failed: 1 } };
    let text =
        product::render("shop", Some((&product, leadership)), &security::SecurityView::default());
    for line in [
        "keyway_dashboard_leader 1",
        "keyway_product_epoch 3",
        "keyway_product_changes_total{result=\"failed\"} 1",
        "keyway_product_server_up{group=\"1\",server=\"a:1\",role=\"primary\"} 1",
        "keyway_product_server_up{group=\"2\",server=\"c:1\",role=\"primary\"} 0",
        "keyway_product_server_role_correct{group=\"1\",server=\"b:1\",role=\"replica\"} 0",
        "keyway_product_replica_lag_bytes{group=\"1\",server=\"b:1\"} 7",
    ] {
        assert!(text.lines().any(|known| known == line), "no `{line}` in:\n{text}");
    }
    assert!(!text.contains("keyway_product_server_keys{group=\"2\""), "{text}");
    let headers = text.lines().filter(|line| line.starts_with("# TYPE")).count();
    assert_eq!(
        headers,
        product::ALL.len() + security::ALL.len() + 1,
        "all metrics and the version"
    );
    assert!(
        !product::render("shop", None, &security::SecurityView::default())
            .contains("keyway_product")
    );
}

#[test]
fn the_documentation_is_up_to_date() {
    let document = include_str!("../../../docs/reference/metrics.md");
    assert!(
        document == describe(),
        "run `cargo run -p keyway -- metrics --describe > docs/reference/metrics.md`"
    );
}
