//! Tests of commands that servers describe.

use resp::request::RequestFramer;
use resp::request::RequestLimits;

use super::*;
use crate::testing::Request;

/// The entry of a command in the reply of Redis 6.2, with its flags and the range of its keys.
fn info(name: &str, arity: i64, flags: &[&str], range: [i64; 3]) -> Reply {
    let texts = |texts: &[&str]| {
        Reply::Array(texts.iter().map(|text| Reply::Simple((*text).to_owned())).collect())
    };
    let mut fields =
        vec![Reply::Bulk(name.as_bytes().to_vec()), Reply::Integer(arity), texts(flags)];
    fields.extend(range.map(Reply::Integer));
    fields.push(texts(&[]));
    Reply::Array(fields)
}

fn must_learn(table: &CommandTable, name: &[u8], now_ms: u64) -> bool {
    table.name_to_learn(&Request::new(&[name]).args(), now_ms).is_some()
}

#[track_caller]
fn check(table: &CommandTable, line: &str, expected: &str) {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let (mut frame, mut spans) = (Vec::new(), Vec::new());
    resp::encode::request(&mut frame, &words);
    RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
    let args = Args::new(&frame, &spans);
    let seen = match table.plan(&args).plan {
        Plan::Forward { slot, access } => {
            assert_eq!(slot, table.key_space().slot_of(table.request_keys(&args)[0]));
            format!("{access:?} {:?}", table.request_keys(&args).len())
        }
        Plan::Reject(rejection) => String::from_utf8(rejection.to_client()).unwrap(),
        other => format!("{other:?}"),
    };
    assert!(seen.starts_with(expected), "{line}: {seen}");
}

#[test]
fn commands_with_known_keys_are_forwarded() {
    let table = CommandTable::load().unwrap();
    check(&table, "JSON.SET k $ 1", "ERR unknown command 'JSON.SET'");
    assert!(must_learn(&table, b"json.set", 0));
    table.learn(b"JSON.SET", &Description::Found(info("json.set", -4, &["write"], [1, 1, 1])), 0);
    assert!(!must_learn(&table, b"Json.Set", 0));
    check(&table, "JSON.SET k $ 1", "Write 1");
    check(&table, "json.set k", "ERR wrong number of arguments for 'json.set' command");
    table.learn(b"m", &Description::Found(info("m", -2, &["readonly"], [1, -1, 1])), 0);
    check(&table, "M {a}1 {a}2", "Read 2");
    check(&table, "M a b", "CROSSSLOT");
}

#[test]
fn other_commands_are_refused() {
    let table = CommandTable::load().unwrap();
    table.learn(b"conn", &Description::Found(info("conn", -1, &["pubsub"], [1, 1, 1])), 0);
    check(&table, "CONN a", "ERR command 'conn' is not allowed through this proxy");
    table.learn(b"any", &Description::Found(info("any", -1, &["readonly"], [0, 0, 0])), 0);
    check(&table, "ANY a", "ERR command 'any' works only if one server has all slots");
    let computed = ["readonly", "module", "movablekeys"];
    table.learn(b"computed", &Description::Found(info("computed", -1, &computed, [1, 1, 1])), 0);
    check(&table, "COMPUTED a", "ERR command 'computed' works only if one server has all slots");
}

#[test]
fn unknown_names_are_asked_for_again_later() {
    let table = CommandTable::load().unwrap();
    table.learn(b"nosuch", &Description::Missing, 5);
    assert!(!must_learn(&table, b"nosuch", 10_004));
    assert!(must_learn(&table, b"nosuch", 10_005));
    for name in [&b""[..], b"config|get", b"a b", &[b'x'; 65]] {
        assert!(!must_learn(&table, name, 0));
    }
    let learned = LearnedCommands::default();
    for number in 0..5000 {
        learned.learn(format!("n{number}").as_bytes(), None, 0);
    }
    assert!(learned.len() <= NAMES_MAX);
}

#[test]
fn a_refusal_has_its_true_reason() {
    let table = CommandTable::load().unwrap().with_refused(["M.Drop"].into_iter());
    for (name, flag, reason) in [
        ("m.config", "admin", "it is for server administrators"),
        ("m.pop", "blocking", "it may change or block connections"),
        ("m.drop", "write", "disabled by the setting refused_commands"),
    ] {
        table.learn(name.as_bytes(), &Description::Found(info(name, 2, &[flag], [1, 1, 1])), 0);
        let expected = format!("ERR command '{name}' is not allowed through this proxy ({reason}");
        check(&table, &format!("{name} a"), &expected);
    }
}

#[test]
fn descriptions_with_too_few_keys_are_corrected() {
    let table = CommandTable::load().unwrap();
    let unnamed = "' works only if one server has all slots, because it uses keys that";
    for (line, expected) in [
        ("json.mget {a}1 {a}2 $", "Write 2"),
        ("json.mget a b $", "FanOut"),
        ("json.mset {a}1 $ 1 {a}2 $ 2", "Write 2"),
        ("json.mset a $ 1 b $ 2", "CROSSSLOT"),
        ("cms.merge {a} 2 {a}1 {a}2 WEIGHTS 1 2", "Write 3"),
        ("cms.merge {a} 2 {a}1 b", "CROSSSLOT"),
        ("tdigest.merge a 1 b", "CROSSSLOT"),
        ("ts.createrule a b AGGREGATION avg 1", "CROSSSLOT"),
        ("ts.deleterule a b", "CROSSSLOT"),
        ("ts.read block 0", "Write 1"),
        ("ts.read a 0 BLOCK 0 1", "ERR command 'ts.read' is not allowed"),
        ("ts.mrange - + FILTER a=b", &format!("ERR command 'ts.mrange{unnamed}")),
        ("ft.search index word", &format!("ERR command 'ft.search{unnamed}")),
        ("ft.sugget a prefix", "Write 1"),
    ] {
        let name = line.split(' ').next().unwrap();
        table.learn(name.as_bytes(), &Description::Found(info(name, -2, &[], [1, 1, 1])), 0);
        check(&table, line, expected);
    }
}

#[test]
fn a_newer_command_is_unknown_until_a_server_has_it() {
    let table = CommandTable::load().unwrap();
    let name = |line, now_ms| {
        table.name_to_learn(&Request::words(line).args(), now_ms).map(<[u8]>::to_vec)
    };
    assert_eq!(
        (name("GET k", 0), name("CLIENT ID", 0), name("CLIENT NOSUCH", 0)),
        (None, None, None)
    );
    assert_eq!(name("client CAPA x", 0).unwrap(), b"client|capa");
    check(&table, "CLIENT CAPA", "ERR unknown subcommand 'CAPA'");
    table.learn(b"digest", &Description::Missing, 0);
    check(&table, "DIGEST", "ERR unknown command 'DIGEST'");
    assert_eq!(table.lookup(b"digest").unwrap().only_key(2), None);
    assert_eq!((name("DIGEST k", 1), name("DIGEST k", UNKNOWN_MS).is_some()), (None, true));
    table.learn(b"digest", &Description::Unavailable, UNKNOWN_MS);
    check(&table, "DIGEST", "ERR wrong number of arguments");
    check(&table, "DIGEST k", "Read 1");
    assert_eq!(name("DIGEST k", 2 * UNKNOWN_MS), None);
}
