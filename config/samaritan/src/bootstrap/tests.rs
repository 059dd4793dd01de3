use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::{Checker, Compression, EndpointType, Policy, Protocol, ReadStrategy, RedisOption};

/// The smallest valid file.
const SMALL: &str = "
admin: {bind: {ip: 127.0.0.1, port: 12345}}
static_services:
  - name: one
    config:
      listener: {address: {ip: 127.0.0.1, port: 6379}}
      protocol: Redis
    endpoints:
      - address: {ip: 10.0.0.1, port: 7000}
";

fn valid(text: &str) -> Bootstrap {
    let parsed = parse(text, true);
    assert_eq!(parsed.findings.errors, [], "{text}");
    parsed.bootstrap.unwrap()
}

/// The errors of [`SMALL`] after a replacement, one per line.
fn errors(from: &str, to: &str) -> String {
    assert!(SMALL.contains(from), "{from}");
    let parsed = parse(&SMALL.replacen(from, to, 1), true);
    assert_eq!(parsed.bootstrap, None, "{to}");
    let lines = parsed.findings.errors.iter();
    let lines = lines.map(|it| format!("{}:{}: {}", it.line, it.column, it.text));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn missing_settings_have_the_defaults_of_samaritan() {
    let bootstrap = valid(SMALL);
    assert_eq!((bootstrap.admin.port, bootstrap.log_level), (12345, LogLevel::Info));
    let config = &bootstrap.services[0].config;
    assert_eq!(config.connect_timeout, Duration::from_secs(3));
    assert_eq!(config.listener.connection_limit, 0);
    assert_eq!(config.redis_option, None);
}

#[test]
fn all_settings_are_read_in_both_cases() {
    let text = "
instance: {id: a, version: b, belong: c}
log: {level: WARING, output: {type: STDOUT}}
stats: {sinks: [{type: STATSD, endpoint: 'statsd.internal:8125'}]}
admin: {bind: {ip: '::1', port: '12345'}}
staticServices:
  - name: one
    config: &shared
      listener: {address: {ip: 127.0.0.1, port: 1}, connectionLimit: 7}
      connect_timeout: 500ms
      idleTimeout: 1m
      lb_policy: LEAST_CONNECTION
      protocol: 3
      redis_option:
        readStrategy: REPLICA
        compression: {enable: true, algorithm: SNAPPY, threshold: 100}
    endpoints:
      - address: {ip: 10.0.0.1, port: 7000}
      - {address: {ip: 10.0.0.2, port: 7000}, type: BACKUP}
  - name: two
    config:
      <<: *shared
      listener: {address: {ip: 127.0.0.1, port: 2}}
    endpoints: [{address: {ip: 10.0.0.3, port: 7000}}]
";
    let bootstrap = valid(text);
    assert_eq!(bootstrap.log_level, LogLevel::Warning);
    assert_eq!(bootstrap.statsd, ["statsd.internal:8125"]);
    let [one, two] = bootstrap.services.as_slice() else { panic!("{bootstrap:?}") };
    assert_eq!(one.config.listener.connection_limit, 7);
    assert_eq!(one.config.connect_timeout, Duration::from_millis(500));
    assert_eq!(one.config.lb_policy, Policy::LeastConnection);
    let compression = Some(Compression { enable: true, threshold: 100 });
    let option = RedisOption { read_strategy: ReadStrategy::Replica, compression };
    assert_eq!(one.config.redis_option, Some(option));
    assert_eq!(one.endpoints[1].kind, EndpointType::Backup);
    assert_eq!(two.config.redis_option, Some(option));
    assert_eq!(two.config.listener.address.port, 2);
}

#[test]
fn errors_name_the_path_and_a_solution() {
    let check = |from: &str, to: &str, expected: &str| assert_eq!(errors(from, to), expected);
    check(
        "name: one",
        "name: one\n    foo: 1",
        "5:5: `static_services[0].foo` is unknown: remove it, or use `name`, `config`, `endpoints`",
    );
    check(
        "protocol: Redis",
        "protocol: TCP\n      health_check: {interval: 1s}",
        "8:21: `static_services[0].config.health_check` requires `timeout`, such as `3s`",
    );
    check(
        "protocol: Redis",
        "protocol: Redis\n      connect_timeout: 3",
        "8:24: `static_services[0].config.connect_timeout` must be a duration with a unit, such as `3s`",
    );
    check(
        "ip: 10.0.0.1",
        "ip: redis-1",
        "9:23: `static_services[0].endpoints[0].address.ip` must be an IP address, not a host name",
    );
    check(
        "protocol: Redis",
        "protocol: Redis\n      redis_option: {compression: {enable: true}}",
        "8:35: `static_services[0].config.redis_option.compression` requires `threshold`: the minimum \
         size of compressed values",
    );
}

#[test]
fn invalid_files_are_refused() {
    let check = |from: &str, to: &str, expected: &str| {
        let errors = errors(from, to);
        assert!(errors.contains(expected), "{errors}");
    };
    check("admin: {bind: {ip: 127.0.0.1, port: 12345}}", "", "requires `admin`");
    check("protocol: Redis", "protocol: MySQL", "at least one service for `Redis` or `TCP`");
    for (checker, expected) in [
        ("tcp_checker: {}, redis_checker: {}", "has several checkers"),
        ("mysql_checker: {}", "requires `username`"),
        ("atcp_checker: {action: []}", "at least one action"),
        ("atcp_checker: {action: [{send: 'PING!', expect: ImEi}]}", "must be base64"),
        ("atcp_checker: {action: [{send: ImEi, expect: YQ==}]}", "must be a text in quotes"),
    ] {
        let config =
            format!("protocol: TCP\n      health_check: {{interval: 1s, timeout: 1s, {checker}}}");
        check("protocol: Redis", &config, expected);
    }
    check("protocol: Redis", "protocol: UNKNOWN", "one of `Redis`");
    check("protocol: Redis", "protocol: Redis\n      tcp_option: {}", "does not match `protocol`");
    check("port: 12345", "port: 65536", "an integer from 0 to 65535");
    check("port: 7000", "port: 0", "requires a port");
    check("name: one", "name: ''", "a text that is not empty");
    check("name: one", "name: one\n    name: two", "set twice");
    check("static_services:", "log: {level: LOUD}\nstatic_services:", "one of `INFO`, `WARING`");
    let discovery = "instance: {belong: a}\ndynamic_source_config: {endpoint: 'a/b:1'}\nadmin:";
    check("admin:", discovery, "`dynamic_source_config.endpoint` must be `host:port`");
    let twice = SMALL.split_once("static_services:\n").unwrap().1;
    let parsed = parse(&format!("{SMALL}{}", twice.replace("name: one", "name: two")), true);
    assert!(parsed.findings.errors[0].text.contains("the same address as the service `one`"));
    let parsed = parse(&format!("{SMALL}{}", twice.replace("port: 6379", "port: 6380")), true);
    assert!(parsed.findings.errors[0].text.contains("the name of another service"));
    for text in ["", "a", "[]", "admin:", "static_services: []", "a: ["] {
        assert_eq!(parse(text, true).bootstrap, None, "{text}");
    }
}

#[test]
fn services_can_come_from_a_management_server() {
    let source = "dynamic_source_config: {endpoint: 'sash:9090'}";
    let (before, _) = SMALL.split_once("static_services").unwrap();
    let text = format!("{before}instance: {{id: x, belong: shop}}\n{source}\n");
    let bootstrap = valid(&text);
    let (endpoint, id, belong) = ("sash:9090".into(), Some("x".into()), "shop".into());
    assert_eq!(bootstrap.discovery, Some(Discovery { endpoint, id, belong }));
    assert_eq!(bootstrap.services, []);
    let errors = parse(&text, false).findings.errors;
    assert!(
        errors[0].text.contains("build it with `--features samaritan-discovery`"),
        "{errors:?}"
    );
    // Samaritan only uses the server with `belong`.
    let parsed = parse(&format!("{SMALL}{source}\n"), true);
    assert_eq!(parsed.bootstrap.unwrap().discovery, None);
    assert!(parsed.findings.warnings[0].text.contains("has no effect without `instance.belong`"));
}

#[test]
fn a_tcp_service_has_its_check_and_one_for_mysql_is_skipped() {
    let config = "protocol: TCP\n      tcp_option: {}\n      healthCheck: {interval: 2s, timeout: 1s, fallThreshold: 3, \
                  atcpChecker: {action: [{send: IlBJTkdcclxuIg==, expect: YiIyYiI=}]}}";
    let (_, skipped) = SMALL.split_once("static_services:\n").unwrap();
    let skipped = skipped.replace("name: one", "name: two").replace("Redis", "MySQL");
    let parsed = parse(&(SMALL.replace("protocol: Redis", config) + &skipped), true);
    assert!(parsed.findings.warnings[0].text.contains("starts no service"), "{parsed:?}");
    let [service] = &parsed.bootstrap.unwrap().services[..] else { panic!("one service") };
    assert_eq!(service.config.protocol, Protocol::Tcp);
    let check = service.config.health_check.as_ref().unwrap();
    let Checker::Exchange { steps } = &check.checker else { panic!("{check:?}") };
    assert_eq!((steps[0].send.bytes(), steps[0].expect.bytes()), (&b"PING\r\n"[..], &b"+"[..]));
    let action = serde_json::json!([{"send": "IlBJTkdcclxuIg==", "expect": "YiIyYiI="}]);
    assert_eq!(
        serde_json::to_value(check).unwrap(),
        serde_json::json!({"interval": "2s", "timeout": "1s", "fallThreshold": 3, "atcpChecker": {"action": action}})
    );
}

#[test]
fn settings_without_effect_cause_warnings() {
    let to = "protocol: redis\n      health_check: {interval: 1s}";
    let parsed = parse(&SMALL.replace("protocol: Redis", to), true);
    assert_eq!(parsed.findings.errors, []);
    assert!(parsed.findings.warnings[0].text.contains("health_check` has no effect for Redis"));
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text in "\\PC*", at in 0..SMALL.len()) {
        let _ = parse(&text, true);
        let (before, after) = SMALL.split_at(at);
        let _ = parse(&format!("{before}{text}{after}"), true);
    }
}
