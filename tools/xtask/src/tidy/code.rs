//! Rules about APIs that are restricted to some crates or files.
//!
//! They check docs/internals/invariants.md: some crates use no I/O and no clock, only one uses
//! HTTP, and only a few files start actors.

use super::Finding;
use super::source::Source;
use super::source::Token;

/// The folders without I/O, clocks and actors.
const PURE: [&str; 2] = ["core/", "config/samaritan/"];

/// What these crates must not use.
const IMPURE: [&[&str]; 7] = [
    &["std", ":", ":", "net"],
    &["std", ":", ":", "fs"],
    &["Instant"],
    &["SystemTime"],
    &["actix"],
    &["actix_rt"],
    &["tokio"],
];

/// The only files that may start actors.
const STARTERS: [&str; 6] = [
    "program/src/proxy/wiring.rs",
    "program/src/dashboard.rs",
    "actors/src/supervisor.rs",
    "actors/src/router/backends.rs",
    "actors/src/router/migrating.rs",
    "actors/src/servers/answers.rs",
];

/// The functions of actors and supervisors that start an actor.
const START_FUNCTIONS: [&str; 4] = ["start", "start_default", "start_in_arbiter", "create"];

/// The crates of the proxy itself, without tests and tools.
const PRODUCT: [&str; 8] = ["src", "actors", "config", "control", "core", "net", "relay", "web"];

pub(super) fn check(source: &Source) -> Vec<Finding> {
    let mut findings = purity(source);
    findings.extend(http(source));
    findings.extend(starts(source));
    findings.extend(unwraps(source));
    findings.extend(sleeps(source));
    findings.extend(test_attributes(source));
    findings.extend(doctests(source));
    findings
}

/// Returns a finding for each occurrence of a pattern for which `is_wrong` returns true.
fn matches(
    source: &Source,
    rule: &'static str,
    pattern: &[&str],
    what: &str,
    is_wrong: impl Fn(&Token) -> bool,
) -> Vec<Finding> {
    let places = source.find(pattern).filter_map(<[Token]>::first);
    places
        .filter(|token| is_wrong(token))
        .map(|token| Finding {
            path: source.path.clone(),
            line: token.line,
            rule,
            what: what.to_owned(),
        })
        .collect()
}

fn purity(source: &Source) -> Vec<Finding> {
    if !PURE.iter().any(|folder| source.path.starts_with(folder)) {
        return Vec::new();
    }
    let found = IMPURE.iter().flat_map(|pattern| {
        let what = format!("`{}` in a crate without I/O and clocks", pattern.concat());
        matches(source, "purity", pattern, &what, |_| true)
    });
    found.collect()
}

fn http(source: &Source) -> Vec<Finding> {
    let what = "only `web` may use actix-web";
    matches(source, "http", &["actix_web"], what, |_| source.folder() != "web")
}

fn starts(source: &Source) -> Vec<Finding> {
    if !PRODUCT.contains(&source.folder()) || STARTERS.contains(&source.path.as_str()) {
        return Vec::new();
    }
    let what = format!("only {} may start actors", STARTERS.join(", "));
    let mut findings = matches(source, "start", &[".", "start", "(", ")"], &what, |t| !t.is_test);
    // Also without a call: `actor.map(Actor::start)`.
    for place in source.tokens.windows(4) {
        let [owner, first, second, function] = place else {
            continue;
        };
        let is_actor = owner.word().is_some_and(|name| {
            name.ends_with("Actor") || ["Supervisor", "SyncArbiter"].contains(&name)
        });
        let is_start = START_FUNCTIONS.iter().any(|name| function.is(name));
        if is_actor && first.is(":") && second.is(":") && is_start && !owner.is_test {
            findings.push(Finding {
                path: source.path.clone(),
                line: function.line,
                rule: "start",
                what: what.clone(),
            });
        }
    }
    findings
}

fn unwraps(source: &Source) -> Vec<Finding> {
    let what = "handle the error, or use `expect` and state why it cannot fail";
    let pattern = [".", "unwrap", "(", ")"];
    matches(source, "unwrap", &pattern, what, |token| !token.is_test)
}

fn sleeps(source: &Source) -> Vec<Finding> {
    let what = "wait for a condition with a deadline instead of sleeping";
    let calls: [&[&str]; 2] = [&["sleep", "("], &["sleep_until", "("]];
    let found = calls
        .iter()
        .flat_map(|pattern| matches(source, "sleep", pattern, what, |token| token.is_test));
    found.collect()
}

fn test_attributes(source: &Source) -> Vec<Finding> {
    let ignored = "ignored tests are not allowed";
    let panics = "only allowed for invariant checks, with an entry in the allow list";
    let mut findings = matches(source, "ignore", &["#", "[", "ignore"], ignored, |_| true);
    findings.extend(matches(source, "should-panic", &["#", "[", "should_panic"], panics, |_| true));
    findings
}

/// Code blocks without a language would be doctests, which `./test` does not run: they would need a
/// second build of most dependencies.
fn doctests(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut is_open = false;
    for (line, text) in (1..).zip(source.text.lines()) {
        let text = text.trim_start();
        let comment = text.strip_prefix("///").or_else(|| text.strip_prefix("//!"));
        let Some(fence) = comment.and_then(|text| text.trim().strip_prefix("```")) else {
            continue;
        };
        if !is_open && (fence.is_empty() || fence.starts_with("rust")) {
            let what = "doctests do not run: write a unit test, or mark the block as `text`";
            let path = source.path.clone();
            findings.push(Finding { path, line, rule: "doctest", what: what.into() });
        }
        is_open = !is_open;
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rule: fn(&Source) -> Vec<Finding>, path: &str, text: &str, expected: &[usize]) {
        let source = Source::parse(path, text).unwrap();
        let mut lines: Vec<_> = rule(&source).iter().map(|finding| finding.line).collect();
        lines.sort_unstable();
        assert_eq!(lines, expected, "{path}: {text}");
    }

    #[test]
    fn io_and_clocks_in_pure_crates_are_found() {
        let text =
            "use std::net::IpAddr;\nuse std::fs;\nlet now = Instant::now();\nuse tokio::io;\n";
        check(purity, "core/routing/src/a.rs", text, &[1, 2, 3, 4]);
        check(purity, "actors/src/a.rs", text, &[]);
        check(purity, "core/resp/src/a.rs", "// tokio\nuse std::fmt;\n", &[]);
    }

    #[test]
    fn http_in_other_crates_is_found() {
        check(http, "actors/src/a.rs", "\nuse actix_web::web;\n", &[2]);
        check(http, "web/src/a.rs", "\nuse actix_web::web;\n", &[]);
    }

    #[test]
    fn actors_started_in_other_files_are_found() {
        let text = "fn f() {\na.start();\nAActor::start_in_arbiter(b, c);\na.map(Actor::start);\n\
            Supervisor::start(a);\nAActor::create(a);\nSyncArbiter::start(1, a) }";
        check(starts, "actors/src/session.rs", text, &[2, 3, 4, 5, 6, 7]);
        check(starts, "program/src/proxy/wiring.rs", text, &[]);
        check(starts, "actors/tests/a.rs", text, &[]);
        check(starts, "actors/src/a.rs", "fn f() { Proxy::start(a); a.start; }", &[]);
    }

    #[test]
    fn unwrap_outside_tests_is_found() {
        let text = "fn f() { a.unwrap(); }\n#[cfg(test)]\nmod tests { fn g() { a.unwrap(); } }\n";
        check(unwraps, "a/src/b.rs", text, &[1]);
        check(unwraps, "a/src/b/tests.rs", text, &[]);
        check(unwraps, "a/src/b.rs", "fn f() { a.unwrap_or_default(); }", &[]);
    }

    #[test]
    fn sleeping_in_tests_is_found() {
        let text = "fn f() {\ntokio::time::sleep(a).await; std::thread::sleep(b); }\n";
        check(sleeps, "a/tests/b.rs", text, &[2, 2]);
        check(sleeps, "a/src/b.rs", text, &[]);
    }

    #[test]
    fn ignored_tests_and_tests_that_panic_are_found() {
        let text = "#[test]\n#[ignore]\nfn f() {}\n#[should_panic(expected = \"a\")]\nfn g() {}\n";
        check(test_attributes, "a/src/b.rs", text, &[2, 4]);
    }

    #[test]
    fn a_doctest_is_found() {
        let text = "//! ```text\n//! a\n//! ```\n/// ```\n/// f();\n/// ```\nfn f() {}\n";
        check(doctests, "a/src/b.rs", text, &[4]);
    }
}
