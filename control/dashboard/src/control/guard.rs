//! The guard for destructive steps.
//!
//! | file        | risk                                            |
//! |-------------|-------------------------------------------------|
//! | `slots.rs`  | slots get a group that does not have their keys |
//! | `tables.rs` | the slots of a backup have migrated since       |
//! | `copies.rs` | a server with the only copy of keys is removed  |
//!
//! Invariants: D-9 the dashboard never takes a step by itself that could destroy or hide the only copy of keys. An
//! operator has to confirm it after seeing the risk.
//!
//! Bounds: keys are counted for [`COUNT_TIME`], on all servers at the same time.

pub(crate) mod copies;
pub(crate) mod slots;
pub(crate) mod tables;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use routing::placement::Placement;
use transfer::{KeyCensus, TransferContext};

use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::product::{KEY_SPACE, Product};

/// After this time, a number of keys is a lower bound.
pub(crate) const COUNT_TIME: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// The risks that the current order has taken.
    static ACCEPTED: RefCell<Vec<String>>;
}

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
pub(crate) fn require(consent: Consent, risk: String) -> Result<()> {
    if consent == Consent::Missing {
        return Err(DashboardError::Unconfirmed(risk));
    }
    // `ACCEPTED` only exists during an order. Outside of one, no event records the risk, so the
    // error is ignored.
    let _ = ACCEPTED.try_with(|accepted| accepted.borrow_mut().push(risk));
    Ok(())
}

/// Like [`require`], but a step without a risk needs no confirmation.
pub(crate) fn check(consent: Consent, risk: Option<String>) -> Result<()> {
    risk.map_or(Ok(()), |risk| require(consent, risk))
}

/// Executes an order, and also returns the risks that were confirmed for it.
pub(crate) async fn with_accepted_risks<T>(order: impl Future<Output = T>) -> (T, Vec<String>) {
    ACCEPTED.scope(RefCell::default(), async { (order.await, ACCEPTED.with(RefCell::take)) }).await
}

/// Counts the keys of a server. `None` if they cannot be counted.
async fn census(addr: &str, context: &TransferContext) -> Option<KeyCensus> {
    KeyCensus::of(&addr.parse().ok()?, context, COUNT_TIME).await.ok()
}

/// Counts the keys on the primary of each group, by the placement rules of this product.
async fn censuses(control: &Control, product: &Product) -> BTreeMap<u16, Option<KeyCensus>> {
    let placement = Placement::new(KEY_SPACE, &product.placement().rules);
    let context = TransferContext { placement, ..control.context() };
    let search = async |(group, addr)| (group, census(addr, &context).await);
    join_all(product.primaries().map(search)).await.into_iter().collect()
}
