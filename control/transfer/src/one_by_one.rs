//! Moves the keys of slots one by one, while the slots migrate on all proxies.
//!
//! | file             | content                                               |
//! |------------------|-------------------------------------------------------|
//! | `batch_size.rs`  | the number of keys for each MIGRATE                   |
//! | `blocking.rs`    | keys that block both servers for long                 |
//! | `bulk.rs`        | moves keys with SCAN and MIGRATE                      |
//! | `codis.rs`       | moves keys between Codis servers                      |
//! | `source_user.rs` | lets the target refuse late keys of a replaced source |
//! | `steps.rs`       | the steps, in the order in which a driver calls them  |

mod batch_size;
pub(crate) mod blocking;
mod bulk;
mod codis;
pub(crate) mod source_user;
mod steps;
