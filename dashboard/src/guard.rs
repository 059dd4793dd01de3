//! The guard for destructive steps.
//!
//! Invariants: D-9 the dashboard never takes a step by itself that could destroy or hide the only copy of keys. An
//! operator has to confirm it after seeing the risk.

use crate::error::DashboardError;

/// Whether the operator has confirmed an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    Missing,
    Given,
}

impl Consent {
    pub(crate) fn of(is_confirmed: bool) -> Self {
        if is_confirmed { Self::Given } else { Self::Missing }
    }
}

/// Refuses a step that is not confirmed. `risk` says what would be lost, with the number of keys.
pub(crate) fn require(consent: Consent, risk: String) -> Result<(), DashboardError> {
    match consent {
        Consent::Given => Ok(()),
        Consent::Missing => Err(DashboardError::Unconfirmed(risk)),
    }
}
