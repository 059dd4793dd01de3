//! Phrases that no text of the project uses: comments, string literals, identifiers, documents.
//!
//! The last table of `docs/reference/glossary.md` has two columns, `avoid | write`. Phrases in backticks in
//! the first one are forbidden. Code in backticks is not checked, and a phrase never spans
//! punctuation or a blank line.

use std::collections::HashMap;

use super::Finding;
use super::source::Kind;
use super::source::Source;
use super::words;

/// Lists the phrases, so it may contain them.
const GLOSSARY: &str = "docs/reference/glossary.md";

/// The forbidden phrases.
#[derive(Default)]
pub(super) struct Phrases {
    /// By first word: the other words, and the replacement.
    by_first_word: HashMap<String, Vec<(Vec<String>, String)>>,
}

/// A word and its line; an empty word for punctuation.
type Word = (usize, String);

impl Phrases {
    /// Reads the table of the glossary.
    pub(super) fn parse(glossary: &str) -> Self {
        let mut phrases = Self::default();
        for line in glossary.lines().filter(|line| line.starts_with("| ")) {
            let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
            let [avoid, write] = cells.as_slice() else {
                continue;
            };
            for phrase in avoid.split('`').skip(1).step_by(2) {
                let mut words = phrase.split(' ').map(str::to_owned);
                let first = words.next().unwrap_or_default();
                let rest = (words.collect(), (*write).to_owned());
                phrases.by_first_word.entry(first).or_default().push(rest);
            }
        }
        phrases
    }

    /// Checks a Rust file.
    pub(super) fn check(&self, source: &Source) -> Vec<Finding> {
        let mut findings = self.find(&source.path, &comments(&source.text));
        for token in &source.tokens {
            let words = match &token.kind {
                Kind::Word(identifier) => {
                    words::parts(identifier).into_iter().map(|part| (token.line, part)).collect()
                }
                Kind::Text(text) => prose(token.line, &text.replace("\\n", "\n")),
                Kind::Mark(_) | Kind::Value => continue,
            };
            findings.extend(self.find(&source.path, &words));
        }
        findings
    }

    /// Checks a document or another text file.
    pub(super) fn check_text(&self, path: &str, text: &str) -> Vec<Finding> {
        if path == GLOSSARY || path.ends_with(".rs") {
            return Vec::new();
        }
        // Backticks are quotes in scripts, and mark code elsewhere.
        let text = if path.ends_with(".js") { &text.replace('`', "\"") } else { text };
        self.find(path, &prose(1, text))
    }

    fn find(&self, path: &str, words: &[Word]) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, (line, first)) in words.iter().enumerate() {
            let after = words.get(index + 1..).unwrap_or_default();
            for (rest, write) in self.by_first_word.get(first).into_iter().flatten() {
                let is_here = after.len() >= rest.len()
                    && after.iter().zip(rest).all(|((_, word), wanted)| word == wanted);
                if is_here {
                    let phrase = [std::slice::from_ref(first), rest].concat().join(" ");
                    findings.push(Finding {
                        path: path.to_owned(),
                        line: *line,
                        rule: "phrases",
                        what: format!("avoid `{phrase}`, write: {write}"),
                        weight: 1,
                    });
                }
            }
        }
        findings
    }
}

/// The words of all comments of a Rust file.
fn comments(text: &str) -> Vec<Word> {
    let comment = |line: &str| {
        let text = line.trim_start().strip_prefix("//");
        let text = text.or_else(|| line.split_once(" // ").map(|(_, text)| text));
        text.map_or_else(String::new, |text| text.trim_start_matches(['/', '!']).to_owned())
    };
    prose(1, &text.lines().map(comment).collect::<Vec<_>>().join("\n"))
}

/// The words of a text in lower case, without code in backticks.
fn prose(first_line: usize, text: &str) -> Vec<Word> {
    let mut words = Vec::new();
    let mut is_code = false;
    for (line, content) in (first_line..).zip(text.lines()) {
        if content.trim().is_empty() {
            words.push((line, String::new()));
        }
        for part in content.split_inclusive(|c: char| !c.is_alphanumeric()) {
            let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
            if !is_code && !word.is_empty() {
                words.push((line, word.to_lowercase()));
            }
            let end = part.get(word.len()..).unwrap_or_default();
            is_code ^= end == "`";
            if !end.trim().is_empty() && end != "\\" {
                words.push((line, String::new()));
            }
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    const GLOSSARY: &str = "\
| slot | a part of the key space | `bucket` |
| `is blue`, `sings` | is down |
| lies in | is in |
";

    fn check_text(path: &str, text: &str, expected: &[usize]) {
        let findings = Phrases::parse(GLOSSARY).check_text(path, text);
        let lines: Vec<_> = findings.iter().map(|finding| finding.line).collect();
        assert_eq!(lines, expected, "{text}");
    }

    fn check_source(text: &str, expected: &[usize]) {
        let source = Source::parse("a.rs", text).unwrap();
        let findings = Phrases::parse(GLOSSARY).check(&source);
        let lines: Vec<_> = findings.iter().map(|finding| finding.line).collect();
        assert_eq!(lines, expected, "{text}");
    }

    #[test]
    fn phrases_in_documents_are_found() {
        check_text("a.md", "It sings.\nThe server is\nblue.", &[1, 2]);
        check_text("a.md", "A bucket lies in it. That it is. Blue.", &[]);
        check_text("a.md", "It is\n\nblue", &[]);
        check_text("a.md", "`sings`\n```\nsings\n```\nsings", &[5]);
        check_text("a.js", "show(`sings`);", &[1]);
    }

    #[test]
    fn phrases_in_comments_strings_and_identifiers_are_found() {
        check_source("//! It is\n//! blue.\nfn f() {} // sings", &[1, 3]);
        check_source("/// It is\nfn blue() {}", &[]);
        check_source("fn f() { call(\"it sings\",\n\"it is \\\n blue\"); }", &[1, 2]);
        check_source("fn a_server_is_blue() {}", &[1]);
    }
}
