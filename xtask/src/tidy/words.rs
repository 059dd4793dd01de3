//! Words that no identifier may contain, listed in `docs/reference/glossary.md`.
//!
//! The tables of the glossary have three columns, `term | meaning | not`. Words in backticks in the
//! last column are forbidden. String literals are not checked, because they may contain names of
//! Redis.

use super::Finding;
use super::source::Source;
use super::source::Token;

/// Returns the forbidden words, each with the term to use instead.
pub(super) fn forbidden(glossary: &str) -> Vec<(String, String)> {
    let mut words = Vec::new();
    for line in glossary.lines().filter(|line| line.starts_with("| ")) {
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        if let [term, _, not] = cells.as_slice() {
            let quoted = not.split('`').skip(1).step_by(2);
            words.extend(quoted.map(|word| (word.to_owned(), (*term).to_owned())));
        }
    }
    words
}

/// Identifiers after `.` and `::` are not checked: they may belong to a library, and our own are
/// checked where they are defined.
pub(super) fn check(source: &Source, forbidden: &[(String, String)]) -> Vec<Finding> {
    let is_path = |before: &[Token]| match before {
        [_, dot] if dot.is(".") => true,
        [first, second] => first.is(":") && second.is(":"),
        _ => false,
    };
    let mut findings = Vec::new();
    for place in source.tokens.windows(3) {
        let [before @ .., token] = place else {
            continue;
        };
        let Some(identifier) = token.word().filter(|_| !is_path(before)) else {
            continue;
        };
        for part in parts(identifier) {
            let known = forbidden.iter().find(|(word, _)| is_word(&part, word));
            if let Some((word, term)) = known {
                findings.push(Finding {
                    path: source.path.clone(),
                    line: token.line,
                    rule: "glossary",
                    what: format!("`{identifier}`: write {term} instead of {word}"),
                    weight: 1,
                });
            }
        }
    }
    findings
}

fn is_word(part: &str, word: &str) -> bool {
    part == word || part.strip_suffix('s') == Some(word) || part.strip_suffix("es") == Some(word)
}

/// Splits an identifier into words in lower case.
pub(super) fn parts(identifier: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut was_lower = false;
    for c in identifier.chars() {
        if c == '_' || (c.is_uppercase() && was_lower) {
            parts.push(String::new());
        }
        was_lower = c.is_lowercase() || c.is_numeric();
        if let (Some(part), true) = (parts.last_mut(), c != '_') {
            part.extend(c.to_lowercase());
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    const GLOSSARY: &str = "\
| term | meaning | not |
|---|---|---|
| slot | a part of the key space | `bucket`, `shard` |
| backend | a redis address | `upstream`; server in prose is fine |
";

    #[test]
    fn forbidden_words_are_in_backticks_in_the_last_column() {
        let words: Vec<_> = forbidden(GLOSSARY).into_iter().map(|(word, _)| word).collect();
        assert_eq!(words, ["bucket", "shard", "upstream"]);
    }

    #[test]
    fn identifiers_are_split_into_words() {
        assert_eq!(parts("slot_of"), ["slot", "of"]);
        assert_eq!(parts("SlotTable"), ["slot", "table"]);
        assert_eq!(parts("BUCKETS_MAX"), ["buckets", "max"]);
    }

    #[test]
    fn forbidden_words_in_identifiers_are_found() {
        let check_lines = |text: &str, expected: &[usize]| {
            let source = Source::parse("a.rs", text).unwrap();
            let findings = check(&source, &forbidden(GLOSSARY));
            let lines: Vec<_> = findings.iter().map(|finding| finding.line).collect();
            assert_eq!(lines, expected, "{text}");
        };
        check_lines("mod a;\nfn shards_of() {}\nstruct UpstreamConn;", &[2, 3]);
        check_lines("// a shard\nfn f() { call(\"bucket\"); }", &[]);
        check_lines("fn f() { library::shard(a.bucket); }", &[]);
    }
}
