//! Keys that migrate to a group whose primary is being replaced.
//!
//! A source that has received a `MIGRATE` for the old primary may execute it late, and delete the keys. They would be
//! lost, because the replica does not get them any more. So no replica takes over before the source has executed
//! everything.

use std::rc::Rc;

use mover::TransferContext;
use routing::BackendAddr;

use crate::control::Control;
use crate::error::DashboardError;
use crate::product::{KEY_SPACE, sources_of};

/// What every transfer between two groups needs.
pub(crate) fn context(control: &Control, source: u16, target: u16) -> TransferContext {
    let product_name = &control.settings.model.product_name;
    let credentials = control.servers.credentials().clone();
    let (low, high) = (source.min(target), source.max(target));
    TransferContext {
        key_space: KEY_SPACE,
        credentials_of: Rc::new(move |_| credentials.clone()),
        // The same for every leader and both directions: a new transfer ends the connections of an old one.
        name: format!("keyway-dashboard-{product_name}-{low}-{high}"),
        log: control.log.clone(),
    }
}

/// Waits until no server sends keys to the primary of a group any more. Before, the proxies have locked the slots, and
/// the group promotes a replica.
///
/// INVARIANT D-6.
pub(crate) async fn end_arrivals(control: &Control, target: u16) -> Result<(), DashboardError> {
    let sources = control.read(|product| sources_of(product, target));
    for source in sources {
        let primary = control.read(|product| product.primary(source).map(str::to_owned));
        let Some(Ok(primary)) = primary.map(|addr| addr.parse::<BackendAddr>()) else { continue };
        mover::fence(&primary, &context(control, source, target)).await.map_err(|error| {
            let text = format!("group {source} may still send keys to group {target}: {error}");
            DashboardError::Server(text)
        })?;
    }
    Ok(())
}
