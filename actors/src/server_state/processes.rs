//! The run ids of the servers behind host names. `servers/processes.rs` asks for them.

use std::cell::RefCell;
use std::collections::HashMap;

use routing::BackendAddr;
use tokio::time::Instant;

/// What the shared connections of a worker reach.
#[derive(Default)]
pub(crate) struct Processes(pub(crate) RefCell<HashMap<BackendAddr, Reached>>);

/// The process that the shared connections reach at one address.
#[derive(Default)]
pub(crate) struct Reached {
    pub(crate) is_asking: bool,
    /// The last answer, and when it was asked for.
    pub(crate) last: Option<(Instant, Option<Box<str>>)>,
}
