//! Limits the TLS handshakes that a worker has in progress with one server.
//!
//! A handshake costs the server's only thread some milliseconds. If hundreds of blocking clients
//! start together and each opens its connection at once, the server answers nobody for seconds,
//! and the dashboards take it for dead. With a few handshakes at a time, it answers in between.
//!
//! Bounds: [`AT_ONCE_MAX`] handshakes per server. At most one request per client waits, for up to
//! [`WAIT_MAX`].

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use routing::BackendAddr;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::message::client_error::RequestFailure;

const AT_ONCE_MAX: usize = 4;
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The queue of each server to which this worker is opening connections.
#[derive(Default)]
pub(crate) struct Handshakes(RefCell<HashMap<BackendAddr, Weak<Semaphore>>>);

impl Handshakes {
    /// Runs `opening` when the handshakes before it have left room.
    ///
    /// If it finds the server down, all waiting requests fail with it. Otherwise each of them
    /// would wait for its own timeout with a server that hangs, a few at a time.
    pub(crate) async fn in_turn<T>(
        &self,
        addr: &BackendAddr,
        opening: impl Future<Output = Result<T, RequestFailure>>,
    ) -> Result<T, RequestFailure> {
        let queue = self.queue_of(addr);
        let Ok(Ok(_turn)) = timeout(WAIT_MAX, queue.acquire()).await else {
            return Err(RequestFailure::BackendDown);
        };
        let result = opening.await;
        if matches!(result, Err(RequestFailure::BackendDown)) {
            queue.close();
        }
        result
    }

    fn queue_of(&self, addr: &BackendAddr) -> Rc<Semaphore> {
        let mut queues = self.0.borrow_mut();
        if let Some(queue) = queues.get(addr).and_then(Weak::upgrade)
            && !queue.is_closed()
        {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Rc::new(Semaphore::new(AT_ONCE_MAX));
        queues.insert(addr.clone(), Rc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;

    const HANDSHAKE: Duration = Duration::from_millis(10);

    /// Opens 40 connections at once. Returns how many have succeeded, and the time of all.
    async fn open_many(handshakes: &Handshakes, is_down: bool) -> (usize, Duration) {
        let addr = "rediss://127.0.0.1:6379".parse().unwrap();
        let opening = async || {
            // The clock is paused, so the handshake takes no real time.
            tokio::time::sleep(HANDSHAKE).await;
            if is_down { Err(RequestFailure::BackendDown) } else { Ok(()) }
        };
        let begun = Instant::now();
        let results = join_all((0..40).map(|_| handshakes.in_turn(&addr, opening()))).await;
        (results.iter().flatten().count(), begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn four_handshakes_run_at_a_time() {
        assert_eq!(open_many(&Handshakes::default(), false).await, (40, HANDSHAKE * 10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_ends_the_wait_of_all_but_affects_no_later_request() {
        let handshakes = Handshakes::default();
        assert_eq!(open_many(&handshakes, true).await, (0, HANDSHAKE));
        assert_eq!(open_many(&handshakes, false).await.0, 40);
    }
}
