//! Collects the keys that the commands of a script get, and says in words what it does.
//!
//! Bounds: [`TEXTS_MAX`] texts in the result.

use std::collections::BTreeMap;

use routing::placement::{KeyText, ScriptAnalysis, ScriptReach, TextFindings};

use super::values::{Origin, Value, Values};
use crate::{Command, CommandTable};

const TEXTS_MAX: usize = 8;

/// Commands that use no key.
const WITHOUT_KEYS: [&str; 4] = ["time", "publish", "ping", "echo"];

/// Commands that can reach another database.
pub(super) const ACROSS_DATABASES: [&str; 4] = ["select", "move", "swapdb", "copy"];

/// The greatest distance between two keys of a command. If a call has an unknown number of
/// arguments, checking this many beyond the known ones finds a position of a key.
const KEY_DISTANCE_MAX: usize = 3;

/// Why the keys of a script cannot be told from its text. Of several doubts, the summary names the
/// one that comes first in this list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    OtherDatabase(String),
    VariableCommand,
    /// The keys of this command have no fixed position, or it has none.
    UnnamedKeys(String),
    IndirectCall,
    Reflection(&'static str),
    ChangesGlobal,
    TooComplex,
    Unreadable,
}

impl Doubt {
    /// Whether the script may run commands that the analysis has not seen.
    fn hides_commands(&self) -> bool {
        !matches!(self, Self::OtherDatabase(_) | Self::UnnamedKeys(_))
    }

    fn text(&self, line: usize) -> String {
        let action = match self {
            Self::OtherDatabase(command) => format!("runs {command}"),
            Self::UnnamedKeys(command) => {
                format!("runs {command}, whose keys the proxy cannot tell from the text")
            }
            Self::VariableCommand => "computes the name of a command".to_owned(),
            Self::IndirectCall => "uses `redis.call` or a library indirectly".to_owned(),
            Self::Reflection(name) => format!("uses `{name}`"),
            Self::ChangesGlobal => "changes a global variable".to_owned(),
            Self::TooComplex => return "is too long or too complex for the proxy".to_owned(),
            Self::Unreadable => return "has a text that the proxy cannot read".to_owned(),
        };
        if line == 0 { action } else { format!("{action} (line {line})") }
    }
}

/// A command as a reason names it, and its line.
type Place = (String, usize);

/// What the analysis has found so far.
pub(super) struct KeyUses<'a> {
    commands: &'a CommandTable,
    /// The origins of undeclared keys, each with the first command and line that uses it.
    undeclared: BTreeMap<Origin, Place>,
    /// The doubts, each with the first line that has caused it.
    doubts: BTreeMap<Doubt, usize>,
}

impl<'a> KeyUses<'a> {
    pub(super) fn new(commands: &'a CommandTable) -> Self {
        Self { commands, undeclared: BTreeMap::new(), doubts: BTreeMap::new() }
    }

    /// `line` is 0 if the doubt concerns the whole script.
    pub(super) fn doubt(&mut self, doubt: Doubt, line: usize) {
        self.doubts.entry(doubt).or_insert(line);
    }

    pub(super) fn may_lack_commands(&self) -> bool {
        self.doubts.keys().any(Doubt::hides_commands)
    }

    /// Adds a call of `redis.call`.
    pub(super) fn add_call(&mut self, arguments: &Values, line: usize) {
        let names = arguments.get(0);
        let mut known = Vec::new();
        for origin in names.origins() {
            match origin {
                Origin::Literal(name) => match self.commands.lookup(name) {
                    Some(command) => known.push(command),
                    None => self.doubt_command(name, line),
                },
                _ => self.doubt(Doubt::VariableCommand, line),
            }
        }
        // If some names are not commands, they come from a table with other values. The keys would come from
        // that table too, so they would only mislead.
        let has_only_commands = known.len() == names.origins().len();
        let is_of_module = known.is_empty()
            && names.origins().all(|name| name.text().is_some_and(|text| text.contains(&b'.')));
        for command in known {
            if !has_only_commands {
                self.doubt_command(command.name().as_bytes(), line);
            } else if self.add_keys(command, arguments, line).is_none() {
                self.doubt_command(command.name().as_bytes(), line);
                self.add_likely_keys(
                    &arguments.any_from(1),
                    &(command.name().to_uppercase(), line),
                );
            }
        }
        // Most commands of modules begin with their key.
        if is_of_module {
            self.add_likely_keys(&arguments.get(1), &("a module".to_owned(), line));
        }
    }

    /// Adds the arguments that look like keys, for a command such as ZUNIONSTORE. They can contradict a hash tag.
    fn add_likely_keys(&mut self, arguments: &Value, place: &Place) {
        for origin in arguments.origins() {
            let begins_with_name = |text: &[u8]| {
                text.first().is_some_and(|first| first.is_ascii_alphabetic() || *first == b'{')
            };
            let is_likely = match origin {
                // Other literal texts are options.
                Origin::Literal(text) => begins_with_name(text) && text.contains(&b':'),
                Origin::Prefixed(text) | Origin::PrefixedKey(text) => begins_with_name(text),
                _ => false,
            };
            if is_likely {
                self.undeclared.entry(origin.clone()).or_insert_with(|| place.clone());
            }
        }
    }

    fn doubt_command(&mut self, name: &[u8], line: usize) {
        let shown = name.to_ascii_uppercase().escape_ascii().to_string();
        if ACROSS_DATABASES.iter().any(|known| known.eq_ignore_ascii_case(&shown)) {
            self.doubt(Doubt::OtherDatabase(shown), line);
        } else {
            self.doubt(Doubt::UnnamedKeys(shown), line);
        }
    }

    /// Adds the keys of one call. `None` if the keys of the command have no fixed positions.
    fn add_keys(&mut self, command: &Command, arguments: &Values, line: usize) -> Option<()> {
        if WITHOUT_KEYS.contains(&command.name()) {
            return Some(());
        }
        for index in 1..arguments.first.len().max(1) + KEY_DISTANCE_MAX {
            if command.may_have_key_at(index)? {
                self.add_key(&arguments.get(index), &(command.name().to_uppercase(), line));
            }
        }
        Some(())
    }

    fn add_key(&mut self, key: &Value, place: &Place) {
        for origin in key.origins() {
            let origin = match origin {
                Origin::FirstKey | Origin::DeclaredKey => continue,
                Origin::Table(_) | Origin::Function(_) | Origin::Builtin(_) => Origin::Computed,
                other => other.clone(),
            };
            self.undeclared.entry(origin).or_insert_with(|| place.clone());
        }
    }

    /// The result of the analysis.
    pub(super) fn into_analysis(self) -> ScriptAnalysis {
        // `AfterFirstKey` is sorted last, so it is dropped first if there are too many texts. Only
        // the others can contradict a hash tag.
        let mut texts: Vec<KeyText> = Vec::new();
        for text in self.undeclared.keys().filter_map(key_text) {
            if !texts.contains(&text) {
                texts.push(text);
            }
        }
        texts.sort_by_key(|text| *text == KeyText::AfterFirstKey);
        let may_use_any_key = texts.len() > TEXTS_MAX
            || !self.doubts.is_empty()
            || self.undeclared.keys().any(may_be_any_key);
        texts.truncate(TEXTS_MAX);

        let reach = if self.doubts.keys().any(|doubt| matches!(doubt, Doubt::OtherDatabase(_))) {
            ScriptReach::Server(texts)
        } else if may_use_any_key {
            ScriptReach::Database(texts)
        } else if self.undeclared.is_empty() {
            ScriptReach::Declared
        } else {
            ScriptReach::Prefixes(texts)
        };
        let has = |origin| self.undeclared.contains_key(&origin);
        let findings = TextFindings {
            summary: self.summary(),
            before_keys: self.texts_before_keys(),
            builds_keys: self
                .undeclared
                .keys()
                .any(|origin| !matches!(origin, Origin::Computed | Origin::OwnHashTag)),
            extends_first_key: self.undeclared.keys().any(|origin| {
                origin.contains_declared_key() && *origin != Origin::DeclaredKeyAndMore
            }),
            takes_keys_from_arguments: has(Origin::Argument),
        };
        ScriptAnalysis { reach, findings }
    }

    /// The beginnings that are always followed by a declared key.
    fn texts_before_keys(&self) -> Vec<Vec<u8>> {
        let before_key = |origin: &Origin| match origin {
            Origin::PrefixedKey(text) => Some(text.clone()),
            _ => None,
        };
        let texts = self.undeclared.keys().filter_map(before_key);
        let is_never_alone =
            |text: &Vec<u8>| !self.undeclared.contains_key(&Origin::Prefixed(text.clone()));
        texts.filter(is_never_alone).take(TEXTS_MAX).collect()
    }

    /// Names the use that reaches furthest, and the first literal text.
    fn summary(&self) -> String {
        let described = |(origin, (command, line)): (&Origin, &Place)| {
            format!("gives {command} {} (line {line})", key_in_words(origin))
        };
        let doubt = self.doubts.iter().next().map(|(doubt, line)| doubt.text(*line));
        let open = self.undeclared.iter().find(|(origin, _)| may_be_any_key(origin));
        let appended = self.undeclared.iter().find(|(origin, _)| origin.text().is_none());
        let named = self.undeclared.iter().find(|(origin, _)| origin.text().is_some());
        let widest = doubt.or_else(|| open.or(appended).map(described));
        let parts: Vec<_> = widest.into_iter().chain(named.map(described)).collect();
        parts.join(", and ")
    }
}

/// Whether nothing is known about the namespace of such a key.
fn may_be_any_key(origin: &Origin) -> bool {
    origin.text().is_none() && !matches!(origin, Origin::FirstKeyAndText | Origin::FirstKeyAndValue)
}

fn key_text(origin: &Origin) -> Option<KeyText> {
    match origin {
        Origin::Literal(text) => Some(KeyText::Whole(text.clone())),
        Origin::Prefixed(text) | Origin::PrefixedKey(text) => {
            Some(KeyText::Beginning(text.clone()))
        }
        Origin::FirstKeyAndValue => Some(KeyText::AfterFirstKey),
        _ => None,
    }
}

fn key_in_words(origin: &Origin) -> String {
    let text = origin.text().unwrap_or_default().escape_ascii();
    match origin {
        Origin::Literal(_) => format!("the key `{text}`"),
        Origin::Prefixed(_) | Origin::PrefixedKey(_) => format!("a key that begins with `{text}`"),
        Origin::FirstKeyAndText | Origin::FirstKeyAndValue => {
            "a key that begins with KEYS[1]".to_owned()
        }
        Origin::DeclaredKeyAndMore => "a key that begins with an element of KEYS".to_owned(),
        Origin::OwnHashTag => "a key whose hash tag it builds itself".to_owned(),
        Origin::Argument => "a key from ARGV".to_owned(),
        Origin::ArgumentAndMore => "a key whose beginning is in ARGV".to_owned(),
        Origin::Reply => "a key that it has read from the server".to_owned(),
        _ => "a key that it computes".to_owned(),
    }
}
