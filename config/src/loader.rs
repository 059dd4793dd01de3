//! Builds a configuration from its sources.
//!
//! ```text
//! defaults  <  file  <  environment  <  flags        (the right one takes precedence)
//! ```
//!
//! The caller adds the sources to a [`Loader`] in this order. The loader collects all errors with
//! their position instead of stopping at the first. The checks between settings run at the end and
//! are the same for all sources.
//!
//! Files are in TOML. Files with the extension `.ini` are parsed by [`crate::ini`] and may also
//! contain the setting names of older proxies ([`crate::earlier`]). Names are case-insensitive, and `-`
//! equals `_`.

pub(crate) mod any_file;
pub(crate) mod serve;

use std::collections::{BTreeMap, BTreeSet};

use toml::de::{DeTable, DeValue};

use crate::dashboard::DashboardConfig;
use crate::earlier;
use crate::error::{ConfigError, Origin, Problem, position};
use crate::ini;
use crate::settings::Config;
use crate::table::{self, Table};
use crate::text_file::is_ini;
use crate::validate::Finding;
use crate::value::{self, FOR_DASHBOARDS, Given};

/// Variables that are not settings: those that the command line parser reads, those of the other program
/// (`KEYWAY_DASHBOARD_ADDR` is a setting of a proxy), and those that Kubernetes sets in all pods if there is a
/// service named `keyway`.
const IGNORED_VARIABLES: &[&str] = &[
    "config",
    "dashboard",
    "login",
    "login_file",
    "tls",
    "cacert",
    "cert",
    "key",
    "addr",
    "retry_delay",
    "service_host",
    "service_port",
    "port",
];
const IGNORED_VARIABLE_PREFIXES: &[&str] = &["dashboard_", "service_port_", "port_"];

/// Settings of Redis that restrict access, and ours for the same purpose. Ignoring one would leave the proxy open.
const REDIS_NAMES: [(&str, &str); 4] = [
    ("requirepass", "session_auth"),
    ("aclfile", "acl_file"),
    ("tls_port", "tls_listen"),
    ("tls_ca_cert_file", "tls_ca_file"),
];

/// Minimum similarity of a suggested name, from 0 to 1.
const LIKENESS_MIN: f64 = 0.7;

/// The sources of all settings that are not at their default.
#[derive(Debug, Default)]
struct Origins(BTreeMap<&'static str, Origin>);

impl Origins {
    fn locate(&self, findings: Vec<Finding>) -> impl Iterator<Item = Problem> {
        findings.into_iter().map(|finding| {
            let other = || finding.other.and_then(|other| self.0.get(other));
            let origin = self.0.get(finding.key).or_else(other);
            Problem { origin: origin.cloned().unwrap_or(Origin::Default), text: finding.text }
        })
    }
}

/// Builds a [`Config`] from a file, the environment and flags, and collects all errors with their positions.
#[derive(Debug, Default)]
pub struct Loader<C = Config> {
    config: C,
    origins: Origins,
    problems: Vec<Problem>,
    warnings: Vec<Problem>,
    read_secret: Option<ReadSecret>,
    /// The given names that would restrict access in Redis or in `keyway serve`, by our setting.
    foreign_names: Vec<(&'static str, Problem)>,
    /// The settings that were given with an empty text.
    emptied: BTreeSet<&'static str>,
    /// The names that are for this table, if several tables share a file.
    accepts_name: Option<fn(&str) -> bool>,
}

/// Reads the file with this path, which contains a secret.
pub type ReadSecret = fn(&str) -> Result<String, String>;

/// A valid configuration.
#[derive(Debug)]
pub struct Loaded<C = Config> {
    /// The settings.
    pub config: C,
    /// The warnings.
    pub warnings: Vec<Problem>,
    /// The names of the settings that a source has set. For `keyway serve`, those of its proxy.
    pub given: BTreeSet<&'static str>,
}

impl<C: Table> Loader<C> {
    /// Starts with the defaults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts with these settings instead of the defaults.
    #[must_use]
    pub fn from_config(config: C) -> Self {
        Self { config, ..Self::default() }
    }

    /// Lets `NAME_file` name a file with the value of the secret `NAME`. Without this, such settings have no effect.
    #[must_use]
    pub fn reading_secrets(self, read: ReadSecret) -> Self {
        Self { read_secret: Some(read), ..self }
    }

    /// Adds the settings of a file. `name` is used in messages, and its extension determines the
    /// format.
    pub fn file(&mut self, name: &str, text: &str) {
        if is_ini(name) {
            self.ini(name, text);
        } else {
            self.toml(name, text);
        }
    }

    fn ini(&mut self, name: &str, text: &str) {
        let at = |offset: usize| {
            let (line, column) = position(text, offset);
            Origin::File { name: name.to_owned(), line, column }
        };
        let mut seen = BTreeMap::new();
        for entry in ini::parse(text) {
            let entry = match entry {
                Ok(entry) => entry,
                Err(fault) => {
                    self.problems
                        .push(Problem { origin: at(fault.at), text: fault.text.to_owned() });
                    continue;
                }
            };
            let name = &setting_name(entry.key);
            self.note_duplicate(&mut seen, name, at(entry.key_at));
            if !is_setting::<C>(name) && earlier_key::<C>(name).is_none() {
                let closest = closest_to(name, settings_and_earlier::<C>());
                self.unknown(at(entry.key_at), name, closest);
            } else if !entry.value.is_empty() {
                // A key without a value is ignored, as in Codis.
                self.set_earlier(name, entry.value, &at(entry.value_at));
            }
        }
    }

    fn note_duplicate(&mut self, seen: &mut BTreeMap<String, Origin>, name: &str, origin: Origin) {
        if let Some(Origin::File { line, .. }) = seen.insert(name.to_owned(), origin.clone()) {
            let text = format!("`{name}` is set twice, line {line} is ignored");
            self.warnings.push(Problem { origin, text });
        }
    }

    fn toml(&mut self, name: &str, text: &str) {
        let at = |offset: usize| {
            let (line, column) = position(text, offset);
            Origin::File { name: name.to_owned(), line, column }
        };
        let table = match DeTable::parse(text) {
            Ok(table) => table.into_inner(),
            Err(error) => {
                let offset = error.span().map_or(0, |span| span.start);
                let (offset, text) = without_quotes::<C>(text, offset)
                    .unwrap_or_else(|| (offset, error.message().replace('\n', ", ")));
                return self.problems.push(Problem { origin: at(offset), text });
            }
        };
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        let mut seen = BTreeMap::new();
        for (key, value) in entries {
            let name = &setting_name(key.get_ref());
            if self.accepts_name.is_some_and(|accepts| !accepts(name)) {
                continue;
            }
            let current_names = if C::HAS_EARLIER_NAMES { earlier::of_codis30(name) } else { None };
            let name = match current_names {
                Some([setting, ..]) => setting,
                // An old name without a corresponding setting.
                Some([]) => continue,
                None => name.as_str(),
            };
            if let DeValue::Table(table) = value.get_ref()
                && table.keys().any(|inner| table::key::<C>(inner.get_ref()).is_some())
            {
                let text = format!("`[{name}]`: settings cannot be in a table, remove this line");
                self.problems.push(Problem { origin: at(key.span().start), text });
                continue;
            }
            if !is_setting::<C>(name) {
                self.unknown(at(key.span().start), name, closest_setting::<C>(name));
                continue;
            }
            self.note_duplicate(&mut seen, name, at(key.span().start));
            let given = match value.get_ref() {
                DeValue::String(text) => Given::Text(text),
                DeValue::Integer(integer) => match integer.radix() {
                    10 => Given::Number(integer.as_str()),
                    _ => Given::Other("a number that is not decimal"),
                },
                DeValue::Float(float) => Given::Number(float.as_str()),
                DeValue::Boolean(switch) => Given::Switch(*switch),
                DeValue::Datetime(_) => Given::Other("a date"),
                DeValue::Array(items) => {
                    let texts: Option<Vec<&str>> =
                        items.iter().map(|item| item.get_ref().as_str()).collect();
                    texts.map_or(Given::Other("a list"), Given::Texts)
                }
                DeValue::Table(_) => Given::Other("a table"),
            };
            self.set(name, &given, at(value.span().start));
        }
    }

    /// Adds the settings of environment variables. A variable with our prefix that is not a setting
    /// causes a warning if its name is similar to one.
    pub fn environment<V: AsRef<str>>(&mut self, variables: impl IntoIterator<Item = (V, V)>) {
        self.variables(C::PREFIX, variables);
    }

    fn variables<V: AsRef<str>>(
        &mut self,
        prefix: &str,
        variables: impl IntoIterator<Item = (V, V)>,
    ) {
        let mut ours: Vec<(String, String, V)> = variables
            .into_iter()
            .filter_map(|(variable, value)| {
                let name = variable.as_ref().strip_prefix(prefix)?.to_lowercase();
                Some((variable.as_ref().to_owned(), name, value))
            })
            .collect();
        // Short names first, so that the full name takes precedence.
        ours.sort_by_key(|(variable, name, _)| (full_name::<C>(name) == name, variable.clone()));
        for (variable, name, value) in &ours {
            // The container image always sets KEYWAY_LISTEN, so it must not reopen a port that the
            // file has closed with an empty `proxy_addr`. KEYWAY_PROXY_ADDR can still do that.
            if name == "listen" && self.emptied.contains("proxy_addr") {
                let text = "it is ignored, because the file closes the port without TLS: \
                            KEYWAY_PROXY_ADDR would open it"
                    .to_owned();
                self.warnings.push(Problem {
                    origin: Origin::Environment { variable: variable.clone() },
                    text,
                });
                continue;
            }
            let name = full_name::<C>(name);
            let origin = Origin::Environment { variable: variable.clone() };
            if let Some(key) = table::key::<C>(name) {
                // Templates leave a variable empty if it has no value. So an empty one is ignored,
                // unless an empty text is a value of this setting.
                if key.field.may_be_empty() || !value.as_ref().trim().is_empty() {
                    self.set(name, &Given::Word(value.as_ref()), origin);
                }
            } else if is_setting::<C>(name) {
                self.set(name, &Given::Word(value.as_ref()), origin);
            } else if own_name::<C>(name).is_some()
                && !value.as_ref().is_empty()
                && !value.as_ref().starts_with("tcp://")
            {
                self.unknown(origin, name, None);
            } else if let Some(closest) = closest_setting::<C>(name)
                && !is_ignored(name, value.as_ref())
            {
                self.unknown(origin, name, Some(closest));
            }
        }
    }

    /// Adds a setting from the command line. `flag` is used in messages.
    pub fn flag(&mut self, flag: &'static str, key: &str, value: &str) {
        self.set(key, &Given::Word(value), Origin::Flag { flag });
    }

    /// Adds a flag of an older proxy. `name` is the corresponding key in the files of that proxy.
    pub fn earlier_flag(&mut self, flag: &'static str, name: &str, value: &str) {
        self.set_earlier(name, value, &Origin::Flag { flag });
    }

    /// Validates the settings and returns the configuration.
    ///
    /// # Errors
    /// All errors in all sources.
    pub fn finish(mut self) -> Result<Loaded<C>, ConfigError> {
        // Such a name is an error if ignoring it would leave a port open, and only a warning if our
        // own setting protects that port.
        for (own, problem) in self.foreign_names {
            let is_set = self.origins.0.contains_key(own) && !self.emptied.contains(own);
            if is_set { &mut self.warnings } else { &mut self.problems }.push(problem);
        }
        let findings = self.config.check();
        self.problems.extend(self.origins.locate(findings.errors));
        self.warnings.extend(self.origins.locate(findings.warnings));
        for found in [&mut self.problems, &mut self.warnings] {
            found.sort_by(|a, b| a.origin.cmp(&b.origin));
        }
        if self.problems.is_empty() {
            let given = self.origins.0.into_keys().collect();
            Ok(Loaded { config: self.config, warnings: self.warnings, given })
        } else {
            Err(ConfigError { problems: self.problems, warnings: self.warnings })
        }
    }

    /// Sets a setting by its name or by the name that an older proxy uses.
    fn set_earlier(&mut self, name: &str, value: &str, origin: &Origin) {
        let Some(earlier) = earlier_key::<C>(name) else {
            return self.set(name, &Given::Word(value), origin.clone());
        };
        let value = earlier.value(value);
        for key in earlier.settings.iter().filter_map(|name| table::key::<C>(name)) {
            match key.field.store(&mut self.config, &Given::Word(&value)) {
                Ok(()) => {
                    self.origins.0.insert(key.name, origin.clone());
                }
                Err(error) => {
                    // The other settings would fail with the same error.
                    let text = format!("`{name}` {error}");
                    return self.problems.push(Problem { origin: origin.clone(), text });
                }
            }
        }
    }

    fn set(&mut self, name: &str, given: &Given<'_>, origin: Origin) {
        if let Some(secret) = secret_of::<C>(name) {
            return self.set_from_file(secret, given, origin);
        }
        let Some(key) = table::key::<C>(name) else {
            return self.unknown(origin, name, closest_setting::<C>(name));
        };
        if let Given::Text(text) | Given::Word(text) = given
            && key.field.may_be_secret()
            && text.split_once("${").is_some_and(|(_, rest)| rest.contains('}'))
        {
            let text = format!(
                "`{}` contains `${{...}}`, which is used as it is: Keyway does not expand \
                 variables",
                key.name
            );
            self.warnings.push(Problem { origin: origin.clone(), text });
        }
        match key.field.store(&mut self.config, given) {
            Ok(()) => {
                self.origins.0.insert(key.name, origin);
                if matches!(given, Given::Text("") | Given::Word("")) {
                    self.emptied.insert(key.name);
                } else {
                    self.emptied.remove(key.name);
                }
            }
            Err(error) => {
                self.problems.push(Problem { origin, text: format!("`{}` {error}", key.name) });
            }
        }
    }

    fn set_from_file(&mut self, name: &str, path: &Given<'_>, origin: Origin) {
        let read = match (value::text(path), self.read_secret) {
            (Ok(""), _) | (Ok(_), None) => return,
            (Ok(path), Some(read)) => {
                read(path).map_err(|error| format!("cannot be used: {error}"))
            }
            (Err(error), _) => Err(error.to_string()),
        };
        match read {
            Ok(text) => self.set(name, &Given::Text(&text), origin),
            Err(text) => {
                self.problems.push(Problem { origin, text: format!("`{name}_file` {text}") });
            }
        }
    }

    fn unknown(&mut self, origin: Origin, name: &str, closest: Option<&str>) {
        if let Some(own) = own_name::<C>(name) {
            let text = format!("`{name}` is a setting of Redis, and has no effect: use `{own}`");
            return self.foreign_names.push((own, Problem { origin, text }));
        }
        let is_in_file = matches!(origin, Origin::File { .. });
        if is_in_file && self.accepts_name.is_some() {
            return self.problems.push(Problem { origin, text: serve::unknown(name) });
        }
        if is_in_file && is_setting::<crate::ServeConfig>(name) {
            let problem = Problem {
                origin,
                text: format!("`{name}` only has an effect with `keyway serve`"),
            };
            return match serve::protection::<C>(name) {
                Some(own) => self.foreign_names.push((own, problem)),
                None => self.warnings.push(problem),
            };
        }
        let text = match closest {
            _ if is_in_file && table::key::<DashboardConfig>(name).is_some() => {
                format!("`{name}` is not a setting of a proxy. {FOR_DASHBOARDS}")
            }
            _ if is_in_file && table::key::<Config>(name).is_some() => {
                format!("`{name}` is a setting of a proxy, not of a dashboard")
            }
            Some(closest) => format!("unknown setting `{name}`, did you mean `{closest}`?"),
            None => format!("unknown setting `{name}`, `{}` lists all settings", C::DEFAULT_CONFIG),
        };
        self.warnings.push(Problem { origin, text });
    }
}

/// Returns the position and the error text for a string without quotes, as in `proxy_addr =
/// 127.0.0.1:19000`. The error does not quote the value, because it may be a password.
fn without_quotes<C: Table>(text: &str, offset: usize) -> Option<(usize, String)> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text.get(start..)?.lines().next()?;
    let (name, value) = line.split_once('=')?;
    let key = table::key::<C>(&setting_name(name.trim()))?;
    let value = value.trim_start();
    let is_bare = key.field.is_text() && !value.starts_with(['"', '\'', '[', '{']);
    let value_start = start + line.len() - value.len();
    let name = key.name;
    is_bare.then(|| (value_start, format!("`{name}` must be a string in quotes: {name} = \"...\"")))
}

/// Whether a file itself contains a password or a token.
#[must_use]
pub fn has_secrets<C: Table>(name: &str, text: &str) -> bool {
    let mut loader = Loader::<C>::new();
    loader.file(name, text);
    value::has_secrets(&loader.config)
}

fn is_setting<C: Table>(name: &str) -> bool {
    table::key::<C>(name).is_some() || secret_of::<C>(name).is_some()
}

/// The secret whose value is in the file of this setting.
fn secret_of<C: Table>(name: &str) -> Option<&'static str> {
    let key = table::key::<C>(name.strip_suffix("_file")?)?;
    key.field.may_be_secret().then_some(key.name)
}

/// Our setting for one of the [`REDIS_NAMES`].
fn own_name<C: Table>(name: &str) -> Option<&'static str> {
    REDIS_NAMES
        .iter()
        .find(|(of_redis, own)| *of_redis == name && is_setting::<C>(own))
        .map(|(_, own)| *own)
}

fn setting_name(key: &str) -> String {
    key.to_ascii_lowercase().replace('-', "_")
}

fn full_name<C: Table>(name: &str) -> &str {
    C::SHORT_VARIABLES.iter().find(|(short, _)| *short == name).map_or(name, |(_, full)| full)
}

/// Returns the setting with the most similar name, if there is one.
fn closest_setting<C: Table>(name: &str) -> Option<&'static str> {
    closest_to(name, table::keys::<C>().map(|key| key.name))
}

fn settings_and_earlier<C: Table>() -> impl Iterator<Item = &'static str> {
    let mut names = Vec::from_iter(table::keys::<C>().map(|key| key.name));
    if C::HAS_EARLIER_NAMES {
        names.extend(earlier::names());
    }
    names.into_iter()
}

fn earlier_key<C: Table>(name: &str) -> Option<&'static earlier::EarlierKey> {
    if C::HAS_EARLIER_NAMES { earlier::key(name) } else { None }
}

fn closest_to(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    known
        .map(|known| (strsim::jaro_winkler(known, name), known))
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .filter(|(likeness, _)| *likeness >= LIKENESS_MIN)
        .map(|(_, closest)| closest)
}

/// Whether a variable with our prefix is known to be no setting, and so needs no warning.
fn is_ignored(name: &str, value: &str) -> bool {
    // Kubernetes sets the variables with `_service_` and `_port` for a service such as
    // `keyway-proxy`.
    IGNORED_VARIABLES.contains(&name)
        || IGNORED_VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name.contains("_service_host")
        || name.contains("_service_port")
        || name
            .split_once("_port_")
            .is_some_and(|(_, rest)| rest.starts_with(|letter: char| letter.is_ascii_digit()))
        || (name.ends_with("_port") && value.starts_with("tcp://"))
}

#[cfg(test)]
mod tests;
