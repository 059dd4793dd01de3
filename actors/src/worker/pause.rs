//! CLIENT PAUSE: the clients of this proxy wait before their next request.
//!
//! Clients share the connections to the servers. If a server itself paused them, the reads behind a
//! write would wait, too, and so would CLIENT UNPAUSE. So the sessions hold the requests back.
//!
//! Every worker has a copy of the order. A session stops reading from its client when a request has to
//! wait, so TCP limits the waiting data.

use std::cell::Cell;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// What waits, and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PauseOrder {
    pub(crate) until: Instant,
    /// Only commands that may change data wait.
    pub(crate) is_for_writes: bool,
}

/// One worker's copy of the current CLIENT PAUSE, for which its sessions wait.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    order: Cell<Option<PauseOrder>>,
    ended: Notify,
}

impl Pause {
    /// Whether any request may have to wait.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.order.get().is_some()
    }

    /// Pauses the clients. As in Redis, the later end and the stricter order count.
    pub(crate) fn begin(&self, new: PauseOrder) {
        let order = match self.current() {
            Some(old) => PauseOrder {
                until: old.until.max(new.until),
                is_for_writes: old.is_for_writes && new.is_for_writes,
            },
            None => new,
        };
        self.order.set(Some(order));
    }

    pub(crate) fn end(&self) {
        self.order.set(None);
        self.ended.notify_waiters();
    }

    /// The order, if its time has not ended.
    pub(crate) fn current(&self) -> Option<PauseOrder> {
        let order = self.order.get()?;
        if order.until <= Instant::now() {
            self.order.set(None);
        }
        self.order.get()
    }

    /// Waits for the end of the pause.
    pub(crate) async fn wait(&self) {
        while let Some(order) = self.current() {
            // Either result is a reason to look again: the time may have been extended.
            let _ = timeout_at(order.until, self.ended.notified()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_later_end_and_the_stricter_order_count() {
        let (pause, now) = (Pause::default(), Instant::now());
        let order = |seconds, is_for_writes| PauseOrder {
            until: now + Duration::from_secs(seconds),
            is_for_writes,
        };
        pause.begin(order(5, false));
        pause.begin(order(2, true));
        assert_eq!(pause.current(), Some(order(5, false)));
        pause.wait().await;
        assert_eq!(now.elapsed(), Duration::from_secs(5));
        assert!(!pause.is_active());
        pause.begin(order(60, true));
        tokio::join!(pause.wait(), async { pause.end() });
        assert_eq!(now.elapsed(), Duration::from_secs(5));
    }
}
