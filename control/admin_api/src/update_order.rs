//! Refuses slot updates that arrive after newer ones of the same dashboards.
//!
//! A dashboard that lost its lead, or whose connection was slow, may have sent an update that arrives late. It
//! would replace the slots that the next leader has assigned. So dashboards number their updates: the epoch of
//! the leader, and a sequence within it. Updates without numbers come from operators and other dashboards.

use std::sync::{Mutex, PoisonError};

use thiserror::Error;

use crate::client::UPDATE_HEADER;

/// The number of the newest update that a proxy has accepted.
#[derive(Debug, Default)]
pub struct UpdateOrder(Mutex<(u64, u64)>);

/// Why an update is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OrderError {
    /// The number is not `EPOCH-SEQUENCE`.
    #[error("invalid header `{UPDATE_HEADER}`")]
    Invalid,
    /// A newer update has arrived.
    #[error("a newer slot update has arrived before this one")]
    Late,
}

impl UpdateOrder {
    /// Notes the number of an update: the value of its header [`UPDATE_HEADER`].
    ///
    /// # Errors
    /// The number is invalid, or a newer update has arrived.
    pub fn note(&self, text: &str) -> Result<(), OrderError> {
        let new = parse(text)?;
        // The value is always valid, even after a panic.
        let mut newest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if new <= *newest {
            return Err(OrderError::Late);
        }
        *newest = new;
        Ok(())
    }

    /// Checks that an update which was noted before is still the newest one. A handler that has
    /// waited since [`note`](Self::note) needs this, because a newer update may have arrived
    /// meanwhile.
    ///
    /// # Errors
    /// The number is invalid, or is not that of the newest update.
    pub fn check(&self, text: &str) -> Result<(), OrderError> {
        let number = parse(text)?;
        let newest = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        debug_assert!(number <= newest, "a slot update must be noted before it is checked");
        if number == newest { Ok(()) } else { Err(OrderError::Late) }
    }
}

fn parse(text: &str) -> Result<(u64, u64), OrderError> {
    let number = |text: &str| text.parse::<u64>().ok();
    let parts = text
        .split_once('-')
        .and_then(|(epoch, sequence)| Some((number(epoch)?, number(sequence)?)));
    parts.ok_or(OrderError::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_updates_are_refused() {
        let order = UpdateOrder::default();
        let check = |text: &str, expected| assert_eq!(order.note(text), expected, "{text}");
        check("1-1", Ok(()));
        check("1-3", Ok(()));
        check("1-2", Err(OrderError::Late));
        check("1-3", Err(OrderError::Late));
        check("2-1", Ok(()));
        check("1-4", Err(OrderError::Late));
        check("2", Err(OrderError::Invalid));
        check("x-1", Err(OrderError::Invalid));
    }
}
