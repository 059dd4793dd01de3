//! The keys of WATCH.

use std::cell::RefCell;
use std::rc::Rc;

use crate::servers::{DedicatedConn, RequestKeys};

/// The keys that a client watches.
#[derive(Default)]
pub(in crate::session) enum Watched {
    #[default]
    Nothing,
    /// The server watches the keys for `conn`. `keys` only keeps one key of each slot.
    Keys { conn: Box<DedicatedConn>, keys: RequestKeys },
    /// The slot of a key gets another server, or the server is lost: EXEC fails.
    Changed,
}

/// Shared with the functions that run WATCH and EXEC.
pub(in crate::session) type WatchedKeys = Rc<RefCell<Watched>>;
