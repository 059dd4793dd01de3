use proptest::prelude::*;

use super::*;
use crate::error::position;

fn entries(text: &str) -> Vec<(&str, &str)> {
    parse(text).map(|entry| entry.expect(text)).map(|entry| (entry.key, entry.value)).collect()
}

/// Parses a file with one invalid line and compares the position and text of the error.
fn check_fault(text: &str, place: (usize, usize), expected: &str) {
    let fault = parse(text).find_map(Result::err).expect(text);
    assert_eq!((position(text, fault.at), fault.text), (place, expected), "{text:?}");
}

#[test]
fn lines_are_keys_and_values() {
    assert_eq!(
        entries(
            "# Codis\r\n\r\n; too\nproduct=test\r\n\tzk = a:1,b:2 \nempty=\nblank = \nurl=a=b\n  #=1\nlast=1"
        ),
        [
            ("product", "test"),
            ("zk", "a:1,b:2"),
            ("empty", ""),
            ("blank", ""),
            ("url", "a=b"),
            ("last", "1"),
        ]
    );
    assert_eq!(entries(""), []);
}

#[test]
fn values_in_quotes_are_unchanged() {
    assert_eq!(
        entries("a = \" x # y \"\nb='it''s'\nc=\"\"\nd = a\"b\"\ne='\"'"),
        [("a", " x # y "), ("b", "it''s"), ("c", ""), ("d", "a\"b\""), ("e", "\"")]
    );
}

#[test]
fn entries_have_the_offsets_of_key_and_value() {
    let text = "\n  zk =  \"a:1\"";
    let entry = parse(text).next().expect("an entry").expect("a good one");
    assert_eq!(position(text, entry.key_at), (2, 3));
    assert_eq!(position(text, entry.value_at), (2, 10));
}

#[test]
fn errors_have_the_position_of_the_invalid_line() {
    check_fault("a=1\n  zk", (2, 3), "expected `key = value`");
    check_fault("[proxy]", (1, 1), "sections are not supported in this file");
    check_fault(" = 1", (1, 2), "missing key before `=`");
    let open = "missing closing quote";
    check_fault("a = \"x", (1, 5), open);
    check_fault("a = \"", (1, 5), open);
    check_fault("a = \"x\" # y", (1, 5), open);
}

#[test]
fn parsing_continues_after_an_error() {
    let read: Vec<_> = parse("a\nb=1\nc\n").map(|entry| entry.is_ok()).collect();
    assert_eq!(read, [false, true, false]);
}

proptest! {
    #[test]
    fn offsets_are_within_the_file(text in any::<String>()) {
        for entry in parse(&text) {
            match entry {
                Ok(entry) => {
                    prop_assert!(text.get(entry.key_at..).is_some_and(|t| t.starts_with(entry.key)));
                    prop_assert!(
                        text.get(entry.value_at..).is_some_and(|t| t.starts_with(entry.value))
                    );
                }
                Err(fault) => prop_assert!(text.get(fault.at..).is_some()),
            }
        }
    }

    #[test]
    fn random_files_do_not_cause_a_panic(text in "([a#;=\"' \\[\\]\r\n\té]){0,64}") {
        prop_assert!(parse(&text).count() <= text.split('\n').count());
    }

    #[test]
    fn written_entries_are_parsed_back(
        written in prop::collection::vec(("[a-z_]{1,20}", "[^\r\n]{0,20}"), 0..8)
    ) {
        let text: String =
            written.iter().map(|(key, value)| format!("{key} = \"{value}\"\r\n")).collect();
        let read = entries(&text);
        let expected: Vec<_> =
            written.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        prop_assert_eq!(read, expected);
    }
}
