//! Each guarantee names its tests, and `./test` runs at least one of them.
//!
//! A guarantee is a `## ` section of docs/guarantees.md. It names its tests in backticks, in a
//! paragraph that begins with "Test:" or "Tests:". A test is a function with `#[test]` or
//! `#[tokio::test]`; a name that a macro receives as an argument is not found.

use anyhow::Result;

use super::Finding;
use super::source::Source;
use super::source::Token;
use super::source::Tree;
use super::source::starts_with;

const PAGE: &str = "docs/guarantees.md";

/// A section of the page.
struct Guarantee<'t> {
    line: usize,
    title: &'t str,
    /// The line and the name of each test that it names.
    tests: Vec<(usize, &'t str)>,
}

/// A test function.
struct Test<'t> {
    name: &'t str,
    path: &'t str,
    /// The names of the `mod name { }` blocks around it.
    inline_modules: Vec<&'t str>,
}

/// Whether the default stages of `./test` run the test, as `.config/nextest.toml` specifies.
fn is_in_first_tier(test: &Test<'_>) -> bool {
    const SLOW_FOLDERS: [&str; 4] = [
        "integration/tests/",
        "integration/src/",
        "integration/sim/",
        "control/coordinator/tests/conformance/",
    ];
    if test.inline_modules.contains(&"simulation") {
        return false;
    }
    let is_in_slow_folder = SLOW_FOLDERS.iter().any(|folder| test.path.starts_with(folder));
    let is_smoke_test = test.path.split('/').any(|part| part == "smoke" || part == "smoke.rs")
        || test.inline_modules.contains(&"smoke");
    !is_in_slow_folder || is_smoke_test || test.path.starts_with("integration/tests/matrix/")
}

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let all_tests: Vec<Test<'_>> = tree.sources().flat_map(tests_of).collect();
    let guarantees = parse(tree.text(PAGE)?);
    let mut findings = Vec::new();
    if guarantees.is_empty() {
        findings.push(finding(1, "the page has no `## ` section: update the rule".to_owned()));
    }
    for guarantee in guarantees {
        let mut has_test_in_first_tier = false;
        for &(line, name) in &guarantee.tests {
            let tests: Vec<&Test<'_>> = all_tests.iter().filter(|test| test.name == name).collect();
            if tests.is_empty() {
                findings.push(finding(line, format!("the test `{name}` does not exist")));
            }
            has_test_in_first_tier |= tests.into_iter().any(is_in_first_tier);
        }
        let title = guarantee.title;
        if guarantee.tests.is_empty() {
            let what = format!("\"{title}\" names no test: add a paragraph \"Test: `name`.\"");
            findings.push(finding(guarantee.line, what));
        } else if !has_test_in_first_tier {
            let what = format!(
                "\"{title}\" names no test that `./test` runs: name a unit test, or one in a \
                 module `smoke`"
            );
            findings.push(finding(guarantee.line, what));
        }
    }
    Ok(findings)
}

fn finding(line: usize, what: String) -> Finding {
    Finding { path: PAGE.to_owned(), line, rule: "guarantees", what }
}

fn parse(page: &str) -> Vec<Guarantee<'_>> {
    let mut guarantees = Vec::new();
    let mut is_paragraph_start = true;
    let mut is_test_paragraph = false;
    for (number, line) in (1..).zip(page.lines()) {
        if let Some(title) = line.strip_prefix("## ") {
            guarantees.push(Guarantee { line: number, title, tests: Vec::new() });
        }
        if line.is_empty() || line.starts_with('#') {
            is_paragraph_start = true;
            continue;
        }
        if is_paragraph_start {
            is_test_paragraph = line.starts_with("Test:") || line.starts_with("Tests:");
            is_paragraph_start = false;
        }
        if is_test_paragraph && let Some(guarantee) = guarantees.last_mut() {
            let in_backticks = line.split('`').skip(1).step_by(2);
            let names = in_backticks.filter(|text| is_identifier(text));
            guarantee.tests.extend(names.map(|name| (number, name)));
        }
    }
    guarantees
}

/// Distinguishes the name of a test from other code in its paragraph, such as `./test --full`.
fn is_identifier(text: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
}

fn tests_of(source: &Source) -> Vec<Test<'_>> {
    let mut tests = Vec::new();
    // For each open brace, the name of the module that it begins, if any.
    let mut blocks: Vec<Option<&str>> = Vec::new();
    let mut has_test_attribute = false;
    let mut rest = source.tokens.as_slice();
    while let [token, after @ ..] = rest {
        match rest {
            [_, name, open, body @ ..] if token.is("mod") && open.is("{") => {
                blocks.push(name.word());
                rest = body;
                continue;
            }
            [_, name, ..] if token.is("fn") && has_test_attribute => {
                has_test_attribute = false;
                if let Some(name) = name.word() {
                    let inline_modules = blocks.iter().flatten().copied().collect();
                    tests.push(Test { name, path: &source.path, inline_modules });
                }
            }
            _ if token.is("{") => blocks.push(None),
            _ if token.is("}") => {
                blocks.pop();
            }
            _ => has_test_attribute |= is_test_attribute(rest),
        }
        rest = after;
    }
    tests
}

fn is_test_attribute(tokens: &[Token]) -> bool {
    starts_with(tokens, &["#", "[", "test", "]"])
        || starts_with(tokens, &["#", "[", "tokio", ":", ":", "test"])
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_GUARANTEE: &str = "# Guarantees\n\n## Order\n\nTest: `it_holds`.\n";
    const TEST: &str = "#[test]\nfn it_holds() {}\n";

    /// Returns the findings for a page and one Rust file.
    fn findings(page: &str, path: &str, code: &str) -> Vec<String> {
        let texts = vec![(PAGE.to_owned(), page.to_owned()), (path.to_owned(), code.to_owned())];
        let findings = check(&Tree::of(texts).unwrap()).unwrap();
        findings.iter().map(|finding| format!("{}: {}", finding.line, finding.what)).collect()
    }

    fn is_accepted(path: &str, code: &str) -> bool {
        findings(ONE_GUARANTEE, path, code).is_empty()
    }

    #[test]
    fn each_named_test_must_exist() {
        let page =
            "## Order\n\nTests: `it_holds`, and with `./test --full`\n`is_gone`.\n\n`other`\n";
        assert_eq!(findings(page, "net/src/a.rs", TEST), ["4: the test `is_gone` does not exist"]);
    }

    #[test]
    fn only_a_function_with_a_test_attribute_is_a_test() {
        assert!(is_accepted("a.rs", "#[tokio::test(start_paused = true)] async fn it_holds() {}"));
        assert!(!is_accepted("a.rs", "#[test] fn other() {} fn it_holds() {}"));
        assert!(!is_accepted("a.rs", "// #[test] fn it_holds() {}"));
    }

    #[test]
    fn each_section_must_name_a_test() {
        let page = format!("{ONE_GUARANTEE}\n## Moves\n\nSee `it_holds`.\n");
        let expected = "7: \"Moves\" names no test: add a paragraph \"Test: `name`.\"";
        assert_eq!(findings(&page, "net/src/a.rs", TEST), [expected]);
        assert_eq!(findings("# Guarantees\n", "net/src/a.rs", TEST).len(), 1);
    }

    #[test]
    fn one_test_of_the_first_tier_is_sufficient() {
        let code = format!("mod smoke {{ {TEST} }} #[test] fn is_slow() {{}}");
        let both = "## Order\n\nTests: `is_slow`, `it_holds`.\n";
        assert_eq!(findings(both, "integration/tests/a.rs", &code), [""; 0]);
        let found = findings("## Order\n\nTest: `is_slow`.\n", "integration/tests/a.rs", &code);
        let expected = "1: \"Order\" names no test that `./test` runs: name a unit test, or one \
                        in a module `smoke`";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn the_path_of_a_test_decides_its_tier() {
        for path in [
            "actors/tests/a.rs",
            "integration/cli/a.rs",
            "integration/tests/matrix/a.rs",
            "integration/tests/admin/smoke.rs",
            "integration/sim/tests/smoke/a.rs",
        ] {
            assert!(is_accepted(path, TEST), "{path}");
        }
        for path in [
            "integration/tests/admin/a.rs",
            "integration/tests/no_smoke.rs",
            "integration/src/a.rs",
            "integration/sim/tests/a.rs",
        ] {
            assert!(!is_accepted(path, TEST), "{path}");
        }
    }

    #[test]
    fn the_long_form_of_a_unit_test_is_not_in_the_first_tier() {
        let path = "control/dashboard/src/tests.rs";
        assert!(is_accepted(path, TEST));
        assert!(!is_accepted(path, &format!("mod simulation {{ {TEST} }}")));
    }

    #[test]
    fn an_inline_module_named_smoke_is_in_the_first_tier() {
        let path = "integration/tests/a.rs";
        assert!(is_accepted(path, &format!("mod smoke {{ fn f() {{}} mod inner {{ {TEST} }} }}")));
        assert!(!is_accepted(path, &format!("mod smoke {{ fn f() {{}} }} {TEST}")));
        assert!(!is_accepted(path, &format!("mod smoke; mod other {{ {TEST} }}")));
    }
}
