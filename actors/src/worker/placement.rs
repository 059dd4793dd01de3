//! The placement rules for the workers and for other threads, and the problems with them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use config::KeyNames;
use routing::SlotId;
use routing::placement::{KeySlots, Placement, RuleSet};
use tokio::time::Instant;

use super::{Shared, Worker};
use crate::worker::key_uses::KeyUses;

/// How long the problem of a script is shown. The script may be called rarely.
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

    /// The slot to which a request with this key is routed. While a change of the rules is pending,
    /// it may differ from [`Self::current_slot_of`].
    pub(crate) fn slot_of(&self, database: u16, key: &[u8]) -> SlotId {
        self.with_slots(database, |slots| slots.slot_of(key))
    }

    /// The slot in which a key lies.
    pub(crate) fn current_slot_of(&self, database: u16, key: &[u8]) -> SlotId {
        self.with_slots(database, |slots| slots.current_slot_of(key))
    }
}

/// The placement rules for all threads, and the problems with them. The routers set the rules.
#[derive(Debug, Default)]
pub struct SharedPlacement {
    rules: Mutex<RuleSet>,
    /// The last rules that a dashboard has sent.
    requested: Mutex<Option<RuleSet>>,
    misplaced: Mutex<Option<(String, Instant)>>,
    has_several_servers: AtomicBool,
    /// The last check whether the rules cover all scripts.
    coverage: Mutex<Option<CoverageCheck>>,
    pub(crate) uses: KeyUses,
}

/// A result that holds as long as the scripts and the rules stay the same.
#[derive(Debug)]
struct CoverageCheck {
    /// The fingerprint of the scripts, and the rules.
    basis: (u64, RuleSet),
    problem: Option<String>,
}

impl SharedPlacement {
    pub(crate) fn has_several_servers(&self) -> bool {
        self.has_several_servers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_several_servers(&self, has_several: bool) {
        self.has_several_servers.store(has_several, Ordering::Relaxed);
    }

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
}

impl Shared {
    /// What is wrong with the rules, or with the keys of scripts.
    #[must_use]
    pub fn placement_problem(&self) -> Option<String> {
        if locked(&self.placement.rules).next.is_some() {
            let text = "a change of the placement rules is not complete, so requests for some keys \
                        wait or fail: if this stays, solve the problems of the groups, and repeat \
                        the command";
            return Some(text.to_owned());
        }
        let misplaced = locked(&self.placement.misplaced).clone();
        match misplaced {
            Some((text, time)) if time.elapsed() < PROBLEM_TIME => Some(text),
            _ => self.problem_of_uncovered_script(),
        }
    }

    /// The problem of a script whose text already shows, before any observation, that it can miss its keys.
    fn problem_of_uncovered_script(&self) -> Option<String> {
        if !self.placement.has_several_servers() {
            return None;
        }
        let usage = self.placement.uses.scripts_that_build_keys();
        let basis = (usage.fingerprint(), self.placement.rules());
        let mut last = locked(&self.placement.coverage);
        if let Some(check) = &*last
            && check.basis == basis
        {
            return check.problem.clone();
        }
        let placement = Placement::new(self.commands.key_space(), &basis.1.rules);
        let problem = usage.uncovered_script(&placement).map(|(name, key)| {
            format!(
                "the script {name} was called with {}, and no rule keeps its undeclared keys on \
                 that server, so it can miss them and write them where nobody finds them: run \
                 `keyway admin placement suggest --apply`",
                self.key_in_problem(key)
            )
        });
        *last = Some(CoverageCheck { basis, problem: problem.clone() });
        problem
    }

    /// A key for the text of a problem. The dashboard shows this text to readers who may lack the password of
    /// the proxy.
    pub(crate) fn key_in_problem(&self, key: &[u8]) -> String {
        let config = &self.settings.config;
        if key.is_empty() || config.key_names != KeyNames::Show || config.protects_key_names() {
            return "a key".to_owned();
        }
        format!("the key `{:.200}`", key.escape_ascii().to_string())
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The value is always valid, even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
