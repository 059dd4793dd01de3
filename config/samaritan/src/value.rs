//! The types of values: text, numbers, durations, switches, enums, lists and sections.
//!
//! A value of the wrong type is reported and read as if it was missing, so that one run reports all
//! problems of a file.
//!
//! Pure.

use std::cell::RefCell;
use std::time::Duration;

use crate::yaml::{Content, Node};

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1.
    pub column: usize,
    /// The path of the value, the problem, and what to do.
    pub text: String,
}

/// All problems of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The file cannot be used.
    pub errors: Vec<Problem>,
    /// Settings without effect.
    pub warnings: Vec<Problem>,
}

/// Names of an enum in the file, with their numbers.
pub(crate) type Choices<T> = &'static [(&'static str, i32, T)];

/// A value with its path, such as `static_services[0].name`.
pub(crate) struct Value<'f> {
    node: &'f Node,
    path: String,
    findings: &'f RefCell<Findings>,
}

/// A mapping with known keys. Keys without a value are missing.
pub(crate) struct Section<'f> {
    entries: Vec<(&'static str, Value<'f>)>,
    /// The section itself.
    value: Value<'f>,
}

impl<'f> Value<'f> {
    /// The whole file.
    pub(crate) fn root(node: &'f Node, findings: &'f RefCell<Findings>) -> Self {
        Self { node, path: String::new(), findings }
    }

    fn problem(&self, text: &str) -> Problem {
        let text = if self.path.is_empty() {
            format!("the file {text}")
        } else {
            format!("`{}` {text}", self.path)
        };
        Problem { line: self.node.at.line, column: self.node.at.column, text }
    }

    /// Reports an error. The text follows the path.
    pub(crate) fn refuse(&self, text: &str) {
        self.findings.borrow_mut().errors.push(self.problem(text));
    }

    /// Whether any error was reported in the file so far.
    pub(crate) fn has_errors(&self) -> bool {
        !self.findings.borrow().errors.is_empty()
    }

    /// Reports a warning.
    pub(crate) fn warn(&self, text: &str) {
        self.findings.borrow_mut().warnings.push(self.problem(text));
    }

    fn at(&self, node: &'f Node, path: String) -> Self {
        Self { node, path, findings: self.findings }
    }

    /// Reports that the value must be `what`, and returns `None` for the caller to pass on.
    fn expected<T>(&self, what: &str) -> Option<T> {
        self.refuse(&format!("must be {what}"));
        None
    }

    /// The text of a value that is neither a list nor a mapping.
    fn scalar(&self) -> Option<&'f str> {
        match &self.node.content {
            Content::Plain(text) | Content::Quoted(text) => Some(text),
            Content::Null | Content::List(_) | Content::Mapping(_) => None,
        }
    }

    /// Text that is not empty.
    pub(crate) fn text(&self) -> Option<&'f str> {
        let text = self.scalar().filter(|text| !text.is_empty());
        text.or_else(|| self.expected("a text that is not empty"))
    }

    /// Text that may be empty.
    pub(crate) fn text_or_empty(&self) -> Option<&'f str> {
        self.scalar().or_else(|| self.expected("a text"))
    }

    /// An integer from 0 to `max`.
    pub(crate) fn number(&self, max: u32) -> Option<u32> {
        let number = self.scalar().and_then(|text| config::parse_count(text).ok());
        let number = number.filter(|number| *number <= max);
        number.or_else(|| self.expected(&format!("an integer from 0 to {max}")))
    }

    pub(crate) fn switch(&self) -> Option<bool> {
        let switch = config::parse_switch(self.scalar().unwrap_or_default());
        switch.ok().or_else(|| self.expected("`true` or `false`"))
    }

    /// A duration above zero.
    pub(crate) fn duration(&self) -> Option<Duration> {
        let text = self.scalar().unwrap_or_default();
        // A number without a unit is refused here, so the unit for such numbers below is never
        // used.
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return self.expected(&format!("a duration with a unit, such as `{text}s`"));
        }
        let duration = config::parse_long_duration(text, Duration::ZERO).ok();
        let duration = duration.filter(|duration| !duration.is_zero());
        duration.or_else(|| self.expected("a duration above zero, such as `3s` or `500ms`"))
    }

    /// The value of an enum, by its name in any case or by its number.
    pub(crate) fn choice<T: Copy + 'static>(&self, choices: Choices<T>) -> Option<T> {
        let text = self.scalar().unwrap_or_default();
        let found = choices.iter().find(|(name, number, _)| {
            name.eq_ignore_ascii_case(text) || text.parse::<i32>().ok() == Some(*number)
        });
        found.map(|(.., value)| *value).or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, ..)| format!("`{name}`")).collect();
            self.expected(&format!("one of {}", names.join(", ")))
        })
    }

    /// The items of a list.
    pub(crate) fn items(&self) -> Vec<Value<'f>> {
        let Content::List(items) = &self.node.content else {
            self.refuse("must be a list: put `- ` in front of each item");
            return Vec::new();
        };
        let item = |(index, node)| self.at(node, format!("{}[{index}]", self.path));
        items.iter().enumerate().map(item).collect()
    }

    /// A mapping with these keys, which are given in snake case. Others are reported.
    pub(crate) fn section(self, known: &'static [&'static str]) -> Section<'f> {
        let mut entries: Vec<(&'static str, Value<'f>)> = Vec::new();
        let pairs = match &self.node.content {
            Content::Mapping(pairs) => pairs.as_slice(),
            _ => {
                self.refuse(&format!("must contain the keys {}", listed(known)));
                &[]
            }
        };
        for (key, node) in pairs {
            let given = match &key.content {
                Content::Plain(text) | Content::Quoted(text) => text.as_str(),
                _ => "",
            };
            let path = if self.path.is_empty() {
                given.to_owned()
            } else {
                format!("{}.{given}", self.path)
            };
            let Some(name) = known.iter().find(|name| is_name(given, name)) else {
                let text = format!("is unknown: remove it, or use {}", listed(known));
                self.at(key, path).refuse(&text);
                continue;
            };
            let value = self.at(node, path);
            if entries.iter().any(|(seen, _)| seen == name) {
                self.at(key, value.path).refuse("is set twice: remove one");
            } else if value.node.content != Content::Null {
                entries.push((*name, value));
            }
        }
        Section { entries, value: self }
    }
}

impl<'f> Section<'f> {
    /// Removes a value, so that it can be read.
    pub(crate) fn take(&mut self, name: &'static str) -> Option<Value<'f>> {
        let index = self.entries.iter().position(|(known, _)| *known == name)?;
        Some(self.entries.swap_remove(index).1)
    }

    /// Like [`Self::take`], but reports an error if the value is missing. `hint` follows its name in
    /// the error.
    pub(crate) fn require(&mut self, name: &'static str, hint: &str) -> Option<Value<'f>> {
        let found = self.take(name);
        if found.is_none() {
            self.value.refuse(&format!("requires `{name}`{hint}"));
        }
        found
    }

    /// The section itself, for further problems.
    pub(crate) fn value(&self) -> &Value<'f> {
        &self.value
    }
}

fn listed(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Whether a key is this name in snake case or camel case.
fn is_name(given: &str, snake: &str) -> bool {
    let mut camel = String::with_capacity(snake.len());
    for (index, word) in snake.split('_').enumerate() {
        let (first, rest) = word.split_at(word.len().min(1));
        camel.push_str(&if index > 0 { first.to_ascii_uppercase() } else { first.to_owned() });
        camel.push_str(rest);
    }
    given == snake || given == camel
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_snake_case_or_camel_case() {
        for given in ["connect_timeout", "connectTimeout"] {
            assert!(is_name(given, "connect_timeout"), "{given}");
        }
        for given in ["connecttimeout", "ConnectTimeout", "connect-timeout", ""] {
            assert!(!is_name(given, "connect_timeout"), "{given}");
        }
        assert!(is_name("ip", "ip"));
    }
}
