//! Rules about documents: settings, routes, fields and commands must be documented.

use anyhow::Result;

use super::Finding;
use super::source::Kind;
use super::source::Source;
use super::source::Token;
use super::source::Tree;
use crate::{gen_docs, gen_rules};

/// The structures that the admin API returns, by file.
const ANSWERS: [(&str, &[&str]); 2] = [
    ("actors/src/queries.rs", &["ProxyOverview", "CommandCalls"]),
    ("actors/src/backend_conn/status.rs", &["BackendStatus"]),
];

const ADMIN_API: &str = "docs/reference/admin-api.md";

/// The HTTP server of a dashboard has its own document.
const DASHBOARD_SERVER: &str = "web/src/dashboard";
const DASHBOARD_API: &str = "docs/reference/dashboard-api.md";

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let configuration = tree.text("docs/reference/settings.md")?;
    for source in tree.sources_in("config/src/settings.rs") {
        findings.extend(undescribed(source, &settings(source), configuration, "setting"));
    }
    let admin_api = tree.text(ADMIN_API)?;
    let dashboard_api = tree.text(DASHBOARD_API)?;
    for source in tree.sources_in("web/src/") {
        let is_of_dashboard = source.path.starts_with(DASHBOARD_SERVER);
        let document = if is_of_dashboard { dashboard_api } else { admin_api };
        findings.extend(undescribed(source, &routes(source), document, "route"));
        findings.extend(undescribed(source, &codes(source), document, "error code"));
    }
    for (path, names) in ANSWERS {
        for source in tree.sources_in(path) {
            let fields: Vec<_> = names.iter().flat_map(|name| fields(source, name)).collect();
            findings.extend(undescribed(source, &fields, admin_api, "field"));
        }
    }
    findings.extend(commands(tree.text("docs/reference/commands.md")?));
    if tree.text(gen_rules::PATH)? != gen_rules::expected(tree.texts()) {
        let what = "run `cargo xtask gen-rules`".to_owned();
        findings.push(Finding {
            path: gen_rules::PATH.to_owned(),
            line: 1,
            rule: "documents",
            what,
        });
    }
    Ok(findings)
}

/// A name that a document must contain in backticks, with its line.
type Named<'s> = (usize, &'s str);

fn undescribed(source: &Source, named: &[Named<'_>], document: &str, what: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if named.is_empty() && what != "error code" && what != "route" {
        // The code has changed, so that this rule no longer finds anything to check.
        findings.push(finding(source, 1, format!("this file contains no {what}: update the rule")));
    }
    for (line, name) in named {
        if !document.contains(&format!("`{name}`")) {
            let text = format!("the {what} `{name}` is not documented");
            findings.push(finding(source, *line, text));
        }
    }
    findings
}

fn finding(source: &Source, line: usize, what: String) -> Finding {
    Finding { path: source.path.clone(), line, rule: "documents", what }
}

/// The names in `settings! { name: Kind = default; }`.
fn settings(source: &Source) -> Vec<Named<'_>> {
    let table = block(source, &["settings", "!", "{"]);
    let entries = table.windows(4).filter_map(|entry| match entry {
        [name, colon, kind, is] if colon.is(":") && kind.word().is_some() && is.is("=") => {
            Some((name.line, name.word()?))
        }
        _ => None,
    });
    entries.collect()
}

/// The paths of `.route("/path", ...)`.
fn routes(source: &Source) -> Vec<Named<'_>> {
    let calls = source.find(&[".", "route", "("]).filter(|call| !is_test(call));
    calls.filter_map(|call| call.get(3)).filter_map(literal).collect()
}

/// The codes of `code: "code"`.
fn codes(source: &Source) -> Vec<Named<'_>> {
    let fields = source.find(&["code", ":"]).filter(|field| !is_test(field));
    fields.filter_map(|field| field.get(2)).filter_map(literal).collect()
}

fn is_test(tokens: &[Token]) -> bool {
    tokens.first().is_some_and(|token| token.is_test)
}

fn literal(token: &Token) -> Option<Named<'_>> {
    token.text().map(|text| (token.line, text))
}

/// The public fields of a structure, without those with `#[serde(skip)]`.
fn fields<'s>(source: &'s Source, name: &str) -> Vec<Named<'s>> {
    let body = block(source, &["struct", name, "{"]);
    let entries = body.windows(6).filter_map(|entry| match entry {
        [skip, _, _, public, _, _] if skip.is("skip") && public.is("pub") => None,
        [_, _, _, public, name, colon] if public.is("pub") && colon.is(":") => {
            Some((name.line, name.word()?))
        }
        _ => None,
    });
    entries.collect()
}

/// The tokens from a pattern that ends with `{` to the matching `}`.
fn block<'s>(source: &'s Source, pattern: &[&str]) -> &'s [Token] {
    let tokens = source.find(pattern).next().unwrap_or_default();
    let mut depth = 0;
    let is_end = |token: &Token| {
        match token.kind {
            Kind::Mark('{') => depth += 1,
            Kind::Mark('}') => depth -= 1,
            _ => return false,
        }
        depth == 0
    };
    let end = tokens.iter().position(is_end).unwrap_or(0);
    tokens.get(..end).unwrap_or_default()
}

/// `docs/reference/commands.md` must be up to date, and every command must have a test.
fn commands(document: &str) -> Option<Finding> {
    let what = match gen_docs::expected() {
        Ok(expected) if expected == document => return None,
        Ok(_) => "run `cargo xtask gen-docs`".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    Some(Finding {
        path: "docs/reference/commands.md".to_owned(),
        line: 1,
        rule: "documents",
        what,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(named: &[Named<'_>]) -> Vec<String> {
        named.iter().map(|(_, name)| (*name).to_owned()).collect()
    }

    #[test]
    fn settings_routes_codes_and_fields_are_found() {
        let source = Source::parse(
            "a.rs",
            "settings! { [\"A\", Full] /// Doc.\n workers: Count = 0; log_file: FilePath = None; }
            fn f() { App::new().route(\"/stats\", web::get()); }
            const E: Body = Body { code: \"no_answer\", message: \"a\" };
            pub struct Overview { pub clients: usize, pub(crate) hidden: u8, pub uptime: u64 }
            pub struct Other { pub field: u8 }",
        )
        .unwrap();
        assert_eq!(names(&settings(&source)), ["workers", "log_file"]);
        assert_eq!(names(&routes(&source)), ["/stats"]);
        assert_eq!(names(&codes(&source)), ["no_answer"]);
        assert_eq!(names(&fields(&source, "Overview")), ["clients", "uptime"]);
    }

    #[test]
    fn undocumented_names_are_found() {
        let source = Source::parse("a.rs", "").unwrap();
        let findings = undescribed(&source, &[(1, "a"), (2, "b")], "| `a` | is |", "field");
        assert_eq!(findings.iter().map(|finding| finding.line).collect::<Vec<_>>(), [2]);
        assert_eq!(undescribed(&source, &[], "", "setting").len(), 1);
    }

    #[test]
    fn an_outdated_commands_document_is_found() {
        assert!(commands("# Commands\n").is_some());
        assert!(commands(&gen_docs::expected().unwrap()).is_none());
    }
}
