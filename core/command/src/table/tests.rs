//! Tests of the command table: consistency of the data and the policies, and lookup by name.

use super::*;
use crate::policy::LocalCommand;
use crate::policy::TransactionCommand;
use crate::testing::table;

#[test]
fn data_and_policies_are_consistent() {
    let table = table();
    assert!(table.server_version().starts_with("7.0."));
    assert!(table.len() > 350, "{} commands", table.len());
    for (number, command) in table.commands().enumerate() {
        assert_eq!(command.id().index(), number);
        assert_eq!(table.get(command.id()).map(Command::name), Some(command.name()));
    }
}

#[test]
fn commands_are_found_ignoring_case() {
    let table = table();
    for command in table.commands() {
        for name in [command.name().to_owned(), command.name().to_uppercase()] {
            let found = table.lookup_full(name.as_bytes()).map(Command::id);
            assert_eq!(found, Some(command.id()), "{name}");
        }
    }
    assert_eq!(table.lookup(b"gEt").map(Command::name), Some("get"));
}

#[test]
fn similar_names_are_not_found() {
    let table = table();
    let names: [&[u8]; 9] = [
        b"",
        b"ge",
        b"gett",
        b"get\0",
        b"get ",
        b"config|get",
        b"georadiusbymember_ro_and_more",
        &[b'x'; 300],
        b"\xff\xfe",
    ];
    for name in names {
        assert!(table.lookup(name).is_none(), "{}", String::from_utf8_lossy(name));
    }
    for name in [&b"config|"[..], b"config|get|x", b"get|x", b"|get", b"nosuch|get"] {
        assert!(table.lookup_full(name).is_none(), "{}", String::from_utf8_lossy(name));
    }
}

#[test]
fn commands_that_change_the_connection_are_not_forwarded() {
    for command in table().commands() {
        let is_forwarded = match command.policy() {
            Policy::Keyed
            | Policy::EvalSha
            | Policy::KeyedUnlessBlocking
            | Policy::Sort
            | Policy::FanOut(_)
            | Policy::AnyBackend
            | Policy::NamedSlot
            | Policy::NamedBackend => true,
            // PUBLISH does not change the connection. Blocking commands have a connection of their own.
            Policy::Publish(_)
            | Policy::Blocking
            | Policy::Container
            | Policy::Local(_)
            | Policy::Operator(_)
            | Policy::Cluster(_)
            | Policy::ClusterSlot
            | Policy::ClusterDisabled
            | Policy::Refused(_) => false,
        };
        if !is_forwarded {
            continue;
        }
        let docs = data::parse(command.docs);
        let group = data::map_text(&docs, "group");
        let is_of_connection =
            matches!(group, Some("connection" | "transactions" | "pubsub" | "cluster"));
        assert!(!is_of_connection, "{}", command.name());
        let info = data::parse(command.info);
        let info = data::elements(&info).expect("an entry");
        let flags: Vec<&str> = data::texts(&info[2]).collect();
        // Libraries ask for the modules, which changes nothing.
        let is_admin = flags.contains(&"admin") && command.name() != "module|list";
        assert!(!is_admin && !flags.contains(&"pubsub"), "{}", command.name());
        let waits = flags.contains(&"blocking");
        assert!(!waits || command.policy() == Policy::KeyedUnlessBlocking, "{}", command.name());
    }
}

#[test]
fn random_replies_and_times_are_not_deterministic() {
    let table = table();
    let is_deterministic =
        |name: &str| table.lookup(name.as_bytes()).is_some_and(Command::is_deterministic);
    assert!(["get", "hgetall", "smembers", "zrange"].into_iter().all(is_deterministic));
    assert!(
        !["srandmember", "vrandmember", "pttl", "httl", "hscan"].into_iter().any(is_deterministic)
    );
}

#[test]
fn only_keyed_commands_have_keys() {
    for command in table().commands() {
        match command.policy() {
            Policy::Keyed
            | Policy::Blocking
            | Policy::EvalSha
            | Policy::KeyedUnlessBlocking
            | Policy::Sort
            | Policy::FanOut(_)
            | Policy::Local(LocalCommand::Transaction(TransactionCommand::Watch)) => {
                assert!(command.has_keys(), "{}", command.name());
            }
            Policy::AnyBackend
            | Policy::NamedSlot
            | Policy::NamedBackend
            | Policy::Local(_)
            | Policy::Publish(_)
            | Policy::Container => {
                assert!(!command.has_keys(), "{}", command.name());
            }
            Policy::Operator(_)
            | Policy::Cluster(_)
            | Policy::ClusterSlot
            | Policy::ClusterDisabled
            | Policy::Refused(_) => {}
        }
    }
}

#[test]
fn replicas_only_get_read_only_commands() {
    let table = table();
    for command in table.commands() {
        assert!(command.access() == Access::Write || command.is_readonly(), "{}", command.name());
        assert!(!(command.is_readonly() && command.is_write()), "{}", command.name());
    }
    let access = |name: &[u8]| table.lookup(name).map(Command::access);
    for name in [&b"get"[..], b"mget", b"zrange", b"eval_ro", b"sort_ro"] {
        assert_eq!(access(name), Some(Access::Read));
    }
    for name in ["set", "eval", "evalsha", "evalsha_ro", "fcall", "pfcount", "sort", "touch"] {
        assert_eq!(access(name.as_bytes()), Some(Access::Write));
    }
}

#[test]
fn arguments_with_secrets_are_hidden() {
    let table = table();
    let hides = |name: &[u8]| table.lookup_full(name).map(Command::hides_arguments);
    for name in [&b"auth"[..], b"hello", b"migrate", b"config|set", b"acl|setuser"] {
        assert_eq!(hides(name), Some(true), "{name:?}");
    }
    for name in [&b"get"[..], b"eval", b"config|get", b"client|setname"] {
        assert_eq!(hides(name), Some(false), "{name:?}");
    }
}

#[test]
fn a_container_is_supported_if_one_of_its_subcommands_is() {
    let table = table();
    let is_supported = |name: &[u8]| table.lookup(name).map(Command::is_supported);
    for name in [
        &b"client"[..],
        b"object",
        b"memory",
        b"config",
        b"xgroup",
        b"latency",
        b"script",
        b"slowlog",
        b"module",
        b"acl",
    ] {
        assert_eq!(is_supported(name), Some(true));
    }
    assert_eq!(is_supported(b"cluster"), Some(false));
}
