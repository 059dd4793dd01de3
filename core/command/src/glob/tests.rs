//! Tests of glob patterns.

use super::*;

#[test]
fn patterns_match_as_in_redis() {
    let cases = [
        ("*", "", true),
        ("*", "abc", true),
        ("", "", true),
        ("", "a", false),
        ("a", "", false),
        ("abc", "ABC", false),
        ("ABC", "abc", false),
        ("\\A", "a", false),
        ("a?c", "abc", true),
        ("a?c", "ac", false),
        ("a*c", "abbbc", true),
        ("a*c", "abbbd", false),
        ("a*b*c", "aXbYbZc", true),
        ("*xinfo", "xinfo|help", false),
        ("xinfo*", "xinfo|help", true),
        ("[abc]", "b", true),
        ("[abc]", "d", false),
        ("[^abc]", "d", true),
        ("[^abc]", "B", true),
        ("[^abc]", "b", false),
        ("[a-c]x", "Bx", false),
        ("[A-C]x", "Bx", true),
        ("[c-a]", "b", true),
        ("[a-c", "b", true),
        ("[\\]]", "]", true),
        ("\\*", "*", true),
        ("\\*", "a", false),
        ("\\", "\\", true),
        ("a**", "a", true),
        ("?", "", false),
    ];
    for (pattern, text, expected) in cases {
        let found = glob_matches(pattern.as_bytes(), text.as_bytes());
        assert_eq!(found, expected, "`{pattern}` on `{text}`");
    }
}

#[test]
fn many_stars_do_not_take_exponential_time() {
    let pattern = b"*a".repeat(200);
    let text = b"b".repeat(20_000);
    assert!(!glob_matches(&pattern, &text));
}
