//! Counts the signs that a primary has failed: a refused connection, another process, or a failover. Writes from before such a sign
//! may be lost, so WAIT does not confirm them. On a plain server, their connection would have ended.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

/// What WAIT has to know about the earlier writes of a client that is handed over.
///
/// Part of a released format: see `client/handed_client.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HandedWrites {
    Confirmed,
    /// Some writes may be unconfirmed. Also used for an older version, which does not send this field.
    #[default]
    Unconfirmed,
    /// A primary has failed since an unconfirmed write.
    MayBeLost,
}

/// Counts the signs that a primary has failed, so that WAIT does not confirm writes that may be lost.
#[derive(Debug, Default)]
pub struct PrimaryLosses(AtomicU64);

impl PrimaryLosses {
    /// Notes a sign that a primary has failed. Called before another process gets the requests of that
    /// primary.
    pub fn note(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// A value that changes with each sign.
    #[must_use]
    pub fn mark(&self) -> NonZeroU64 {
        NonZeroU64::MIN.saturating_add(self.0.load(Ordering::Relaxed))
    }

    /// What another process has to know about a client whose first unconfirmed write has this mark.
    pub(crate) fn to_handed(&self, since: Option<NonZeroU64>) -> HandedWrites {
        match since {
            None => HandedWrites::Confirmed,
            Some(mark) if mark == self.mark() => HandedWrites::Unconfirmed,
            Some(_) => HandedWrites::MayBeLost,
        }
    }

    /// The mark for a client that another process has handed over. This process may have seen a
    /// sign before the old one, so all its signs count.
    pub(crate) fn mark_of(writes: HandedWrites) -> Option<NonZeroU64> {
        // `MIN` is the mark before the first sign, so any sign makes it differ. `MAX` never equals
        // the current mark.
        match writes {
            HandedWrites::Confirmed => None,
            HandedWrites::Unconfirmed => Some(NonZeroU64::MIN),
            HandedWrites::MayBeLost => Some(NonZeroU64::MAX),
        }
    }
}
