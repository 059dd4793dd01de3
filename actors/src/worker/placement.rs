//! The placement rules for the workers and for other threads, and the problems with them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use routing::SlotId;
use routing::placement::{KeySlots, RuleSet};
use tokio::time::Instant;

use super::Worker;
use crate::worker::key_uses::KeyUses;

/// A script may be rare, so its problem is shown for so long.
const PROBLEM_TIME: Duration = Duration::from_secs(3600);

impl Worker {
    /// Whether requests wait for keys that move because of pending rules.
    #[cold]
    pub(crate) fn waits_for_rules(&self) -> bool {
        self.servers.rules_wait_end_ms.get().is_some_and(|end| self.clock.now_ms() < end)
    }

    /// Calls `read` with the slots of the keys of a database.
    #[inline]
    pub(crate) fn with_slots<T>(&self, database: u16, read: impl FnOnce(KeySlots<'_>) -> T) -> T {
        read(self.servers.placement.borrow().of(database))
    }

    /// The slot for a request with this key.
    pub(crate) fn slot_of(&self, database: u16, key: &[u8]) -> SlotId {
        self.with_slots(database, |slots| slots.slot_of(key))
    }

    /// The slot in which a key lies.
    pub(crate) fn current_slot_of(&self, database: u16, key: &[u8]) -> SlotId {
        self.with_slots(database, |slots| slots.current_slot_of(key))
    }
}

/// See the module. The routers set the rules.
#[derive(Debug, Default)]
pub struct SharedPlacement {
    rules: Mutex<RuleSet>,
    /// The last ones that a dashboard has sent.
    requested: Mutex<Option<RuleSet>>,
    misplaced: Mutex<Option<(String, Instant)>>,
    pub(crate) uses: KeyUses,
}

impl SharedPlacement {
    /// The current rules.
    #[must_use]
    pub fn rules(&self) -> RuleSet {
        locked(&self.rules).clone()
    }

    /// Sets the rules of a new slot table.
    pub fn set_rules(&self, rules: &RuleSet) {
        if *locked(&self.rules) != *rules {
            locked(&self.rules).clone_from(rules);
            self.set_misplaced(None);
        }
    }

    /// Notes the rules of a dashboard. Returns whether they are in effect, and no other ones are on their way.
    pub fn request(&self, rules: &RuleSet) -> bool {
        let earlier = locked(&self.requested).replace(rules.clone());
        earlier.is_none_or(|earlier| earlier == *rules) && *locked(&self.rules) == *rules
    }

    /// Sets the text about a script that writes keys on the wrong server.
    pub(crate) fn set_misplaced(&self, text: Option<String>) {
        *locked(&self.misplaced) = text.map(|text| (text, Instant::now()));
    }

    /// What an operator has to look at.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let pending = "a change of the placement rules is not complete, so requests for some keys wait or fail: if this stays, \
                       repeat the command";
        let is_pending = locked(&self.rules).next.is_some();
        let misplaced =
            locked(&self.misplaced).clone().filter(|(_, time)| time.elapsed() < PROBLEM_TIME);
        is_pending.then(|| pending.to_owned()).or(misplaced.map(|(text, _)| text))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The value is always valid, even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
