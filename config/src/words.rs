//! Parses booleans, lists and names, for files, variables and arguments alike.
//!
//! A value may have white space and quotes around it, because the environment files of Docker and systemd
//! differ in whether they remove them. Error texts follow the name of a setting.

use std::net::Ipv6Addr;

const TRUE: [&str; 7] = ["true", "yes", "on", "1", "y", "enabled", "enable"];
const FALSE: [&str; 7] = ["false", "no", "off", "0", "n", "disabled", "disable"];

/// Parses a boolean.
///
/// # Errors
/// When the text is not a boolean.
pub fn parse_switch(text: &str) -> Result<bool, String> {
    let word = plain_word(text);
    match (TRUE.contains(&&*word), FALSE.contains(&&*word)) {
        (false, false) => Err(format!("must be true or false, not `{text}`")),
        (is_true, _) => Ok(is_true),
    }
}

/// Returns the items of a list, which commas or white space separate. It may be written as in TOML, JSON or
/// YAML: `["a", "b"]`.
pub fn list_items(text: &str) -> impl Iterator<Item = &str> {
    without_brackets(unquoted(text))
        .split(|letter: char| letter == ',' || letter.is_whitespace())
        .map(unquoted)
        .filter(|item| !item.is_empty())
}

/// Returns a name in lower case, with `-` between its parts.
#[must_use]
pub fn plain_word(text: &str) -> String {
    unquoted(text).to_ascii_lowercase().replace(['_', ' '], "-")
}

/// Removes white space and a pair of quotes around a text.
pub(crate) fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let within = |quote| {
        text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote))
    };
    within('"').or_else(|| within('\'')).map_or(text, str::trim)
}

/// Removes the brackets around a list. They stay if the first one opens an IPv6 address, as in
/// `[::1]:6379, [::2]`.
fn without_brackets(text: &str) -> &str {
    let Some(inner) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return text;
    };
    let first = inner.split(']').next().unwrap_or_default();
    if first.parse::<Ipv6Addr>().is_ok() { text } else { inner }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_have_the_usual_names() {
        for (yes, no) in
            [("true", "false"), ("Yes", "NO"), ("on", "off"), ("1", "0"), ("\"y\"", " n\r")]
        {
            assert_eq!((parse_switch(yes), parse_switch(no)), (Ok(true), Ok(false)), "{yes}");
        }
        for wrong in ["", "2", "maybe", "true false"] {
            assert!(parse_switch(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn lists_have_the_usual_separators() {
        let check = |text: &str, expected: &[&str]| {
            assert_eq!(list_items(text).collect::<Vec<_>>(), expected, "{text}");
        };
        for text in ["a,b", "a, b,", " a\tb\n", "[a, b]", r#"["a","b"]"#, "['a', 'b']", "\"a b\""] {
            check(text, &["a", "b"]);
        }
        check(r#""a","b""#, &["a", "b"]);
        check("[]", &[]);
        check("[::1]", &["[::1]"]);
        check("[::1]:1,[::2]", &["[::1]:1", "[::2]"]);
        check("[[::1]:1, [::2]]", &["[::1]:1", "[::2]"]);
        check("redis://:a;\"b]@h", &["redis://:a;\"b]@h"]);
    }
}
