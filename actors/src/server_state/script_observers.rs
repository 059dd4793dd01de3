//! The servers on which a worker observes calls of scripts. `servers/script_observer.rs` runs the
//! observers.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use command::monitor::ScriptName;
use routing::BackendAddr;
use tokio::sync::watch;
use tokio::time::Instant;

/// The servers that a worker watches, or has recently failed to watch.
#[derive(Default)]
pub(crate) struct ScriptObservers(pub(crate) RefCell<HashMap<BackendAddr, Rc<WatchRequests>>>);

/// What the observer of a server shares with the sessions whose calls it waits for.
pub(crate) struct WatchRequests {
    /// MONITOR runs, or has failed.
    pub(crate) has_begun: watch::Sender<bool>,
    /// The calls that the observer waits for, each with its first key.
    pub(crate) awaited: RefCell<Vec<(ScriptName, Vec<u8>)>>,
    /// When a call was last requested or observed. The observer ends some time after that.
    pub(crate) last: Cell<Instant>,
}
