//! The queue of a session for replies.
//!
//! Unlike the mailbox of an actor, it needs no allocation and no dynamic call per message. It has a lock, because messages for
//! MONITOR and for redirected tracking come from other workers. For all other clients, only one thread uses the lock.
//!
//! Bounds: see [`crate::message::reply`].

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// An empty queue keeps its memory if it has room for at most this many messages.
const KEPT_MAX: usize = 8;

/// The messages that wait for a session to read them.
#[derive(Debug)]
pub(super) struct Queue<M> {
    /// The number of messages, which the receiver reads without the lock.
    len: AtomicUsize,
    state: Mutex<State<M>>,
    /// When the client has closed its connection, by the clock of its worker; 0 before that, and the maximum once it has given up a request.
    pub(super) left_ms: AtomicU64,
    /// Whether the client watches keys, or waits for the EXEC that ends the watch.
    pub(super) is_watching: AtomicBool,
}

#[derive(Debug)]
struct State<M> {
    /// The oldest message. A client without pipelining never has more, and so needs no further memory.
    first: Option<M>,
    others: VecDeque<M>,
    receiver: Option<Waker>,
    is_closed: bool,
}

impl<M> State<M> {
    fn new(is_closed: bool) -> Self {
        Self { first: None, others: VecDeque::new(), receiver: None, is_closed }
    }
}

impl<M> Queue<M> {
    pub(super) fn new() -> Self {
        Self {
            len: AtomicUsize::new(0),
            state: Mutex::new(State::new(false)),
            left_ms: AtomicU64::new(0),
            is_watching: AtomicBool::new(false),
        }
    }

    #[inline(always)]
    fn state(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a message, and wakes the receiver if it is the only one. A closed queue drops it.
    #[inline(always)]
    pub(super) fn push(&self, message: M) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        if state.first.is_some() {
            state.others.push_back(message);
            return self.len.store(1 + state.others.len(), Ordering::Release);
        }
        state.first = Some(message);
        self.len.store(1, Ordering::Release);
        if let Some(receiver) = &state.receiver {
            receiver.wake_by_ref();
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    /// Takes the oldest message.
    #[inline(always)]
    pub(super) fn pop(&self) -> Option<M> {
        let mut state = self.state();
        self.len.store(state.others.len(), Ordering::Release);
        let first = state.first.take();
        if let Some(next) = state.others.pop_front() {
            state.first = Some(next);
            if state.others.is_empty() {
                state.others.shrink_to(KEPT_MAX);
            }
        }
        first
    }

    pub(super) fn register(&self, receiver: &Waker) {
        self.state().receiver = Some(receiver.clone());
    }

    /// Drops all messages, also later ones.
    pub(super) fn close(&self) {
        *self.state() = State::new(true);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn messages_of_another_thread_wake_the_receiver_and_keep_their_order() {
        let queue = Arc::new(Queue::new());
        let sender = Arc::clone(&queue);
        let sender = std::thread::spawn(move || (0..100_000).for_each(|next| sender.push(next)));
        let mut received = 0;
        let all = std::future::poll_fn(|cx| {
            queue.register(cx.waker());
            while queue.len() > 0 {
                assert_eq!(queue.pop(), Some(received));
                received += 1;
            }
            if received == 100_000 { Poll::Ready(()) } else { Poll::Pending }
        });
        // Unlike a timeout around `all`, this does not poll it again at the deadline.
        let deadline = tokio::time::timeout(Duration::from_secs(20), std::future::pending::<()>());
        tokio::select! {
            biased;
            _ = deadline => panic!("the receiver was not woken"),
            () = all => sender.join().unwrap(),
        }
        assert!(queue.state().others.capacity() <= KEPT_MAX);
    }

    #[test]
    fn a_closed_queue_keeps_no_messages() {
        let (queue, message) = (Queue::new(), Arc::new(()));
        queue.push(Arc::clone(&message));
        queue.close();
        queue.push(Arc::clone(&message));
        assert!(queue.is_closed());
        assert_eq!(Arc::strong_count(&message), 1);
    }
}
