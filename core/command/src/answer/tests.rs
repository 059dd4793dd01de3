//! Tests of COMMAND. The expected replies are those of Redis 7.0.15.

use resp::value::Value;

use super::*;
use crate::testing::Request;
use crate::testing::table;

fn answer(line: &str, protocol: Protocol) -> String {
    let mut out = Vec::new();
    let none = OtherCommands::default();
    table().answer_command(&Request::words(line).args(), &none, protocol, &mut out);
    String::from_utf8(out).expect("text")
}

fn resp2(line: &str) -> String {
    answer(line, Protocol::Resp2)
}

/// The bulk strings of an array.
fn names(reply: &str) -> Vec<&str> {
    reply.split("\r\n").skip(2).step_by(2).collect()
}

#[test]
fn info_is_the_same_as_in_redis() {
    let resp2_entry = concat!(
        "*10\r\n$3\r\nget\r\n:2\r\n*2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n",
        "*3\r\n+@read\r\n+@string\r\n+@fast\r\n*0\r\n*1\r\n*6\r\n$5\r\nflags\r\n*2\r\n+RO\r\n",
        "+access\r\n$12\r\nbegin_search\r\n*4\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n*2\r\n",
        "$5\r\nindex\r\n:1\r\n$9\r\nfind_keys\r\n*4\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n",
        "*6\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n*0\r\n",
    );
    assert_eq!(resp2("COMMAND INFO get nosuch"), format!("*2\r\n{resp2_entry}$-1\r\n"));
    let resp3_entry = concat!(
        "*10\r\n$3\r\nget\r\n:2\r\n~2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n",
        "~3\r\n+@read\r\n+@string\r\n+@fast\r\n~0\r\n~1\r\n%3\r\n$5\r\nflags\r\n~2\r\n+RO\r\n",
        "+access\r\n$12\r\nbegin_search\r\n%2\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n%1\r\n",
        "$5\r\nindex\r\n:1\r\n$9\r\nfind_keys\r\n%2\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n",
        "%3\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n~0\r\n",
    );
    let expected = format!("*2\r\n{resp3_entry}_\r\n");
    assert_eq!(answer("command info GET nosuch", Protocol::Resp3), expected);
}

#[test]
fn info_of_a_container_lists_its_subcommands() {
    let info = resp2("command info memory");
    let start = concat!(
        "*1\r\n*10\r\n$6\r\nmemory\r\n:-2\r\n*0\r\n:0\r\n:0\r\n:0\r\n*1\r\n+@slow\r\n",
        "*0\r\n*0\r\n*6\r\n*10\r\n",
    );
    assert!(info.starts_with(start), "{info}");
    assert!(info.contains("memory|usage") && info.contains("memory|doctor"));
}

#[test]
fn refused_commands_are_described() {
    let info = resp2("command info multi shutdown config|set acl");
    assert!(info.starts_with("*4\r\n*10\r\n$5\r\nmulti\r\n") && !info.contains("$-1"), "{info}");
    assert!(
        resp2("command docs multi shutdown config|set acl").starts_with("*8\r\n$5\r\nmulti\r\n")
    );
    assert_eq!(resp2("command getkeys blpop k 0"), "*1\r\n$1\r\nk\r\n");
    let list = resp2("command list");
    assert!(names(&list).contains(&"config|get") && names(&list).contains(&"config|set"));
}

#[test]
fn count_list_info_and_docs_return_the_same_commands() {
    let list = resp2("command list");
    let commands = names(&list).into_iter().filter(|name| !name.contains('|'));
    let count = commands.count();
    assert!(count >= 240, "{count}");
    assert_eq!(resp2("command count"), format!(":{count}\r\n"));
    assert!(resp2("command").starts_with(&format!("*{count}\r\n*10\r\n")));
    assert_eq!(resp2("command"), resp2("command info"));
    assert!(resp2("command docs").starts_with(&format!("*{}\r\n", 2 * count)));
    assert!(answer("command docs", Protocol::Resp3).starts_with(&format!("%{count}\r\n")));
}

#[test]
fn every_reply_is_complete() {
    let lines = ["command", "command docs", "command list", "command help", "command info get x"];
    for line in lines {
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let reply = answer(line, protocol);
            let mut framer = resp::reply::ReplyFramer::default();
            let scan = framer.scan(reply.as_bytes());
            let complete = resp::reply::ReplyScan::Complete { len: reply.len() };
            assert_eq!(scan.expect("a valid reply"), complete, "{line}");
        }
    }
}

#[test]
fn docs_are_the_same_as_in_redis() {
    let entry = concat!(
        "$3\r\nget\r\n*10\r\n$7\r\nsummary\r\n$22\r\nGet the value of a key\r\n$5\r\nsince\r\n",
        "$5\r\n1.0.0\r\n$5\r\ngroup\r\n$6\r\nstring\r\n$10\r\ncomplexity\r\n$4\r\nO(1)\r\n",
        "$9\r\narguments\r\n*1\r\n*6\r\n$4\r\nname\r\n$3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n",
        "$14\r\nkey_spec_index\r\n:0\r\n",
    );
    assert_eq!(resp2("command docs nosuch GET"), format!("*2\r\n{entry}"));
    let docs = resp2("command docs xinfo");
    assert!(docs.contains("$11\r\nsubcommands\r\n*8\r\n$15\r\nxinfo|consumers\r\n"), "{docs}");
}

#[test]
fn lists_are_filtered() {
    let xinfo = ["xinfo", "xinfo|consumers", "xinfo|groups", "xinfo|help", "xinfo|stream"];
    assert_eq!(names(&resp2("command list FILTERBY PATTERN XINF*")), xinfo);
    let geo = resp2("command list filterby aclcat GEO");
    assert!(geo.starts_with("*10\r\n$6\r\ngeoadd\r\n"), "{geo}");
    assert_eq!(resp2("command list filterby aclcat nosuch"), "*0\r\n");
    assert_eq!(resp2("command list filterby module json"), "*0\r\n");
    for line in [
        "command list x",
        "command list filterby nosuch x",
        "command list filterby pattern",
        "command list filterby pattern a b",
    ] {
        assert_eq!(resp2(line), "-ERR syntax error\r\n", "{line}");
    }
}

#[test]
fn keys_are_the_same_as_in_redis() {
    let cases = [
        ("command getkeys mset a 1 b 2", "*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        ("command getkeys memory usage k", "*1\r\n$1\r\nk\r\n"),
        ("command getkeys eval x 0", "*0\r\n"),
        ("command getkeys eval x abc", "*0\r\n"),
        ("command getkeys sintercard abc k", "-ERR Invalid arguments specified for command\r\n"),
        ("command getkeys config get x", "-ERR The command has no key arguments\r\n"),
        ("command getkeys config|get x", "-ERR Invalid command specified\r\n"),
        ("command getkeys config nosuch", "-ERR Invalid command specified\r\n"),
        ("command getkeys nosuch a", "-ERR Invalid command specified\r\n"),
        ("command getkeys get a b", "-ERR Invalid number of arguments specified for command\r\n"),
        ("command getkeys get", "-ERR wrong number of arguments for 'command|getkeys' command\r\n"),
    ];
    for (line, expected) in cases {
        assert_eq!(resp2(line), expected, "{line}");
    }
}

#[test]
fn flags_of_keys_are_the_same_as_in_redis() {
    let one = |flags: &str| format!("*1\r\n*2\r\n$1\r\nk\r\n{flags}");
    let cases = [
        ("get k", "*2\r\n+RO\r\n+access\r\n"),
        ("set k v", "*2\r\n+OW\r\n+update\r\n"),
        ("set k v GET", "*3\r\n+RW\r\n+access\r\n+update\r\n"),
        ("bitfield k GET u8 0", "*2\r\n+RO\r\n+access\r\n"),
        ("bitfield k OVERFLOW FAIL INCRBY u8 0 1", "*3\r\n+RW\r\n+access\r\n+update\r\n"),
        ("eval script 1 k", "*3\r\n+RW\r\n+access\r\n+update\r\n"),
    ];
    for (line, flags) in cases {
        assert_eq!(resp2(&format!("command getkeysandflags {line}")), one(flags), "{line}");
    }
    let sort = answer("command getkeysandflags sort k STORE d", Protocol::Resp3);
    let expected =
        "*2\r\n*2\r\n$1\r\nk\r\n~2\r\n+RO\r\n+access\r\n*2\r\n$1\r\nd\r\n~2\r\n+OW\r\n+update\r\n";
    assert_eq!(sort, expected);
}

#[test]
fn errors_are_the_same_as_in_redis() {
    let cases = [
        ("command nosuch", "-ERR unknown subcommand 'nosuch'. Try COMMAND HELP.\r\n"),
        ("command count x", "-ERR wrong number of arguments for 'command|count' command\r\n"),
    ];
    for (line, expected) in cases {
        assert_eq!(resp2(line), expected, "{line}");
    }
}

#[test]
fn help_omits_unsupported_subcommands() {
    let help = resp2("command help");
    assert!(help.starts_with("*21\r\n+COMMAND <subcommand> [<arg> [value] [opt] ...]."), "{help}");
    assert!(help.ends_with("+HELP\r\n+    Prints this help.\r\n"));
    let of = |name: &[u8]| {
        let mut out = Vec::new();
        let command = table().lookup_full(name).expect("a known command");
        table().answer_help(command, &mut out);
        String::from_utf8(out).expect("text")
    };
    let client = of(b"client|help");
    assert!(client.contains("+SETNAME <name>") && client.contains("+SETINFO"));
    assert!(client.contains("+TRACKING (ON|OFF)") && client.contains("[OPTIN]"));
    assert!(!client.contains("PAUSE"));
    assert!(client.ends_with("+HELP\r\n+    Prints this help.\r\n"), "{client}");
    assert!(of(b"config|help").starts_with("*5\r\n+CONFIG <subcommand>"));
}

/// The reply if a server has these replies, one after the other. Returns its requests, too.
fn with_server(line: &str, protocol: Protocol, replies: &[&str]) -> (String, Vec<String>) {
    let request = Request::words(line);
    let (mut others, mut requests) = (OtherCommands::of(table(), &request.args()), Vec::new());
    let mut replies = replies.iter();
    while let Some(next) = others.request() {
        let words = String::from_utf8(next).unwrap();
        requests.push(words.split("\r\n").skip(2).step_by(2).collect::<Vec<_>>().join(" "));
        let reply = replies.next().and_then(|reply| Value::decode(reply.as_bytes()).unwrap());
        others.take(table(), reply.map(|(reply, _)| reply));
    }
    let mut out = Vec::new();
    table().answer_command(&request.args(), &others, protocol, &mut out);
    (String::from_utf8(out).unwrap(), requests)
}

/// What Redis 8.8 replies to `COMMAND INFO hsetex` in RESP3, without the length.
const HSETEX: &str = concat!(
    "*10\r\n$6\r\nhsetex\r\n:-6\r\n~3\r\n+write\r\n+denyoom\r\n+fast\r\n:1\r\n:1\r\n:1\r\n",
    "~3\r\n+@write\r\n+@hash\r\n+@fast\r\n~0\r\n~1\r\n%3\r\n$5\r\nflags\r\n~2\r\n+RW\r\n",
    "+update\r\n$12\r\nbegin_search\r\n%2\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n%1\r\n",
    "$5\r\nindex\r\n:1\r\n$9\r\nfind_keys\r\n%2\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n",
    "%3\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n~0\r\n",
);

#[test]
fn newer_commands_are_described_by_a_server() {
    let resp3 = |line, replies: &[&str]| with_server(line, Protocol::Resp3, replies);
    let info = format!("*2\r\n{HSETEX}_\r\n");
    let (reply, requests) = resp3("command info HSETEX get nosuch", &[&info]);
    assert_eq!(requests, ["COMMAND INFO hsetex nosuch"]);
    let get = answer("command info get", Protocol::Resp3).replacen("*1\r\n", "", 1);
    assert_eq!(reply, format!("*3\r\n{HSETEX}{get}_\r\n"));

    // Subcommands belong to their container.
    let list = "*5\r\n$3\r\nget\r\n$6\r\nhsetex\r\n$4\r\nVADD\r\n$5\r\nnew|a\r\n$17\r\ncluster|myshardid\r\n";
    let count = resp2("command count")[1..].trim_end().parse::<usize>().unwrap();
    let (reply, requests) = resp3("command", &[list, &format!("*2\r\n{HSETEX}_\r\n")]);
    assert_eq!(requests, ["COMMAND LIST", "COMMAND INFO hsetex vadd"]);
    assert!(reply.starts_with(&format!("*{}\r\n", count + 1)) && reply.ends_with(HSETEX));
    assert_eq!(resp3("command count", &[list]).0, format!(":{}\r\n", count + 2));
    let (reply, requests) = resp3("command list filterby pattern xinf*", &[list]);
    assert_eq!(requests, ["command list filterby pattern xinf*"]);
    assert_eq!(names(&reply)[5..], ["hsetex", "new|a", "VADD"]);
}

#[test]
fn docs_of_newer_commands_are_those_of_a_server() {
    let docs = "$4\r\nVADD\r\n*2\r\n$5\r\nsince\r\n$5\r\n8.0.0\r\n";
    let reply = format!("*2\r\n{docs}");
    let line = "command docs vadd nosuch";
    assert_eq!(with_server(line, Protocol::Resp2, &[&reply]).0, reply);
    let (resp3, docs) = (reply.replace('*', "%").replace("%2", "%1"), docs.replace("*2", "%1"));
    assert_eq!(with_server(line, Protocol::Resp3, &[&resp3]).0, format!("%1\r\n{docs}"));
}

#[test]
fn a_server_finds_the_keys_of_newer_commands() {
    let line = "command getkeys hsetex k EX 10 FIELDS 1 a b";
    for reply in ["*1\r\n$1\r\nk\r\n", "-ERR Invalid command specified\r\n"] {
        let expected = (reply.to_owned(), vec![line.to_owned()]);
        assert_eq!(with_server(line, Protocol::Resp2, &[reply]), expected);
    }
}

#[test]
fn without_a_server_the_commands_of_the_table_are_described() {
    let refused = "-ERR Unknown subcommand or wrong number of arguments for 'LIST'.\r\n";
    for line in ["command", "command docs", "command count", "command list", "command info hsetex"]
    {
        for replies in [&[][..], &[refused]] {
            assert_eq!(with_server(line, Protocol::Resp2, replies).0, resp2(line), "{line}");
        }
    }
    for line in ["command info get config|set", "command docs get", "command getkeys get a"] {
        assert!(with_server(line, Protocol::Resp2, &[]).1.is_empty(), "{line}");
    }
}
