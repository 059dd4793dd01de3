//! Keys that migrate to or from a group whose primary is being replaced.
//!
//! `MIGRATE` writes keys to the primary of the target group, and then deletes them on the source. A
//! source may execute it late, when a replica of the target has already taken over. The keys would
//! then reach only the old primary, which that replica no longer follows, and be lost. So no
//! replica takes over before the source has executed all commands that it has received.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::product::sources_of;

/// How long a source that fails is asked again. Its replica may take over meanwhile.
const SOURCE_PATIENCE: Duration = Duration::from_secs(3);

/// The pause between two attempts, and between two checks for a new primary.
const SOURCE_PAUSE: Duration = Duration::from_millis(100);

/// Waits until no server sends keys to the primary of a group any more. The proxies must have locked the
/// slots already, and the group must be promoting a replica.
///
/// INVARIANT D-6.
pub(crate) async fn end_arrivals(control: &Control, target: u16) -> Result<()> {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::UnawaitedSource) {
        return Ok(());
    }
    let sources = control.read(|product| sources_of(product, target));
    for source in sources {
        fence_source(control, source, target).await?;
    }
    Ok(())
}

/// Ends the transfers from a primary that has answered again during its failover, so that its offset is final.
///
/// INVARIANT D-6.
pub(crate) async fn end_departures(control: &Control, source: u16) -> Result<()> {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::ContinuedDepartures) {
        return Ok(());
    }
    let targets: Vec<u16> = control.read(|product| {
        let groups = product.groups().map(|group| group.id);
        groups.filter(|target| sources_of(product, *target).contains(&source)).collect()
    });
    for target in targets {
        fence_source(control, source, target).await?;
    }
    Ok(())
}

/// Waits until the current primary of a source has executed all earlier commands. What its old primary
/// deletes does not matter.
async fn fence_source(control: &Control, source: u16, target: u16) -> Result<()> {
    let context = control.context_between(source, target);
    let deadline = Instant::now() + SOURCE_PATIENCE;
    let current = || control.primary_addr(source);
    while let Some(primary) = current() {
        let replaced = async {
            while current().as_ref() == Some(&primary) {
                sleep(SOURCE_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = replaced => {}
            fenced = transfer::fence(&primary, &context) => match fenced {
                Err(_) if Instant::now() < deadline => sleep(SOURCE_PAUSE).await,
                Err(error) => {
                    let text = format!(
                        "group {source} may still send keys to group {target}: {error}"
                    );
                    return Err(DashboardError::Server(text));
                }
                Ok(()) => break,
            },
        }
    }
    Ok(())
}
