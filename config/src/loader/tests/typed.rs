//! Values as operators type them mean the same in every source.

use super::*;

/// The settings with this value in a TOML file (in quotes), an `.ini` file, a variable and a flag.
fn in_all_sources(name: &str, value: &str) -> [Result<Config, String>; 4] {
    let load = |add: &dyn Fn(&mut Loader)| {
        let mut loader = Loader::<Config>::new();
        add(&mut loader);
        loader.finish().map(|loaded| loaded.config).map_err(|error| error.to_string())
    };
    [
        load(&|loader| loader.file("a.toml", &format!("{name} = '{value}'"))),
        load(&|loader| loader.file("a.ini", &format!("{} = {value}", name.to_uppercase()))),
        load(&|loader| loader.environment([(&*format!("KEYWAY_{}", name.to_uppercase()), value)])),
        load(&|loader| loader.flag("--flag", name, value)),
    ]
}

#[test]
fn typed_forms_equal_the_usual_ones() {
    for (name, typed, usual) in [
        ("proxy_max_offheap_size", "2GB", "'2gb'"),
        ("proxy_max_offheap_size", "0", "'1gb'"),
        ("backend_recv_timeout", "1m30s", "90"),
        ("proxy_max_clients", "10,000", "10000"),
        ("slowlog_log_slower_than", "25ms", "25000"),
        ("slowlog_log_slower_than", "-1", "-1"),
        ("latency_monitor_threshold", "0.1s", "100"),
        ("backend_primary_only", "Yes", "true"),
        ("log_level", "WARNING", "'warn'"),
        ("log_level", "off", "'none'"),
        ("compression", "no", "'off'"),
        ("replica_reads", "own_writes", "'own-writes'"),
        ("proxy_addr", ":7000", "'0.0.0.0:7000'"),
        ("admin_addr", "http://localhost", "'localhost:11080'"),
        ("host_proxy", "cache", "'cache:19000'"),
        ("servers", "a; redis://b, [::1]", "['a:6379', 'b:6379', '[::1]:6379']"),
        ("servers", r#"["a:1", "b:2"]"#, "['a:1', 'b:2']"),
        ("coordinator_addr", "a b:1/root", "['a:2181', 'b:1/root']"),
        ("admin_hosts", "a *.b", "['a', '.b']"),
        ("metrics_report_statsd_server", "udp://stats", "'stats:8125'"),
    ] {
        let expected = from_file(&format!("{name} = {usual}")).expect(usual).config;
        for config in in_all_sources(name, typed) {
            assert_eq!(config.as_ref(), Ok(&expected), "{name} = {typed}");
        }
    }
}

#[test]
fn ambiguous_forms_are_refused_with_the_cause() {
    for (name, typed, cause) in [
        ("proxy_max_offheap_size", "1,5gb", "a comma can separate decimals or thousands"),
        ("proxy_max_clients", "10k", "`k` can be based on 1000 or 1024"),
        ("session_recv_timeout", "1M", "minutes or months"),
        ("session_recv_timeout", "1:30", "hours and minutes, or minutes and seconds"),
        ("session_recv_timeout", "1h30", "the last number has no unit"),
        ("compression", "on", "must be one of `off`, `read`, `snappy`, `zstd`"),
        ("servers", "::1:6379", "has two meanings"),
    ] {
        for error in in_all_sources(name, typed).map(|config| config.expect_err(typed)) {
            assert!(error.contains(cause), "{error}");
        }
    }
}

#[test]
fn an_ipv6_address_needs_no_other_setting() {
    for config in in_all_sources("proxy_addr", "[::1]:7000") {
        assert_eq!(config.unwrap().proto_type, ProtoType::Tcp);
    }
}

#[test]
fn the_names_of_codis_3_0_are_accepted_but_not_those_of_ini_files() {
    let loaded = from_file("Session-Max-Timeout = 600\nsession_max_bufsize = 1").unwrap();
    assert_eq!(loaded.config.session_recv_timeout, Duration::from_secs(600));
    assert_eq!(loaded.warnings, []);
    let loaded = from_file("password = \"x\"").unwrap();
    assert_eq!((loaded.config, loaded.warnings.len()), (defaults(), 1));
}

#[test]
fn an_empty_variable_only_clears_a_text() {
    let mut loader = Loader::<Config>::new();
    loader.file("a.toml", "workers = 3\nproxy_datacenter = 7");
    loader.environment([("KEYWAY_WORKERS", ""), ("KEYWAY_PROXY_DATACENTER", "")]);
    let config = loader.finish().unwrap().config;
    assert_eq!((config.workers, &*config.proxy_datacenter), (3, ""));
}

#[test]
fn a_setting_of_the_other_program_is_recognized() {
    let warnings = from_file("sentinel_quorum = 2").unwrap().warnings;
    assert!(warnings[0].text.contains("`keyway check --dashboard`"), "{warnings:?}");
    let mut loader = Loader::<DashboardConfig>::new();
    loader.file("a.toml", "proxy_addr = \"a:1\"\nfailover = true");
    let loaded = loader.finish().unwrap();
    assert_eq!(loaded.config.failover, crate::FailoverMode::On);
    assert_eq!(loaded.warnings[0].text, "`proxy_addr` is a setting of a proxy, not of a dashboard");
}
