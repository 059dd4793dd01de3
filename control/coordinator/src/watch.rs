//! Watches, and functions that repeat them.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::sleep;

use crate::Coordinator;
use crate::CoordinatorError;
use crate::Node;
use crate::NodePath;
use crate::SessionEvents;

/// The delay of [`follow`] after a failed call.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Waits for the next change of a node. Dropping it removes the watch.
///
/// The watch is set together with the read, so no change between the two is missed. A watch does not contain
/// the change: read the node again.
pub struct Watch {
    fired: Pin<Box<dyn Future<Output = ()> + Send>>,
    session: SessionEvents,
}

impl Watch {
    pub(crate) fn new(
        fired: impl Future<Output = ()> + Send + 'static,
        session: SessionEvents,
    ) -> Self {
        Self { fired: Box::pin(fired), session }
    }

    /// Waits for the change.
    ///
    /// # Errors
    ///
    /// The session is over; the node may have changed.
    pub async fn changed(mut self) -> Result<(), CoordinatorError> {
        tokio::select! {
            biased;
            _ = self.session.over() => Err(CoordinatorError::SessionOver),
            () = self.fired => Ok(()),
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("session", &self.session.state()).finish_non_exhaustive()
    }
}

/// Reads a node and passes it to `apply`, again after each change, until the session is over.
/// Failed calls are passed to `apply` as well, and repeated after a delay. Returns the error that has ended
/// the loop.
///
/// The last state of the node is always reported; intermediate states may be skipped. Dropping the future
/// ends the loop.
pub async fn follow(
    coordinator: &dyn Coordinator,
    path: &NodePath,
    mut apply: impl FnMut(Result<Option<Node>, CoordinatorError>),
) -> CoordinatorError {
    loop {
        let outcome = coordinator.watch(path).await;
        if let Err(error) = next(outcome, &mut apply).await {
            return error;
        }
    }
}

/// Like [`follow`], but for the names of a node's children.
pub async fn follow_children(
    coordinator: &dyn Coordinator,
    path: &NodePath,
    mut apply: impl FnMut(Result<Option<Vec<String>>, CoordinatorError>),
) -> CoordinatorError {
    loop {
        let outcome = coordinator.watch_children(path).await;
        if let Err(error) = next(outcome, &mut apply).await {
            return error;
        }
    }
}

/// One iteration: passes the value to `apply` and then waits for the watch.
async fn next<T>(
    outcome: Result<(T, Watch), CoordinatorError>,
    apply: &mut impl FnMut(Result<T, CoordinatorError>),
) -> Result<(), CoordinatorError> {
    match outcome {
        Ok((value, watch)) => {
            apply(Ok(value));
            watch.changed().await
        }
        Err(CoordinatorError::SessionOver) => Err(CoordinatorError::SessionOver),
        Err(error) => {
            apply(Err(error));
            sleep(RETRY_DELAY).await;
            Ok(())
        }
    }
}
