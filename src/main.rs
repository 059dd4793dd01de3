//! The `keyway` binary.
//!
//! Its code is in the crate `program`, which is optimized for size. The level of this crate is also that of the
//! link-time optimization, which the data path needs.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    program::main(concat!(env!("CARGO_PKG_VERSION"), " (", env!("KEYWAY_BUILT_FROM"), ")"))
}
