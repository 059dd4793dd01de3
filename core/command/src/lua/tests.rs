use routing::placement::{KeyText, ScriptAnalysis, ScriptReach};

use crate::CommandTable;

fn analysis(script: &str) -> ScriptAnalysis {
    CommandTable::load().unwrap().analyse_script(script.replace("R(", "redis.call(").as_bytes())
}

fn reach(script: &str) -> ScriptReach {
    analysis(script).reach
}

#[test]
fn calls_with_declared_keys_are_recognized() {
    for script in [
        "return 1",
        "#!lua flags=no-writes\nreturn R('get', KEYS[1]), 1e-3, .5, 0xff;",
        "if R('GET', KEYS[1]) == ARGV[1] then return R(\"del\",KEYS[1]) end",
        "for i = 1, #KEYS do server.pcall('set', KEYS[i], R('time')[1]) end return redis.status_reply('OK')",
        "-- redis has KEYS\n--[=[ ]] R( ]=] return R('set', KEYS[1], 'it\\'s redis, )', unpack(ARGV))",
        "local key, now = KEYS[1], ARGV[1]\nlocal jobs = R('zrange', key, now, -1) R('rpoplpush', key, KEYS[2])",
        "for i, key in ipairs(KEYS) do R('get', key) end for _, key in next, KEYS do R('del', key) end",
        "R('mset', KEYS[1], ARGV[1], KEYS[#KEYS], 'b') return R('del', unpack(KEYS))",
        "local key, other = unpack(KEYS) R('rename', key, other)",
        "local function bump(key, by) return R('incrby', key, by) end bump(KEYS[1], 1) bump(KEYS[2], ARGV[1])",
        "local function last() return KEYS[#KEYS], ARGV[1] end R('set', last())",
        "local call = redis.call local key = ARGV[1] and KEYS[1] or KEYS[2] call(ARGV[2] and 'get' or 'del', key)",
        "local old = {} for i = 1, #KEYS do table.insert(old, KEYS[i]) end R('del', unpack(old))",
        "local queue = {key = KEYS[1], name = ARGV[1]} function queue:push() R('rpush', self.key, self.name) end queue:push()",
        "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.log(1, key) end R('get', key)",
        "while #KEYS > 0 do R('del', table.remove(KEYS, 1)) end return cjson.encode(KEYS)",
        "local request = {'set', KEYS[1], ARGV[1]} return R(unpack(request))",
        "return pcall(redis.call, 'get', KEYS[1])",
        "local function all(...) R('del', ...) end all(KEYS[1], KEYS[2])",
    ] {
        assert_eq!(reach(script), ScriptReach::Declared, "{script}");
    }
}

#[test]
fn so_are_keys_with_a_known_beginning() {
    let total = || KeyText::Beginning(b"total:".into());
    let named = || vec![KeyText::Whole(b"all".into()), total()];
    for (script, texts) in [
        ("return R('get', KEYS[1] .. ':a')", vec![]),
        (
            "local base = KEYS[1] local time = base .. ':' .. tostring(ARGV[1]) R('del', base, time)",
            vec![KeyText::AfterFirstKey],
        ),
        ("R('incr', 'total:' .. ARGV[1]) R('del', 'all')", named()),
        ("R('incr', string.format('total:%s:%02d%%', ARGV[1], 1))", vec![total()]),
        (
            "local function name(id) return 'tot' .. '\\97l:' .. id end R('incr', name(1))",
            vec![total()],
        ),
    ] {
        assert_eq!(reach(script), ScriptReach::Prefixes(texts), "{script}");
    }
    for script in [
        "R(ARGV[1]) R('incr', 'total:' .. ARGV[1]) R('del', 'all')",
        "R('incr', table.concat({'total', ARGV[1]}, ':')) R('del', 'all')",
        "R('incr', ('total:' .. ARGV[1]):lower()) R('del', 'all')",
        "R('zunionstore', 'total:' .. ARGV[1], 1, KEYS[1], 'WEIGHTS', '1.5') R('del', 'all')",
        "R('georadius', KEYS[1], 0, 0, 1, 'km', 'STORE', 'total:' .. ARGV[1]) R('del', 'all')",
        "R('json.set', 'total:' .. ARGV[1], '$', 'text:' .. ARGV[2]) R('del', 'all')",
    ] {
        assert_eq!(reach(script), ScriptReach::Database(named()), "{script}");
    }
}

#[test]
fn everything_else_can_use_any_key() {
    for script in [
        "return R('del', KEYS[1], ARGV[1])",
        "return R('del', KEYS[1], unpack(ARGV))",
        "return R('mset', KEYS[1], unpack(ARGV))",
        "return R(ARGV[1], KEYS[1])",
        "return R('get', KEYS[2] .. ':a')",
        "return R('get', KEYS[1] .. ':{' .. ARGV[1] .. '}')",
        "return R('get', KEYS[1] .. 'a' == 'b' or ARGV[1])",
        "return R('get', KEYS[1]:sub(2))",
        "return R('get', tostring(KEYS[9]))",
        "return R('keys', KEYS[1])",
        "return R('randomkey')",
        "return R('sort_ro', KEYS[1], 'by', 'w*')",
        "return R('zunionstore', KEYS[1], unpack(ARGV))",
        "KEYS[1] = ARGV[1] return R('get', KEYS[1])",
        "KEYS = ARGV return R('get', KEYS[1])",
        "table.insert(KEYS, ARGV[1]) return R('del', unpack(KEYS))",
        "table.remove(KEYS, 1) return R('get', KEYS[1] .. ':a')",
        "local same = KEYS rawset(same, 1, 'a') return R('get', KEYS[1])",
        "for all in pairs({[KEYS] = true}) do all[1] = 'a' end return R('get', KEYS[1])",
        "local function change(...) arg[1][1] = 'a' end change(KEYS) return R('get', KEYS[1])",
        "local key = KEYS[1] if ARGV[1] then key = ARGV[1] end R('get', key)",
        "local key = KEYS[1] key, t[1] = ARGV[1], 2 R('get', key)",
        "local key = KEYS[1] and ARGV[1] R('get', key)",
        "local key = KEYS[1] local function f(key) R('get', key) end f(ARGV[1])",
        "local function f(key) R('get', key) end f(KEYS[1]) xpcall(f, f)",
        "string.gsub(ARGV[1], '%w+', function(key) R('del', key) end)",
        "local key = KEYS[1] for _, key in ipairs(ARGV) do R('get', key) end",
        "local key = KEYS[1] local a, key = f() R('get', key)",
        "local unpack = f return R('del', unpack(KEYS))",
        "table.insert = print return 1",
        "return pcall(pcall, redis.call, 'get', 'a')",
        "local function f(...) return pcall(...) end f(pcall, redis.call)",
        "local _, key = pcall(function() return KEYS[1] end) R('get', key)",
        "return redis['ca' .. 'll']('get', 'a')",
        "return _G['red' .. 'is'].call('get', 'a')",
        "return R('get', KEYS[1]) --[[",
    ] {
        assert!(matches!(reach(script), ScriptReach::Database(_)), "{script}");
    }
    for script in [
        "R('move', KEYS[1], 1)",
        "R('copy', KEYS[1], KEYS[2], 'db', 1)",
        "coroutine.wrap(redis.call)('select', 1)",
    ] {
        assert_eq!(reach(script), ScriptReach::Server(Vec::new()), "{script}");
    }
}

#[test]
fn the_summary_says_what_a_script_does() {
    for (script, summary) in [
        ("R('get', KEYS[1])\nR('incr', ARGV[1])", "gives INCR a key from ARGV (line 2)"),
        (
            "for _, key in ipairs(R('smembers', 'tag:' .. ARGV[1])) do\n\nR('del', key) end",
            "gives DEL a key that it has read from the server (line 3), and gives SMEMBERS a key that begins with `tag:` (line 1)",
        ),
        ("R('del', KEYS[1] .. ':log')", "gives DEL a key that begins with KEYS[1] (line 1)"),
        ("R(ARGV[1], KEYS[1])", "computes the name of a command (line 1)"),
    ] {
        assert_eq!(analysis(script).findings.summary, summary);
    }
}

#[test]
fn placeholders_and_the_words_of_a_computed_request_name_no_key() {
    for script in [
        "local queue = '' if ARGV[1] then queue = ARGV[1] end R('llen', queue .. ':active')",
        "local request = {'hmset', KEYS[1]} table.insert(request, 'field') R(unpack(request))",
    ] {
        assert_eq!(reach(script), ScriptReach::Database(Vec::new()), "{script}");
    }
}

#[test]
fn only_a_text_before_a_declared_key_keeps_its_hash_tag() {
    let script = "R('del', 'lock:' .. KEYS[1], 'seen:' .. KEYS[1], 'seen:' .. ARGV[1])";
    assert_eq!(analysis(script).findings.before_keys, [b"lock:"]);
}

#[test]
fn no_script_exhausts_the_stack_or_the_time() {
    for (start, repeated, end) in [
        ("return ", "(", "1"),
        ("return ", "f{", "1"),
        ("", "do ", ""),
        ("return ", "function() return ", "1"),
        ("return R('get', ARGV", "[1]", ")"),
        ("return R('get', ARGV[1]", "..1", ")"),
        ("local ", "a,", "a = unpack(KEYS)"),
        ("local a ", "a,", "a = unpack(KEYS)"),
        ("return function(", "a,", "a) end"),
        ("local t = {} ", "t = {t, f = function(a) return t.f(t, a) end} ", "R('get', t[1])"),
    ] {
        let script = [start, &repeated.repeat(60_000 / repeated.len()), end].concat();
        assert!(matches!(reach(&script), ScriptReach::Database(_)), "{repeated}");
    }
}
