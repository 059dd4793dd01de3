//! Rejected requests never reach a server. The error text is that of Redis if Redis rejects them,
//! too.

use std::collections::BTreeSet;

use command::{Command, Policy};

use crate::relation::values;
use crate::script::{self, Request};
use crate::servers::{Servers, cases, check_none, difference, is_redis7, shown};
use crate::{called, has_command, is_forwarded, is_of_codis, table};

const CROSSSLOT: &[u8] = b"-CROSSSLOT Keys in request don't hash to the same slot: see `keyway \
                           admin placement suggest`\r\n";

/// Commands with several keys that are not split.
const MULTI_KEY_COMMANDS: &str = "bitop blmove blmpop blpop brpoplpush bzmpop bzpopmin copy eval eval_ro evalsha evalsha_ro fcall fcall_ro \
    georadius georadiusbymember geosearchstore lcs lmove lmpop msetnx pfcount pfmerge rename \
    renamenx rpoplpush sdiff sdiffstore sinter sintercard sinterstore smove sort sunion \
    sunionstore xread xreadgroup zdiff zdiffstore zinter zintercard zinterstore zmpop \
    zrangestore zunion zunionstore";

/// Returns a request with this number of arguments, including the command name.
fn request_of(command: &Command, arguments: usize) -> Request {
    let mut request: Request =
        command.name().split('|').map(|part| part.to_ascii_uppercase().into_bytes()).collect();
    request.resize(arguments.max(request.len()), b"argument".to_vec());
    request
}

/// Returns the minimum number of arguments of a command.
fn arguments_min(command: &Command) -> usize {
    command.arity().unsigned_abs() as usize
}

/// Returns whether the proxy only has the command if the single server has it.
pub(crate) fn is_known_to_redis(command: &Command) -> bool {
    let is_added = ["7.2", "8."].iter().any(|version| command.since().starts_with(version));
    command.is_newer() || (!is_of_codis(command) && !is_added && command.name() != "hotkey")
}

fn words(line: &str) -> Request {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn errors_for_wrong_numbers_of_arguments_are_the_same_as_in_redis() {
    let servers = Servers::start();
    let mut requests = Vec::new();
    // Newer servers have changed the arity of some commands that the proxy does not forward.
    let is_compared = |command: &&Command| match is_redis7() {
        true => is_known_to_redis(command),
        false => {
            (command.is_newer() || is_forwarded(command)) && has_command(&servers.single, command)
        }
    };
    for command in table().commands().filter(is_compared) {
        let bare = request_of(command, 0).len();
        let wanted = arguments_min(command);
        requests.extend((bare..wanted).map(|arguments| request_of(command, arguments)));
        if command.arity() > 0 {
            requests.push(request_of(command, wanted + 1));
            requests.push(request_of(command, wanted + 20));
        }
    }
    // Redis shows the original spelling only for unknown commands.
    let lower: Vec<Request> =
        requests.iter().map(|request| words(&shown(request).to_lowercase())).collect();
    servers.check_same_replies(&requests);
    servers.check_same_replies(&lower);
}

#[test]
fn errors_for_unknown_commands_are_the_same_as_in_redis() {
    let servers = Servers::start();
    let long = vec![b'x'; 300];
    let binary: Vec<u8> = (1..=255).collect();
    let mut requests = vec![
        words("NOSUCH"),
        words("nosuch a b c"),
        words("config|get databases"),
        vec![b"".to_vec()],
        vec![b"".to_vec(), b"".to_vec(), b"".to_vec()],
        vec![long.clone()],
        vec![long.clone(), long.clone(), long.clone()],
        vec![binary.clone()],
        vec![b"NOSUCH".to_vec(), binary.clone(), binary.clone()],
        vec![b"NO\0SUCH".to_vec(), b"a\0b".to_vec(), b"c".to_vec()],
        vec![b"NO\r\nSUCH".to_vec(), b"a\r\n-b".to_vec()],
        vec![b"XINFO".to_vec(), long.clone()],
        vec![b"xinfo".to_vec(), b"no\r\nsuch\0one".to_vec(), binary],
        words(&format!("NOSUCH{}", " argument".repeat(100))),
    ];
    // Long argument lists are truncated in the error.
    requests
        .extend((110..=130).map(|len| vec![b"NOSUCH".to_vec(), vec![b'x'; len], b"y".to_vec()]));
    requests.extend((120..=130).map(|len| vec![vec![b'x'; len], b"y".to_vec()]));
    for container in table().commands() {
        if container.policy() == Policy::Container && is_known_to_redis(container) {
            requests.push(words(&format!("{} nosuch", container.name().to_uppercase())));
            requests.push(words(&format!("{} nosuch a b", container.name())));
        }
    }
    // Without arguments, Redis 8 has a shorter text.
    requests.retain(|request| is_redis7() || request.len() > 1);
    servers.check_same_replies(&requests);
}

#[test]
fn cluster_commands_are_rejected_as_without_cluster_mode() {
    let servers = Servers::start();
    let before = servers.executed();
    let table = table();
    let of_cluster = table
        .commands()
        .filter(|command| matches!(command.policy(), Policy::Cluster(_) | Policy::ClusterDisabled));
    // `newer_commands` tests those that the single server does not have.
    let requests: Vec<Request> = of_cluster
        .filter(|command| is_known_to_redis(command))
        // Valkey answers READONLY and CLUSTER KEYSLOT without cluster mode, too.
        .filter(|command| is_redis7() || command.policy() == Policy::ClusterDisabled)
        .map(|command| request_of(command, arguments_min(command)))
        .collect();
    servers.check_same_replies(&requests);
    assert_eq!(servers.executed(), before);
}

#[test]
fn unsupported_commands_are_rejected_by_name() {
    let servers = Servers::start();
    let mut client = servers.proxy.client();
    let before = servers.executed();
    let mut requests: Vec<(String, Request)> = Vec::new();
    for command in table().commands() {
        if matches!(command.policy(), Policy::Refused(_) | Policy::Operator(_))
            && has_command(&servers.single, command)
        {
            let request = request_of(command, arguments_min(command));
            requests.push((command.name().to_owned(), request));
        }
    }
    let mut wrong = Vec::new();
    for (name, request) in &requests {
        let reply = client.command(request);
        let expected = format!("-ERR command '{name}' is not ");
        let is_one_line = reply.windows(2).filter(|pair| pair == b"\r\n").count() == 1;
        if !reply.starts_with(expected.as_bytes()) || !is_one_line {
            wrong.push(difference(request, expected.as_bytes(), &reply));
        }
        assert_eq!(client.text(&["ECHO", name]), format!("${}\r\n{name}\r\n", name.len()));
    }
    check_none("wrong refusals", &wrong);
    assert_eq!(servers.executed(), before);
}

#[test]
fn multi_key_commands_reject_keys_in_different_slots() {
    // For each request of the script with several keys (according to a real server), replace the
    // last key with one in another slot.
    let servers = Servers::start();
    let table = table();
    let mut single = servers.single.client();
    let mut client = servers.proxy.client();
    // Without the text of its script, the first EVALSHA would get NOSCRIPT.
    client.command(&["SCRIPT", "LOAD", "return redis.call('GET', KEYS[1])"]);
    let before = servers.executed();
    let mut seen_commands = BTreeSet::new();
    let mut wrong = Vec::new();
    for case in cases(&script::steps()) {
        let Some(command) = called(&table, &case.request) else {
            continue;
        };
        let is_whole = matches!(
            command.policy(),
            Policy::Keyed
                | Policy::Blocking
                | Policy::EvalSha
                | Policy::KeyedUnlessBlocking
                | Policy::Sort
        );
        let mut ask = words("COMMAND GETKEYS");
        ask.extend(case.request.iter().cloned());
        let keys: BTreeSet<Vec<u8>> = texts(&single.command(&ask)).into_iter().collect();
        let Some(moved) = keys.last().filter(|_| is_whole && keys.len() > 1) else {
            continue;
        };
        let mut request = case.request.clone();
        for argument in request.iter_mut().filter(|argument| *argument == moved) {
            *argument = b"{another slot}".to_vec();
        }
        seen_commands.insert(command.name());
        let reply = client.command(&request);
        if reply != CROSSSLOT {
            wrong.push(difference(&request, CROSSSLOT, &reply));
        }
    }
    check_none("wrong refusals", &wrong);
    let seen_commands: Vec<&str> = seen_commands.into_iter().collect();
    let expected: Vec<&str> = MULTI_KEY_COMMANDS.split_whitespace().collect();
    assert_eq!(seen_commands, expected);
    assert_eq!(servers.executed(), before);
}

#[test]
fn sort_patterns_outside_the_slot_are_rejected() {
    let servers = Servers::start();
    let mut client = servers.proxy.client();
    let before = servers.executed();
    for (line, option) in [
        ("SORT a BY weight_*", "BY"),
        ("SORT {a} BY {a*}", "BY"),
        ("SORT {a} BY {b}*", "BY"),
        ("SORT a GET data_*", "GET"),
        ("SORT_RO {a} BY {a}* GET # GET data_*", "GET"),
    ] {
        let expected = format!(
            "-ERR {option} option of SORT denied: its pattern can select keys on other servers, \
             give it the hash tag of the sorted key\r\n"
        );
        assert_eq!(client.text(&words(line)), expected, "{line}");
    }
    assert_eq!(servers.executed(), before);
}

/// Returns the strings in a reply, or nothing if it is an error.
fn texts(reply: &[u8]) -> Vec<Vec<u8>> {
    let text = |value: &[u8]| {
        let head_len = value.iter().position(|byte| *byte == b'\n')? + 1;
        let (head, body) = value.split_at(head_len);
        head.strip_prefix(b"$")?;
        Some(body.strip_suffix(b"\r\n")?.to_vec())
    };
    values(reply).into_iter().filter_map(text).collect()
}
