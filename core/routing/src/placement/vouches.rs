//! The scripts for which an operator vouches: they need no rule, whatever their texts show.
//!
//! Proxies and dashboards exchange their lists in any order. So each entry counts its changes, and the later one wins.
//!
//! Pure. Bounds: [`VOUCHES_MAX`] entries, including withdrawn ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RuleError;
use super::script::is_digest;

const VOUCHES_MAX: usize = 1024;

/// The decisions of operators, by the digest of the script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vouches(BTreeMap<String, Vouch>);

/// The last decision about a script. The derived order compares the revision first, so of two with
/// the same revision, a withdrawal wins a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Vouch {
    revision: u64,
    is_withdrawn: bool,
}

impl Vouches {
    /// Whether an operator vouches for a script.
    #[must_use]
    pub fn has(&self, digest: &str) -> bool {
        self.0.get(digest).is_some_and(|vouch| !vouch.is_withdrawn)
    }

    /// The digests for which an operator vouches.
    #[must_use]
    pub fn digests(&self) -> Vec<String> {
        self.0.keys().filter(|digest| self.has(digest)).cloned().collect()
    }

    /// Whether no operator has ever vouched for a script.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Vouches for a script, or withdraws the vouch.
    ///
    /// # Errors
    /// `digest` is not a full digest, or the list is full.
    pub fn decide(&mut self, digest: &str, is_withdrawn: bool) -> Result<(), RuleError> {
        let digest = digest.to_ascii_lowercase();
        if !is_digest(&digest) {
            let text = "name the script by all 40 digits of its digest, as `suggest` shows them";
            return Err(RuleError::new(text.to_owned()));
        }
        let revision = match self.0.get(&digest) {
            Some(last) => last.revision.saturating_add(1),
            None if self.0.len() < VOUCHES_MAX => 1,
            None => {
                let text = format!("operators can vouch for {VOUCHES_MAX} scripts in all");
                return Err(RuleError::new(text));
            }
        };
        self.0.insert(digest, Vouch { revision, is_withdrawn });
        Ok(())
    }

    /// Takes over the later decisions of another list.
    pub fn merge(&mut self, other: &Self) {
        for (digest, vouch) in &other.0 {
            let has_room = self.0.len() < VOUCHES_MAX;
            if let Some(own) = self.0.get_mut(digest) {
                *own = (*own).max(*vouch);
            } else if has_room && is_digest(digest) {
                self.0.insert(digest.clone(), *vouch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withdrawal_outlasts_older_lists() {
        let digest = "a".repeat(40);
        let mut older = Vouches::default();
        assert!(older.decide("aaaaaaaa", false).is_err());
        older.decide(&digest.to_uppercase(), false).unwrap();
        assert_eq!(older.digests(), std::slice::from_ref(&digest));

        let mut newer = older.clone();
        newer.decide(&digest, true).unwrap();
        newer.merge(&older);
        older.merge(&newer);
        assert!(!newer.has(&digest) && !older.has(&digest));
    }
}
