//! A value that only rises, and for which tasks can wait. Each blocking command needs two, and a `watch` of tokio costs thousands
//! of instructions to create, to wait for and to drop.
//!
//! Bounds: one waker for each task that has waited.

use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use smallvec::SmallVec;

/// A value that only rises. Tasks can wait for it to rise.
#[derive(Debug, Default)]
pub(crate) struct Level<T>(Mutex<State<T>>);

#[derive(Debug, Default)]
struct State<T> {
    value: T,
    is_final: bool,
    wakers: SmallVec<Waker, 1>,
}

impl<T: Copy + Ord> Level<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self) -> T {
        self.state().value
    }

    /// Raises the value. Has no effect if the value is already higher.
    pub(crate) fn raise(&self, value: T) {
        self.change(|state| state.value = state.value.max(value));
    }

    /// Ends all waits, because the value will not rise any more.
    pub(crate) fn finish(&self) {
        self.change(|state| state.is_final = true);
    }

    fn change(&self, change: impl FnOnce(&mut State<T>)) {
        let mut state = self.state();
        change(&mut state);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits until the value has reached `at_least`. Returns false if the level has finished below this
    /// value.
    pub(crate) fn reached(&self, at_least: T) -> impl Future<Output = bool> {
        poll_fn(move |cx| {
            let mut state = self.state();
            if state.value >= at_least || state.is_final {
                return Poll::Ready(state.value >= at_least);
            }
            if !state.wakers.iter().any(|known| known.will_wake(cx.waker())) {
                state.wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn each_task_is_woken_at_its_level_or_at_the_end() {
        let level = Arc::new(Level::<u8>::default());
        let [low, high] = [1, 3].map(|at_least| {
            let level = Arc::clone(&level);
            tokio::spawn(async move { level.reached(at_least).await })
        });
        tokio::task::yield_now().await;
        level.raise(2);
        level.raise(1);
        assert!(low.await.unwrap() && !high.is_finished());
        level.finish();
        assert!(!high.await.unwrap() && level.reached(2).await);
    }
}
