//! One timer for all sessions of a worker that delay a write.
//!
//! Nearly all delays end early. A timer of tokio for each of them would often need a system call.
//!
//! Bounds: one entry for each delay that began within the last [`DELAY_MAX`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The longest delay. It covers a server that has to wait for a processor.
const DELAY_MAX: Duration = Duration::from_millis(4);

/// The timer that the sessions of a worker share to delay their writes.
#[derive(Debug, Default)]
pub(crate) struct WriteTimer(Rc<RefCell<Delays>>);

/// The number of a delay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelayId(usize);

#[derive(Debug, Default)]
struct Delays {
    /// The number of the first entry.
    first: usize,
    /// The end and the task of each delay, in the order of the ends; `None` for a cancelled delay. A task
    /// runs while there are entries.
    entries: VecDeque<Option<(Instant, Waker)>>,
}

impl WriteTimer {
    /// Begins a delay. The task is woken when it is over.
    pub(crate) fn begin(&self, task: &Waker) -> DelayId {
        let mut delays = self.0.borrow_mut();
        if delays.entries.is_empty() {
            net::spawn(run(Rc::clone(&self.0)));
        }
        let id = DelayId(delays.first.wrapping_add(delays.entries.len()));
        delays.entries.push_back(Some((Instant::now() + DELAY_MAX, task.clone())));
        id
    }

    pub(crate) fn is_over(&self, id: DelayId) -> bool {
        self.0.borrow_mut().entry(id).is_none()
    }

    pub(crate) fn cancel(&self, id: DelayId) {
        if let Some(entry) = self.0.borrow_mut().entry(id) {
            *entry = None;
        }
    }
}

impl Delays {
    fn entry(&mut self, id: DelayId) -> Option<&mut Option<(Instant, Waker)>> {
        // The number of an expired delay is below `first`. The difference then wraps around to an
        // index beyond the entries.
        self.entries.get_mut(id.0.wrapping_sub(self.first))
    }

    /// Ends the delays that are over, and returns the end of the next one.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        loop {
            match self.entries.front()? {
                Some((end, _)) if *end > now => return Some(*end),
                Some((_, task)) => task.wake_by_ref(),
                None => {}
            }
            self.entries.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }
}

async fn run(delays: Rc<RefCell<Delays>>) {
    let next_end = || delays.borrow_mut().expire(Instant::now());
    while let Some(end) = next_end() {
        sleep_until(end).await;
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_delay_ends_in_time_behind_a_cancelled_one() {
        let timer = WriteTimer::default();
        let rounds = async move {
            for _ in 0..3 {
                timer.cancel(timer.begin(Waker::noop()));
                let (begun, mut delay) = (Instant::now(), None);
                let over = std::future::poll_fn(|cx| {
                    let id = *delay.get_or_insert_with(|| timer.begin(cx.waker()));
                    if timer.is_over(id) { Poll::Ready(()) } else { Poll::Pending }
                });
                tokio::time::timeout(DELAY_MAX * 10, over).await.unwrap();
                assert_eq!(begun.elapsed(), DELAY_MAX);
                assert!(timer.0.borrow().entries.is_empty());
            }
        };
        let tasks = tokio::task::LocalSet::new();
        tasks.run_until(tasks.spawn_local(rounds)).await.unwrap();
    }
}
