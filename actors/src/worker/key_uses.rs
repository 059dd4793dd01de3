//! Records which keys clients use together, and which scripts they run. Placement rules are derived from that, and checked against it.
//!
//! The proxy only sees the declared keys of a script, so it observes some calls on the server (`script_observer.rs`): the first ones,
//! those with a new kind of key or argument, and one after each of a series of growing pauses. So a rare script is always observed.
//!
//! Each worker has its own record, whose lock only a report competes for.
//!
//! Bounds: those of [`KeyLinks`]; [`SCRIPTS_MAX`] scripts per record.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::mem::{Discriminant, discriminant};
use std::sync::{Mutex, MutexGuard, PoisonError};

use command::{Args, Command};
use routing::placement::{
    DeclaredKeys, Dismissal, KeyLinks, KeyUsage, Placement, ScriptAnalysis, ScriptPlace,
    ScriptReach, ScriptUse, Vouches,
};

use crate::scripts::ScriptDigest;
use crate::stats::readiness::Reason;
use crate::worker::{Shared, Worker};

/// The number of records. If there are more workers, they share records.
const RECORDS: usize = 32;

const SCRIPTS_MAX: usize = 1024;
const UNRECORDED_MAX: usize = 4096;

/// This many first calls of a script are all observed.
const FIRST_CALLS: u32 = 8;

/// The pauses between later observations double from the first of these values up to the second, in
/// milliseconds.
const PAUSE_MS: [u64; 2] = [50, 600_000];

/// The number of arguments whose kinds are compared.
const ARGUMENTS: usize = 6;
/// The most kinds of one argument that get an observation.
const KINDS_MAX: u32 = 12;

/// The number of words of the first key that are compared.
const KEY_WORDS: usize = 6;
/// How many beginnings of keys get an observation at each word. The first limit is for beginnings that end
/// with a name, the second for those that end with a word with digits. Further beginnings are probably ids.
const BEGINNINGS_MAX: [usize; 2] = [64, 16];

/// The places of a script whose check is remembered.
const COVERED_MAX: usize = 64;

/// The bytes of an argument that decide its kind.
const ARGUMENT_BYTES_MAX: usize = 256;
/// The bytes of a key that are shown.
const KEY_BYTES_MAX: usize = 64;

/// Records which keys clients use together, and which scripts they run.
#[derive(Debug, Default)]
pub(crate) struct KeyUses {
    records: [Mutex<UseRecord>; RECORDS],
    /// The usage that earlier processes have recorded, and all vouches.
    earlier: Mutex<KeyUsage>,
    /// The requests that have changed functions. BOUND: [`SCRIPTS_MAX`].
    libraries: Mutex<HashSet<ScriptDigest>>,
}

impl KeyUses {
    /// Gives a script what an earlier process has read in its text. Clients need not send that again after a restart of the proxy.
    fn recall(&self, name: &[u8], script: &mut ScriptUse) {
        let Ok(name) = str::from_utf8(name) else { return };
        let earlier = locked(&self.earlier);
        if earlier.harmless.contains(name) {
            script.reach = ScriptReach::Declared;
        } else if let Some(known) = earlier.scripts.get(name)
            && !known.findings.summary.is_empty()
        {
            script.learn(ScriptAnalysis {
                reach: known.reach.clone(),
                findings: known.findings.clone(),
            });
            script.has_tagged_values = known.has_tagged_values;
        }
    }

    pub(crate) fn is_vouched_for(&self, name: &[u8]) -> bool {
        str::from_utf8(name).is_ok_and(|digest| locked(&self.earlier).vouches.has(digest))
    }

    /// Only the scripts that clients have sent to this process and that build keys, and the vouches.
    pub(super) fn scripts_that_build_keys(&self) -> KeyUsage {
        let vouches = locked(&self.earlier).vouches.clone();
        let of_record = |record: &Mutex<UseRecord>| KeyUsage {
            scripts: locked(record).sent_scripts(|script| script.findings.builds_keys),
            ..KeyUsage::default()
        };
        KeyUsage { vouches, ..KeyUsage::joined(self.records.iter().map(of_record)) }
    }

    /// Restarts the observation of all functions, unless this request only loads the same code again.
    pub(crate) fn note_library(&self, request: &[u8]) {
        let mut known = locked(&self.libraries);
        if known.len() >= SCRIPTS_MAX {
            known.clear();
        }
        if !known.insert(ScriptDigest::of(request)) {
            return;
        }
        for record in &self.records {
            for (name, script) in &mut locked(record).scripts {
                if ScriptDigest::parse(name).is_none() {
                    *script = Script {
                        known: std::mem::take(&mut script.known),
                        is_sent: script.is_sent,
                        ..Script::default()
                    };
                }
            }
        }
    }
}

/// The record of a worker.
#[derive(Debug, Default)]
pub(crate) struct UseRecord {
    pub(crate) links: KeyLinks,
    /// BOUND: two per command.
    pub(crate) unsolvable: BTreeSet<String>,
    scripts: BTreeMap<Box<[u8]>, Script>,
    /// The recent scripts for which there was no room, so that not each call examines its text. BOUND: [`UNRECORDED_MAX`].
    unrecorded: HashSet<Box<[u8]>>,
}

/// What a worker knows about a script.
#[derive(Debug, Default)]
pub(crate) struct Script {
    pub(crate) known: ScriptUse,
    /// A client was permitted to send the script.
    is_sent: bool,
    /// A server was asked for the text of the script.
    pub(crate) is_server_asked: bool,
    /// A client has got NOSCRIPT, so that it sends the text.
    pub(crate) is_client_asked: bool,
    covered: CoveredPlaces,
    observations: u32,
    due_ms: u64,
    /// A bit for each kind of each argument.
    kinds: [u64; ARGUMENTS],
    /// The hashes of the beginnings of the script's keys: see [`BEGINNINGS_MAX`].
    beginnings: [[Vec<u32>; 2]; KEY_WORDS],
}

/// The places at which the rules are known to cover a script.
#[derive(Debug, Default)]
struct CoveredPlaces {
    /// What the check has depended on: the version of the rules, and the kind of the reach, and whether the script had strayed.
    basis: Option<(u64, Discriminant<ScriptReach>, bool)>,
    /// BOUND: [`COVERED_MAX`].
    places: Vec<ScriptPlace>,
}

impl UseRecord {
    /// Calls `visit` with a script, which is added if it is new. `None` if the script needs no observation,
    /// or there is no room.
    pub(crate) fn with_script<T>(
        &mut self,
        name: &[u8],
        analyse: impl FnOnce() -> ScriptAnalysis,
        uses: &KeyUses,
        visit: impl FnOnce(&mut Script) -> T,
    ) -> Option<T> {
        if let Some(script) = self.scripts.get_mut(name) {
            // The text was unknown at an earlier call, and may have arrived since: clients send it
            // after NOSCRIPT.
            if script.known.reach == ScriptReach::Unknown {
                script.known.learn(analyse());
            }
            return (!script.uses_only_declared_keys()).then(|| visit(script));
        }
        if self.unrecorded.contains(name) {
            return None;
        }
        let mut new = Script::default();
        new.known.learn(analyse());
        if new.lacks_text() {
            uses.recall(name, &mut new.known);
        }
        // Clients that generate a script for each request must not take all room. So scripts that
        // need no observation only get half of it: the shift halves the limit.
        if self.scripts.len() >= SCRIPTS_MAX >> u8::from(new.uses_only_declared_keys()) {
            self.links.dropped += u64::from(!new.uses_only_declared_keys());
            if self.unrecorded.len() >= UNRECORDED_MAX {
                self.unrecorded.clear();
            }
            self.unrecorded.insert(name.into());
            return None;
        }
        let script = self.scripts.entry(name.into()).or_insert(new);
        (!script.uses_only_declared_keys()).then(|| visit(script))
    }

    pub(crate) fn known_script(&mut self, name: &[u8]) -> Option<&mut Script> {
        self.scripts.get_mut(name)
    }

    /// The scripts that clients have sent, and that are not proven harmless.
    fn sent_scripts(&self, is_wanted: fn(&ScriptUse) -> bool) -> BTreeMap<String, ScriptUse> {
        self.scripts
            .iter()
            .filter(|(_, script)| {
                script.is_sent && !script.uses_only_declared_keys() && is_wanted(&script.known)
            })
            .map(|(name, script)| (name.escape_ascii().to_string(), script.known.clone()))
            .collect()
    }

    fn usage(&self) -> KeyUsage {
        let harmless = self.scripts.iter().filter(|(_, script)| script.uses_only_declared_keys());
        KeyUsage {
            links: self.links.iter().cloned().collect(),
            scripts: self.sent_scripts(|_| true),
            harmless: harmless.map(|(name, _)| name.escape_ascii().to_string()).collect(),
            unsolvable: self.unsolvable.clone(),
            dropped: self.links.dropped,
            ..KeyUsage::default()
        }
    }

    fn dismiss(&mut self, dismissal: &Dismissal) {
        self.unrecorded.clear();
        self.links.retain(|link| !dismissal.takes_link(link));
        self.scripts.retain(|name, script| {
            script.uses_only_declared_keys()
                || !dismissal.takes_script(&name.escape_ascii().to_string(), &script.known)
        });
        self.unsolvable.retain(|text| !dismissal.takes_command(text));
        if dismissal.takes_all() {
            self.links.dropped = 0;
        }
    }
}

fn keys_of_call<'a>(script: &ScriptUse, database: u16, args: &Args<'a>) -> DeclaredKeys<'a> {
    let count = declared_keys(args).0;
    // The keys and arguments follow the command, the script and the number of keys.
    let values = || (3..args.len()).filter_map(|index| args.get(index));
    let keys = DeclaredKeys::new(database.into(), values().take(count));
    if script.may_append_to_text() { keys.with_arguments(values().skip(count)) } else { keys }
}

/// The number of keys in the call of a script, and the first one, which is empty if there is none.
pub(crate) fn declared_keys<'a>(args: &Args<'a>) -> (usize, &'a [u8]) {
    let count = args.get(2).and_then(|text| str::from_utf8(text).ok()?.parse().ok()).unwrap_or(0);
    let first = if count > 0 { args.get(3).unwrap_or_default() } else { &[] };
    (count, first)
}

impl Script {
    fn uses_only_declared_keys(&self) -> bool {
        self.known.reach == ScriptReach::Declared
    }

    /// Counts a call. Returns whether [`Self::note_sent`] must follow, if the client may send it.
    pub(crate) fn count(&mut self, database: u16, args: &Args<'_>) -> bool {
        self.known.calls += 1;
        self.known.note_values((3..args.len()).filter_map(|index| args.get(index)));
        self.known.lacks(keys_of_call(&self.known, database, args))
    }

    pub(crate) fn note_sent(&mut self, database: u16, args: &Args<'_>) {
        let key = declared_keys(args).1;
        self.known.key = key.get(..KEY_BYTES_MAX).unwrap_or(key).escape_ascii().to_string();
        self.known.note(keys_of_call(&self.known, database, args));
        self.is_sent = true;
    }

    pub(crate) fn lacks_text(&self) -> bool {
        self.known.reach == ScriptReach::Unknown
    }

    /// Whether rules keep together all keys that the text shows for a call. `version` changes with the rules.
    pub(crate) fn is_covered(
        &mut self,
        database: u16,
        args: &Args<'_>,
        placement: &Placement,
        version: u64,
    ) -> bool {
        let Self { known, covered, .. } = self;
        if !known.findings.builds_keys {
            return true;
        }
        let basis = Some((version, discriminant(&known.reach), known.has_strayed));
        if covered.basis != basis {
            *covered = CoveredPlaces { basis, places: Vec::new() };
        }
        let call = known.call_with(keys_of_call(known, database, args));
        if covered.places.iter().any(|place| place.covers(call)) {
            return true;
        }
        let place = ScriptPlace::of(call);
        if known.stays_with_key(&place, placement) {
            return true;
        }
        let is_covered = known.is_covered_at(&place, placement);
        if is_covered && covered.places.len() < COVERED_MAX {
            covered.places.push(place);
        }
        is_covered
    }

    /// Whether a call is to be observed.
    pub(crate) fn is_due(&mut self, database: u16, args: &Args<'_>, now_ms: u64) -> bool {
        // `|` instead of `||`, because both calls must record what they see.
        let has_new_kind = self.note_kinds(args) | self.note_key(database, declared_keys(args).1);
        if now_ms < self.due_ms {
            return has_new_kind;
        }
        self.observations = self.observations.saturating_add(1);
        if let Some(later) = self.observations.checked_sub(FIRST_CALLS) {
            // 20 doublings exceed the longest pause, and cannot overflow.
            self.due_ms = now_ms + (PAUSE_MS[0] << later.min(20)).min(PAUSE_MS[1]);
        }
        true
    }

    /// Whether the first key has a new beginning or database, which may need another rule.
    fn note_key(&mut self, database: u16, key: &[u8]) -> bool {
        let words = key.get(..ARGUMENT_BYTES_MAX).unwrap_or(key).split(u8::is_ascii_punctuation);
        // Each word is hashed together with the names before it, as in FNV. Words with digits are
        // probably ids, so they do not become part of later hashes.
        let mut names = u32::from(database);
        let mut has_new = false;
        for ([named, numbered], word) in self.beginnings.iter_mut().zip(words) {
            let hash = word
                .iter()
                .fold(names, |hash, byte| hash.wrapping_mul(16_777_619) ^ u32::from(*byte));
            let (known, max) = if word.iter().any(u8::is_ascii_digit) {
                (numbered, BEGINNINGS_MAX[1])
            } else {
                names = hash;
                (named, BEGINNINGS_MAX[0])
            };
            if known.len() < max && !known.contains(&hash) {
                known.push(hash);
                has_new = true;
            }
        }
        has_new
    }

    /// Whether an argument has a new kind. Scripts choose their branches by words, and get undeclared keys as
    /// arguments. So the kind of an argument is its first word, and how often it contains the beginning of
    /// the first key.
    fn note_kinds(&mut self, args: &Args<'_>) -> bool {
        let (count, key) = declared_keys(args);
        let arguments = (count.saturating_add(3)..args.len()).filter_map(|index| args.get(index));
        let mut has_new = false;
        for (kinds, text) in self.kinds.iter_mut().zip(arguments) {
            if kinds.count_ones() >= KINDS_MAX {
                continue;
            }
            let text = text.get(..ARGUMENT_BYTES_MAX).unwrap_or(text);
            let mentions = key.first_chunk::<3>().map_or(0, |start| {
                memchr::memchr_iter(start[0], text)
                    .filter(|at| text.get(*at..).is_some_and(|rest| rest.starts_with(start)))
                    .count()
            });
            let word = text.iter().take(8).take_while(|byte| byte.is_ascii_alphabetic());
            // A small hash of the kind. It selects one of the 64 bits; 61 is the largest prime
            // below that.
            let kind = word.fold(mentions + usize::from(text.is_empty()) * 32, |hash, byte| {
                (hash * 29 + usize::from(*byte)) & 0xffff
            });
            has_new |= *kinds & 1 << (kind % 61) == 0;
            *kinds |= 1 << (kind % 61);
        }
        has_new
    }
}

fn locked<T>(record: &Mutex<T>) -> MutexGuard<'_, T> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Worker {
    /// Counts a request that needs a single server.
    pub(crate) fn note_unready(&self, command: Option<&Command>, reason: Reason, args: &Args<'_>) {
        let is_first =
            self.stats.readiness.borrow_mut().note(&self.commands, command, reason, args);
        if is_first && matches!(reason, Reason::UnknownKeys | Reason::AllServers) {
            let name = args.get(0).unwrap_or_default().to_ascii_uppercase();
            self.key_uses().unsolvable.insert(format!(
                "{} can get an error whatever the rules are, because {}",
                name.escape_ascii(),
                reason.text()
            ));
        }
    }

    /// Whether this proxy can have placement rules.
    #[inline]
    pub(crate) fn can_place_keys(&self) -> bool {
        !self.servers.is_cluster && !self.settings.config.topology.is_in_coordinator()
    }

    pub(crate) fn key_uses(&self) -> MutexGuard<'_, UseRecord> {
        let records = &self.shared.placement.uses.records;
        locked(records.get(self.index % RECORDS).unwrap_or(&records[0]))
    }
}

impl Shared {
    /// What all workers and earlier processes have recorded.
    #[must_use]
    pub fn key_usage(&self) -> KeyUsage {
        let KeyUses { records, earlier, .. } = &self.placement.uses;
        let earlier = locked(earlier).clone();
        let seconds = self.started.elapsed().as_secs().saturating_add(earlier.seconds);
        let mut all = KeyUsage::joined(
            std::iter::once(earlier).chain(records.iter().map(|record| locked(record).usage())),
        );
        self.add_texts(&mut all);
        let is_traffic = |name: &str| {
            self.commands.lookup(name.as_bytes()).is_some_and(|command| {
                command.has_keys()
                    || ["publish", "subscribe"]
                        .iter()
                        .any(|suffix| command.name().ends_with(suffix))
            })
        };
        let has_requests = all.has_requests
            || self
                .called_commands()
                .any(|(name, counts)| counts.calls > counts.rejected && is_traffic(name));
        KeyUsage { seconds, has_requests, ..all }
    }

    /// Examines the scripts whose texts have arrived after their last calls.
    fn add_texts(&self, usage: &mut KeyUsage) {
        for (name, script) in &mut usage.scripts {
            if script.reach == ScriptReach::Unknown {
                script.learn(self.analyse_stored(name.as_bytes()));
            }
            if script.reach == ScriptReach::Declared {
                usage.harmless.insert(name.clone());
            }
        }
        usage.scripts.retain(|_, script| script.reach != ScriptReach::Declared);
    }

    /// What the text with this digest shows. The default if the proxy does not have it.
    pub(crate) fn analyse_stored(&self, digest: &[u8]) -> ScriptAnalysis {
        let text = ScriptDigest::parse(digest).and_then(|digest| self.scripts.get(digest));
        text.map(|text| self.commands.analyse_script(&text)).unwrap_or_default()
    }

    /// Takes over the later decisions of an operator about scripts.
    pub fn merge_vouches(&self, vouches: &Vouches) {
        locked(&self.placement.uses.earlier).vouches.merge(vouches);
    }

    /// Continues the records of an earlier process.
    pub fn inherit_key_usage(&self, usage: KeyUsage) {
        *locked(&self.placement.uses.earlier) = usage;
    }

    /// Removes some records, and returns their number.
    pub(crate) fn dismiss_records(&self, dismissal: &Dismissal) -> usize {
        let KeyUses { records, earlier, .. } = &self.placement.uses;
        let count = self.key_usage().dismiss(dismissal);
        locked(earlier).dismiss(dismissal);
        records.iter().for_each(|record| locked(record).dismiss(dismissal));
        count
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn new_ids_stop_counting_as_new_keys_but_prefixes_and_databases_do_not() {
        let mut script = super::Script::default();
        let new =
            (0..1000).filter(|id| script.note_key(0, format!("app:rl:login:{id}").as_bytes()));
        assert_eq!(new.count(), 16);
        for (database, key) in [(0, "app:rl:mail:1"), (3, "app:rl:login:1"), (0, ""), (3, "")] {
            assert_eq!([(); 2].map(|()| script.note_key(database, key.as_bytes())), [true, false]);
        }
    }
}
