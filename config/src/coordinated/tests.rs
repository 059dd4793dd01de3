use crate::{Compat, Config, ConfigError, Loaded, Loader, Problem};

/// Loads a configuration with a coordinator and some more lines.
fn member(lines: &str) -> Result<Loaded, ConfigError> {
    let head = "topology = \"codis2\"\ncoordinator_addr = \"zk1:2181\"\nproxy_id = \"p1\"\n";
    load(&format!("{head}{lines}"))
}

fn load(text: &str) -> Result<Loaded, ConfigError> {
    let mut loader = Loader::<Config>::new();
    loader.file("proxy.toml", text);
    loader.finish()
}

fn texts(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(Problem::to_string).collect()
}

fn check_refused(lines: &str, expected: &str) {
    let error = member(lines).expect_err(lines);
    assert_eq!(texts(&error.problems), [expected], "{lines}");
}

/// Part of the warning about loopback addresses, which has its own test.
const LOOPBACK: &str = "which other machines cannot reach";

fn check_warned(loaded: Result<Loaded, ConfigError>, expected: &[&str]) {
    let mut found = texts(&loaded.unwrap().warnings);
    found.retain(|text| !text.contains(LOOPBACK));
    assert_eq!(found, expected);
}

#[test]
fn addresses_on_the_loopback_cause_a_warning() {
    let count = |lines: &str| {
        let warnings = texts(&member(lines).unwrap().warnings);
        warnings.iter().filter(|text| text.contains(LOOPBACK)).count()
    };
    assert_eq!(count(""), 2);
    assert_eq!(count("proxy_addr = \"0.0.0.0:9000\"\nadmin_addr = \"10.0.0.1:9001\""), 0);
    assert_eq!(count("host_proxy = \"a:1\"\nhost_admin = \"a:2\""), 0);
    let text = texts(&member("host_admin = \"a:2\"").unwrap().warnings).concat();
    assert!(text.contains("listen on `0.0.0.0`, or set `host_proxy`"), "{text}");
}

#[test]
fn a_coordinator_topology_requires_an_address_and_a_proxy_id() {
    let error = load("workers = 1\ntopology = \"reborn\"").expect_err("neither is given");
    assert_eq!(
        texts(&error.problems),
        [
            "proxy.toml:2:12: `coordinator_addr` is required with `topology = \"reborn\"`: set \
             the addresses of the coordinator, like `10.0.0.1:2181,10.0.0.2:2181`",
            "proxy.toml:2:12: `proxy_id` is required with `topology = \"reborn\"`: set a unique \
             name for this proxy",
        ]
    );
    check_warned(member(""), &[]);
    check_warned(member("coordinator_name = \"etcd\"\nproxy_addr = \"0.0.0.0:9000\""), &[]);
}

#[test]
fn a_proxy_id_is_a_valid_node_name() {
    for id in ["proxy_1", "10.0.0.1:9000", "größe", "..."] {
        let text =
            format!("topology = \"codis1\"\ncoordinator_addr = \"zk:1\"\nproxy_id = \"{id}\"");
        check_warned(load(&text), &[]);
    }
    for id in [".", "..", "a/b", "/", "a b", "a\\n"] {
        let text =
            format!("topology = \"codis1\"\ncoordinator_addr = \"zk:1\"\nproxy_id = \"{id}\"");
        let error = load(&text).expect_err(id).to_string();
        assert!(
            error.starts_with("proxy.toml:3:12: `proxy_id` is used as the name of a node"),
            "{error}"
        );
    }
}

#[test]
fn ipv6_addresses_are_refused() {
    check_refused(
        "host_proxy = \"[::1]:9000\"",
        "proxy.toml:4:14: `host_proxy` cannot be an IPv6 address with `topology = \"codis2\"`: \
         its tools do not support them",
    );
    for lines in [
        "proto_type = \"tcp\"\nproxy_addr = \"[::1]:9000\"",
        "admin_addr = \"[::1]:9001\"",
        "host_admin = \"[::1]:9001\"",
        "proto_type = \"tcp6\"\nproxy_addr = \"localhost:9000\"",
    ] {
        assert!(member(lines).is_err(), "{lines}");
    }
}

#[test]
fn a_state_dir_is_refused() {
    check_refused(
        "state_dir = \"/var/lib/keyway\"",
        "proxy.toml:4:13: `state_dir` cannot be used with `topology = \"codis2\"`: the slots come \
         from the coordinator",
    );
}

#[test]
fn lists_of_addresses_are_checked() {
    let form = "is not an address, use host:port, like `127.0.0.1:6379` or `[::1]:6379`";
    let list = |list: &str| load(&format!("jodis_name = \"zk\"\njodis_addr = \"{list}\""));
    for good in ["a:1", "a:1,b:2", "a:1, [::1]:2", "a", "a:1,"] {
        check_warned(list(good), &[]);
    }
    for (bad, shown) in [("a:x", "a:x"), (",", ","), ("a:1/x,b:2", "a:1/x")] {
        let error = list(bad).expect_err(bad).to_string();
        assert!(
            error.ends_with(&format!("`jodis_addr` cannot be used: `{shown}` {form}")),
            "{error}"
        );
    }
    assert!(load("coordinator_addr = \"zk1:x\"").is_err());
    assert!(member("dashboard_addr = \"d:x\"").is_err());
    check_warned(member("dashboard_addr = \"d:18087\""), &[]);
}

#[test]
fn time_limits_are_validated() {
    check_refused(
        "coordinator_session_timeout = \"999ms\"",
        "proxy.toml:4:31: `coordinator_session_timeout` must be at least 1s",
    );
    check_warned(member("coordinator_session_timeout = \"1s\""), &[]);
    check_warned(
        member("backend_recv_timeout = \"31s\""),
        &[
            "proxy.toml:4:24: `backend_recv_timeout` should be at most 30s: the dashboard removes a \
           proxy that has not confirmed a slot update by then",
        ],
    );
    check_warned(
        member("backend_recv_timeout = \"2s\""),
        &["proxy.toml:4:24: `migration_timeout` should be shorter than `backend_recv_timeout`, \
             which is 2s: otherwise the connection is closed before the source can reply"],
    );
    check_warned(load("backend_recv_timeout = \"31s\""), &[]);
}

#[test]
fn a_coordinator_without_a_topology_causes_a_warning() {
    let loaded = load("coordinator_addr = \"zk1:2181\"").unwrap();
    assert!(loaded.warnings[0].text.contains("set `topology` to `codis1`, `codis2` or `reborn`"));
}

#[test]
fn jodis_requires_a_coordinator_type_and_an_address() {
    let check = |text: &str, expected: &str| {
        let error = load(text).expect_err(text);
        assert_eq!(texts(&error.problems), [expected], "{text}");
    };
    check(
        "jodis_addr = \"zk1:2181\"",
        "proxy.toml:1:14: `jodis_name` is required with `jodis_addr`: `zookeeper` or `etcd`",
    );
    check(
        "jodis_addr = \"zk1:2181\"\njodis_name = \"filesystem\"",
        "proxy.toml:2:14: `jodis_name` cannot be `filesystem`: clients on other machines cannot \
         read local files, use `zookeeper` or `etcd`",
    );
    check(
        "jodis_addr = \"zk1:2181\"\njodis_name = \"consul\"",
        "proxy.toml:2:14: `jodis_name` must be `zookeeper` or `etcd`, not `consul`",
    );
    check(
        "jodis_addr = \"zk1:2181\"\njodis_name = \"etcd\"\njodis_timeout = \"1ms\"",
        "proxy.toml:3:17: `jodis_timeout` must be at least 1s",
    );
    for name in ["zookeeper", "ZK", "etcd"] {
        let loaded = load(&format!("jodis_addr = \"a:1\"\njodis_name = \"{name}\"")).unwrap();
        assert_eq!(loaded.config.jodis_name, name.to_lowercase());
        assert!(loaded.warnings.is_empty());
    }
    let warning = "proxy.toml:1:14: `jodis_name` has no effect: `jodis_addr` is empty, so the proxy \
                   does not register";
    check_warned(load("jodis_name = \"zookeeper\""), &[warning]);
}

#[test]
fn jodis_has_no_effect_with_a_coordinator_topology() {
    check_warned(
        member("jodis_name = \"zk\"\njodis_addr = \"zk1:2181\""),
        &["proxy.toml:5:14: `jodis_addr` has no effect with `topology = \"codis2\"`: clients \
             find the proxy in the coordinator of the product"],
    );
}

#[test]
fn compat_follows_the_topology_by_default() {
    let compat = |topology: &str, compat: &str| {
        let text = format!(
            "topology = \"{topology}\"\ncoordinator_addr = \"zk1:2181\"\nproxy_id = \"p1\"\n\
             compat = \"{compat}\""
        );
        load(&text).unwrap().config.compat
    };
    assert_eq!(compat("codis3", "auto"), Compat::Redis);
    assert_eq!(compat("codis1", "auto"), Compat::Codis1);
    assert_eq!(compat("codis2", "auto"), Compat::Codis2);
    assert_eq!(compat("reborn", "auto"), Compat::Reborn);
    assert_eq!(compat("codis1", "redis"), Compat::Redis);
    assert_eq!(compat("codis3", "reborn"), Compat::Reborn);
    assert_eq!(load("").unwrap().config.compat, Compat::Redis);
}
