//! Gives servers their roles.

use crate::control::Control;
use crate::error::DashboardError;
use crate::guard::{self, Consent};
use crate::new_servers::key_count;

/// Checks that the data of a server may be replaced by that of a group.
pub(crate) async fn check_replica(
    control: &Control,
    group: u16,
    addr: &str,
    consent: Consent,
) -> Result<(), DashboardError> {
    let info = control.servers.info(addr).await;
    let info = info.map_err(|error| DashboardError::Server(format!("{addr}: {error}")))?;
    match key_count(&info) {
        0 => Ok(()),
        keys => guard::require(
            consent,
            format!("{addr} has {keys} keys that it deletes as a replica of group {group}"),
        ),
    }
}

/// Lets a member of a group follow its primary. Its data may be replaced.
pub(crate) async fn release(control: &Control, addr: &str) -> Result<(), DashboardError> {
    control.change(|product| Ok(vec![product.request_sync(addr)?])).await.map(drop)
}

/// Executes the order that a server follows the primary of its group.
pub(crate) async fn synchronize(
    control: &Control,
    addr: &str,
    _: Consent,
) -> Result<(), DashboardError> {
    release(control, addr).await
}
