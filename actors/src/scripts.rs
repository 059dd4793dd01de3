//! The scripts that clients have sent with SCRIPT LOAD or EVAL, for servers that do not have them.
//!
//! SCRIPT LOAD sends a script to all servers. A server that restarts, or that gets its first slots later,
//! does not have it. So before the first EVALSHA for a script and a server, the session sends the script
//! to this server, on the same connection:
//!
//! ```text
//! SCRIPT LOAD ─► all servers      ScriptStore (all workers): digest ─► script
//! EVALSHA ─► LoadedScripts (one worker): has the server this script? ─ no ─► SCRIPT LOAD, EVALSHA
//!                     ▲
//!                     └── a connection to the server was lost, or it has replied NOSCRIPT: no longer
//! ```
//!
//! Other requests are not affected.
//!
//! Bounds: [`SCRIPTS_BYTES_MAX`] for the scripts; the oldest ones are dropped, those of EVAL first.
//! [`LOADED_MAX`] entries per
//! worker about servers.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};

use bytes::Bytes;
use resp::value::Value;
use sha1::{Digest as _, Sha1};

use crate::stats::slow_log::BackendId;

/// The most bytes of all scripts that the proxy keeps.
const SCRIPTS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The most scripts that are kept although they only came with EVAL.
const EVALUATED_MAX: usize = 4096;
/// The number of recent scripts that a worker recognizes without computing their digests.
const RECENT_MAX: usize = 16;
/// The size of the largest script that is kept among the recent ones.
const RECENT_BYTES_MAX: usize = 64 * 1024;
/// The number of entries about scripts on servers. At the limit, all are dropped: the scripts are then
/// sent once more.
const LOADED_MAX: usize = 64 * 1024;

/// NOSCRIPT has an effect at most this often per worker, because a client may use a wrong digest again and
/// again.
const NOTE_PERIOD_MS: u64 = 1000;

/// The SHA-1 digest of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ScriptDigest(pub(crate) [u8; 20]);

/// The scripts, for all workers.
#[derive(Debug, Default)]
pub struct ScriptStore {
    scripts: RwLock<Scripts>,
    /// The number of scripts.
    len: AtomicU64,
    /// Changes when any script is removed.
    removals: AtomicU64,
    /// Changes when all scripts are removed.
    generation: AtomicU64,
}

#[derive(Debug, Default)]
struct Scripts {
    by_digest: HashMap<ScriptDigest, Bytes>,
    /// The digests of the loaded scripts, from the oldest to the newest.
    order: VecDeque<ScriptDigest>,
    /// The scripts that only came with EVAL, from the oldest to the newest. Some clients generate a
    /// new one for each request.
    evaluated: VecDeque<ScriptDigest>,
    bytes: usize,
}

/// Which servers have which scripts, from the view of one worker.
#[derive(Debug, Default)]
pub(crate) struct LoadedScripts {
    /// The scripts by server and index of the connection. A script counts as loaded from the moment
    /// at which it is sent. That only holds for later requests on the same connection, because
    /// those on other connections can overtake it.
    loaded: RefCell<HashSet<(BackendId, usize, ScriptDigest)>>,
    /// The generation of the store to which `loaded` belongs.
    generation: Cell<u64>,
    noted_ms: Cell<u64>,
    /// The last scripts of EVAL, which the store had at this number of removals.
    recent: RefCell<(u64, VecDeque<RecentScript>)>,
}

type RecentScript = (Box<[u8]>, ScriptDigest);

/// What a worker knows about a script and a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// The proxy does not have the script.
    Nothing,
    /// The server should have this script.
    Loaded(ScriptDigest),
    /// The server may not have this script.
    Missing(Bytes),
}

impl ScriptDigest {
    pub(crate) fn of(script: &[u8]) -> Self {
        Self(Sha1::digest(script).into())
    }

    /// Parses 40 hex digits.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut digest = [0; 20];
        if text.len() != 2 * digest.len() {
            return None;
        }
        let (pairs, _) = text.as_chunks::<2>();
        for (byte, pair) in digest.iter_mut().zip(pairs) {
            for letter in pair {
                let digit = char::from(*letter).to_digit(16)?;
                *byte = *byte << 4 | u8::try_from(digit).ok()?;
            }
        }
        Some(Self(digest))
    }
}

impl ScriptStore {
    /// Whether the proxy has no scripts. Needs no lock.
    pub(crate) fn is_empty(&self) -> bool {
        self.len.load(Ordering::Relaxed) == 0
    }

    /// Keeps a script under the digest that a server has returned.
    pub(crate) fn insert(&self, digest: ScriptDigest, script: &[u8]) {
        self.keep(digest, script, false);
    }

    fn keep(&self, digest: ScriptDigest, script: &[u8], is_evaluated: bool) {
        if script.len() > SCRIPTS_BYTES_MAX {
            return;
        }
        let mut scripts = self.scripts.write().unwrap_or_else(PoisonError::into_inner);
        if scripts.by_digest.contains_key(&digest) {
            if !is_evaluated
                && let Some(place) = scripts.evaluated.iter().position(|one| *one == digest)
            {
                scripts.evaluated.remove(place);
                scripts.order.push_back(digest);
            }
            return;
        }
        scripts.by_digest.insert(digest, Bytes::copy_from_slice(script));
        let order = if is_evaluated { &mut scripts.evaluated } else { &mut scripts.order };
        order.push_back(digest);
        scripts.bytes += script.len();
        while (scripts.bytes > SCRIPTS_BYTES_MAX || scripts.evaluated.len() > EVALUATED_MAX)
            && let Some(oldest) =
                scripts.evaluated.pop_front().or_else(|| scripts.order.pop_front())
        {
            self.removals.fetch_add(1, Ordering::Relaxed);
            let removed = scripts.by_digest.remove(&oldest);
            scripts.bytes -= removed.map_or(0, |script| script.len());
        }
        self.len.store(scripts.by_digest.len() as u64, Ordering::Relaxed);
    }

    /// All scripts for the process that replaces this one: a RESP array for SCRIPT LOAD, and one for EVAL.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let scripts = self.scripts.read().unwrap_or_else(PoisonError::into_inner);
        let mut encoded = Vec::new();
        for order in [&scripts.order, &scripts.evaluated] {
            let texts = order.iter().filter_map(|digest| Some(&scripts.by_digest.get(digest)?[..]));
            resp::encode::request(&mut encoded, &Vec::from_iter(texts));
        }
        encoded
    }

    /// Keeps the scripts from [`Self::encode`]. Earlier versions send nothing.
    pub fn inherit(&self, mut encoded: &[u8]) {
        for is_evaluated in [false, true] {
            let Ok(Some((Value::Array(texts), len))) = Value::decode(encoded) else { return };
            for script in texts.iter().filter_map(Value::as_bytes) {
                self.keep(ScriptDigest::of(script), script, is_evaluated);
            }
            encoded = encoded.get(len..).unwrap_or_default();
        }
    }

    /// Removes all scripts, after SCRIPT FLUSH.
    pub(crate) fn clear(&self) {
        let mut scripts = self.scripts.write().unwrap_or_else(PoisonError::into_inner);
        *scripts = Scripts::default();
        self.len.store(0, Ordering::Relaxed);
        self.removals.fetch_add(1, Ordering::Relaxed);
        self.generation.fetch_add(1, Ordering::Relaxed);
    }

    /// A script, if a client has sent it through this proxy with SCRIPT LOAD or EVAL, and it is
    /// still kept.
    pub(crate) fn get(&self, digest: ScriptDigest) -> Option<Bytes> {
        if self.is_empty() {
            return None;
        }
        let scripts = self.scripts.read().unwrap_or_else(PoisonError::into_inner);
        scripts.by_digest.get(&digest).cloned()
    }
}

impl LoadedScripts {
    pub(crate) fn digest_of(&self, script: &[u8]) -> ScriptDigest {
        let known = self
            .recent
            .borrow()
            .1
            .iter()
            .find(|(text, _)| **text == *script)
            .map(|(_, digest)| *digest);
        known.unwrap_or_else(|| ScriptDigest::of(script))
    }

    /// Keeps the script of an EVAL, which only one server gets.
    pub(crate) fn note_evaluated(&self, store: &ScriptStore, script: &[u8]) {
        let (seen_removals, recent) = &mut *self.recent.borrow_mut();
        let removals = store.removals.load(Ordering::Relaxed);
        // A recent script is not stored again. After a removal, the store may lack any of them.
        if std::mem::replace(seen_removals, removals) != removals {
            recent.clear();
        }
        if recent.iter().any(|(known, _)| **known == *script) {
            return;
        }
        let digest = ScriptDigest::of(script);
        store.keep(digest, script, true);
        if script.len() <= RECENT_BYTES_MAX {
            recent.truncate(RECENT_MAX - 1);
            recent.push_front((script.into(), digest));
        }
    }

    /// What is known about the script of an EVALSHA for this server. If the server may not have it, the
    /// caller sends it first.
    pub(crate) fn check(
        &self,
        store: &ScriptStore,
        server: Option<BackendId>,
        conn_index: usize,
        digest: &[u8],
    ) -> Known {
        let known = server.and_then(|server| self.try_check(store, server, conn_index, digest));
        known.unwrap_or(Known::Nothing)
    }

    fn try_check(
        &self,
        store: &ScriptStore,
        server: BackendId,
        conn_index: usize,
        digest: &[u8],
    ) -> Option<Known> {
        if store.is_empty() {
            return None;
        }
        let digest = ScriptDigest::parse(digest)?;
        let mut loaded = self.loaded.borrow_mut();
        let generation = store.generation.load(Ordering::Relaxed);
        if self.generation.replace(generation) != generation || loaded.len() >= LOADED_MAX {
            loaded.clear();
        }
        // The usual case needs no lock.
        if loaded.contains(&(server, conn_index, digest)) {
            return Some(Known::Loaded(digest));
        }
        let script = store.get(digest)?;
        loaded.insert((server, conn_index, digest));
        Some(Known::Missing(script))
    }

    /// Forgets which scripts a server has, for example after a connection to it was lost.
    pub(crate) fn forget(&self, server: BackendId) {
        self.loaded.borrow_mut().retain(|(known, ..)| *known != server);
    }

    /// Notes that a server has replied NOSCRIPT, so its scripts may have been removed.
    pub(crate) fn note_missing(&self, server: BackendId, now_ms: u64) {
        if now_ms >= self.noted_ms.get() + NOTE_PERIOD_MS {
            self.noted_ms.set(now_ms);
            self.forget(server);
        }
    }
}

/// The encoded request that loads a script.
pub(crate) fn load_request(script: &[u8]) -> Bytes {
    let mut request = Vec::with_capacity(script.len() + 64);
    resp::encode::request(&mut request, &[b"SCRIPT", b"LOAD", script]);
    request.into()
}

#[cfg(test)]
mod tests {
    use routing::{BackendAddr, SlotId};

    use super::*;
    use crate::server_state::slot_owners::SlotOwners;
    use crate::stats::slow_log::BackendNames;

    const DIGEST: &[u8] = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

    fn digest(number: u8) -> ScriptDigest {
        ScriptDigest([number; 20])
    }

    #[test]
    fn digests_are_40_hex_digits_in_any_case() {
        let parsed = ScriptDigest::parse(DIGEST);
        assert!(parsed.is_some());
        assert_eq!(ScriptDigest::parse(&DIGEST.to_ascii_uppercase()), parsed);
        for wrong in [&b""[..], &DIGEST[1..], b"g0e1f9fabfc9d4800c877a703b823ac0578ff8db"] {
            assert_eq!(ScriptDigest::parse(wrong), None);
        }
    }

    #[test]
    fn generated_scripts_do_not_push_out_loaded_ones() {
        let (store, scripts) = (ScriptStore::default(), LoadedScripts::default());
        let get = || store.get(ScriptDigest::parse(DIGEST).unwrap());
        store.insert(digest(0), b"loaded");
        for _ in 0..2 {
            scripts.note_evaluated(&store, b"return 1");
            assert!(get().is_some());
            (0..EVALUATED_MAX)
                .for_each(|number| scripts.note_evaluated(&store, &number.to_be_bytes()));
            assert!(get().is_none() && store.get(digest(0)).is_some());
        }
    }

    #[test]
    fn the_oldest_scripts_are_dropped() {
        let store = ScriptStore::default();
        let half = vec![b'x'; SCRIPTS_BYTES_MAX / 2];
        (0..3).for_each(|number| store.insert(digest(number), &half));
        assert_eq!(
            [0, 1, 2].map(|number| store.get(digest(number)).is_some()),
            [false, true, true]
        );
        store.insert(digest(3), &vec![b'x'; SCRIPTS_BYTES_MAX + 1]);
        assert!(store.get(digest(3)).is_none() && store.get(digest(2)).is_some());
        store.clear();
        assert!(store.get(digest(2)).is_none());
    }

    #[test]
    fn a_script_is_sent_once_per_server_until_its_connection_is_lost() {
        let (store, scripts) = (ScriptStore::default(), LoadedScripts::default());
        let (names, owners) = (BackendNames::default(), SlotOwners::default());
        let addrs = ["a:1", "a:1", "b:1"].map(|addr| addr.parse::<BackendAddr>().unwrap());
        owners.set(addrs.iter().map(Some), &names);
        let is_sent = |slot| {
            let owner = owners.of(SlotId::new(slot).unwrap());
            matches!(scripts.check(&store, owner, 0, DIGEST), Known::Missing(_))
        };
        assert!(!is_sent(0), "the proxy does not have the script");
        store.insert(ScriptDigest::parse(DIGEST).unwrap(), b"return 1");
        assert_eq!([0, 1, 2, 2].map(is_sent), [true, false, true, false]);
        let on_other_conn = scripts.check(&store, Some(names.id_of(&addrs[0])), 2, DIGEST);
        assert!(matches!(on_other_conn, Known::Missing(_)));
        scripts.forget(names.id_of(&addrs[0]));
        assert_eq!([2, 1, 0].map(is_sent), [false, true, false]);
        scripts.note_missing(names.id_of(&addrs[2]), NOTE_PERIOD_MS);
        scripts.note_missing(names.id_of(&addrs[0]), NOTE_PERIOD_MS + 1);
        assert_eq!([0, 2].map(is_sent), [false, true]);
    }
}
