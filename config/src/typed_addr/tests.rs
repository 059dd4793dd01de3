use proptest::prelude::*;

use super::*;

#[test]
fn addresses_are_completed() {
    for (text, expected) in [
        ("cache-1.internal:7000", "cache-1.internal:7000"),
        ("cache-1", "cache-1:6379"),
        ("10.0.0.1", "10.0.0.1:6379"),
        (" \"10.0.0.1:7000\"\r", "10.0.0.1:7000"),
        (":7000", "127.0.0.1:7000"),
        ("redis://cache:7000", "cache:7000"),
        ("VALKEY://cache/", "cache:6379"),
        ("tcp://cache:7000", "cache:7000"),
        ("[::1]", "[::1]:6379"),
        ("::1", "[::1]:6379"),
        ("2001:db8::1", "[2001:db8::1]:6379"),
        ("::1:24042", "[::1]:24042"),
    ] {
        assert_eq!(Peer::SERVER.addr(text).as_deref(), Ok(expected), "{text}");
    }
    assert_eq!(Peer::DASHBOARD.addr("http://admin/").as_deref(), Ok("admin:18080"));
}

#[test]
fn errors_name_the_cause() {
    for (text, expected) in [
        ("6379", "`6379` is only a port, write `127.0.0.1:6379` or `HOST:6379`"),
        ("::1:6379", "write `[::1]:6379` if 6379 is the port, or `[::1:6379]` if"),
        ("10.0.0.1.6379", "`10.0.0.1.6379` is not an address"),
        ("cache:70000", "`cache:70000` is not an address"),
        ("cache:0", "has port 0"),
        ("cache:", "`cache:` is not an address"),
        ("", "`` is not an address"),
        ("redis://cache:1/2", "`cache:1/2` is not an address"),
        ("http://cache", "`http://` is not supported here"),
        ("redis://:secret@cache", "cannot contain a user or a password"),
    ] {
        let error = Peer::SERVER.addr(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
    }
}

#[test]
fn only_an_empty_host_or_a_star_listens_on_all_interfaces() {
    for (text, expected) in [
        (":7000", "0.0.0.0:7000"),
        ("*:7000", "0.0.0.0:7000"),
        ("7000", "127.0.0.1:7000"),
        ("localhost", "localhost:19000"),
        ("::", "[::]:19000"),
        (":::7000", "[::]:7000"),
        ("127.0.0.1:0", "127.0.0.1:0"),
    ] {
        assert_eq!(Peer::PROXY.listen_addr(text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn the_addresses_of_a_coordinator_are_a_list() {
    let check = |peer: Peer, text: &str, expected: Option<&str>| {
        assert_eq!(peer.addrs(text).ok().as_deref(), expected, "{text}");
    };
    check(Peer::ZOOKEEPER, "a:1, b; c,", Some("a:1,b:2181,c:2181"));
    check(Peer::ZOOKEEPER, "zk://a,b:2/shop/codis", Some("a:2181,b:2/shop/codis"));
    check(Peer::ETCD, "[\"http://a:1/\", \"b\"]", Some("a:1,b:2379"));
    check(Peer::ETCD, "a:1/root", None);
    check(Peer::ETCD, " , ", None);
}

proptest! {
    #[test]
    fn a_result_is_valid_and_does_not_change_again(text in "[ab0-9:./\\[\\]* ]{0,16}|.{0,8}") {
        if let Ok(addr) = Peer::SERVER.addr(&text) {
            prop_assert!(addr::check_connectable(&addr).is_ok());
            prop_assert_eq!(Peer::SERVER.addr(&addr), Ok(addr));
        }
        let _ = (Peer::PROXY.listen_addr(&text), Peer::ZOOKEEPER.addrs(&text));
    }
}

#[test]
fn a_server_may_have_tls_or_a_unix_socket() {
    assert_eq!(Peer::server("rediss://cache").unwrap(), "rediss://cache:6379");
    assert_eq!(Peer::server("/run/redis.sock").unwrap(), "/run/redis.sock");
}
