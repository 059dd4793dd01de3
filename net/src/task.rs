//! Starts tasks on the current thread.
//!
//! Tokio compiles several kilobytes of code for each type of task. All tasks with the same result have one type here, which
//! keeps the program small and its build short, for one more allocation.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Erases the type of a future, for a `JoinSet` that gets many kinds of them.
pub fn boxed<T>(future: impl Future<Output = T> + 'static) -> Pin<Box<dyn Future<Output = T>>> {
    Box::pin(future)
}

/// Runs a future on this thread, which must have an actix system or a `LocalSet`.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tokio::task::spawn_local(boxed(future))
}
