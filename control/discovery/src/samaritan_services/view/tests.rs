use samaritan::EndpointType;

use super::*;

fn named(added: &[&str], removed: &[&str]) -> wire::DependencyResponse {
    let services = |names: &[&str]| {
        names.iter().map(|name| wire::Service { name: (*name).to_owned() }).collect()
    };
    wire::DependencyResponse { added: services(added), removed: services(removed) }
}

fn address(port: u32) -> Option<wire::Address> {
    Some(wire::Address { ip: "10.0.0.1".to_owned(), port })
}

fn config(port: u32) -> wire::Config {
    let listener = Some(wire::Listener { address: address(port), connection_limit: 0 });
    wire::Config { listener, protocol: 3, ..wire::Config::default() }
}

fn endpoints(name: &str, added: &[u32], removed: &[u32]) -> wire::EndpointResponse {
    let endpoints = |ports: &[u32]| {
        ports.iter().map(|port| wire::Endpoint { address: address(*port), r#type: 0 }).collect()
    };
    wire::EndpointResponse {
        svc_name: name.to_owned(),
        added: endpoints(added),
        removed: endpoints(removed),
    }
}

/// The services with the ports of their servers.
fn ports(view: &View) -> Vec<(String, Vec<u16>)> {
    let ports = |service: &Service| service.endpoints.iter().map(|it| it.address.port).collect();
    view.services().into_iter().map(|(name, service)| (name, ports(&service))).collect()
}

/// A view with the complete services `a` and `b`.
fn two() -> View {
    let mut view = View::default();
    let (subscriptions, ignored) = view.depend(named(&["a", "b"], &[]));
    assert_eq!(
        (subscriptions.svc_names_subscribe, ignored.len()),
        (vec!["a".into(), "b".into()], 0)
    );
    for name in ["a", "b"] {
        assert_eq!(view.configure(name, &config(1)), Ok(()));
        assert_eq!(view.move_to(&endpoints(name, &[7000, 7001], &[])), Ok(()));
    }
    view
}

fn expect(view: &View, expected: &[(&str, &[u16])]) {
    let expected: Vec<_> =
        expected.iter().map(|(name, ports)| ((*name).to_owned(), ports.to_vec())).collect();
    assert_eq!(ports(view), expected);
}

#[test]
fn services_need_settings_and_servers() {
    let mut view = View::default();
    view.depend(named(&["a"], &[]));
    expect(&view, &[]);
    assert_eq!(view.configure("a", &config(1)), Ok(()));
    expect(&view, &[]);
    assert_eq!(view.move_to(&endpoints("a", &[7000], &[])), Ok(()));
    expect(&view, &[("a", &[7000])]);
    assert_eq!(view.move_to(&endpoints("a", &[7001], &[7000])), Ok(()));
    expect(&view, &[("a", &[7001])]);
    let (subscriptions, _) = view.depend(named(&[], &["a"]));
    assert_eq!(subscriptions.svc_names_unsubscribe, ["a"]);
    expect(&view, &[]);
}

#[test]
fn a_new_connection_removes_what_the_server_no_longer_names() {
    let mut view = two();
    view.begin();
    expect(&view, &[("a", &[7000, 7001]), ("b", &[7000, 7001])]);
    let (subscriptions, _) = view.depend(named(&["b"], &[]));
    assert_eq!(subscriptions.svc_names_subscribe, ["b"]);
    expect(&view, &[("a", &[7000, 7001]), ("b", &[7000, 7001])]);
    view.retire();
    expect(&view, &[("b", &[7000, 7001])]);
    // The first response contains all servers, the next one only changes.
    assert_eq!(view.move_to(&endpoints("b", &[7002], &[])), Ok(()));
    expect(&view, &[("b", &[7002])]);
    assert_eq!(view.move_to(&endpoints("b", &[7003], &[])), Ok(()));
    expect(&view, &[("b", &[7002, 7003])]);
}

#[test]
fn invalid_messages_change_nothing() {
    let mut view = two();
    for (invalid, error) in [
        (wire::Config::default(), Invalid::Empty),
        (wire::Config { protocol: 2, ..config(1) }, Invalid::Protocol),
        (wire::Config { listener: None, ..config(1) }, Invalid::Missing("listener")),
        (config(0), Invalid::Address("10.0.0.1:0".into())),
        (config(70_000), Invalid::Address("10.0.0.1:70000".into())),
        (
            wire::Config { lb_policy: 9, ..config(1) },
            Invalid::Value { field: "lb_policy", value: 9 },
        ),
        (
            wire::Config {
                connect_timeout: Some(wire::Duration { seconds: -1, nanos: 0 }),
                ..config(1)
            },
            Invalid::Value { field: "connect_timeout", value: -1 },
        ),
    ] {
        assert_eq!(view.configure("a", &invalid), Err(error));
    }
    assert!(view.move_to(&endpoints("a", &[0], &[])).is_err());
    assert_eq!(view.move_to(&endpoints("a", &[], &[7000, 7001])), Ok(()));
    // Unknown services are ignored.
    assert_eq!(view.configure("c", &config(1)), Ok(()));
    assert_eq!(view.move_to(&endpoints("c", &[1], &[])), Ok(()));
    expect(&view, &[("a", &[7000, 7001]), ("b", &[7000, 7001])]);
}

#[test]
fn the_number_of_services_is_limited() {
    let names: Vec<String> = (0..=SERVICES_MAX).map(|index| index.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut view = View::default();
    let (_, ignored) = view.depend(named(&names, &[]));
    assert_eq!(ignored, [SERVICES_MAX.to_string()]);
    let (_, ignored) = view.depend(named(&["", &"x".repeat(NAME_BYTES_MAX + 1)], &["0"]));
    assert_eq!(ignored.len(), 2);
}

#[test]
fn settings_have_the_defaults_of_the_file() {
    let mut view = two();
    let option = wire::RedisOption {
        read_strategy: 2,
        compression: Some(wire::Compression { enable: true, algorithm: 0, threshold: 9 }),
    };
    let given = wire::Config {
        connect_timeout: Some(wire::Duration { seconds: 0, nanos: 500_000_000 }),
        redis_option: Some(option),
        ..config(6379)
    };
    assert_eq!(view.configure("a", &given), Ok(()));
    let services = view.services();
    let config = &services["a"].config;
    assert_eq!((config.connect_timeout.as_millis(), config.idle_timeout.as_secs()), (500, 600));
    let option = config.redis_option.unwrap();
    assert_eq!(option.read_strategy, samaritan::ReadStrategy::Both);
    assert_eq!(option.compression.map(|it| (it.enable, it.threshold)), Some((true, 9)));
    assert_eq!(services["b"].endpoints[0].kind, EndpointType::Main);
}

#[test]
fn removed_servers_do_not_return_with_another_protocol() {
    let mut view = two();
    assert_eq!(view.configure("a", &wire::Config { protocol: 1, ..config(1) }), Ok(()));
    assert_eq!(view.move_to(&endpoints("a", &[], &[7000, 7001])), Ok(()));
    assert_eq!(view.configure("a", &config(1)), Ok(()));
    expect(&view, &[("b", &[7000, 7001])]);
}
