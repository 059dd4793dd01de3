//! A queue between two actors of one worker, for the messages of requests.
//!
//! The mailbox of an actix actor accepts messages from all threads, which needs two allocations and several atomic
//! operations per message. Requests never leave their thread, so they need neither.
//!
//! The receiver takes all messages in an `ActorFuture`, which runs after the messages of its mailbox were
//! handled. So a message in the mailbox can overtake earlier ones in the queue. Where that would be wrong,
//! the handler of the message first takes the messages in the queue.
//!
//! Bounds: each message has requests, which hold credit of their sessions.

use std::cell::RefCell;
use std::task::{Context, Waker};

/// A queue of messages between two actors on the same thread.
#[derive(Debug)]
pub(crate) struct LocalQueue<M> {
    messages: RefCell<Vec<M>>,
    /// Wakes the task that takes the messages.
    receiver: RefCell<Option<Waker>>,
}

impl<M> Default for LocalQueue<M> {
    fn default() -> Self {
        Self { messages: RefCell::default(), receiver: RefCell::default() }
    }
}

impl<M> LocalQueue<M> {
    /// Adds a message.
    #[inline(always)]
    pub(crate) fn send(&self, message: M) {
        let mut messages = self.messages.borrow_mut();
        messages.push(message);
        // The receiver takes all messages at once, so the first one wakes it for the others, too.
        if messages.len() == 1
            && let Some(receiver) = &*self.receiver.borrow()
        {
            receiver.wake_by_ref();
        }
    }

    /// Wakes the receiver without a message.
    pub(crate) fn wake(&self) {
        if let Some(receiver) = &*self.receiver.borrow() {
            receiver.wake_by_ref();
        }
    }

    /// Takes all messages. `taken` is an empty list, whose memory is used for the next ones.
    pub(crate) fn take(&self, taken: &mut Vec<M>) {
        debug_assert!(taken.is_empty(), "the messages taken before were handled");
        std::mem::swap(&mut *self.messages.borrow_mut(), taken);
    }

    /// Wakes the current task for later messages.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        let mut receiver = self.receiver.borrow_mut();
        if !receiver.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
            *receiver = Some(cx.waker().clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_receiver_is_woken_once_for_all_messages() {
        let (queue, wakes) = (LocalQueue::default(), Arc::new(Count::default()));
        queue.send(1);
        queue.register(&Context::from_waker(&Waker::from(Arc::clone(&wakes))));
        let mut taken = Vec::new();
        queue.take(&mut taken);
        assert_eq!(taken, [1]);
        taken.clear();
        for round in 1..3 {
            queue.send(2);
            queue.send(3);
            assert_eq!(wakes.0.load(Ordering::Relaxed), round);
            queue.take(&mut taken);
            assert_eq!(taken, [2, 3], "in the order of sending");
            taken.clear();
        }
    }
}
