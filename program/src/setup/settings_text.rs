//! The settings in a file of a machine, as its program reads them. Pure.
//!
//! Spelling, spaces, comments, and lines that a later one overrides make no difference.

use std::collections::BTreeMap;
use std::ops::Range;

use toml::Spanned;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Each line with one of these names adds to the earlier ones, instead of overriding them.
const ADDING_SERVER_SETTINGS: [&str; 6] =
    ["client-output-buffer-limit", "include", "loadmodule", "rename-command", "save", "user"];

/// How a file is written.
#[derive(Clone, Copy)]
pub(super) enum Syntax {
    Toml,
    /// The syntax of the configuration file of Redis and Valkey.
    Server,
    /// Lines of the form `NAME=VALUE`.
    Variables,
}

/// By name: the values that count.
pub(super) type Settings = BTreeMap<String, Vec<String>>;

/// The text of a file, and where its settings stand.
#[derive(Clone)]
pub(super) struct SettingsText {
    syntax: Syntax,
    text: String,
    /// In the order of the text.
    statements: Vec<Statement>,
}

#[derive(Clone)]
struct Statement {
    name: String,
    value: String,
    /// The place of the statement in the text, without the line break.
    span: Range<usize>,
}

impl SettingsText {
    /// Returns `None` if the program that uses the file could not read it.
    pub(super) fn parse(syntax: Syntax, text: &str) -> Option<Self> {
        let text = text.trim_start_matches(BYTE_ORDER_MARK);
        let statements = match syntax {
            Syntax::Toml => toml_statements(text)?,
            Syntax::Server => line_statements(text, server_setting),
            Syntax::Variables => line_statements(text, variable),
        };
        Some(Self { syntax, text: text.to_owned(), statements })
    }

    pub(super) fn settings(&self) -> Settings {
        let mut settings = Settings::new();
        for Statement { name, value, .. } in &self.statements {
            let values = settings.entry(name.clone()).or_default();
            if !ADDING_SERVER_SETTINGS.contains(&name.as_str()) {
                values.clear();
            }
            values.push(value.clone());
        }
        settings
    }

    /// This text, with the setting `name` as `other` has it. The setting keeps the place of its last line, so
    /// that no other line begins to override it.
    pub(super) fn with_setting_of(&self, other: &Self, name: &str) -> Option<Self> {
        let lines: Vec<&str> =
            other.spans_of(name).filter_map(|span| other.text.get(span)).collect();
        let mut replacement = lines.join("\n");
        let mut text = self.text.clone();
        // Going backwards keeps the earlier spans valid. The last line gets the replacement, and
        // `take` leaves an empty text for the others.
        for span in self.spans_of(name).rev() {
            text.replace_range(span, &std::mem::take(&mut replacement));
        }
        if !replacement.is_empty() {
            text = format!("{}\n{replacement}\n", text.trim_end());
        }
        Self::parse(self.syntax, &text)
    }

    fn spans_of(&self, name: &str) -> impl DoubleEndedIterator<Item = Range<usize>> {
        let named = self.statements.iter().filter(move |statement| statement.name == name);
        named.map(|statement| statement.span.clone())
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}

fn toml_statements(text: &str) -> Option<Vec<Statement>> {
    let table: BTreeMap<Spanned<String>, Spanned<toml::Value>> = toml::from_str(text).ok()?;
    let statement = |(name, value): (Spanned<String>, Spanned<toml::Value>)| Statement {
        span: name.span().start..value.span().end,
        name: name.into_inner(),
        value: value.into_inner().to_string(),
    };
    let mut statements: Vec<_> = table.into_iter().map(statement).collect();
    statements.sort_by_key(|statement| statement.span.start);
    Some(statements)
}

/// `read` returns the name and the value of a line that is no comment.
fn line_statements(text: &str, read: fn(&str) -> (String, String)) -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let content = line.trim();
        if !content.is_empty() && !content.starts_with('#') {
            let (name, value) = read(content);
            statements.push(Statement { name, value, span: start..start + line.trim_end().len() });
        }
        start += line.len();
    }
    statements
}

fn server_setting(line: &str) -> (String, String) {
    let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    (name.to_ascii_lowercase(), value.trim_start().to_owned())
}

fn variable(line: &str) -> (String, String) {
    let (name, value) = line.split_once('=').unwrap_or((line, ""));
    (name.trim_end().to_owned(), value.trim_start().to_owned())
}
