//! Tests of planning requests.

use proptest::prelude::*;
use routing::slot_of;

use super::*;
use crate::CommandRules;
use crate::CommandTable;
use crate::policy::ClientCommand;
use crate::policy::FanOutKind;
use crate::testing::Request;
use crate::testing::plan;
use crate::testing::rejection;
use crate::testing::table;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

fn forward(key: &str, access: Access) -> Plan {
    Plan::Forward { slot: slot_of(key.as_bytes()), access }
}

fn keyless(access: Access) -> Plan {
    Plan::Forward { slot: KEYLESS_SLOT, access }
}

#[test]
fn keyed_requests_go_to_the_slot_of_their_keys() {
    let cases = [
        ("GET k", "k", Access::Read),
        ("set k v", "k", Access::Write),
        ("RENAME {u}a {u}b", "u", Access::Write),
        ("msetnx {u}a 1 {u}b 2", "u", Access::Write),
        ("EVAL script 2 {u}a {u}b other", "u", Access::Write),
        ("zunionstore {u}d 2 {u}a {u}b", "u", Access::Write),
        ("OBJECT ENCODING k", "k", Access::Read),
        ("memory usage k", "k", Access::Read),
        ("xgroup create k g $", "k", Access::Write),
        ("XREAD COUNT 1 STREAMS {u}a {u}b 0 0", "u", Access::Read),
        ("xreadgroup GROUP g c STREAMS k >", "k", Access::Write),
        ("MOVE k 3", "k", Access::Write),
        ("pfmerge k", "k", Access::Write),
        ("mget k", "k", Access::Read),
        ("mget {u}a {u}b", "u", Access::Read),
        ("del {u}a {u}b", "u", Access::Write),
        ("mset {u}a 1 {u}b 2", "u", Access::Write),
    ];
    for (line, key, access) in cases {
        assert_eq!(plan(line), forward(key, access), "{line}");
    }
}

#[test]
fn requests_without_keys_go_to_one_backend() {
    assert_eq!(plan("EVAL script 0"), keyless(Access::Write));
    assert_eq!(plan("eval_ro script 0 arg"), keyless(Access::Read));
    assert_eq!(plan("OBJECT HELP"), keyless(Access::Write));
    assert_eq!(plan("xinfo help"), keyless(Access::Write));
}

#[test]
fn invalid_requests_are_forwarded_to_get_the_error_text_of_redis() {
    for line in ["EVAL script x k", "EVAL script -1", "sintercard 9 k", "xread COUNT 1 STREAMS k"] {
        assert!(matches!(plan(line), Plan::Forward { .. }), "{line}");
    }
}

#[test]
fn keys_in_several_slots_are_refused_if_the_command_cannot_be_split() {
    let lines = [
        "rename a b",
        "msetnx a 1 b 2",
        "sinterstore {u}d {u}a b",
        "eval script 2 a b",
        "georadius {u}k 1 2 3 km STORE {u}a STORE b",
        "xread STREAMS a b 0 0",
        "pfmerge a b",
        "lmpop 2 a b LEFT",
    ];
    for line in lines {
        assert_eq!(rejection(line), CROSS_SLOT, "{line}");
    }
}

#[test]
fn commands_with_keys_in_several_slots_are_split() {
    let cases = [
        ("mget a b a", FanOutKind::Mget, 3),
        ("MSET a 1 b 2", FanOutKind::Mset, 2),
        ("del a b", FanOutKind::Del, 2),
        ("unlink a b", FanOutKind::Unlink, 2),
        ("exists a b", FanOutKind::Exists, 2),
        ("touch a b c d", FanOutKind::Touch, 4),
    ];
    for (line, kind, keys) in cases {
        let Plan::FanOut(request) = plan(line) else { panic!("{line}") };
        assert_eq!(request.kind(), Some(kind));
        assert_eq!(request.slots().count(), keys);
        assert_eq!(request.slots().next(), Some(slot_of(b"a")));
    }
}

#[test]
fn checks_run_in_the_same_order_as_in_redis() {
    let cases = [
        ("nosuch a", "ERR unknown command 'nosuch', with args beginning with: 'a' "),
        ("get", "ERR wrong number of arguments for 'get' command"),
        ("GET a b", "ERR wrong number of arguments for 'get' command"),
        ("mset a 1 b", "ERR wrong number of arguments for 'mset' command"),
        ("multi now", "ERR wrong number of arguments for 'multi' command"),
        ("shutdown a b c d e f", "ERR command 'shutdown' is not allowed through this proxy"),
        ("config", "ERR wrong number of arguments for 'config' command"),
        ("CONFIG GET", "ERR wrong number of arguments for 'config|get' command"),
        ("config nosuch x", "ERR unknown subcommand 'nosuch'. Try CONFIG HELP."),
        ("cluster", "ERR wrong number of arguments for 'cluster' command"),
        ("cluster info", "ERR This instance has cluster support disabled"),
        ("readonly", "ERR This instance has cluster support disabled"),
        ("slaveof no one", "ERR command 'slaveof' is not allowed through this proxy (it applies"),
    ];
    for (line, expected) in cases {
        let text = rejection(line);
        assert!(text.starts_with(expected), "{line}: {text}");
    }
}

#[test]
fn codis_commands_are_sent_to_the_given_slot_or_backend() {
    let slot = SlotId::new(1023).expect("the last slot");
    let to_primary = Plan::Forward { slot, access: Access::Write };
    assert_eq!(plan("slotsscan 1023 0"), to_primary);
    assert_eq!(plan("SLOTSSCAN 1023 0 COUNT 10"), to_primary);
    assert_eq!(plan("slotsinfo 127.0.0.1:6379"), Plan::NamedBackend);
    for (line, expected) in [
        ("slotsscan 1024 0", "ERR parse slotnum '1024' failed, out of range"),
        ("slotsscan 1", "ERR wrong number of arguments for 'slotsscan' command"),
        ("slotsinfo", "ERR wrong number of arguments for 'slotsinfo' command"),
        ("slotsinfo a b", "ERR wrong number of arguments for 'slotsinfo' command"),
    ] {
        assert_eq!(rejection(line), expected);
    }
}

#[test]
fn slotsrestore_writes_to_all_of_its_keys() {
    let slot = slot_of(b"{t}a");
    let to_primary = Plan::Forward { slot, access: Access::Write };
    assert_eq!(plan("SLOTSRESTORE {t}a 0 value"), to_primary);
    assert_eq!(plan("SLOTSRESTORE {t}a 0 b {t}c 0 d"), to_primary);
    assert!(rejection("SLOTSRESTORE a 0 value b 0 value").starts_with("CROSSSLOT"));
    assert!(rejection("SLOTSRESTORE a 0").starts_with("ERR wrong number of arguments"));
}

#[test]
fn codis_dialects_allow_keys_in_several_slots_of_one_server() {
    let rules = CommandRules { dialect: crate::Dialect::Codis3, ..CommandRules::default() };
    let codis = CommandTable::load().unwrap().with_rules(rules);
    let slots = |line: &str| {
        let request = Request::words(line);
        match codis.plan(&request.args()).plan {
            Plan::FanOut(keys) => {
                assert_eq!(keys.kind(), None, "{line}");
                keys.slots().collect::<Vec<_>>()
            }
            other => panic!("{line}: {other:?}"),
        }
    };
    assert_eq!(slots("sunion a foo"), [slot_of(b"a"), slot_of(b"foo")]);
    assert_eq!(slots("eval script 2 a foo bar"), [slot_of(b"a"), slot_of(b"foo")]);
    assert_eq!(slots("sort a by weight_*").len(), routing::SLOTS);
    assert_eq!(slots("sort a by weight_* store foo").len(), routing::SLOTS);
}

#[test]
fn local_commands_are_distinguished() {
    let cases = [
        ("PING", LocalCommand::Ping),
        ("hello 3", LocalCommand::Hello),
        ("COMMAND", LocalCommand::Command),
        ("command count", LocalCommand::Command),
        ("config get maxmemory", LocalCommand::ConfigGet),
        ("CLIENT SetName x", LocalCommand::Client(ClientCommand::SetName)),
        ("client setinfo LIB-NAME x", LocalCommand::Client(ClientCommand::SetInfo)),
        ("client no-touch ON", LocalCommand::Client(ClientCommand::NoEvict)),
    ];
    for (line, expected) in cases {
        assert_eq!(plan(line), Plan::Local(expected), "{line}");
    }
}

#[test]
fn refused_requests_have_a_command() {
    let table = table();
    let name = |line: &str| {
        let request = Request::words(line);
        table.plan(&request.args()).command.map(|command| command.name().to_owned())
    };
    assert_eq!(name("get").as_deref(), Some("get"));
    assert_eq!(name("config set a b").as_deref(), Some("config|set"));
    assert_eq!(name("nosuch"), None);
    assert_eq!(name("config nosuch"), None);
}

#[test]
fn a_request_without_a_name_is_unknown() {
    let planned = table().plan(&Args::new(b"", &[]));
    assert!(planned.command.is_none());
    assert!(matches!(planned.plan, Plan::Reject(Rejection::UnknownCommand { .. })));
}

#[test]
fn request_keys_contain_no_duplicates_and_no_values() {
    let keys = |line: &str| {
        let request = Request::words(line);
        let keys = table().request_keys(&request.args());
        keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect::<Vec<_>>()
    };
    assert_eq!(keys("SET k v"), ["k"]);
    assert_eq!(keys("MSET {t}a {t}b {t}c v {t}a w"), ["{t}a", "{t}c"]);
    assert_eq!(keys("EVAL script 2 {t}a {t}b value"), ["{t}a", "{t}b"]);
    assert_eq!(keys("eval script 0 value"), Vec::<String>::new());
    assert_eq!(keys("ZUNIONSTORE {t}d 2 {t}a {t}b WEIGHTS 1 2"), ["{t}d", "{t}a", "{t}b"]);
    assert_eq!(keys("OBJECT ENCODING k"), ["k"]);
    assert_eq!(keys("XREAD COUNT 1 STREAMS {t}a {t}b 0 0"), ["{t}a", "{t}b"]);
    assert_eq!(keys("PFMERGE k"), ["k"]);
    assert_eq!(keys("PUBLISH channel message"), Vec::<String>::new());
    assert_eq!(keys("NOSUCH k"), Vec::<String>::new());
}

proptest! {
    #[test]
    fn random_requests_do_not_cause_a_panic(
        name in prop::collection::vec(any::<u8>(), 0..30),
        args in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..12), 0..12),
    ) {
        let mut words = vec![name];
        words.extend(args);
        let request = Request::new(&words);
        let planned = table().plan(&request.args());
        if let Plan::Reject(rejection) = planned.plan {
            let text = rejection.to_client();
            prop_assert!(!text.iter().any(|byte| matches!(byte, b'\r' | b'\n')));
        }
    }

    #[test]
    fn random_arguments_do_not_cause_a_panic(
        number in any::<prop::sample::Index>(),
        args in prop::collection::vec("[a-cA-Z0-9*{}#]{0,7}|STORE|STREAMS|BY|GET|BLOCK", 0..10),
    ) {
        let table = table();
        let command = table.commands().nth(number.index(table.len())).expect("an index within");
        let mut words: Vec<String> = command.name().split('|').map(str::to_owned).collect();
        words.extend(args);
        let request = Request::new(&words);
        let planned = table.plan(&request.args());
        if let (Some(planned_command), Plan::Forward { .. }) = (planned.command, &planned.plan) {
            prop_assert!(planned_command.is_supported());
        }
    }
}

#[test]
fn slots_are_those_of_the_key_space() {
    let rules = CommandRules { key_space: KeySpace::Cluster, ..CommandRules::default() };
    let table = CommandTable::load().unwrap().with_rules(rules);
    let plan = |line: &str| table.plan(&Request::words(line).args()).plan;
    let slot = KeySpace::Cluster.slot(12182);
    assert_eq!(plan("get foo"), Plan::Forward { slot: slot.unwrap(), access: Access::Read });
    let Plan::FanOut(request) = plan("mget foo hello") else { panic!("not split") };
    assert!(request.slots().map(SlotId::number).eq([12182, 866]));
    // With an empty tag, the whole key is hashed, so the pattern may read keys of any slot.
    assert!(matches!(plan("sort k by {}w_*"), Plan::Reject(Rejection::SortBy)));
}

#[test]
fn placement_rules_decide_the_slots_of_all_kinds_of_requests() {
    let rules = routing::placement::RuleSet::parse(["rq:*", "*@2"]).unwrap();
    let placement = routing::placement::Placement::new(KeySpace::Codis, &rules.rules);
    let table = CommandTable::load().unwrap();
    let plan = |line| table.plan_in(&Request::words(line).args(), placement.of(0_u32)).plan;
    let slot = slot_of(b"rq:");
    for line in
        ["RENAME rq:a rq:b", "MSET rq:a 1 rq:b 2", "SORT rq:a BY rq:w:* STORE rq:b", "MOVE rq:a 2"]
    {
        assert_eq!(plan(line), Plan::Forward { slot, access: Access::Write }, "{line}");
    }
    assert_eq!(plan("SPUBLISH rq:a x"), Plan::Publish { slot, kind: TopicKind::SlotChannel });
    for line in ["RENAME rq:a b", "MOVE a 2", "COPY a a REPLACE DB 2"] {
        assert_eq!(plan(line), Plan::Reject(Rejection::CrossSlot), "{line}");
    }
    assert_eq!(plan("SORT rq:a BY r*"), Plan::Reject(Rejection::SortBy));
}
