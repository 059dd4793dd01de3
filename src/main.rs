//! The `keyway` binary.
//!
//! Its code is in the crate `program`, which is optimized for size. The level of this crate is also that of the
//! link-time optimization, which the data path needs.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
mod allocator;

fn main() -> ExitCode {
    #[cfg(feature = "mimalloc")]
    allocator::start_returning_memory();
    program::main(concat!(env!("CARGO_PKG_VERSION"), " (", env!("KEYWAY_BUILT_FROM"), ")"))
}
