//! The primaries that have just refused requests of clients because of their own state. A dashboard shows them as problems.
//!
//! Bounds: one entry per primary, for [`KEPT_MS`].

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How long a refusal is kept. A dashboard asks every second.
const KEPT_MS: u64 = 2000;
/// The errors of Redis and Valkey that do not depend on the request. Scripts use such codes, too,
/// so some entries also require a part of the server's text.
const STATE_ERRORS: [(&str, &str); 12] = [
    ("-BUSY ", "busy running"),
    ("-LOADING ", "the dataset"),
    ("-MISCONF ", ""),
    ("-OOM ", "maxmemory"),
    ("-NOREPLICAS ", ""),
    ("-READONLY ", "read only"),
    ("-MASTERDOWN ", ""),
    ("-REDIRECT ", ":"),
    ("-CLUSTERDOWN ", ""),
    ("-MOVED ", ":"),
    ("-NOAUTH ", "Authentication"),
    ("-DENIED ", "protected mode"),
];

/// The primaries that have just refused requests, each with the time and the cause. Times are those
/// of the workers' clocks.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<String, (u64, String)>>);

impl Refusals {
    pub(crate) fn note(&self, addr: String, cause: String, now_ms: u64) {
        self.current(now_ms).insert(addr, (now_ms, cause));
    }

    /// The last cause, by address.
    pub fn causes(&self, now_ms: u64) -> BTreeMap<String, String> {
        self.current(now_ms)
            .iter()
            .map(|(addr, (_, cause))| (addr.clone(), cause.clone()))
            .collect()
    }

    fn current(&self, now_ms: u64) -> MutexGuard<'_, BTreeMap<String, (u64, String)>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (at_ms, _)| now_ms < *at_ms + KEPT_MS);
        all
    }
}

/// The code of an error that shows the state of its server. Only the code is returned, because the rest could
/// be text of a script.
pub(crate) fn state_error(reply: &[u8]) -> Option<&'static str> {
    let (code, part) = STATE_ERRORS.iter().find(|(code, _)| reply.starts_with(code.as_bytes()))?;
    str::from_utf8(reply).ok()?.contains(part).then(|| code.trim_matches(['-', ' ']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_an_application_is_no_refusal() {
        assert_eq!(state_error(b"-BUSY Valkey is busy running a script."), Some("BUSY"));
        assert_eq!(state_error(b"-BUSY lock is held"), None);
    }
}
