//! Formats the configuration: the default file, the reference, and the JSON of the admin API.

use std::fmt::Write as _;

use crate::settings::Config;
use crate::table::{Key, Table, key};
use crate::value::Shown;

/// Returns a settings file with all settings, their documentation and their defaults.
#[must_use]
pub fn default_file<C: Table>() -> String {
    let mut config = C::default();
    let mut file = C::HEAD.to_owned();
    let common =
        ("The settings that most people need", C::COMMON.iter().filter_map(|name| key(name)));
    let others = C::sections().iter().map(|section| {
        let keys = section.keys.iter().filter(|key| !C::COMMON.contains(&key.name));
        (section.title, keys.collect())
    });
    for (title, keys) in std::iter::once((common.0, Vec::from_iter(common.1))).chain(others) {
        write_to(&mut file, format_args!("\n\n# ---- {title} ----\n"));
        for key in keys {
            file.push('\n');
            for line in key.doc {
                write_to(&mut file, format_args!("#{line}\n"));
            }
            let value = toml_value(&key.field.show(&mut config));
            write_to(&mut file, format_args!("{} = {value}\n", key.name));
        }
    }
    file
}

/// Returns Markdown tables of all settings for docs/reference/settings.md.
#[must_use]
pub fn reference<C: Table>() -> String {
    let mut config = C::default();
    let mut text = String::new();
    for section in C::sections() {
        write_to(&mut text, format_args!("### {}\n\n", section.title));
        text.push_str("| setting | type | default | description |\n|---|---|---|---|\n");
        for key in section.keys {
            let default = toml_value(&key.field.show(&mut config));
            write_to(
                &mut text,
                format_args!(
                    "| `{}` | {} | `{default}` | {} |\n",
                    key.name,
                    key.field.kind(),
                    meaning(key)
                ),
            );
        }
        text.push('\n');
    }
    text
}

impl Config {
    /// See [`public_json`].
    #[must_use]
    pub fn to_public_json(&self) -> serde_json::Map<String, serde_json::Value> {
        public_json(self)
    }
}

/// Returns all settings except secrets in the format of the Codis admin API. Durations and sizes are
/// strings with a unit; URLs have no query.
#[must_use]
pub fn public_json<C: Table>(config: &C) -> serde_json::Map<String, serde_json::Value> {
    // A field is only reached through `&mut`, even to read it, so this works on a copy.
    let mut config = config.clone();
    C::sections()
        .iter()
        .flat_map(|section| section.keys)
        .filter_map(|key| {
            let value = match key.field.show(&mut config) {
                Shown::Text(text) => text.into(),
                Shown::Count(count) => count.into(),
                Shown::Integer(number) => number.into(),
                Shown::Switch(switch) => switch.into(),
                Shown::Texts(texts) => texts.into(),
                Shown::Url(url) => match url.split_once('?') {
                    Some((public, _)) => format!("{public}?***").into(),
                    None => url.into(),
                },
                Shown::Secret | Shown::Secrets => return None,
            };
            Some((key.name.to_owned(), value))
        })
        .collect()
}

fn meaning<C>(key: &Key<C>) -> String {
    let lines: Vec<&str> = key.doc.iter().map(|line| line.trim()).collect();
    lines.join(" ")
}

fn toml_value(shown: &Shown) -> String {
    match shown {
        Shown::Text(text) | Shown::Url(text) => toml::Value::from(text.as_str()).to_string(),
        Shown::Count(count) => count.to_string(),
        Shown::Integer(number) => number.to_string(),
        Shown::Switch(switch) => switch.to_string(),
        Shown::Texts(texts) => toml::Value::from(texts.clone()).to_string(),
        Shown::Secrets => "[]".to_owned(),
        Shown::Secret => "\"\"".to_owned(),
    }
}

fn write_to(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    text.write_fmt(arguments).expect("writing to a `String` cannot fail");
}

#[cfg(test)]
mod tests;
