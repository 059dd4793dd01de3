//! The allocator, and when it returns free memory to the system.
//!
//! The allocator keeps freed memory for later allocations, and by itself only returns it while a thread allocates.
//! An idle proxy allocates nothing, so hundreds of megabytes would remain after a burst. A thread therefore asks
//! for the return once per [`KEPT_FOR`]. Without free memory, this takes some microseconds.

use std::ffi::c_long;
use std::thread;
use std::time::Duration;

use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_arena_purge_mult};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long the allocator keeps freed memory: its option `purge_delay`.
const KEPT_FOR: Duration = Duration::from_secs(1);

/// Freed blocks of at least this size are returned at once. Otherwise the buffers that large requests have outgrown
/// would take the process far beyond `proxy_max_offheap_size`.
const RETURNED_AT_ONCE_KIB: c_long = 8 * 1024;

/// Lets the allocator return free memory from now on.
pub(crate) fn start_returning_memory() {
    // By default, most memory is kept for a multiple of the delay.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, RETURNED_AT_ONCE_KIB);
    // If the system refuses the thread, memory is still returned during allocations.
    let _ = thread::Builder::new().name("free-memory".to_owned()).spawn(|| {
        loop {
            #[expect(clippy::disallowed_methods, reason = "this thread runs no actor")]
            thread::sleep(KEPT_FOR);
            mimalloc::collect(false);
        }
    });
}
