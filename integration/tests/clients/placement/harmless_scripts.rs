//! A server executes invented scripts, and sees only the keys that the analysis of their texts has predicted.
//!
//! All their commands create their keys, so the keyspace shows what they have used.

#![cfg(test)]

use command::CommandTable;
use integration::RedisServer;
use integration::random::{Random, chaos_seed};
use integration::value::Value;
use routing::placement::{KeyText, ScriptReach};

const DECLARED: [&str; 3] = ["first", "second", "third"];

/// `E` stands for an expression, `T` for a table, `V` for a variable, and `S` for a statement.
const STATEMENTS: [&str; 24] = [
    "redis.call('incr', E)",
    "redis.call('incr', E)",
    "redis.pcall('mset', E, 1, E, 1)",
    "redis.pcall('mset', unpack(T))",
    "V = E",
    "V, V = E, E",
    "V, V = unpack(T)",
    "V, V = f(E, E)",
    "local V = E",
    "do local V = E S end",
    "if E then S else S end",
    "for _, V in ipairs(T) do if _ > 3 then break end S end",
    "for V in pairs({[E or 1] = 1}) do S end",
    "for i = 1, 2 do S S end",
    "repeat local V = E until V or true",
    "T[1] = E",
    "t.name = E",
    "table.insert(T, E)",
    "table.insert(T, 1, E)",
    "table.remove(T, 1)",
    "t = T",
    "f = function(V, V) S return E, E end",
    "f = function(...) local V, V = ... S return ... end",
    "pcall(function(V) S end, E)",
];

/// Most are declared keys, so that many scripts are harmless.
const EXPRESSIONS: [&str; 22] = [
    "KEYS[1]",
    "KEYS[2]",
    "KEYS[#KEYS]",
    "KEYS[3]",
    "V",
    "V",
    "V",
    "V",
    "T[1]",
    "T[2]",
    "t.name",
    "f(E, E)",
    "(E or E)",
    "(ARGV[1] and E)",
    "({name = E, other = ARGV[1]}).name",
    "(unpack(T))",
    "table.remove(T)",
    "ARGV[1]",
    "'text'",
    "E .. ':end'",
    "string.format('%s:%s', E, E)",
    "select(2, E, E)",
];

const TABLES: [&str; 6] = ["KEYS", "KEYS", "t", "t", "({E, E})", "ARGV"];

fn expand(form: &str, depth: usize, random: &mut Random) -> String {
    let mut text = String::new();
    let mut rest = form;
    while let Some(letter) = rest.chars().next() {
        let word_len = rest.bytes().take_while(u8::is_ascii_uppercase).count().max(1);
        let (word, later) = rest.split_at(word_len);
        // The first forms of each list have no parts that could nest.
        let mut pick = |forms: &[&str], flat: usize| {
            let form = *random.pick(if depth > 2 { &forms[..flat] } else { forms });
            expand(form, depth + 1, random)
        };
        text += &match (word_len, letter) {
            (1, 'S') => format!("do {} end", pick(&STATEMENTS, 2)),
            (1, 'E') => pick(&EXPRESSIONS, 8),
            (1, 'T') => pick(&TABLES, 4),
            (1, 'V') => pick(&["a", "b", "c"], 3),
            _ => word.to_owned(),
        };
        rest = later;
    }
    text
}

fn invent(random: &mut Random) -> String {
    let start = "local a, b, c = KEYS[1], KEYS[2] local t = {KEYS[2]} local function f(...) return ... end ";
    start.to_owned() + &expand("S S S redis.call('incr', E)", 0, random)
}

fn is_predicted(key: &[u8], reach: &ScriptReach) -> bool {
    let fits = |text: &KeyText| match text {
        KeyText::Whole(name) => key == name,
        KeyText::Beginning(beginning) => key.starts_with(beginning),
        KeyText::AfterFirstKey => false,
    };
    DECLARED.iter().any(|declared| declared.as_bytes() == key)
        || matches!(reach, ScriptReach::Prefixes(texts)
            if key.starts_with(DECLARED[0].as_bytes()) || texts.iter().any(fits))
}

#[test]
fn scripts_only_use_the_keys_that_their_analysis_permits() {
    let server = RedisServer::start();
    let mut client = server.client();
    let table = CommandTable::load().unwrap();
    let random = &mut Random::new(chaos_seed());
    let mut harmless_with_keys = 0;
    for _ in 0..4000 {
        let script = invent(random);
        let reach = table.analyse_script(script.as_bytes()).reach;
        if !matches!(reach, ScriptReach::Declared | ScriptReach::Prefixes(_)) {
            continue;
        }
        let reply =
            client.text(&[&["EVAL", &script, "3"], &DECLARED[..], &["argument", "more"]].concat());
        assert!(!reply.contains("Error compiling"), "{script}\n{reply}");
        let Value::Array(keys) = Value::read(&client.command(&["KEYS", "*"])) else {
            panic!("KEYS returns a list");
        };
        for key in &keys {
            let Value::Bulk(Some(key)) = key else { panic!("a key is a string") };
            assert!(is_predicted(key, &reach), "{script}\n{reach:?}: {}", key.escape_ascii());
        }
        harmless_with_keys += usize::from(reach == ScriptReach::Declared && !keys.is_empty());
        client.command(&["FLUSHALL"]);
    }
    assert!(harmless_with_keys > 400, "only {harmless_with_keys} harmless scripts have used a key");
}
