//! What is known about a script whose text does not prove that it only uses its declared keys.
//!
//! Pure. Bounds: [`NAMESPACES_MAX`] places for each database and each kind of call, and [`PLACES_MAX`] in all.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::matcher::hashed_without_rules;
use super::shape::{KEY_BYTES_MAX, halves, namespace_of};
use crate::KeySpace;

/// If a script uses more namespaces than this, the first words of its keys are probably ids.
const NAMESPACES_MAX: usize = 4;
const PLACES_MAX: usize = 64;

/// The maximum number of texts in a record that joins the results of several versions.
const TEXTS_MAX: usize = 16;

/// A longer argument is assumed not to be part of a key.
const VALUE_BYTES_MAX: usize = 1024;

/// The database of a place that stands for all databases.
pub(super) const ALL_DATABASES: u32 = u32::MAX;

/// The keys that a script can use, as far as its text shows that.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScriptReach {
    /// The proxy has not seen its text, or it is a function.
    #[default]
    Unknown,
    /// Only the declared keys.
    Declared,
    /// The declared keys, and those that begin with its first key or with one of its texts.
    Prefixes(Vec<KeyText>),
    /// Any key of its database, because data or arguments can supply a whole name.
    Database(Vec<KeyText>),
    /// Any key of any database.
    Server(Vec<KeyText>),
}

/// What the text of a script shows of an undeclared key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyText {
    /// The whole name of the key.
    Whole(Vec<u8>),
    /// The beginning of the name, to which the script appends a value.
    Beginning(Vec<u8>),
    /// The script appends a value to its first declared key.
    AfterFirstKey,
}

impl ScriptReach {
    pub(super) fn texts(&self) -> &[KeyText] {
        match self {
            Self::Unknown | Self::Declared => &[],
            Self::Prefixes(texts) | Self::Database(texts) | Self::Server(texts) => texts,
        }
    }

    /// Whether the script stays within some namespaces only as long as no value has a hash tag.
    pub(super) fn appends_values(&self) -> bool {
        let appends = |text: &KeyText| !matches!(text, KeyText::Whole(_));
        matches!(self, Self::Prefixes(texts) if texts.iter().any(appends))
    }

    /// The wider of two reaches, with the texts of both. Another version may have found other texts in the
    /// same script.
    fn with(self, other: Self) -> Self {
        let mut texts = BTreeSet::from_iter(self.texts().iter().chain(other.texts()).cloned());
        let mut wider = self.max(other);
        if let Self::Prefixes(own) | Self::Database(own) | Self::Server(own) = &mut wider {
            texts.retain(|text| !own.contains(text));
            own.extend(texts.into_iter().take(TEXTS_MAX.saturating_sub(own.len())));
        }
        wider
    }
}

/// What the text of a script shows beyond its reach. Records from before version 0.5 have the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct TextFindings {
    /// What the script does, as the rest of a sentence that begins with its name.
    pub summary: String,
    /// The texts of its reach that always precede a declared key, and so keep the hash tag of that key.
    pub before_keys: Vec<Vec<u8>>,
    /// The text shows an undeclared key. If false, the text only fails to prove that there is none.
    pub builds_keys: bool,
    /// A key is made of a declared key and more, so it only has the same slot if the declared key has a hash
    /// tag.
    pub extends_first_key: bool,
    /// An argument supplies the whole name of a key.
    pub takes_keys_from_arguments: bool,
}

/// All that the text of a script shows. The default stands for a text that the proxy has not seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptAnalysis {
    /// The keys that the script can use.
    pub reach: ScriptReach,
    /// What the text shows beyond the reach.
    pub findings: TextFindings,
}

/// A script that clients have sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScriptUse {
    /// A server has shown the keys of a call.
    pub is_observed: bool,
    /// An observed key has hashed other bytes than the first declared key.
    pub has_strayed: bool,
    /// The first key of a call, by which people recognize the script.
    pub key: String,
    /// The keys that the script can use.
    pub reach: ScriptReach,
    /// The reach is the whole database only because a call has had a value with a hash tag.
    pub has_tagged_values: bool,
    /// What else its text shows.
    pub findings: TextFindings,
    /// How often the script was sent.
    pub calls: u64,
    pub(super) places: Vec<ScriptPlace>,
}

/// A *place* of a script: it stands for the calls whose first keys have the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScriptPlace {
    pub(super) database: u32,
    /// The first key of one of the calls. Empty if the calls can have any key, or none.
    pub(super) key: Vec<u8>,
    pub(super) is_for_cluster: bool,
    /// See [`DeclaredKeys::with_arguments`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) passes_tag: bool,
}

/// The declared keys of a call.
#[derive(Clone, Copy)]
pub struct DeclaredKeys<'k> {
    database: u32,
    first: &'k [u8],
    /// The keys hash the same bytes, at least one through a hash tag (INVARIANT J-3).
    is_for_cluster: bool,
    passes_tag: bool,
}

impl<'k> DeclaredKeys<'k> {
    /// The declared keys of a call in a database.
    pub fn new(database: u32, mut keys: impl Iterator<Item = &'k [u8]>) -> Self {
        let first = keys.next().unwrap_or_default();
        let tag = hashed_without_rules(first);
        let mut has_tag = tag.len() < first.len();
        let are_together = keys.all(|key| {
            // A longer key can only hash the same bytes through a hash tag.
            has_tag |= key.len() > tag.len();
            hashed_without_rules(key) == tag
        });
        Self { database, first, is_for_cluster: are_together && has_tag, passes_tag: false }
    }

    /// Notes whether an argument has the hash tag of these keys. A script that appends values to a prefix is
    /// then assumed to keep that hash tag.
    #[must_use]
    pub fn with_arguments<'v>(self, arguments: impl Iterator<Item = &'v [u8]>) -> Self {
        let tag = hashed_without_rules(self.first);
        let mut short = arguments.filter(|argument| argument.len() <= VALUE_BYTES_MAX);
        let has_tag = |argument| KeySpace::Codis.hash_tag(argument) == Some(tag);
        Self { passes_tag: self.is_for_cluster && short.any(has_tag), ..self }
    }
}

impl ScriptPlace {
    /// The place of one call.
    #[must_use]
    pub fn of(call: DeclaredKeys<'_>) -> Self {
        Self {
            database: call.database,
            key: halves(call.first, KEY_BYTES_MAX).0.to_vec(),
            is_for_cluster: call.is_for_cluster,
            passes_tag: call.passes_tag,
        }
    }

    /// The declared keys of a call for which this place stands.
    pub(super) fn keys(&self) -> DeclaredKeys<'_> {
        let Self { database, ref key, is_for_cluster, passes_tag } = *self;
        DeclaredKeys { database, first: key, is_for_cluster, passes_tag }
    }

    /// Whether this place also stands for this call.
    #[must_use]
    pub fn covers(&self, call: DeclaredKeys<'_>) -> bool {
        let is_alike = || {
            let has_tag = |key| hashed_without_rules(key).len() < key.len();
            // `>=` on booleans: a place without a hash tag does not cover a call with one.
            namespace_of(&self.key)
                .map_or(self.key == call.first, |namespace| call.first.starts_with(namespace))
                && has_tag(&self.key) >= has_tag(call.first)
        };
        self.database == ALL_DATABASES
            || (self.database == call.database
                && self.is_for_cluster == call.is_for_cluster
                && (call.passes_tag || !self.passes_tag)
                && (self.is_for_cluster || self.key.is_empty() || is_alike()))
    }
}

impl ScriptUse {
    /// Stores the analysis of the script's text.
    pub fn learn(&mut self, analysis: ScriptAnalysis) {
        self.reach = analysis.reach;
        self.findings = analysis.findings;
    }

    /// Whether the script may append values to a literal text, so that the arguments of a call matter.
    #[must_use]
    pub fn may_append_to_text(&self) -> bool {
        let is_beginning = |text: &KeyText| matches!(text, KeyText::Beginning(_));
        self.reach == ScriptReach::Unknown || self.reach.texts().iter().any(is_beginning)
    }

    /// Whether the text names a key that lacks the hash tag of these declared keys (INVARIANT J-3).
    pub(super) fn leaves_slot_of(&self, keys: DeclaredKeys<'_>) -> bool {
        let hashed = hashed_without_rules(keys.first);
        let leaves = |text: &KeyText| match text {
            KeyText::AfterFirstKey => false,
            KeyText::Whole(name) => hashed_without_rules(name) != hashed,
            KeyText::Beginning(text) if self.findings.before_keys.contains(text) => false,
            KeyText::Beginning(text) => match KeySpace::Codis.hash_tag(text) {
                Some(own_tag) => own_tag != hashed,
                None => !keys.passes_tag,
            },
        };
        // In `user:7` and `{user:7}:log`, only the second key has the tag.
        let is_first_untagged = hashed.len() == keys.first.len();
        matches!(self.reach, ScriptReach::Server(_))
            || (is_first_untagged && self.findings.extends_first_key)
            || self.reach.texts().iter().any(leaves)
    }

    /// The keys of a call, which only counts as one for a cluster if the text agrees with their hash tag.
    #[must_use]
    pub fn call_with<'k>(&self, keys: DeclaredKeys<'k>) -> DeclaredKeys<'k> {
        let is_for_cluster = keys.is_for_cluster && !self.leaves_slot_of(keys);
        DeclaredKeys { is_for_cluster, passes_tag: keys.passes_tag && is_for_cluster, ..keys }
    }

    /// Whether a call would change the record.
    #[must_use]
    pub fn lacks(&self, keys: DeclaredKeys<'_>) -> bool {
        let call = self.call_with(keys);
        !self.places.iter().any(|place| place.covers(call))
    }

    /// Records the keys of a call.
    pub fn note(&mut self, keys: DeclaredKeys<'_>) {
        if !self.lacks(keys) {
            return;
        }
        let call = self.call_with(keys);
        let DeclaredKeys { mut database, first, mut is_for_cluster, passes_tag } = call;
        let others = self
            .places
            .iter()
            .filter(|place| place.database == database && !place.is_for_cluster)
            .count();
        let mut key = if others < NAMESPACES_MAX || is_for_cluster {
            halves(first, KEY_BYTES_MAX).0
        } else {
            b""
        };
        // The last place stands for all calls, so that none is lost when the record is full.
        if self.places.len() + 1 >= PLACES_MAX {
            (database, key, is_for_cluster) = (ALL_DATABASES, b"", false);
        }
        self.places.push(ScriptPlace { database, key: key.to_vec(), is_for_cluster, passes_tag });
    }

    /// Records the arguments of a call. An argument with a hash tag could take a key out of its namespace.
    pub fn note_values<'v>(&mut self, mut values: impl Iterator<Item = &'v [u8]>) {
        let has_tag = |value: &[u8]| {
            value.len() <= VALUE_BYTES_MAX && hashed_without_rules(value).len() < value.len()
        };
        if self.reach.appends_values() && values.any(has_tag) {
            self.reach = ScriptReach::Database(self.reach.texts().to_vec());
            self.has_tagged_values = true;
        }
    }

    /// This record with the reach that the script's text alone shows. A value with braces may be one that the
    /// script appends to a key, but is usually a JSON text.
    pub(super) fn by_its_text(&self) -> Cow<'_, Self> {
        match &self.reach {
            ScriptReach::Database(texts) if self.has_tagged_values => {
                Cow::Owned(Self { reach: ScriptReach::Prefixes(texts.clone()), ..self.clone() })
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// Adds another record of the same script.
    pub(super) fn add(&mut self, other: Self) {
        self.is_observed |= other.is_observed;
        self.has_strayed |= other.has_strayed;
        self.calls = self.calls.saturating_add(other.calls);
        self.reach = other.reach.with(std::mem::take(&mut self.reach));
        self.has_tagged_values |= other.has_tagged_values;
        if self.findings.summary.is_empty() {
            self.findings = other.findings;
        }
        for place in &other.places {
            self.note(place.keys());
        }
    }
}

/// Whether the name of a record is the digest of a script, and not the name of a function.
pub(super) fn is_digest(name: &str) -> bool {
    name.len() == 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
