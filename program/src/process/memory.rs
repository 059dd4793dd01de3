//! Returns free memory to the system while the proxy is idle.
//!
//! The allocator keeps freed memory for one second and returns it during later allocations. An idle proxy
//! allocates nothing, so hundreds of megabytes may remain after a burst. The allocator also returns memory when
//! a thread ends, so a short thread runs every [`PERIOD`]. Without free memory, this takes some microseconds.

use std::hint::black_box;
use std::thread::JoinHandle;
use std::time::Duration;

/// The time between two runs of the thread. It is longer than the delay of the allocator.
const PERIOD: Duration = Duration::from_secs(5);

/// Starts a short thread every [`PERIOD`]. Never returns.
pub(crate) async fn return_free_memory() {
    let mut last: Option<JoinHandle<()>> = None;
    loop {
        tokio::time::sleep(PERIOD).await;
        if last.as_ref().is_none_or(JoinHandle::is_finished) {
            // The thread needs an allocation to have a heap. If it cannot be started, the next one will do.
            let end = || drop(black_box(Box::new(0_u8)));
            last = std::thread::Builder::new().name("free-memory".to_owned()).spawn(end).ok();
        }
    }
}
