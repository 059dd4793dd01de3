//! `/page/problems.html`: what each kind of problem means. The page is part of the program, because a site
//! may have no manual.

use std::fmt::Write as _;
use std::sync::LazyLock;

use admin_api::problems::{EXPLANATIONS, Explanation};

use crate::shared::page::File;

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Problems · Keyway</title>
<link rel="icon" type="image/svg+xml" href="/page/icon.svg">
<link rel="stylesheet" href="/page/style.css">
<link rel="stylesheet" href="/page/dashboard.css">
<main id="explanations">
<h1>Problems and warnings</h1>
"#;

static HTML: LazyLock<String> = LazyLock::new(|| {
    let mut html = HEAD.to_owned();
    for (subject, kinds) in EXPLANATIONS {
        // Writing to a string cannot fail.
        let _ = writeln!(html, "<h2>{subject}</h2>");
        for Explanation { kind, meaning, effect, advice } in *kinds {
            let name = kind.name();
            let meaning = with_code(meaning);
            let effect = with_code(effect);
            let advice = with_code(advice);
            let _ = writeln!(
                html,
                "<section class=card id={name}><h3><code>{name}</code></h3><p>{meaning}\
                 <p><b>Clients notice:</b> {effect}<p><b>What to do:</b> {advice}</section>"
            );
        }
    }
    html + "</main>\n"
});

pub(super) const NAME: &str = "problems.html";

pub(super) fn file() -> File {
    File { name: NAME, content_type: "text/html; charset=utf-8", content: &HTML }
}

/// A text of the table as HTML.
fn with_code(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    // Every second part is between backticks, and becomes code.
    let parts = text.split('`').zip([("", ""), ("<code>", "</code>")].into_iter().cycle());
    parts.flat_map(|(part, (start, end))| [start, part, end]).collect()
}
