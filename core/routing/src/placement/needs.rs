//! The keys that scripts need together, whether they were seen to use them or not (INVARIANT J-2).
//!
//! | the script                                                       | needs                          |
//! |------------------------------------------------------------------|--------------------------------|
//! | has an operator who vouches for it                               | nothing                        |
//! | has a text that no proxy has seen                                | perhaps its database           |
//! | follows the conventions of Redis Cluster, by its text, too (J-3) | nothing                        |
//! | has the keys of a framework, and does no more than its scripts   | its preset                     |
//! | only appends to its first key, or to literal texts               | these namespaces               |
//! | any other                                                        | its database, or all databases |
//!
//! The last three also need the keys that their texts name.
//!
//! A need is a pair with a word that no rule names. So a prefix that the operator has spread leaves it satisfied.
//!
//! Pure. Bounds: those of `script.rs`.

use std::collections::{BTreeMap, BTreeSet};

use super::link::NEW_WORDS;
use super::script::{ALL_DATABASES, ScriptPlace, is_digest};
use super::shape::{KEY_BYTES_MAX, halves, has_digit, namespace_of};
use super::{
    KeyLink, KeyPair, KeyText, KeyUsage, PRESETS, Placement, Preset, ScriptReach, ScriptUse,
    UseKind, hashed_without_rules,
};

/// What all recorded scripts need. The `command` of each link is the name of its script.
#[derive(Default)]
pub(super) struct ScriptNeeds {
    pub(super) links: Vec<KeyLink>,
    /// What the scripts without a known text may need. No rule is suggested for these links, but the verdict
    /// is `unknown` without one.
    pub(super) doubtful: Vec<KeyLink>,
    /// Why each script needs its links, as the rest of a sentence that begins with its name.
    pub(super) reasons: BTreeMap<String, String>,
    pub(super) assumed: BTreeSet<String>,
}

/// What the calls at one place of a script need.
enum Need {
    /// The calls are taken to be written for Redis Cluster.
    Nothing,
    Preset(&'static Preset),
    /// Some namespaces in one slot. These keys represent all keys of the namespaces.
    Namespaces(Vec<Vec<u8>>),
    Database,
}

impl KeyUsage {
    /// The frameworks of which some key is recorded.
    pub(super) fn frameworks(&self) -> Vec<&'static Preset> {
        let of_scripts =
            self.scripts.values().flat_map(|script| &script.places).map(|place| &place.key);
        let keys =
            Vec::from_iter(self.links.iter().flat_map(|link| &link.example).chain(of_scripts));
        PRESETS
            .iter()
            .filter(|preset| {
                preset.signs().iter().any(|sign| keys.iter().any(|key| sign.matches(0, key)))
            })
            .collect()
    }

    /// The scripts for which no operator vouches.
    pub(super) fn doubted_scripts(&self) -> impl Iterator<Item = (&String, &ScriptUse)> {
        self.scripts.iter().filter(|(name, _)| !self.vouches.has(name))
    }

    /// What all recorded scripts need. The rules of `placement` only add pairs for the keys that they take
    /// out of a namespace.
    pub(super) fn script_needs(&self, placement: &Placement) -> ScriptNeeds {
        let mut needs = ScriptNeeds::default();
        let frameworks = self.frameworks();
        let straying = self.straying_scripts();
        let mut for_cluster = Vec::new();
        let mut appending = Vec::new();
        let mut is_any_outside_preset = false;
        for (name, script) in self.doubted_scripts() {
            let lacks_text = script.lacks_text(name);
            for place in script.all_places() {
                // Without the text, nothing shows whether the hash tags can be trusted.
                let has_untrusted_tag =
                    place.is_for_cluster && (lacks_text || straying.contains(name));
                let need = if has_untrusted_tag {
                    Need::Database
                } else {
                    script.need_at(&place, &frameworks, placement)
                };
                match &need {
                    Need::Nothing => {
                        for_cluster.push(name);
                        continue;
                    }
                    Need::Preset(preset) => needs.assume_preset(preset),
                    Need::Namespaces(_) if script.reach.appends_values() => appending.push(name),
                    Need::Namespaces(_) | Need::Database => {}
                }
                is_any_outside_preset |= !matches!(need, Need::Preset(_));
                if matches!(need, Need::Database) || !needs.reasons.contains_key(name) {
                    needs.reasons.insert(name.clone(), script.reason(name, &place, &need));
                }
                let links = if lacks_text { &mut needs.doubtful } else { &mut needs.links };
                links.extend(script.links_of(name, &place, need));
            }
        }
        needs.assume(
            for_cluster,
            "are written for Redis Cluster, and only use keys with the hash tag of their \
             declared ones",
        );
        needs.assume(appending, "append no value with braces to the name of a key");
        let lacking = self.scripts.iter().filter(|(name, script)| script.lacks_text(name));
        needs.assume(
            lacking.map(|(name, _)| name).collect(),
            "are sent again by their clients after NOSCRIPT: no proxy has their texts, so a new \
             server lacks them",
        );
        needs.assume_vouches(self.scripts.keys().filter(|name| self.vouches.has(name)));
        if is_any_outside_preset {
            needs.assume_spread(placement);
        }
        needs
    }

    /// The scripts that were seen to use a key with another hash tag.
    fn straying_scripts(&self) -> BTreeSet<&String> {
        let undeclared = self.links.iter().filter(|link| link.kind == UseKind::Undeclared);
        undeclared.filter(|link| !link.bond.has_hash_tag).map(|link| &link.command).collect()
    }

    /// A script whose text shows undeclared keys that the rules do not keep with its declared ones, and the first key of such a call.
    #[must_use]
    pub fn uncovered_script(&self, placement: &Placement) -> Option<(&str, &[u8])> {
        self.doubted_scripts().find_map(|(name, script)| {
            let place = script.places.iter().find(|place| {
                !script.is_covered_at(place, placement) && !script.stays_with_key(place, placement)
            })?;
            Some((name.as_str(), place.key.as_slice()))
        })
    }
}

impl ScriptUse {
    /// Whether this is a script whose text no proxy has seen. Functions do not count, because a
    /// proxy could never get their text.
    fn lacks_text(&self, name: &str) -> bool {
        self.reach == ScriptReach::Unknown && is_digest(name)
    }

    /// The places of this script. Versions before 0.4 record only one key, which then becomes the
    /// only place.
    fn all_places(&self) -> Vec<ScriptPlace> {
        if !self.places.is_empty() {
            return self.places.clone();
        }
        let key = self.key.clone().into_bytes();
        vec![ScriptPlace { database: 0, key, is_for_cluster: false, passes_tag: false }]
    }

    /// Whether the rules give all calls at a place what the text shows that they need.
    #[must_use]
    pub fn is_covered_at(&self, place: &ScriptPlace, placement: &Placement) -> bool {
        let script = self.by_its_text();
        let is_met = |presets: &[&'static Preset]| {
            let need = script.need_at(place, presets, placement);
            !script.links_of("", place, need).iter().any(|link| link.is_apart(placement))
        };
        // Whether a framework is recognized depends on all records, which are not known here. So
        // the need counts as met if it is met with all presets or with none.
        !self.findings.builds_keys || is_met(&PRESETS.each_ref()) || is_met(&[])
    }

    /// Whether the script only appends to the first key of this place, and all keys that begin with that key
    /// have one slot.
    #[must_use]
    pub fn stays_with_key(&self, place: &ScriptPlace, placement: &Placement) -> bool {
        let only_appends = (self.has_tagged_values
            || matches!(self.reach, ScriptReach::Prefixes(_)))
            && self.reach.texts().iter().all(|text| *text == KeyText::AfterFirstKey);
        only_appends && placement.of(place.database).slot_of_beginning(&place.key).is_some()
    }

    fn need_at(
        &self,
        place: &ScriptPlace,
        frameworks: &[&'static Preset],
        placement: &Placement,
    ) -> Need {
        if place.is_for_cluster && !self.has_strayed && !self.leaves_slot_of(place.keys()) {
            return Need::Nothing;
        }
        // The next call may have any other hash tag, which no namespace covers.
        if place.is_for_cluster || has_hash_tag(&place.key) {
            return Need::Database;
        }
        if let Some(preset) = frameworks.iter().find(|preset| self.may_belong_to(preset, place)) {
            return Need::Preset(preset);
        }
        keys_of_namespaces(self, &place.key, placement).map_or(Need::Database, Need::Namespaces)
    }

    /// Whether both the key of a place and the text fit a framework.
    fn may_belong_to(&self, preset: &Preset, place: &ScriptPlace) -> bool {
        let is_own = |key: &[u8]| preset.rules().any(|rule| rule.matches(0, key));
        // A prefix such as `bull:` lacks the name of the queue and what follows it.
        let is_named_own = |key: &Vec<u8>| is_own(key) || is_own(&[key, &b":"[..]].concat());
        (preset.passes_keys_as_arguments || !self.findings.takes_keys_from_arguments)
            && matches!(self.reach, ScriptReach::Prefixes(_) | ScriptReach::Database(_))
            && preset.has_script_with(&place.key)
            && self.named_keys().iter().all(is_named_own)
    }

    /// A key for each name and each prefix in the text.
    fn named_keys(&self) -> Vec<Vec<u8>> {
        let key_of = |text: &KeyText| match text {
            KeyText::Whole(key) => Some(key.clone()),
            KeyText::Beginning(beginning) => Some(any_key(beginning)),
            KeyText::AfterFirstKey => None,
        };
        self.reach.texts().iter().filter_map(key_of).collect()
    }

    /// Pairs the key of a place with those of its need, and with those that the text names.
    fn links_of(&self, name: &str, place: &ScriptPlace, need: Need) -> Vec<KeyLink> {
        let mut others = match need {
            Need::Nothing => return Vec::new(),
            Need::Preset(preset) => keys_of_preset(preset, &place.key),
            Need::Namespaces(keys) => keys,
            Need::Database => keys_of_database(&place.key),
        };
        others.extend(self.named_keys());
        let link_to = |database: u32, key: &[u8]| {
            let pair = KeyPair {
                kind: UseKind::Undeclared,
                command: name,
                databases: [place.database, database],
                keys: [&place.key, key],
                is_pattern: false,
            };
            KeyLink { calls: self.calls, ..KeyLink::new(&pair) }
        };
        let mut links: Vec<_> = others.iter().map(|key| link_to(place.database, key)).collect();
        if matches!(self.reach, ScriptReach::Server(_)) {
            links.push(link_to(ALL_DATABASES, NEW_WORDS[0]));
        }
        links
    }

    /// Why the script has a need, as the rest of a sentence that begins with its name.
    fn reason(&self, name: &str, place: &ScriptPlace, need: &Need) -> String {
        let action = match &self.reach {
            ScriptReach::Unknown if is_digest(name) => "has a text that no proxy has seen",
            ScriptReach::Unknown => "is a function, whose text the proxy does not examine",
            _ if self.findings.summary.is_empty() => "uses keys that it does not declare",
            _ => &self.findings.summary,
        };
        let has_tag = place.is_for_cluster || has_hash_tag(&place.key);
        let consequence = match need {
            Need::Preset(preset) => {
                return format!("{action}, as the scripts of {} do", preset.title);
            }
            Need::Nothing | Need::Namespaces(_) => "needs the namespaces of its keys in one slot",
            Need::Database if matches!(self.reach, ScriptReach::Server(_)) => {
                "may use any key of any database"
            }
            Need::Database if has_tag && self.reach != ScriptReach::Unknown => {
                "leaves the slot of its hash tag, and needs its whole database"
            }
            Need::Database if matches!(self.reach, ScriptReach::Prefixes(_)) => {
                "needs its whole database, because its keys share no namespace"
            }
            Need::Database if self.has_tagged_values => {
                "needs its whole database, because it has got a value with a hash tag"
            }
            Need::Database => "may use any key of its database",
        };
        format!("{action}, so it {consequence}")
    }
}

impl ScriptNeeds {
    fn assume(&mut self, mut scripts: Vec<&String>, text: &str) {
        scripts.dedup();
        if let Some(name) = scripts.first() {
            self.assumed.insert(format!("{} scripts, such as {name}, {text}", scripts.len()));
        }
    }

    /// All these scripts share one line, because a verdict only has room for some.
    fn assume_vouches<'n>(&mut self, scripts: impl Iterator<Item = &'n String>) {
        let names: Vec<&str> = scripts.map(String::as_str).collect();
        if !names.is_empty() {
            let list = names.join(", and for ");
            self.assumed.insert(format!("an operator vouches for the script {list}"));
        }
    }

    fn assume_preset(&mut self, preset: &Preset) {
        self.assumed.insert(format!(
            "the scripts of {} only use the keys of its preset, and its ids have no braces",
            preset.title
        ));
    }

    fn assume_spread(&mut self, placement: &Placement) {
        let prefixes = placement.rules().flat_map(|rule| rule.spread());
        let shown: BTreeSet<_> =
            prefixes.map(|prefix| format!("`{}`", super::escaped(prefix))).collect();
        if !shown.is_empty() {
            let list = Vec::from_iter(shown).join(", ");
            self.assumed.insert(format!("no script uses the keys that are left spread: {list}"));
        }
    }
}

fn has_hash_tag(key: &[u8]) -> bool {
    hashed_without_rules(key).len() < key.len()
}

/// An invented key with this beginning. Its invented word stays within the bytes that a link keeps.
fn any_key(beginning: &[u8]) -> Vec<u8> {
    [halves(beginning, KEY_BYTES_MAX - NEW_WORDS[0].len()).0, NEW_WORDS[0]].concat()
}

fn keys_of_preset(preset: &Preset, key: &[u8]) -> Vec<Vec<u8>> {
    preset
        .rules()
        .map(
            |rule| {
                if rule.fixed_tag().is_some() { rule.example(NEW_WORDS[0]) } else { any_key(key) }
            },
        )
        .collect()
}

/// Keys that stand for all that a script can reach, if these are some namespaces.
fn keys_of_namespaces(
    script: &ScriptUse,
    key: &[u8],
    placement: &Placement,
) -> Option<Vec<Vec<u8>>> {
    let own = namespace_of(key).unwrap_or(key);
    let ScriptReach::Prefixes(texts) = &script.reach else { return None };
    // A number in a first word may be an id.
    if own.is_empty() || has_digit(own) {
        return None;
    }
    let named = texts.iter().filter_map(|text| match text {
        KeyText::Whole(name) | KeyText::Beginning(name) => Some(namespace_of(name).unwrap_or(name)),
        KeyText::AfterFirstKey => None,
    });
    let all = Vec::from_iter(named.chain([own]));
    let taken = placement.rules().filter(|rule| {
        !rule.is_exception() && all.iter().any(|prefix| rule.beginning().starts_with(prefix))
    });
    Some(
        all.iter()
            .map(|prefix| any_key(prefix))
            .chain(taken.map(|rule| rule.example(NEW_WORDS[0])))
            .collect(),
    )
}

fn keys_of_database(key: &[u8]) -> Vec<Vec<u8>> {
    vec![any_key(namespace_of(key).unwrap_or(key)), NEW_WORDS[0].to_vec(), NEW_WORDS[1].to_vec()]
}
