//! A snapshot of all error texts, and tests of truncation. Texts of Redis are from version 7.0.15.

use super::*;
use crate::testing::Request;
use crate::testing::rejection;
use crate::testing::table;

fn unknown(args: &[&[u8]]) -> Vec<u8> {
    let request = Request::new(args);
    Rejection::unknown_command(&request.args()).to_client()
}

#[test]
fn error_texts_are_unchanged() {
    let table = table();
    let get = table.lookup(b"get").expect("a known command");
    let set_config = table.lookup_full(b"config|set").expect("a known command");
    let refused = |refusal| Rejection::refused(set_config, refusal);
    let request = Request::words("nosuch a b");
    let texts: Vec<String> = [
        Rejection::unknown_command(&request.args()),
        Rejection::unknown_subcommand(b"client", b"nosuch"),
        Rejection::wrong_arity(get),
        Rejection::CrossSlot,
        Rejection::SortBy,
        Rejection::SortGet,
        Rejection::ClusterDisabled,
        Rejection::Syntax,
        Rejection::GetKeysUnknownCommand,
        Rejection::GetKeysNoKeys,
        Rejection::GetKeysWrongArity,
        Rejection::GetKeysInvalidArguments,
        refused(RefusalReason::OneServer),
        refused(RefusalReason::ServerLink),
        refused(RefusalReason::OperatorOnly),
        refused(RefusalReason::OperatorCommands),
    ]
    .iter()
    .map(|rejection| String::from_utf8_lossy(&rejection.to_client()).into_owned())
    .chain([UNEXPECTED_PART_REPLY.to_owned()])
    .collect();
    let expected = [
        "ERR unknown command 'nosuch', with args beginning with: 'a' 'b' ",
        "ERR unknown subcommand 'nosuch'. Try CLIENT HELP.",
        "ERR wrong number of arguments for 'get' command",
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR BY option of SORT denied: its pattern can select keys on other servers, \
    give it the hash tag of the sorted key",
        "ERR GET option of SORT denied: its pattern can select keys on other servers, \
    give it the hash tag of the sorted key",
        "ERR This instance has cluster support disabled",
        "ERR syntax error",
        "ERR Invalid command specified",
        "ERR The command has no key arguments",
        "ERR Invalid number of arguments specified for command",
        "ERR Invalid arguments specified for command",
        "ERR command 'config|set' is not allowed through this proxy (it applies to a single \
         server)",
        "ERR command 'config|set' is not allowed through this proxy (it is only used between \
         servers)",
        "ERR command 'config|set' is not allowed through this proxy (it is for server \
         administrators)",
        "ERR command 'config|set' is not allowed through this proxy (the setting \
         operator_commands allows it)",
        "ERR unexpected reply from a backend to a part of the request",
    ];
    assert_eq!(texts, expected);
}

#[test]
fn unknown_commands_have_the_same_error_as_in_redis() {
    let x = |count| vec![b'x'; count];
    let text = |name: &[u8], args: &[u8]| {
        [b"ERR unknown command '", name, b"', with args beginning with: ", args].concat()
    };
    assert_eq!(unknown(&[b"foo"]), text(b"foo", b""));
    assert_eq!(unknown(&[b"foo", b"", b"y"]), text(b"foo", b"'' 'y' "));
    assert_eq!(unknown(&[b"fo\0o", b"a\0b", b"c\r\nd"]), text(b"fo", b"'a' 'c  d' "));
    assert_eq!(unknown(&[b"f\no", b"\xff\xfe"]), text(b"f o", b"'\xff\xfe' "));
    assert_eq!(unknown(&[&x(300), b"y"]), text(&x(128), b"'y' "));
    // The arguments are truncated after 128 bytes, including quotes.
    let (sixty, two) = (x(60), x(2));
    let shown = [b"'", &sixty[..], b"' '", &sixty, b"' '", &two, b"' "].concat();
    assert_eq!(unknown(&[b"foo", &sixty, &sixty, &sixty, &sixty]), text(b"foo", &shown));
    let shown = [b"'", &x(125)[..], b"' "].concat();
    assert_eq!(unknown(&[b"foo", &x(125), b"y"]), text(b"foo", &shown));
    let shown = [b"'", &x(124)[..], b"' 'y' "].concat();
    assert_eq!(unknown(&[b"foo", &x(124), b"yz"]), text(b"foo", &shown));
}

#[test]
fn unknown_subcommands_have_the_same_error_as_in_redis() {
    let text = |container: &[u8], name: &[u8]| {
        let text = Rejection::unknown_subcommand(container, name).to_client();
        String::from_utf8_lossy(&text).into_owned()
    };
    let expected = "ERR unknown subcommand 'f  oo'. Try CLIENT HELP.";
    assert_eq!(text(b"ClIent", b"f\r\noo"), expected);
    assert_eq!(text(b"client", b"a\0b"), "ERR unknown subcommand 'a'. Try CLIENT HELP.");
    let long = text(b"client", &[b'x'; 200]);
    assert_eq!(long.matches('x').count(), 128);
}

#[test]
fn exec_with_arguments_discards_the_transaction() {
    assert_eq!(
        rejection("exec now"),
        "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
    );
}

#[test]
fn an_encoded_rejection_is_one_error_reply() {
    let mut out = Vec::new();
    Rejection::CrossSlot.encode(&mut out);
    assert_eq!(out, b"-CROSSSLOT Keys in request don't hash to the same slot\r\n");
    assert!(resp::reply::is_error(&out));
}

#[test]
fn only_errors_that_redis_checks_first_precede_authentication() {
    let request = Request::words("nosuch");
    assert!(Rejection::unknown_command(&request.args()).precedes_auth());
    assert!(Rejection::unknown_subcommand(b"a", b"b").precedes_auth());
    assert!(!Rejection::CrossSlot.precedes_auth());
    assert!(!Rejection::ClusterDisabled.precedes_auth());
}
