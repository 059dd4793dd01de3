//! `xtask tidy`: checks the repository's own rules, which other tools do not check.
//!
//! | module      | rules about                                                             |
//! |-------------|-------------------------------------------------------------------------|
//! | `files`     | head comments, white space, unfinished work                             |
//! | `code`      | restricted APIs: I/O, HTTP, `start`, `unwrap`, sleeps                   |
//! | `forms`     | forms of code and comments that are hard to read                        |
//! | `messages`  | the grammar of log lines and error texts                                |
//! | `manifests` | dependencies between crates, lints, licenses                            |
//! | `layers`    | dependencies between the modules of `actors`                            |
//! | `documents` | settings, routes, fields and commands that must be documented           |
//! | `links`     | links, source paths and the index of the manual                        |
//! | `guarantees` | the tests that each guarantee names                                    |
//! | `invariants` | the numbers of invariants                                              |
//!
//! A rule is a function that checks a file or the whole tree, and has a test with a bad example.
//! `tidy-allow.txt` lists exceptions (`allow`), and may only shrink.

mod allow;
mod code;
mod documents;
mod files;
mod forms;
mod guarantees;
mod invariants;
mod layers;
mod links;
mod manifests;
mod messages;
mod source;

use std::fmt;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use crate::repository::root;
use source::Tree;

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    path: String,
    line: usize,
    rule: &'static str,
    what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, line, rule, what } = self;
        write!(f, "{path}:{line}: {rule}: {what}")
    }
}

/// Prints all findings. Fails if there are any.
#[expect(clippy::print_stdout, reason = "the findings are its output")]
pub(crate) fn run() -> Result<()> {
    let findings = check(&root())?;
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        count => bail!("{count} findings"),
    }
}

fn check(root: &Path) -> Result<Vec<Finding>> {
    let tree = Tree::read(root)?;
    let mut findings = Vec::new();
    for source in tree.sources() {
        findings.extend(files::check(source));
        findings.extend(code::check(source));
        findings.extend(forms::check(source));
        findings.extend(messages::check(source));
    }
    for (path, text) in tree.texts() {
        findings.extend(files::check_text(path, text));
    }
    findings.extend(manifests::check(&tree)?);
    findings.extend(layers::check(&tree)?);
    findings.extend(documents::check(&tree)?);
    findings.extend(links::check(&tree, &|path| root.join(path).exists()));
    findings.extend(invariants::check(tree.texts()));
    findings.extend(guarantees::check(&tree)?);
    let allowed = tree.text(allow::PATH).context("read the allow list")?;
    Ok(allow::apply(allowed, findings))
}

#[cfg(test)]
mod tests;
