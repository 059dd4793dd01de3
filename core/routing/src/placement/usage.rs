//! What proxies have recorded about the keys of their clients.
//!
//! Pure. Bounds: those of `links.rs`, and [`SCRIPTS_MAX`] scripts of each kind.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Serialize};

use super::{KeyLink, KeyLinks, ScriptUse, Vouches};

const SCRIPTS_MAX: usize = 4096;

/// The minimum number of digits of a digest that identify a script.
const DIGITS_MIN: usize = 8;

/// What proxies have recorded about the keys that their clients use together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUsage {
    /// The duration of the recording.
    pub seconds: u64,
    /// Clients have sent requests with keys or channels. False from versions before 0.4.
    pub has_requests: bool,
    /// The keys that are used together.
    pub links: Vec<KeyLink>,
    /// The scripts that may use undeclared keys, by their digests, and the functions by their names.
    pub scripts: BTreeMap<String, ScriptUse>,
    /// The digests of the other scripts. Their texts may never be sent again.
    pub harmless: BTreeSet<String>,
    /// The scripts that need no rule because an operator vouches for them. No dismissal removes them.
    #[serde(skip_serializing_if = "Vouches::is_empty")]
    pub vouches: Vouches,
    /// Requests that need a single server whatever the rules are.
    pub unsolvable: BTreeSet<String>,
    /// The uses for which there was no room.
    pub dropped: u64,
}

/// Selects the records that an operator discards. Their requests are recorded again when they recur.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Dismissal {
    /// A command, a function, or the beginning of the digest of a script. `None`: all.
    pub command: Option<String>,
    /// Only records with a key that begins with this prefix are dismissed.
    pub prefix: Vec<u8>,
}

impl Dismissal {
    /// Whether the dismissal names neither a command nor a prefix.
    #[must_use]
    pub fn takes_all(&self) -> bool {
        *self == Self::default()
    }

    fn names(&self, name: &str) -> bool {
        self.command.as_ref().is_none_or(|given| {
            let is_digest =
                given.len() >= DIGITS_MIN && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            name.get(..if is_digest { given.len() } else { name.len() })
                .is_some_and(|beginning| beginning.eq_ignore_ascii_case(given))
        })
    }

    /// Whether the dismissal applies to a link.
    #[must_use]
    pub fn takes_link(&self, link: &KeyLink) -> bool {
        self.names(&link.command) && link.example.iter().any(|key| key.starts_with(&self.prefix))
    }

    /// Whether the dismissal applies to a script.
    #[must_use]
    pub fn takes_script(&self, name: &str, script: &ScriptUse) -> bool {
        self.names(name) && script.places.iter().all(|place| place.key.starts_with(&self.prefix))
    }

    /// Whether the dismissal applies to a command, or to a text that begins with one, whatever its keys are.
    #[must_use]
    pub fn takes_command(&self, text: &str) -> bool {
        self.prefix.is_empty() && self.names(text.split(' ').next().unwrap_or_default())
    }
}

impl KeyUsage {
    /// Combines the records of several workers or processes. The result has the shortest duration.
    pub fn joined(all: impl IntoIterator<Item = Self>) -> Self {
        let mut sum = Self::default();
        let mut links = KeyLinks::default();
        let mut seconds = None::<u64>;
        for one in all {
            seconds = Some(seconds.map_or(one.seconds, |least| least.min(one.seconds)));
            sum.has_requests |= one.has_requests;
            one.links.into_iter().for_each(|link| links.add(link));
            sum.unsolvable.extend(one.unsolvable);
            sum.vouches.merge(&one.vouches);
            sum.harmless.extend(
                one.harmless.into_iter().take(SCRIPTS_MAX.saturating_sub(sum.harmless.len())),
            );
            sum.dropped = sum.dropped.saturating_add(one.dropped);
            for (name, script) in one.scripts {
                if let Some(known) = sum.scripts.get_mut(&name) {
                    known.add(script);
                } else if sum.scripts.len() < SCRIPTS_MAX {
                    sum.scripts.insert(name, script);
                } else {
                    sum.dropped = sum.dropped.saturating_add(1);
                }
            }
        }
        // The record of a script that is known to be harmless is from a time without the text, or from a
        // version that could prove less.
        sum.scripts.retain(|name, _| !sum.harmless.contains(name));
        let dropped = sum.dropped.saturating_add(links.dropped);
        Self {
            seconds: seconds.unwrap_or(0),
            links: links.iter().cloned().collect(),
            dropped,
            ..sum
        }
    }

    /// Adds records that may have counted the same requests. A sum would count those twice, so each
    /// count is the higher of the two.
    #[must_use]
    pub fn completed_by(self, other: &Self) -> Self {
        let seconds = self.seconds.max(other.seconds);
        let mut uncounted = Self { dropped: 0, ..other.clone() };
        uncounted.links.iter_mut().for_each(|link| link.calls = 0);
        uncounted.scripts.values_mut().for_each(|script| script.calls = 0);
        let mut all = Self::joined([uncounted, self]);
        let counts = BTreeMap::from_iter(
            other.links.iter().map(|link| ((link.kind, &link.shapes), link.calls)),
        );
        for link in &mut all.links {
            link.calls =
                link.calls.max(counts.get(&(link.kind, &link.shapes)).copied().unwrap_or(1));
        }
        for (name, script) in &mut all.scripts {
            script.calls =
                script.calls.max(other.scripts.get(name).map_or(0, |theirs| theirs.calls));
        }
        Self { seconds, dropped: all.dropped.max(other.dropped), ..all }
    }

    /// Whether anything was recorded besides the duration and the presence of requests.
    #[must_use]
    pub fn has_records(&self) -> bool {
        !(self.links.is_empty()
            && self.scripts.is_empty()
            && self.harmless.is_empty()
            && self.unsolvable.is_empty()
            && self.vouches.is_empty()
            && self.dropped == 0)
    }

    /// A number that changes with everything but the counts, the time and the order.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let links =
            self.links.iter().map(|link| hasher.hash_one((link.kind, &link.shapes, link.bond)));
        let scripts = self.scripts.iter().map(|(name, script)| {
            hasher.hash_one((
                name,
                script.is_observed,
                script.has_strayed,
                &script.reach,
                &script.findings,
                script.places.len(),
            ))
        });
        let rest = hasher.hash_one((
            self.has_requests,
            &self.harmless,
            &self.unsolvable,
            &self.vouches,
            self.dropped > 0,
        ));
        // A sum does not depend on the order.
        links.chain(scripts).fold(rest, u64::wrapping_add)
    }

    /// Makes the records small enough for `fits`. It always removes the links whose keys share a
    /// hash tag, because only a hand-written rule can separate them. If that is not enough, it
    /// merges links, and then repeatedly drops half of all.
    pub fn shrink(&mut self, fits: impl Fn(&Self) -> bool) {
        self.links.retain(|link| !link.bond.has_hash_tag);
        if !fits(self) {
            let mut links = KeyLinks::default();
            self.links.drain(..).for_each(|link| links.add(link));
            links.compact();
            self.links.extend(links.iter().cloned());
            self.dropped = self.dropped.saturating_add(links.dropped);
        }
        while !fits(self) && self.links.len() + self.scripts.len() + self.harmless.len() > 0 {
            let before = self.links.len() + self.scripts.len();
            self.links.truncate(self.links.len() / 2);
            // Keeps every second script.
            let scripts = std::mem::take(&mut self.scripts);
            self.scripts = scripts.into_iter().skip(1).step_by(2).collect();
            self.harmless.clear();
            self.dropped = self
                .dropped
                .saturating_add((before - self.links.len() - self.scripts.len()) as u64);
        }
    }

    /// Removes the records that a dismissal selects, and returns their number.
    pub fn dismiss(&mut self, dismissal: &Dismissal) -> usize {
        let count = |usage: &Self| {
            usage.links.len()
                + usage.scripts.len()
                + usage.unsolvable.len()
                + usize::from(usage.dropped > 0)
        };
        let before = count(self);
        self.links.retain(|link| !dismissal.takes_link(link));
        self.scripts.retain(|name, script| !dismissal.takes_script(name, script));
        self.unsolvable.retain(|text| !dismissal.takes_command(text));
        if dismissal.takes_all() {
            self.dropped = 0;
        }
        before - count(self)
    }
}
