//! The modules of `actors` only use those below them.
//!
//! The head comment of its `lib.rs` has the order as a table, and the exceptions as a list.

use std::collections::BTreeSet;

use anyhow::Result;

use super::Finding;
use super::source::{Source, Token, Tree};

const FOLDER: &str = "actors/src/";
const ROOT: &str = "actors/src/lib.rs";

/// The most uses that may point upwards.
const EXCEPTIONS_MAX: usize = 8;

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let head = tree.text(ROOT)?;
    let order = order_in(head);
    let exceptions = exceptions_in(head);
    let mut needless = exceptions.clone();
    let mut findings = Vec::new();
    for source in tree.sources_in(FOLDER).filter(|source| source.path != ROOT) {
        let path = source.path.strip_prefix(FOLDER).unwrap_or_default();
        let module = path.split(['/', '.']).next().unwrap_or_default();
        let Some(position) = order.iter().position(|name| *name == module) else {
            if source.tokens.iter().any(|token| !token.is_test) {
                findings.push(finding(ROOT, 1, format!("the table of layers lacks `{module}`")));
            }
            continue;
        };
        let above = order.get(..position).unwrap_or_default();
        for token in used_modules(source) {
            let Some(used) = token.word().filter(|used| above.contains(used)) else { continue };
            if exceptions.contains(&(module, used)) {
                needless.remove(&(module, used));
            } else {
                let what = format!("`{module}` uses `{used}`, which is above it in {ROOT}");
                findings.push(finding(&source.path, token.line, what));
            }
        }
    }
    for (module, used) in needless {
        findings.push(finding(ROOT, 1, format!("`{module}` does not use `{used}` any more")));
    }
    if exceptions.len() > EXCEPTIONS_MAX {
        findings.push(finding(ROOT, 1, format!("more than {EXCEPTIONS_MAX} uses point upwards")));
    }
    Ok(findings)
}

fn finding(path: &str, line: usize, what: String) -> Finding {
    Finding { path: path.to_owned(), line, rule: "layers", what }
}

/// The words of a line that are in backticks.
fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// The modules in the table, from the top.
fn order_in(head: &str) -> Vec<&str> {
    head.lines().filter(|line| line.starts_with("//! |")).flat_map(quoted).collect()
}

/// The modules that may use one above them, each with that module.
fn exceptions_in(head: &str) -> BTreeSet<(&str, &str)> {
    let items = head.lines().filter(|line| line.starts_with("//! * ") && line.contains("` uses `"));
    let pairs = items.filter_map(|item| {
        let mut names = quoted(item);
        Some((names.next()?, names.next()?))
    });
    pairs.collect()
}

/// The first name of each path after `crate::`, also within its braces. Tests do not count.
fn used_modules(source: &Source) -> Vec<&Token> {
    const PREFIX: [&str; 3] = ["crate", ":", ":"];
    let mut names = Vec::new();
    for tokens in source.find(&PREFIX) {
        let mut depth = 0;
        let mut begins_path = true;
        for token in tokens.iter().skip(PREFIX.len()) {
            if begins_path && token.word().is_some() && !token.is_test {
                names.push(token);
            }
            depth += i32::from(token.is("{")) - i32::from(token.is("}"));
            if depth == 0 {
                break;
            }
            begins_path = depth == 1 && (token.is("{") || token.is(","));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(exceptions: &str, low: &str) -> Vec<String> {
        let head = format!("//! | all | [`top`], `low`, `base` |\n{exceptions}");
        let texts = vec![(ROOT.to_owned(), head), (format!("{FOLDER}low.rs"), low.to_owned())];
        let findings = check(&Tree::of(texts).unwrap()).unwrap();
        findings.into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn only_listed_uses_point_upwards() {
        let exception = "//! * `low` uses `top`: a reason.\n";
        let upwards = "use crate::{base::{a, b}, top::C};";
        assert_eq!(findings("", "use crate::base::{top, a};"), [""; 0]);
        assert_eq!(findings("", upwards).len(), 1);
        assert_eq!(findings("", "fn a() { crate::top::b() }").len(), 1);
        assert_eq!(findings(exception, upwards), [""; 0]);
        assert_eq!(findings(exception, ""), ["`low` does not use `top` any more"]);
    }
}
