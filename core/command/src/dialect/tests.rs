use std::collections::BTreeSet;

use super::*;
use crate::CommandRules;
use crate::CommandTable;
use crate::Plan;
use crate::testing::Request;
use crate::testing::table;

const EARLIER: [Dialect; 3] = [Dialect::Codis2, Dialect::Codis1, Dialect::Reborn];

/// Commands of Codis servers that Keyway does not support in any dialect.
const UNKNOWN: [&str; 9] = [
    "debug|object",
    "debug|segfault",
    "slotscheck",
    "slotsdel",
    "slotsmgrt",
    "slotsmgrtone",
    "slotsmgrtslot",
    "slotsmgrttagone",
    "slotsmgrttagslot",
];

fn speaking(dialect: Dialect) -> CommandTable {
    let table = CommandTable::load().expect("the embedded data is valid");
    table.with_rules(CommandRules { dialect, ..CommandRules::default() })
}

/// Returns the error reply of a dialect to a request.
fn refusal(table: &CommandTable, line: &str) -> String {
    let request = Request::words(line);
    match table.plan(&request.args()).plan {
        Plan::Reject(rejection) => {
            let mut out = Vec::new();
            rejection.encode_in(table.dialect(), &request.args(), &mut out);
            String::from_utf8(out).expect("a text")
        }
        other => panic!("`{line}` is not refused but {other:?}"),
    }
}

#[test]
fn all_forbidden_names_are_commands() {
    let mut unknown = BTreeSet::new();
    for dialect in EARLIER {
        for name in dialect.forbidden() {
            if table().lookup_full(name.as_bytes()).is_none() {
                unknown.insert(name);
            }
        }
    }
    assert_eq!(unknown.into_iter().collect::<Vec<_>>(), UNKNOWN);
}

#[test]
fn a_dialect_refuses_its_forbidden_commands_and_those_of_the_proxy() {
    for dialect in EARLIER {
        let speaking = speaking(dialect);
        for (command, ours) in speaking.commands().zip(table().commands()) {
            assert!(ours.is_supported() || !command.is_supported(), "{}", command.name());
            if ours.policy() != command.policy() {
                assert_eq!(command.policy(), Policy::Refused(RefusalReason::Dialect));
            }
        }
        for name in dialect.forbidden() {
            let line = name.to_uppercase().replace('|', " ");
            let refused = refusal(&speaking, &line);
            assert!(refused.contains("not allowed"), "{line}: {refused}");
            // With a valid number of arguments, only the policy can refuse it.
            if let Some(command) = speaking.lookup_full(name.as_bytes()) {
                assert!(!command.is_supported(), "{name}");
            }
        }
    }
}

#[test]
fn the_dialects_of_redis_codis_3_and_samaritan_forbid_nothing_more() {
    for dialect in [Dialect::Redis, Dialect::Codis3, Dialect::Samaritan] {
        let speaking = speaking(dialect);
        let is_same = speaking
            .commands()
            .zip(table().commands())
            .all(|(a, b)| a.policy() == b.policy() && a.is_supported() == b.is_supported());
        assert!(is_same, "{dialect:?}");
    }
}

#[test]
fn servers_are_not_asked_about_forbidden_commands() {
    for (dialect, is_asked) in
        [(Dialect::Codis1, false), (Dialect::Codis2, false), (Dialect::Codis3, true)]
    {
        assert_eq!(
            speaking(dialect).name_to_learn(&Request::words("SlotsDel").args(), 0).is_some(),
            is_asked,
            "{dialect:?}"
        );
        assert!(speaking(dialect).name_to_learn(&Request::words("json.set").args(), 0).is_some());
    }
}

#[test]
fn refused_commands_get_the_error_text_of_the_dialect() {
    let tables = [Dialect::Codis1, Dialect::Codis2, Dialect::Codis3, Dialect::Reborn].map(speaking);
    let check = |dialect, line: &str, expected: &str| {
        let table = tables.iter().find(|table| table.dialect() == dialect).unwrap();
        assert_eq!(refusal(table, line), expected, "{dialect:?}: {line}");
    };
    for (line, name) in [
        ("keys *", "KEYS"),
        ("KEYS", "KEYS"),
        ("Rename a b", "RENAME"),
        ("config set a b", "CONFIG"),
        ("psubscribe a", "PSUBSCRIBE"),
        ("publish a b", "PUBLISH"),
        ("object encoding a", "OBJECT"),
        ("object", "OBJECT"),
        ("script load x", "SCRIPT"),
        ("client kill x", "CLIENT"),
        ("client list", "CLIENT"),
        ("slotsmgrttagone h 1 2 k", "SLOTSMGRTTAGONE"),
        ("slotsinfo 0 1", "SLOTSINFO"),
        ("time", "TIME"),
        ("slowlog get", "SLOWLOG"),
        ("debug object a", "DEBUG"),
        // Refused by Keyway in all dialects.
        ("psync a 1", "PSYNC"),
        ("replconf a", "REPLCONF"),
        ("acl list", "ACL"),
        ("migrate h 1 k 0 1", "MIGRATE"),
    ] {
        check(Dialect::Reborn, line, &format!("-{name} not allowed\r\n"));
        for dialect in [Dialect::Codis1, Dialect::Codis2] {
            check(dialect, line, &format!("-ERR command '{name}' is not allowed\r\n"));
        }
    }
    for dialect in [Dialect::Codis1, Dialect::Reborn] {
        assert!(refusal(&speaking(dialect), "sort k").contains("not allowed"));
    }
    assert!(refusal(&speaking(Dialect::Codis2), "restore k 0 x").contains("not allowed"));
    let text = "-ERR handle request, command 'SHUTDOWN' is not allowed\r\n";
    check(Dialect::Codis3, "shutdown", text);
}

#[test]
fn refused_requests_get_the_error_texts_of_samaritan() {
    let rules = CommandRules {
        dialect: Dialect::Samaritan,
        compresses_values: true,
        ..CommandRules::default()
    };
    let table = CommandTable::load().expect("the embedded data is valid").with_rules(rules);
    for (line, expected) in [
        ("NoSuch a", "ERR unsupported command 'NoSuch'"),
        ("shutdown", "ERR unsupported command 'shutdown'"),
        ("append a b", "ERR command 'append' is disabled in compress mode"),
        ("set a b IFEQ c", "ERR command 'set' is disabled in compress mode"),
        ("get", "invalid request"),
        ("mset a 1 b", "invalid request"),
        ("get a b", "ERR wrong number of arguments for 'get' command"),
        ("sunion a b", "CROSSSLOT Keys in request don't hash to the same slot"),
    ] {
        assert_eq!(refusal(&table, line), format!("-{expected}\r\n"), "{line}");
    }
}

#[test]
fn other_commands_are_handled_as_without_a_dialect() {
    let is_served = |dialect, line: &str| {
        let request = Request::words(line);
        !matches!(speaking(dialect).plan(&request.args()).plan, Plan::Reject(_))
    };
    for line in ["get a", "client setname x", "client getname", "eval x 1 a", "restore k 0 x"] {
        assert!(is_served(Dialect::Codis1, line) && is_served(Dialect::Reborn, line), "{line}");
    }
    for line in ["get a", "sort k", "eval x 1 a", "command", "info", "mset a 1 b 2"] {
        assert!(is_served(Dialect::Codis2, line), "{line}");
    }
    let codis2 = speaking(Dialect::Codis2);
    let arity = |name: &str| format!("-ERR wrong number of arguments for '{name}' command\r\n");
    assert_eq!(refusal(&codis2, "get"), arity("get"));
    assert_eq!(refusal(&codis2, "select"), arity("SELECT"));
    assert_eq!(refusal(&codis2, "mset a 1 b"), arity("MSET"));
    assert_eq!(refusal(&codis2, "mset a"), arity("mset"));
    assert_eq!(
        refusal(&codis2, "nosuch"),
        "-ERR unknown command 'nosuch', with args beginning with: \r\n"
    );
}

#[test]
fn line_breaks_in_a_name_do_not_end_the_error_reply() {
    let reborn = speaking(Dialect::Reborn);
    let request = Request::new(&["keys\r\nx", "a"]);
    let Plan::Reject(rejection) = reborn.plan(&request.args()).plan else { panic!("refused") };
    let mut out = Vec::new();
    rejection.encode_in(Dialect::Reborn, &request.args(), &mut out);
    assert_eq!(out.iter().filter(|byte| **byte == b'\n').count(), 1);
}
