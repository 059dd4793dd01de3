//! Parts that several uses of this crate need, such as moves, copies and imports.
//!
//! | file              | content                                       |
//! |-------------------|-----------------------------------------------|
//! | `compare.rs`      | compares keys on the source and on the target |
//! | `functions.rs`    | copies function libraries to the target       |
//! | `rate_limiter.rs` | limits the keys and bytes per second          |

pub(crate) mod compare;
pub(crate) mod functions;
pub(crate) mod rate_limiter;
